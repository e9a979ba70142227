"""Families that were released without `resize` or `crop_size` keep their pickles and digests."""

import pickle
import sys

import pytest
import torch

from support.models.family_extractors import shapes
from video_features import load
from video_features.models.custom.object_digest import hash_object
from video_features.models.registry import family
from video_features.settings import setting
from video_features.storage.atomic_write import short_hash

FEATURES = ("i3d", "i3d_resnet50", "pe_av", "slowfast", "sscd", "synchformer", "videomae_v2")


def subclass_settings(feature):
    class Settings(family(feature).Settings):
        crop_size: str = setting("own", "A plug-in's own setting.")

    return Settings


def compute_digests():
    return [hash_object(subclass_settings(feature))[:8] for feature in FEATURES]


def save_zeros(*checkpoint):
    torch.save({name: torch.zeros(()).expand(shape) for name, shape in shapes(*checkpoint).items()}, "zeros.pth")
    return "zeros.pth"


def compute_pickle_digests():
    sscd = load("sscd", weights=save_zeros("sscd", "disc_mixup"), runtime="torch")
    i3d = load("i3d", streams="rgb", weights=save_zeros("i3d", "i3d_rgb"), runtime="torch")
    digests = []
    for extractor in (sscd, i3d):
        (values,) = pickle.loads(extractor.vf_loader.restore.args[1])[1].values()
        digests.append(short_hash(" ".join(values), 8))
    return digests


@pytest.mark.skipif(sys.version_info[:2] != (3, 11), reason="not recorded for this Python's bytecode")
def test_subclasses_keep_their_digests():
    released = "f13d1c9a 2a65c230 f13d1c9a 5ce01fb1 38ba6fc5 80229c70 f13d1c9a"  # in 2a0d3b1
    assert compute_digests() == released.split()


def test_extractors_pickle_the_released_settings(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    released = "60cddd00 07411b08"  # in 2a0d3b1
    assert compute_pickle_digests() == released.split()
