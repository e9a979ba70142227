"""Calls from Dask, Daft and Spark, and folders that other programs read."""

from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from support.media.media_files import gray_frames, write_video
from support.running import extract_colour
from support.warning_lists import assert_warnings, get_warnings
from video_features import extract, load

pytestmark = pytest.mark.usefixtures("installed_families")


@pytest.fixture(autouse=True)
def videos(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("v").mkdir()
    return [write_video(Path(f"v/{name}.mp4"), gray_frames(count)).as_posix() for name, count in [("a", 2), ("b", 3)]]


@pytest.mark.parametrize(
    "convert", [np.array, lambda paths: np.array(paths, object), pa.array, lambda paths: pa.chunked_array([paths])]
)
def test_array_of_paths(convert, videos):
    assert [len(outcome.features) for outcome in extract_colour(convert(videos), None)] == [2, 3]


@pytest.mark.parametrize("name", ["c.mp4", "take #1.mp4", "#1.mp4", "50%25.mp4"])
def test_file_urls_of_spark_and_daft(name):
    path = write_video(Path("v", name), gray_frames(4))
    absolute = path.absolute().as_posix()
    spark = path.absolute().as_uri().replace("file:///", "file:/")
    for url in spark, f"file://{absolute}", f"file://{path.as_posix()}":
        (outcome,) = extract_colour(url, None)
        assert (outcome.features.name, len(outcome.features)) == (path.stem, 4)


@pytest.mark.parametrize("name", ["Talk [id].mp4", "clip\uff1a1.mp4"])
def test_relative_url_that_is_no_valid_host(name):
    write_video(Path(name), gray_frames(4))
    (outcome,) = extract_colour(f"file://{name}", None)
    assert len(outcome.features) == 4


def test_escaped_url_keeps_its_meaning():
    write_video(Path("v/%61.mp4"), gray_frames(4))
    (outcome,) = extract_colour(f"{Path('v').absolute().as_uri()}/%61.mp4", None)
    assert len(outcome.features) == 2


@pytest.mark.slow
def test_extractor_in_dask(videos):
    dd = pytest.importorskip("dask.dataframe")
    from dask.base import tokenize

    def count_steps(frame, extractor):
        return frame["path"].map(lambda path: len(extractor.extract(path)))

    steps = dd.from_dict({"path": videos}, 2).map_partitions(count_steps, load("colour"), meta=("path", int))
    assert steps.compute(scheduler="synchronous").tolist() == [2, 3]
    assert tokenize(load("colour", fps=1)) == tokenize(load("colour", fps=1)) != tokenize(load("colour", fps=2))


def test_renamed_video_in_a_dataset(caplog):
    def run(**settings):
        return extract("v", "colour", output="out", format="parquet", **settings).run(progress=False)

    run()
    Path("v/a.mp4").rename("v/holiday.mp4")
    run()
    assert_warnings(get_warnings(caplog), "1 renamed video under the old name; prune=True")
    caplog.clear()
    summary = run(prune=True, overwrite=True)
    assert summary.pruned == 1 and "removed the outputs of 1 video" in str(summary)
    assert set(pq.read_table("out/colour")["video"].to_pylist()) == {"b", "holiday"}
    assert_warnings(get_warnings(caplog))
