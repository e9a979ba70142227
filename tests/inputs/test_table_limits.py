"""Oversized and deeply nested input is refused early, and Arrow's tables are read without pandas."""

import io
import json
import subprocess
import sys
import tracemalloc
from pathlib import Path

import pytest

from video_features import SettingsError, read_list, read_segment_table
from video_features.inputs.tables import limits
from video_features.inputs.tables.table_readers import read_limited_text
from video_features.settings.config_files import read_config

READERS = {
    "list": read_list,
    "queries": read_limited_text,
    "config": lambda file: read_config(file, file),
}


@pytest.fixture(autouse=True)
def in_empty_folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


@pytest.mark.parametrize("start", [b"path,start,end\n", b'[{"path": '])
@pytest.mark.parametrize("reader", READERS)
def test_preallocated_file_is_refused_before_it_is_in_memory(reader: str, start: bytes, monkeypatch) -> None:
    monkeypatch.setattr(limits, "MAX_LINE_CHARACTERS", 1000)
    with Path("large").open("wb") as file:
        file.write(start)
        file.truncate(200_000_000)
    tracemalloc.start()
    try:
        with pytest.raises(SettingsError, match=r"large: .*too long: the limit is"):
            READERS[reader]("large")
        _, peak_bytes = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert peak_bytes < 100_000_000


def test_long_lines_of_json_stay_whole(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "MAX_LINE_CHARACTERS", 5)
    lines = ["# a\n", '{"a": 1234}\n', '["b"]\n', "[]"]
    assert list(limits.iter_limited_lines(io.StringIO("".join(lines)))) == lines


def test_later_line_that_resembles_json_does_not_lift_the_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "MAX_LINE_CHARACTERS", 8)
    with pytest.raises(SettingsError, match="line 4 is too long"):
        list(limits.iter_limited_lines(io.StringIO("\na.mp4\n[\n123456789\n")))


@pytest.mark.parametrize("depth", [101, 900, 100_000])
def test_deeply_nested_json_is_refused(depth: int) -> None:
    cell = "[" * depth + '"x"' + "]" * depth
    Path("rows.json").write_text(f'[{{"path": "a.mp4", "start": 0, "end": 1, "caption": {cell}}}]')
    with pytest.raises(SettingsError, match=r"rows.json: line 1: .*nested too deeply: the limit is 100 levels"):
        read_segment_table("rows.json")


def test_cell_that_contains_itself_is_refused() -> None:
    pd = pytest.importorskip("pandas")
    cell: list[object] = []
    cell += [cell, cell]
    with pytest.raises(SettingsError, match="nested too deeply"):
        read_list(pd.DataFrame({"path": ["a.mp4", "b.mp4"], "notes": [cell, None]}))


def test_record_batch_reader_is_read_once() -> None:
    pa = pytest.importorskip("pyarrow")
    reader = pa.table({"path": ["a.mp4", "b.mp4"], "start": [0, 1], "end": [2, 3]}).to_reader(max_chunksize=1)
    assert [(video.path, video.end_seconds) for video in read_list(reader)] == [("a.mp4", 2), ("b.mp4", 3)]
    with pytest.raises(SettingsError, match="can be read only once"):
        read_list(reader)


READ_WITHOUT_PANDAS = """
import json
import pyarrow.parquet as pq
import video_features

for table in ("rows.parquet", pq.ParquetFile("rows.parquet").read()):
    (video,) = video_features.read_list(table)
    print(json.dumps([video.start_seconds, video.end_seconds, str(video.columns["taken"])]))
"""


def test_nanoseconds_need_no_pandas() -> None:
    pa, pq = pytest.importorskip("pyarrow"), pytest.importorskip("pyarrow.parquet")
    duration, moment = pa.duration("ns"), pa.timestamp("ns")
    columns = {
        "path": ["a.mp4"],
        "start": pa.array([33_333_333], duration),
        "end": pa.array([666_666_666], duration),
        "taken": pa.array([1_000_000_001], moment),
        "events": pa.array([[{"at": 1}]], pa.list_(pa.struct([("at", moment)]))),
        "marks": pa.array([[("first", 1)]], pa.map_(pa.string(), duration)),
    }
    pq.write_table(pa.table(columns), "rows.parquet")
    Path("pandas.py").write_text("raise ModuleNotFoundError(name='pandas')")  # `-c` searches this folder first
    output = subprocess.run([sys.executable, "-c", READ_WITHOUT_PANDAS], check=True, stdout=subprocess.PIPE).stdout
    assert list(map(json.loads, output.splitlines())) == [[0.033333, 0.666666, "1970-01-01 00:00:01"]] * 2


def test_date_that_python_lacks_is_refused() -> None:
    pa = pytest.importorskip("pyarrow")
    table = pa.table({"path": ["a.mp4"], "expires": pa.array([2**62], pa.timestamp("us"))})
    with pytest.raises(SettingsError, match=r"timestamp\[us\] cannot be read"):
        read_list(table)
