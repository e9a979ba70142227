"""`SavedOutput.digest` differs if and only if a video must be uploaded to a database again."""

import hashlib
import json
import os
import shutil
import tempfile
from pathlib import Path

import numpy as np
import pytest
import torch
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from support.media.media_files import gray_frames, write_video
from support.running import extract_all
from video_features import Video, open_index
from video_features.models.base import VideoModel

FORMATS = ["numpy", "pickle", "pt", "parquet", "lance", "webdataset", "hdf5", "safetensors"]
HARMLESS = ["rerun", "touch", "rename", "copy folder", "move folder", "add video"]
HARMFUL = ["content", "range", "setting", "weights", "code"]


@pytest.fixture(autouse=True)
def in_empty_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def get_digests(folder="out"):
    return {video.name: video.all_outputs[0].digest for video in open_index(folder).videos}


class Brightness(torch.nn.Module):
    def __init__(self, gain):
        super().__init__()
        self.gain = torch.nn.Parameter(torch.tensor(float(gain)))

    def forward(self, frames):
        return frames.mean((2, 3)) * self.gain


class Archive:
    """One watched video, how it is extracted, and its output folder."""

    def __init__(self, format):
        self.format, self.output, self.video = format, Path("out"), Path("videos/a.mp4")
        self.end_seconds, self.fps, self.gain, self.scale = None, 25, 1, 1
        self.video.parent.mkdir()
        write_video(self.video, gray_frames(8))

    def change(self, kind, number):
        if kind == "touch":
            os.utime(self.video, (number, number))
        elif kind == "rename":
            self.video = self.video.rename(f"videos/a{number}.mp4")
        elif kind in ("copy folder", "move folder"):
            operation = shutil.move if kind == "move folder" else shutil.copytree
            self.output = Path(operation(self.output, f"out{number}"))
        elif kind == "add video":
            self.extract(write_video(Path(f"videos/other{number}.mp4"), gray_frames(2)))
        elif kind == "content":
            write_video(self.video, list(gray_frames(8 + number))[number:])
        elif kind == "range":
            self.end_seconds = 0.1 + number / 100
        elif kind == "setting":
            self.fps += 1
        elif kind == "weights":
            self.gain += 1
        elif kind == "code":
            self.scale += 1
        if kind in ("setting", "weights", "code"):  # a folder holds one kind of value
            shutil.rmtree(self.output)

    def extract(self, video):
        model = torch.nn.Sequential(Brightness(self.gain), *[torch.nn.ReLU() for _ in range(self.scale)])
        options = {"format": self.format, "fps": self.fps, "overwrite": True}
        (outcome,) = extract_all([video], model, self.output, **options)
        assert outcome.status in ("done", "skipped"), outcome.reason
        return outcome.features.name

    def update(self):
        name = self.extract(Video(self.video, end_seconds=self.end_seconds))
        return next(output.digest for output in open_index(self.output).outputs if output.name == name)


def check_changes(format, changes):
    os.chdir(tempfile.mkdtemp(dir=Path.cwd()))
    archive = Archive(format)
    digests = [archive.update()]
    for number, kind in enumerate(changes, 1):
        archive.change(kind, number)
        digest = archive.update()
        assert digest == digests[-1] if kind in HARMLESS else digest not in digests, kind
        digests.append(digest)
    os.chdir("..")


@pytest.mark.sample(quick=["numpy"], ci=["numpy", "parquet"])
@pytest.mark.parametrize("format", FORMATS)
def test_each_kind_of_change(format):
    if format == "hdf5":
        pytest.importorskip("h5py")
    check_changes(format, [*HARMLESS, *HARMFUL, "rename"])


@pytest.mark.long
@pytest.mark.slow
@settings(max_examples=8, deadline=None, suppress_health_check=[HealthCheck.function_scoped_fixture])
@given(st.sampled_from(["numpy", "pt", "parquet", "lance"]), st.lists(st.sampled_from(HARMLESS + HARMFUL), max_size=6))
def test_random_changes(format, changes):
    check_changes(format, changes)


def test_file_that_a_model_loads_itself():
    class Reader(VideoModel):
        name = "reader"

        def read(self, video):
            return len(video)

        def compute(self, model, count):
            return np.loadtxt("vector.txt")

    digests = set()
    for folder, text in ("one", "1 2"), ("two", "1 3"):
        Path("vector.txt").write_text(text)
        extract_all(write_video(Path("a.mp4"), gray_frames(2)), Reader, folder)
        digests.add(get_digests(folder)["a"])
    assert len(digests) == 2


def test_arrays_without_metadata():
    Path("out/r21d").mkdir(parents=True)
    np.save("out/r21d/a_r21d.npy", np.zeros((2, 512)))
    before = get_digests()
    assert get_digests() == before
    np.save("out/r21d/a_r21d.npy", np.zeros((3, 512)))
    assert get_digests()["a"] != before["a"]


def test_digest_is_frozen():
    """Users have stored digests. The expected value is `sha256sum` of the facts, as `output_digest.py` lists them."""
    facts = (
        '{"content": "abc", "feature": "r21d", "ranges": [null, null, null], "reading": [25.0, null, 0, 2, null], '
        '"runtime": {}, "settings": {"stack_size": 16}, "shapes": {"r21d": [2, 512]}, "versions": {"av": "18"}, '
        '"weights": {"r21d": "def"}}'
    )
    source = {
        "path": "/a.mp4",
        "size_bytes": 1,
        "modified_ns": 2,
        "fps": 25.0,
        "stream": 0,
        "reader": 2,
        "sha256": "abc",
    }
    metadata = {"feature": "r21d", "settings": {"stack_size": 16, "fps": None}, "versions": {"av": "18"}}
    metadata |= {"weights": {"r21d": {"sha256": "def"}}, "shapes": {"r21d": [2, 512]}, "source": source}
    arrays = {"r21d": np.zeros((2, 512)), "fps": 25, "timestamps_ms": [0, 1], "end_timestamps_ms": [1, 2]}
    Path("out").mkdir()
    Path("out/a_r21d.json").write_text(json.dumps(metadata | {"arrays": list(arrays)}))
    for key, array in arrays.items():
        np.save(f"out/a_{key}.npy", array)
    assert get_digests() == {"a": hashlib.sha256(facts.encode()).hexdigest()[:32]}
