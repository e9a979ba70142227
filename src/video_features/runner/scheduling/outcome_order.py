"""`OutcomeOrder`: passes outcomes on in the order of their tasks, although later tasks may finish first."""

from __future__ import annotations

from collections.abc import Iterator

from ...inputs.tasks import Task
from ...results import Outcome


class OutcomeOrder:
    """Without `keeps_order`, no outcome is held back."""

    def __init__(self, *, keeps_order: bool) -> None:
        self._keeps_order = keeps_order
        self._outcomes: dict[int, list[Outcome] | None] = {}  # by task index; None until the task has finished

    def reserve(self, task: Task) -> None:
        if self._keeps_order:
            self._outcomes[task.index] = None

    def finish(self, task: Task, outcomes: list[Outcome]) -> Iterator[Outcome]:
        """Yield the outcomes of the finished tasks that no unfinished task precedes."""
        self._outcomes[task.index] = outcomes
        for index, finished in list(self._outcomes.items()):
            if finished is None:
                return
            del self._outcomes[index]
            yield from finished
