"""Dataset formats: shards are complete, hold each video once, and equal what was extracted."""

import gc
import io
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import datasets
import duckdb
import numpy as np
import pandas
import pyarrow.dataset
import pytest
import safetensors.numpy
import safetensors.torch
import webdataset

from plugins import colour, command
from support.mocks.s3_server import s3
from support.outputs.packed_datasets import SUFFIXES, check, corner, extracted, files, videos
from support.platforms import filter_formats
from video_features import (
    OutputError,
    SettingsError,
    convert,
    extract,
    iter_features,
    load_features,
)
from video_features.outputs.datasets import packer
from video_features.outputs.formats import DatasetFormat, VideoArrays, find_format
from video_features.storage.local_storage import LocalStorage

__all__ = ["s3"]  # a fixture
pytestmark = pytest.mark.usefixtures("installed_families")


LOCAL_AND_S3 = pytest.mark.parametrize(
    ("output", "format"),
    [*(("folder", format) for format in SUFFIXES), pytest.param("store", "parquet", marks=pytest.mark.slow)],
    indirect=["output"],
)


@pytest.fixture
def output(request: pytest.FixtureRequest, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path | str:
    monkeypatch.setattr("video_features.storage.locks.folder_lock.SETTLE_SECONDS", 0)
    if request.param == "folder":
        return tmp_path / "out"
    return f"{request.getfixturevalue('s3')}/{tmp_path.name}"


@pytest.mark.sample(quick=1, ci=1)
@LOCAL_AND_S3
def test_videos_are_packed_into_one_shard(format: str, output: Path | str) -> None:
    given = videos(5)
    assert set(extracted(given, output, format).values()) == {"done"}
    assert files(output) == [f"colour/colour-00000{SUFFIXES[format]}"]
    check(iter_features(output), given)
    assert set(extracted(given, output, format).values()) == {"already extracted"}
    more = videos(2, start=5)
    assert set(extracted(given | more, output, format).values()) == {"already extracted", "done"}
    assert files(output) == [f"colour/colour-0000{k}{SUFFIXES[format]}" for k in range(2)]
    check(iter_features(output), given | more)


@pytest.mark.sample(quick=1)
@pytest.mark.parametrize("format", SUFFIXES)
def test_interruption_loses_no_finished_video(format: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    given = videos(4)
    run = extract(given, "colour", output=tmp_path, format=f"save_{format}", source_fps=25, device="cpu")
    for _ in range(3):
        next(run)
    run.close()
    count = len(files(tmp_path))  # the fourth may have been written meanwhile
    finished = dict(list(given.items())[: max(count, 3)])
    assert files(tmp_path) == [f"colour/unpacked/{format}/{name}_colour.safetensors" for name in finished]
    check(iter_features(tmp_path), finished)
    assert sorted(extracted(given, tmp_path, format).values()) == ["already extracted"] * count + ["done"] * (4 - count)
    assert files(tmp_path) == [f"colour/colour-00000{SUFFIXES[format]}"]
    check(iter_features(tmp_path), given)


@pytest.mark.parametrize("format", SUFFIXES)
def test_video_that_is_both_packed_and_unpacked_is_listed_once(
    format: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    given = videos(3)
    with monkeypatch.context() as patch:  # as if killed after the file has appeared
        patch.setattr(LocalStorage, "remove_unchanged", lambda self, stamps: None)
        extracted(given, tmp_path, format)
    assert len(files(tmp_path)) == 4
    check(iter_features(tmp_path), given)
    extracted(given, tmp_path, format)
    assert files(tmp_path) == [f"colour/colour-00000{SUFFIXES[format]}"]


@pytest.mark.sample(quick=1, ci=1)
@LOCAL_AND_S3
def test_overwritten_video_is_listed_once(format: str, output: Path | str) -> None:
    given = videos(3)
    extracted(given, output, format)
    changed = {**given, "v2": np.concatenate([given["v2"], given["v2"]])}
    reasons = extracted(changed, output, format)
    assert "belong to another video" in reasons["v2"] or "has changed" in reasons["v2"]
    assert sorted(extracted(changed, output, format, overwrite=True).values()) == ["already extracted"] * 2 + ["done"]
    assert files(output) == [f"colour/colour-0000{k}{SUFFIXES[format]}" for k in (1, 2)]  # the new one, the other two
    check(iter_features(output), changed)


def test_shards_have_a_size_limit(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(packer, "MAX_SHARD_VIDEOS", 2)
    extracted(given := videos(5), tmp_path, "parquet")
    assert files(tmp_path) == [f"colour/colour-0000{k}.parquet" for k in range(3)]
    check(iter_features(tmp_path), given)


@pytest.mark.sample(quick=1)
@pytest.mark.parametrize("dtype", ["float32", "float16", "int8"])
def test_formats_convert_into_each_other(dtype: str, tmp_path: Path) -> None:
    given = videos(4)
    before = tmp_path / "first"
    extracted(given, before, "numpy", dtype=dtype)
    for number, format in enumerate(
        filter_formats(["parquet", "lance", "hdf5", "webdataset", "safetensors", "npy", "pickle", "npy"])
    ):
        after = tmp_path / f"{number} {format}"
        assert {outcome.status for outcome in convert(before, format, after)} == {"done"}
        assert {outcome.status for outcome in convert(before, format, after)} == {"skipped"}
        before = after
    arrays = [path.relative_to(tmp_path / "first") for path in (tmp_path / "first").rglob("*.npy")]
    assert len(arrays) == 4 * (4 if dtype != "int8" else 5)
    for path in arrays:
        assert (before / path).read_bytes() == (tmp_path / "first" / path).read_bytes(), path


def test_reduced_dtypes_stay_within_their_error_bounds(tmp_path: Path) -> None:
    given = videos(3)
    exact, half, eighth = (
        {len(found): found for found in iter_features(tmp_path / dtype)}
        for dtype in ("float32", "float16", "int8")
        if extracted(given, tmp_path / dtype, "parquet", dtype=dtype)
    )
    for count, features in exact.items():
        values = features.values["colour"]
        assert half[count].values["colour"].dtype == np.float16
        assert np.abs(half[count].values["colour"] - values).max() <= values.max() / 2**11
        scales = eighth[count].scales
        assert scales is not None and eighth[count].values["colour"].dtype == np.int8
        found = eighth[count].values["colour"] * scales["colour"][:, None]
        assert (np.abs(found - values) <= 0.004 * np.abs(values).max(1, keepdims=True)).all()


def test_other_tools_read_parquet(tmp_path: Path) -> None:
    given = videos(4)
    extracted(given, tmp_path, "parquet")
    files = str(tmp_path / "colour" / "*.parquet")
    expected = np.concatenate([frames.mean((1, 2)) for frames in given.values()]).astype(np.float32)

    rows = duckdb.sql(f"SELECT video, start_seconds FROM '{files}' WHERE start_seconds > 0.1 ORDER BY video").fetchall()
    assert rows == [("v3", 0.12)]
    table = pandas.read_parquet(tmp_path / "colour")
    assert np.array_equal(np.stack(table["values"])[:, :3], expected)
    assert table["video"].unique().tolist() == list(given) and table["index"].tolist() == [0, 0, 1, 0, 1, 2, 0, 1, 2, 3]
    found = pyarrow.dataset.dataset(tmp_path / "colour").to_table(columns=["values"])
    assert found["values"].type == pyarrow.list_(pyarrow.float32(), 5)
    loaded = datasets.load_dataset("parquet", data_files=files, split="train", cache_dir=str(tmp_path / "cache"))
    assert np.array_equal(np.array(loaded["values"], np.float32)[:, :3], expected)


@pytest.mark.parametrize("dtype", ["float32", "float16", "int8"])
def test_other_tools_read_multidimensional_embeddings_with_their_shape(
    dtype: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    colour.change_stream(monkeypatch, embedding_shape=(2, 3), preprocess=corner)
    given = videos(4)
    extracted(given, tmp_path, "parquet", dtype=dtype)
    files = str(tmp_path / "colour" / "*.parquet")
    expected = np.array([corner(frame) for frames in given.values() for frame in frames])
    table = pandas.read_parquet(tmp_path / "colour")
    loaded = datasets.load_dataset("parquet", data_files=files, split="train", cache_dir=str(tmp_path / "cache"))
    found = {
        "pandas": [[*row] for row in table["values"]],
        "duckdb": [row for (row,) in duckdb.sql(f"SELECT values FROM '{files}'").fetchall()],
        "datasets": loaded["values"],
    }
    scales = table["colour_scale"].to_numpy()[:, None, None] if dtype == "int8" else 1
    for tool, values in found.items():
        np.testing.assert_allclose(np.array(values, np.float32) * scales, expected, atol=0.004 * 255, err_msg=tool)


def test_webdataset_library_reads_the_shards(tmp_path: Path) -> None:
    given = videos(3)
    extracted(given, tmp_path, "webdataset")
    (path,) = tmp_path.rglob("*.tar")
    samples = list(webdataset.WebDataset(f"file:{path.as_posix()}", shardshuffle=False).decode())
    assert [sample["json"]["video"] for sample in samples] == list(given)
    assert [sample["npy"].shape for sample in samples] == [(1, 5), (2, 5), (3, 5)]


@pytest.mark.parametrize("outputs", [["clip"], ["rgb", "flow"]])
def test_webdataset_keeps_every_video_name(outputs: list[str], tmp_path: Path) -> None:
    names = ["__intro", "__x__", "_a", ".b", "a.b", "A", "a", "A.MP4", "a.mp4", "é", "x y", "[*]?#%+&{a,b}::", "12"]
    names += ["__x__/a", "x/__a", "a.b/__x__/_c"]
    format, path = find_format("save_webdataset"), tmp_path / "clip.tar"
    assert isinstance(format, DatasetFormat)
    times, values = np.zeros(1), [np.full((1, 3), k, np.float32) for k in range(len(names))]
    videos = [
        VideoArrays(name, "", "", "", "", dict.fromkeys(outputs, array), times, times)
        for name, array in zip(names, values, strict=True)
    ]
    format.write(path, "", videos)
    loaded = datasets.load_dataset("webdataset", data_files=str(path), split="train", cache_dir=str(tmp_path))
    field = "npy" if len(outputs) == 1 else "flow.npy"
    for samples in (loaded, webdataset.WebDataset(f"file:{path.as_posix()}", shardshuffle=False).decode()):
        assert {sample["json"]["video"]: np.mean(sample[field]) for sample in samples} == {
            name: k for k, name in enumerate(names)
        }


def test_hdf5_is_written_without_a_lock(tmp_path: Path) -> None:
    """Some network file systems lack locks, and HDF5 then refuses to open a file with locking."""
    fcntl = pytest.importorskip("fcntl", reason="Windows has no flock")
    format, path = find_format("save_hdf5"), tmp_path / "clip.h5"
    assert isinstance(format, DatasetFormat)

    def iter_videos() -> Iterator[VideoArrays]:
        with path.open("rb") as file:
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)  # raises BlockingIOError if there is another lock
        yield VideoArrays("a", "", "", "", "", {"clip": np.ones((1, 3), np.float32)}, np.zeros(1), np.ones(1))

    format.write(path, "", iter_videos())


def test_safetensors_library_reads_the_shards(tmp_path: Path) -> None:
    extracted(given := videos(3), tmp_path, "safetensors")
    (path,) = tmp_path.rglob("*.safetensors")
    arrays, tensors = safetensors.numpy.load_file(path), safetensors.torch.load_file(path)
    for name, frames in given.items():
        assert np.array_equal(arrays[f"{name}/colour"][:, :3], frames.mean((1, 2)).astype(np.float32))
        for key in ("colour", "start_seconds"):
            assert np.array_equal(arrays[f"{name}/{key}"], tensors[f"{name}/{key}"].numpy())


@pytest.mark.sample(quick=1)
@pytest.mark.parametrize("format", SUFFIXES)
def test_truncated_shard_is_recomputed(format: str, tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    given = videos(3)
    extracted(given, tmp_path, format)
    (path,) = tmp_path.rglob(f"colour-*{SUFFIXES[format]}")
    path.write_bytes(path.read_bytes()[:-700] if format != "webdataset" else path.read_bytes()[:700])
    assert set(extracted(given, tmp_path, format).values()) == {"done"}
    assert f"{path.name}: damaged" in caplog.text
    assert files(tmp_path) == [f"colour/colour-00001{SUFFIXES[format]}"]
    check(iter_features(tmp_path), given)


def test_video_is_loaded_from_a_shard_by_name(tmp_path: Path) -> None:
    extracted(given := videos(3), tmp_path, "parquet")
    (path,) = tmp_path.rglob("*.parquet")
    for place in (path, tmp_path):
        assert len(load_features(place, video="v2")) == 3
        with pytest.raises(OutputError, match=r"has several videos, such as 'v0' and 'v1\.x'; .*video='v0'"):
            load_features(place)
        with pytest.raises(OutputError, match="no finished outputs of 'v9'"):
            load_features(place, video="v9")
    assert len(given) == 3


def test_unsupported_feature_is_refused_before_extraction(tmp_path: Path) -> None:
    with pytest.raises(SettingsError, match=r"parquet cannot hold raft: outputs of varying size.*hdf5 or webdataset"):
        extract("a.mp4", "raft", output=tmp_path, format="save_parquet", device="cpu")
    with pytest.raises(SettingsError, match="preview needs a format with files per video"):
        extract("a.mp4", "raft", output=tmp_path, format="save_webdataset", preview=True, device="cpu")


@pytest.mark.slow
def test_command_exits_cleanly_with_an_open_hdf5_shard(tmp_path: Path) -> None:
    """The HDF5 library crashes the interpreter at exit unless its files are collected first."""
    extracted(videos(2), tmp_path, "hdf5")
    assert subprocess.run(command("status", tmp_path, "--verify")).returncode == 0


@pytest.mark.slow
@pytest.mark.sample(ci=1)
@pytest.mark.parametrize("format", SUFFIXES)
def test_shards_are_closed_without_a_warning(format: str, tmp_path: Path) -> None:
    """Covers a reader that is dropped, and one that is still in use at exit."""
    extracted(videos(2), tmp_path, format)
    code = (
        "import gc, sys; from video_features import iter_features, load_features;"
        "load_features(sys.argv[1], video='v0').embeddings; gc.collect();"
        "unfinished = iter_features(sys.argv[1]); next(unfinished).embeddings"
    )
    arguments = [sys.executable, "-W", "error::ResourceWarning", "-c", code, tmp_path]
    process = subprocess.run(arguments, capture_output=True, text=True)
    assert (process.returncode, process.stderr) == (0, "")


def test_remote_hdf5_is_read_without_garbage_collection(tmp_path: Path) -> None:
    """A collection in fsspec's thread would wait for h5py's lock, whose holder waits for that thread."""
    from video_features.outputs.formats import hdf5

    class RemoteFile(io.BytesIO):
        def readinto(self, buffer: Any) -> int:
            was_collecting.append(gc.isenabled())
            return super().readinto(buffer)

    was_collecting: list[bool] = []
    extracted(videos(1), tmp_path, "hdf5")
    (path,) = tmp_path.rglob("*.h5")
    reader = hdf5.FORMAT.open(RemoteFile(path.read_bytes()))
    assert reader.read_video("v0", 0, 1)["colour"].shape == (1, 5)
    reader.close()
    assert was_collecting and not any(was_collecting) and gc.isenabled()
