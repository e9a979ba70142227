"""Tables and lists of videos: every format through every interface, errors, and path resolution."""

import csv
import datetime
import io
import unicodedata
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner

from support.platforms import is_allowed_name
from support.table_forms import FORMS, Form, workbook
from video_features import SettingsError, Video, read_list, read_segment_table
from video_features.cli import reference
from video_features.cli.main import cli
from video_features.inputs.video_lists import iter_list
from video_features.outputs.segments import SegmentRow, render_segments


def as_standard_input(content: bytes) -> Any:
    return io.TextIOWrapper(io.BufferedReader(io.BytesIO(content)))


def by_python(form: Form, patch: pytest.MonkeyPatch) -> list[Video]:
    Path("list.csv").write_bytes(form.content)
    return read_list(Path("list.csv"), form.video_root, form.source_fps)


def by_standard_input(form: Form, patch: pytest.MonkeyPatch) -> list[Video]:
    patch.setattr("sys.stdin", as_standard_input(form.content))
    return read_list("-", form.video_root, form.source_fps)


def by_command(form: Form, patch: pytest.MonkeyPatch) -> list[Video]:
    """Through the CLI, with a misleading file extension."""
    Path("list.mp4").write_bytes(form.content)
    given: list[Video] = []
    patch.setattr("video_features.cli.runs.extract.report_dry_run", lambda request: given.extend(request.videos) or 0)
    args = ["extract", "resnet", "--dry-run", "--from-list", "list.mp4"]
    args += [] if form.video_root is None else ["--video-root", form.video_root]
    args += [] if form.source_fps is None else ["--source-fps", str(form.source_fps)]
    result = CliRunner().invoke(cli, args, catch_exceptions=False)
    assert not result.output, result.output
    return given


def by_reference(form: Form, patch: pytest.MonkeyPatch) -> list[Video]:
    Path("list").write_bytes(form.content)
    args = ["feature_type=resnet", "file_with_video_paths=list", "device=cpu"]
    args += [] if form.video_root is None else [f"video_root={form.video_root}"]
    args += [] if form.source_fps is None else [f"source_fps={form.source_fps}"]
    return list(reference.dotlist_to_request(reference.parse_dotlist(args)).videos)  # type: ignore[arg-type]


INTERFACES = (by_python, by_standard_input, by_command, by_reference)


@pytest.mark.sample(quick=len(FORMS), ci=len(FORMS))
@pytest.mark.parametrize("read", INTERFACES)
@pytest.mark.parametrize("name", FORMS)
def test_every_format_is_read_through_every_interface(
    name: str, read: Callable[[Form, pytest.MonkeyPatch], list[Video]], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    assert read(FORMS[name], monkeypatch) == FORMS[name].videos


# {text: expected error}. Each is rejected immediately, with its line number.
REFUSED = {
    # Ambiguous.
    "a.mp4,1,5\n": r"line 1: '1,5' after a\.mp4 may be a start and an end, a start and a duration, .*; name the col",
    "v/a.avi 17\n": r"line 1: '17' after v/a\.avi may be a start",
    "/v/a.mp4,1,5\n": r"line 1: '1,5' after /v/a\.mp4 may be",
    "https://example.org/a.mp4\t1\t5\n": r"line 1: '1\\t5' after https://example\.org/a\.mp4 may be",
    "video_test_01 67.5 75.9\n": r"line 1: '67\.5 75\.9' after video_test_01 may be",
    "abc;67.5;75.9;dog\n": r"line 1: '67\.5;75\.9;dog' after abc may be",
    "a.mp4;dog\n": r"line 1: 'dog' after a\.mp4 may be .* a label, or .*, such as path;label$",
    "a.mp4 3\n": r"line 1: '3' after a\.mp4 may be .* such as path label$",
    "path,offset\na.mp4,1\n": r"line 2: 'offset' may be where a segment starts, or where it ends; the table",
    "path,start,offset\na.mp4,1,5\n": r"line 2: 'offset' may be",
    "path,end,duration\na.mp4,9,5\n": r"line 2: 'duration' may be the length of a segment that ends at 'end', or of",
    "path,time\na.mp4,1\n": r"line 2: 'time' may be where a segment starts or ends, or something else",
    "path,start,Start\na.mp4,1,5\n": r"line 2: 'start' and 'Start' may both be a segment's start",
    "path,file\na.mp4,b.mp4\n": r"line 2: '(path|file)' and '(path|file)' name different files; .*path=COLUMN",
    "path,start_date\na.mp4,5\n": r"line 2: 'start_date' may be where a segment starts or ends, or something",
    "path,start,koniec_time\na.mp4,1,2\n": r"line 2: 'koniec_time' may be where a segment starts or ends, or something",
    "path,koniec_time,end\na.mp4,1,2\n": r"line 2: 'koniec_time' may be where a segment starts or ends, or something",
    "path,bis,duration\na.mp4,1,2\n": r"line 2: 'duration' may be the length of a segment that ends at 'bis', or",
    "path,start_sec,start_min,end\na.mp4,15,1,99\n": r"line 2: 'start_sec' and 'start_min' may both be a segment",
    "path,start_hour,start_minute\na.mp4,0,1\n": r"line 2: 'start_minute' and 'start_hour' may both be a segment",
    "path,start_s,start_ms\na.mp4,1,500\n": r"line 2: 'start_s' and 'start_ms' may both be a segment's start",
    "path,start_sec,start_frame\na.mp4,3,12\n": r"line 2: 'start_sec' and 'start_frame' may both be a segment's start",
    "path,start_frame,length,fps\na.mp4,25,10,25\n": r"'length' may be 10 seconds, or 10 frames like 'start_frame'",
    "path,start_ms,duration\na.mp4,0,500\n": r"'duration' may be 500 seconds, or 500 ms .*,duration_ms=COLUMN",
    "path,start,end_ms\na.mp4,100,500\n": r"'start' may be 100 seconds, or 100 ms like 'end_ms'",
    "1,2,walk\n": r"line 1: '1,2,walk' may be a start and an end, .* such as start_seconds,end_seconds,label",
    # Formats that are known, but not read.
    'File type = "ooTextFile"\nObject class = "TextGrid"\n': r"this is a Praat TextGrid, .*; convert it to a CSV",
    "SPEAKER a 1 0.50 1.25 <NA> <NA> spk0 <NA> <NA>\n": r"this is an RTTM file",
    '<?xml version="1.0"?>\n<ANNOTATION_DOCUMENT/>\n': r"this is XML",
    "<annotations>\n</annotations>\n": r"this is XML",
    '{"OTIO_SCHEMA": "Clip.2", "name": "a.mp4"}': r"OpenTimelineIO files are not supported",
    "FCM: NON-DROP FRAME\n001 AX V C 25 50 0 25\n": r"line 2: expected an EDL event with four timecodes",
    # Cells that may be times, in columns with unknown names.
    "path,z\na.mp4,\na.mp4,1.5-4\n": r"line 2: 'z' may be where a segment starts or ends, or something else",
    "path,z\na.mp4,00:01:30\n": r"line 2: 'z' may be where",
    "path,z,y\na.mp4,1:30,2:15\n": r"line 2: 'z' may be where",
    "path,time,segment\na.mp4,1-2,3-4\n": r"line 2: 'time' and 'segment' may both be a segment's times",
    'path,start\na.mp4,"1,500"\n': r"line 2: a\.mp4: start=1,500: it may be 1\.500 or 1500; write it without a comma",
    "path,clip_begin,path\na.mp4,1,b.mp4\n": r"two columns are called 'path'; rename or remove one",
    "Video, one\nVideo, two\n": r"line 2: Video is also the name of a column; .* add the header line `path`",
    # Too much, or too little.
    "path,start,end\na.mp4,1,5,3,5\n": r"line 2: 5 cells, but 3 columns \('path', 'start', 'end'\); .* needs quotes",
    "path,id\n\n,x\n": r"line 3: expected a path in the column path, found",
    "start_seconds,end_seconds\n1,2\n": r"line 2: found no column that names videos",
    "start\n1\n": r"line 2: found no column that names videos.* columns are 'start'",
    "path,start_frame\na.mp4,5\n": r"line 2: a\.mp4: start_frame=5: this counts frames, but the frame rate is unknown",
    "youtube_id,start\nabc,1\n": r"line 2: abc is the name of a video, not a file; .* videos/\{youtube_id\}\.mp4",
    "url\nhttps://www.youtube.com/watch?v=a\n": r"line 2: .* is a web page, not a file; list the paths of the files",
    "folder,filename\nx,a.mp4\n": r"line 2: 'folder' may be the folder of 'filename'; give \{folder\}/\{filename\} as",
    "": r"the list is empty",
    "\n \n": r"the list is empty",
    # Invalid times, segments and IDs.
    "path,time\na.mp4,1-2\nb.mp4,3\n": r"line 3: b\.mp4: time must be a start and an end, such as \[1\.5, 4\], got '3'",
    "path,start\na.mp4,soon\n": r"line 2: a\.mp4: start must be a time, such as 62\.5 or 00:01:02\.5, got 'soon'",
    "path,start\na.mp4,1:75\n": r"line 2: a\.mp4: start must be a time",
    "path,start,fps\na.mp4,00:00:01:500,25\n": r"line 2: a\.mp4: start must be a time",
    "path;start;end\na.mp4;1.200;1300,5\n": r"line 2: a\.mp4: start=1\.200: it may be 1\.200 or 1200; write it",
    "path,start_idx,end_index\na.mp4,1,5\n": r"line 2: a\.mp4: start_idx=1: this counts frames",
    '{"path": "a.mp4", "timestamp": [1, null]}': r"item 1: 'timestamp' may be where a segment starts",
    "path,time\na.mp4,1.5/4\n": r"line 2: 'time' may be where",
    "path,segment\na.mp4,1-2; 5-8\n": r"line 2: 'segment' may be where",
    '{"video": "a.mp4", "clip": [1.5, 4]}': r"item 1: 'clip' may be where a segment starts or ends",
    '{"path": "a.mp4", "frames": [30, 90]}': r"item 1: a\.mp4: frames=30: this counts frames",
    "path,end\na.mp4,inf\n": r"line 2: a\.mp4: ",
    "path,start\na.mp4,-1\n": r"line 2: a\.mp4: a segment must start at 0 s or later and end after that",
    "path,start,end\na.mp4,0,1\na.mp4,5,4\n": r"line 3: a\.mp4: a segment must start at 0 s or later",
    "path,id\na.mp4,x/y\n": r"line 2: a\.mp4: the id is part of file names and cannot be 'x/y'",
    # Invalid text, CSV and JSON.
    'path,label\n"a.mp4\nb.mp4",dog\n': r"line 2: a cell continues to line 3",
    "\0\0ftyp": r"not a text file; is it a video\?",
    'path,id\n"a.mp4,x\n': r"line 2: invalid CSV",
    'path\tnote\na.mp4\t"Hi\nb\tx\nc\tBye"\nd\ty\n': r"line 2: a cell continues to line 4; double any quotes",
    'path,note\na.mp4,"Hi\nb.mp4,Bye"\n': r"line 2: a cell continues to line 3; double any quotes",
    '[{"path": "a.mp4",\n "start": }]': r"line 2: invalid JSON \(Expecting value, column 11\)",
    '{"path": "a.mp4"}\n{"path": "b.mp4"\n': r"line 2: invalid JSON",
    '[{"path": "a.mp4", "start": true}]': r"item 1: a\.mp4: start must be a time, .* got True",
    '{"a": 1}': r"item 1: found no column that names videos; .* columns are 'a'",
    "[" * 100_000: r"nested too deeply",
}


@pytest.mark.parametrize("text", REFUSED)
def test_invalid_table_is_rejected_with_its_line(text: str, tmp_path: Path) -> None:
    (tmp_path / "parts.csv").write_text(text)
    with pytest.raises(SettingsError, match=REFUSED[text]) as error:
        read_list(tmp_path / "parts.csv")
    assert "parts.csv" in str(error.value) and "\n" not in str(error.value)


@pytest.mark.parametrize(
    ("head", "repeated", "count", "limit"),
    [
        ("", "a", 50_000_001, "50,000,000"),
        ("path,label\n", "a", 50_000_001, "50,000,000"),
        pytest.param('path,label\na.mp4,"', "a" * 9_999 + "\n", 5001, "50,000,000", id="multi-line cell"),
        ("", "a.mp4 ", 3000, "16,384"),
        ("path", ",x", 20_000, "16,384"),
    ],
)
def test_oversized_list_is_refused_briefly(head: str, repeated: str, count: int, limit: str, tmp_path: Path) -> None:
    (tmp_path / "list").write_text(head + repeated * count)
    with pytest.raises(SettingsError, match=f"the limit is {limit}") as error:
        read_list(tmp_path / "list")
    assert len(str(error.value)) < 500


@pytest.mark.parametrize("separator", [" ", "\n"])
def test_long_transcript_is_read_and_saved_twice(separator: str, tmp_path: Path) -> None:
    transcript = separator.join(["one, two three four five six seven"] * 50_000)
    (tmp_path / "list.csv").write_text(f'path,transcript\na.mp4,"{transcript}"\n')
    host_limit = csv.field_size_limit()
    table = read_segment_table(tmp_path / "list.csv")
    table.save(tmp_path / "saved.csv")
    table.save(tmp_path / "saved.csv")
    assert read_segment_table(tmp_path / "saved.csv")[0].transcript == transcript
    assert csv.field_size_limit() == host_limit


def test_line_breaks_in_text_become_line_feeds(tmp_path: Path) -> None:
    (tmp_path / "list.csv").write_bytes(b'path,id,clip,note\r\na.mp4,"a\r\nb","a\r\nb","a\rb"\r\n')
    (video,) = read_list(tmp_path / "list.csv")
    assert (video.id, video.columns) == ("a\nb", {"id": "a\nb", "clip": "a\nb", "note": "a\nb"})


def test_invalid_file_url_does_not_refuse_the_list(tmp_path: Path) -> None:
    (tmp_path / "list.txt").write_text("file://[old]/a.mp4\nb.mp4\n")
    assert read_list(tmp_path / "list.txt") == [Video("file://[old]/a.mp4"), Video("b.mp4")]


def test_json_on_one_line_has_no_length_limit(tmp_path: Path) -> None:
    (tmp_path / "list").write_text('["a.mp4",' + " " * 50_000_000 + '"b.mp4"]')
    assert read_list(tmp_path / "list") == [Video("a.mp4"), Video("b.mp4")]


@pytest.mark.parametrize(
    ("text", "warning"),
    [
        ("path,label,split,caption\na.mp4,3,train,a dog\n", ""),
        ("path,start,end,narration_timestamp,score\na.mp4,1,2,7,0.5\n", ""),
        ("path,width,height,fps\na.mp4,720,1280,25\n", ""),
        ("path,duration\na.mp4,5\n", ""),
        ("path,start,end\na.mp4,,2\na.mp4,,3\n", "line 2: start is empty, perhaps a missing annotation; all such"),
        ("path,start,duration\na.mp4,NaN,3\n", "a missing time, such as line 2, whose start is NaN"),
        ('{"path": "a.mp4", "start": 1, "end": 2}\n{"path": "a.mp4", "end": 2}', "line 2, item 1: start is empty"),
        ("path,start,end\na.mp4,1,NaN\n", "to read to the end of a video, leave the end empty"),
        ('{"path": "a.mp4", "chapters": [{"start_time": 0, "end_time": 1}]}', "ignoring the time ranges nested"),
        *(
            (f"path,{names}\na.mp4,1,2\nb.mp4,1,3\n", f"ignoring unknown columns: {names.replace(',', ', ')}")
            for names in ("participant,trial", "season,episode", "session,first_trial", "rank,weight", "segment,phase")
        ),
        ("path,start,end,participant\na.mp4,1,2,3\n", ""),
        ("path,annotator,lead_time\na.mp4,1,12.5\n", ""),  # Label Studio
        ("id,path\nx,a.mp4\nx,a.mp4\n", ""),
        ("path,start,label\na.mp4,5,3\n", "no end or duration column, so each segment extends to the end of its video"),
        (
            "path,end\na.mp4,1\npath,end\na.mp4,2\n",
            "skipped rows that repeat the header",
        ),
    ],
)
def test_ignored_content_is_warned_about_once(
    text: str, warning: str, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    (tmp_path / "parts.csv").write_text(text)
    assert read_list(tmp_path / "parts.csv")
    assert warning in caplog.text and len(caplog.records) == bool(warning)


@pytest.mark.parametrize("stored", ["NFC", "NFD"])
@pytest.mark.parametrize("typed", ["NFC", "NFD"])
@pytest.mark.parametrize("form", ["{}\n", "path,start\n{},1\n", '[{{"path": "{}"}}]'])
def test_unicode_normalization_follows_the_disk(
    form: str, typed: Any, stored: Any, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    name = "ü/café.mp4"
    path = Path(unicodedata.normalize(stored, name))
    path.parent.mkdir()
    path.write_bytes(b"a")
    Path("list").write_text(form.format(unicodedata.normalize(typed, name)), encoding="utf-8")
    (video,) = read_list("list")
    assert Path(video.path).exists() and Path(video.path) == path


def test_existing_file_names_are_never_parsed(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    names = list(filter(is_allowed_name, ["a.mp4,1,5", '"a.mp4"', "# a", "path", "start,end", "a.mp4 1"]))
    for first in range(len(names)):
        listed = names[first:] + names[:first]
        for name in listed:
            Path(name).touch()
        Path("list").write_text("\n".join(listed))
        assert [video.path for video in read_list("list")] == listed


def test_missing_extensions_are_inferred(tmp_path: Path) -> None:
    for name in ("abc.mkv", "abc.vtt", "P01/café.MP4", "two.mp4", "two.webm"):
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).touch()
    (tmp_path / "list").write_text("video_id,start\nabc,1\nP01/café,2\nmissing,3\n", encoding="utf-8")
    first, second, third = (Path(video.path) for video in read_list(tmp_path / "list", tmp_path))
    assert first == tmp_path / "abc.mkv" and third == tmp_path / "missing"
    assert second.samefile(tmp_path / "P01/café.MP4")
    (tmp_path / "list").write_text("video_id\ntwo\n")
    with pytest.raises(SettingsError, match=r"line 2: .*two may be .*two\.mp4 or .*two\.webm; give a pattern, such as"):
        read_list(tmp_path / "list", tmp_path)


@pytest.mark.parametrize(
    ("video_root", "message"),
    [
        ("in/{vid", r'video_root="in/\{vid": not a pattern'),
        ("in/{what}.mp4", r"line 2: video_root: no column \{what\} among 'video_id', 'start'"),
        ("in/{start:06d}.mp4", r"line 2: video_root: a cell does not fit the pattern"),
        ("", r"video_root is empty; was a shell variable unset\?"),
    ],
)
def test_invalid_video_root_is_rejected(video_root: str, message: str, tmp_path: Path) -> None:
    (tmp_path / "list").write_text("video_id,start\nabc,1.5\n")
    with pytest.raises(SettingsError, match=message):
        read_list(tmp_path / "list", video_root)


@pytest.mark.parametrize("options", [[], ["--dry-run"]])
def test_list_of_bare_names_gives_one_message(
    options: list[str], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    Path("data").mkdir()
    Path("data/a.mp4").touch()
    Path("data/list.txt").write_text("a.mp4\nb.mp4\nc.mp4\n")
    result = CliRunner().invoke(cli, ["extract", "resnet", "--from-list", "data/list.txt", *options])
    assert result.exit_code == 1 and result.output.count("no such file") == 1
    assert "--video-root data" in " ".join(result.output.split())


def test_video_root_requires_a_list() -> None:
    result = CliRunner().invoke(cli, ["extract", "resnet", "a.mp4", "--video-root", "videos"])
    assert result.exit_code == 2 and "--video-root needs --from-list FILE" in result.output


def test_list_is_read_line_by_line(monkeypatch: pytest.MonkeyPatch) -> None:
    def endless() -> Iterator[str]:
        yield "a.mp4\n"
        raise AssertionError("the second line was read before the first video was used")

    monkeypatch.setattr("sys.stdin", endless())
    assert next(iter_list("-")) == Video("a.mp4")


def test_workbook(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    pytest.importorskip("openpyxl")
    minute = datetime.time(0, 1, 2, 500_000)
    rows: list[list[object]] = [
        ["Clips"],
        [],
        ["Video", "Start", "End", "Label"],
        ["a.mp4", 1.5, 4, 3],
        ["b.mp4", minute, "00:01:05,5", None],
        [12, None, None, "x"],
    ]
    content = workbook(rows, {"B5": "mm:ss.0"})
    (tmp_path / "list.csv").write_bytes(content)
    expected = [Video("a.mp4", 1.5, 4), Video("b.mp4", 62.5, 65.5), Video("12")]
    assert read_list(tmp_path / "list.csv") == expected
    monkeypatch.setattr("sys.stdin", as_standard_input(content))
    assert read_list("-") == expected
    (tmp_path / "list").write_bytes(workbook([["a.mp4"], ["b c.mp4"]]))
    assert read_list(tmp_path / "list") == [Video("a.mp4"), Video("b c.mp4")]
    (tmp_path / "list").write_bytes(workbook([["path", "start"], ["a.mp4", datetime.time(1, 30)]], {"B2": "h:mm"}))
    with pytest.raises(SettingsError, match=r"line 2: .*'01:30:00 \(hours and minutes, or minutes and sec"):
        read_list(tmp_path / "list")


@pytest.mark.parametrize(
    ("start", "number_format", "reason"),
    [
        ("=1+1", "General", "formulas without their values; open the workbook in Excel"),  # as openpyxl saves them
        (90 / 86400, "0", r"start must be a time, .* got '0\.00104\d* \(of a day\?\)'"),  # a timedelta of pandas
    ],
)
def test_workbook_with_ambiguous_times_is_rejected(
    start: object, number_format: str, reason: str, tmp_path: Path
) -> None:
    pytest.importorskip("openpyxl")
    (tmp_path / "list").write_bytes(workbook([["path", "start"], ["a.mp4", start]], {"B2": number_format}))
    with pytest.raises(SettingsError, match=reason):
        read_list(tmp_path / "list")


@pytest.mark.parametrize(
    ("content", "reason"),
    [
        (b"PK\x03\x04 no archive", r"not an Excel workbook .*; save it as \.xlsx or CSV|\[xlsx\]"),
        (b"\xd0\xcf\x11\xe0\xa1\xb1\x1a\xe1", r"an old or encrypted Excel workbook: save it as \.xlsx or CSV"),
        (b"\x1f\x8b\x08\x00", r"compressed: unpack it with gunzip"),
    ],
)
def test_binary_files_are_rejected(content: bytes, reason: str, tmp_path: Path) -> None:
    (tmp_path / "list.csv").write_bytes(content)
    with pytest.raises(SettingsError, match=rf"list\.csv: .*({reason})"):
        read_list(tmp_path / "list.csv")


@pytest.mark.parametrize("form", ["csv", "json"])
def test_viewer_exports_are_read_back(form: str, tmp_path: Path) -> None:
    segments = [("/videos/a, b.mp4", 1.5, 4.0), ('/videos/=1+1;"x".mp4', 0.04, 62.5), ("/videos/é.mp4", 0, 1)]
    (tmp_path / "parts").write_bytes(render_segments([SegmentRow(*segment, fps=25) for segment in segments], form))
    assert read_list(tmp_path / "parts") == [Video(*segment) for segment in segments]


def test_viewer_edl_is_read_back(tmp_path: Path) -> None:
    """An EDL has only file names, and counts frames."""
    rows = [SegmentRow("/videos/a b.mp4", 1.2, 4, fps=25), SegmentRow("/videos/c.mp4", 0, 62.04, fps=25)]
    (tmp_path / "parts").write_bytes(render_segments(rows, "edl"))
    expected = [Video("/videos/a b.mp4", 1.2, 4), Video("/videos/c.mp4", 0, 62.04)]
    assert read_list(tmp_path / "parts", "/videos", 25) == expected
