"""A link keeps its own path, as in the Hub's cache, git-annex, DVC and hand-made splits."""

import json
import os
import shutil
from pathlib import Path
from typing import Any

import pytest
from PIL import Image

from plugins import colour
from support.platforms import portable
from support.running import extract_colour
from support.stress.changing_archive import encode, to_content
from video_features import extract, load_features, open_index, status
from video_features.analysis.classification.labels import read_labels


@pytest.fixture(autouse=True)
def embedded(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> list[int]:
    """The content of each frame that the model has seen."""
    contents: list[int] = []

    def preprocess(rgb: Any) -> Any:
        contents.append(to_content(rgb[0, 0]))
        return colour.mean_and_size(rgb)

    colour.change_stream(monkeypatch, preprocess=preprocess)
    monkeypatch.chdir(tmp_path)
    return contents


def link(path: str, target: str, content: int | None = None) -> None:
    """Link to a target, which is first written if it has a `content`."""
    if content is not None:
        Path(target).parent.mkdir(parents=True, exist_ok=True)
        Path(target).write_bytes(encode(content))
    Path(path).parent.mkdir(parents=True, exist_ok=True)
    Path(path).unlink(missing_ok=True)
    Path(path).symlink_to(os.path.relpath(target, Path(path).parent))


def extract_changes(paths: Any = "v", **settings: Any) -> list[tuple[str, str]]:
    outcomes = extract_colour(paths, **{"recursive": True, **settings})
    return [(outcome.status, outcome.change) for outcome in outcomes]


def listed() -> dict[str, int]:
    index = open_index("out")
    return {
        portable(os.path.relpath(video.path)): to_content(index.load(video, "colour").embeddings[0])
        for video in index.videos
    }


def record_targets() -> None:
    """Turn the sidecars into legacy ones, which have the path of a link's target."""
    for sidecar in Path("out").rglob("*_colour.json"):
        metadata = json.loads(sidecar.read_text())
        source = metadata["source"]
        source["path"] = os.path.realpath(source["path"])
        source["relative_path"] = Path(os.path.relpath(source["path"], sidecar.parent)).as_posix()
        sidecar.write_text(json.dumps(metadata))


def test_links_are_listed_found_and_pruned(embedded: list[int]) -> None:
    link("v/train/a.avi", "blobs/1f", 1)
    link("v/val/b.avi", "blobs/1f")
    link("v/val/c.avi", "v/.git/annex/objects/2e.avi", 2)
    extract_changes()
    assert listed() == {"v/train/a.avi": 1, "v/val/b.avi": 1, "v/val/c.avi": 2}
    assert to_content(load_features("out", video="v/.git/annex/objects/2e.avi").embeddings[0]) == 2
    assert extract_changes() == [("skipped", "")] * 3
    Path("v/val/b.avi").unlink()
    Path("v/val/c.avi").rename("v/train/c.avi")
    embedded.clear()
    extract_changes(prune=True)
    assert listed() == {"v/train/a.avi": 1, "v/train/c.avi": 2}
    assert not embedded


def test_link_with_another_target_has_changed() -> None:
    link("v/a.avi", "blobs/1f", 1)
    extract_changes()
    link("v/a.avi", "blobs/2e", 2)
    assert extract_changes(overwrite=True) == [("done", "changed")]
    assert listed() == {"v/a.avi": 2}


def test_outputs_follow_the_next_snapshot() -> None:
    link("snapshots/1/a.avi", "blobs/1f", 1)
    link("snapshots/2/a.avi", "blobs/1f")
    extract_changes("snapshots/1")
    assert extract_changes("snapshots/2") == [("skipped", "moved")]
    assert listed() == {"snapshots/2/a.avi": 1}


def test_linked_subfolder_keeps_its_path_and_a_linked_input_folder_does_not() -> None:
    link("raw/cats/a.avi", "blobs/1f", 1)
    link("v/cat", "raw/cats")
    link("shortcut", "v")
    extract_changes("shortcut")
    assert listed() == {"v/cat/a.avi": 1}
    assert extract_changes("v") == [("skipped", "")]
    assert [report.done for report in status("out")] == [1]


@pytest.mark.parametrize("store", ["blobs", "v/.git/annex"])
def test_legacy_outputs_get_the_path_of_their_link(store: str, embedded: list[int]) -> None:
    link("v/cat/a.avi", f"{store}/1f", 1)
    link("v/dog/b.avi", f"{store}/1f")
    link("v/dog/c.avi", f"{store}/2e", 2)
    extract_changes()
    record_targets()
    files = sorted(Path("out/colour").rglob("*.*"))
    assert to_content(load_features("out", video="v/dog/c.avi").embeddings[0]) == 2
    embedded.clear()
    assert extract_changes(prune=True) == [("skipped", "moved")] * 3
    assert listed() == {"v/cat/a.avi": 1, "v/dog/b.avi": 1, "v/dog/c.avi": 2}
    assert not embedded
    assert sorted(Path("out/colour").rglob("*.*")) == files


def test_legacy_output_and_a_new_one_are_one_video() -> None:
    link("v/a.avi", "blobs/1f", 1)
    extract_changes()
    record_targets()
    list(extract("v", "quality", output="out", recursive=True))
    (video,) = open_index("out").videos
    assert (portable(os.path.relpath(video.path)), sorted(video.outputs)) == ("v/a.avi", ["colour", "quality"])


def test_outputs_behind_a_broken_link_are_not_pruned() -> None:
    link("v/a.avi", "blobs/1f", 1)
    link("v/dropped.avi", "disk/2e", 2)
    link("disk/2024/b.avi", "blobs/3d", 3)
    link("v/2024", "disk/2024")
    extract_changes()
    shutil.rmtree("disk")
    extract_changes(prune=True)
    assert listed() == {"v/a.avi": 1, "v/dropped.avi": 2, "v/2024/b.avi": 3}


@pytest.mark.parametrize("extracted", ["v", "raw"])
def test_class_folders_of_links(extracted: str) -> None:
    link("v/cat/a.avi", "raw/1.avi", 1)
    link("v/dog/b.avi", "raw/2.avi", 2)
    extract_changes(extracted)
    index = open_index("out")
    labels = read_labels("v", index, label_column="label", group_column=None, video_root=None, source_fps=None)
    found = {to_content(index.load(video).embeddings[0]): ranges[0].label for video, ranges in labels.ranges.items()}
    assert found == {1: "cat", 2: "dog"}


@pytest.mark.parametrize("given", ["raw/1.avi", "v/a.avi", "w/b.avi", "shortcut/1.avi"])
@pytest.mark.parametrize("in_table", ["raw/1.avi", "v/a.avi", "shortcut/1.avi"])
def test_segment_table_may_have_any_path_to_a_video(in_table: str, given: str) -> None:
    link("v/a.avi", "raw/1.avi", 1)
    link("w/b.avi", "raw/1.avi")
    link("shortcut", "raw")
    Path("parts.csv").write_text(f"path,start_seconds,end_seconds\n{in_table},0,0.01\n")
    assert extract_changes(given, segments="parts.csv") == [("done", "new")]
    assert len(load_features("out")) == 1


def link_frames(path: str, target: str, red: int) -> None:
    Path(target).mkdir(parents=True)
    for number in range(2):
        Image.new("RGB", (16, 16), (red, 0, 0)).save(f"{target}/{number}.png")
    link(path, target)


def run_frames(*paths: str, **settings: Any) -> list[str]:
    return [status for status, _ in extract_changes(paths, **{"recursive": False, "source_fps": 5, **settings})]


def reds_by_name() -> dict[str, int]:
    index = open_index("out")
    return {video.name: round(index.load(video).embeddings[0, 0]) for video in index.videos}


@pytest.mark.parametrize("recursive", [False, True])
def test_linked_frames_keep_outputs_that_are_named_after_the_target(recursive: bool) -> None:
    link_frames("v/walk", "raw/clip1", 10)
    link_frames("v/jump", "raw/clip2", 20)
    run_frames("raw/clip1")  # gives the name and the path that legacy outputs of the link have
    assert run_frames("v", pattern="*/", recursive=recursive) == ["done", "skipped"]
    assert run_frames("v", pattern="*/", recursive=recursive, prune=True) == ["skipped", "skipped"]
    assert reds_by_name() == {"clip1": 10, "jump": 20}
    assert [(report.done, report.left) for report in status("out")] == [(2, 0)]


@pytest.mark.parametrize(
    ("runs", "first_name"),
    [(["a/frames b/frames"], "clip1"), (["a/frames", "b/frames"], "frames")],
)
def test_linked_frames_of_one_name_do_not_collide(runs: list[str], first_name: str) -> None:
    link_frames("a/frames", "raw/clip1", 10)
    link_frames("b/frames", "raw/clip2", 20)
    for paths in runs:
        assert set(run_frames(*paths.split())) == {"done"}
    assert run_frames("b/frames", "a/frames") + run_frames("b/frames") == ["skipped"] * 3
    assert reds_by_name() == {first_name: 10, "clip2": 20}
