"""The `Storage` interface, implemented by `LocalStorage` and `ObjectStorage`."""

import errno
import io
import os
import posixpath
import shutil
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from datetime import datetime
from pathlib import Path
from typing import IO, NamedTuple

from .atomic_write import fsync_path, remove_temporary, translate_write_errors
from .concurrency import map_concurrently
from .locks.claims import ClaimManager, read_claim_holder
from .locks.leases import LeaseHolder
from .paths.locations import Location, join_location

# The name of the lock and the temporary files that a process uses while it packs per-video outputs into shards.
PACKING_LOCK_NAME = "packing"

# For small reads, such as file headers. Since Python 3.14, the default buffer would read 128 KiB.
SMALL_BUFFER_BYTES = 8192


@dataclass(frozen=True)
class FileStat:
    size_bytes: int
    version: str  # changes whenever the file is rewritten
    modified: datetime


class FolderEntries(NamedTuple):
    is_folder: dict[str, bool]  # by name
    broken_links: list[str]  # the symbolic links that cannot be followed


class Storage(ABC):
    """The files under an output folder or URL. Names are relative to `root` and use `/` as the separator.

    Listing raises OutputError and writing raises WriteError. Reading raises FileNotFoundError for a missing file, and
    OutputError or OSError otherwise.

    Attributes:
        concurrency: The number of parallel requests that gives the best throughput.
        has_fast_size: Whether `size` works without a network request.
        suffix: What the storage appends to the name of each file that it writes. See `ReplacedStorage`.
    """

    root: Location
    concurrency: int
    has_fast_size: bool
    suffix = ""

    def location(self, name: str) -> Location:
        """Return the path or URL of a file or folder, or the root for an empty name."""
        return join_location(self.root, name) if name else self.root

    def local_path(self, name: str) -> Path | None:
        """Return a file's local path, which can be memory-mapped, or None in object storage."""
        location = self.location(name)
        return location if isinstance(location, Path) else None

    def get_stored_name(self, name: str) -> str:
        """Return the name under which other programs find a file."""
        return name

    def resolve_output_folder(self, folder: str) -> str | None:
        """Return the real path at which the relative paths of a folder's outputs start, or None in object storage."""
        path = self.local_path(folder)
        return None if path is None else os.path.realpath(path)

    @abstractmethod
    def list_folder(self, folder: str) -> dict[str, bool]:
        """Return {entry name: is a folder}, skipping symlink cycles. A missing folder counts as empty."""

    def scan_folder(self, folder: str) -> FolderEntries:
        """Like `list_folder`, but also return the broken links. Object storage has no links."""
        return FolderEntries(self.list_folder(folder), [])

    def has_entry(self, name: str) -> bool:
        """Return whether a file exists, if only as a broken link. Raises OutputError if that cannot be checked."""
        return self.size(name) is not None

    def is_broken_link(self, name: str) -> bool:
        """Return whether a file is a link to nothing. To `size` and `open`, such a file is missing."""
        return False

    @abstractmethod
    def stat_files(self, folder: str, *, recursive: bool = True) -> dict[str, FileStat]:
        """Return the files in a folder, keyed by their names relative to `root`."""

    def folder_version(self, folder: str) -> int | None:
        """Return a number that changes soon after a file is added to the folder, or None if unsupported."""
        return None

    @abstractmethod
    def size(self, name: str) -> int | None:
        """Return a file's size in bytes, or None if it is missing. Raises OutputError if it cannot be checked."""

    @abstractmethod
    def read(self, name: str, end: int | None = None) -> bytes:
        """Return a file's content, or only its first `end` bytes."""

    def read_fresh(self, name: str) -> bytes:
        """Like `read`, for a small file that another process may have created since its folder was listed."""
        return self.read(name)

    @abstractmethod
    def open(self, name: str) -> IO[bytes]:
        """Open a file for random-access reading."""

    @abstractmethod
    def temporary_path(self, name: str) -> Path:
        """Return a unique local path to `publish` as `name` later. Its folder may not exist yet."""

    @abstractmethod
    def publish(self, files: Mapping[str, Path], replaced: Iterable[str] = ()) -> None:
        """Remove the `replaced` files, then move finished temporary files to their names.

        The last entry of `files` appears only after all other files are on disk, so its presence shows that the set is
        complete. If `files` has a single entry, that file's data is flushed to disk before the file appears.
        """

    @contextmanager
    def atomic_write(self, name: str, *, packed_bytes: int = 0) -> Iterator[Path]:
        """Yield a temporary path, and publish it as `name` if the block succeeds.

        Args:
            packed_bytes: If the file is a dataset shard, an upper bound on its size. Free space is then checked first.
                The folder is also synced to disk, because the per-video files in the shard are deleted afterward.
        """
        folder = posixpath.dirname(name)
        path = self.temporary_path(f"{folder}/{PACKING_LOCK_NAME}" if packed_bytes else name)
        try:
            with translate_write_errors(self.local_path(name) or path):
                path.parent.mkdir(parents=True, exist_ok=True)
                # The HDF5 library aborts the process if the disk fills up.
                if packed_bytes and shutil.disk_usage(path.parent).free < packed_bytes:
                    raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC), str(path.parent))
                yield path
            self.publish({name: path})
            local_folder = self.local_path(folder) if packed_bytes else None
            if local_folder is not None:
                fsync_path(local_folder)
        finally:
            remove_temporary(path)

    def write(self, name: str, content: bytes) -> None:
        """Write a small file atomically."""
        with self.atomic_write(name) as path:
            path.write_bytes(content)

    @abstractmethod
    def append(self, name: str, lines: bytes) -> None:
        """Append to `NAME.jsonl`, safely across processes. Object storage gets a new file in `NAME/` instead."""

    @abstractmethod
    def read_appended(self, name: str, start: int) -> bytes:
        """Return what `append` wrote, from the byte offset `start`. Object storage only supports offset 0."""

    def iter_appended_lines(self, name: str, start: int) -> Iterator[bytes]:
        """Yield the complete lines of `read_appended`, with their line breaks."""
        return (line for line in io.BytesIO(self.read_appended(name, start)) if line.endswith(b"\n"))

    @abstractmethod
    def copy(self, name: str, target: str) -> None:
        """Give a file a second name, atomically. Raises FileNotFoundError if it is missing."""

    @abstractmethod
    def add_suffix(self, name: str, suffix: str) -> None:
        """Rename a file by appending a suffix, if the file exists."""

    @abstractmethod
    def remove(self, names: Iterable[str]) -> None:
        """Remove files, ignoring missing ones."""

    @abstractmethod
    def remove_unchanged(self, stats: Mapping[str, FileStat]) -> None:
        """Remove the files that have not been rewritten since `stats` was taken."""

    def open_claims(self, lease_seconds: float) -> ClaimManager | None:
        """Return the manager of this process's per-output locks (claims). Object storage has none, and returns None."""
        root = self.local_path("")
        return None if root is None else ClaimManager(root, lease_seconds)

    def get_claim_holder(self, name: str) -> LeaseHolder | None:
        """Return the process that has claimed a file, or None if it is unclaimed or that is unknown."""
        root = self.local_path("")
        return None if root is None else read_claim_holder(root, root / name)

    def map[Item, T](self, function: Callable[[Item], T], items: Iterable[Item]) -> Iterator[T]:
        """Map a function that does file I/O over the items, concurrently in object storage."""
        return map_concurrently(function, items, self.concurrency)
