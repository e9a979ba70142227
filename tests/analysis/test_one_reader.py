"""All commands and the viewer agree on the videos of a folder, their paths, and the time steps of a label file."""

import csv
import shutil
from fractions import Fraction
from pathlib import Path

import numpy as np
import pytest

from support.media.media_files import write_video
from support.outputs.viewer_run import fetch, serving
from support.running import extract_colour
from video_features import (
    SettingsError,
    Video,
    classify,
    compare,
    convert,
    cut,
    extract,
    find_duplicates,
    load_features,
    open_index,
    push,
    search,
    status,
    table,
)
from video_features.analysis.metrics.text_alignment import match_texts

pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("installed_families")]

SECONDS, FPS = 5, 5
# Where each video is in the end, and its name in the label file.
LABELED = {
    "day1/a.mp4": "day1/a.mp4",
    "day2/a.mp4": r"D:\archive\day2\a.mp4",
    "day1/renamed.mp4": "b",
    "day2/c.mp4": "{archive}/day1/c.mp4",
    "day2/deleted.mp4": "{archive}/day2/deleted.mp4",
}


@pytest.fixture(autouse=True)
def here(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def make_video(path, number):
    """Red is 40 times the second, and green identifies the video."""
    Path(path).parent.mkdir(parents=True, exist_ok=True)
    colors = [(40 * (frame // FPS), 50 * number, 255 - 50 * number) for frame in range(SECONDS * FPS)]
    write_video(Path(path), [np.full((48, 64, 3), color, np.uint8) for color in colors], fps=Fraction(FPS))


def update_outputs(videos="archive", output="out", **settings):
    settings = {"format": "save_numpy", "recursive": videos == "archive", **settings}
    outcomes = extract_colour(videos, output, fps=1, **settings)
    assert [outcome.reason for outcome in outcomes if outcome.status == "failed"] == []


def write_labels(names):
    with Path("labels.csv").open("w", newline="") as file:
        rows = [(name, *rest) for name in names for rest in [(0, 1, "dark"), (1.5, 3.5, "red")]]
        csv.writer(file).writerows([("path", "start_seconds", "end_seconds", "label"), *rows])


def absolute(*names):
    return sorted(str(Path("archive", name).resolve()) for name in names)


@pytest.mark.parametrize("format", ["save_numpy", "save_parquet"])
def test_all_commands_agree(format, caplog):
    for number, name in enumerate(["day1/a.mp4", "day2/a.mp4", "day1/b.mp4", "day1/c.mp4", "day2/deleted.mp4"]):
        make_video(f"archive/{name}", number)
    update_outputs(format=format)
    list(convert("out", "npy", "copy"))
    Path("archive/day1/b.mp4").rename("archive/day1/renamed.mp4")
    Path("archive/day1/c.mp4").rename("archive/day2/c.mp4")
    Path("archive/day2/deleted.mp4").unlink()
    update_outputs(format=format)
    names = [name.format(archive=Path("archive").resolve()) for name in LABELED.values()]
    write_labels(names)
    paths, labeled_paths = absolute(*LABELED), [absolute(name)[0] for name in LABELED]

    def call(command, *args, **options):
        caplog.clear()
        result = command(*args, **options)
        assert caplog.text.count("deleted.mp4: not found") == 1, command.__name__
        return result

    index = open_index("out")
    assert [video.path for video in index.videos] == paths
    assert [row.path for row in call(table, "out")] == paths
    assert sorted(video.path for video in call(find_duplicates, "out", 1.0, with_flat=True).keep) == paths
    assert sorted({hit.path for hit in call(search, "out", like="day1/a.mp4@2", top=99, merge=False)}) == paths
    assert len(call(compare, "out", metrics=["consistency"]).scores["consistency"].per_video) == len(paths)
    assert status("out")[0].done == len(paths)
    assert "| 5 | 25 |" in call(push, "out", "hf://datasets/me/videos", dry_run=True)[0]  # videos and steps
    assert all(outcome.status != "failed" for outcome in call(convert, "out", "npy", "copy"))
    assert [video.path for video in open_index("copy").videos] == paths

    for number, (name, path) in enumerate(zip(names, labeled_paths, strict=True)):
        for folder in ("out", "copy"):
            assert load_features(folder, video=name).source == path
        red, green = index.load(name, start_seconds=1.5, end_seconds=3.5).embeddings[:, :2].T
        assert red == pytest.approx([80, 120], abs=5) and green == pytest.approx(50 * number, abs=5)
    assert [row.path for row in table("out", segments="labels.csv")][::2] == labeled_paths
    texts = match_texts(index, dict(zip(names, labeled_paths, strict=True)))
    assert {output.source: text for output, text in texts.items()} == dict(zip(paths, paths, strict=True))
    result = call(classify, "out", "labels.csv", method="knn", neighbors=1, predict="all", smooth_seconds=0)
    assert sorted(result.folds) == paths and result.evaluations[0].support == {"dark": 5, "red": 10}

    with serving(Path("out"), segments=["labels.csv"]) as address:
        videos = fetch(address, "api/run")[1]["videos"]
        assert sorted(fetch(address, f"api/videos/{video['id']}")[1]["location"] for video in videos) == paths
        for video in videos:
            lane = fetch(address, f"api/videos/{video['id']}/lanes")[1][0]
            assert [(one["start"], one["end"]) for one in lane["lanes"][0]["ranges"]] == [(0, 1), (1.5, 3.5)]


@pytest.mark.parametrize("name", ["{archive}/day1/a.mp4", "day1/a.mp4", "a", r"D:\archive\day1\a.mp4"])
def test_tables_name_files_as_they_name_saved_videos(name):
    make_video("archive/day1/a.mp4", 0)
    write_labels([name.format(archive=Path("archive").resolve())])
    update_outputs(segments="labels.csv")
    assert load_features("out").record["source"]["segments"] == [[0, 1], [1.5, 3.5]]
    assert [clip.frames for clip in cut("labels.csv", output="clips", video_root="archive")] == [FPS, 2 * FPS]


@pytest.mark.parametrize("name", ["archive/day2/a.mp4", "day2/a.mp4", r"D:\archive\day2\a.mp4"])
def test_another_file_of_the_same_name_is_not_the_video(name):
    make_video("archive/day1/a.mp4", 0)
    make_video("archive/day2/a.mp4", 1)
    write_labels([name])
    (outcome,) = extract("archive/day1/a.mp4", "colour", segments="labels.csv")
    assert "has no row" in outcome.reason
    update_outputs("archive/day1/a.mp4")
    with pytest.raises(SettingsError, match="has none of the table's videos"):
        table("out", segments="labels.csv")


def test_a_name_of_two_files_is_refused():
    make_video("archive/day1/a.mp4", 0)
    make_video("archive/day2/a.mp4", 1)
    write_labels(["a.mp4"])
    with pytest.raises(SettingsError, match=r"a\.mp4 may be"):
        update_outputs(segments="labels.csv")
    assert {clip.status for clip in cut("labels.csv", output="clips", video_root="archive")} == {"failed"}


@pytest.mark.parametrize("extracts_again", [False, True])
@pytest.mark.parametrize("new_name", ["dog/2.mp4", "dog/other.mp4"])
def test_video_moved_to_another_class_gets_that_class(extracts_again, new_name):
    for number, label in enumerate(["cat", "cat", "cat", "dog", "dog"]):
        make_video(f"archive/{label}/{number}.mp4", number)
    update_outputs()
    Path("archive/cat/2.mp4").rename(f"archive/{new_name}")
    if extracts_again:
        update_outputs()
    assert classify("out", "archive").evaluations[0].support == {"cat": 2, "dog": 3}


def test_time_ranges_of_one_file_are_no_duplicates():
    make_video("archive/a.mp4", 0)
    update_outputs([Video("archive/a.mp4"), Video("archive/a.mp4", 0, 3), Video("archive/a.mp4", 1, 4)])
    assert find_duplicates("out", 0.99, with_flat=True).pairs == ()


@pytest.mark.parametrize("twin", ["a.mp4", "copy.mp4"])
def test_pairs_from_before_a_rename_keep_one_copy(twin):
    """An older release paired two outputs of one file."""
    make_video("archive/a.mp4", 0)
    if twin != "a.mp4":
        shutil.copy("archive/a.mp4", f"archive/{twin}")
    update_outputs()
    path, twin_path = absolute("a.mp4", twin)
    Path("pairs.csv").write_text(f"video,start,end,twin,twin_start,twin_end,group\n{path},0,5,{twin_path},0,5,0\n")
    Path("archive/a.mp4").rename("archive/b.mp4")
    update_outputs()
    kept = table("out", duplicates="pairs.csv", where="not is_duplicate")
    assert [row.path for row in kept] == absolute("b.mp4" if twin == "a.mp4" else twin)


def test_exports_list_a_renamed_video_once():
    make_video("archive/a.mp4", 0)
    for name in ("b.mp4", "c.mp4"):
        next(Path("archive").iterdir()).rename(f"archive/{name}")
        list(extract("archive", "shots", output="out", format="save_numpy"))
        list(convert("out", "csv", "lists"))
    rows = list(csv.DictReader(Path("lists/shots.csv").read_text().splitlines()))
    assert sorted({row["path"] for row in rows}) == absolute("c.mp4")
    assert sum(float(row["end_seconds"]) - float(row["start_seconds"]) for row in rows) == pytest.approx(SECONDS)
