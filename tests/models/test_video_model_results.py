"""What a `VideoModel` may return: texts, NaN and lists of tensors. Also the warnings, and the files of recipes."""

import json

import numpy as np
import pytest
import torch

import video_features as vf
from support.models.fixed_results import extract_results, timed
from support.outputs.packed_datasets import SUFFIXES

UNIX_TIME = 1_767_091_234.0
RANDOM = np.random.default_rng(0).standard_normal((20, 64))


@pytest.mark.sample(quick=4, ci=4)
@pytest.mark.parametrize("dtype", ["float32", "int8"])
@pytest.mark.parametrize("format", ["numpy", "pt", *SUFFIXES])
def test_texts_and_nan_are_saved_and_verified(format, dtype, tmp_path, caplog):
    results = [timed(score=[127.0, np.nan], texts=["dog", "猫"])] * 2 + [timed(score=[], texts=[])]
    for status in ("done", "skipped"):
        outcomes = extract_results(results, tmp_path, format=format, dtype=dtype, verify=True)
        assert [outcome.status for outcome in outcomes] == [status] * 3
    features = vf.load_features(tmp_path, video="v1")
    assert features.texts == ["dog", "猫"]
    np.testing.assert_array_equal(features.embeddings, [127, np.nan])
    assert caplog.text.count("NaN in score") == 1


def test_caption_needs_no_array():
    (outcome,) = extract_results([{"texts": "a dog"}], None)
    assert (outcome.features.texts, outcome.features["text_length"].tolist()) == (["a dog"], [5])


def test_nested_lists_of_bfloat16_tensors_are_stacked():
    (outcome,) = extract_results([[[torch.tensor([0.5, 3], dtype=torch.bfloat16, requires_grad=True)]] * 2], None)
    assert outcome.features["mine"].tolist() == [[[[0.5, 3]], [[0.5, 3]]]]


@pytest.mark.parametrize(
    ("result", "message"),
    [
        (timed(box=[np.ones((2, 4)), np.ones((3, 4))]), "differ in shape"),
        ({"a": 1, "texts": ["x", "y"]}, "2 texts for 1 time step"),
        ({"a": 1, "texts": [None]}, "one string per"),
        ({"caption": "x"}, "under the key texts"),
        ([1, np.inf], "infinity"),
        ([1, np.nan], "int8 cannot hold"),
        ({"a": [1], "start_seconds": [np.nan], "end_seconds": [1]}, "NaN in start_seconds"),
    ],
)
def test_refusal_names_the_cause(result, message):
    assert message in extract_results([result], None, dtype="int8")[0].reason


@pytest.mark.sample(quick=3, ci=3)
@pytest.mark.parametrize(
    ("result", "dtype", "is_destroyed"),
    [
        (UNIX_TIME, "float32", True),
        (UNIX_TIME + np.arange(5000), "float32", True),
        (timed(track=[[UNIX_TIME + k, k] for k in range(9)]), "float32", True),
        (np.r_[np.full(20_000, np.nan), UNIX_TIME + np.arange(9)], "float32", True),
        (UNIX_TIME + np.arange(200_000) * 10, "float32", True),
        (np.r_[1 + np.arange(20_000) * 1e-9, 2, 3], "float16", False),
        (48.137154 + np.arange(9) * 1e-5, "float16", True),
        (1e-9 * RANDOM, "float16", True),
        (1000 + RANDOM, "int8", True),
        ([0.3, 0.1 + 0.2], "float32", False),
        (1e12 * RANDOM, "float32", False),
        (RANDOM, "float16", False),
        (timed(embedding=500 * RANDOM), "int8", False),
    ],
)
def test_warning_if_rounding_destroys_an_array(result, dtype, is_destroyed, caplog):
    assert extract_results([result], None, dtype=dtype)[0].status == "done"
    assert (f"rounding to {dtype}" in caplog.text) == is_destroyed


@pytest.fixture
def recipe(tmp_path):
    path = tmp_path / "latents.yaml"
    files = [{"path": name, "array": {"of": "mine", "time_axis": False}} for name in ("{video}.npy", "{video}.pt")]
    path.write_text(json.dumps({"feature": "mine", "files": files}))
    return str(path)


@pytest.mark.parametrize(
    ("result", "shape"), [(np.ones((1, 3, 2)), (1, 3, 2)), (0.5, ()), (timed(mine=np.ones((1, 5))), (5,))]
)
def test_recipe_saves_the_returned_shape(result, shape, recipe, tmp_path):
    extract_results([result], tmp_path, recipe=recipe)
    assert np.load(tmp_path / "latents/v0.npy").shape == torch.load(tmp_path / "latents/v0.pt").shape == shape


@pytest.mark.parametrize(("result", "expected"), [([[1, 2], [3, 4]], [[[1, 2], [3, 4]]]), (0.5, [[0.5]])])
def test_recipe_keeps_the_time_axis_by_default(result, expected, tmp_path):
    recipe = tmp_path / "latents.yaml"
    recipe.write_text('feature: mine\nfiles: [{path: "{video}.npy", array: mine}]')
    extract_results([result], tmp_path, recipe=str(recipe))
    assert np.load(tmp_path / "latents/v0.npy").tolist() == expected


def test_recipe_without_a_time_axis_drops_no_time_steps(recipe, tmp_path, caplog):
    extract_results([timed(mine=np.ones((2, 5)))], tmp_path, recipe=recipe)
    assert "needs exactly one time step, but mine has 2" in caplog.text
    assert not list(tmp_path.glob("latents/*.npy"))
