"""Keeps the index of a large folder in memory, for programs that call `load_features` for one video after another.

Most videos are found by the names of their files. Others, such as a path of another machine, need all outputs:

    first such call      searches the folder, and notes that this was slow
    second call          builds the index
    later calls          use the index
    after a change       start over, because videos that are found by name should not wait for a new index
"""

import threading
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from ..._utils.process import on_fork
from ...errors import OutputError
from ...storage import open_storage
from ...storage.mounts import updates_folder_times
from ...storage.paths.locations import Location, absolute_path
from ..run_log import RUNS_FOLDER
from .caching.cached_folder import CachedFolder
from .caching.catalog import hash_file_states
from .index import OutputIndex
from .layouts.discovery import list_outputs
from .omissions import Omissions

LARGE_LISTING = 500  # files or dataset entries
MAX_FOLDERS = 4


class _RecentIndex:
    """The index of a local folder, which is outdated once a file in it is created, replaced or removed."""

    def __init__(self, root: Path) -> None:
        self.lock = threading.Lock()
        self._root = root
        self._folders = [str(root)]
        self._version: int | None = None
        self._index: OutputIndex | None = None

    def get(self) -> OutputIndex | None:
        """Return the index, or None if the folder has changed or is changing right now. The first call builds it."""
        version = hash_file_states(self._folders)
        if version is None:
            return None
        if self._index is None:
            self._build()
        elif version != self._version:
            return None
        return self._index

    def _build(self) -> None:
        self._folders = list(_iter_folders(CachedFolder(open_storage(self._root))))
        version = hash_file_states(self._folders)  # before the listing, so that a change meanwhile is noticed
        omissions = Omissions()
        self._index = OutputIndex(self._root, list_outputs(self._root, omissions=omissions))
        self._version = version
        omissions.report(is_fatal=False)


_recent: dict[tuple[Path, Path], _RecentIndex] = {}  # by the path as it was given, and the absolute path
on_fork(in_child=_recent.clear)  # another thread may have held a lock


@contextmanager
def use_recent_index(root: Location) -> Iterator[OutputIndex | None]:
    """Yield a folder's current index to one thread at a time, or None unless `note_listing` has seen a slow search."""
    if not isinstance(root, Path):
        yield None
        return
    key = root, absolute_path(root)
    recent = _recent.get(key)
    if recent is None:
        yield None
        return
    with recent.lock:
        index = recent.get()
        if index is None:
            _recent.pop(key, None)
        yield index


def note_listing(root: Location, folder: CachedFolder, count: int) -> None:
    """Record that a search for one video had to list this many files or dataset entries in a folder of `root`."""
    if count < LARGE_LISTING or not isinstance(root, Path) or (root, absolute_path(root)) in _recent:
        return
    if updates_folder_times(root / RUNS_FOLDER) or updates_folder_times(root / folder.name):
        for oldest in list(_recent)[: 1 - MAX_FOLDERS]:
            _recent.pop(oldest, None)
        _recent[root, absolute_path(root)] = _RecentIndex(root)


def _iter_folders(folder: CachedFolder) -> Iterator[str]:
    yield str(folder.location)
    try:
        subfolders = folder.list_subfolders()
    except OutputError:  # `list_outputs` reports it
        return
    for subfolder in subfolders:
        yield from _iter_folders(subfolder)
