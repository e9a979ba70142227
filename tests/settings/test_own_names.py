"""A plug-in keeps a name that a shared setting has too, whichever of its bases declares it."""

from dataclasses import dataclass, fields
from pathlib import Path
from typing import Any, Literal

import numpy as np
import pytest
import torch

from video_features import SettingsError, load
from video_features.models.base import FrameModel
from video_features.settings import FeatureSettings, FrameSettings, VisualSettings, setting
from video_features.settings.shared import BASIC_SETTINGS, get_group
from video_features.settings.vision_language_settings import VisionLanguageSettings
from video_features.weights import Weights

FRAMES = np.zeros((3, 16, 16, 3), np.uint8)
FRAMES[:, :8] = 200
# This includes every setting that is added in the future.
NAMES = sorted({field.name for field in fields(FrameSettings)}.difference(*BASIC_SETTINGS.values()))
frozen = dataclass(frozen=True, kw_only=True)


def extract_level(bases: tuple[type, ...], names: list[str], /, **settings: Any) -> list[float]:
    """Run a plug-in that takes the maximum of each frame if all its `names` are "max", and else the mean."""

    class Level(FrameModel):
        name = "level"
        dimension = 1
        weights = Weights(path=Path(__file__))
        Settings = type("Settings", bases, {})

        def transform(self, rgb: np.ndarray) -> np.ndarray:
            takes_maximum = all(getattr(self.settings, name) == "max" for name in names)
            return np.array([rgb.max() if takes_maximum else rgb.mean()], np.float32)

        def build_model(self, checkpoint: Path) -> torch.nn.Module:
            return torch.nn.Identity()

    features = load(Level, device="cpu", runtime="torch", **settings).extract(FRAMES, source_fps=4)
    return features.embeddings[:, 0].tolist()


def test_setting_of_a_mixin_keeps_its_default_and_choices() -> None:
    @frozen
    class Pooling:
        pool: Literal["mean", "max"] = setting("max", "How pixels are pooled.")

    assert extract_level((FrameSettings, Pooling), ["pool"]) == [200] * 3
    assert extract_level((FrameSettings, Pooling), ["pool"], pool="mean") == [100] * 3
    with pytest.raises(SettingsError, match="mean, max"):
        extract_level((FrameSettings, Pooling), ["pool"], pool="tokens")


@pytest.mark.slow
@pytest.mark.sample(ci=4)
@pytest.mark.parametrize("mixin_is_first", [False, True])
@pytest.mark.parametrize("parent", [object, FeatureSettings, VisualSettings])
@pytest.mark.parametrize("kind", ["setting", "constant", "property"])
def test_any_name_in_any_base(kind: str, parent: type, mixin_is_first: bool) -> None:
    if kind == "setting":
        namespace = {name: setting("max", "The plug-in's own.") for name in NAMES}
        mixin = frozen(type("Mixin", (parent,), {**namespace, "__annotations__": dict.fromkeys(NAMES, "str")}))
    else:
        value = "max" if kind == "constant" else property(lambda self: "max")
        mixin = type("Mixin", (parent,), dict.fromkeys(NAMES, value))
    bases = (mixin, FrameSettings) if mixin_is_first else (FrameSettings, mixin)
    assert extract_level(bases, NAMES) == [200] * 3
    if kind == "setting":
        assert extract_level(bases, NAMES, **dict.fromkeys(NAMES, "other")) == [100] * 3


def test_every_setting_of_the_base_classes_is_shared() -> None:
    pending = [FeatureSettings]
    for cls in pending:
        pending += [child for child in cls.__subclasses__() if child.__module__.startswith("video_features.settings")]
        if cls is not VisionLanguageSettings:  # the settings of two built-in features, and no base class for users
            assert all(get_group(field.name) for field in fields(cls))
