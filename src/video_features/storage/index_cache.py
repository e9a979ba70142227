"""An SQLite cache of an output folder's listing and search index, so that the next command need not read it again."""

from __future__ import annotations

import logging
import os
import sqlite3
import threading
import time
from collections.abc import Collection, Sequence
from contextlib import suppress
from itertools import chain
from pathlib import Path

from .atomic_write import short_hash
from .disk_cache import cache_folder
from .locations import Location, absolute_path, display_location

log = logging.getLogger(__name__)

CHUNK_FORMAT = 4  # version of the chunk layouts in analysis/search/ and of the listing
LISTING_KEY = "listing"  # the other keys are versions of outputs
CHUNKS_PER_QUERY = 256  # SQLite before 3.32 allows 999 parameters
MAX_IDLE_SECONDS = 30 * 24 * 3600  # cache files unused for this long are deleted
SCHEMA = """
    PRAGMA page_size = 32768;
    PRAGMA synchronous = OFF;
    CREATE TABLE IF NOT EXISTS pieces (key TEXT, number INTEGER, content BLOB, PRIMARY KEY (key, number));
"""


class IndexCache:
    """Stores numbered chunks of bytes by key. Other processes share the file, so a chunk can vanish at any time.

    If the cache folder is full, read-only or lacks file locks, chunks go to a temporary database instead.
    """

    def __init__(self, root: Location) -> None:
        self._lock = threading.Lock()
        self._databases = [_connect("")]  # SQLite deletes an unnamed database itself, even after a kill
        try:
            self._databases.insert(0, _open_cache_file(_get_cache_path(root)))
        except (OSError, sqlite3.Error) as error:
            log.debug("Using a temporary index cache: %s", error)

    def get(self, key: str, number: int) -> bytes | None:
        for db in self._databases:
            with self._lock, suppress(sqlite3.Error):
                for (content,) in db.execute("SELECT content FROM pieces WHERE key = ? AND number = ?", (key, number)):
                    return content
        return None

    def get_many(self, chunks: Sequence[tuple[str, int]]) -> list[bytes | None]:
        """Return the content of each (key, number), with few queries. Those that yield None may still be in `get`."""
        contents: list[bytes | None] = []
        for start in range(0, len(chunks), CHUNKS_PER_QUERY):
            batch = chunks[start : start + CHUNKS_PER_QUERY]
            found = {}  # by position in the batch
            wanted = ",".join(f"({position},?,?)" for position in range(len(batch)))
            query = f"SELECT column1, content FROM (VALUES {wanted}) CROSS JOIN pieces"
            query += " ON key = column2 AND number = column3"
            with self._lock, suppress(sqlite3.Error):
                found = dict(self._databases[0].execute(query, list(chain.from_iterable(batch))))
            contents += map(found.get, range(len(batch)))
        return contents

    def list_keys(self, number: int) -> set[str]:
        """Return the keys that have a chunk with this number."""
        with self._lock, suppress(sqlite3.Error):
            return {key for (key,) in self._databases[0].execute("SELECT key FROM pieces WHERE number = ?", (number,))}
        return set()

    def put(self, key: str, number: int, content: bytes) -> None:
        for db in self._databases:
            with self._lock, suppress(sqlite3.Error):
                db.execute("REPLACE INTO pieces VALUES (?, ?, ?)", (key, number, content))
                return

    def keep_only(self, keys: Collection[str]) -> None:
        """Evict the outputs that were deleted or rewritten."""
        with self._lock, suppress(sqlite3.Error):
            stored = self._databases[0].execute("SELECT DISTINCT key FROM pieces WHERE key != ?", (LISTING_KEY,))
            stale = [row for row in stored if row[0] not in keys]
            self._databases[0].executemany("DELETE FROM pieces WHERE key = ?", stale)

    def close(self) -> None:
        with self._lock:
            for db in self._databases:
                db.close()


def has_index_cache(root: Location) -> bool:
    return os.path.exists(_get_cache_path(root))  # noqa: PTH110  # never raises


def _get_cache_path(root: Location) -> Path:
    location = absolute_path(root) if isinstance(root, Path) else display_location(root)
    name = short_hash(f"{CHUNK_FORMAT} {location}")
    return cache_folder() / "view" / f"{name}.sqlite"


def _open_cache_file(path: Path) -> sqlite3.Connection:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.touch(0o600)  # other users of a shared cache may have no access to the features
    for other in path.parent.glob("*.sqlite"):
        with suppress(OSError):  # another user's, or just removed
            if time.time() - other.stat().st_mtime > MAX_IDLE_SECONDS:
                other.unlink()
    try:
        return _connect(str(path))
    except sqlite3.OperationalError:  # locked or read-only
        raise
    except sqlite3.DatabaseError:  # damaged
        path.write_bytes(b"")
        return _connect(str(path))


def _connect(path: str) -> sqlite3.Connection:
    connection = sqlite3.connect(path, check_same_thread=False, isolation_level=None)
    connection.executescript(SCHEMA)
    return connection
