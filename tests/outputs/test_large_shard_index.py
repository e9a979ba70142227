"""A long video's predictions can exceed the size that libraries accept in a safetensors header or Parquet footer."""

import sys
from collections.abc import Callable
from contextlib import closing
from pathlib import Path

import datasets
import duckdb
import numpy as np
import pytest
import safetensors.numpy

from support.outputs.packed_datasets import SUFFIXES, check, extracted, files, videos
from video_features import iter_features
from video_features.outputs.formats import DatasetFormat, VideoArrays, find_format

SAFETENSORS = "video_features.outputs.formats.safetensors.MAX_HEADER_BYTES"
PARQUET = "video_features.outputs.formats.parquet.MAX_FOOTER_INDEX_BYTES"
VIDEO = VideoArrays("a", "clip", "", "", "", {"clip": np.ones((2, 3), np.float32)}, np.zeros(2), np.ones(2))

# The sum of all values in a file, as other tools read it.
SUMS: dict[str, Callable[[Path], float]] = {
    "parquet": lambda path: duckdb.sql(f"SELECT sum(list_sum(values)) FROM '{path}'").fetchall()[0][0],
    "safetensors": lambda path: safetensors.numpy.load_file(path)["a/clip"].sum(),
}


@pytest.mark.slow
@pytest.mark.sample(ci=1)
@pytest.mark.parametrize("name", SUMS)
def test_index_may_exceed_the_header_limit(name: str, tmp_path: Path) -> None:
    format, path, index = find_format(f"save_{name}"), tmp_path / f"clip{SUFFIXES[name]}", '"é' * 51_000_000
    assert isinstance(format, DatasetFormat)
    format.write(path, index, [VIDEO])
    with closing(format.open(path.open("rb"))) as reader:
        assert reader.index == index
        assert np.array_equal(reader.read_video("a", 0, 2)["start_seconds"], VIDEO.start_seconds)
    assert SUMS[name](path) == 6


@pytest.mark.usefixtures("installed_families")
@pytest.mark.parametrize("name", SUMS)
def test_videos_are_found_when_the_index_is_outside_the_header(
    name: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(SAFETENSORS, 0)
    monkeypatch.setattr(PARQUET, 0)
    given = videos(3)
    assert set(extracted(given, tmp_path, name).values()) == {"done"}
    assert files(tmp_path) == [f"colour/colour-00000{SUFFIXES[name]}"]
    assert set(extracted(given, tmp_path, name).values()) == {"already extracted"}
    check(iter_features(tmp_path), given)
    if name == "parquet":
        loaded = datasets.load_dataset(name, data_dir=str(tmp_path / "colour"), cache_dir=str(tmp_path / "cache"))
        assert loaded["train"].unique("video") == list(given)


@pytest.mark.slow
def test_legacy_file_with_an_oversized_header_is_read(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Legacy shards can have such a header."""
    monkeypatch.setattr(SAFETENSORS, sys.maxsize)
    format, path, index = find_format("save_safetensors"), tmp_path / "a.safetensors", "p" * 101_000_000
    assert isinstance(format, DatasetFormat)
    format.write(path, index, [VIDEO])
    monkeypatch.undo()
    with pytest.raises(Exception, match="header too large"):
        safetensors.numpy.load_file(path)
    with closing(format.open(path.open("rb"))) as reader:
        assert reader.index == index
