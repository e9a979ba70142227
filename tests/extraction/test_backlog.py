"""The reader waits while a stage has enough tasks, or while its frames do not fit in memory."""

from concurrent.futures import Future

import pytest

from video_features.extraction.inference import backlog as module
from video_features.extraction.inference.backlog import Backlog, Stage
from video_features.runtimes.memory_budget import MemoryBudget

MODEL, PREPROCESSING = Stage("a", "waiting for the model"), Stage("a", "waiting for preprocessing")


@pytest.fixture
def budget(monkeypatch):
    budget = MemoryBudget(100)
    monkeypatch.setattr(module, "get_memory_budget", lambda: budget)
    monkeypatch.setattr(module, "POLL_SECONDS", 0)
    return budget


def start(backlog, stage, count, capacity):
    tasks = [Future() for _ in range(count)]
    for task in tasks:
        backlog.add(stage, task, capacity=capacity)
    return tasks


def count_awaited(backlog, tasks, num_bytes=0):
    """Finish one task for each wait, and return how many that took."""
    remaining = list(tasks)
    backlog.wait_for_room(num_bytes, on_wait=lambda: remaining.pop(0).set_result(None))
    return len(tasks) - len(remaining)


def test_reader_waits_until_the_full_stage_has_room(budget):
    backlog = Backlog()
    start(backlog, PREPROCESSING, 2, capacity=3)
    assert count_awaited(backlog, start(backlog, MODEL, 5, capacity=3)) == 3


def test_finished_tasks_count_while_an_earlier_task_runs(budget):
    """Their results wait in memory."""
    backlog = Backlog()
    first, *later = start(backlog, MODEL, 3, capacity=3)
    for task in later:
        task.set_result(None)
    assert backlog.is_full()
    first.set_result(None)
    assert not backlog.is_full()


@pytest.mark.parametrize(("num_bytes", "expected"), [(20, 0), (60, 1), (500, 2)])
def test_frames_wait_for_memory_but_never_for_nothing(num_bytes, expected, budget):
    backlog = Backlog()
    tasks = start(backlog, PREPROCESSING, 2, capacity=9)
    for task in tasks:
        task.add_done_callback(lambda _, reservation=budget.reserve(40): reservation.release())  # noqa: B008
    assert count_awaited(backlog, tasks, num_bytes) == expected
