"""After `extractor.extract` has failed, the caller may change or free the model."""

import threading

import pytest

from support.media.numbered_frames import numbered
from video_features import load
from video_features.extraction.inference import batching
from video_features.extraction.inference.backlog import Backlog
from video_features.runtimes import thread_pools

TIMEOUT_SECONDS = 20


@pytest.mark.usefixtures("installed_families")
def test_no_pass_is_running_once_the_error_is_raised(monkeypatch):
    monkeypatch.setattr(thread_pools, "plan_concurrency", lambda *_, **__: (2, 1))
    monkeypatch.setattr(thread_pools, "_pools", None)
    extractor = load("colour", device="cpu", batch_size=1)
    extractor.extract(numbered(4), source_fps=4)
    second_has_started, is_caller_waiting, second_has_ended = (threading.Event() for _ in range(3))
    wait_until_empty = Backlog.wait_until_empty

    def report_waiting(backlog):
        is_caller_waiting.set()
        wait_until_empty(backlog)

    def fail_all_passes(stream, model, size, shape, parts):
        """The pass of frame 0 fails while that of frame 1 runs, which continues until the caller waits for it."""
        frame = parts[0].chunk.times.get_start(0) * 4
        if frame == 0:
            second_has_started.wait(TIMEOUT_SECONDS)
        elif frame == 1:
            second_has_started.set()
            is_caller_waiting.wait(TIMEOUT_SECONDS)
            second_has_ended.set()
        raise ValueError("a fault of the model")

    monkeypatch.setattr(Backlog, "wait_until_empty", report_waiting)
    monkeypatch.setattr(batching, "compute_embeddings", fail_all_passes)
    with pytest.raises(Exception, match="a fault of the model"):
        extractor.extract(numbered(4), source_fps=4)
    assert second_has_ended.is_set()
