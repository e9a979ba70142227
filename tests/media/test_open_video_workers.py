"""A reader survives pickling and forks, and so does the manual's `Dataset`."""

import pickle
import re
import subprocess
import sys
from pathlib import Path

import numpy as np
import pytest

from support.media.archives import write_archive
from support.media.media_files import tones, write_audio, write_video
from support.media.numbered_frames import numbered, read_index
from video_features import MediaError, open_video

MANUAL = Path(__file__).parents[2] / "docs" / "python.md"
needs_fork = pytest.mark.skipif(sys.platform != "linux", reason="forking is safe only on Linux")

FORKS = """
import gc, os, signal, sys
from contextlib import suppress
from video_features import MediaError, open_video

def read(video):
    return [frame.tobytes() for frame in video], video.get_audio(8000).tobytes()

gc.disable()  # leave all garbage to the children
with open_video("a.mp4", colors="bt601") as video:
    expected = read(video)
read(open_video("a.mp4"))  # never closed
next(iter(open_video("a.mp4")))
with suppress(MediaError), open_video("half.mkv") as video:
    read(video)

readers = [open_video(source, colors="bt601") for source in ("a.mp4", "a.mp4", open("a.mp4", "rb").read())]
iteration = iter(readers[0])
next(iteration)
for worker in range(2):
    if os.fork() == 0:
        signal.alarm(60)
        for video in readers:
            assert read(video) == expected
            video.close()
        del readers, video, iteration
        gc.collect()
        sys.exit()
    assert os.wait()[1] == 0
assert [frame.tobytes() for frame in iteration] == expected[0][1:]
assert all(read(video) == expected for video in readers)
"""
LOADERS = """
import torch
from clips import Clips, DataLoader

def read_two_epochs(**options):
    loader = DataLoader(Clips(["a.mp4", "a.mp4"]), batch_size=2, **options)
    return [*loader, *loader]

if __name__ == "__main__":
    expected = read_two_epochs()
    assert [(frames.shape, audio.shape) for frames, audio in expected] == [((2, 8, 32, 64, 3), (2, 32_000))] * 4
    forked = read_two_epochs(num_workers=2, multiprocessing_context="fork", timeout=120)
    spawned = read_two_epochs(num_workers=1, multiprocessing_context="spawn", timeout=120, persistent_workers=True)
    torch.testing.assert_close([forked, spawned], [expected, expected], rtol=0, atol=0)
"""


@pytest.fixture
def path(tmp_path):
    return write_audio(tmp_path / "a.mp4", tones(4), codec="aac", pictures=numbered(100))


def run_script(folder, script):
    (folder / "script.py").write_text(script)
    done = subprocess.run([sys.executable, "script.py"], cwd=folder, capture_output=True, text=True, check=False)
    assert done.returncode == 0 and "Traceback" not in done.stderr, done.stderr


def test_pickled_reader_opens_its_source_again(path, tmp_path, monkeypatch):
    member = write_archive(tmp_path / "a.tar.gz", {"a.mp4": path.read_bytes()}) / "a.mp4"
    for source in ("a.mp4", member, path.read_bytes(), np.stack(numbered(100)), iter(numbered(100))):
        monkeypatch.chdir(tmp_path)
        with open_video(source, source_fps=25, start_seconds=1) as video:
            next(iter(video))
            pickled = pickle.dumps(video)
        monkeypatch.chdir(tmp_path.parent)
        with pickle.loads(pickled) as video:
            assert [read_index(frame)[0] for frame in video.get_frames_at([60, 2])] == [85, 27]


def test_pickled_reader_keeps_the_frame_rate_of_raw_mjpeg(tmp_path):
    path = write_video(tmp_path / "a.mjpeg", numbered(10), codec="mjpeg", pix_fmt="yuvj420p")
    with open_video(path, source_fps=5) as video, pickle.loads(pickle.dumps(video)) as reopened:
        assert reopened.duration_seconds == 2


def test_pickled_reader_refuses_a_changed_file(path):
    with open_video(path) as video:
        pickled = pickle.dumps(video)
    write_audio(path, tones(1), codec="aac")
    with pickle.loads(pickled) as video, pytest.raises(MediaError, match="has changed"):
        video.get_audio(8000)


@pytest.mark.long
@pytest.mark.slow
@needs_fork
def test_forked_processes_read_and_free_inherited_readers(path, tmp_path):
    content = write_audio(tmp_path / "a.mkv", tones(4), pictures=numbered(100)).read_bytes()
    (tmp_path / "half.mkv").write_bytes(content[: len(content) // 2])
    run_script(tmp_path, FORKS)


@pytest.mark.long
@pytest.mark.slow
@needs_fork
def test_dataset_of_the_manual_gives_equal_batches_in_any_worker(path, tmp_path):
    blocks = re.findall(r"```python\n(.*?)```", MANUAL.read_text(encoding="utf-8"), flags=re.DOTALL)
    (tmp_path / "clips.py").write_text(next(block for block in blocks if "class Clips(" in block))
    run_script(tmp_path, LOADERS)
