"""Shared settings reach every feature that supports them, and leave a user's own setting of that name alone."""

from dataclasses import dataclass

import pytest

from video_features import SettingsError
from video_features.runner.request import Request
from video_features.settings import AudioSettings, FrameSettings, setting


@dataclass(frozen=True, kw_only=True)
class Own(FrameSettings):
    channels: str = setting("bgr", "Not the audio's channels.")
    window: str = setting("hann", "Not the window of a time step.")
    extraction_fps: float | None = setting(2.0, "Another default.")


def test_own_setting_hides_the_shared_one_unless_that_is_basic():
    settings = Own()
    assert (settings.channels, settings.window) == ("bgr", "hann")
    assert (settings.shared.channels, settings.shared.window) == ("auto", None)
    assert settings.shared.extraction_fps == 2


def test_missing_setting_has_its_default():
    assert AudioSettings(channels="left").shared.channels == "left"
    assert AudioSettings().shared.pad_to_square is False


def test_name_of_the_shared_settings_is_reserved():
    with pytest.raises(SettingsError, match="`shared` is reserved"):

        class Settings(FrameSettings):
            shared: bool = setting(False, "Own.")


@pytest.mark.parametrize(
    ("features", "name", "value"),
    [
        ("clip,r21d", "normalize", True),
        ("clip,r21d", "pool", "mean"),
        ("resnet,sscd", "resize", "256"),
        ("i3d,s3d", "first_clip", True),
        ("quality,vggish", "audio_stream", "eng"),
    ],
)
def test_setting_applies_to_all_features_that_have_it(features, name, value, caplog):
    request = Request.from_settings(features, {name: value})
    assert [getattr(settings, name) for settings in request.features.values()] == [value, value]
    assert not [record for record in caplog.records if record.levelname == "WARNING"]


def test_choice_applies_to_the_features_that_have_it(caplog):
    request = Request.from_settings("i3d,s3d", {"tail": "cycle"})
    assert [settings.tail for settings in request.features.values()] == ["cycle", "auto"]
    assert "applies only to i3d" in caplog.text
