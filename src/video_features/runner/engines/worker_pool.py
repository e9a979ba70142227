"""The base class of executors whose workers may die: the event loop and the retry policy."""

from __future__ import annotations

import logging
import time
from abc import ABC, abstractmethod
from collections import deque
from collections.abc import Callable, Collection, Iterable, Iterator
from typing import ClassVar

from ...errors import VideoFeaturesError
from ...inputs.videos import Task
from ...results import Outcome
from ..video_processor import WorkerConfig
from .base import MAX_WAIT_SECONDS, Completed, Observer
from .worker_loop import LogMessage

log = logging.getLogger(__name__)

WorkerLostCallback = Callable[[Collection[Task]], object]


class WorkerPool(ABC):
    """An `Executor` that queues tasks for its workers, and retries the tasks of a worker that dies.

    A worker may die for reasons unrelated to its tasks, so a death counts only against the suspected tasks.

    Args:
        on_worker_lost: Called with the tasks of a dead worker, whose outputs may be partially written.
    """

    keeps_order = False
    worker_name: ClassVar[str]  # for messages
    tries: ClassVar[int]  # attempts per suspected task, including the first
    log_history_size: ClassVar[int] = 100  # how many recent log messages are checked for repeats

    def __init__(self, config: WorkerConfig, observer: Observer, on_worker_lost: WorkerLostCallback) -> None:
        self._config = config
        self._observer = observer
        self._on_worker_lost = on_worker_lost
        self._waiting: deque[Task] = deque()  # not assigned to a worker yet
        self._completed: list[Completed] = []
        self._deaths: dict[int, int] = {}  # for each task index that lost a worker: how often it was a suspect
        self._log_history: deque[str] = deque(maxlen=self.log_history_size)

    @abstractmethod
    def has_room(self) -> bool: ...

    @abstractmethod
    def is_idle(self) -> bool: ...

    @abstractmethod
    def _listen(self, seconds: float) -> None:
        """Wait for a message for at most `seconds`, then handle all messages that workers have sent."""

    @abstractmethod
    def _check_workers(self) -> None:
        """Stop the workers that have timed out, or that have been idle for too long."""

    @abstractmethod
    def _assign(self) -> None:
        """Assign waiting tasks to free workers."""

    def completed(self, timeout: float | None = None) -> Iterator[Completed]:
        """Run the event loop until a task completes, there is room for another, or `timeout` seconds have passed."""
        deadline = float("inf") if timeout is None else time.monotonic() + timeout
        had_room = self.has_room()
        while True:
            if timeout != 0:  # a caller that only polls has more tasks to submit, which allows larger bundles
                self._assign()
            if self._completed or self.is_idle():
                break
            self._listen(max(0.0, min(MAX_WAIT_SECONDS, deadline - time.monotonic())))
            self._check_workers()
            self._observer.waiting()
            if time.monotonic() >= deadline or (self.has_room() and not had_room):
                break
        completed, self._completed = self._completed, []
        yield from completed

    def _complete(self, task: Task, outcomes: list[Outcome]) -> None:
        was_retried = self._deaths.pop(task.index, None) is not None
        self._completed.append(Completed(task, outcomes, was_retried))

    def _fail(self, task: Task, error: Exception) -> None:
        features = zip(self._config.by_feature, self._config.features, strict=True)
        self._complete(task, [task.failed_outcome(feature, error, name) for name, feature in features])

    def _select_retries(self, tasks: Iterable[Task], suspects: Collection[Task], cause: str) -> list[Task]:
        """Return the tasks of a dead worker that should be retried, and fail the suspects that have no tries left."""
        retried: list[Task] = []
        for task in tasks:
            self._deaths.setdefault(task.index, 0)
            if task in suspects:
                self._deaths[task.index] += 1
            if self._deaths[task.index] < self.tries:
                retried.append(task)
            else:
                reason = f"the {self.worker_name} reading it died {self.tries} times ({cause})"
                self._fail(task, VideoFeaturesError(reason))
        return retried

    def _log_once(self, entry: LogMessage) -> bool:
        """Log a worker's message unless it is a repeat, as when all workers load one model. Returns True if logged."""
        if entry.message in self._log_history:
            return False
        self._log_history.append(entry.message)
        log.log(entry.level, "%s", entry.message)
        return True
