"""Counts what is left of a run that has stopped early. Outputs that an earlier run has finished are not left."""

import logging
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import TYPE_CHECKING, NamedTuple

from ..._utils.logs import log_and_ignore
from ..._utils.signals import raise_if_stopped, set_stop_condition
from ...errors import VideoFeaturesError
from ...results import NOT_APPLICABLE, Outcome
from ...storage.paths.locations import is_remote
from ...storage.paths.member_paths import get_holding_file

if TYPE_CHECKING:
    from ...inputs.tasks import Task
    from ...runner.job import Job

log = logging.getLogger(__name__)

# The user is waiting for the command to exit. Beyond these limits, the count is only an upper bound.
MAX_CHECKED_VIDEOS = 10_000
MAX_CHECK_SECONDS = 2.0


class Remainder(NamedTuple):
    """The outputs that a run has not reported.

    Attributes:
        total: The number of all outputs of the run, if known. `left` is None without it.
        finished_before: How many need no work, although the run has not reached them.
        is_exact: Whether all of them were checked.
    """

    total: int | None
    left: int | None
    finished_before: int = 0
    is_exact: bool = True

    def describe(self) -> str:
        if self.total is None:
            return "an unknown number left"
        finished = f"{self.finished_before} finished before, " if self.finished_before else ""
        bound = "" if self.is_exact or not self.left else "at most "
        return f"{finished}{bound}{self.left} of {self.total} left"


@contextmanager
def _cut_short_after(seconds: float) -> Iterator[None]:
    """Leave the block at a second Ctrl-C, or after this time. The check of an old output may decode a whole video."""
    deadline = time.monotonic() + seconds
    set_stop_condition(lambda: time.monotonic() > deadline)
    try:
        with suppress(KeyboardInterrupt):
            yield
    finally:
        set_stop_condition(None)


class RemainingWork:
    """Notes a job's outcomes, and asks the update decision about the other videos if the job stops."""

    def __init__(self, job: Job) -> None:
        self._job = job
        self._num_reported = 0
        self._reported = set[tuple[str, str]]()  # (location, extractor name)
        self._is_small = job.total is not None and job.total <= MAX_CHECKED_VIDEOS

    def add(self, outcome: Outcome) -> None:
        self._num_reported += 1
        if self._is_small:
            self._reported.add((outcome.location, outcome.extractor_name))

    def count(self) -> Remainder:
        if self._job.total is None:
            return Remainder(None, None)
        total = self._job.total * len(self._job.names)
        unreported = max(0, total - self._num_reported)
        if self._job.root is None:  # nothing is saved
            return Remainder(total, unreported)
        finished, is_exact = 0, False
        if self._can_check_quickly():
            ignoring_errors = log_and_ignore((VideoFeaturesError, OSError), log, "Cannot count what is left")
            with ignoring_errors, _cut_short_after(MAX_CHECK_SECONDS):
                for task in self._iter_tasks():
                    raise_if_stopped()
                    finished += self._count_finished(task)
                is_exact = True
        return Remainder(total, max(0, unreported - finished), finished, is_exact)

    def _can_check_quickly(self) -> bool:
        """Return whether the check needs no network request, and unpacks no archive."""
        if not self._is_small or is_remote(str(self._job.root)):
            return False
        paths = (video.path for video in self._job.prepared.inputs.shard or ())
        return not any(is_remote(path) or get_holding_file(path) != path for path in paths)

    def _iter_tasks(self) -> Iterator[Task]:
        from ...inputs.tasks import flatten_tasks  # keeps --help fast

        return flatten_tasks(self._job.prepared.inputs.iter_tasks(warns=False))

    def _count_finished(self, task: Task) -> int:
        """Return how many of a video's unreported outputs exist, or are logged as not applicable."""
        from ...runner.resume.update_decision import Verb  # keeps --help fast

        names = [name for name in self._job.names if (task.location, name) not in self._reported]
        decider = self._job.prepared.decider
        if not names or decider.unchanged.skip(task) is not None:
            return len(names)
        actions = decider.avoid_taken_name(decider.look_up(task)).actions
        saved = [name for name in names if actions[name].verb in (Verb.SKIP, Verb.UPDATE)]
        unsaved = [name for name in names if actions[name].verb is Verb.EXTRACT]
        return len(saved) + sum(self._is_not_applicable(task, name) for name in unsaved)

    def _is_not_applicable(self, task: Task, name: str) -> bool:
        prepared = self._job.prepared
        assert prepared.run_log is not None
        provenance = prepared.context.provenance[name]
        logged = prepared.run_log.get_latest_outcome(
            provenance.feature, provenance.model_name, task.video, reread=False
        )
        return logged is not None and logged.status == NOT_APPLICABLE
