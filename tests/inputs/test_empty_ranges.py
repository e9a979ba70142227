"""A row that lacks a time, or whose start equals its end, costs only that row, and is reported."""

from fractions import Fraction
from pathlib import Path

import pytest

from support.media.media_files import gray_frames, write_video
from support.running import check_line, extract_colour, run_line
from support.warning_lists import assert_warnings, get_warnings
from video_features import Video, cut, load_features, read_list, read_segment_table, table

TABLES = {
    "seconds": "path,start,end\na.mp4,0,0.2\na.mp4,0.3,0.3\na.mp4,0.4,0.6\n",
    "rounding": "path,start,end\na.mp4,0,0.2\na.mp4,0.30000000000000004,0.3\na.mp4,0.4,0.6\n",
    "zero": "path,start,end\na.mp4,0,0.2\na.mp4,0,0\na.mp4,0.4,0.6\n",
    "duration": "path,start,duration\na.mp4,0,0.2\na.mp4,0.3,0\na.mp4,0.4,0.2\n",
    "frames": "path,start_frame,end_frame,fps\na.mp4,0,2,10\na.mp4,3,3,10\na.mp4,4,6,10\n",
}


@pytest.fixture(autouse=True)
def video(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, installed_families: None) -> None:
    monkeypatch.chdir(tmp_path)
    write_video(Path("a.mp4"), gray_frames(10), fps=Fraction(10))
    Path("t.csv").write_text(TABLES["seconds"])


@pytest.mark.parametrize("kind", TABLES)
def test_only_the_empty_row_fails(kind: str, caplog: pytest.LogCaptureFixture) -> None:
    Path("t.csv").write_text(TABLES[kind])
    videos = read_list("t.csv")
    assert_warnings(get_warnings(caplog), "1 row whose start equals the end, such as line 3")
    first, empty, last = extract_colour(videos)
    assert (first.status, empty.status, last.status) == ("done", "failed", "done")
    assert "the time range is empty" in empty.reason
    assert [outcome.status for outcome in extract_colour(read_segment_table("t.csv"))] == [
        "skipped",
        "failed",
        "skipped",
    ]


@pytest.mark.parametrize(
    ("header", "times"),
    [
        ("start,end", "0.3,NA"),
        ("start,end", "NaN,0.3"),
        ("start,end", "NA,NA"),
        ("start,end", "-,"),
        ("start,duration", "0.3,null"),
    ],
)
def test_missing_time_fails_its_row(header: str, times: str, caplog: pytest.LogCaptureFixture) -> None:
    Path("t.csv").write_text(f"path,{header}\na.mp4,0,0.2\na.mp4,{times}\na.mp4,0.4,\n")
    videos = read_list("t.csv")
    assert_warnings(get_warnings(caplog), "cannot use 1 row with a missing time, such as line 3")
    read_segment_table("t.csv").save("saved.csv")
    for results in (extract_colour(videos), cut("t.csv", output="clips"), cut("saved.csv", output="again")):
        assert [result.status for result in results] == ["done", "failed", "done"]
        assert "a time is missing" in results[1].reason
    assert read_list("t.csv", precut=True) == [Video("a.mp4")] * 3


def test_dry_run_status_and_retry_report_the_row() -> None:
    for line in (
        "extract colour --from-list t.csv -o out --dry-run",
        "extract colour --from-list t.csv -o out",
        "status out",
        "extract colour -o out --retry-failed",
    ):
        output = run_line(line).output
        assert "the time range is empty" in output, line


def test_segments_skip_the_row(caplog: pytest.LogCaptureFixture) -> None:
    write_video(Path("b.mp4"), gray_frames(10), fps=Fraction(10))
    Path("t.csv").write_text(TABLES["seconds"] + "b.mp4,0.1,0.1\n")
    check_line("extract colour a.mp4 --segments t.csv --dry-run")
    assert_warnings(get_warnings(caplog), "2 rows whose start equals the end")
    a, b = extract_colour(["a.mp4", "b.mp4"], segments="t.csv")
    assert a.status == "done" and "only empty time ranges" in b.reason
    assert load_features("out").start_seconds == pytest.approx([0, 0.1, 0.4, 0.5])


@pytest.mark.parametrize("kind", ["seconds", "zero"])
def test_cut_and_table_keep_the_other_rows(kind: str) -> None:
    Path("t.csv").write_text(TABLES[kind])
    assert [clip.status for clip in cut("t.csv", output="clips")] == ["done", "failed", "done"]
    check_line("extract quality a.mp4 -o out")
    first, empty, _ = table("out", segments="t.csv")
    assert any(value is not None for value in first.columns.values())
    assert set(empty.columns.values()) == {None}
    assert empty.path == first.path


def test_precut_file_needs_no_range(caplog: pytest.LogCaptureFixture) -> None:
    assert read_list("t.csv", precut=True) == [Video("a.mp4")] * 3
    assert_warnings(get_warnings(caplog))


def test_empty_edl_event_is_reported(caplog: pytest.LogCaptureFixture) -> None:
    event = "00{} AX V C 00:00:00:02 00:00:00:0{} 00:00:00:00 00:00:00:02\n* FROM CLIP NAME: a.mp4\n"
    Path("t.edl").write_text(event.format(1, 2) + event.format(2, 4))
    assert read_list("t.edl", source_fps=10) == [Video("a.mp4", 0.2, 0.4)]
    assert_warnings(get_warnings(caplog), "skipped 1 EDL event without a duration, such as line 1")


def test_labels_skip_the_row() -> None:
    check_line("extract colour a.mp4 -o out")
    Path("t.csv").write_text("path,start,end,label\na.mp4,0,0.5,dark\na.mp4,0.2,0.2,point\na.mp4,0.5,1,bright\n")
    write_video(Path("b.mp4"), gray_frames(10), fps=Fraction(10))
    check_line("extract colour b.mp4 -o out")
    with Path("t.csv").open("a") as file:
        file.write("b.mp4,0,0.5,dark\nb.mp4,0.5,1,bright\n")
    report = check_line("classify out --labels t.csv")
    assert "dark" in report and "point" not in report
