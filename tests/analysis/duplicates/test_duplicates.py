"""Duplicate detection on given embeddings: each letter stands for a unit vector that lasts one second."""

import io
import shutil
from dataclasses import astuple
from pathlib import Path
from typing import Any

import numpy as np
import pytest
from click.testing import CliRunner

from plugins.colour import change_stream
from support.media.media_files import tones, write_audio, write_video
from support.mocks.s3_server import s3
from support.outputs.viewer_run import write_features
from support.platforms import native, portable
from video_features import OutputError, SettingsError, Video, convert, extract, find_duplicates, read_list
from video_features.analysis.duplicates.neighbor_search import NeighborSearch
from video_features.cli.main import cli
from video_features.storage import open_storage
from video_features.storage.paths.locations import parse_location

__all__ = ["s3"]


@pytest.fixture(autouse=True)
def here(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


def write(name: str, embeddings: Any, **more: Any) -> None:
    if isinstance(embeddings, str):
        embeddings = np.eye(128)[list(embeddings.encode())]
    values = np.array(embeddings, np.float32)
    write_features(Path("out"), Path(f"/videos/{name}.mp4"), "net", values, **{"seconds": len(embeddings), **more})


def find_originals(threshold: float = 0.9, **options: Any) -> dict[str, str]:
    return {
        Path(pair.path).stem: Path(pair.match_path).stem for pair in find_duplicates("out", threshold, **options).pairs
    }


CASES = {
    "a copy": ("abcde abcde vwxyz", {1: 0}),
    "a part": ("cde abcdefg", {0: 1}),
    "faster": ("abcdefgh aceg", {1: 0}),
    "slower": ("abcd aabbccdd", {0: 1}),
    "another order": ("abcdef fedcba", {}),
    "a shared intro": ("ABCabc ABCxyz", {}),
    "many with one intro": (" ".join(f"ABC{2 * body}" for body in "abcdefghijklj"), {12: 9}),
    "a chain": ("abcdefg defgh efghi", {1: 0}),
    "one row": ("a b a", {2: 0}),
    "one video": ("aaa", {}),
    "a still of a shorter video": ("aaaaaa abc", {}),
}


@pytest.mark.parametrize("case", CASES)
def test_copies_and_excerpts_are_duplicates(case: str) -> None:
    videos, expected = CASES[case]
    for number, embeddings in enumerate(videos.split()):
        write(f"{number:02}", embeddings)
    assert {int(video): int(original) for video, original in find_originals().items()} == expected


@pytest.mark.parametrize(("ends", "expected"), [([1, 2, 3, 60], {}), ([19, 38, 57, 60], {"intro": "film"})])
def test_blank_share_of_uneven_steps_is_measured_in_time(ends: list[int], expected: dict[str, str]) -> None:
    write("film", "abcdefgh", seconds=80, settings={"min_change": 0.04})
    write("intro", [*np.eye(128)[list(b"abc")], np.zeros(128)], seconds=60, settings={"min_change": 0.04})
    np.save("out/net/intro_timestamps_ms.npy", 1000.0 * np.array([0, *ends[:-1]]))
    np.save("out/net/intro_end_timestamps_ms.npy", 1000.0 * np.array(ends))
    assert find_originals() == expected


def test_higher_resolution_is_kept_at_equal_duration() -> None:
    write("a", "aabbcc", seconds=3.04, width=320, height=240)
    write("b", "abc", width=640, height=480)
    assert find_originals(1) == {"a": "b"}


def test_share_is_weighted_by_duration() -> None:
    write("a", "ABCDxxxxxxx")
    write("b", "ABCDy")
    np.save("out/net/b_end_timestamps_ms.npy", [1000.0, 2000, 3000, 4000, 10_000])
    assert (find_originals(), find_originals(share=0.4)) == ({}, {"b": "a"})


def test_identical_vectors_are_not_compared_pairwise() -> None:
    clusters, rows = NeighborSearch(np.full((40_000, 4), 0.5, np.float32)), np.arange(40_000)
    assert (clusters.nearest(rows, rows)[1][1:] == 1).all() and clusters.products < len(rows) ** 2 / 100


@pytest.mark.slow
def test_one_of_many_static_videos_is_kept() -> None:
    for number, row in enumerate(np.random.default_rng(0).normal(1, 0.05, (500, 64))):
        write(f"{number:03}", [row] * 100)
    found = find_duplicates("out", 0.9)
    assert (len(found.keep), len(found.pairs)) == (1, 499) and found.products < found.rows**2 / 200


def extract_statuses(videos: Any) -> list[str]:
    return [outcome.status for outcome in extract(videos, "colour", output="out", format="save_numpy")]


@pytest.fixture
def films(monkeypatch: pytest.MonkeyPatch) -> None:
    """Two films that are black but for their last frames, and one that is all black. The embedding is a pixel row."""
    change_stream(monkeypatch, embedding_shape=(64,), preprocess=lambda rgb: rgb[0, :64, 1].astype(np.float32) - 100)
    Path("films").mkdir()
    for name, white in {"a": slice(32), "b": slice(32, 64), "black": slice(0)}.items():
        frames = np.zeros((25, 48, 64, 3), np.uint8)
        frames[22:, :, white] = 255
        write_video(Path(f"films/{name}.mp4"), list(frames))


def test_black_frames_are_ignored_without_the_video_files(films: None) -> None:
    extract_statuses("films")
    shutil.rmtree("films")
    found = find_duplicates("out", 0.9)
    assert (found.pairs, found.flat_rows) == ((), 22 + 22 + 25) and "so kept: 1 video, such as black" in found.warnings[
        0
    ]
    assert len(find_originals(with_flat=True)) == 2


def test_silence_is_ignored(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("video_features.models.registry._modules", lambda: {"loudness": "plugins.loudness"})
    monkeypatch.setattr(
        "plugins.loudness.Loudness.transform", lambda self, samples: np.float32([np.abs(samples).max() - 0.01])
    )
    write_audio(Path("a.wav"), 0 * tones(1))
    write_audio(Path("b.wav"), tones(2))
    list(extract(["a.wav", "b.wav"], "loudness", output="out", format="save_numpy"))
    assert find_duplicates("out").flat_rows == 10


def test_black_clips_are_ignored(films: None, small_r21d: Path) -> None:
    list(extract("films/black.mp4", "r21d", weights=small_r21d, output="out", format="save_numpy"))
    assert find_duplicates("out").flat_rows == 1


def test_keep_list_resolves_to_the_same_outputs(films: None) -> None:
    shutil.copy("films/a.mp4", "films/copy.mp4")
    parts = [Video("films/a.mp4", start_seconds=0.2), Video("films/copy.mp4", start_seconds=0.8)]
    extract_statuses([*parts, Video("films/b.mp4", id="own"), "films/black.mp4"])
    (pair,) = find_duplicates("out", 0.9, output="lists").pairs
    kept = read_list("lists/keep.csv")
    assert (pair.start_seconds, pair.end_seconds, kept[0].start_seconds) == (0.88, 1, 0.2)
    assert extract_statuses(kept) == ["skipped"] * 3


def test_command_shows_samples_without_a_threshold() -> None:
    write("a", [[0, 0, 1], [1, 0, 0]])
    write("b", [[0.96, 0.28, 0]])
    shown = " ".join(CliRunner().invoke(cli, ["duplicates", "out", "--with-flat"]).stdout.split())
    assert "0.97 0 0.95 1 0.960 videos/b.mp4 0.0–1.0 s videos/a.mp4 1.0–2.0 s 0.9 1 0.85" in portable(shown)
    assert shown.endswith("duplicates out --with-flat --threshold COSINE") and not Path("out/duplicates").exists()
    assert CliRunner().invoke(cli, ["duplicates", "out", "--threshold", "0.95"]).exit_code == 0
    header, row = Path("out/duplicates/pairs.csv").read_text().splitlines()
    assert header == "video,start,end,twin,twin_start,twin_end,similarity,group,digest,twin_digest,folder,twin_folder"
    assert row.startswith(native("/videos/b.mp4,0.0,1.0,/videos/a.mp4,1.0,2.0,0.96,0,"))
    assert [video.path for video in read_list("out/duplicates/keep.csv")] == [native("/videos/a.mp4")]
    assert "recognizing them needs the model" in find_duplicates("out").warnings[0]


@pytest.mark.sample(quick=1, ci=1)
@pytest.mark.parametrize("place", ["disk", pytest.param("store", marks=pytest.mark.slow)])
def test_parquet_report_inside_a_dataset_folder(place: str, request: pytest.FixtureRequest) -> None:
    parquet = pytest.importorskip("pyarrow.parquet")
    root = "packed" if place == "disk" else f"{request.getfixturevalue('s3')}/twice"
    write("a", "abcde")
    write("b", "cd")
    list(convert("out", "parquet", root))
    assert CliRunner().invoke(cli, ["duplicates", root, "--threshold", "0.9", "--format", "parquet"]).exit_code == 0
    (row,) = parquet.read_table(
        io.BytesIO(open_storage(parse_location(root)).read("duplicates/pairs.parquet"))
    ).to_pylist()
    (pair,) = find_duplicates(root, 0.9).pairs  # the table is not taken for features
    cells = tuple(row.values())[:8]
    assert cells == astuple(pair) == (native("/videos/b.mp4"), 0, 2, native("/videos/a.mp4"), 2, 4, 1, 0)


@pytest.mark.parametrize(
    ("options", "words"),
    [
        ({"threshold": 95}, "threshold must be a number from 0 to 1, got 95"),
        ({"share": float("nan")}, "share must be"),
        ({"format": "xlsx"}, "unknown format"),
        ({"output": "lists"}, "needs a threshold"),
        ({}, "a and b differ in their weights of net"),
    ],
)
def test_invalid_input_is_rejected(options: dict[str, Any], words: str) -> None:
    for name in "ab":
        write(name, "abc", weights={"net": {"sha256": name * 64}})
    with pytest.raises(SettingsError if options else OutputError, match=words):
        find_duplicates("out", **options)


def test_mostly_blank_or_unextracted_videos_are_kept() -> None:
    embeddings, black = np.eye(128), np.zeros((15, 128))
    write("film", embeddings[:20])
    write("cut", [*embeddings[:17], *black])
    write("podcast", [*embeddings[:2], *black])
    write("annotated", embeddings[:2], seconds=10, segments=[[0, 2]])
    assert find_originals() == {"cut": "film"}


def test_existing_file_is_kept_and_long_copy_matches_end_to_end() -> None:
    embeddings, there = np.random.default_rng(0).standard_normal((600, 64)), Path("renamed.mp4").absolute()
    there.touch()
    write("gone", embeddings, width=640, height=480)
    write_features(Path("out"), there, "net", embeddings, seconds=600)
    (pair,) = find_duplicates("out", 0.9).pairs
    assert (pair.match_path, pair.start_seconds, pair.end_seconds) == (str(there), 0, 600)


def test_videos_without_features_are_counted(films: None) -> None:
    assert extract_statuses([Video("films/a.mp4", 0, 0.1), Video("films/a.mp4", 90, 99), "films/b.mp4"]) == [
        "done",
        "failed",
        "done",
    ]
    Path("out/colour/b_colour.npy").unlink()
    assert "not in the keep list: 2 videos" in find_duplicates("out", 0.9).warnings[-1]
