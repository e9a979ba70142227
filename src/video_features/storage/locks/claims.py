"""Claims are lock files that let several processes share an output folder without computing the same output.

    .video_features/claims/
        3f9a….lease     one per process: its host and PID, touched regularly as a heartbeat
        3f9a….name      contains "3f9a….lease"
        c01d….claim     one per claimed output: a hard link to (or a copy of) its owner's .name file
    c01d….claim~    short-lived: held by the process that is removing a dead process's claim

If a claim's owner ran on this host and has died, another process takes the claim over immediately. Otherwise, the claim
expires after `lease_seconds` without a heartbeat. Two processes can therefore work on the same output only if the owner
was suspended for that long. Even then no file is corrupted, because all writes are atomic. The file system only needs
exclusive creation and `unlink`.
"""

import errno
import logging
import os
import re
import sys
import time
import uuid
from collections import Counter
from collections.abc import Iterable, Iterator
from contextlib import closing, contextmanager, nullcontext
from pathlib import Path

from ..._utils.logs import log_and_ignore
from ...errors import SettingsError, WriteError, describe_os_error
from ...messages import Message
from ..atomic_write import remove_file, remove_stale_temporaries, short_hash, translate_write_errors
from ..paths.locations import is_system_file
from .leases import Lease, LeaseHolder, Wait, is_removed, read_lease

log = logging.getLogger(__name__)

POLL_SECONDS = 0.5
RELEASE_SECONDS = 10.0
MAX_TAKEOVERS = 3  # raise an error after this many failed attempts to take over the same claim
LEASE_NAME = re.compile(r"[\w-]+\.lease")


class ClaimManager:
    """Acquires this process's claims (locks) on outputs under `root`. Each output is identified by its sidecar path.

    All processes must use the same `lease_seconds`, and the same `folder` for the claim files.
    """

    def __init__(self, root: Path, lease_seconds: float, *, folder: Path | None = None) -> None:
        self._root = root
        self._folder = folder or _claims_folder(root)
        self._lease_seconds = lease_seconds
        self._lease: Lease | None = None  # started with the first claim
        self._held = set[Path]()
        self._ownerless_since: dict[Path, float] = {}
        self._heartbeats: dict[str, tuple[int, float]] = {}  # by lease name: (latest heartbeat, time first seen)
        self._takeovers = Counter[tuple[Path, str | None]]()  # failed takeovers, by claim file and lease name
        self._holders: dict[str, str | None] = {}  # {claim file's name: its owner's lease}, least recently read first
        self._num_polls = 0

    def claim(self, sidecars: Iterable[Path]) -> Claim | None:
        """Claim all of these outputs, or return None if another process holds any of them.

        Raises:
            WriteError: The claim files cannot be written, or an expired claim cannot be removed.
            SettingsError: Another process uses a different `lease_seconds`.
        """
        with translate_write_errors(self._folder):
            return self._claim(sorted(sidecars))

    def is_claimed(self, sidecars: Iterable[Path]) -> bool:
        """Return whether any of these outputs has a claim file, even if the claim's owner has died."""
        return any(map(os.path.lexists, self.list_claim_files(sidecars)))

    def owns(self, claim_file: Path) -> bool:
        with translate_write_errors(self._folder):
            return self._lease is not None and _read_claim(claim_file) == self._lease.path.name

    def poll(self) -> set[Path]:
        """Return the claim files whose owners appear to be alive. Other outputs may be free to claim.

        Waiting processes call this often, so it does little I/O: it lists the folder, reads the new claim files,
        rereads one known claim file, and checks one owner's heartbeat.
        """
        with translate_write_errors(self._folder):
            try:
                names = {path.name for path in self._folder.iterdir()}
            except FileNotFoundError:
                return set()
            self._update_holders(names)
            live_leases = self._check_next_lease(names)
        return self._held | {self._folder / name for name, lease in self._holders.items() if lease in live_leases}

    def _update_holders(self, names: set[str]) -> None:
        """Given the file names in the claims folder, forget the released claims and read the new claims."""
        # The oldest entry is dropped so that it is read again, in case another process has taken over that claim.
        known = list(self._holders.items())[1:]
        self._holders = {name: lease for name, lease in known if lease and name in names}
        for name in names - self._holders.keys():
            if name.endswith(".claim") and not is_system_file(name) and self._folder / name not in self._held:
                self._holders[name] = _read_claim(self._folder / name)

    def _check_next_lease(self, names: set[str]) -> set[str]:
        """Return the names of the leases (heartbeat files) of the other processes that hold claims.

        `names` are the file names in the claims folder. To limit I/O, each call checks only one lease, in rotation, and
        deletes that lease if it has expired.
        """
        leases = names.intersection(self._holders.values())
        self._num_polls += 1
        if leases:
            lease = sorted(leases)[self._num_polls % len(leases)]
            if self._has_expired(lease):
                leases.remove(lease)
                with log_and_ignore(OSError, log, "Cannot remove %s", lease):  # `claim` reports the error
                    self._remove_lease(lease)
        return leases

    def list_claim_files(self, sidecars: Iterable[Path]) -> list[Path]:
        return [self._folder / _get_claim_name(self._root, sidecar) for sidecar in sidecars]

    def close(self) -> None:
        """Stop the heartbeat. Call this after releasing all claims."""
        if self._lease is not None:
            if self._lease.is_held():
                _release_file(_link_target(self._lease.path))
            self._lease.release()
            self._lease = None

    def _claim(self, sidecars: list[Path]) -> Claim | None:
        """Claim (lock) all outputs with these sidecar files. If any is taken, claim none and return None.

        Claims need a lease, which is this process's heartbeat file. A missing or lost lease is started first.
        """
        if self._lease is not None and not self._lease.is_held():
            self.close()  # discard the lost lease
        if self._lease is None:
            self._lease = self._start_lease()
        claim = Claim(self._lease, self._held)
        try:
            for sidecar, path in zip(sidecars, self.list_claim_files(sidecars), strict=True):
                if not self._acquire(path, self._lease, sidecar):
                    return None
                self._ownerless_since.pop(path, None)  # the claim file has an owner now
                claim.add(path)
            return claim
        finally:
            if len(claim.paths) < len(sidecars):  # roll back a partial claim
                claim.release()

    def _start_lease(self) -> Lease:
        """Remove the leases of killed processes, and start this process's heartbeat.

        A lease is a file that a process touches regularly to show that it is alive. A `.name` file next to the lease
        contains the lease's file name. All claim files of the process are hard links to this `.name` file.
        """
        self._folder.mkdir(parents=True, exist_ok=True)
        lease_names = {f"{path.stem}.lease" for path in self._folder.iterdir() if path.suffix in (".lease", ".name")}
        for name in lease_names:
            # Failing to remove an old lease is not an error here, because it may never block this run.
            with log_and_ignore(OSError, log, "Leaving the lease %s in place", name):
                if self._has_expired(name):
                    self._remove_lease(name)
        lease = Lease(self._folder / f"{uuid.uuid4().hex}.lease", self._lease_seconds)
        try:
            _link_target(lease.path).write_text(lease.path.name, encoding="utf-8")
        except BaseException:
            lease.release()
            raise
        return lease

    def _acquire(self, path: Path, lease: Lease, sidecar: Path) -> bool:
        """Create a claim file, or take it over from a dead process. Return whether this process now holds it."""
        if self._create(path, lease):
            return True
        return self._take_over(path, lease, sidecar)

    def _take_over(self, path: Path, lease: Lease, sidecar: Path) -> bool:
        """Take over a claim if its process has died, and remove the partial files that it left.

        `path` is the claim's lock file. Returns whether this process now holds the claim.
        """
        owner = _read_claim(path)
        if not self._is_abandoned(path, owner):
            return False
        # Lock the takeover itself. Otherwise, two processes could both see the abandoned claim, and the slower process
        # would remove the faster one's new claim.
        guard = path.with_name(f"{path.name}~")
        if not self._acquire(guard, lease, guard):
            return False
        try:
            if _read_claim(path) == owner:  # no other process has taken it over in the meantime
                self._remove_abandoned(path, owner, sidecar)
        finally:
            _release_file(guard)
        self._ownerless_since.pop(path, None)
        if self._create(path, lease):
            return True
        # Another process may have claimed the output first. If that keeps happening with the same dead owner, the file
        # system is not really removing the claim file.
        self._takeovers[path, owner] += 1
        if self._takeovers[path, owner] >= MAX_TAKEOVERS:
            raise self._explain_failed_takeover(path, "it is still there after its removal")
        return False

    def _remove_abandoned(self, path: Path, owner: str | None, sidecar: Path) -> None:
        try:
            if owner and LEASE_NAME.fullmatch(owner):
                # Remove the lease first. If its owner was only suspended, it then sees that it has lost its claims.
                self._remove_lease(owner)
            remove_stale_temporaries(sidecar)
            remove_file(path)
        except OSError as error:
            if error.errno != errno.ESTALE:
                raise self._explain_failed_takeover(path, describe_os_error(error)) from error

    def _explain_failed_takeover(self, path: Path, cause: str | None) -> WriteError:
        return WriteError(
            f"{path}: the claim of a process that has ended cannot be taken over ({cause})",
            hints=[f"remove {self._folder} while no job is running, and run the command again"],
        )

    def _create(self, path: Path, lease: Lease) -> bool:
        """Create a claim file, or return False if it exists.

        Hard links are preferred because ext4 allocates inodes slowly after many deletions. Windows gets copies: it
        cannot remove a file while another link to it is open.
        """
        name = lease.path.name
        if sys.platform == "win32":
            return _create_exclusive(path, name)
        try:
            path.hardlink_to(_link_target(lease.path))
        except FileExistsError:
            # The link may be our own: a network file system repeats a request if the response was lost.
            return path not in self._held and _read_claim(path) == name
        except OSError:  # the file system may not support hard links
            return _create_exclusive(path, name)
        return True

    def _is_abandoned(self, path: Path, owner: str | None) -> bool:
        """Return whether the process that created a claim file has died. `owner` is the file's content."""
        if not owner:
            # The file is being created or removed. If it stays empty for `lease_seconds`, assume its creator died.
            since = self._ownerless_since.setdefault(path, time.monotonic())
            return time.monotonic() - since >= self._lease_seconds
        self._ownerless_since.pop(path, None)
        return not LEASE_NAME.fullmatch(owner) or self._has_expired(owner)

    def _has_expired(self, name: str) -> bool:
        """Return whether the process behind the lease file `name` has exited or stopped sending heartbeats."""
        holder = read_lease(self._folder / name, self._lease_seconds)
        if holder is None or not holder.is_alive:
            return True
        if holder.lease_seconds != self._lease_seconds:
            raise SettingsError(
                Message(
                    "{claim_seconds} differs from the value of another process that shares {} ({:g} on {})",
                    self._root,
                    holder.lease_seconds,
                    holder,
                    claim_seconds=self._lease_seconds,
                ),
                hints=["give all processes the same value"],
            )
        # With clock skew, a heartbeat may be dated in the future and never look old. So also measure, on this machine's
        # clock, how long the heartbeat has stayed unchanged.
        heartbeat_ns, seen_at = self._heartbeats.get(name, (None, 0.0))
        if heartbeat_ns != holder.heartbeat_ns:
            self._heartbeats[name] = holder.heartbeat_ns, time.monotonic()
            return False
        return time.monotonic() - seen_at > holder.max_silent_seconds

    def _remove_lease(self, name: str) -> None:
        remove_file(_link_target(self._folder / name))
        remove_file(self._folder / name)


@contextmanager
def hold_claim(root: Path, sidecar: Path, lease_seconds: float, *, blocking: bool = True) -> Iterator[bool]:
    """Claim any path under `root` for the duration of the block, and yield whether that succeeded."""
    with closing(ClaimManager(root, lease_seconds)) as claims:
        claim = claims.claim([sidecar])
        wait = Wait(POLL_SECONDS)
        while claim is None and blocking:
            wait.pause(sidecar, read_claim_holder(root, sidecar))
            claim = claims.claim([sidecar])
        with claim or nullcontext():
            yield claim is not None


class Claim:
    """The exclusive right to write some outputs. As a context manager, it is released on exit."""

    def __init__(self, lease: Lease, held: set[Path]) -> None:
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
            if self._lease.is_held():  # otherwise another process may have taken over the claim
                _release_file(path)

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
        return path.read_text(encoding="utf-8", errors="replace")
    except OSError as error:
        if is_removed(error):
            return None
        raise


def _release_file(path: Path) -> None:
    """Remove a claim file or its link target.

    Windows cannot remove a file that another process is reading. Such reads are brief but frequent, so the removal is
    retried at a short, fixed interval.
    """
    deadline = time.monotonic() + RELEASE_SECONDS
    with log_and_ignore(OSError, log, "Leaving %s to expire with this process", path):
        while True:
            try:
                return path.unlink(missing_ok=True)
            except PermissionError:
                if sys.platform != "win32" or time.monotonic() > deadline:
                    raise
                time.sleep(0.01)


def _link_target(lease: Path) -> Path:
    """Return the `.name` file of a lease. All claim files of the lease's process are hard links to that file."""
    return lease.with_suffix(".name")


def _get_claim_name(root: Path, sidecar: Path) -> str:
    return f"{short_hash(sidecar.relative_to(root).as_posix(), 16)}.claim"


def _claims_folder(root: Path) -> Path:
    return root / ".video_features" / "claims"


def claim_path(root: Path, sidecar: Path) -> Path:
    return _claims_folder(root) / _get_claim_name(root, sidecar)


def lease_path(root: Path, sidecar: Path) -> Path:
    """Return the lease of the process that claimed an output. Raises FileNotFoundError if it is unclaimed."""
    return _claims_folder(root) / claim_path(root, sidecar).read_text(encoding="utf-8")


def read_claim_holder(root: Path, sidecar: Path) -> LeaseHolder | None:
    """Return the live process that claimed an output, if any."""
    try:
        holder = read_lease(lease_path(root, sidecar))
    except FileNotFoundError:
        return None
    except (OSError, ValueError) as error:
        log.debug("The holder of %s is unknown: %s", sidecar, error)
        return None
    return holder if holder is not None and holder.is_alive else None
