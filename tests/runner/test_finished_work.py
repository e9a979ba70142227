"""Progress counts what the model has computed, and not what the decoder has read ahead."""

import threading

import numpy as np
import pytest
from torch import nn

from support.media.media_files import write_video
from video_features import extract
from video_features.models.base import VideoModel
from video_features.runner.progress import ProgressObserver
from video_features.runtimes.model_runner import ModelRunner

WAIT_SECONDS = 300  # only reached if the expected progress is never reported


@pytest.fixture
def video(tmp_path):
    """Three seconds."""
    return write_video(tmp_path / "a.mp4", [np.zeros((16, 16, 3), np.uint8)] * 75)


def run_in_lockstep(monkeypatch, permits, video, model, **settings):
    """Return the distinct seconds that are reported. After decoding, each new report permits one more computation."""
    reported = []
    is_decoded = threading.Event()

    def record(self, worker, task, seconds, length):
        assert length == 3
        reported.append(round(seconds, 6))
        if is_decoded.is_set():
            permits.release()

    monkeypatch.setattr("video_features.runner.engines.worker_loop.PROGRESS_INTERVAL_SECONDS", -1)
    monkeypatch.setattr(ProgressObserver, "progress", record)
    monkeypatch.setattr(ProgressObserver, "idle", lambda self, worker: is_decoded.set())
    assert extract(video, model, device="cpu", **settings).run().done == 1
    return [seconds for seconds in dict.fromkeys(reported) if seconds < 3]


@pytest.mark.slow
def test_clips_count_when_they_are_computed(video, monkeypatch):
    permits = threading.Semaphore(0)
    call = ModelRunner.__call__

    def call_when_permitted(*arguments):
        assert permits.acquire(timeout=WAIT_SECONDS)
        return call(*arguments)

    monkeypatch.setattr(ModelRunner, "__call__", call_when_permitted)
    model = nn.Sequential(nn.AdaptiveAvgPool3d(1), nn.Flatten())
    settings = {"stack_size": 37, "step_size": 37, "batch_size": 1}
    assert run_in_lockstep(monkeypatch, permits, video, model, **settings) == [0, 1.5]  # of two clips


def test_frames_that_a_video_model_has_only_read_do_not_count(video, monkeypatch):
    permits = threading.Semaphore(0)
    monkeypatch.setattr(Brightness, "wait", lambda self: permits.acquire(timeout=WAIT_SECONDS))
    assert run_in_lockstep(monkeypatch, permits, video, Brightness) == [0]


class Brightness(VideoModel):
    name = "brightness"
    read_ahead = True

    def read(self, video):
        return np.stack(list(video))

    def compute(self, model, frames):
        self.wait()
        return np.array([frames.mean()])

    def wait(self):
        pass
