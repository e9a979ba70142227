"""`OutcomeOrder`: passes outcomes on in the order of their tasks, although later tasks may finish first."""

from collections.abc import Iterator

from ...inputs.tasks import Task
from ...results import Outcome
from ..engines.base import Executor


class OutcomeOrder:
    """Holds back a task's outcomes until all earlier tasks have finished, for as long as the executor keeps order."""

    def __init__(self, executor: Executor) -> None:
        self._executor = executor
        self._outcomes: dict[int, list[Outcome] | None] = {}  # by task index; None until the task has finished

    def reserve(self, task: Task) -> None:
        if self._executor.keeps_order:
            self._outcomes[task.index] = None

    def finish(self, task: Task, outcomes: list[Outcome]) -> Iterator[Outcome]:
        """Store a task's outcomes, and yield all stored outcomes up to the first unfinished task."""
        self._outcomes[task.index] = outcomes
        for index, finished in list(self._outcomes.items()):
            if finished is None:
                return
            del self._outcomes[index]
            yield from finished
