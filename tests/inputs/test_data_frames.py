"""A DataFrame gives what its Parquet file gives, and its column names are never taken for paths."""

import datetime
import io
import json
import subprocess
import sys
from pathlib import Path

import numpy as np
import openpyxl
import pandas as pd
import pyarrow as pa
import pyarrow.csv
import pyarrow.parquet as pq
import pytest
import torch

import video_features as vf
from support.media.media_files import gray_frames, write_video
from support.running import extract_colour
from support.warning_lists import assert_warnings, get_warnings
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


@pytest.mark.long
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


def list_ranges(source, **options):
    return [(video.start_seconds, video.end_seconds) for video in vf.read_list(source, **options)]


def query_duckdb(sql):
    return pa.table(pytest.importorskip("duckdb").sql(sql).arrow())


CSV_READERS = {
    "pandas": pd.read_csv,
    "pandas with pyarrow": lambda file: pd.read_csv(file, engine="pyarrow"),
    "pyarrow": pyarrow.csv.read_csv,
    "Polars": lambda file: pytest.importorskip("polars").read_csv(file, try_parse_dates=True),
    "DuckDB": lambda file: query_duckdb(f"FROM '{file}'"),
    "DuckDB to pandas": lambda file: pytest.importorskip("duckdb").read_csv(file).df(),
}


@pytest.mark.parametrize("reader", CSV_READERS)
def test_clock_times_from_each_library(reader, caplog):
    Path("t.csv").write_text("path,start,end\na.mp4,00:00:00,00:01:00\na.mp4,00:01:02,01:00:02.5\na.mp4,00:00:03,\n")
    assert list_ranges(CSV_READERS[reader]("t.csv")) == [(0, 60), (62, 3602.5), (3, None)]
    assert_warnings(get_warnings(caplog))


@pytest.mark.parametrize("reader", CSV_READERS)
def test_minutes_and_seconds_never_become_hours_silently(reader, caplog):
    Path("t.csv").write_text("path,start,end\na.mp4,01:02,01:30\n")
    ranges = list_ranges(CSV_READERS[reader]("t.csv"))
    if ranges == [(62, 90)]:
        assert_warnings(get_warnings(caplog))
    else:
        assert ranges == [(3720, 5400)]
        assert_warnings(get_warnings(caplog), "if 01:30 was meant as minutes and seconds")


def test_clock_times_from_read_excel_and_its_parquet_file():
    book = openpyxl.Workbook()
    book.active.append(["path", "start", "duration"])
    book.active.append(["a.mp4", datetime.time(0, 1, 2), datetime.time(0, 0, 2, 500_000)])
    book.save("t.xlsx")
    frame = pd.read_excel("t.xlsx")
    frame.to_parquet("t.parquet")
    assert list_ranges(frame) == list_ranges("t.parquet") == [(62, 64.5)]


def test_time_with_a_zone_is_refused():
    start = datetime.time(9, 30, 1, tzinfo=datetime.UTC)
    with pytest.raises(SettingsError, match="start must be a time"):
        vf.read_list(pd.DataFrame({"path": ["a.mp4"], "start": [start], "end": [2]}))


@pytest.mark.parametrize(
    ("columns", "column_map"),
    [
        ("1.5 AS start, 2.500 AS stop", None),
        ("1.5::DECIMAL(38, 18) AS start, 1::HUGEINT AS duration", None),
        ("1500.000 AS start_ms, 2500::HUGEINT AS end_ms", None),
        ("18.0 AS start_frame, 30::HUGEINT AS end_frame, 12.00 AS fps", None),
        ("INTERVAL 1500 MILLISECONDS AS start, INTERVAL 1 SECOND AS duration", None),
        ("[1.5, 2.5] AS segment", None),
        ("[TIME '00:00:01.5', TIME '00:00:02.5'] AS segment", None),
        ("[[1.5, 2.5]] AS spans", "ranges=spans"),
        ("[{'start': 1.5, 'end': 2.5}] AS spans", "ranges=spans"),
    ],
)
def test_decimals_and_intervals_of_duckdb_are_times(columns, column_map, caplog):
    table = query_duckdb(f"SELECT 'a.mp4' AS path, {columns}")
    assert list_ranges(table, column_map=column_map) == [(1.5, 2.5)]
    if "INTERVAL" not in columns:  # Parquet has no such type
        pq.write_table(table, "t.parquet")
        for source in ("t.parquet", table.to_pandas()):
            assert list_ranges(source, column_map=column_map) == [(1.5, 2.5)]
    assert_warnings(get_warnings(caplog))


def test_search_for_decimals_ends_in_deeply_nested_json():
    Path("t.json").write_text('[{"path": "a.mp4", "tree": ' + "[" * 98 + "]" * 98 + "}]")
    assert len(vf.read_segment_table("t.json")) == 1


def test_nested_decimal_ranges_are_not_ignored_silently(caplog):
    assert list_ranges(query_duckdb("SELECT 'a.mp4' AS path, [[1.5, 2.5]] AS spans")) == [(None, None)]
    assert_warnings(get_warnings(caplog), "ignoring the time ranges nested in 'spans'")


DECIMALS = f"SELECT '{PATHS[0]}' AS path, 0.04 AS start, 0.2 AS stop, 0.10 AS score, 3::HUGEINT AS label, [0.5] AS xs"


def test_other_decimals_are_numbers_and_keep_their_digits_in_csv():
    table = vf.read_segment_table(query_duckdb(f"{DECIMALS}, {10**30 + 1} AS hash"))
    assert repr(table[0].columns) == repr({"score": 0.1, "label": 3, "xs": [0.5], "hash": str(10**30 + 1)})
    table.save("t.csv")
    assert Path("t.csv").read_text().splitlines()[1] == f"video/a.mp4,0.04,0.2,0.10,3,[0.5],'{10**30 + 1}"


@pytest.mark.slow
def test_table_and_cut_write_decimals_as_numbers(videos):
    extract_colour(PATHS[:1])
    vf.table("out", segments=query_duckdb(DECIMALS), where="score = 0.1", output="t.json")
    (row,) = json.loads(Path("t.json").read_text())
    assert [row[name] for name in ("start_seconds", "score", "label", "xs")] == [0.04, 0.1, 3, [0.5]]
    vf.cut(query_duckdb(DECIMALS), output="clips", progress=False)
    assert Path("clips/metadata.csv").read_text().splitlines()[1].endswith(",0.10,3,[0.5]")


@pytest.mark.parametrize(
    ("text", "options", "names"),
    [
        ("a.mp4,1,3", {"header": None}, ["1", "2"]),
        ("1,3,a.mp4", {"header": None}, ["0", "1"]),
        ("path,,\na.mp4,1,3", {}, ["Unnamed: 1", "Unnamed: 2"]),
    ],
)
def test_times_in_unnamed_columns_cause_a_warning_whose_hint_works(text, options, names, caplog):
    frame = pd.read_csv(io.StringIO(text), **options)
    assert list_ranges(frame, column_map="start_seconds={},end_seconds={}".format(*names)) == [(1, 3)]
    assert list_ranges(frame) == [(None, None)]
    assert_warnings(get_warnings(caplog), f"ignoring unknown columns: {', '.join(names)}; if they are times")


@pytest.mark.parametrize(
    ("text", "options"), [("a.mp4,00:00:01,00:00:03", {"header": None}), (",,path\n0:01,0:03,a.mp4", {})]
)
def test_clock_times_in_unnamed_columns_are_refused_with_a_hint_that_works(text, options):
    frame = pd.read_csv(io.StringIO(text), **options)
    with pytest.raises(vf.SettingsError, match="may be where a segment starts and ends") as error:
        list_ranges(frame)
    assert list_ranges(frame, column_map=str(error.value).split('"')[1]) == [(1, 3)]


def test_times_below_an_empty_header_cell_cause_a_warning(caplog):
    Path("t.csv").write_text("path,,,label\na.mp4,1,3,walk\n")
    assert list_ranges("t.csv") == [(None, None)]
    assert_warnings(get_warnings(caplog), "ignoring unknown columns: (no name)")


def test_row_numbers_and_unnamed_labels_cause_no_warning(caplog):
    frame = pd.DataFrame({"path": PATHS, 1: "walk"}).iloc[[0, 1, 3]]
    frame.rename(columns={1: "label"}).to_csv("t.csv")
    for source in (frame, "t.csv", pd.read_csv("t.csv")):
        assert list_ranges(source) == [(None, None)] * 3
    assert_warnings(get_warnings(caplog))


def test_named_range_index_is_a_column(caplog):
    """In pandas 3, `set_index` turns evenly spaced integers into a RangeIndex."""
    frame = pd.DataFrame({"video": "a.mp4", "end": [1, 3, 5]}, index=pd.RangeIndex(0, 6, 2, name="start"))
    frame.to_parquet("t.parquet", row_group_size=2)
    for source in (frame, "t.parquet", pd.read_parquet("t.parquet")):
        assert list_ranges(source) == [(0, 1), (2, 3), (4, 5)]
    frame = pd.DataFrame({"video": PATHS[:2]}, index=pd.RangeIndex(1, 3, name="id"))
    frame.to_parquet("t.parquet")
    for source in (frame, "t.parquet"):
        assert [video.id for video in vf.read_list(source)] == ["1", "2"]
    assert_warnings(get_warnings(caplog))


def test_range_index_of_an_arrow_table_is_used_with_a_warning(caplog):
    """A sorted table has the same metadata as the original, so its rows would silently get the wrong starts."""
    frame = pd.DataFrame({"video": "a.mp4", "end": [7, 8, 9]}, index=pd.RangeIndex(0, 6, 2, name="start"))
    assert list_ranges(pa.table(frame)) == [(0, 7), (2, 8), (4, 9)]
    assert_warnings(get_warnings(caplog), "wrong if the table was reordered")
    caplog.clear()
    reordered = pa.table(frame.reset_index()).sort_by([("end", "descending")])
    assert list_ranges(reordered) == [(4, 9), (2, 8), (0, 7)]
    assert_warnings(get_warnings(caplog))


def test_range_index_is_not_applied_to_the_wrong_rows_of_a_slice(caplog):
    frame = pd.DataFrame({"video": "a.mp4", "end": [1, 3, 5]}, index=pd.RangeIndex(0, 6, 2, name="start"))
    assert list_ranges(pa.table(frame).slice(1)) == [(None, 3), (None, 5)]
    assert_warnings(get_warnings(caplog), "ignoring the index 'start'")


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


@pytest.mark.long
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
