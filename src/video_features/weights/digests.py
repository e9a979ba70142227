"""Checkpoint hashes, cached on disk for unchanged files.

As in git's index, a file counts as unchanged if its size, mtime, ctime, inode and device are the same. On Windows,
ctime is the creation time, so a modification that restores the mtime goes unnoticed there.
"""

import hashlib
import json
import logging
import os
import time
import zlib
from collections.abc import Iterator
from dataclasses import asdict, dataclass
from pathlib import Path

from ..errors import WeightsError, describe_os_error
from ..storage.atomic_write import short_hash
from ..storage.caches.disk_cache import cache_folder, read_cache_entry, write_cache_entry
from ..storage.paths.locations import is_file, is_folder

log = logging.getLogger(__name__)

BLOCK_BYTES = 1 << 22
# A file modified this recently may change again without getting a new timestamp, so its hash is not cached.
RACY_NANOSECONDS = 2 * 10**9


@dataclass(frozen=True)
class Digests:
    sha256: str
    git_blob: str = ""  # git's SHA-1 blob ID, if it was computed


def get_file_digests(path: Path, *, with_git_blob: bool, reread: bool) -> Digests:
    """Return a file's hashes. `reread` bypasses the cache, which is the only way to detect disk corruption.

    The SHA-256 is always included. `with_git_blob` also asks for the SHA-1 that git would give the file.
    """
    entry = _CacheEntry(path, *Digests.__dataclass_fields__)
    text = None if reread else entry.read()
    if text is not None:
        cached = Digests(**json.loads(text))
        if cached.git_blob or not with_git_blob:
            log.debug("%s is unchanged since it was hashed", path)
            return cached
    log.debug("Hashing %s", path)
    computed = _compute_digests(path, entry.size_bytes, with_git_blob)
    entry.write(json.dumps(asdict(computed)))
    return computed


def get_file_crc32(path: Path) -> int:
    """Return a checksum that detects damage. It is several times faster than SHA-256, but identifies no content."""
    entry = _CacheEntry(path, "crc32")
    text = entry.read()
    if text is not None:
        return int(text)
    checksum = 0
    with path.open("rb") as file:
        while block := file.read(BLOCK_BYTES):
            checksum = zlib.crc32(block, checksum)
    entry.write(str(checksum))
    return checksum


def hash_folder(folder: Path, *, reread: bool) -> str:
    """Return the SHA-256 of what `sha256sum` prints for a folder's files, sorted by path. Raises WeightsError."""
    digests = {}
    try:
        for file in _iter_files(folder):
            name = file.relative_to(folder).as_posix()
            digests[name] = get_file_digests(file, with_git_blob=False, reread=reread).sha256
    except OSError as error:
        raise WeightsError(f"{error.filename or folder}: cannot be read ({describe_os_error(error)})") from error
    if not digests:
        raise WeightsError(f"{folder}: the weights folder is empty")
    listing = "".join(f"{sha256}  {name}\n" for name, sha256 in sorted(digests.items()))
    return hashlib.sha256(os.fsencode(listing)).hexdigest()


def _iter_files(folder: Path) -> Iterator[Path]:
    """Yield the files below a folder, skipping `__pycache__` and hidden entries such as `.git`."""
    for path in folder.iterdir():
        if path.name.startswith(".") or path.name == "__pycache__":
            continue
        if is_folder(path):
            yield from _iter_files(path)
        elif is_file(path):
            yield path


class _CacheEntry:
    """The cached hashes of a file in its current state. Create the entry before reading the file."""

    def __init__(self, file: Path, *hash_names: str) -> None:
        name, status = str(file.absolute()), file.stat()
        identity = [status.st_size, status.st_mtime_ns, status.st_ctime_ns, status.st_ino, status.st_dev]
        self.size_bytes = status.st_size
        self._path = cache_folder() / "digests" / f"{short_hash(repr(name))}.json"
        self._key = json.dumps([*hash_names, name, *identity])
        self._is_racy = time.time_ns() - max(status.st_mtime_ns, status.st_ctime_ns) < RACY_NANOSECONDS

    def read(self) -> str | None:
        return read_cache_entry(self._path, self._key)

    def write(self, text: str) -> None:
        if not self._is_racy:
            write_cache_entry(self._path, self._key, text)


def _compute_digests(path: Path, size: int, with_git_blob: bool) -> Digests:
    sha256 = hashlib.sha256()
    git_blob = hashlib.sha1(f"blob {size}\0".encode(), usedforsecurity=False)
    with path.open("rb") as file:
        while block := file.read(BLOCK_BYTES):
            sha256.update(block)
            if with_git_blob:
                git_blob.update(block)
    return Digests(sha256.hexdigest(), git_blob.hexdigest() if with_git_blob else "")
