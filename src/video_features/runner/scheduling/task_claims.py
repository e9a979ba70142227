"""`TaskClaims`: which tasks this run has claimed, and which it has set aside because other processes hold them."""

import logging
import math
from collections.abc import Collection, Iterable, Iterator
from itertools import product
from pathlib import Path

from ...errors import pluralize
from ...inputs.tasks import ArchiveTasks, Task, flatten_tasks
from ...media.video_spec import Video
from ...messages import Hint, Message
from ...settings.vision_language_settings import count_requests
from ...storage.atomic_write import short_hash
from ...storage.locks.claims import Claim, ClaimManager
from ...storage.locks.leases import Wait
from ...storage.mounts import BUCKET_MOUNTS, get_mount_type
from ...storage.paths.locations import canonical_location, display_location
from ..resume.pending import get_claim_holder
from ..run_context import RunContext
from .outcome_log import OutcomeLog
from .suspended_runs import has_suspended_runs, take_over

log = logging.getLogger(__name__)

# Until the first video is done, the run claims at most this many videos per worker. Converting or compiling a model may
# take minutes, and other jobs could not take the claimed videos during that time.
MAX_FIRST_CLAIMS = 8


class TaskClaims:
    """Claims (locks) the outputs of tasks, so that jobs that share an output folder do not repeat each other's work.

    Without a `manager`, every claim succeeds, and other jobs are ignored.

    Attributes:
        shares_folder: Whether this run has found another process's claim.
        busy_archives: The sequential archives that other processes were reading.
    """

    def __init__(self, manager: ClaimManager | None, context: RunContext, outcome_log: OutcomeLog) -> None:
        self.shares_folder = False  # becomes True once another process's claim (lock) is found
        self.busy_archives: list[ArchiveTasks] = []
        self._manager = manager  # None if this run does not coordinate with other jobs
        self._context = context
        self._log = outcome_log
        # How many videos may be claimed before the first video is done. A server needs one for each request.
        num_requests = [count_requests(extractor.settings) for extractor in context.extractors]
        self._limit: float = max([MAX_FIRST_CLAIMS, *num_requests]) * len(context.run.device_names)
        self._held: dict[str, Claim] = {}  # by task name
        # The tasks that other processes have claimed, each with the paths of its claim files.
        self._held_elsewhere: dict[Task, list[Path]] = {}
        self._archive_claim: Claim | None = None
        self._wait: Wait | None = None
        self._has_checked_mount = False

    @property
    def is_enabled(self) -> bool:
        return self._manager is not None

    @property
    def held_elsewhere(self) -> Collection[Task]:
        return self._held_elsewhere.keys()

    def has_room(self) -> bool:
        return len(self._held) < self._limit

    def lift_limit(self) -> None:
        self._limit = math.inf

    def claim(self, task: Task) -> bool:
        """Claim a task's outputs and return True. If another process has them, postpone the task and return False."""
        if self._manager is None:  # this run does not coordinate with other jobs
            return True
        if not self._has_checked_mount:
            self._has_checked_mount = True
            self._warn_on_bucket_mount()
        sidecars = self._context.list_sidecar_paths(task)  # an output is locked by the path of its metadata file
        claim = self._manager.claim(sidecars)
        if claim is None:
            self.shares_folder = True
            self._held_elsewhere[task] = self._manager.list_claim_files(sidecars)
            return False
        self._held[task.name] = claim
        return True

    def holds(self, task: Task) -> bool:
        return task.name in self._held

    def release(self, task: Task) -> None:
        if self.holds(task):
            self._held.pop(task.name).release()

    def is_done_elsewhere(self, task: Task) -> bool:
        return self.is_enabled and self._log.is_newly_done(task)

    def claim_archives(self, groups: Iterable[Task | ArchiveTasks]) -> Iterator[Task]:
        """Yield the tasks of all groups, but postpone the archives that another job is reading.

        An archive without random access is claimed as a whole, so that only one job decompresses it.
        """
        for group in groups:
            if self._manager is None or isinstance(group, Task):  # claims are not in use, or this is a single video
                yield from flatten_tasks([group])
                continue
            # Claims are made on output names, so give the archive a placeholder name.
            name = f"archive-{short_hash(display_location(canonical_location(group.location)))}"
            placeholder_task = Task(Video(name), 0, name)
            self._take_from_suspended_runs(placeholder_task)
            self._archive_claim = self._manager.claim(self._context.list_sidecar_paths(placeholder_task))
            if self._archive_claim is None:  # another job has claimed the archive
                self.shares_folder = True
                self.busy_archives.append(group)
                continue
            if self.shares_folder:
                self._log.read()  # load the outcomes that other jobs have logged in the meantime
            yield from group.tasks
            self._archive_claim.release()

    def take_busy_archives(self) -> list[ArchiveTasks]:
        archives, self.busy_archives = self.busy_archives, []
        return archives

    def skip_claimed(self, tasks: Iterable[Task]) -> Iterator[Task]:
        """Yield the tasks that no other process has claimed, and postpone the rest.

        Every job runs this check for every video, so it has to be cheap.
        """
        for task in tasks:
            self._take_from_suspended_runs(task)
            # Look for claims only after another job has been seen in the output folder (`shares_folder`).
            if self._manager is not None and self.shares_folder and not self.is_done_elsewhere(task):
                sidecars = self._context.list_sidecar_paths(task)
                if task.error is None and self._manager.is_claimed(sidecars):
                    self._held_elsewhere[task] = self._manager.list_claim_files(sidecars)
                    continue
                self._log.read()  # another job may have finished the video since the log was last read
            yield task

    def take_released(self, *, polls: bool) -> Iterator[Task]:
        """Yield the postponed tasks that are logged as done. With `polls`, also yield tasks whose claims are gone."""
        live_claims = None
        if polls and self._manager is not None:
            for task in self._held_elsewhere:
                self._take_from_suspended_runs(task)
            live_claims = self._manager.poll()
            self._log.read()
        for task, claim_files in list(self._held_elsewhere.items()):
            is_free = live_claims is not None and live_claims.isdisjoint(claim_files)
            if is_free or self.is_done_elsewhere(task):
                del self._held_elsewhere[task]
                yield task

    def _take_from_suspended_runs(self, task: Task) -> None:
        if self._manager is not None and has_suspended_runs() and task.error is None:
            take_over(self._manager.list_claim_files(self._context.list_sidecar_paths(task)))

    def report_wait(self) -> None:
        """Regularly log which videos or archives the run is waiting for."""
        if self._wait is None:
            self._wait = Wait()
        if not self._wait.is_report_due:
            return
        if self.busy_archives:
            count, example = pluralize(len(self.busy_archives), "archive"), self.busy_archives[0].location
            self._wait.report(f"{count} that other processes are reading, such as {display_location(example)}")
            return
        for task, provenance in product(self._held_elsewhere, self._context.provenance.values()):
            holder = get_claim_holder(self._context.sink, task.name, provenance)
            # A claim without a holder has just been released or has expired, so it is not worth reporting.
            if holder is not None:
                count = pluralize(len(self._held_elsewhere), "video")
                self._wait.report(f"{count} that other processes are extracting, such as {task.location} ({holder})")
                return

    def close(self) -> None:
        if self._archive_claim is not None:
            self._archive_claim.release()
        for claim in self._held.values():
            claim.release()
        if self._manager is not None:
            self._manager.close()

    def _warn_on_bucket_mount(self) -> None:
        """Warn if the output folder is a mounted bucket, where caching hides one machine's claims from the others."""
        root = self._context.sink.root
        # With `shard`, each machine has its own videos, so hidden claims do no harm.
        if not isinstance(root, Path) or self._context.run.shard:
            return
        mount_type = get_mount_type(root)
        if mount_type in BUCKET_MOUNTS:
            hint = Hint(
                "if several machines write there, give each machine its share of the videos, as in {shard}", shard="1/2"
            )
            log.warning(
                Message(
                    "{}: is mounted with {}, so other machines cannot see which videos this job has claimed",
                    root,
                    mount_type,
                    hints=[hint],
                )
            )
