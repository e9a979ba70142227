"""The catalog of an output folder: the parsed metadata of its files, so that unchanged files are not opened again.

It is only a cache, in the user's cache folder. Each row is tied to the size and times of its files, as in git's
index, so deleting or damaging the catalog never changes a result.
"""

import hashlib
import os
import weakref
from collections.abc import Sequence
from pathlib import Path
from typing import Any, NamedTuple

from ....storage.atomic_write import short_hash
from ....storage.caches.disk_cache import cache_folder
from ....storage.caches.table_cache import TableCache
from ....storage.file_versions import FINE_TICK_NS, get_version, is_racy
from ....storage.paths.locations import Location, absolute_path, display_location
from ...metadata_format import FORMAT_VERSION
from .catalog_entry import CatalogEntry

CATALOG_FORMAT = 3
MIN_LOCAL_OUTPUTS = 200  # with fewer outputs, reading the sidecars is about as fast as reading a catalog


class ShardHeader(NamedTuple):
    """A shard, whose videos have consecutive catalog keys starting at `key`. See `ShardIndex` for the other fields."""

    key: int
    num_videos: int
    replaces: list[str]
    is_outdated: bool


class IntactFiles(NamedTuple):
    """Records that an output's arrays passed the check for damage.

    `state` is a hash of the files' sizes and timestamps at the time of the check.
    """

    key: int
    state: int


class FolderListing(NamedTuple):
    """The cached listing of a folder, valid while the folder has this `version`. All outputs have the same `suffix`."""

    key: int
    version: int
    entry_keys: list[int]
    suffix: str
    subfolders: list[str]


class Catalog:
    """The cached metadata of one output folder, in tables that are read on first use. Create it with `open_catalog`."""

    def __init__(self, root: Location, folder: Path) -> None:
        self._root = root
        self.entries = TableCache(folder, "entries", CatalogEntry)
        self.shards = TableCache(folder, "shards", ShardHeader)
        self.intact = TableCache(folder, "intact", IntactFiles)
        self.folders = TableCache(folder, "folders", FolderListing)

    def __reduce__(self) -> Any:
        return open_catalog, (self._root,)

    def get_entries(self, keys: Sequence[int]) -> list[CatalogEntry] | None:
        """Return the entries with these keys, or None if any entry is missing."""
        entries = list(filter(None, map(self.entries.get, keys)))
        return entries if len(entries) == len(keys) else None

    def forget_others(self, entries: Sequence[CatalogEntry]) -> None:
        """Evict all cached entries except `entries`, but only if that removes more than half of the cache."""
        if len(self.entries) > 2 * len(entries):
            keys = {entry.key for entry in entries}
            for table in (self.entries, self.shards, self.intact):
                table.read_new_files()
                table.keep_only(keys)

    def save(self) -> None:
        if not isinstance(self._root, Path) or len(self.entries) >= MIN_LOCAL_OUTPUTS:
            for table in (self.entries, self.shards, self.intact, self.folders):
                table.save()


_open_catalogs = weakref.WeakValueDictionary[Path, Catalog]()


def open_catalog(root: Location) -> Catalog:
    """Return the catalog of a folder. Callers in one process share the object while any of them holds it."""
    root = absolute_path(root) if isinstance(root, Path) else root
    # Releases with different format versions read the same files differently, so they do not share a catalog.
    folder = cache_folder() / "catalogs" / short_hash(f"{CATALOG_FORMAT} {FORMAT_VERSION} {display_location(root)}")
    return _open_catalogs.setdefault(folder, Catalog(root, folder))


def make_key(text: str) -> int:
    """Return a hash of 62 bits."""
    return int.from_bytes(hashlib.blake2b(text.encode(errors="surrogatepass"), digest_size=8).digest(), "big") >> 2


def hash_file_states(paths: Sequence[str]) -> int | None:
    """Return a number that changes when one of the files is modified, created or removed.

    Returns None if a file cannot be checked, or is so new that a change might not update its timestamp.
    """
    states: list[tuple[int, ...]] = []
    newest = None
    for path in paths:
        try:
            status = os.stat(path)  # noqa: PTH116  # a Path takes longer than the system call
        except FileNotFoundError:
            states.append(())
            continue
        except OSError:  # opening the file reports the cause
            return None
        states.append(get_version(status))
        if newest is None or status.st_ctime_ns > newest.st_ctime_ns:
            newest = status
    if newest is not None and is_racy(newest, FINE_TICK_NS):
        return None
    return hash(tuple(states))  # unlike for strings, `hash` of integers is the same in every process
