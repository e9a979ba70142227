"""The cache key of a converted model covers everything that affects its results."""

import inspect
from pathlib import Path

import pytest

import video_features
from video_features.extraction.extractor import model_cache_key
from video_features.models import registry
from video_features.storage.caches.disk_cache import code_digest, code_files

PACKAGE = Path(video_features.__file__).parent


def test_key_covers_the_package_and_the_family_source(installed_families: None) -> None:
    files = code_files(registry.family("raft").__module__)
    assert set(files) == set(PACKAGE.rglob("*.py")) and len(files) > 90
    family = registry.family("colour")
    others = code_files(family.__module__)
    own = Path(inspect.getfile(family)).parent
    assert set(own.glob("*.py")) == set(others), "also the modules beside it, which it may import"
    assert code_digest("video_features") in code_digest(family.__module__)


@pytest.mark.parametrize(
    ("settings", "is_same"),
    [({"stack_size": 20}, False), ({"precision": "bf16"}, True), ({"batch_size": 4}, True), ({"tail": "pad"}, True)],
)
def test_key_covers_the_settings_that_change_the_model(settings: dict[str, object], is_same: bool) -> None:
    cls = registry.family("r21d").Settings
    assert (model_cache_key(cls(**settings)) == model_cache_key(cls())) is is_same
