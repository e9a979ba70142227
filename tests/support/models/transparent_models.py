"""Model families whose embeddings show what they were given: the numbers of `numbered` frames, or audio samples."""

from dataclasses import replace
from pathlib import Path
from typing import Any

import numpy as np
import pytest

from support.media.numbered_frames import read_index
from video_features.extraction import ImageTransform, Window
from video_features.models import registry
from video_features.models.base import AudioModel, ClipModel, FrameModel, ModelFamily
from video_features.settings import AudioSettings, ClipSettings, setting
from video_features.weights import Weights

RATE = 8000


class Transparent(ModelFamily):
    weights = Weights(path=Path(__file__))

    def build_model(self, checkpoint: Path) -> Any:
        from torch import nn

        return nn.Flatten()


class Frames(FrameModel, Transparent):
    """A frame's number, one-hot, so that a mean shows each frame's share."""

    name = "frames"
    dimension = 256

    def transform(self, frame: Any) -> Any:
        return (np.arange(256) == read_index(frame)).astype(np.float32)


class Pixels(FrameModel, Transparent):
    """The normalized pixels of a frame of 4 × 4."""

    name = "pixels"
    dimension = 48
    transform = ImageTransform(mean=(0.1, 0.2, 0.3), std=(0.5, 0.6, 0.7))


class Clips(ClipModel, Transparent):
    """The numbers of a clip's frames."""

    name = "clips"
    clip_length = 4
    transform = read_index

    @property
    def dimension(self) -> int:
        return self.settings.stack_size


class Pairs(Clips):
    """Two chained models, like flow and I3D: 1000 a + b for each pair of frames a, b."""

    name = "pairs"

    def get_streams(self) -> Any:
        (clips,) = super().get_streams()
        pairs = replace(clips, key="pair", window=Window(2, 1), postprocess=lambda frames, _: frames @ [[1000], [1]])
        return [replace(clips, over=pairs, preprocess=np.float32)]


class Samples(AudioModel, Transparent):
    """The samples of 0.1 s."""

    name = "samples"
    sample_rate = RATE
    window_seconds = 0.1
    dimension = RATE // 10


class Both(Clips):
    """For each frame of a clip, its number and the samples of its 0.2 s."""

    name = "both"
    dimension = 4 * (1 + RATE // 5)

    class Settings(ClipSettings, AudioSettings):
        extraction_fps: float | None = setting(5.0, "Frames per second.")

    def get_audio_rate(self) -> int:
        return RATE

    def transform(self, item: Any) -> Any:
        rgb, samples = item
        return np.concatenate([read_index(rgb), samples])[None]


def register(monkeypatch: pytest.MonkeyPatch, *more: type[ModelFamily]) -> None:
    families = (Frames, Pixels, Clips, Pairs, Samples, Both, *more)
    modules = registry._modules() | {family.name: family.__module__ for family in families}
    monkeypatch.setattr(registry, "_modules", lambda: modules)
