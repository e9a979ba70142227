"""Stops a run whose model, server or machine is broken, instead of letting it fail every video.

Within a run, `engines/retries.py` moves videos away from a faulty worker. This module judges the run as a whole.
"""

import logging
from collections import Counter, defaultdict
from collections.abc import Mapping, Sequence

from ...errors import MediaError, ServerError, UnexpectedError, VideoFeaturesError, escape_unprintable
from ...inputs.tasks import Task
from ...messages import Message
from ...outputs.provenance import Provenance
from ...outputs.run_log import LoggedOutcome, RunLog
from ...results import Outcome
from ..engines.retries import MAX_STRIKES, describe_cause, may_be_workers_fault

log = logging.getLogger(__name__)

# The run stops if a model fails on this many videos before its first success.
MAX_FAILED_STARTS = 8
# How many failed videos are remembered, to check whether other runs succeed on them.
MAX_WATCHED_FAILURES = 16


class RunHealth:
    """Watches a run's outcomes for signs that the failures are caused by the model or the machine.

    Args:
        provenance: The settings and weights of each extractor, by name.
        run_log: The log of the output folder, if there is one.
        shares_videos: Whether concurrent runs may retry the videos that fail in this run.
    """

    def __init__(self, provenance: Mapping[str, Provenance], run_log: RunLog | None, *, shares_videos: bool) -> None:
        self._provenance = provenance
        self._run_log = run_log
        self._shares_videos = shares_videos
        # The names of the extractors that have succeeded at least once. The dicts below are keyed by name too.
        self._has_run: set[str] = set()
        self._failed_starts: Counter[str] = Counter()
        self._rejected_starts: Counter[str] = Counter()
        # The tasks that have failed since the last success, each with its latest log entry from before the failure.
        self._failed: defaultdict[str, list[tuple[Task, LoggedOutcome | None]]] = defaultdict(list)
        self._stop_error: VideoFeaturesError | None = None

    def add(self, task: Task, outcomes: Sequence[Outcome]) -> None:
        """Count a task's failures, to detect a broken model or machine. Call this before the outcomes are logged."""
        for outcome in outcomes:
            name = outcome.extractor_name
            if outcome.status == "done" and not outcome.reason:  # an output with a reason was copied, not computed
                self._has_run.add(name)
                self._failed.pop(name, None)
            if outcome.error == ServerError.__name__:
                self._stop_error = ServerError(describe_cause(outcome))
            elif outcome.fault == "model" and name not in self._has_run:
                if outcome.error == MediaError.__name__:  # the model ran, but its result was invalid, such as NaN
                    self._add_rejected_start(outcome)
                else:
                    self._add_failed_start(task, outcome)
            if may_be_workers_fault(outcome) and self._shares_videos:
                self._compare_with_other_runs(task, outcome)

    def check(self) -> None:
        """Raise VideoFeaturesError if the run should stop."""
        if self._stop_error is not None:
            raise self._stop_error

    def _add_rejected_start(self, outcome: Outcome) -> None:
        """Count an invalid result, such as NaN, of a model that has not succeeded yet, and warn if there are many.

        The run continues, because black or silent videos can cause such results in a working model.
        """
        name = outcome.extractor_name
        self._rejected_starts[name] += 1
        if self._rejected_starts[name] == MAX_FAILED_STARTS:
            what = f"{escape_unprintable(name)} failed on each of the first {MAX_FAILED_STARTS} videos"
            log.warning(Message("{}, and continues with the others ({})", what, describe_cause(outcome)))

    def _add_failed_start(self, task: Task, outcome: Outcome) -> None:
        """Count a failure of a model that has not succeeded yet, and stop the run after MAX_FAILED_STARTS failures."""
        name = outcome.extractor_name
        # Ignore videos that also failed in an earlier run. Otherwise a few oversized videos at the start of the list
        # would stop every rerun.
        logged = self._get_logged(task, name)
        if logged is None or logged.status != "failed":
            self._failed_starts[name] += 1
        if self._failed_starts[name] == MAX_FAILED_STARTS:
            what = (
                f"{escape_unprintable(name)} cannot run here: it failed on each of the first {MAX_FAILED_STARTS} videos"
            )
            self._stop_error = UnexpectedError(
                Message("{}, with every worker ({})", what, describe_cause(outcome)),
                hints=[] if self._run_log is None else ["if only these videos are at fault, a rerun tries the rest"],
            )

    def _compare_with_other_runs(self, task: Task, outcome: Outcome) -> None:
        """Stop this run if other runs have extracted MAX_STRIKES of the videos that failed here."""
        name = outcome.extractor_name
        watched_failures = self._failed[name]
        logged_now = self._get_logged(task, name)
        num_done_elsewhere = 0
        for failed_task, logged_at_failure in watched_failures:
            # The runs share a log. A "done" entry that is newer than our failure comes from another run.
            logged = self._get_logged(failed_task, name, reread=False)
            if logged is not None and logged is not logged_at_failure and logged.status == "done":
                num_done_elsewhere += 1
        if num_done_elsewhere >= MAX_STRIKES:
            self._stop_error = VideoFeaturesError(
                Message(
                    "this run keeps failing on videos that other runs extract ({}), so it leaves the rest to them",
                    describe_cause(outcome),
                ),
                hints=["check the devices and mounts of this machine"],
            )
        if len(watched_failures) < MAX_WATCHED_FAILURES:
            watched_failures.append((task, logged_now))

    def _get_logged(self, task: Task, name: str, *, reread: bool = True) -> LoggedOutcome | None:
        if self._run_log is None:
            return None
        provenance = self._provenance[name]
        return self._run_log.get_latest_outcome(provenance.feature, provenance.model_name, task.video, reread=reread)
