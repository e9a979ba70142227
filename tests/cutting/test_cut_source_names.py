"""A folder of clips names no folder above its sources, and still resumes."""

import csv
import json
import os
import shutil
from pathlib import Path

import pytest

from support.media.media_files import gray_frames, write_video
from support.platforms import skip_on_windows
from video_features import SegmentRow, SettingsError, cut, read_list


@pytest.fixture(autouse=True)
def project(tmp_path, monkeypatch):
    for number, name in enumerate(["day1/a", "day1/b", "day2/a"]):
        path = tmp_path / "private name" / "project" / "videos" / f"{name}.mp4"
        path.parent.mkdir(parents=True, exist_ok=True)
        write_video(path, list(gray_frames(15))[number : number + 10])
    monkeypatch.chdir(tmp_path / "private name" / "project")


def cut_videos(*names, columns=None, **options):
    rows = [SegmentRow(f"videos/{name}.mp4", 0, 0.2, {"caption": name, **(columns or {})}) for name in names]
    clips = cut(rows, output="clips", text_column="caption", progress=False, **options)
    for path in Path("clips").iterdir():
        assert b"private" not in path.read_bytes() and b"project" not in path.read_bytes(), path
    return [clip.status for clip in clips]


def read_column(name):
    with Path("clips/metadata.csv").open(encoding="utf-8", newline="") as file:
        return [row[name] for row in csv.DictReader(file)]


def test_names_follow_the_common_folder():
    assert cut_videos("day1/a", "day1/b") == ["done", "done"]
    assert read_column("path") == ["a.mp4", "b.mp4"]
    assert cut_videos("day1/a", "day2/a") == ["skipped", "done"]
    assert read_column("path") == ["day1/b.mp4", "day1/a.mp4", "day2/a.mp4"]
    assert cut_videos("day2/a", prune=True) == ["skipped"]
    assert read_column("path") == ["a.mp4"]


def test_namesake_in_a_later_table_is_another_source():
    assert cut_videos("day1/a") + cut_videos("day2/a") == ["done", "done"]
    assert read_column("path") == ["day1/a.mp4", "day2/a.mp4"]
    assert cut_videos("day2/a", "day1/a") == ["skipped", "skipped"]


def test_moved_project_resumes(tmp_path, monkeypatch):
    shutil.copy2("videos/day1/a.mp4", "videos/day2/a.mp4")  # only their folders tell these apart
    cut_videos("day1/a", "day1/b", "day2/a")
    files = read_column("file_name")
    monkeypatch.chdir(tmp_path)
    monkeypatch.chdir(Path("private name").rename("moved") / "project")
    assert cut_videos("day1/a", "day2/a") == ["skipped"] * 2
    assert cut_videos("day1/a", "day1/b", "day2/a", prune=True) == ["skipped"] * 3
    assert read_column("file_name") == files


def write_full_paths():
    journal = Path("clips/.cut.jsonl")
    entries = [json.loads(line) for line in journal.read_text().splitlines()]
    for entry in entries:  # as 0.15.0 wrote them
        for key in ("source_folder", "source_digest", "text_column"):
            del entry[key]
        if entry["origin"]:
            entry["origin"][0] = str(Path("videos/day1", entry["origin"][0]).resolve())
    journal.write_text("\n".join(map(json.dumps, entries)))


def test_copy_of_a_folder_with_absolute_paths_uses_the_copied_videos(tmp_path, monkeypatch):
    cut_videos("day1/a", "day1/b")
    write_full_paths()
    monkeypatch.chdir(shutil.copytree(".", tmp_path / "backup"))
    assert cut_videos("day1/a", "day1/b") == ["skipped", "skipped"]
    assert read_column("path") == ["a.mp4", "b.mp4"]


def test_name_and_size_do_not_show_that_a_source_has_moved():
    cut_videos("day1/a")
    write_full_paths()
    original = Path("videos/day1/a.mp4")
    Path("videos/day2/a.mp4").write_bytes(original.read_bytes().replace(b"Lavf", b"Edit"))
    os.utime("videos/day2/a.mp4", (1e9, 1e9))
    original.unlink()
    assert cut_videos("day2/a") == ["done"]
    assert read_column("caption") == ["day1/a", "day2/a"]


def test_clip_is_not_taken_for_its_source_of_the_same_name():
    cut([SegmentRow("videos/day1/a.mp4", 0.1, 0.3, {"id": "a"})], output="clips", progress=False)
    assert read_column("path") == read_column("file_name") == ["a.mp4"]
    with pytest.raises(SettingsError, match="is the clip, but"):
        read_list("clips/metadata.csv", "clips")
    (source,) = read_list("clips/metadata.csv", "videos/day1")
    assert (Path(source.path), source.start_seconds) == (Path("videos/day1/a.mp4"), 0.1)
    (clip,) = read_list("clips/metadata.csv", "clips", precut=True)
    assert (Path(clip.path), clip.start_seconds) == (Path("clips/a.mp4"), None)


def test_folder_with_absolute_paths_resumes_and_loses_them():
    cut_videos("day1/a", "day1/b")
    write_full_paths()
    Path("clips/a_0_0.2.txt").write_text("Mine.")
    assert cut_videos("day1/a", "day2/a") == ["skipped", "done"]
    assert read_column("path") == ["day1/b.mp4", "day1/a.mp4", "day2/a.mp4"]
    assert read_column("caption") == ["day1/b", "Mine.", "day2/a"]


def test_paths_in_other_columns_are_shortened():
    here = Path().resolve()
    cells = {
        "match_path": (str(here / "videos" / "day1" / "b.mp4"), "day1/b.mp4".replace("/", os.sep)),
        "query": (f"like {here / 'videos' / 'day2' / 'a.mp4'}@3", "like day2/a.mp4@3".replace("/", os.sep)),
        "weights": (str(here / "my models" / "best.pth"), "best.pth"),
        "foreign": ("C:\\Users\\private\\best.pth", "best.pth"),
        "note": ("24/7 on /r/videos, see https://example.com/a/b.html",) * 2,
        "elsewhere": ("like /mnt9/private/a.MP4@3, or ../private/b.png.", "like a.MP4@3, or b.png."),
        "above": ("../../private/labels.json", "labels.json"),
        "screen": ("A terminal shows cd /usr/local/bin and ~/src/x, then C:\\Users\\x.",) * 2,
        "title": ("/r/aww post of a cat from example.com",) * 2,
        "concept": ("/c/en/dog.noun",) * 2,
        "formula": ("x\\\\y \\\\frac, plan A:/B",) * 2,
    }
    cut_videos("day1/a", "day2/a", columns={name: cell for name, (cell, _) in cells.items()})
    assert {name: read_column(name)[0] for name in cells} == {name: shown for name, (_, shown) in cells.items()}


@skip_on_windows("links need a privilege")
def test_link_to_a_video_keeps_its_name():
    Path("videos/day1/a.mp4").rename("../object")
    Path("videos/day1/a.mp4").symlink_to(Path("../object").resolve())
    assert cut_videos("day1/a", "day1/b") + cut_videos("day1/a") == ["done", "done", "skipped"]
    assert read_column("path") == ["b.mp4", "a.mp4"]


def test_home_folder_is_not_named_beside_a_source_outside_of_it(tmp_path, monkeypatch):
    for variable in ("HOME", "USERPROFILE"):
        monkeypatch.setenv(variable, str(tmp_path / "private name"))
    shutil.move("videos/day2", tmp_path / "disk")
    for status in ("done", "skipped"):
        rows = [SegmentRow(str(path), 0, 0.2) for path in ("videos/day1/b.mp4", tmp_path / "disk" / "a.mp4")]
        assert [clip.status for clip in cut(rows, output="clips", progress=False)] == [status] * 2
        assert read_column("path") == ["b.mp4", "a.mp4"]
