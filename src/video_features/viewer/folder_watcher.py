"""Keep the catalog and the search indexes of an output folder up to date while the viewer is open."""

from __future__ import annotations

import threading
import time
from contextlib import suppress
from functools import cached_property

from ..analysis.search.search_index import SearchIndex
from ..errors import VideoFeaturesError
from ..storage.index_cache import IndexCache
from .catalog import Catalog

MIN_RESCAN_SECONDS = 1.0
RESCAN_BACKOFF = 10  # wait at least this many times as long as the last scan took
SHUTDOWN_SECONDS = 5


class FolderWatcher:
    """Holds the latest catalog. Scanning and indexing happen only on request."""

    def __init__(self, catalog: Catalog) -> None:
        self.catalog = catalog
        self._indexes: dict[str, SearchIndex] = {}
        self._changes = 0
        self._next_scan = 0.0
        self._lock, self._scanning = threading.Lock(), threading.Lock()

    @property
    def changes(self) -> int:
        """A counter that increases whenever there is something new to show."""
        return self._changes + sum(index.changes for index in list(self._indexes.values()))

    def refresh(self) -> None:
        """Start a background rescan if one is due."""
        if time.monotonic() >= self._next_scan and self._scanning.acquire(blocking=False):
            threading.Thread(target=self._rescan, name="listing", daemon=True).start()

    def _rescan(self) -> None:
        started, previous = time.monotonic(), self.catalog
        try:
            with suppress(VideoFeaturesError):  # the folder is unreachable: keep the previous catalog
                catalog = Catalog(previous.root, previous)
                with self._lock:
                    self.catalog = catalog
                    for space, index in self._indexes.items():
                        index.update(catalog.spaces.get(space, ()))
                if catalog.state() != previous.state():
                    self._changes += 1
        finally:
            self._next_scan = time.monotonic() + max(MIN_RESCAN_SECONDS, RESCAN_BACKOFF * (time.monotonic() - started))
            self._scanning.release()

    def get_index(self, space: str) -> SearchIndex:
        """Return the index of an embedding space. The first call starts building it."""
        with self._lock:
            if space not in self._indexes:
                self._indexes[space] = SearchIndex(self.cache)
                self._indexes[space].update(self.catalog.spaces.get(space, ()))
            return self._indexes[space]

    @cached_property
    def cache(self) -> IndexCache:
        return IndexCache(self.catalog.root)

    def close(self) -> None:
        with self._lock:
            indexes, self._indexes = self._indexes, {}
        for index in indexes.values():
            index.update(())
            index.wait(SHUTDOWN_SECONDS)
        if "cache" in vars(self):  # it was opened
            if self.catalog.is_complete:
                self.cache.keep_only({saved.version for saved in self.catalog.features.values()})
            self.cache.close()
