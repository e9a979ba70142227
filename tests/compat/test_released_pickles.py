"""Results that were pickled with a release load with the same values."""

import pickle
from pathlib import Path

import fsspec
import numpy as np
import pytest
import torch

from support.platforms import IS_WINDOWS
from video_features import Features, MediaError, Outcome, OutputError, Video, open_index
from video_features._compat.pickles import _list_features

FOLDER = Path(__file__).parents[1] / "golden" / "released_pickles"


def load_results(commit):
    if IS_WINDOWS:
        pytest.skip("Python on Windows cannot unpickle a PosixPath")
    return pickle.loads((FOLDER / f"{commit}.pkl").read_bytes())


@pytest.fixture
def memory():
    filesystem = fsspec.filesystem("memory")
    filesystem.pipe(load_results("99bda59")["files"])
    yield filesystem
    filesystem.rm("/released", recursive=True)


@pytest.mark.parametrize("commit", ["658f94d", "4e76200", "99bda59"])
def test_results_load(commit):
    results = load_results(commit)
    outcome, features = results["done"], results["done"].features
    assert isinstance(outcome, Outcome) and isinstance(features, Features)
    np.testing.assert_array_equal(features.values["timm"], results["expected"])
    assert features.shapes == {"timm": (2, 1280)} and list(features.arrays()["timestamps_ms"]) == [0, 40]
    assert len(features.predictions["timm"][1].classes) == 5 and outcome.as_json()["rows"] == 2
    np.testing.assert_array_equal(features.between(0.04, 1).embeddings, results["expected"][1:])
    assert features.name == "array" and len(features.to_pandas()) == 2 and len(repr(outcome)) < 300
    assert results["video"] == Video("a.mp4", 1.5, 3, "goal") and isinstance(results["error"], MediaError)
    assert results["plan"].frames == {"timm": 2} and results["plan"].not_applicable == {}
    assert results["status"][0].as_json()["feature"] == "timm" and results["status"][0].damaged == []


def test_metrics_and_duplicates_load():
    results = load_results("99bda59")
    assert results["comparison"].scores["kd"].videos == (4, 4)
    assert len(results["duplicates"].pairs) == 3


def test_lazy_features_read_their_files(memory):
    results = load_results("99bda59")
    assert len(results["lazy"]) == 8
    for name, features in results["lazy"].items():
        assert isinstance(features.values["timm"], torch.Tensor) == name.endswith("iterated"), name
        np.testing.assert_allclose(features.values["timm"], results["expected"], atol=1e-2, err_msg=name)
        np.testing.assert_allclose(features.embeddings, results["expected"], atol=1e-2, err_msg=name)
        assert isinstance(features.embeddings, torch.Tensor) == name.endswith("iterated"), name
        assert features.name == "array" and "(2, 1280)" in repr(features)
        assert len(pickle.loads(pickle.dumps(features))) == 2


def test_lazy_features_report_missing_files(memory):
    _list_features.cache_clear()
    memory.rm("/released/numpy/timm/tf_efficientnet_lite0/noise_timm.json")
    with pytest.raises(OutputError, match="no longer"):
        load_results("99bda59")["lazy"]["numpy skipped"].values["timm"]


@pytest.mark.parametrize("is_grouped", [False, True])
def test_index_with_the_attributes_of_dc0eea8_loads(memory, is_grouped):
    index = open_index("memory://released/numpy")
    state = vars(index.listing)
    if is_grouped:
        state["all_videos"] = index.listing.group_all()
    del state["_all_videos"], state["_unchosen"], state["_other_settings"]

    restored = pickle.loads(pickle.dumps(index))
    assert {video.name for video in restored.videos} == {"noise", "other"}
    np.testing.assert_allclose(restored.load("noise").embeddings, load_results("99bda59")["expected"], atol=1e-2)
