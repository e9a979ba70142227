"""Submits the videos that are neither done nor claimed by another process, and logs every outcome."""

from __future__ import annotations

import logging
import time
from collections import deque
from collections.abc import Hashable, Iterable, Iterator
from contextlib import ExitStack
from dataclasses import replace
from functools import cache
from pathlib import Path
from typing import Any, NamedTuple

from ..errors import WriteError
from ..inputs.videos import Task
from ..outputs.file_sink import FileSink
from ..outputs.run_log import LoggedOutcome, RunLog, outcome_to_log_entry
from ..results import NOT_APPLICABLE, Outcome
from ..storage.claims import Claim, ClaimManager
from ..storage.concurrency import map_concurrently
from .engines.base import Completed, Executor, Observer
from .health import RunHealth
from .resume.legacy_audit import LegacyOutputAudit
from .resume.output_updater import OutputUpdater
from .resume.update_decision import Decision, UpdateDecider, Verb

log = logging.getLogger(__name__)

FLUSH_INTERVAL_SECONDS = 1.0  # for outcomes without a claim, such as skipped videos
MAX_DEFERRED = 256  # tasks that wait for another task of the same name or content
POLL_SECONDS = 0.5  # between looks at the claims of other processes
MAX_FIRST_CLAIMS = 8  # per worker until a video is done: a model's first batch may take minutes, to convert or compile


class _Unchanged(NamedTuple):
    task: Task
    outcomes: list[Outcome]


class Scheduler:
    """Submits tasks to an executor, and yields their outcomes.

        task -> look up outputs -> claim -> decide -> update or copy -> submit -> log -> release the claim -> yield
                 |                 |
                 |                 +- held by another process: look again once it is logged or released
                 +- nothing to write: log and yield
                 +- perhaps a copy of a video in progress: wait for that one

    Without `claims`, other processes that write to the same folder are ignored.

    Args:
        write_error: Why the output folder is read-only. It is raised for the first video that needs new arrays.
    """

    def __init__(
        self,
        decider: UpdateDecider,
        executor: Executor,
        claims: ClaimManager | None,
        run_log: RunLog | None,
        observer: Observer,
        write_error: WriteError | None = None,
    ) -> None:
        self._write_error = write_error
        self._updater = OutputUpdater(decider)
        self._warn_once = cache(log.warning)  # a video may be looked up several times
        self.has_local_videos = False
        self.num_ended = 0
        self._decider = decider
        self._legacy_audit = LegacyOutputAudit(decider, run_log)
        self._observer = observer
        self._executor = executor
        self._claims = claims
        self._run_log = run_log
        history = run_log
        if run_log is not None and not run_log.has_read and decider.sink.root is not None:
            history = RunLog(decider.sink.root)  # a streamed run reads the log only if its model fails
        self._health = RunHealth(decider.provenance, history, shares_videos=claims is not None)
        self._claims_held: dict[str, Claim] = {}  # by task name
        self._running_names: set[str] = set()  # tasks in progress without a claim; a later task may have the same name
        self._deferred: deque[Task] = deque()  # named like a task in progress, or just renamed
        self._held_elsewhere: dict[int, tuple[Task, list[Path]]] = {}  # by task index, with the claim files
        self.shares_folder = False  # whether a claim of another process was met
        self._polled_at = time.monotonic()
        self._has_completed = False
        self._max_first_claims = MAX_FIRST_CLAIMS * len(decider.run.device_names)
        # By task index, if the executor keeps the order: None while running, then the outcomes until they are yielded.
        self._in_progress: dict[int, list[Outcome] | None] = {}
        self._finished_at_start: dict[int, dict[str, Outcome]] = {}  # by task index: what needed no extraction
        self._similarity_keys: dict[int, Hashable] = {}  # by task index: the size and sample of its video
        self._waiting: dict[Hashable, deque[Task]] = {}  # by the key of a task in progress: its possible copies
        self._num_waiting = 0
        self._released: deque[Task] = deque()  # the similar task, or the other process, has finished
        self._has_logged_wait = False
        self._pending_entries: list[dict[str, Any]] = []  # for the run log
        self._flushed_at = 0.0

    def outcomes(self, tasks: Iterable[Task]) -> Iterator[Outcome]:
        """Yield each task's outcomes as it finishes.

        Raises:
            WriteError: The output folder has become unwritable.
            VideoFeaturesError: No worker can run a model.
        """
        storage = self._decider.sink.storage
        concurrency = 1 if storage is None else storage.concurrency
        remaining = map_concurrently(self._look_up_first, self._skip_claimed(tasks), concurrency)
        has_more = True
        try:
            while True:
                while has_more and self._accepts_more():
                    looked_up = next(remaining, None)
                    if looked_up is None:
                        has_more = False
                        break
                    if isinstance(looked_up, _Unchanged):
                        yield from self._report_unchanged(*looked_up)
                    else:
                        yield from self._start(*looked_up)
                    if not self._executor.is_idle():
                        yield from self._collect(timeout=0)
                can_only_wait = not has_more or self._num_waiting >= MAX_DEFERRED
                self._release_held_tasks(may_poll=can_only_wait)
                for task in self._take_deferred():
                    yield from self._start(*self._look_up(task))
                if (self._released and self._executor.has_room()) or (has_more and self._accepts_more()):
                    continue
                is_waiting = bool(self._deferred or self._held_elsewhere)
                if self._executor.is_idle() and can_only_wait:
                    if not is_waiting and not has_more:
                        return
                    self._wait_for_others()
                yield from self._collect(POLL_SECONDS if is_waiting else None)
        finally:
            with ExitStack() as stack:  # runs every callback, in reverse order, even if some raise
                stack.callback(remaining.close)
                stack.callback(self._observer.close)
                if self._run_log is not None:
                    stack.callback(self._run_log.close)
                stack.callback(self._flush_log)
                stack.callback(self._updater.close)
                if self._claims is not None:
                    stack.callback(self._claims.close)
                for claim in self._claims_held.values():
                    stack.callback(claim.release)
                stack.callback(self._executor.shutdown)

    def _accepts_more(self) -> bool:
        if self._released or self._num_waiting >= MAX_DEFERRED:
            return False
        if not self._has_completed and len(self._claims_held) >= self._max_first_claims:
            return False
        return self._executor.has_room() and (self._claims is not None or len(self._deferred) < MAX_DEFERRED)

    def _skip_claimed(self, tasks: Iterable[Task]) -> Iterator[Task]:
        """Set aside the tasks that other processes hold. Each job meets every video, so this has to be cheap."""
        for task in tasks:
            if self._claims is not None and self.shares_folder and not self._is_done_elsewhere(task):
                sidecars = self._decider.list_sidecar_paths(task)
                if task.error is None and self._claims.is_claimed(sidecars):
                    self._held_elsewhere[task.index] = task, self._claims.list_claim_files(sidecars)
                    continue
                if self._run_log is not None:
                    self._run_log.read()  # it may have been finished since the last look
            yield task

    def _is_done_elsewhere(self, task: Task) -> bool:
        """Return whether the log, as last read, shows that all features were extracted since this run started."""
        if self._claims is None:
            return False
        logged = (self._last_logged(task, name, reread=False) for name in self._decider.provenance)
        return all(outcome is not None and outcome.is_new and outcome.status == "done" for outcome in logged)

    def _release_held_tasks(self, *, may_poll: bool) -> None:
        """Queue the tasks that other processes have logged as done and, by polling, those that they no longer hold."""
        if self._claims is None or not self._held_elsewhere:
            return
        live_claims = None
        if may_poll and self._executor.has_room() and time.monotonic() - self._polled_at >= POLL_SECONDS:
            self._polled_at = time.monotonic()
            live_claims = self._claims.poll()
            if self._run_log is not None:
                self._run_log.read()
        for task, claim_files in list(self._held_elsewhere.values()):
            is_free = live_claims is not None and live_claims.isdisjoint(claim_files)
            if is_free or self._is_done_elsewhere(task):
                del self._held_elsewhere[task.index]
                self._released.append(task)

    def _wait_for_others(self) -> None:
        if self._claims is None:
            return
        if not self._has_logged_wait:
            log.info("Waiting for videos that other processes are extracting")
            self._has_logged_wait = True
        self._observer.waiting()
        time.sleep(POLL_SECONDS)

    def _look_up(self, task: Task) -> tuple[Decision, dict[str, Outcome]]:
        """Return a first decision, with its outcomes if it writes nothing. Runs ahead of the main loop, in threads."""
        sink = self._decider.sink
        if isinstance(sink, FileSink) and task.error is None and self._is_done_elsewhere(task):
            for provenance in self._decider.provenance.values():
                sink.note_fresh(task.name, provenance)
        decision = self._decider.look_up(task)
        return decision, {} if decision.writes else self._audit(task, self._decider.to_outcomes(decision))

    def _look_up_first(self, task: Task) -> _Unchanged | tuple[Decision, dict[str, Outcome]]:
        """Like `_look_up`, with the short way for a video that a previous run has finished."""
        is_recent = task.name in self._running_names or (self.shares_folder and self._is_done_elsewhere(task))
        outcomes = None if is_recent else self._decider.unchanged.skip(task)
        return self._look_up(task) if outcomes is None else _Unchanged(task, outcomes)

    def _report_unchanged(self, task: Task, outcomes: list[Outcome]) -> Iterator[Outcome]:
        log.debug("%s: skip (%s, and unchanged)", task.location, outcomes[0].reason)
        if self._run_log is not None and self._run_log.has_read:
            for outcome in outcomes:
                logged = self._last_logged(task, outcome.extractor_name, reread=False)
                if logged is None or logged.status not in ("done", "skipped"):
                    self._pending_entries.append(self._to_log_entry(task, outcome))
            if self._pending_entries and time.monotonic() - self._flushed_at > FLUSH_INTERVAL_SECONDS:
                self._flush_log()
        self.num_ended += 1
        self.has_local_videos = True
        self._observer.ended(outcomes)
        return self._in_order(task, outcomes)

    def _audit(self, task: Task, outcomes: dict[str, Outcome]) -> dict[str, Outcome]:
        return {name: self._legacy_audit.audit(task, outcome) for name, outcome in outcomes.items()}

    def _start(self, first: Decision, outcomes: dict[str, Outcome]) -> Iterator[Outcome]:
        """Report a task if it needs no model. Otherwise submit or defer it."""
        decision = self._decider.avoid_taken_name(first)
        task = decision.task
        if task.name in self._running_names:  # names in a streamed list are not checked for uniqueness
            self._deferred.append(task)
            return
        if self._write_error is not None and self._needs_new_arrays(decision):
            raise self._write_error
        if decision.writes and self._write_error is None:
            if self._waits_for_similar(task) or not self._claim(task):
                return
            decision = self._decider.decide(task.identify_again())
            if decision.task.name != task.name:  # another process has just given the name to another video
                self._release(task)
                self._deferred.append(decision.task)
                return
            outcomes = self._audit(decision.task, self._updater.carry_out(decision))
            outcomes |= self._failed_elsewhere(task, decision.actions.keys() - outcomes.keys())
        elif decision is not first or decision.writes:
            outcomes = self._audit(task, self._decider.to_outcomes(decision))
        self._log_decision(decision)
        if len(outcomes) == len(decision.actions):
            yield from self._report(decision.task, [outcomes[name] for name in decision.actions])
        else:
            self._submit(decision, outcomes)

    def _needs_new_arrays(self, decision: Decision) -> bool:
        """A feature that does not apply to a video has no outputs, so each run tries it again."""
        missing = [name for name, action in decision.actions.items() if action.verb is Verb.EXTRACT]
        logged = (self._last_logged(decision.task, name) for name in missing)
        return any(outcome is None or outcome.status != NOT_APPLICABLE for outcome in logged)

    def _claim(self, task: Task) -> bool:
        """Claim a task's outputs, or set it aside and return False."""
        if self._claims is None:
            return True
        sidecars = self._decider.list_sidecar_paths(task)
        claim = self._claims.claim(sidecars)
        if claim is None:
            self.shares_folder = True
            self._held_elsewhere[task.index] = task, self._claims.list_claim_files(sidecars)
            return False
        self._claims_held[task.name] = claim
        return True

    def _release(self, task: Task) -> None:
        claim = self._claims_held.pop(task.name, None)
        if claim is not None:
            claim.release()

    def _log_decision(self, decision: Decision) -> None:
        for name, action in decision.actions.items():
            log.debug("%s: %s: %s (%s)", decision.task.location, name, action.verb.value, action.reason)
            if action.damage is not None:
                self._warn_once("%s; recomputing", action.damage)

    def _submit(self, decision: Decision, settled: dict[str, Outcome]) -> None:
        unsettled = next(name for name in decision.actions if name not in settled)
        task = replace(decision.task, change=decision.get_change(unsettled))
        if self._executor.keeps_order:
            self._in_progress[task.index] = None
        if self._run_log is not None and self._claims is None:
            self._running_names.add(task.name)
        self._finished_at_start[task.index] = settled
        self._executor.submit(task)

    def _waits_for_similar(self, task: Task) -> bool:
        """Hold back a possible copy of a video in progress, so that it can reuse that video's outputs."""
        if self._run_log is None or task.index in self._similarity_keys or task.fingerprint.sample_digest is None:
            return False
        key = _get_similarity_key(task)
        self._similarity_keys[task.index] = key
        if key not in self._waiting:
            self._note_similar_held_task(task)
        if key not in self._waiting:
            self._waiting[key] = deque()
            return False
        self._waiting[key].append(task)
        self._num_waiting += 1
        if self._executor.keeps_order:
            self._in_progress[task.index] = None
        return True

    def _note_similar_held_task(self, task: Task) -> None:
        """A video that another process holds is in progress, too. It is read only if it has the task's size."""
        key = _get_similarity_key(task)
        for held, _ in self._held_elsewhere.values():
            is_candidate = held.index not in self._similarity_keys and held.fingerprint.size_bytes == key[0]
            if is_candidate and _get_similarity_key(held) == key:
                self._similarity_keys[held.index] = key
                self._waiting[key] = deque()
                return

    def _release_similar(self, task: Task) -> None:
        """Let the next possible copy of a finished task's video start."""
        key = self._similarity_keys.pop(task.index, None)
        if key is None:
            return
        if self._waiting[key]:
            self._released.append(self._waiting[key].popleft())
            self._num_waiting -= 1
        else:
            del self._waiting[key]

    def _failed_elsewhere(self, task: Task, names: Iterable[str]) -> dict[str, Outcome]:
        """Return the failures that other processes have logged since this run started, if the video is at fault."""
        failures: dict[str, Outcome] = {}
        for name in names:
            logged = self._last_logged(task, name)
            if logged and logged.is_new and logged.fault == "video":
                feature = self._decider.provenance[name].feature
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

    def _take_deferred(self) -> Iterator[Task]:
        """Yield each deferred task once, while the executor has room."""
        while self._released and self._executor.has_room():
            yield self._released.popleft()
        for _ in range(len(self._deferred)):
            if not self._executor.has_room():
                return
            yield self._deferred.popleft()

    def _collect(self, timeout: float | None) -> Iterator[Outcome]:
        for completed in self._executor.completed(timeout):
            self._has_completed = True
            yield from self._report(completed.task, self._merge_outcomes(completed))

    def _merge_outcomes(self, completed: Completed) -> list[Outcome]:
        """Combine a worker's outcomes with what was settled before the task was submitted."""
        finished = self._finished_at_start.pop(completed.task.index, {})
        outcomes = []
        for outcome in completed.outcomes:
            if outcome.extractor_name in finished and outcome.status == "skipped":
                outcome = finished[outcome.extractor_name]
            elif completed.was_retried and outcome.status == "skipped":  # written by an earlier attempt
                outcome = replace(outcome, status="done", reason="")
            if outcome.status == "done":
                outcome = replace(outcome, change=completed.task.change or "new")
            outcomes.append(outcome)
        return outcomes

    def _report(self, task: Task, outcomes: list[Outcome]) -> Iterator[Outcome]:
        """Log the outcomes, release the task's claim, and yield the outcomes that are next in order."""
        outcomes = [outcome.with_name(task.name) for outcome in outcomes]
        claim = self._claims_held.pop(task.name, None)
        self._running_names.discard(task.name)
        self._release_similar(task)
        self._health.add(task, outcomes)
        self.has_local_videos |= task.is_local
        self.num_ended += 1
        if self._write_error is None:
            self._updater.remember(task, outcomes)
        try:
            unlogged = (outcome for outcome in outcomes if not self._is_logged(task, outcome))
            self._pending_entries += (self._to_log_entry(task, outcome) for outcome in unlogged)
            if claim is not None or time.monotonic() - self._flushed_at > FLUSH_INTERVAL_SECONDS:
                self._flush_log()
        except WriteError:
            yield from outcomes  # their reasons are more informative than this error
            raise
        finally:
            if claim is not None:
                claim.release()
        if all(outcome.status == "skipped" for outcome in outcomes) and self._is_done_elsewhere(task):
            self._observer.done_elsewhere()
        self._observer.ended(outcomes)
        yield from self._in_order(task, outcomes)
        if self._run_log is not None and any(outcome.error == WriteError.__name__ for outcome in outcomes):
            self._run_log.check_can_write()
        self._health.check()

    def _in_order(self, task: Task, outcomes: list[Outcome]) -> Iterator[Outcome]:
        """Yield the outcomes of the finished tasks that no unfinished task precedes."""
        self._in_progress[task.index] = outcomes
        for index, finished in list(self._in_progress.items()):
            if finished is None:
                return
            del self._in_progress[index]
            yield from finished

    def _is_logged(self, task: Task, outcome: Outcome) -> bool:
        """Return True if a previous run or another process has logged the same outcome."""
        if outcome.status == "skipped" and self._run_log is not None and not self._run_log.has_read:
            return True  # by the run that wrote the outputs
        if outcome.status == "done":
            return False
        logged = self._last_logged(task, outcome.extractor_name, reread=False)
        if logged is None or outcome.status != "skipped" or logged.status not in ("done", "skipped"):
            logged = self._last_logged(task, outcome.extractor_name)
        if logged is None:
            return False
        if outcome.status == "skipped":
            return logged.status in ("done", "skipped") and not self._legacy_audit.needs_audit(task, outcome)
        is_same = logged.status == outcome.status and logged.reason == outcome.reason
        return is_same and (logged.is_new or outcome.status == NOT_APPLICABLE)

    def _last_logged(self, task: Task, name: str, *, reread: bool = True) -> LoggedOutcome | None:
        if self._run_log is None or not self._run_log.has_read:
            return None
        provenance = self._decider.provenance[name]
        return self._run_log.get_latest_outcome(provenance.feature, provenance.model_name, task.video, reread=reread)

    def _to_log_entry(self, task: Task, outcome: Outcome) -> dict[str, Any]:
        return outcome_to_log_entry(outcome, task.video, self._decider.provenance[outcome.extractor_name].model_name)

    def _flush_log(self) -> None:
        entries, self._pending_entries = self._pending_entries, []
        if self._run_log is not None and entries and self._write_error is None:
            self._run_log.append(entries)
        self._flushed_at = time.monotonic()


def _get_similarity_key(task: Task) -> tuple[Hashable, ...]:
    return task.fingerprint.size_bytes, task.fingerprint.sample_digest, task.video.segment
