"""The channel between a parent and a worker: messages arrive whole, and log messages are never taken for replies."""

import logging
import multiprocessing
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import numpy as np
import pytest

from video_features.results import Outcome
from video_features.runner.engines.channel import Channel, ChannelClosed, LogForwarder, LogMessage, WorkerChannel
from video_features.runner.engines.worker_loop import TaskDone, _send

LARGE = 2_000_000  # bytes; far more than a pipe buffers, so that a message takes many writes


@pytest.fixture
def ends() -> Iterator[tuple[Channel, WorkerChannel]]:
    one, other = multiprocessing.Pipe()
    parent = Channel(one)
    yield parent, WorkerChannel(other)
    parent.close()


def test_threads_log_while_large_results_cross(ends: tuple[Channel, WorkerChannel]) -> None:
    parent, worker = ends
    logger = logging.Logger("some.library")
    logger.addHandler(LogForwarder(worker.send))
    start = threading.Barrier(6)

    def warn(thread: int) -> None:
        start.wait()
        for number in range(300):
            logger.warning("thread %d, message %d", thread, number)

    def reply(first: int) -> None:
        start.wait()
        for value in range(first, first + 10):
            worker.send(np.full(LARGE, value, np.uint8))

    logged: list[LogMessage] = []
    with ThreadPoolExecutor(7) as pool:
        jobs = [*(pool.submit(warn, thread) for thread in range(4)), pool.submit(reply, 0), pool.submit(reply, 10)]
        pool.submit(lambda: worker.send([job.result() for job in jobs] and "end"))
        *results, end = [parent.receive(logged.append, timeout=60) for _ in range(21)]

    assert end == "end"
    assert sorted((result.size, result.min(), result.max()) for result in results) == [(LARGE, k, k) for k in range(20)]
    for thread in range(4):
        messages = [entry.message for entry in logged if entry.message.startswith(f"thread {thread}")]
        assert messages == [f"thread {thread}, message {number}" for number in range(300)]


def test_both_ends_can_send_large_messages_at_once(ends: tuple[Channel, WorkerChannel]) -> None:
    parent, worker = ends
    with ThreadPoolExecutor(1) as pool:
        pool.submit(worker.send, bytes(LARGE))
        parent.send(b"x" * LARGE)
        assert parent.receive(print, timeout=60) == bytes(LARGE)
    assert worker.receive(timeout=60) == b"x" * LARGE


def test_worker_notices_that_the_parent_has_closed(ends: tuple[Channel, WorkerChannel]) -> None:
    parent, worker = ends
    assert worker.receive(timeout=0) is None
    parent.close()
    with pytest.raises(ChannelClosed):
        worker.receive(timeout=60)


def test_unpicklable_features_become_a_failure(ends: tuple[Channel, WorkerChannel]) -> None:
    parent, worker = ends
    features: Any = iter(lambda: None, None)  # cannot be pickled
    _send(worker, TaskDone([Outcome("a.mp4", "motion", "done", features=features)], {}, is_exiting=False))
    (outcome,) = parent.receive(print, timeout=60).outcomes
    assert outcome.status == "failed" and outcome.reason.startswith("a.mp4: its features cannot be pickled")
