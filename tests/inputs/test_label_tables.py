"""Exports of annotation tools and datasets: BORIS, Charades, and IDs beside the URLs of web pages."""

import csv
import re
from fractions import Fraction
from pathlib import Path

import pytest

from support.media.media_files import gray_frames, write_video
from video_features import SettingsError, Video, read_list, read_segment_table

# The columns that describe an observation of a.mp4 (2 s) and b.mp4 (6 s), after BORIS's export_observation.py.
BORIS_7 = {"Media file": "{file}", "Total length": "8.000", "FPS": "10.0"}
BORIS_8_EARLY = {"Source": "player #1: a.mp4; b.mp4; player #2: c.mp4; ", "Total length": "8.000", "FPS": "10.0"}
BORIS_8 = {
    "Source": "player #1:a.mp4;b.mp4|player #2:c.mp4",
    "Total duration": "8.000",
    "Media duration (s)": "2.000;6.000|8.000",
    "FPS (frame/s)": "10.000;10.000|10.000",
    "Media file name": "{file}",
}
BORIS_9 = {**BORIS_8, "Time offset (s)": "0.0", "Image index start": "NA", "Image file path start": "NA"}
EVENTS = [("eat", 3, 4), ("groom", 0.5, 1), ("walk", 1.5, 2.5), ("squeak", 5, 5)]
IN_FILES = [("b.mp4", 1, 2, "eat"), ("a.mp4", 0.5, 1, "groom"), ("a.mp4", 1.5, 2, "walk"), ("b.mp4", 0, 0.5, "walk")]


@pytest.fixture(autouse=True)
def here(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


@pytest.fixture
def videos(tmp_path):
    for name, frames in (("a.mp4", 10), ("b.mp4", 30)):
        write_video(tmp_path / name, gray_frames(frames), fps=Fraction(5))


def export(observation, events=EVENTS, offset=0):
    rows = [
        {
            "Observation id": "day 1",
            **{
                name: cell.format(file="a.mp4" if start + offset < 2 else "b.mp4") for name, cell in observation.items()
            },
            "Behavior": behavior,
            "Behavior type": "STATE" if stop > start else "POINT",
            "Start (s)": f"{start + offset:.3f}",
            "Stop (s)": f"{stop + offset:.3f}",
            "Duration (s)": f"{stop - start:.3f}" if stop > start else "NA",
        }
        for behavior, start, stop in events
    ]
    with Path("events.tsv").open("w", newline="") as file:
        writer = csv.DictWriter(file, rows[0], delimiter="\t")
        writer.writeheader()
        writer.writerows(rows)
    return "events.tsv"


def read_events(file, **options):
    return [(row.path, row.start_seconds, row.end_seconds, row.Behavior) for row in read_segment_table(file, **options)]


@pytest.mark.parametrize("observation", [BORIS_7, BORIS_8_EARLY, BORIS_8, BORIS_9])
def test_boris_times_count_from_the_start_of_each_file(videos, observation, caplog):
    assert read_events(export(observation)) == IN_FILES
    assert "1 point event" in caplog.text
    assert read_list("events.tsv") == [Video(*event[:3]) for event in IN_FILES]
    read_segment_table("events.tsv").save("again.csv")
    assert read_events("again.csv") == IN_FILES


def test_boris_time_offset_is_subtracted_without_opening_a_video():
    assert read_events(export({**BORIS_9, "Time offset (s)": "100.0"}, offset=100)) == IN_FILES


def test_boris_columns_may_be_respelled_by_r():
    header, rest = Path(export(BORIS_9)).read_text().split("\n", 1)
    Path("events.tsv").write_text(re.sub(r"[ ()/]", ".", header) + "\n" + rest)
    assert read_events("events.tsv") == IN_FILES


def test_boris_files_are_measured_in_the_video_root(videos, tmp_path):
    events = read_events(export({**BORIS_7, "Media file": "/elsewhere/{file}"}), video_root=tmp_path)
    assert events == [(str(tmp_path / path), *rest) for path, *rest in IN_FILES]


def test_boris_observation_of_one_file_keeps_its_times(videos):
    assert read_events(export({**BORIS_7, "Total length": "6.000"}, EVENTS[:1])) == [("b.mp4", 3, 4, "eat")]


def test_boris_observation_is_refused_where_its_files_are_unknown(videos):
    with pytest.raises(SettingsError, match=r"BORIS .* 'day 1'.* lasts 8.000 s, but the files with events last 6.000"):
        read_list(export(BORIS_7, EVENTS[:1]))
    with pytest.raises(SettingsError, match=r"line 2: .* outside the files"):
        read_list(export(BORIS_9, [("eat", 9, 10)]))
    Path("a.mp4").unlink()
    with pytest.raises(SettingsError, match=r"duration of a\.mp4 cannot be read"):
        read_list(export(BORIS_7))


def test_boris_tabular_events_are_refused():
    Path("events.csv").write_text("Observation id,Behavior,Behavior type,Time,Media file name\nx,eat,START,1.0,a.mp4\n")
    with pytest.raises(SettingsError, match="export aggregated events"):
        read_list("events.csv")


def test_charades_has_a_row_per_action(caplog):
    lines = [f"N{k},S1,,9.0" for k in range(25)] + ["AB12C,S2,c092 11.90 21.20;c147 0.00 12.60;c001 8.0 3.0,30.6"]
    Path("train.csv").write_text("\n".join(["id,subject,actions,length", *lines]))
    rows = read_segment_table("train.csv", allow_names=True)
    assert [(row.path, row.start_seconds, row.end_seconds, row.label, row.subject) for row in rows] == [
        ("AB12C", 11.9, 21.2, "c092", "S2"),
        ("AB12C", 0, 12.6, "c147", "S2"),
    ]
    assert "25 rows with nothing in 'actions'" in caplog.text and "'c001 8.0 3.0' in line 27" in caplog.text


def test_only_packed_ranges_are_unpacked():
    Path("t.csv").write_text("path,action\na.mp4,route 6 66\n")
    assert read_list("t.csv") == [Video("a.mp4")]
    Path("t.csv").write_text("path,actions\na.mp4,c001 1.0 2.0;c002 3.0\n")
    with pytest.raises(SettingsError, match=r"line 2: .*'c002 3\.0'"):
        read_list("t.csv")


@pytest.mark.parametrize("header", ["video_id,url", "id,video", "youtube_id,link"])
def test_id_is_preferred_to_a_web_page(header):
    Path("t.csv").write_text(f"{header},start,end\nabc,https://www.youtube.com/watch?v=abc,1,2\n")
    assert read_segment_table("t.csv", allow_names=True)[0].path == "abc"
    assert read_list("t.csv", video_root="videos") == [Video("videos/abc", 1, 2)]
    with pytest.raises(SettingsError, match="video_root"):
        read_list("t.csv")
