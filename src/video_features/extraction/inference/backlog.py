"""The one limit on how far a reader may run ahead of the background threads.

Each stage, such as a model or its preprocessing, has a queue of started tasks. Before the reader starts more work, it
waits until no queue is full and its frames fit into the memory budget. A started task needs no further input, so the
wait cannot deadlock.
"""

from collections import deque
from collections.abc import Callable, Hashable
from concurrent.futures import FIRST_COMPLETED, Future, wait
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from ..._utils.signals import POLL_SECONDS, raise_if_stopped
from ...runtimes.memory_budget import get_memory_budget
from ...runtimes.timing import timed

# Keys of the output of --profile.
WAITING_FOR_MODEL = "waiting for the model"
WAITING_FOR_PREPROCESSING = "waiting for preprocessing"
WAITING_FOR_MEMORY = "waiting for memory"


class Stage(NamedTuple):
    owner: Hashable  # a model
    activity: str  # of a reader that waits for this stage


@dataclass
class _Queue:
    capacity: int = 0
    tasks: deque[Future[Any]] = field(default_factory=deque)  # from the oldest unfinished task on


class Backlog:
    """The unfinished tasks of one reader, for all of its videos and segments."""

    def __init__(self) -> None:
        self._queues: dict[Stage, _Queue] = {}

    def add(self, stage: Stage, task: Future[Any], *, capacity: int) -> None:
        """Add a started task. With `capacity` tasks, the stage has enough work."""
        if stage not in self._queues:
            self._queues[stage] = _Queue()
        self._queues[stage].capacity = capacity
        self._queues[stage].tasks.append(task)

    def is_full(self) -> bool:
        return bool(self._find_obstacles(0))

    def wait_for_room(self, num_bytes: int = 0, on_wait: Callable[[], object] = lambda: None) -> None:
        """Wait until a task that takes `num_bytes` may start. If no task is left, it may exceed the memory limit."""
        while obstacles := self._find_obstacles(num_bytes):
            with timed(next(iter(obstacles.values()))):
                wait(obstacles, POLL_SECONDS, FIRST_COMPLETED)
            raise_if_stopped()
            on_wait()

    def wait_until_empty(self) -> None:
        """Wait for all tasks. A task that is running cannot be canceled."""
        while tasks := [queue.tasks[0] for queue in self._drop_finished().values()]:
            wait(tasks, POLL_SECONDS)
            raise_if_stopped()

    def _find_obstacles(self, num_bytes: int) -> dict[Future[Any], str]:
        """Return the tasks whose end may make room, each with the activity of waiting for it."""
        queues = self._drop_finished()
        full = {queue.tasks[0]: stage.activity for stage, queue in queues.items() if len(queue.tasks) >= queue.capacity}
        if full or get_memory_budget().has_room(num_bytes):
            return full
        return {queue.tasks[0]: WAITING_FOR_MEMORY for queue in queues.values()}

    def _drop_finished(self) -> dict[Stage, _Queue]:
        """Forget the finished tasks at the front of each queue, and return the queues that still have tasks."""
        for queue in self._queues.values():
            while queue.tasks and queue.tasks[0].done():
                queue.tasks.popleft()
        return {stage: queue for stage, queue in self._queues.items() if queue.tasks}
