"""The digest of a user's model is that of 5aa10e0, whatever fields and decorators our own code has gained."""

import dataclasses
import json
import pkgutil
import sys
from importlib import resources
from pathlib import Path

import pytest
from released_digests import compute_digests
from released_functions import compute_extractor_digest, compute_function_digests, compute_stream_digest
from released_normalize import compute_class_digests, compute_pickle_digests

from video_features.extraction import ImageTransform
from video_features.models.custom.object_digest import hash_object
from video_features.models.s3d import S3D

DIGESTS = {
    (3, 11): "e16fc74532c1e4de 23f7baf96f39b519 5f93e742309c05b9 e2e9ec68ba176eff 41fe45b989b69124 0a21f2f10bba27c1",
    (3, 14): "e16fc74532c1e4de 6d6bceac869c29c2 0f8a31f18fd533aa 3c805bd16bb948c1 3339dd8f6ab2288e 28d5d56ff9294665",
    (3, 15): "e16fc74532c1e4de 5fed8caeb9e3b2c2 a24c35df8c4ca11c 02c2205f5c2fb470 9ce5f00a56222e3b 690e6b44d4f2fd97",
}
EXTRACTOR_DIGESTS = {(3, 11): "0a039dfe", (3, 15): "b7621c9a"}
FUNCTION_DIGESTS = {
    "classify": "e172d887",
    "compare": "f69efbe5",
    "convert": "62bc4609",
    "cut": "b13f9980",
    "embed_text": "682f5555",
    "extract": "59224b99",
    "find_duplicates": "5ebbac7b",
    "iter_features": "bd1ec51a",
    "load": "93246cbc",
    "load_features": "fcfe8196",
    "open_index": "4eb32272",
    "open_video": "a5db18d7",
    "plan": "3ee0f391",
    "push": "cf9f78be",
    "search": "aee00a2b",
    "status": "3c6e9ee0",
    "table": "ab375bd1",
    "Stream.changed": "d0824bc0",
    "setting": "4e57ad06",
    "load_state_dict_strict": "fc80f7cf",
    "read_checkpoint": "b7e8f150",
}


@pytest.mark.skipif(sys.version_info[:2] not in DIGESTS, reason="not recorded for this Python's bytecode")
def test_digests_equal_the_released_ones():
    assert compute_digests() == DIGESTS[sys.version_info[:2]].split()


def test_our_functions_have_their_released_digests():
    assert compute_function_digests() == FUNCTION_DIGESTS


@pytest.mark.skipif(sys.version_info[:2] not in EXTRACTOR_DIGESTS, reason="not recorded for this Python's pickles")
def test_loaded_extractor_has_its_released_digest():
    assert compute_extractor_digest() == EXTRACTOR_DIGESTS[sys.version_info[:2]]


@pytest.mark.skipif(sys.version_info[:2] != (3, 11), reason="not recorded for this Python's pickles")
def test_stream_has_its_released_digest():
    assert compute_stream_digest() == "3aa7007f"


@pytest.mark.skipif(sys.version_info[:2] != (3, 11), reason="not recorded for this Python's pickles")
def test_stream_of_a_tuned_family_has_its_released_digest():
    (stream,) = S3D.build(S3D.Settings(), predict=False).streams
    assert hash_object(stream.vf_model_slot)[:8] == "ccf9e1c2"  # in d2e9e0b


@pytest.mark.skipif(sys.version_info[:2] != (3, 11), reason="not recorded for this Python's bytecode")
def test_models_with_their_own_normalize_keep_their_digests():
    released = "971a6063 fc985faf 6515ba7a f7a584a2 4635539e 057286d8 243743cd"  # in 5146cb1
    if sys.platform == "win32":  # the path of the weights is a WindowsPath
        released = "da889929 70a93042 8b3994a7 128046e0 f4142580 36e72f1f 243743cd"
    assert compute_class_digests() == released.split()


def test_extractors_pickle_the_released_settings_in_their_order(monkeypatch):
    """Fails if a new shared setting is missing from `PICKLED_ONLY_IF_SET`."""
    monkeypatch.chdir(Path(__file__).parent)
    released = "211a1bb1 eb6a876c e79c4cf6 4f189601 3105dc43 0040e84c 46bab1ad"  # in 5146cb1
    assert compute_pickle_digests() == released.split()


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
