"""The typed views of settings agree with the declarations, and apply the rule for plug-ins."""

from __future__ import annotations

from dataclasses import dataclass
from typing import get_type_hints

from video_features.settings import AudioSettings, FrameSettings, setting
from video_features.settings.feature_settings import LibrarySettings, SpeechEncoderSettings
from video_features.settings.views import SharedSettings, read_raw, read_shared
from video_features.settings.visual_settings import AddedSizes, CropRoundingSettings, FirstClipSettings


def test_shared_view_has_the_declared_types() -> None:
    declared = get_type_hints(FrameSettings) | get_type_hints(FirstClipSettings) | get_type_hints(AudioSettings)
    declared |= get_type_hints(LibrarySettings) | get_type_hints(AddedSizes) | get_type_hints(CropRoundingSettings)
    declared |= get_type_hints(SpeechEncoderSettings)
    viewed = get_type_hints(SharedSettings)
    assert viewed == {name: declared[name] for name in viewed}


def test_only_the_raw_view_returns_a_plugins_own_value() -> None:
    @dataclass(frozen=True, kw_only=True)
    class Settings(FrameSettings):
        channels: str = setting("bgr", "The order of the color channels.")

    settings = Settings(extraction_fps=2)
    attributes = vars(settings).copy()
    assert read_shared(settings).channels == "mean"
    assert read_raw(settings).channels == "bgr"
    assert read_shared(settings).extraction_fps == read_raw(settings).extraction_fps == 2
    assert vars(settings) == attributes  # digests hash them
