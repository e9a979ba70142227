"""The setting `workers` on one machine, and the advice to raise it."""

import logging
from types import SimpleNamespace

import numpy as np
import pytest

from video_features import SettingsError, extract
from video_features.runner import worker_advice
from video_features.runner.engines.base import Observer
from video_features.runner.job import Job
from video_features.runner.request import Request

pytestmark = pytest.mark.usefixtures("installed_families")

FRAMES = np.zeros((1, 4, 4, 3), np.uint8)


@pytest.mark.parametrize(
    ("settings", "cause"), [({"workers": 1, "devices": "cuda:0,cuda:1"}, "workers=2"), ({"workers": 999}, "at most")]
)
def test_impossible_numbers_are_refused(settings, cause):
    with pytest.raises(SettingsError, match=cause):
        extract(FRAMES, "colour", source_fps=1, **settings)


@pytest.mark.parametrize(
    ("videos", "busy", "cores_used", "gigabytes", "expected"),
    [
        (100, 0.01, 1, 128, 16),  # a worker per core
        (100, 0.01, 4, 128, 4),
        (100, 0.2, 1, 128, 5),  # enough to occupy the model
        (100, 0.01, 1, 12, 3),
        (100, 0.01, 1, 6, None),
        (100, 0.01, 14, 128, None),
        (100, 0.8, 1, 128, None),
        (20, 0.01, 1, 128, None),  # nearly done
    ],
)
def test_advice_on_16_cores(videos, busy, cores_used, gigabytes, expected, monkeypatch, caplog):
    """Each video takes a second, of which the model is `busy` for a part."""
    job = Job(Request.from_settings("colour", {"source_fps": 1}, [FRAMES.copy() for _ in range(videos)]))
    observer = Observer()
    advice = worker_advice.WorkerAdvice(job.prepared, observer)
    monkeypatch.setattr(worker_advice, "available_cpus", lambda: 16)
    monkeypatch.setattr(worker_advice, "machine_memory", lambda: gigabytes * 10**9)
    monkeypatch.setattr(worker_advice, "time", SimpleNamespace(monotonic=iter(range(videos)).__next__))
    caplog.set_level(logging.INFO)
    caplog.clear()
    for count in range(1, videos):
        observer.timed({"network": busy})
        observer.cpu_seconds += cores_used
        advice.update(count)
    assert [f"workers={expected} " in message for message in caplog.messages] == ([True] if expected else [])
