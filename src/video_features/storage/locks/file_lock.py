"""Inter-process locks on single files: OS file locks where supported, and otherwise lock files (see `claims`).

An OS lock outlives a crashed NFS client, and a suspended process keeps its locks. A waiting process therefore gives up
once the lock's holder has shown no sign of life for too long.
"""

import errno
import logging
import math
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path

from ..._utils.logs import log_and_ignore
from ..atomic_write import remove_file
from ..links import replace_link
from .claims import ClaimManager
from .leases import Lease, Wait, read_lease

log = logging.getLogger(__name__)

# Lustre mounted without `flock`, and some other network file systems, return these errors.
LOCKS_UNSUPPORTED_ERRNOS = {errno.ENOSYS, errno.EINVAL, errno.ENOTSUP, errno.EOPNOTSUPP, errno.ENOLCK}
CLAIM_SECONDS = 30.0
LEASE_SECONDS = 120.0  # an NFS 4 server frees the locks of a crashed client after 90 s
BRIEF_LOCK_SECONDS = 10.0
QUIET_SECONDS = 2.0
POLL_SECONDS = 0.1

_stuck_locks = set[Path]()


@contextmanager
def file_lock(path: Path, on_wait: Callable[[], object] = lambda: None, *, timeout: float = math.inf) -> Iterator[None]:
    """Lock `path` for a long task, calling `on_wait` once if another process holds it. The file is never removed.

    Raises:
        OSError: The folder is missing or read-only, the lock's holder has stopped without releasing it, or
            `timeout` seconds have passed.
    """
    lease_path = path.with_name(f"{path.name}.holder")
    with closing(_Lock(path)) as lock:
        if not lock.try_acquire():
            on_wait()
            _wait_while_holder_lives(lock, lease_path, timeout)
        remove_file(lease_path)  # a killed process may have left it, and it may have become a link
        lease = Lease(lease_path, LEASE_SECONDS)  # its heartbeats show waiting processes that the holder is alive
        try:
            yield
        finally:
            lease.release()


def _wait_while_holder_lives(lock: _Lock, lease_path: Path, timeout: float) -> None:
    """Wait until the lock is acquired. Raises OSError if the process that holds it stops sending heartbeats."""
    wait = Wait(POLL_SECONDS, quiet_seconds=QUIET_SECONDS)
    alive_at_seconds = 0.0
    while not lock.try_acquire():
        holder = read_lease(lease_path)
        if holder is not None and holder.is_alive:
            alive_at_seconds = wait.seconds
        if wait.seconds - alive_at_seconds > LEASE_SECONDS or wait.seconds > timeout:
            cause = f"locked by {holder or 'another process'}; end that process, or remove the file if it has crashed"
            raise OSError(errno.EDEADLK, cause, str(lock.path))
        wait.pause(lock.path, holder)


@contextmanager
def brief_lock(path: Path) -> Iterator[None]:
    """Lock `path` for one write to a log file.

    If the lock is still taken after `BRIEF_LOCK_SECONDS`, warn and run the block without the lock. At worst, this
    garbles a line, which readers of the log skip.
    """
    wait = Wait(POLL_SECONDS, quiet_seconds=QUIET_SECONDS)
    with closing(_Lock(path)) as lock:
        while not lock.try_acquire():
            if path in _stuck_locks:  # a wait for this lock has already timed out
                break
            if wait.seconds > BRIEF_LOCK_SECONDS:
                log.warning("%s: is held by a process that has stopped, so the log is written without it", path)
                _stuck_locks.add(path)
            wait.pause(path, None)
        else:  # the lock was acquired
            _stuck_locks.discard(path)
        yield


class _Lock:
    """An OS lock on a file. If the file system does not support locks, a lock file from `ClaimManager` is used."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self._resources = ExitStack()
        self._claims: ClaimManager | None = None  # set once OS locks have turned out to be unsupported

    def try_acquire(self) -> bool:
        """Try to take the lock without waiting, and return whether that succeeded.

        An OS lock is tried first. If the file system does not support locks, this call and all later calls use lock
        files (`_claims`) instead.
        """
        from filelock import lock_descriptor, unlock_descriptor  # old versions lack them, and `doctor` must still start

        if self._claims is None:
            self._resources.close()  # open the file again, in case a user has removed it
            replace_link(self.path)
            file = self._resources.enter_context(self.path.open("ab"))
            try:
                is_locked = lock_descriptor(file.fileno(), blocking=False)
                if is_locked:
                    self._resources.callback(self._unlock, unlock_descriptor, file.fileno())
                return is_locked
            except OSError as error:
                if error.errno not in LOCKS_UNSUPPORTED_ERRNOS:
                    raise
            self._claims = ClaimManager(self.path.parent, CLAIM_SECONDS, folder=Path(f"{self.path}.claims"))
            self._resources.callback(self._claims.close)
        claim = self._claims.claim([self.path])
        if claim is not None:
            self._resources.enter_context(claim)
        return claim is not None

    def _unlock(self, unlock_descriptor: Callable[[int], None], descriptor: int) -> None:
        """Unlock explicitly: closing the file is not enough while a forked child still has it open."""
        with log_and_ignore(OSError, log, "Cannot unlock %s before closing it", self.path):
            unlock_descriptor(descriptor)

    def close(self) -> None:
        self._resources.close()
