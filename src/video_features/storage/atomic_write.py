"""Atomic writes of local files: write under a temporary name, then rename."""

import errno
import hashlib
import logging
import os
import re
import shutil
import time
import uuid
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import IO, Literal, Protocol

from ..errors import WriteError, describe_os_error

log = logging.getLogger(__name__)

IN_USE_ERRORS = (5, 32)  # Windows: ERROR_ACCESS_DENIED, ERROR_SHARING_VIOLATION
IN_USE_PAUSES_SECONDS = tuple(0.01 * 2**k for k in range(10))  # 10 s in total: a virus scan of a checkpoint is slow
HASH_BLOCK_BYTES = 1 << 20
TEMPORARY_NAME = re.compile(r"\.[0-9a-f]+-[0-9a-f]+\.tmp")


def short_hash(text: str, digits: int = 32) -> str:
    """Return the first hex digits of a string's SHA-256."""
    return hashlib.sha256(os.fsencode(text)).hexdigest()[:digits]


class Readable(Protocol):
    """A `Path`, or a member of an archive."""

    def open(self, mode: Literal["rb"], buffering: int = -1) -> IO[bytes]: ...


def hash_files(paths: Iterable[Readable], on_block: Callable[[], object] = lambda: None) -> str:
    """Return the SHA-256 of the files' concatenated contents. `on_block` is called after each block is read."""
    digest = hashlib.sha256()
    for path in paths:
        with path.open("rb", buffering=0) as file:
            while block := file.read(HASH_BLOCK_BYTES):
                digest.update(block)
                on_block()
    return digest.hexdigest()


def temporary_path(path: Path) -> Path:
    """Return a unique temporary path next to `path`, which `remove_stale_temporaries(path)` can find again."""
    # `tempfile` is not used because only the owner can read its files, and several users may share a folder.
    return path.with_name(f"{_temporary_prefix(path)}-{uuid.uuid4().hex}.tmp")


def remove_stale_temporaries(*paths: Path) -> None:
    """Remove the temporary files that a killed process left for these paths, listing each folder once."""
    temporaries = StaleTemporaries()
    for path in paths:
        temporaries.remove(path)


class StaleTemporaries:
    """The temporary files that were in a folder when it was first listed. Those of later writes are never removed."""

    def __init__(self) -> None:
        self._by_folder: dict[Path, dict[str, list[Path]]] = {}

    def list_folder(self, folder: Path) -> dict[str, list[Path]]:
        """Return a folder's temporary files by their prefix."""
        if folder not in self._by_folder:
            by_prefix = defaultdict[str, list[Path]](list)
            for temporary in folder.glob(".*.tmp"):
                by_prefix[temporary.name.partition("-")[0]].append(temporary)
            self._by_folder[folder] = by_prefix
        return self._by_folder[folder]

    def remove(self, path: Path) -> None:
        """Remove the temporary files that were meant to become `path`."""
        by_prefix = self.list_folder(path.parent)
        if not by_prefix:
            return
        for prefix in (_temporary_prefix(path), f".{path.name}.tmp"):  # the second is the legacy form
            for temporary in by_prefix.pop(prefix, ()):
                remove_temporary(temporary)


def remove_temporary(path: Path) -> None:
    """Remove a temporary file or folder if it exists. A failure is only logged, so it cannot mask another error."""
    try:
        if path.is_dir():
            shutil.rmtree(path)
        else:
            path.unlink(missing_ok=True)
    except OSError as error:
        log.debug("Leaving the temporary file %s in place: %s", path, error)


def _temporary_prefix(path: Path) -> str:
    return f".{short_hash(path.name, 16)}"


@contextmanager
def atomic_write(path: Path) -> Iterator[Path]:
    """Yield a temporary path for a file or folder, and rename it to `path` if the block succeeds."""
    path.parent.mkdir(parents=True, exist_ok=True)
    temporary = temporary_path(path)
    try:
        yield temporary
        atomic_replace(temporary, path)
    finally:
        remove_temporary(temporary)


def create_file(path: Path) -> IO[bytes]:
    """Open a new file for writing, creating its folder if needed."""
    try:
        return path.open("xb")
    except FileNotFoundError:
        path.parent.mkdir(parents=True, exist_ok=True)
        return path.open("xb")


def atomic_replace(temporary: Path, path: Path) -> None:
    _retry_while_in_use(lambda: temporary.replace(path), path)


def remove_file(path: Path) -> None:
    _retry_while_in_use(lambda: path.unlink(missing_ok=True), path)


def _retry_while_in_use(change: Callable[[], object], target: Path) -> None:
    """Call `change`, and retry while Windows reports that the file is in use.

    Windows cannot rename or remove an open file, and virus scanners and indexers briefly open every new file.
    """
    for pause in (*IN_USE_PAUSES_SECONDS, None):  # None marks the last attempt
        try:
            change()
            return
        except PermissionError as error:
            # Access is also denied if the target is a folder, and retrying cannot fix that.
            if pause is None or not _is_in_use(error) or target.is_dir():
                raise
            time.sleep(pause)


def _is_in_use(error: OSError) -> bool:
    return getattr(error, "winerror", None) in IN_USE_ERRORS


def write_file_atomically(path: Path, dump: Callable[[IO[bytes]], object]) -> None:
    """Write a file with `dump`, raising WriteError on failure."""
    with translate_write_errors(path), atomic_write(path) as temporary, temporary.open("xb") as file:
        dump(file)


@contextmanager
def translate_write_errors(path: Path) -> Iterator[None]:
    """Convert OSError to WriteError. The message names `path` unless the error names a lasting file."""
    try:
        yield
    except OSError as error:
        where = error.filename2 or error.filename or path
        if TEMPORARY_NAME.fullmatch(os.path.basename(str(where))):  # noqa: PTH119  # it will be gone
            where = path
        hint = "; is it open in another program?" if _is_in_use(error) else ""
        if error.errno in (errno.ESPIPE, errno.ENOTSUP, errno.EPERM):
            hint = "; if this is a cloud drive, mount it with a write cache, or use its URL, such as s3://bucket/folder"
        raise WriteError(f"{where}: cannot be written ({describe_os_error(error)}){hint}") from error


def fsync_path(path: Path, *, is_folder: bool | None = None) -> None:
    """Flush a file's data or a folder's entries to disk, where the file system supports it."""
    if is_folder is None:
        is_folder = path.is_dir()
    if is_folder and os.name != "posix":
        return
    descriptor = os.open(path, os.O_RDONLY if is_folder else os.O_RDWR)
    try:
        os.fsync(descriptor)
    except OSError as error:
        if error.errno not in (errno.EINVAL, errno.ENOTSUP, errno.ENOSYS):  # some network file systems lack fsync
            raise
    finally:
        os.close(descriptor)
