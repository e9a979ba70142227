"""Submits the videos that are neither done nor claimed by another process, and logs every outcome."""

import logging
import time
from collections import deque
from collections.abc import Callable, Generator, Iterable, Iterator
from contextlib import ExitStack
from dataclasses import replace
from functools import cache
from typing import NamedTuple

from ..errors import WriteError
from ..inputs.tasks import ArchiveTasks, Task, flatten_tasks
from ..outputs.file_sink import FileSink
from ..outputs.kind_marker import FolderTakenError
from ..outputs.run_log import RunLog
from ..results import NOT_APPLICABLE, Outcome
from ..storage.concurrency import map_concurrently
from ..storage.locks.claims import ClaimManager
from .engines.base import Completed, Executor, Observer
from .resume.output_updater import OutputUpdater
from .resume.update_decision import Decision, UpdateDecider, Verb
from .run_context import RunContext
from .scheduling.health import RunHealth
from .scheduling.outcome_log import OutcomeLog
from .scheduling.outcome_order import OutcomeOrder
from .scheduling.task_claims import TaskClaims
from .scheduling.waiting_copies import WaitingCopies

log = logging.getLogger(__name__)

# The maximum number of tasks that may wait for another task with the same output name or the same content.
MAX_DEFERRED = 256
# How often to check whether other processes have released their claims.
POLL_SECONDS = 0.5


class _Unchanged(NamedTuple):
    task: Task
    outcomes: list[Outcome]


_LookedUp = _Unchanged | tuple[Decision, dict[str, Outcome]]


class Scheduler:
    """Submits tasks to an executor, and yields their outcomes.

        task -> look up outputs -> claim -> decide -> update or copy -> submit -> log -> release the claim -> yield
                 |                 |
                 |                 +- claimed by another process: retry once the video is done or released
                 +- nothing to write: log and yield
                 +- perhaps a copy of a video in progress: wait for that video

    A claim is a lock on a video's outputs, which keeps other processes from extracting the same video. If `claims` is
    None, other processes that write to the same folder are ignored.

    Args:
        write_error: Why the output folder is read-only. It is raised for the first video that needs new arrays.
        before_values: Called before any features are computed or copied. It may raise, to stop the run.
        on_decision: Called with the decision about each video, before any extraction of that video. It is not called
            for unchanged videos that the fast path skips.
    """

    def __init__(
        self,
        context: RunContext,
        decider: UpdateDecider,
        executor: Executor,
        claims: ClaimManager | None,
        run_log: RunLog | None,
        observer: Observer,
        write_error: WriteError | None = None,
        *,
        before_values: Callable[[], object] = lambda: None,
        on_decision: Callable[[Decision], object] = lambda _: None,
    ) -> None:
        self.has_local_videos = False
        self.num_ended = 0
        self._context = context
        self._decider = decider
        self._executor = executor
        self._observer = observer
        self._write_error = write_error  # set if the output folder is read-only
        self._before_values = before_values
        self._on_decision = on_decision
        self._updater = OutputUpdater(context, decider)
        self._log = OutcomeLog(context, run_log, is_read_only=write_error is not None)
        # Claims are locks on output names, which keep jobs that share a folder from extracting the same video.
        self._claims = TaskClaims(claims, context, self._log)
        self._copies = WaitingCopies()
        self._order = OutcomeOrder(executor)
        history = run_log
        if run_log is not None and not run_log.has_read and context.sink.root is not None:
            # A run that streams its video list has not read the log. `RunHealth` gets a separate reader, which it uses
            # only if a model fails.
            history = RunLog(context.sink.root)
        self._health = RunHealth(context.provenance, history, shares_videos=claims is not None)
        # The output names of the tasks in progress. Without claims, this keeps two tasks from writing to one name.
        self._running_names: set[str] = set()
        # By task index, the outcomes of the features that needed no extraction.
        self._finished_at_start: dict[int, dict[str, Outcome]] = {}
        # Tasks to retry, because their output name was in use or has just changed.
        self._deferred: deque[Task] = deque()
        # Tasks that can start now, because the task or the process that they waited for has finished.
        self._released: deque[Task] = deque()
        self._polled_at = time.monotonic()
        self._warn_once = cache(log.warning)  # a video may be looked up several times

    @property
    def shares_folder(self) -> bool:
        return self._claims.shares_folder

    def outcomes(self, tasks: Iterable[Task | ArchiveTasks]) -> Iterator[Outcome]:
        """Yield each task's outcomes as it finishes.

        Raises:
            WriteError: The output folder has become unwritable.
            VideoFeaturesError: No worker can run a model.
        """
        remaining = self._look_up_all(tasks)
        has_more = True  # whether `remaining` may have more tasks
        try:
            while True:
                if has_more:
                    has_more = yield from self._start_new_tasks(remaining)
                # No new task can start if the list has ended, or if too many duplicate videos are waiting to reuse
                # the outputs of a video in progress.
                can_only_wait = not has_more or self._copies.num_waiting >= MAX_DEFERRED
                yield from self._start_waiting_tasks(may_poll=can_only_wait)
                if self._can_start_task(has_more=has_more):
                    continue
                is_waiting = self._has_waiting_tasks()
                if self._executor.is_idle() and can_only_wait:
                    if not is_waiting and not has_more:
                        return
                    self._wait_for_others()  # the waiting tasks depend on other processes
                yield from self._collect(POLL_SECONDS if is_waiting else None)
                # Return to the archives that were passed over because another process was reading them.
                if not has_more and self._claims.busy_archives:
                    remaining = self._look_up_all(self._claims.take_busy_archives())
                    has_more = True
        finally:
            with ExitStack() as stack:  # runs every callback, in reverse order, even if some raise
                stack.callback(remaining.close)
                stack.callback(self._observer.close)
                stack.callback(self._decider.verdicts.save)
                stack.callback(self._log.close)
                stack.callback(self._updater.close)
                stack.callback(self._claims.close)
                stack.callback(self._executor.shutdown)

    def _start_new_tasks(self, remaining: Iterator[_LookedUp]) -> Generator[Outcome, None, bool]:
        """Start tasks while there is room, and yield the outcomes that are ready. Returns False after the last task."""
        while self._accepts_more():
            looked_up = next(remaining, None)
            if looked_up is None:
                return False
            if isinstance(looked_up, _Unchanged):
                yield from self._report_unchanged(*looked_up)
            else:
                yield from self._start(*looked_up)
            if not self._executor.is_idle():
                yield from self._collect(timeout=0)
        return True

    def _start_waiting_tasks(self, *, may_poll: bool) -> Iterator[Outcome]:
        """Retry the tasks that have been waiting for another task or another process."""
        self._release_held_tasks(may_poll=may_poll)
        for task in self._take_deferred():
            yield from self._start(*self._look_up(task))

    def _can_start_task(self, *, has_more: bool) -> bool:
        if self._released and self._executor.has_room():
            return True
        return has_more and self._accepts_more()

    def _has_waiting_tasks(self) -> bool:
        return bool(self._deferred or self._claims.held_elsewhere or self._claims.busy_archives)

    def _look_up_all(self, groups: Iterable[Task | ArchiveTasks]) -> Generator[_LookedUp]:
        storage = self._context.sink.storage
        concurrency = 1 if storage is None else storage.concurrency
        tasks = self._claims.claim_archives(groups) if self._write_error is None else flatten_tasks(groups)
        return map_concurrently(self._look_up_first, self._claims.skip_claimed(tasks), concurrency)

    def _accepts_more(self) -> bool:
        if self._released or self._copies.num_waiting >= MAX_DEFERRED or not self._claims.has_room():
            return False
        return self._executor.has_room() and (self._claims.is_enabled or len(self._deferred) < MAX_DEFERRED)

    def _release_held_tasks(self, *, may_poll: bool) -> None:
        if not self._claims.held_elsewhere:
            return
        polls = may_poll and self._executor.has_room() and time.monotonic() - self._polled_at >= POLL_SECONDS
        if polls:
            self._polled_at = time.monotonic()
        self._released.extend(self._claims.take_released(polls=polls))

    def _wait_for_others(self) -> None:
        if not self._claims.is_enabled:
            return
        self._claims.report_wait()
        self._observer.waiting()
        time.sleep(POLL_SECONDS)

    def _look_up(self, task: Task) -> tuple[Decision, dict[str, Outcome]]:
        """Decide what a task needs, before its outputs are claimed. This may run in a background thread.

        Returns the decision and, if nothing has to be written, the task's outcomes by extractor name.
        """
        sink = self._context.sink
        # Outputs that another job has just written need no check for damage.
        if isinstance(sink, FileSink) and task.error is None and self._claims.is_done_elsewhere(task):
            for provenance in self._context.provenance.values():
                sink.note_fresh(task.name, provenance)
        decision = self._decider.look_up(task)
        if decision.writes:
            return decision, {}
        return decision, self._decider.to_outcomes(decision)

    def _look_up_first(self, task: Task) -> _LookedUp:
        """Like `_look_up`, with a fast path for a video that a previous run has finished."""
        may_have_new_outputs = task.name in self._running_names or (
            self.shares_folder and self._claims.is_done_elsewhere(task)
        )
        outcomes = None if may_have_new_outputs else self._decider.unchanged.skip(task)
        return self._look_up(task) if outcomes is None else _Unchanged(task, outcomes)

    def _report_unchanged(self, task: Task, outcomes: list[Outcome]) -> Iterator[Outcome]:
        log.debug("%s: skip (%s, and unchanged)", task.location, outcomes[0].reason)
        self._log.add_unchanged(task, outcomes)
        self.num_ended += 1
        self.has_local_videos = True
        self._observer.ended(outcomes)
        return self._order.finish(task, outcomes)

    def _start(self, first: Decision, outcomes: dict[str, Outcome]) -> Iterator[Outcome]:
        """Submit a task to the executor, postpone it, or yield its outcomes at once if it needs no extraction.

        `first` and `outcomes` are the preliminary results of `_look_up`. A task that has to write is claimed and then
        decided again, because another process may have written its outputs in the meantime.
        """
        decision = self._decider.avoid_taken_name(first)
        task = decision.task
        if task.name in self._running_names:  # names in a streamed list are not checked for uniqueness
            self._deferred.append(task)
            return
        # `_write_error` is set if the output folder is read-only.
        if self._write_error is not None and self._needs_new_arrays(decision):
            raise self._write_error
        if decision.writes and self._write_error is None:
            claimed = self._claim_and_decide(task)
            if claimed is None:  # the task was queued, and will be started again later
                return
            decision = claimed
            if decision.has(Verb.EXTRACT) or decision.has(Verb.COPY):
                self._before_values()
            # Do what needs no model, such as copying outputs.
            outcomes = self._updater.carry_out(decision)
            # Do not extract a feature for which another job has just found the video to be broken.
            names_to_extract = decision.actions.keys() - outcomes.keys()
            outcomes |= self._log.find_new_failures(task, names_to_extract)
        elif decision is not first or decision.writes:  # the name has changed, or the folder is read-only
            outcomes = self._decider.to_outcomes(decision)
        self._log_decision(decision)
        self._on_decision(decision)
        # If every feature already has an outcome, there is nothing to extract.
        if len(outcomes) == len(decision.actions):
            yield from self._report(decision.task, [outcomes[name] for name in decision.actions])
        else:
            self._submit(decision, outcomes)

    def _claim_and_decide(self, task: Task) -> Decision | None:
        """Lock (claim) a task's outputs against other jobs, and decide again. Returns None if the task has to wait."""
        # If a possibly identical video is being extracted, wait in order to reuse its outputs.
        if self._decider.reuses_copies and self._copies.hold_back(task, self._claims.held_elsewhere):
            self._order.reserve(task)  # keep the task's place in the order of outcomes
            return None
        if not self._claims.claim(task):  # another process holds the claim
            return None
        decision = self._decider.decide(task.identify_again())
        if decision.task.name != task.name:  # another process has just given the name to another video
            self._claims.release(task)
            self._deferred.append(decision.task)
            return None
        return decision

    def _needs_new_arrays(self, decision: Decision) -> bool:
        """Return whether a feature must be extracted, ignoring features that are logged as not applicable."""
        missing = [name for name, action in decision.actions.items() if action.verb is Verb.EXTRACT]
        logged = (self._log.get_latest(decision.task, name) for name in missing)
        return any(outcome is None or outcome.status != NOT_APPLICABLE for outcome in logged)

    def _log_decision(self, decision: Decision) -> None:
        for name, action in decision.actions.items():
            log.debug("%s: %s: %s (%s)", decision.task.location, name, action.verb.value, action.reason)
            if action.damage is not None:
                self._warn_once("%s; recomputing", action.damage)

    def _submit(self, decision: Decision, settled: dict[str, Outcome]) -> None:
        """Send a task to the executor. `settled` has the outcomes of its features that need no extraction."""
        unsettled = next(name for name in decision.actions if name not in settled)
        task = replace(decision.task, change=decision.get_change(unsettled))
        self._order.reserve(task)
        if self._context.sink.root is not None and not self._claims.is_enabled:
            self._running_names.add(task.name)
        self._finished_at_start[task.index] = settled
        if task.packed is not None:
            task.packed.hand_over()
        self._executor.submit(task)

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
            self._claims.lift_limit()
            yield from self._report(completed.task, self._merge_outcomes(completed))

    def _merge_outcomes(self, completed: Completed) -> list[Outcome]:
        """Combine a worker's outcomes with the outcomes that were already known when the task was submitted."""
        finished = self._finished_at_start.pop(completed.task.index, {})
        outcomes = []
        for outcome in completed.outcomes:
            # The worker skips a feature that was handled before submission. The earlier outcome says what was done.
            if outcome.extractor_name in finished and outcome.status == "skipped":
                outcome = finished[outcome.extractor_name]
            elif completed.was_retried and outcome.status == "skipped":  # written by an earlier attempt
                outcome = replace(outcome, status="done", reason="")
            if outcome.status == "done":
                # Record how the video has changed since the previous run.
                outcome = replace(outcome, change=completed.task.change)
            outcomes.append(outcome)
        return outcomes

    def _report(self, task: Task, outcomes: list[Outcome]) -> Iterator[Outcome]:
        """Log the outcomes, release the task's claim, and yield the outcomes that are next in order."""
        self._check_not_taken(outcomes)
        outcomes = [outcome.with_name(task.name) for outcome in outcomes]
        self._running_names.discard(task.name)
        if task.packed is not None:
            task.packed.release()  # the temporary copy of an archive member
        # A video that may be a copy of this video has waited to reuse its outputs, and can start now.
        copy = self._copies.finish(task)
        if copy is not None:
            self._released.append(copy)
        self._health.add(task, outcomes)
        self.has_local_videos |= task.is_local
        self.num_ended += 1
        if self._write_error is None:  # the output folder is writable
            self._updater.remember(task, outcomes)
        try:
            self._log.add(task, outcomes)
            # Flush before releasing the claim, so that the next process to claim the video sees the outcome.
            if self._claims.holds(task):
                self._log.flush()
        except WriteError:
            # Yield the outcomes first: their failure reasons tell the user more than the log's write error.
            yield from outcomes
            raise
        finally:
            self._claims.release(task)
        if all(outcome.status == "skipped" for outcome in outcomes) and self._claims.is_done_elsewhere(task):
            self._observer.done_elsewhere()
        self._observer.ended(outcomes)
        yield from self._order.finish(task, outcomes)
        if any(outcome.error == WriteError.__name__ for outcome in outcomes):
            self._log.check_can_write()  # raises if the whole folder has become unwritable
        self._health.check()  # raises if the failures so far mean that the run should stop

    def _check_not_taken(self, outcomes: Iterable[Outcome]) -> None:
        """Stop the run if another job has taken a model's folder. That is no failure of the video."""
        for outcome in outcomes:
            if outcome.error == FolderTakenError.__name__:
                assert self._context.sink.storage is not None
                raise self._context.markers[outcome.extractor_name].explain_taken(self._context.sink.storage)
