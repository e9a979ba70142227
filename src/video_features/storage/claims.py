"""Claims, which divide videos among processes that share an output folder.

    .video_features/claims/
        3f9a….lease     one per process: its host and PID, touched regularly as a heartbeat
        3f9a….name      contains "3f9a….lease"
        c01d….claim     one per claimed output: a hard link to (or a copy of) its owner's .name file

A claim is taken over immediately if its process has died on this host, and otherwise after `lease_seconds` without a
heartbeat. So two processes work on the same output only if one was suspended for that long. Even then no file is
corrupted, because all writes are atomic.
"""

from __future__ import annotations

import logging
import os
import socket
import sys
import time
import uuid
from collections.abc import Iterable, Iterator
from contextlib import closing, contextmanager, nullcontext
from dataclasses import dataclass
from pathlib import Path

from filelock import LeaseSettingsMismatch, SoftFileLease, Timeout

from ..errors import SettingsError
from .atomic_write import remove_stale_temporaries, short_hash, translate_write_errors
from .file_lock import file_lock

log = logging.getLogger(__name__)

POLL_SECONDS = 0.5
POLLS_PER_LEASE_CHECK = 3  # a check takes about 15 file system calls
NO_SUCH_PROCESS_ERROR = 87  # Windows: ERROR_INVALID_PARAMETER


class ClaimManager:
    """This process's claims under `root`. An output is identified by the path of its sidecar file.

    All processes must use the same `lease_seconds`.
    """

    def __init__(self, root: Path, lease_seconds: float) -> None:
        self._root = root
        self._folder = _claims_folder(root)
        self._lease_seconds = lease_seconds
        self._lease: SoftFileLease | None = None  # acquired with the first claim
        self._held = set[Path]()
        self._other_leases: dict[str, SoftFileLease] = {}  # by file name; kept because they track heartbeats
        self._empty_since: dict[Path, float] = {}
        self._holders: dict[str, str | None] = {}  # lease names by claim file name, as last read, oldest first
        self._num_polls = 0
        self._takeovers = self._folder.with_name("takeovers.lock")

    def claim(self, sidecars: Iterable[Path]) -> Claim | None:
        """Claim all of these outputs, or return None if another process holds any of them.

        Raises:
            WriteError: The claim files cannot be written.
            SettingsError: Another process uses a different `lease_seconds`.
        """
        try:
            with translate_write_errors(self._folder):
                return self._claim(sorted(sidecars))
        except LeaseSettingsMismatch as error:
            raise SettingsError(
                f"claim_seconds={self._lease_seconds:g} differs from that of another process that shares {self._root} "
                f"({error}); give all processes the same value"
            ) from error

    def is_claimed(self, sidecars: Iterable[Path]) -> bool:
        """Return whether any of these outputs has a claim file, even one of a dead process."""
        return any(os.path.lexists(claim_path(self._root, sidecar)) for sidecar in sidecars)

    def poll(self) -> set[Path]:
        """Return the claim files whose processes seem alive. The others are worth an attempt to `claim`.

        A waiting process calls this regularly, so its cost does not grow with the claims: it lists the folder, reads
        the new claims and one known claim, and sometimes checks one lease.
        """
        with translate_write_errors(self._folder):
            try:
                names = {path.name for path in self._folder.iterdir()}
            except FileNotFoundError:
                return set()
            # Leaving out the oldest gets it read again, in case it has changed hands.
            known = list(self._holders.items())[1:]
            self._holders = {name: lease for name, lease in known if lease and name in names}
            for name in names - self._holders.keys():
                if name.endswith(".claim") and self._folder / name not in self._held:
                    self._holders[name] = _read_claim(self._folder / name)
            leases = sorted(names.intersection(self._holders.values()))
            self._num_polls += 1
            turn, pause = divmod(self._num_polls, POLLS_PER_LEASE_CHECK)
            if leases and pause == 1:
                lease = leases[turn % len(leases)]
                try:
                    if self._reap_if_expired(lease):
                        names.remove(lease)
                except LeaseSettingsMismatch:  # `claim` reports it
                    names.remove(lease)
        return self._held | {self._folder / name for name, lease in self._holders.items() if lease in names}

    def list_claim_files(self, sidecars: Iterable[Path]) -> list[Path]:
        return [claim_path(self._root, sidecar) for sidecar in sidecars]

    def close(self) -> None:
        """Stop the heartbeat. Call this after releasing all claims."""
        if self._lease is not None:
            _remove(_link_target(self._lease))
            self._lease.release()
            self._lease = None

    def _claim(self, sidecars: list[Path]) -> Claim | None:
        if self._lease is not None and self._lease.compromise is not None:  # it expired while we were suspended
            self.close()
        self._lease = self._lease or self._start_lease()
        claim = Claim(self._lease, self._held)
        try:
            for sidecar in sidecars:
                path = claim_path(self._root, sidecar)
                if not self._create(path, self._lease) and not self._take_over(path, self._lease, sidecar):
                    return None
                claim.add(path)
            return claim
        finally:
            if len(claim.paths) < len(sidecars):
                claim.release()

    def _start_lease(self) -> SoftFileLease:
        """Remove the leases of killed processes, and start this process's heartbeat."""
        self._folder.mkdir(parents=True, exist_ok=True)
        for path in self._folder.glob("*.lease"):
            self._reap_if_expired(path.name)
        for path in self._folder.glob("*.name"):
            if not path.with_suffix(".lease").exists():
                _remove(path)
        lease = self._open_lease(f"{uuid.uuid4().hex}.lease")
        lease.acquire()
        _link_target(lease).write_text(Path(lease.lock_file).name, encoding="utf-8")
        return lease

    def _open_lease(self, name: str) -> SoftFileLease:
        return SoftFileLease(self._folder / name, lease_duration=self._lease_seconds, thread_local=False)

    def _take_over(self, path: Path, lease: SoftFileLease, sidecar: Path) -> bool:
        """Take over a claim if its process has died, and remove the partial files that it left."""
        if not self._is_abandoned(path):
            return False
        with file_lock(self._takeovers):  # so that only one process removes it
            if not self._is_abandoned(path):
                return False
            remove_stale_temporaries(sidecar)
            _remove(path)
        return self._create(path, lease)

    def _create(self, path: Path, lease: SoftFileLease) -> bool:
        """Create a claim file, or return False if it exists.

        Hard links are preferred because ext4 allocates inodes slowly after many deletions. Windows gets copies: it
        cannot remove a file while another link to it is open.
        """
        name = Path(lease.lock_file).name
        if sys.platform == "win32":
            return _create_exclusive(path, name)
        try:
            path.hardlink_to(_link_target(lease))
        except FileExistsError:  # possibly our own link: network file systems resend unanswered requests
            return path not in self._held and _read_claim(path) == name
        except OSError:
            return _create_exclusive(path, name)
        return True

    def _is_abandoned(self, path: Path) -> bool:
        """Return whether the process that created a claim file has died."""
        lease_name = _read_claim(path)
        if lease_name == "":  # its process is about to write the name, or was killed before it could
            empty_since = self._empty_since.setdefault(path, time.monotonic())
            return time.monotonic() - empty_since >= self._lease_seconds
        self._empty_since.pop(path, None)
        return lease_name is not None and self._reap_if_expired(lease_name)

    def _reap_if_expired(self, name: str) -> bool:
        """Return whether a lease's process has died, and if so remove the lease."""
        if name not in self._other_leases:
            self._other_leases[name] = self._open_lease(name)
        lease = self._other_leases[name]
        if Path(lease.lock_file).exists():
            try:
                lease.acquire(blocking=False)
            except Timeout:
                return False
            _remove(_link_target(lease))
            lease.release()
        del self._other_leases[name]
        return True


@contextmanager
def hold_claim(root: Path, sidecar: Path, lease_seconds: float, *, blocking: bool = True) -> Iterator[bool]:
    """Claim any path under `root` for the duration of the block, and yield whether that succeeded."""
    with closing(ClaimManager(root, lease_seconds)) as claims:
        claim = claims.claim([sidecar])
        if claim is None and blocking:
            log.info("Waiting for another process that is working on %s", sidecar)
        while claim is None and blocking:
            time.sleep(POLL_SECONDS)
            claim = claims.claim([sidecar])
        with claim or nullcontext():
            yield claim is not None


class Claim:
    """The exclusive right to write some outputs. As a context manager, it is released on exit."""

    def __init__(self, lease: SoftFileLease, held: set[Path]) -> None:
        self._lease = lease
        self._held = held  # all claim files of this process
        self.paths: list[Path] = []

    def add(self, path: Path) -> None:
        self.paths.append(path)
        self._held.add(path)

    def release(self) -> None:
        while self.paths:
            path = self.paths.pop()
            self._held.discard(path)
            if self._lease.compromise is None:  # otherwise another process may have taken over the claim
                _remove(path)

    def __enter__(self) -> Claim:
        return self

    def __exit__(self, *_: object) -> None:
        self.release()


def _create_exclusive(path: Path, text: str) -> bool:
    """Write a new file, or return False if it exists."""
    try:
        with path.open("x", encoding="utf-8") as file:
            file.write(text)
    except FileExistsError:
        return False
    except PermissionError:
        if sys.platform == "win32" and path.parent.is_dir():  # it is being removed
            return False
        raise
    return True


def _read_claim(path: Path) -> str | None:
    """Return the lease name in a claim file, or None if the file is gone."""
    try:
        return path.read_text(encoding="utf-8")
    except FileNotFoundError:
        return None
    except PermissionError:
        if sys.platform == "win32":  # it is being removed
            return None
        raise


def _remove(path: Path) -> None:
    """Remove a file if it exists. Windows refuses while another process reads it, so retry for a second there."""
    deadline = time.monotonic() + 1
    while True:
        try:
            return path.unlink(missing_ok=True)
        except PermissionError:
            if sys.platform != "win32":
                raise
            if time.monotonic() > deadline:
                return None  # a leftover claim expires with its process
            time.sleep(0.01)


def _link_target(lease: SoftFileLease) -> Path:
    """Return the file that holds a lease's name, to which its process's claims are hard links."""
    return Path(lease.lock_file).with_suffix(".name")


def _claims_folder(root: Path) -> Path:
    return root / ".video_features" / "claims"


def claim_path(root: Path, sidecar: Path) -> Path:
    return _claims_folder(root) / f"{short_hash(sidecar.relative_to(root).as_posix(), 16)}.claim"


def lease_path(root: Path, sidecar: Path) -> Path:
    """Return the lease of the process that claimed an output. Raises FileNotFoundError if it is unclaimed."""
    return _claims_folder(root) / claim_path(root, sidecar).read_text(encoding="utf-8")


@dataclass(frozen=True)
class ClaimHolder:
    """The process that holds a claim."""

    host: str
    process: int
    silent_seconds: float  # since its last heartbeat

    def __str__(self) -> str:
        return f"{self.host}, process {self.process}, last heartbeat {self.silent_seconds:.0f} s ago"


def read_claim_holder(root: Path, sidecar: Path) -> ClaimHolder | None:
    """Return the live process that claimed an output, if any."""
    try:
        path = lease_path(root, sidecar)
        silent_seconds = max(0.0, time.time() - path.stat().st_mtime)
    except OSError:
        return None
    owner = SoftFileLease(path, thread_local=False).owner
    if owner is None or silent_seconds > (owner.lease_duration or 0) or is_process_dead(owner.hostname, owner.pid):
        return None
    return ClaimHolder(owner.hostname, owner.pid, silent_seconds)


def is_process_dead(host: str, pid: int) -> bool:
    """Return whether a process ran on this host and has exited; False if that cannot be determined."""
    if host != socket.gethostname():
        return False
    if sys.platform == "win32":  # there, `os.kill(pid, 0)` would send Ctrl-C
        import _winapi

        try:
            handle = _winapi.OpenProcess(_winapi.SYNCHRONIZE, False, pid)
        except OSError as error:
            return error.winerror == NO_SUCH_PROCESS_ERROR
        try:
            return _winapi.WaitForSingleObject(handle, 0) == _winapi.WAIT_OBJECT_0
        finally:
            _winapi.CloseHandle(handle)
    try:
        os.kill(pid, 0)
    except OSError as error:
        return isinstance(error, ProcessLookupError)
    return False
