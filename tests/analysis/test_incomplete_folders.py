"""Every command that reads features reports failed videos, and embeddings that are not comparable."""

import re
from pathlib import Path

import numpy as np
import pytest

from support.media.media_files import write_video
from support.outputs.viewer_run import write_features
from support.running import extract_colour
from support.warning_lists import get_warnings
from video_features import (
    VideoFeaturesError,
    classify,
    compare,
    convert,
    find_duplicates,
    iter_features,
    push,
    search,
    stack_features,
    table,
)

READERS = {
    "classify": lambda: classify("out", "data"),
    "search": lambda: search("out", like="a/0.mp4"),
    "search per video": lambda: search("out", like="a/0.mp4", per="video"),
    "duplicates": lambda: find_duplicates("out", 0.99, with_flat=True),
    "stack_features": lambda: stack_features("out"),
    "table": lambda: table("out"),
    "compare": lambda: compare("out", metrics=["consistency"]),
    "iter_features": lambda: list(iter_features("out")),
    "convert": lambda: list(convert("out", "npy", "copy")),
    "push": lambda: push("out", "hf://datasets/me/videos", dry_run=True),
}
VIDEOS = [Path("data", label, f"{number}.mp4") for number, label in enumerate("aabb")]


@pytest.fixture(autouse=True)
def here(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    for video in VIDEOS:
        video.parent.mkdir(parents=True, exist_ok=True)


def test_every_reader_counts_failed_videos_until_they_succeed(installed_families, caplog):
    def write(path, number):
        write_video(path, [np.full((48, 64, 3), (30 * number, 9, 200), np.uint8)] * 3)

    def list_readers_that_warn():
        for name, read in READERS.items():
            caplog.clear()
            read()
            if any(re.search("3 (labeled )?videos", warning) for warning in get_warnings(caplog)):
                yield name

    damaged = [Path(f"data/b/{number}.mp4") for number in (4, 5, 6)]
    for number, path in enumerate(VIDEOS):
        write(path, number)
    for path in damaged:
        path.write_bytes(b"not a video")
    extract_colour("data", recursive=True)
    assert list(list_readers_that_warn()) == list(READERS)
    for path in damaged:
        write(path, int(path.stem))
    extract_colour("data", recursive=True)
    assert list(list_readers_that_warn()) == []


def test_protocol_of_compare_names_failed_videos(installed_families):
    for number, video in enumerate(VIDEOS):
        write_video(video, [np.full((48, 64, 3), (30 * number, 9, 200), np.uint8)] * 3)
    extract_colour("data", recursive=True)
    assert "Left out" not in compare("out", metrics="consistency").protocol
    Path("data/a/broken.mp4").write_text("no video")
    extract_colour("data", recursive=True)
    line = "Left out: 1 {} video without embeddings (broken.mp4)."
    assert line.format("generated") in compare("out", metrics="consistency", output="real.npz").protocol
    assert line.format("reference") in compare("real.npz", "out", metrics="fd").protocol


@pytest.mark.parametrize("reader", ["classify", "search", "duplicates", "stack_features", "compare"])
@pytest.mark.parametrize(
    ("setting", "values"),
    [
        ("model_kwargs", [{"global_pool": "avg"}, {"global_pool": "max"}]),
        ("weights_key", ["teacher", "student"]),
        ("layer", [4, 8]),
        ("configuration", ["1f3a", "9c2e"]),  # the digest of a model's code
    ],
)
def test_two_embedding_spaces_are_never_mixed(reader, setting, values):
    for number, video in enumerate(VIDEOS):
        vectors = np.eye(4, dtype=np.float32)[[number] * 2]
        settings, weights = {setting: values[number % 2]}, {"net": {"sha256": "0" * 64}}
        write_features(Path("out"), video.resolve(), "net", vectors, weights=weights, settings=settings)
    with pytest.raises(VideoFeaturesError, match=setting):
        READERS[reader]()


def test_search_names_the_folder_of_each_embedding_space():
    for video, pool in zip(VIDEOS, ["avg", "max"], strict=False):
        settings = {"model_kwargs": {"global_pool": pool}}
        write_features(Path("out", pool), video.resolve(), "net", np.ones((2, 4), np.float32), settings=settings)
    with pytest.raises(VideoFeaturesError, match=r"global_pool.*search one of \S*avg\S* or \S*max"):
        READERS["search"]()
    assert len(search("out/avg", like="a/0.mp4")) == 1
