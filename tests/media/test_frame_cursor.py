"""Reads with ascending indices decode each frame about once, and any order of reads gives the same frames."""

import os
import pickle
import random
import subprocess
import sys

import av
import numpy as np
import pytest

from support.media.media_files import write_video
from support.media.numbered_frames import numbered, read_index
from video_features import MediaError, open_video
from video_features.media.containers.file_track import FileTrack
from video_features.media.seeking import frame_locator
from video_features.media.seeking.sparse_decoding import _SparseReader

COUNT = 250
CODECS = {"a.mp4": "libx264", "a.ts": "libx264", "a.avi": "mpeg4", "a.webm": "libvpx"}  # VP8 allows no skipping
NO_SCENE_CUTS = {"libx264": {"sc_threshold": "0"}, "mpeg4": {"sc_threshold": "1000000000"}}


def write(path, gop=100):
    with av.open(str(path), "w") as container:
        codec = CODECS[path.name]
        options = {"g": str(gop), "keyint_min": str(gop), **NO_SCENE_CUTS.get(codec, {})}
        stream = container.add_stream(codec, rate=25, width=64, height=32, options=options)
        for rgb in numbered(COUNT):
            container.mux(stream.encode(av.VideoFrame.from_ndarray(rgb, format="rgb24")))
        container.mux(stream.encode())
    return path


def read_number(video, index):
    return read_index(video.get_frames_at([index])[0]).item()


@pytest.fixture
def decoded(monkeypatch):
    """Has one item for each frame that FFmpeg has returned, in any pass."""
    found = []

    def record(decode):
        def spy(*arguments):
            for frame in decode(*arguments):
                found.append(None)
                yield frame

        return spy

    monkeypatch.setattr(FileTrack, "_decode_packet", record(FileTrack._decode_packet))
    monkeypatch.setattr(_SparseReader, "_decode", record(_SparseReader._decode))
    return found


@pytest.mark.parametrize("step", [1, 7])
@pytest.mark.parametrize("name", CODECS)
def test_ascending_reads_decode_each_frame_about_once(name, step, tmp_path, decoded, monkeypatch):
    monkeypatch.setattr(frame_locator, "MIN_PLANNED_FRAMES", 64)
    path = write(tmp_path / name)
    for source in (path, path.read_bytes()):
        with open_video(source) as video:
            indices = range(0, len(video), step)
            decoded.clear()
            assert [read_number(video, index) for index in indices] == list(indices)
        assert len(decoded) < 1.2 * COUNT


def test_far_jump_skips_the_frames_in_between(tmp_path, decoded):
    with open_video(write(tmp_path / "a.avi", gop=10)) as video:
        assert [read_number(video, index) for index in (0, 1, 2, 240)] == [0, 1, 2, 240]
    assert len(decoded) < 20


@pytest.mark.parametrize("name", ["a.mp4", "a.webm"])
def test_reads_in_any_order_and_during_an_iteration(name, tmp_path):
    rng = random.Random(0)
    with open_video(write(tmp_path / name, gop=20).read_bytes()) as video:
        index = 0
        for number, frame in zip(range(40), video, strict=False):
            index = (index + rng.choice([0, 1, 1, 5, 30, -3, 100])) % COUNT
            assert (read_number(video, index), read_index(frame).item()) == (index, number)


def test_changing_a_result_does_not_change_the_next(tmp_path):
    with open_video(write_video(tmp_path / "a.mp4", numbered(10))) as video:
        video.get_frames_at([2])
        first = video.get_frames_at([3])
        expected = first.copy()
        first[:] = 0
        np.testing.assert_array_equal(video.get_frames_at([3]), expected)


def test_read_after_a_refused_read(tmp_path):
    with open_video(write(tmp_path / "a.mp4"), memory_limit="1MB") as video:
        assert read_number(video, 0) == 0
        with pytest.raises(MediaError, match="memory limit"):
            video.get_frames_at([20] * 200)
        assert read_number(video, 10) == 10


def test_pickled_reader_starts_its_own_pass(tmp_path):
    with open_video(write(tmp_path / "a.mp4")) as video:
        assert [read_number(video, index) for index in (0, 1)] == [0, 1]
        with pickle.loads(pickle.dumps(video)) as copy:
            assert [read_number(copy, 2), read_number(video, 2)] == [2, 2]


@pytest.mark.skipif(sys.platform != "linux", reason="forking is safe only on Linux")
@pytest.mark.filterwarnings("ignore:.*fork:DeprecationWarning")
def test_forked_worker_starts_its_own_pass(tmp_path, decoded):
    with open_video(write(tmp_path / "a.ts")) as video:
        assert [read_number(video, index) for index in (0, 1, 2)] == [0, 1, 2]
        child = os.fork()
        if child == 0:
            is_right = False
            try:
                numbers = [read_number(video, index) for index in range(3, COUNT)]
                is_right = numbers == list(range(3, COUNT)) and len(decoded) < 1.5 * COUNT
                video.close()
            finally:
                os._exit(0 if is_right else 1)
        assert os.waitpid(child, 0)[1] == 0
        assert read_number(video, 3) == 3


def test_reader_that_outlives_the_modules_exits_quietly(tmp_path):
    program = (
        "import os, sys, video_features as vf\n"
        "video = vf.open_video(sys.argv[1])\n"
        "video.get_frames_at([1]), video.get_frames_at([2])\n"
        "os.kept = vf, video  # freed only while the interpreter clears this module\n"
    )
    done = subprocess.run([sys.executable, "-c", program, write(tmp_path / "a.mp4")], capture_output=True, text=True)
    assert (done.returncode, done.stderr) == (0, "")
