"""Annotation files find their videos, and recognize those that are already cut."""

import json
import os
from fractions import Fraction
from pathlib import Path
from unittest.mock import Mock

import av
import numpy as np
import pyarrow.parquet
import pytest
from click.testing import CliRunner

from support.media.media_files import gray_frames, write_audio, write_video
from support.warning_lists import get_warnings
from video_features import SettingsError, load, read_list
from video_features.cli.main import cli
from video_features.inputs.segment_tables import read_segment_table


@pytest.fixture(autouse=True)
def in_empty_folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


def write_clips(*paths: str) -> None:
    """Each lasts 4 s."""
    for path in map(Path, paths):
        path.parent.mkdir(parents=True, exist_ok=True)
        write_video(path, gray_frames(8), fps=Fraction(2))


def read(text: str, root: str = "v", precut: bool | None = None) -> list[tuple]:
    """Return the rows as `extract` sees them, and check that the other commands agree."""
    Path("table.txt").write_text(text)
    listed, rows = (
        [(Path(row.path).as_posix(), row.start_seconds, row.end_seconds) for row in table]
        for table in (
            read_list("table.txt", root, precut=precut),
            read_segment_table("table.txt", None, root, precut=precut),
        )
    )
    assert listed == rows
    return listed


@pytest.mark.parametrize(
    ("start", "end", "precut", "is_whole"),
    [
        (2, 6, None, True),
        (30, 34.5, None, True),
        (30, 34.6, None, False),
        (0.5, 4.5, None, False),
        (3, 5, None, False),
        (1, 2, True, True),
        (2, 6, False, False),
    ],
)
def test_file_as_long_as_its_range_is_the_clip(start: float, end: float, precut: bool | None, is_whole: bool) -> None:
    write_clips("v/a.mp4")
    expected = ("v/a.mp4", None, None) if is_whole else ("v/a.mp4", start, end)
    assert read(f"video_id,start,end\na,{start},{end}", precut=precut) == [expected]


@pytest.mark.parametrize(
    ("rows", "starts", "is_unclear"),
    [
        ("a,0,4 a,2,6", [0, 2], False),  # windows
        ("a,2,6 a,0,4", [2, 0], False),
        ("a,2,6 a,2,6", [None, None], False),  # two captions of one clip
        ("c,2,7 a,30,34 b,50,54", [None, None, None], False),  # c is short
        ("c,2,7 a,1,2 b,50,54", [2, 1, None], True),
        ("c,2,6 a,1,2 b,1,3", [2, 1, 1], True),
        ("c,2,6 a,0,1 b,0,2", [2, 0, 0], True),
        ("c,2,6 a,0,4 b,0,9", [None, 0, 0], False),  # a and b may be cut as well
    ],
)
def test_table_decides_whether_files_are_cut(rows, starts, is_unclear, caplog) -> None:
    write_clips("v/a.mp4", "v/b.mp4", "v/c.mp4")
    assert [start for _, start, _ in read("\n".join(["video_id,start,end", *rows.split()]))] == starts
    assert ("c.mp4; if the files are already cut" in caplog.text) == is_unclear


@pytest.mark.parametrize(
    ("rows", "starts", "is_reported"),
    [
        ("c,3,5 a,30,34 b,50,54", [3, None, None], True),  # the range passes the end of c
        ("a,30,34 b,50,54 c,1,3", [None, None, 1], True),  # the range fits into c
        ("c,3,5 a,1,2 b,1,3", [3, 1, 1], False),
    ],
)
def test_longer_file_among_cut_clips_is_reported(rows, starts, is_reported, caplog) -> None:
    write_clips("v/a.mp4", "v/b.mp4", "v/c.mp4")
    assert [start for _, start, _ in read("\n".join(["video_id,start,end", *rows.split()]))] == starts
    assert ("c.mp4; if the files are already cut" in caplog.text) == is_reported


@pytest.mark.parametrize(
    ("rows", "starts"), [("a.mp4,0,4 a.mp4,2,6", [0, 2]), ("a.mp4,2,7 b.mp4,9,13 c.mp4,8,12", [0])]
)
def test_segments_follow_the_same_rule(rows, starts, installed_families) -> None:
    write_clips("a.mp4", "b.mp4", "c.mp4")
    Path("t.csv").write_text("\n".join(["path,start,end", *rows.split()]))
    assert load("colour", segments="t.csv", per="shot").extract("a.mp4").start_seconds.tolist() == starts


def test_start_without_an_end_names_precut(caplog) -> None:
    write_clips("v/a.mp4")
    table = "audiocap_id,youtube_id,start_time,caption\n1,a,3,a dog"
    assert read(table, precut=True) == [("v/a.mp4", None, None)]
    assert get_warnings(caplog) == []
    assert read(table) == [("v/a.mp4", 3, None)]
    assert "precut=True" in caplog.text


@pytest.mark.parametrize(("path", "is_listed"), [("a.mp4", True), ("gone.mp4", False), ("a.wav", False)])
def test_parquet_list_that_also_holds_audio(path, is_listed, caplog) -> None:
    write_clips("a.mp4")
    audio = write_audio(Path("a.wav"), np.zeros((800, 1), np.int16))
    row = {"video_path": path, "audio": {"bytes": audio.read_bytes(), "path": "a.wav"}}
    pyarrow.parquet.write_table(pyarrow.Table.from_pylist([row]), "list.parquet")
    (video,) = read_list("list.parquet")
    assert Path(video.path).parts[0] == ("a.mp4" if is_listed else "list.parquet")
    assert ("reading its audio" in caplog.text) == (path == "gone.mp4")


def test_clips_are_reported_once_and_measured_once(
    caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    write_clips("a.mp4", "b.mp4")
    Path("t.csv").write_text("path,start,end\na.mp4,2,6\nb.mp4,9,13")
    first = read_list("t.csv")
    assert caplog.text.count("already cut") == 1
    monkeypatch.setattr(av, "open", None)
    assert read_list("t.csv") == first


def test_captions_refer_to_their_clip() -> None:
    write_clips("v/a.mp4")
    info = {
        "info": {},
        "videos": [{"video_id": "a", "start time": 0, "end time": 4}],
        "sentences": [{"video_id": "a", "caption": "gray"}],
    }
    assert set(read(json.dumps(info))) == {("v/a.mp4", 0, 4)}


@pytest.mark.parametrize(
    ("table", "root", "file"),
    [
        ("video,label\na.1,x", "v", "v/x/y/a.1.m4v"),
        ("y/a.mp4", "v", "v/x/y/a.mkv"),
        ("/old/y/a.mp4", "v", "v/y/a.mp4"),
        ("/disk1/y/a.mp4", "v/disk2/y", "v/disk2/y/a.mp4"),
        ("key,label\na,x", "v/v_{key}", "v/x/v_a.mkv"),
        ("video_id,videoID\n001,a", "v/{videoID}.mp4", "v/a.mp4"),
        ("youtube_id,time_start,time_end\na_1,7,17", "v", "v/x/a_1_000007_000017.mp4"),
    ],
)
def test_unique_match_at_any_depth(table: str, root: str, file: str) -> None:
    write_clips(file, "v/a_1_000008_000018.mp4")
    assert read(table, root) == [(file, None, None)]


@pytest.mark.parametrize(
    ("name", "root"),
    [("mouse2/top.mp4", "v"), ("/old/rat/top.mp4", "v"), ("/old/top.mp4", "v"), ("mouse2/top.mp4", "v/mouse1")],
)
def test_no_match_in_a_contradicting_folder(name: str, root: str) -> None:
    write_clips("v/mouse1/top.mp4")
    ((path, _, _),) = read(name, root)
    assert path.endswith(name)


@pytest.mark.parametrize(
    "mapping",
    [
        {"a.mp4": ["Pool", "Water"], "b.mp4": ["Dog"]},
        {"a": ["Someone cleans a pool", "A machine moves"], "b": ["Barking"]},
        {"train": {"a.mp4": ["Pool", "Water"]}, "test": {"b.mp4": "Dog"}},
    ],
)
def test_mapping_from_videos_to_captions(mapping: dict[str, object]) -> None:
    write_clips("v/a.mp4", "v/b.mp4")
    assert [path for path, _, _ in read(json.dumps(mapping), "v")] == ["v/a.mp4", "v/a.mp4", "v/b.mp4"]


@pytest.mark.parametrize(
    "mapping", [{"train": ["my own clip"]}, {"walking": ["my own clip.mp4"]}, {"videos": ["my own clip"]}]
)
def test_names_with_spaces_are_no_captions(mapping: dict[str, object]) -> None:
    write_clips("v/my own clip.mp4")
    assert read(json.dumps(mapping), "v") == [("v/my own clip.mp4", None, None)]


def test_tie_matches_nothing_and_root_is_listed_once(
    monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    write_clips("v/x/a.mp4", "v/y/a.mp4", "v/y/b.mp4")
    Path("t.txt").write_text("a\nb\nc")
    scandir = Mock(wraps=os.scandir)
    monkeypatch.setattr(os, "scandir", scandir)
    assert [Path(video.path).as_posix() for video in read_list("t.txt", "v")] == ["v/a", "v/y/b.mp4", "v/c"]
    assert scandir.call_count == 3
    assert "neither is used" in caplog.text


def test_given_root_is_not_advised() -> None:
    Path("t.txt").write_text("a.mp4")
    result = CliRunner().invoke(cli, "extract quality --from-list t.txt --video-root v --precut")
    assert "no such file" in result.output
    assert "--video-root" not in result.output


@pytest.mark.parametrize("line", ["walk;Swiping Left", "walk,left", "walk 120 3"])
def test_labels_without_header_ask_for_one(line: str) -> None:
    Path("v/walk").mkdir(parents=True)
    with pytest.raises(SettingsError, match="name the columns") as error:
        read(line)
    header = str(error.value).rpartition("such as ")[2]
    assert read(f"{header}\n{line}") == [("v/walk", None, None)]


def test_lerobot_episode_has_a_row_per_camera() -> None:
    episode = {"episode_index": 7, "length": 20}
    for camera, start in (("top", 1), ("wrist", 5)):
        cells = {"chunk_index": 0, "file_index": start, "from_timestamp": start, "to_timestamp": start + 2}
        episode |= {f"videos/{camera}/{name}": cell for name, cell in cells.items()}
    assert read(json.dumps(episode)) == [
        ("v/videos/top/chunk-000/file-001.mp4", 1, 3),
        ("v/videos/wrist/chunk-000/file-005.mp4", 5, 7),
    ]


def test_precut_in_the_syntax_of_the_reference() -> None:
    write_clips("v/a.mp4")
    Path("table.csv").write_text("path,start,end\na,1,2\n")
    arguments = "feature_type=quality file_with_video_paths=table.csv video_root=v precut=true on_extraction=save_numpy"
    assert CliRunner().invoke(cli, arguments.split()).exit_code == 0
    assert [path.name for path in Path().rglob("*_quality.npy")] == ["a_quality.npy"]
