"""`classify` on the clips of `cut`: clips of one source share a fold, and metadata.csv labels them."""

import csv
from collections import defaultdict
from pathlib import Path

import numpy as np
import pytest

from support.media.media_files import write_video
from support.running import extract_colour
from support.warning_lists import assert_warnings
from video_features import Classification, classify, cut

SOURCES = ["a", "b", "c", "d"]
LABELS = dict(zip(SOURCES, "xyxy", strict=True))


@pytest.fixture(autouse=True)
def sources(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, installed_families: None) -> None:
    monkeypatch.chdir(tmp_path)
    for number, name in enumerate(SOURCES):
        Path("videos", name).mkdir(parents=True)
        frames = [np.full((16, 16, 3), 50 * number + level, np.uint8) for level in range(30)]
        write_video(Path("videos", name, "video.mp4"), frames)


def cut_thirds(output: str, names: list[str] = SOURCES, thirds: tuple[int, ...] = (0, 1, 2)) -> None:
    lines = ["path,start,end,id,label"]
    for name in names:
        lines += [f"videos/{name}/video.mp4,{0.4 * k:.1f},{0.4 * k + 0.4:.1f},{name}{k},{LABELS[name]}" for k in thirds]
    Path("ranges.csv").write_text("\n".join(lines))
    cut("ranges.csv", output=output, preset="ultrafast")
    extract_colour(output)


def count_folds_by_source(result: Classification) -> dict[str, int]:
    folds = defaultdict(set)
    for row in result.predictions:
        folds[Path(row.path).stem[:-1]].add(row.columns["fold"])
    return {name: len(numbers) for name, numbers in folds.items()}


@pytest.mark.parametrize("has_journal", [True, False])
def test_metadata_labels_the_clips_and_keeps_their_sources_together(has_journal: bool) -> None:
    cut_thirds("clips")
    if not has_journal:
        Path("clips/.cut.jsonl").unlink()
    result = classify("out", "clips/metadata.csv", predict="evaluated")
    expected = {f"{name}{third}": LABELS[name] for name in SOURCES for third in range(3)}
    assert {Path(row.path).stem: row.columns["true_label"] for row in result.predictions} == expected
    assert count_folds_by_source(result) == dict.fromkeys(SOURCES, 1)
    assert "come from 4 source videos" in repr(result) and "recording or subject" not in repr(result)
    assert_warnings(result.warnings)


@pytest.mark.parametrize("video_root", [None, "clips"])
def test_mapped_clips_do_not_get_the_times_of_their_sources(video_root: str | None) -> None:
    cut_thirds("clips")
    result = classify(
        "out", "clips/metadata.csv", column_map="path=file_name", video_root=video_root, predict="evaluated"
    )
    assert len(result.predictions) == 3 * len(SOURCES)
    assert count_folds_by_source(result) == dict.fromkeys(SOURCES, 1)
    assert_warnings(result.warnings)


def test_mapped_sources_keep_their_times() -> None:
    cut_thirds("clips")
    extract_colour("videos", recursive=True)
    result = classify("out", "clips/metadata.csv", column_map="path=path")
    assert result.classifier.per == "step" and len(result.folds) == 4


def test_moved_clips_keep_their_sources_together() -> None:
    cut_thirds("clips")
    Path("clips").rename("moved")
    result = classify("out", "moved/metadata.csv", predict="evaluated")
    assert count_folds_by_source(result) == dict.fromkeys(SOURCES, 1)


def test_sources_are_told_apart_by_content_across_folders() -> None:
    """Each folder calls its only source video.mp4."""
    folders = []
    for name in SOURCES:
        for third in (0, 1):
            folders.append(f"clips{name}{third}")
            cut_thirds(folders[-1], [name], (third,))
    result = classify("out", [f"{folder}/metadata.csv" for folder in folders], predict="evaluated")
    assert count_folds_by_source(result) == dict.fromkeys(SOURCES, 1)
    assert len(set(result.folds.values())) > 1


def test_other_metadata_joins_no_clips() -> None:
    cut_thirds("clips")
    Path("clips/.cut.jsonl").unlink()
    with Path("clips/metadata.csv").open() as file:
        lines = [f"{row['file_name']},{row['label']}" for row in csv.DictReader(file)]
    Path("clips/metadata.csv").write_text("\n".join(["file_name,label", *lines]))
    result = classify("out", "clips/metadata.csv", video_root="clips", predict="evaluated")
    assert max(count_folds_by_source(result).values()) > 1


def test_metadata_labels_the_sources_if_only_those_have_features() -> None:
    cut_thirds("clips")
    extract_colour("videos", "whole", recursive=True)
    result = classify("whole", "clips/metadata.csv")
    assert result.classifier.per == "step" and len(result.folds) == 4


def test_held_out_clips_of_a_training_source_are_counted() -> None:
    cut_thirds("train", SOURCES[:2], (0, 1))
    cut_thirds("test", SOURCES[1:], (2,))
    result = classify("out", "train/metadata.csv", test_labels="test/metadata.csv")
    assert_warnings(result.warnings, "1 of the 3 held-out videos")
