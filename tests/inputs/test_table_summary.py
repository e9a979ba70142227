"""How a table is read: the line that reports it, and the guesses that the line shows."""

import json
import logging
import re
from pathlib import Path

import pytest

from support.media.media_files import gray_frames, write_video
from support.running import check_line, run_line
from support.warning_lists import assert_warnings, get_warnings
from video_features import SettingsError, read_list, read_segment_table
from video_features.inputs.video_lists import iter_list


@pytest.fixture(autouse=True)
def in_empty_folder(tmp_path, monkeypatch, caplog):
    monkeypatch.chdir(tmp_path)
    caplog.set_level(logging.INFO, "video_features")


def get_lines(caplog):
    return [record.getMessage() for record in caplog.records if record.name.endswith("table_summary")]


def read_paths(value, column_map=None, **options):
    Path("t").write_text(value if isinstance(value, str) else json.dumps(value))
    return [row.path for row in read_segment_table("t", allow_names=True, column_map=column_map, **options)]


@pytest.mark.parametrize(
    ("content", "column_map", "line"),
    [
        ("a.mp4\nb.mp4\n", None, None),
        (
            "clip,in,dur,id\na.mp4,1,2,x\n",
            None,
            "1 row; videos from 'clip', times from 'in' and 'dur', names from 'id'",
        ),
        ("id,actions\nA,c1 0.0 1.5;c2 1.0 2.0\n", None, "2 rows; videos from 'id', times from 'actions'"),
        ("1.0\t2.0\tdog\n", None, "1 row; videos from t, times from its entries"),
        ([{"file": "a.mp4"}, {"video": "b.mp4"}], None, "2 rows; videos from 'file' or 'video'"),
        (
            {"a": {"spans": [[0, 1], [1, 2]]}, "b": {"spans": []}},
            "ranges=spans",
            "2 rows; videos from the keys, times from 'spans'; no ranges for 1 video",
        ),
    ],
)
def test_line(content, column_map, line, caplog):
    read_paths(content, column_map)
    assert get_lines(caplog) == ([] if line is None else [f"t: {line}"])


@pytest.mark.parametrize(
    ("command", "ending"),
    [
        ("extract quality --from-list t.csv --dry-run", ", names from 'id'"),
        ("extract quality,colour a.mp4 --segments t.csv -o out", ""),
        ("cut t.csv -o clips", ", names from 'id'"),
    ],
)
def test_command_names_only_what_it_uses(command, ending, installed_families, caplog):
    write_video(Path("a.mp4"), gray_frames(25))
    Path("t.csv").write_text("video,start,end,id,label\na.mp4,0,0.6,x,dog\n")
    result = run_line(command)
    assert result.exit_code == 0 and "videos from" not in result.stdout
    assert get_lines(caplog) == [f"t.csv: 1 row; videos from 'video', times from 'start' and 'end'{ending}"]
    caplog.clear()
    check_line(f"{command} --quiet")
    assert get_lines(caplog) == []


def test_streamed_list_is_reported_at_its_first_row(caplog):
    Path("t.csv").write_text("video,label\n" + "a.mp4,x\n" * 50 + "b.mp4,x,too many cells\n")
    assert next(iter_list("t.csv", is_streamed=True)).path == "a.mp4"
    assert get_lines(caplog) == ["t.csv: videos from 'video'"]


@pytest.mark.parametrize(
    ("key", "cells", "path"),
    [
        ("fake.mp4", {"original": "real.mp4"}, "fake.mp4"),  # DFDC
        ("fake.mp4", {"original_video": "real.mp4", "target": "b.mp4"}, "fake.mp4"),
        ("fake.mp4", {"source_file": None}, "fake.mp4"),
        ("fake", {"original": "real.mp4"}, "fake"),
        ("a.mp4", {"location": "day1/a.mp4"}, "day1/a.mp4"),
        ("goal.mp4", {"source_video": "match.mp4", "start": 1, "end": 2}, "match.mp4"),
        ("a.mp4", {"audio": "a.wav", "original_id": "c"}, "a.mp4"),
        ("s1", {"original_path": "a.mp4"}, "a.mp4"),
        ("s1", {"original_video": "v/a.mp4"}, "v/a.mp4"),
        ("0", {"original": "real.mp4"}, "real.mp4"),
        ("utterance1", {"name": "a.wav"}, "a.wav"),
    ],
)
def test_keys_that_name_videos(key, cells, path):
    assert read_paths({key: cells}) == [path]


@pytest.mark.parametrize(
    ("content", "column_map", "path"),
    [
        ("video_id,clip_name\na,goal\n", "id=clip_name", "a"),
        ("video,file\na.mp4,b.mp4\n", "label=file", "a.mp4"),
        ("clip_name,label\ngoal,x\n", "id=clip_name", "goal"),
        ("id,video\n1,a.mp4\n", "id=video", "a.mp4"),
        ("id,video_id\n17,a\n", "id=video_id", "a"),
        ("path,mask\na.mp4,b.mp4\n", "label=path", "a.mp4"),
        ("video,audio\na,a.wav\n", "id=video", "a"),
        ("clip_name,file_name\ngoal,a.mp4\n", "label=file_name", "a.mp4"),
        ("video_id,name\n17,a.mp4\n", "id=video_id", "a.mp4"),
    ],
)
def test_mapped_column_is_the_video_only_as_a_last_resort(content, column_map, path):
    assert read_paths(content, column_map) == [path]


def test_id_that_is_the_label_still_names_the_outputs():
    Path("t.csv").write_text("id,path\n17,a.mp4\n")
    assert [video.id for video in read_list("t.csv", column_map="label=id")] == ["17"]


def test_one_reversed_row_in_a_hundred_costs_only_itself(caplog):
    Path("t.csv").write_text("video,start,end\na.mp4,3,2\n" + "a.mp4,1,2\n" * 99)
    assert len(read_list("t.csv")) == 100
    assert_warnings(get_warnings(caplog), "1 row whose end is before the start: line 2")
    Path("t.csv").write_text("video,start,end\na.mp4,3,2\n" + "a.mp4,1,2\n" * 98)
    with pytest.raises(SettingsError, match=r"line 2: .* from 3 s to 2 s"):
        next(iter_list("t.csv"))


@pytest.mark.parametrize(
    "row",
    [
        "CJoOwXcjhds,0.5,2.5,0.780469,0.670833",  # AVSpeech
        "a.mp4,30,10,dog",
        "a.mp4,dog,train",
        "a.mp4,,dog,,",
        "a.mp4\t1.5\t2.5\tdog\ttrain",
        "a.mp4 1.5 2.5 7 8",
        "1.5;2.5;dog;loud",
        ";".join(["34001", *["word"] * 40]),
    ],
)
def test_advised_header_can_be_pasted(row):
    Path("t.csv").write_text(f"{row}\n")
    header = re.search(r"such as ((path|start_seconds).*)", run_line("cut t.csv -o clips").stderr)[1]
    write_video(Path("t.mp4"), gray_frames(1))
    assert len(read_paths(f"{header}\n{row}\n")) == 1


@pytest.mark.parametrize(
    ("content", "texts"),
    [
        ("WEBVTT\n\n{0}\n \ngood<00:00:00.480><c> morning</c>\n\n{0}\nall\n \n", ["good morning", "all"]),
        ("WEBVTT\n\n1\n{0}\none\n \n2\n{0}\ntwo\n", ["one", "two"]),
        ("WEBVTT\n\n{0}\nhi\n \nthere\n{0}\ntwo\n", ["hi there", "two"]),
        ("1\n{0}\n \n2\n{0}\ntwo\n", ["", "two"]),  # SRT
    ],
)
def test_line_of_spaces_in_subtitles(content, texts):
    Path("talk.vtt").write_text(content.format("00:00:00.160 --> 00:00:02.310"))
    assert [row.text for row in read_segment_table("talk.vtt", allow_names=True)] == texts
