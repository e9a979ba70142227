"""Models of which some declare `normalize`. With 0.6.0 on PYTHONPATH, this script prints the digests that it saved.

Their bytecode is part of the digests, so do not edit them.
"""

from __future__ import annotations

import json
import pickle
from dataclasses import dataclass
from pathlib import Path

from video_features import load
from video_features.models.base import FrameModel, VideoModel
from video_features.models.custom.object_digest import hash_object
from video_features.settings import ClipSettings, FrameSettings, VideoModelSettings, VisualSettings, setting
from video_features.storage.atomic_write import short_hash
from video_features.weights import Weights


class Plain(FrameModel):
    name = "plain"
    dimension = 3
    weights = Weights(path=Path("released_normalize.py"))

    def transform(self, rgb):
        return rgb.mean((0, 1), dtype="float32")

    def build_model(self, checkpoint):
        import torch

        return torch.nn.Identity()


class Bare(Plain):
    Settings = VisualSettings


class Own(Plain):
    class Settings(FrameSettings):
        first: int = setting(1, "Before.")
        normalize: str = setting("pixels", "What to normalize.")
        last: int = setting(1, "After.")


@dataclass(frozen=True, kw_only=True)
class Scaling:
    normalize: bool = setting(True, "Of the pixels.")


class Mixed(Plain):
    class Settings(FrameSettings, Scaling):
        last: int = setting(1, "After.")


class Method(Plain):
    class Settings(ClipSettings):
        def normalize(self, pixels):
            return pixels / 255


class Constant(Plain):
    class Settings(FrameSettings):
        normalize = True


class Whole(VideoModel):
    name = "whole"

    class Settings(VideoModelSettings):
        first: int = setting(1, "Before.")
        normalize: bool = setting(False, "Of the result.")

    def read(self, video):
        return None

    def compute(self, model, inputs):
        return [0.0]


FAMILIES = (Plain, Bare, Own, Mixed, Method, Constant, Whole)


def compute_class_digests():
    return [hash_object(family)[:8] for family in FAMILIES]


def list_pickled_settings(feature):
    """Return the names in an extractor's pickle. Their order is part of the digest of a model that holds it."""
    _, pickled, *_ = load(feature, device="cpu").vf_loader.restore.args
    (values,) = pickle.loads(pickled)[1].values()
    return list(values)


def compute_pickle_digests():
    return [short_hash(" ".join(list_pickled_settings(family)), 8) for family in FAMILIES]


if __name__ == "__main__":
    print(json.dumps([compute_class_digests(), compute_pickle_digests()]))
