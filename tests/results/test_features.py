"""`Features`: embeddings, time ranges, names, DataFrames and reprs, in memory and in every saved form."""

import math
import pickle
import sys
from dataclasses import replace
from pathlib import Path

import numpy as np
import pytest
import torch

from support.outputs.packed_datasets import extracted
from video_features import Features, SettingsError, Video, convert, extract, iter_features, load, load_features
from video_features.results import ClassScore, Prediction
from video_features.results.lazy_arrays import DeferredArray, LazyArrays
from video_features.results.lazy_features import LazyFeatures

pytestmark = pytest.mark.usefixtures("installed_families")

FRAMES = np.random.default_rng(0).integers(0, 256, (10, 4, 6, 3), np.uint8)
COLORS = np.concatenate([FRAMES.mean((1, 2)), np.tile([4.0, 6.0], (10, 1))], axis=1)


def make_two_streams() -> Features:
    """Three overlapping int8 clips: 0–2, 1–3 and 2–4 s."""
    starts = np.arange(3.0)
    return Features(
        values={"rgb": np.ones((3, 2, 2), np.int8), "flow": np.full((3, 1), 2, np.int8)},
        start_seconds=starts,
        end_seconds=starts + 2,
        fps=25,
        padded_frames=np.array([0, 0, 7]),
        predictions={"rgb": [Prediction(k, k + 2, (ClassScore(f"class {k}", 0, 0.5),)) for k in range(3)]},
        record={"feature": "i3d", "source": {"path": "/videos/a.b.mp4"}},
        scales={"rgb": np.float32([1, 2, 3]), "flow": np.float32([10, 20, 30])},
    )


@pytest.mark.sample(quick=3, ci=3)
@pytest.mark.parametrize(("dtype", "tolerance"), [("float32", 1e-4), ("float16", 0.1), ("int8", 1)])
@pytest.mark.parametrize("format", ["numpy", "pickle", "parquet", "safetensors"])
def test_every_form_has_the_same_interface(format: str, dtype: str, tolerance: float, tmp_path: Path) -> None:
    settings = {"output": tmp_path, "format": format, "dtype": dtype, "source_fps": 25, "device": "cpu"}
    forms = [
        outcome.features for _ in ("done", "skipped") for outcome in extract({"a.1": FRAMES}, "colour", **settings)
    ]
    forms += [load_features(tmp_path), *iter_features(tmp_path)]
    forms += [pickle.loads(pickle.dumps(features)) for features in forms]
    tensors = [load_features(tmp_path, to="torch"), *iter_features(tmp_path, to="torch")]
    for index, features in enumerate([*tensors, *forms]):
        assert repr(features) == "Features(name='a.1', feature='colour', shapes={'colour': (10, 5)})"
        part, table = features.between(0.12, 0.28), features.to_pandas()
        for embeddings, expected in ((features.embeddings, COLORS), (part.embeddings, COLORS[3:7])):
            assert embeddings.dtype == (torch.float32 if index < len(tensors) else np.float32)
            np.testing.assert_allclose(embeddings, expected, atol=tolerance)
        assert part.name == "a.1" and part.shapes == {"colour": (4, 5)}
        assert list(table) == ["video", "start_seconds", "end_seconds", "embedding"] and set(table.video) == {"a.1"}
        np.testing.assert_allclose(np.stack(table.embedding), COLORS, atol=tolerance)
        np.testing.assert_allclose(table.end_seconds, np.arange(1, 11) / 25)


@pytest.mark.parametrize("min_mapped_bytes", [0, 1000])
def test_only_large_embeddings_keep_their_file_open(
    min_mapped_bytes: int, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("video_features.results.lazy_arrays.MIN_MAPPED_BYTES", min_mapped_bytes)
    extracted({"a": FRAMES}, tmp_path, "numpy")
    embeddings = load_features(tmp_path).embeddings
    assert embeddings.flags.owndata == bool(min_mapped_bytes)
    embeddings[:] = 0
    np.testing.assert_allclose(load_features(tmp_path).embeddings, COLORS, atol=1e-4)


def test_several_arrays_must_be_selected() -> None:
    features = make_two_streams()
    with pytest.raises(SettingsError, match=r"i3d of 'a.b' has several arrays, 'rgb', 'flow'.*select\('rgb'\)"):
        _ = features.embeddings
    assert features.select("rgb").embeddings.tolist() == [[[k, k], [k, k]] for k in (1, 2, 3)]
    assert features.select("flow").embeddings.tolist() == [[20], [40], [60]]
    with pytest.raises(SettingsError, match="no array 'RGB'; choose from 'rgb', 'flow'"):
        features.select("RGB")
    table = features.to_pandas()
    assert list(table)[3:] == ["rgb_embedding", "rgb_label", "rgb_probability", "flow_embedding"]
    assert list(table.rgb_label) == ["class 0", "class 1", "class 2"]


@pytest.mark.parametrize(
    ("start", "end", "steps"),
    [(0, 1, [0]), (1.9, 2, [0, 1]), (2, 2.1, [1, 2]), (3, math.inf, [2]), (4, 9, []), (0.7 + 0.2 + 0.1 + 1, 3, [1, 2])],
)
def test_between_takes_the_steps_that_overlap(start: float, end: float, steps: list[int]) -> None:
    part = make_two_streams().between(start, end)
    assert part.start_seconds.tolist() == [step.start_seconds for step in part.predictions["rgb"]] == steps
    assert part.padded_frames.tolist() == [[0, 0, 7][k] for k in steps]
    assert part.select("flow").embeddings[:, 0].tolist() == [20 * (k + 1) for k in steps]
    assert len(part.to_pandas()) == len(steps)


def test_between_with_steps_that_are_not_consecutive() -> None:
    features = replace(make_two_streams(), end_seconds=np.array([9.0, 2, 4]))
    assert features.between(3, 4).select("flow").embeddings.tolist() == [[20], [60]]


@pytest.mark.parametrize("times", [(2, 1), (1, 1), (0, math.nan), ("0:01", "0:02"), (0, None)])
def test_between_refuses_an_invalid_range(times: tuple[float, float]) -> None:
    with pytest.raises(SettingsError, match="a start and a later end"):
        make_two_streams().between(*times)


def test_between_refuses_unknown_timestamps() -> None:
    with pytest.raises(SettingsError, match="no start or end times"):
        replace(make_two_streams(), end_seconds=np.full(3, np.nan)).between(0, 1)


def test_names_are_those_of_the_outputs(tmp_path: Path) -> None:
    extractor = load("colour", device="cpu")
    assert extractor.extract(FRAMES, source_fps=5).name == "array"
    assert extractor.extract(FRAMES, source_fps=5, start_seconds=0.4, end_seconds=1).name == "array_0.4_1"
    assert extractor.extract(Video(FRAMES, id="goal"), source_fps=5, start_seconds=1).name == "goal"
    extracted({"goal": FRAMES}, tmp_path / "out", "numpy")
    (outcome,) = convert(tmp_path / "out", format="parquet", output=tmp_path / "converted")
    assert outcome.features.name == "goal"


def test_repr_is_short_and_reads_no_file(tmp_path: Path) -> None:
    (outcome,) = extract({"a": FRAMES}, "colour", output=tmp_path, source_fps=25, device="cpu")
    loaded = [load_features(tmp_path), *iter_features(tmp_path)]
    (tmp_path / "colour" / "a_colour.npy").unlink()
    assert all(repr(features).startswith("Features(name='a', feature='colour'") for features in loaded)
    assert repr(outcome) == f"Outcome(location='a', feature='colour', status='done', features={outcome.features!r})"


def test_missing_pandas_is_named(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(sys.modules, "pandas", None)
    with pytest.raises(ImportError, match=r"pip install .*pandas"):
        make_two_streams().to_pandas()


def test_features_are_indexed_like_their_embeddings() -> None:
    features = load("colour", device="cpu").extract(FRAMES, source_fps=1)
    np.testing.assert_allclose(np.asarray(features), COLORS, rtol=1e-5)
    assert np.array(features, np.float64).dtype == np.float64
    for index in (slice(1, 3), slice(None, None, -2), slice(5, 2), [], [0, 2, 1, 3], np.arange(10) > 6):
        np.testing.assert_allclose(features[index].embeddings, COLORS[index], rtol=1e-5)
        assert features[index].start_seconds.tolist() == np.arange(10)[index].tolist()
    for index in (0, -1, np.int64(4), (slice(None), 2)):
        np.testing.assert_allclose(features[index], COLORS[index], rtol=1e-5)
    with pytest.raises(IndexError):
        features[10]
    last = make_two_streams()[2:]
    assert last.read_float32("flow").tolist() == [[60]] and last.predictions["rgb"][0].start_seconds == 2


def test_equality_compares_the_arrays() -> None:
    features = make_two_streams()
    assert features == make_two_streams() and features in [None, np.zeros(3), features[:2], features[:]]
    assert features != replace(features, start_seconds=features.start_seconds + 1)
    assert features != features.select("rgb") and features[:1] != features[1:2]
    assert "rgb" in features and "audio" not in features and np.zeros(3) not in features


def test_equality_and_membership_download_nothing() -> None:
    def download() -> None:
        pytest.fail("downloaded")

    record = {"feature": "clip", "source": {"path": "a.mp4"}, "shapes": {"clip": [3, 2]}}
    lazy, other = LazyFeatures(download, record), LazyFeatures(download, {**record, "source": {"path": "b.mp4"}})
    values = LazyArrays({"clip": DeferredArray((3, 2), download)})
    remote = Features(values, np.arange(3.0), np.arange(3.0) + 1, 1, record=record)
    assert lazy == LazyFeatures(download, dict(record)) == remote and lazy not in [other, make_two_streams()]
    assert "clip" in lazy and "clip" in remote and "clip" in remote.values and "rgb" not in lazy


@pytest.mark.parametrize("shape", [(2, 3, 4), (2, 3, 2, 2, 4)])
def test_layers_and_tokens_are_written_to_parquet(tmp_path: Path, shape: tuple[int, ...]) -> None:
    import pandas as pd
    import pyarrow.parquet as pq

    values = np.random.default_rng(0).random(shape, np.float32)
    frame = Features({"net": values}, np.arange(2.0), np.arange(1.0, 3), fps=1).to_pandas()
    both = pd.concat([frame, frame]).assign(label="cat")
    both.to_parquet(tmp_path / "a.parquet")
    assert pq.read_table(tmp_path / "a.parquet")["embedding"].to_pylist() == 2 * values.tolist()
    assert both.embedding.iloc[0].shape == shape[1:]
