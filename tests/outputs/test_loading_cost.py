"""`load_features` lists no folder for one more file or video, and still notices when the folder changes."""

import os
import shutil
from pathlib import Path
from unittest import mock

import numpy as np
import pytest

from support.media.media_files import write_video
from support.running import extract_all
from video_features import OutputError, load_features
from video_features.outputs.readers import recent_indexes
from video_features.outputs.readers.caching import catalog

pytestmark = pytest.mark.usefixtures("installed_families")

LEVELS = {"a": 40, "a_end_1": 80, "b": 120}


def extract_level(name, level, **settings):
    path = write_video(Path("videos", "day1", f"{name}.mp4"), [np.full((16, 16, 3), level, np.uint8)])
    extract_all([path], "colour", "out", **settings)


def load_level(*arguments, **keywords):
    return round(load_features(*arguments, **keywords).embeddings[0, 0] / 40) * 40


@pytest.fixture(autouse=True)
def folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(recent_indexes, "LARGE_LISTING", 3)
    monkeypatch.setattr(recent_indexes, "_recent", {})
    monkeypatch.setattr(catalog, "is_racy", lambda *arguments: False)
    Path("videos", "day1").mkdir(parents=True)


@pytest.fixture
def listed(monkeypatch):
    folders = []
    scandir = os.scandir

    def spy(path):
        folders.append(path)
        return scandir(path)

    monkeypatch.setattr(os, "scandir", spy)
    return folders


@pytest.mark.parametrize("ending", ["colour.npy", "colour.json", "timestamps_ms.npy", "end_timestamps_ms.npy"])
def test_file_is_loaded_without_a_listing(ending, listed):
    for name, level in LEVELS.items():
        extract_level(name, level)
    (model_folder,) = {path.parent for path in Path("out").rglob("*_colour.json")}
    listed.clear()
    assert {name: load_level(model_folder / f"{name}_{ending}") for name in LEVELS} == LEVELS
    assert listed == []


@pytest.mark.parametrize("format", ["npy", "parquet"])
def test_path_of_another_machine_is_found_without_a_listing_from_the_third_call_on(format, listed):
    for name, level in LEVELS.items():
        extract_level(name, level, format=format)
    for _ in range(2):
        load_features("out", video="/elsewhere/day1/a.mp4")
    listed.clear()
    assert {name: load_level("out", video=f"/elsewhere/day1/{name}.mp4") for name in LEVELS} == LEVELS
    assert listed == []


def test_new_replaced_and_removed_outputs_are_noticed():
    extract_level("a", 40)
    for _ in range(3):
        assert load_level("out", video="/elsewhere/day1/a.mp4") == 40
    extract_level("b", 80)
    assert load_level("out", video="/elsewhere/day1/b.mp4") == 80
    extract_level("a", 120, overwrite=True)
    assert load_level("out", video="/elsewhere/day1/a.mp4") == 120
    shutil.rmtree("out/colour")
    with pytest.raises(OutputError, match="its output was removed"):
        load_features("out", video="a")


def test_video_that_is_found_by_name_needs_no_new_index_after_a_change(listed):
    extract_level("a", 40)
    for _ in range(2):  # builds the index
        load_features("out", video="/elsewhere/day1/a.mp4")
    extract_level("b", 80)
    with mock.patch.object(recent_indexes, "list_outputs", wraps=recent_indexes.list_outputs) as indexing:
        assert load_level("out", video="videos/day1/b.mp4", feature="colour") == 80
    assert not indexing.called
    for _ in range(2):
        load_features("out", video="/elsewhere/day1/a.mp4")
    listed.clear()
    assert (load_level("out", video="/elsewhere/day1/b.mp4"), listed) == (80, [])
