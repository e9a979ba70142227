"""A lease is a file that a process touches regularly, so that other processes can tell that it is still alive.

filelock's `SoftFileLease` is not used: it needs `RENAME_EXCHANGE` and stable inode numbers, which network and FUSE
mounts lack.
"""

import errno
import logging
import os
import socket
import sys
import threading
import time
from dataclasses import dataclass
from pathlib import Path

from ..._utils.logs import log_and_ignore
from ..._utils.process import is_own_process
from ..atomic_write import remove_file
from ..file_versions import estimate_tick_ns
from ..mounts import read_clock

log = logging.getLogger(__name__)

HEADER = b"lease\n"  # each heartbeat writes it again
HEARTBEATS_PER_LEASE = 3
FIRST_PAUSE_SECONDS = 0.002
REMINDER_SECONDS = 60.0
LONG_WAIT_SECONDS = 5.0


class Lease:
    """This process's lease, which a thread renews until `release`. It expires after `seconds` without renewal."""

    def __init__(self, path: Path, seconds: float) -> None:
        """Write a lease file that names this process, and start a thread that renews it before `seconds` elapse."""
        self.path = path
        self._seconds = seconds
        self._pid = os.getpid()
        self._is_lost = False
        self._released = threading.Event()
        fields = {
            "pid": self._pid,
            "host": socket.gethostname(),
            "duration": seconds,
            "namespace": _get_pid_namespace(),
        }
        path.write_bytes(HEADER + os.fsencode("".join(f"{key}={value}\n" for key, value in fields.items())))
        self._renewed_at = time.time()  # the monotonic clock stands still while a machine sleeps
        threading.Thread(target=self._send_heartbeats, name="lease", daemon=True).start()

    def is_held(self) -> bool:
        """Return whether this process still owns the lease. A forked child never does.

        The lease is lost if another process removed it as expired while this process was suspended.
        """
        if os.getpid() != self._pid:
            return False
        if time.time() - self._renewed_at > self._seconds:
            self._renew()
        return not self._is_lost

    def release(self) -> None:
        self._released.set()
        if self.is_held():
            with log_and_ignore(OSError, log, "Leaving %s to expire", self.path):
                remove_file(self.path)

    def _send_heartbeats(self) -> None:
        while not self._is_lost and not self._released.wait(self._seconds / HEARTBEATS_PER_LEASE):
            self._renew()

    def _renew(self) -> None:
        """Update the lease's modification time by writing to the file.

        A write gets the server's time, whereas `utime` sends the client's time over sshfs and SMB.
        """
        try:
            with self.path.open("r+b") as file:
                file.write(HEADER)
            self._renewed_at = time.time()
        except OSError as error:
            log.debug("Missed a heartbeat of %s: %s", self.path, error)
            self._is_lost = isinstance(error, FileNotFoundError)


@dataclass(frozen=True)
class LeaseHolder:
    """The process that owns a lease file, and its last heartbeat. Times come from the file system's clock."""

    host: str
    process: int
    lease_seconds: float
    heartbeat_ns: int
    silent_seconds: float
    has_exited: bool = False

    def __str__(self) -> str:
        return f"{self.host}, process {self.process}, last heartbeat {self.silent_seconds:.0f} s ago"

    @property
    def max_silent_seconds(self) -> float:
        return self.lease_seconds + estimate_tick_ns(self.heartbeat_ns) / 1e9

    @property
    def is_alive(self) -> bool:
        return not self.has_exited and self.silent_seconds <= self.max_silent_seconds


def read_lease(path: Path, default_seconds: float = 0.0) -> LeaseHolder | None:
    """Return the process that owns a lease file, or None if the file is gone.

    A damaged or empty file counts as a lease of `default_seconds` by an unknown process.
    """
    try:
        with path.open("rb") as file:  # unlike `stat`, opening bypasses the attribute cache of NFS
            lines = os.fsdecode(file.read()).splitlines()
            heartbeat_ns = os.fstat(file.fileno()).st_mtime_ns
    except OSError as error:
        if is_removed(error):
            return None
        raise
    silent_seconds = max(0.0, read_clock(path.parent) - heartbeat_ns / 1e9)  # time since the last heartbeat
    fields = dict(line.split("=", 1) for line in lines if "=" in line)
    try:
        host, pid, seconds = fields["host"], int(fields["pid"]), float(fields["duration"])
    except KeyError, ValueError:
        return LeaseHolder("an unknown host", 0, default_seconds, heartbeat_ns, silent_seconds)
    # A process in another container is invisible from here, and must not be mistaken for a dead process.
    is_pid_visible = fields.get("namespace") == _get_pid_namespace()
    has_exited = is_pid_visible and is_process_dead(host, pid)
    return LeaseHolder(host, pid, seconds, heartbeat_ns, silent_seconds, has_exited)


def is_removed(error: OSError) -> bool:
    """Return whether a lease or a claim could not be opened because another process has removed it."""
    is_being_removed = sys.platform == "win32" and isinstance(error, PermissionError)
    return is_being_removed or error.errno in (errno.ENOENT, errno.ESTALE)


class Wait:
    """Backs off between attempts to get a lock or a claim, and regularly logs that this process is waiting."""

    def __init__(self, max_pause_seconds: float = 1.0, *, quiet_seconds: float = 0.0) -> None:
        self._max_pause_seconds = max_pause_seconds
        self._started_at = time.monotonic()
        self._next_message_seconds = quiet_seconds

    @property
    def seconds(self) -> float:
        return time.monotonic() - self._started_at

    @property
    def is_report_due(self) -> bool:
        return self.seconds >= self._next_message_seconds

    def report(self, awaited: str) -> None:
        """Log what is awaited. Python programs show only warnings by default, so there a long wait is a warning."""
        is_hidden = not is_own_process() and not log.isEnabledFor(logging.INFO)
        if is_hidden and self.seconds < LONG_WAIT_SECONDS:
            return
        self._next_message_seconds = self.seconds + REMINDER_SECONDS
        log.log(logging.WARNING if is_hidden else logging.INFO, "Waiting for %s", awaited)

    def pause(self, path: Path, holder: LeaseHolder | None) -> None:
        """Sleep before the next attempt. Each pause doubles the total wait, until pauses reach `max_pause_seconds`."""
        if self.is_report_due:
            details = f" ({holder})" if holder else ""
            self.report(f"another process that holds {path}{details}")
        time.sleep(min(FIRST_PAUSE_SECONDS + self.seconds, self._max_pause_seconds))


def _get_pid_namespace() -> str:
    """Return the PID namespace. Containers may share a host name, although they cannot see each other's processes."""
    return Path(os.path.realpath("/proc/self/ns/pid")).name if sys.platform == "linux" else ""


def is_process_dead(host: str, pid: int) -> bool:
    """Return whether a process ran on this host and has exited; False if that cannot be determined."""
    if host != socket.gethostname():
        return False
    import psutil

    return not psutil.pid_exists(pid)
