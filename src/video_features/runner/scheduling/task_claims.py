"""`TaskClaims`: which tasks this run has claimed, and which it has set aside because other processes hold them."""

from __future__ import annotations

import logging
import math
import time
from collections.abc import Collection, Iterable, Iterator
from itertools import product
from pathlib import Path

from ...errors import pluralize
from ...inputs.tasks import ArchiveTasks, Task, flatten_tasks
from ...media.video_spec import Video
from ...messages import Hint, Message
from ...storage.atomic_write import short_hash
from ...storage.locks.claims import Claim, ClaimManager
from ...storage.locks.leases import REMINDER_SECONDS
from ...storage.mounts import BUCKET_MOUNTS, get_mount_type
from ...storage.paths.locations import canonical_location, display_location
from ..resume.pending import get_claim_holder
from ..resume.update_decision import UpdateDecider
from .outcome_log import OutcomeLog

log = logging.getLogger(__name__)

MAX_FIRST_CLAIMS = 8  # per worker until a video is done: a model's first batch may take minutes, to convert or compile


class TaskClaims:
    """Without a `manager`, every claim succeeds: other processes that write to the same folder are ignored.

    Attributes:
        shares_folder: Whether this run has found another process's claim.
        busy_archives: The sequential archives that other processes were reading.
    """

    def __init__(self, manager: ClaimManager | None, decider: UpdateDecider, outcome_log: OutcomeLog) -> None:
        self.shares_folder = False
        self.busy_archives: list[ArchiveTasks] = []
        self._manager = manager
        self._decider = decider
        self._log = outcome_log
        self._limit: float = MAX_FIRST_CLAIMS * len(decider.run.device_names)
        self._held: dict[str, Claim] = {}  # by task name
        self._held_elsewhere: dict[Task, list[Path]] = {}  # with the claim files
        self._archive_claim: Claim | None = None
        self._reported_at = -math.inf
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
        """Claim a task's outputs, or set it aside and return False."""
        if self._manager is None:
            return True
        if not self._has_checked_mount:
            self._has_checked_mount = True
            self._warn_on_bucket_mount()
        sidecars = self._decider.list_sidecar_paths(task)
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
        """Yield the tasks. A sequential archive is claimed or set aside, so that only one job decompresses it."""
        for group in groups:
            if self._manager is None or isinstance(group, Task):
                yield from flatten_tasks([group])
                continue
            name = f"archive-{short_hash(display_location(canonical_location(group.location)))}"
            self._archive_claim = self._manager.claim(self._decider.list_sidecar_paths(Task(Video(name), 0, name)))
            if self._archive_claim is None:
                self.shares_folder = True
                self.busy_archives.append(group)
                continue
            if self.shares_folder:
                self._log.read()
            yield from group.tasks
            self._archive_claim.release()

    def take_busy_archives(self) -> list[ArchiveTasks]:
        archives, self.busy_archives = self.busy_archives, []
        return archives

    def skip_claimed(self, tasks: Iterable[Task]) -> Iterator[Task]:
        """Set aside the tasks that other processes hold. Each job meets every video, so this has to be cheap."""
        for task in tasks:
            if self._manager is not None and self.shares_folder and not self.is_done_elsewhere(task):
                sidecars = self._decider.list_sidecar_paths(task)
                if task.error is None and self._manager.is_claimed(sidecars):
                    self._held_elsewhere[task] = self._manager.list_claim_files(sidecars)
                    continue
                self._log.read()  # it may have been finished since the last look
            yield task

    def take_released(self, *, polls: bool) -> Iterator[Task]:
        """Yield the set-aside tasks that are logged as done. With `polls`, also yield tasks whose claims are gone."""
        live_claims = None
        if polls and self._manager is not None:
            live_claims = self._manager.poll()
            self._log.read()
        for task, claim_files in list(self._held_elsewhere.items()):
            is_free = live_claims is not None and live_claims.isdisjoint(claim_files)
            if is_free or self.is_done_elsewhere(task):
                del self._held_elsewhere[task]
                yield task

    def report_wait(self) -> None:
        """Log for whom the run is waiting, at most once a minute."""
        if time.monotonic() - self._reported_at < REMINDER_SECONDS:
            return
        if self.busy_archives:
            self._reported_at = time.monotonic()
            text = "Waiting for %s that other processes are reading, such as %s"
            log.info(
                text, pluralize(len(self.busy_archives), "archive"), display_location(self.busy_archives[0].location)
            )
            return
        for task, provenance in product(self._held_elsewhere, self._decider.provenance.values()):
            holder = get_claim_holder(self._decider.sink, task.name, provenance)
            if holder is not None:  # any other claim has just been released, or is about to be taken over
                self._reported_at = time.monotonic()
                text = "Waiting for %s that other processes are extracting, such as %s (%s)"
                log.info(text, pluralize(len(self._held_elsewhere), "video"), task.location, holder)
                return

    def close(self) -> None:
        if self._archive_claim is not None:
            self._archive_claim.release()
        for claim in self._held.values():
            claim.release()
        if self._manager is not None:
            self._manager.close()

    def _warn_on_bucket_mount(self) -> None:
        """Warn if the output folder is a mounted bucket: each machine caches its own view, and misses other claims."""
        root = self._decider.sink.root
        if not isinstance(root, Path) or self._decider.run.shard:
            return
        mount_type = get_mount_type(root)
        if mount_type in BUCKET_MOUNTS:
            hint = Hint("if several machines write there, give each its share, as in {shard}", shard="1/2")
            log.warning(
                Message(
                    "{}: is mounted with {}, so other machines cannot see which videos this job has claimed",
                    root,
                    mount_type,
                    hints=[hint],
                )
            )
