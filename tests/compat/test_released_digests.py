"""The digest of a user's model is that of 5aa10e0, whatever fields our own dataclasses have gained."""

import dataclasses
import json
import pkgutil
import sys
from importlib import resources

import pytest
from released_digests import compute_digests

from video_features.extraction import ImageTransform
from video_features.models.custom.object_digest import hash_object

DIGESTS = {
    (3, 11): "e16fc74532c1e4de 23f7baf96f39b519 5f93e742309c05b9 e2e9ec68ba176eff 41fe45b989b69124 0a21f2f10bba27c1",
    (3, 14): "e16fc74532c1e4de 6d6bceac869c29c2 0f8a31f18fd533aa 3c805bd16bb948c1 3339dd8f6ab2288e 28d5d56ff9294665",
    (3, 15): "e16fc74532c1e4de 5fed8caeb9e3b2c2 a24c35df8c4ca11c 02c2205f5c2fb470 9ce5f00a56222e3b 690e6b44d4f2fd97",
}


@pytest.mark.skipif(sys.version_info[:2] not in DIGESTS, reason="not recorded for this Python's bytecode")
def test_digests_equal_the_released_ones():
    assert compute_digests() == DIGESTS[sys.version_info[:2]].split()


def test_later_field_counts_only_with_a_value():
    later = dataclasses.make_dataclass("ImageTransform", [("gamma", float, 1.0)], bases=(ImageTransform,), frozen=True)
    later.__module__ = ImageTransform.__module__
    assert hash_object(later(crop=(8, 8))) == hash_object(ImageTransform(crop=(8, 8)))
    assert hash_object(later(gamma=2.2)) != hash_object(later())


def test_listed_classes_have_not_moved():
    table = json.loads(resources.files("video_features.models.custom").joinpath("stable_fields.json").read_text())
    for name in table:
        cls = pkgutil.resolve_name(name)
        assert f"{cls.__module__}:{cls.__qualname__}" == name
