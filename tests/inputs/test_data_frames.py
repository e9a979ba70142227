"""A DataFrame gives what its Parquet file gives, and its column names are never taken for paths."""

import datetime
import subprocess
import sys
from pathlib import Path

import numpy as np
import pandas as pd
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
import torch

import video_features as vf
from support.media.media_files import gray_frames, write_video
from support.running import extract_colour
from video_features import SettingsError, reference

pytestmark = pytest.mark.usefixtures("installed_families")

PATHS = ["video/a.mp4", "video/b.mp4", "video/c.mp4", "video/d.mp4"]
SECONDS = [0.0, 0.04, 0.08, 0.12]


@pytest.fixture(autouse=True)
def in_empty_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


@pytest.fixture
def videos():
    Path("video").mkdir()
    for number, path in enumerate(PATHS):
        write_video(Path(path), gray_frames(6 + number))


def make_frame(**columns):
    return pd.DataFrame({"video": PATHS, "start": SECONDS, "end": 0.2, **columns})


FRAMES = {
    "filtered": lambda: make_frame().iloc[[0, 1, 3]],
    "sliced": lambda: make_frame().iloc[1::2],
    "paths in the index": lambda: make_frame().set_index("video"),
    "index named like a column": lambda: make_frame().set_index("video", drop=False),
    "two index levels": lambda: make_frame(id=list("wxyz")).set_index(["id", "video"]),
    "categories": lambda: make_frame(label=["x", None, "y", "x"], fold=[1, 2, None, 1]).astype("category"),
    "nullable": lambda: make_frame(
        n=[1, None, 3, 4], ok=[True, None, False, True], t=["a", None, "", "NA"]
    ).convert_dtypes(),
    "arrow": lambda: (
        make_frame(n=[1, None, 3, 4], tags=[["a"], [], None, ["b"]])
        .pipe(pa.table)
        .to_pandas(types_mapper=pd.ArrowDtype)
    ),
    "missing": lambda: make_frame(end=[0.2, np.nan, None, 1], any=pd.Series([np.nan, "a", pd.NA, None], dtype=object)),
    "float32": lambda: make_frame(score=np.float32([0.1, 0.2, np.nan, np.inf])),
    "timedeltas": lambda: make_frame(
        start=pd.to_timedelta(SECONDS, unit="s"), end=pd.to_timedelta([1, None, 2, 3], unit="s")
    ),
    "dates": lambda: make_frame(
        recorded=pd.to_datetime(["2020-01-02", None, "2021-03-04", "2022-05-06"]), day=datetime.date(2020, 1, 2)
    ),
    "arrays": lambda: make_frame(embedding=list(np.float32([[0.1, 1], [2, np.nan], [4, 5], [6, 7]]))),
    "NumPy scalars": lambda: make_frame(n=pd.Series(list(np.arange(4)), dtype=object), t=[np.str_("a")] * 4),
    "mixed numbers": lambda: make_frame(
        n=pd.Series([1, 2.5, None, 3], dtype=object), pair=[(1, 2.5), (3, 4), (), None]
    ),
    "dicts": lambda: make_frame(meta=[{"a": 1}, {"b": [{"c": 2}, {"d": "x"}]}, None, {"a": 0.5}]),
    "numbered columns": lambda: make_frame().join(pd.DataFrame(np.eye(4))),
    "no rows": lambda: make_frame().iloc[:0],
    "own table": lambda: vf.SegmentTable(
        [vf.SegmentRow("a.mp4", columns={"n": 1}), vf.SegmentRow("b.mp4", 1, 2)]
    ).to_pandas(),
}


def describe(source, **options):
    """Return text, which also differs between 1 and 1.0, or between a Python number and a NumPy number."""
    listed = [(video, video.columns) for video in vf.read_list(source, **options)]
    return repr((listed, list(vf.read_segment_table(source, **options))))


@pytest.mark.filterwarnings("ignore:The DataFrame has column names of mixed type")
@pytest.mark.parametrize("name", FRAMES)
def test_frame_is_read_as_its_parquet_file(name):
    frame = FRAMES[name]()
    frame.to_parquet("table.parquet")
    assert describe(frame) == describe("table.parquet")
    assert describe(pq.read_table("table.parquet")) == describe("table.parquet")


def test_polars_frame_is_read_as_its_parquet_file():
    polars = pytest.importorskip("polars")
    frame = polars.DataFrame({"video": PATHS, "start": SECONDS, "end": [1, None, 2, 3], "tags": [["a"], [], None, []]})
    frame = frame.with_columns(label=polars.lit("x", polars.Categorical), meta=polars.struct("start", "end"))
    frame.write_parquet("table.parquet")
    assert describe(frame) == describe(frame.lazy()) == describe("table.parquet")


def test_timedeltas_are_times_whatever_unit_the_column_names():
    frame = pd.DataFrame({"video": ["a.mp4"], "start_ms": pd.Timedelta("1.5s"), "end_ms": pd.Timedelta("2min")})
    assert vf.read_list(frame) == [vf.Video("a.mp4", 1.5, 120)]


def test_path_objects_are_paths():
    table = vf.read_segment_table(pd.DataFrame({"video": [Path("a.mp4")], "mask": [Path("a.png")]}))
    assert table.to_dicts() == [{"path": "a.mp4", "start_seconds": None, "end_seconds": None, "mask": "a.png"}]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("missing", "table"), [("pyarrow", "pandas.DataFrame({'video': ['a.mp4']})"), ("pandas", "pyarrow.table(COLUMNS)")]
)
def test_frame_needs_no_other_library(missing, table):
    Path(f"{missing}.py").write_text("raise ModuleNotFoundError")
    program = (
        f"import {table.partition('.')[0]}, video_features; COLUMNS = {{'video': ['a.mp4']}};"
        f"assert video_features.read_list({table}) == [video_features.Video('a.mp4')]"
    )
    subprocess.run([sys.executable, "-c", program], check=True)


@pytest.mark.parametrize(
    ("frame", "message"),
    [
        (pd.DataFrame([["a.mp4", "b.mp4"]], columns=["video", "video"]), "two columns are called 'video'"),
        (pd.DataFrame({"video": ["a.mp4", None]}), "DataFrame: row 2: expected a path"),
        (pd.DataFrame({"start": [1], "end": [2]}), "no column that names videos.*video_root"),
        (pd.DataFrame({"video": [{"bytes": b"data", "path": "a.mp4"}]}), "holds files instead of paths; save it"),
        (pd.DataFrame({"key": ["a"], "mp4": [b"data"]}), "holds files instead of paths; save it"),
    ],
)
def test_unusable_frame_is_refused(frame, message):
    with pytest.raises(SettingsError, match=message):
        vf.read_segment_table(frame, allow_names=True)


def test_starts_in_a_range_index_are_not_ignored_silently(caplog):
    """In pandas 3, `set_index` turns evenly spaced integers into a RangeIndex."""
    frame = pd.DataFrame({"video": "a.mp4", "end": [1, 3]}, index=pd.RangeIndex(0, 4, 2, name="start"))
    assert vf.read_list(frame.reset_index()) == [vf.Video("a.mp4", 0, 1), vf.Video("a.mp4", 2, 3)]
    assert "RangeIndex" not in caplog.text
    vf.read_list(frame)
    assert "ignoring the index 'start'" in caplog.text and "reset_index()" in caplog.text


def test_frame_of_one_video_takes_it_from_video_root():
    assert vf.read_list(pd.DataFrame({"start": [1], "end": [2]}), "a.mp4") == [vf.Video("a.mp4", 1, 2)]


def test_extract_reads_rows_and_not_the_folder_named_like_a_column(videos):
    frame = pd.DataFrame({"video": PATHS, "split": ["train", "test", "test", "train"]})
    outcomes = extract_colour(frame[frame.split == "train"])
    assert [(outcome.location, outcome.status) for outcome in outcomes] == [(PATHS[0], "done"), (PATHS[3], "done")]
    assert [outcome.status for outcome in extract_colour(frame["video"])] == ["skipped", "done", "done", "skipped"]


def test_rows_that_share_a_file_name_get_their_own_outputs(videos):
    Path("other").mkdir()
    write_video(Path("other/a.mp4"), gray_frames(3))
    outcomes = extract_colour(pd.DataFrame({"video": ["video/a.mp4", "other/a.mp4"]}))
    assert [outcome.status for outcome in outcomes] == ["done", "done"]
    assert len(vf.open_index("out").videos) == 2


def test_extract_and_plan_take_the_settings_of_a_list(videos):
    frame = pd.DataFrame({"take": ["a"], "from": [2], "to": [5]})
    settings = {"column_map": "path=take,start_frame=from,end_frame=to", "video_root": "video", "source_fps": 25}
    (outcome,) = extract_colour(frame, None, **settings)
    assert outcome.location == "video/a.mp4 [0.08-0.2 s]"
    (planned,) = vf.plan(frame, "colour", precut=True, **settings)
    assert planned.location == "video/a.mp4"


@pytest.mark.slow
def test_table_classify_and_cut_read_a_frame(videos):
    frame = make_frame(label=["x", "y", "x", "y"]).rename(columns={"video": "take"})
    frame.to_parquet("table.parquet")
    extract_colour(PATHS)
    options = {"column_map": "path=take"}
    rows = vf.table("out", segments=frame, where="label = 'y'", **options)
    assert [(Path(row.path).name, row.start_seconds) for row in rows] == [("b.mp4", 0.04), ("d.mp4", 0.12)]
    from_frame, from_file = (
        vf.classify("out", labels, predict="all", **options) for labels in (frame, "table.parquet")
    )
    assert len(from_frame.predictions) > 0
    assert from_frame.predictions == from_file.predictions
    assert vf.classify("out", [frame[:2]], test_labels=frame[2:], **options).num_held_out == 2
    statuses = [
        vf.cut(table, output="clips", progress=False, **options)[0].status for table in (frame, "table.parquet")
    ]
    assert statuses == ["done", "skipped"]


REFUSALS = {
    "extract": (lambda frame: vf.extract(PATHS, "colour", segments=frame), "save it"),
    "one feature": (lambda frame: vf.plan(PATHS, "colour", colour={"segments": frame}), "save it"),
    "load": (lambda frame: vf.load("colour", segments=frame), "save it"),
    "queries": (lambda frame: vf.search("out", queries=frame), "save it"),
    "like": (lambda frame: vf.search("out", like=frame), "save it"),
    "compare": (lambda frame: vf.compare("out", texts=frame), "save it"),
    "duplicates": (lambda frame: vf.table("out", duplicates=frame), "save it"),
    "reference": (lambda frame: reference.form_list_from_user_input(file_with_video_paths=frame), "save its"),
    "reference paths": (reference.form_list_from_user_input, "one of its columns"),
    "prefer": (lambda frame: vf.find_duplicates("out", prefer=frame), "one of its columns"),
    "embed_text": (lambda frame: vf.embed_text("clip", frame), "one of its columns"),
    "SegmentTable": (vf.SegmentTable, "read_segment_table"),
    "two frames": (lambda frame: extract_colour([frame, frame]), "alone"),
    "two tables": (lambda frame: vf.table("out", segments=[frame, frame]), "concatenate"),
    "extractor": (lambda frame: vf.load("colour").extract(frame), "alone"),
    "open_video": (vf.open_video, "alone"),
}


@pytest.mark.parametrize("name", REFUSALS)
def test_other_parameters_refuse_a_frame(name):
    call, hint = REFUSALS[name]
    for frame in (make_frame(), pa.table({"video": PATHS})):
        with pytest.raises(SettingsError, match=f"DataFrame.*{hint}"):
            call(frame)


@pytest.mark.parametrize("wrap", [lambda frames: frames, list, iter], ids=["tensor", "list", "iterator"])
def test_bfloat16_frames_fail_alone_as_float16_frames_do(wrap):
    pixels = torch.ones(2, 3, 32, 32, dtype=torch.uint8)
    results = []
    for dtype in (torch.bfloat16, torch.float16):
        outcomes = extract_colour([wrap(pixels.to(dtype)), pixels], None, source_fps=8)
        results.append([(outcome.status, outcome.reason) for outcome in outcomes])
    assert results[0] == results[1]
    assert [status for status, _ in results[0]] == ["failed", "done"]
