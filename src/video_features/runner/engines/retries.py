"""Distinguishes a faulty worker from a bad video, by retrying the video on another worker.

    a.mp4 fails on worker 1, in a way that the worker may have caused
    ├─ worker 2 extracts it        worker 1 gets a strike, and is stopped after three strikes in a row
    └─ the others fail on it too   a.mp4 fails, and nothing is held against the workers

After three failures in a row, a worker gets no new videos until the retries show whether it was at fault. Otherwise a
broken worker, which fails quickly, would take most of the videos.
"""

from collections import deque
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field

from ...errors import MediaError, ServerError, VideoFeaturesError, strip_location
from ...inputs.tasks import Task
from ...messages import to_message
from ...results import Outcome

MAX_STRIKES = 3
MAX_WORKERS_PER_VIDEO = 8  # on a large cluster, a bad video must not visit every worker


def may_be_workers_fault(outcome: Outcome) -> bool:
    return outcome.fault in ("storage", "model") and outcome.error != ServerError.__name__


def may_lack_resources(outcome: Outcome) -> bool:
    """Return whether a failed video might succeed with more memory, threads or time."""
    if outcome.status != "failed":
        return False
    has_killed_workers = outcome.error == VideoFeaturesError.__name__  # or has made them time out
    has_model_failed = outcome.fault == "model" and outcome.error != MediaError.__name__  # NaN is a MediaError
    return has_killed_workers or has_model_failed or "memory_limit" in to_message(outcome.reason).setting_names


def describe_cause(outcome: Outcome) -> str:
    """Return the reason of a failure without the video's location."""
    return strip_location(outcome.reason, outcome.location)


@dataclass(eq=False, kw_only=True)
class Worker:
    """A worker, with the failures that it has had since its last success.

    Attributes:
        name: The worker's name in log messages.
        site: The worker's device or machine. Workers on the same site tend to fail together.
        undecided: The indices of the tasks that failed on this worker, and are being tried elsewhere.
        strikes: The number of tasks that failed on this worker and then succeeded on another worker.
        last_failure: The cause of its latest failure.
    """

    name: str = ""
    site: str = ""
    undecided: set[int] = field(default_factory=set)
    strikes: int = 0
    last_failure: str = ""

    @property
    def num_failures(self) -> int:
        return len(self.undecided) + self.strikes

    @property
    def takes_new_tasks(self) -> bool:
        return not self.undecided or self.num_failures < MAX_STRIKES

    def clear_record(self) -> None:
        self.undecided.clear()
        self.strikes = 0


class RetryQueue:
    """The tasks that wait for another attempt, and the workers that each has failed on."""

    def __init__(self) -> None:
        self._tasks: deque[Task] = deque()
        self._failed_on: dict[int, list[Worker]] = {}  # by task index

    def __len__(self) -> int:
        return len(self._tasks)

    def extend(self, tasks: Iterable[Task]) -> None:
        self._tasks.extend(tasks)

    def note_failure(self, task: Task, worker: Worker, cause: str) -> None:
        self._failed_on.setdefault(task.index, []).append(worker)
        worker.undecided.add(task.index)
        worker.last_failure = cause

    def has_untried(self, task: Task, workers: Sequence[Worker]) -> bool:
        """Return whether one of the workers should still try a task."""
        failed_on = self._failed_on.get(task.index, [])
        return len(failed_on) < MAX_WORKERS_PER_VIDEO and any(worker not in failed_on for worker in workers)

    def find(self, worker: Worker, workers: Sequence[Worker]) -> Task | None:
        """Return the first waiting task that `worker` should retry, because no other worker is better suited to it."""
        for task in self._tasks:
            rank = self._rank(task, worker)
            if all(rank <= self._rank(task, other) for other in workers):
                return task
        return None

    def take(self, worker: Worker, workers: Sequence[Worker]) -> Task | None:
        """Remove and return the task that `find` returns."""
        task = self.find(worker, workers)
        if task is not None:
            self._tasks.remove(task)
        return task

    def settle(self, task: Task, *, is_workers_fault: bool) -> None:
        """Forget a finished task. If the workers that failed it are at fault, each gets a strike."""
        for worker in self._failed_on.pop(task.index, []):
            # The set was cleared if the worker has extracted another video since.
            if task.index in worker.undecided:
                worker.undecided.remove(task.index)
                if is_workers_fault:
                    worker.strikes += 1

    def _rank(self, task: Task, worker: Worker) -> tuple[bool, ...]:
        """Return a sort key that is lowest for the worker best suited to retry a task.

        In order of importance, the worker should not have failed this task, should have no recent failures, and should
        not be on a device or machine where this task has failed.
        """
        failed_on = self._failed_on.get(task.index)
        if not failed_on:  # the task's worker was stopped, but the task itself has not failed
            return (not worker.takes_new_tasks,)
        is_site_tried = any(other.site == worker.site for other in failed_on)
        return worker in failed_on, worker.num_failures > 0, is_site_tried
