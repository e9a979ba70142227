"""Models whose digests a release has saved. With that release on PYTHONPATH, this script prints them.

Their bytecode is part of the digests, so do not edit them.
"""

from __future__ import annotations

import json
from dataclasses import dataclass

from video_features.extraction import ImageTransform, ModelStructure, Stream
from video_features.models.base import AudioModel, ClipModel, FrameModel
from video_features.models.custom.object_digest import hash_object
from video_features.models.resnet import ResNet
from video_features.settings import FrameSettings, ResizeSettings, setting
from video_features.weights import Weights


class Frames(FrameModel):
    transform = ImageTransform(resize=(16,), crop=(16, 16))
    weights = Weights(url="https://example.org/a.pth", license="mit")
    structure = ModelStructure(feature_maps="body")


class Scaled(Frames):
    class Settings(ResizeSettings, FrameSettings):
        scale: float = setting(2.0, "A factor.")
        extraction_fps: float | None = 1.0


@dataclass(frozen=True, kw_only=True, eq=False)
class StripedStream(Stream):
    stripes: int = 6


class Clips(ClipModel):
    weights = {"small": Frames.weights, "large": Frames.weights}  # noqa: RUF012
    stream_class = StripedStream


class Audio(AudioModel):
    sample_rate = 8000


class Tuned(ResNet):
    name = "tuned"


def compute_digests():
    return [hash_object(model)[:16] for model in (Frames.transform, Frames, Scaled, Clips, Audio, Tuned)]


if __name__ == "__main__":
    print(json.dumps(compute_digests()))
