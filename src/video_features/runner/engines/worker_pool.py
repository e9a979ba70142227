"""The base class of executors whose workers may fail. It runs the event loop and decides which tasks to retry."""

import logging
import time
from abc import ABC, abstractmethod
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from dataclasses import replace
from typing import ClassVar

from ...errors import VideoFeaturesError
from ...extraction.flow_notices import SMALLER_FRAMES_HINT
from ...inputs.tasks import Task
from ...messages import Hint, Message, to_message
from ...results import Outcome
from ..worker_config import WorkerConfig
from .base import MAX_WAIT_SECONDS, Completed, Observer
from .channel import LogRelay
from .retries import MAX_STRIKES, RetryQueue, Worker, describe_cause, may_be_workers_fault

log = logging.getLogger(__name__)

WorkerLostCallback = Callable[[Collection[Task]], object]


class WorkerPool[W: Worker](ABC):
    """An `Executor` that queues tasks for its workers, and retries a failed task if its worker may be at fault.

    When a worker dies, its tasks are retried. The death counts toward the retry limit only for the tasks that are
    suspected of causing it.

    Args:
        on_worker_lost: Called with the tasks of a dead worker, whose outputs may be partially written.
    """

    keeps_order = False
    is_remote: ClassVar[bool] = False
    worker_name: ClassVar[str]  # for messages
    # A task fails after it is suspected of killing this many workers.
    tries: ClassVar[int]

    def __init__(self, config: WorkerConfig, observer: Observer, on_worker_lost: WorkerLostCallback) -> None:
        self._config = config
        self._observer = observer
        self._on_worker_lost = on_worker_lost
        self._retries = RetryQueue()
        self._completed: list[Completed] = []
        self._deaths: dict[int, int] = {}  # {index of a retried task: how many workers it may have killed}
        self._log_relay = LogRelay()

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

    @abstractmethod
    def _list_usable_workers(self) -> Sequence[W]:
        """Return the workers that can take a task, now or once they are free."""

    @abstractmethod
    def _retire(self, worker: W) -> None:
        """Stop a worker for good, and queue its tasks for the others."""

    def completed(self, timeout: float | None = None) -> Iterator[Completed]:
        """Run the event loop until a task completes, there is room for another, or `timeout` seconds have passed."""
        deadline = float("inf") if timeout is None else time.monotonic() + timeout
        had_room = self.has_room()
        while True:
            # With a timeout of 0, the caller is about to submit more tasks. Delay assigning, so that more tasks can be
            # sent to a worker together.
            if timeout != 0:
                self._assign()
            if self._completed or self.is_idle():
                break
            self._listen(max(0.0, min(MAX_WAIT_SECONDS, deadline - time.monotonic())))
            self._check_workers()
            self._retire_sick_workers()
            self._observer.waiting()
            if time.monotonic() >= deadline or (self.has_room() and not had_room):
                break
        completed, self._completed = self._completed, []
        yield from completed

    def _handle_outcomes(self, worker: W, task: Task, outcomes: list[Outcome]) -> None:
        """Complete a task. If it failed and `worker` may be at fault, queue the task for another worker instead."""
        outcomes = self._attribute(outcomes, worker)  # adds a remote worker's name
        failure = next(filter(may_be_workers_fault, outcomes), None)
        if failure is None:
            has_succeeded = any(outcome.status == "done" for outcome in outcomes)
            if has_succeeded:
                worker.clear_record()  # its earlier failures no longer count against it
            # A success here shows that any workers that failed this task earlier were at fault.
            self._complete(task, outcomes, is_workers_fault=has_succeeded)
            return
        self._retries.note_failure(task, worker, describe_cause(failure))
        if self._retries.has_untried(task, self._list_usable_workers()):
            log.debug("%s; trying another %s than %s", failure.reason, self.worker_name, worker.name)
            self._mark_as_retry(task)
            self._retries.extend([task])
        else:
            self._complete(task, outcomes, is_workers_fault=False)

    def _mark_as_retry(self, task: Task) -> None:
        self._deaths.setdefault(task.index, 0)

    def _is_retry(self, task: Task) -> bool:
        return task.index in self._deaths

    def _attribute(self, outcomes: list[Outcome], worker: W) -> list[Outcome]:
        """Add the worker's name to the outcomes, if the worker may be on another machine."""
        return [replace(outcome, worker=worker.name) for outcome in outcomes] if self.is_remote else outcomes

    def _complete(self, task: Task, outcomes: list[Outcome], *, is_workers_fault: bool) -> None:
        was_retried = self._deaths.pop(task.index, None) is not None
        self._completed.append(Completed(task, outcomes, was_retried))
        self._retries.settle(task, is_workers_fault=is_workers_fault)

    def _retire_sick_workers(self) -> None:
        usable = list(self._list_usable_workers())
        for worker in [worker for worker in usable if worker.strikes >= MAX_STRIKES]:
            if len(usable) > 1:
                what = f"{self.worker_name} {worker.name} failed on {worker.strikes} videos that others extracted"
                log.warning(Message("{} ({}); continuing without it", what, worker.last_failure))
                usable.remove(worker)
                self._retire(worker)

    def _continue_in_pytorch(self, model: str, cause: str) -> None:
        """Make workers that start from now on use PyTorch, because a conversion has killed a worker or has hung."""
        if self._config.has_conversion_failed:
            return
        self._config = replace(self._config, has_conversion_failed=True)
        hint = Hint("{runtime} skips the conversion next time", runtime="torch")
        log.warning(Message("converting {} to OpenVINO {}; continuing in PyTorch", model, cause, hints=[hint]))

    def _fail(self, worker: W, task: Task, reason: str) -> None:
        """Fail a task that kills or hangs its workers. The video is blamed, so concurrent runs do not retry it."""
        error = VideoFeaturesError(reason)
        features = zip(self._config.by_feature, self._config.features, strict=True)
        outcomes = [replace(task.failed_outcome(feature, error, name), fault="video") for name, feature in features]
        self._complete(task, self._attribute(outcomes, worker), is_workers_fault=False)

    def _requeue(
        self, worker: W, tasks: Iterable[Task], suspects: Collection[Task] = (), cause: str = ""
    ) -> list[Task]:
        """Queue the tasks of a stopped worker for a retry, and return the queued tasks.

        `suspects` are the tasks that may have killed the worker. A task fails once it has been a suspect `tries` times.
        """
        retried: list[Task] = []
        for task in tasks:
            self._mark_as_retry(task)
            if task in suspects:
                self._deaths[task.index] += 1
                self._retries.note_failure(task, worker, f"it died: {cause}")
            if self._deaths[task.index] < self.tries:
                retried.append(task)
            else:
                reason = f"the {self.worker_name} reading it died {self.tries} times ({cause})"
                has_flow = any(hasattr(settings, "side_size") for settings in self._config.by_feature.values())
                self._fail(worker, task, to_message(reason, hints=[SMALLER_FRAMES_HINT] if has_flow else []))
        self._retries.extend(retried)
        return retried
