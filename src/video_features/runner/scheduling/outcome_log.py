"""`OutcomeLog`: a run's view of the run log. It appends new outcomes, and reads the outcomes of other runs."""

import time
from collections.abc import Iterable
from contextlib import closing
from typing import Any

from ...inputs.tasks import Task
from ...outputs.run_log import LoggedOutcome, RunLog, outcome_to_log_entry
from ...results import NOT_APPLICABLE, Outcome
from ..run_context import RunContext

# How long outcomes may be buffered. The scheduler flushes the outcomes of claimed videos at once.
FLUSH_INTERVAL_SECONDS = 1.0


class OutcomeLog:
    """Buffers a run's outcomes and appends them to the run log, omitting outcomes that are already logged.

    Without a `run_log`, nothing is logged and look-ups find nothing. Methods that write may raise WriteError.
    """

    def __init__(self, context: RunContext, run_log: RunLog | None, *, is_read_only: bool) -> None:
        self._provenance = context.provenance
        self._run_log = run_log
        self._is_read_only = is_read_only
        self._pending_entries: list[dict[str, Any]] = []
        self._flushed_at = 0.0

    def read(self) -> None:
        if self._run_log is not None:
            self._run_log.read()

    def get_latest(self, task: Task, name: str, *, reread: bool = True) -> LoggedOutcome | None:
        if self._run_log is None or not self._run_log.has_read:
            return None
        provenance = self._provenance[name]
        return self._run_log.get_latest_outcome(provenance.feature, provenance.model_name, task.video, reread=reread)

    def is_newly_done(self, task: Task) -> bool:
        """Return whether the log, as last read, shows that all features were extracted since this run started."""
        logged = (self.get_latest(task, name, reread=False) for name in self._provenance)
        return all(outcome is not None and outcome.is_new and outcome.status == "done" for outcome in logged)

    def find_new_failures(self, task: Task, names: Iterable[str]) -> dict[str, Outcome]:
        """Return the failures that other processes have logged since this run started, if the video is at fault."""
        failures: dict[str, Outcome] = {}
        for name in names:
            logged = self.get_latest(task, name)
            if logged and logged.is_new and logged.fault == "video":
                feature = self._provenance[name].feature
                failures[name] = Outcome(
                    task.location,
                    feature,
                    "failed",
                    logged.reason,
                    error=logged.error,
                    extractor_name=name,
                    fault="video",
                )
        return failures

    def add(self, task: Task, outcomes: Iterable[Outcome]) -> None:
        self._append(task, [outcome for outcome in outcomes if not self._is_logged(task, outcome)])

    def add_unchanged(self, task: Task, outcomes: Iterable[Outcome]) -> None:
        """Like `add`, for a video that a previous run has finished. The log is not read again."""
        if self._run_log is None or not self._run_log.has_read:
            return
        for outcome in outcomes:
            logged = self.get_latest(task, outcome.extractor_name, reread=False)
            if not _is_finished(logged):
                self._append(task, [outcome])

    def flush(self) -> None:
        entries, self._pending_entries = self._pending_entries, []
        if self._run_log is not None and entries and not self._is_read_only:
            self._run_log.append(entries)
        self._flushed_at = time.monotonic()

    def check_can_write(self) -> None:
        if self._run_log is not None:
            self._run_log.check_can_write()

    def close(self) -> None:
        if self._run_log is not None:
            with closing(self._run_log):  # also if the disk is full
                self.flush()

    def _append(self, task: Task, outcomes: Iterable[Outcome]) -> None:
        for outcome in outcomes:
            model = self._provenance[outcome.extractor_name].model_name
            self._pending_entries.append(outcome_to_log_entry(outcome, task.video, model))
        if time.monotonic() - self._flushed_at > FLUSH_INTERVAL_SECONDS:
            self.flush()

    def _is_logged(self, task: Task, outcome: Outcome) -> bool:
        """Return whether an outcome needs no new log entry. A failure from a previous run is logged again."""
        if outcome.status == "done":
            return False
        if outcome.status == "skipped":
            return self._is_skip_logged(task, outcome)
        logged = self.get_latest(task, outcome.extractor_name)
        if logged is None:
            return False
        is_same = logged.status == outcome.status and logged.reason == outcome.reason
        return is_same and (logged.is_new or outcome.status == NOT_APPLICABLE)

    def _is_skip_logged(self, task: Task, outcome: Outcome) -> bool:
        """Return whether the log already shows a skipped output as finished, so that no new entry is needed."""
        if self._run_log is not None and not self._run_log.has_read:
            return True  # assume that the run that wrote the outputs has logged them
        logged = self.get_latest(task, outcome.extractor_name, reread=False)
        if not _is_finished(logged):
            logged = self.get_latest(task, outcome.extractor_name, reread=True)
        return _is_finished(logged)


def _is_finished(logged: LoggedOutcome | None) -> bool:
    return logged is not None and logged.status in ("done", "skipped")
