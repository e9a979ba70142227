"""An SQLite cache of an output folder's search index, so that the next command need not compute it again."""

import logging
import socket
import sqlite3
import threading
import time
from collections.abc import Collection, Sequence
from itertools import chain
from pathlib import Path

from ..._utils.logs import log_and_ignore
from ..atomic_write import short_hash
from ..links import is_protected_file
from ..mounts import BUCKET_MOUNTS, NETWORK_MOUNTS, get_mount_type
from ..paths.locations import Location, absolute_path, display_location
from .disk_cache import cache_folder
from .table_cache import MAX_IDLE_SECONDS

log = logging.getLogger(__name__)

CHUNK_FORMAT = 7  # version of the chunk layouts in analysis/search/
CHUNKS_PER_QUERY = 256  # SQLite before 3.32 allows 999 parameters
BYTES_PER_TRANSACTION = 1 << 22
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
            with self._lock, log_and_ignore(sqlite3.Error, log, "Cannot read the index cache"):
                for (content,) in db.execute("SELECT content FROM pieces WHERE key = ? AND number = ?", (key, number)):
                    return content
        return None

    def get_many(self, chunks: Sequence[tuple[str, int]]) -> list[bytes | None]:
        """Return the content of each (key, number), or None, with few queries.

        Only the main database is searched, so `get` may still find a missing chunk in the temporary database.
        """
        contents: list[bytes | None] = []
        for start in range(0, len(chunks), CHUNKS_PER_QUERY):
            batch = chunks[start : start + CHUNKS_PER_QUERY]
            found = {}  # by position in the batch
            # SQLite names the columns of VALUES itself: column1 is the position, column2 the key, column3 the number.
            wanted = ",".join(f"({position},?,?)" for position in range(len(batch)))
            query = f"SELECT column1, content FROM (VALUES {wanted}) CROSS JOIN pieces"
            query += " ON key = column2 AND number = column3"
            with self._lock, log_and_ignore(sqlite3.Error, log, "Cannot read the index cache"):
                found = dict(self._databases[0].execute(query, list(chain.from_iterable(batch))))
            contents += map(found.get, range(len(batch)))
        return contents

    def list_keys(self, number: int) -> set[str]:
        """Return the keys that have a chunk with this number."""
        with self._lock, log_and_ignore(sqlite3.Error, log, "Cannot list the index cache"):
            return {key for (key,) in self._databases[0].execute("SELECT key FROM pieces WHERE number = ?", (number,))}
        return set()

    def put(self, key: str, number: int, content: bytes) -> None:
        self.put_many([(key, number, content)])

    def put_many(self, chunks: Sequence[tuple[str, int, bytes]]) -> None:
        """Store each (key, number, content) in one transaction, which costs about as much as storing one chunk."""
        for db in self._databases:
            try:
                with self._lock, db:
                    db.execute("BEGIN")
                    db.executemany("REPLACE INTO pieces VALUES (?, ?, ?)", chunks)
                return
            except sqlite3.Error as error:
                log.debug("The index cache cannot be written: %s", error)

    def keep_only(self, keys: Collection[str]) -> None:
        """Delete all chunks whose key is not in `keys`, such as the chunks of deleted or rewritten outputs."""
        with self._lock, log_and_ignore(sqlite3.Error, log, "Cannot clean the index cache"):
            stored = self._databases[0].execute("SELECT DISTINCT key FROM pieces")
            stale = [row for row in stored if row[0] not in keys]
            with self._databases[0] as db:
                db.execute("BEGIN")
                db.executemany("DELETE FROM pieces WHERE key = ?", stale)

    def close(self) -> None:
        with self._lock:
            for db in self._databases:
                db.close()


def _get_cache_path(root: Location) -> Path:
    location = absolute_path(root) if isinstance(root, Path) else display_location(root)
    name = short_hash(f"{CHUNK_FORMAT} {location}")
    # On a network mount, use one database per host. File locks may not reach other machines (sshfs, `nolock`,
    # `localflock`), and SQLite would then corrupt a shared file.
    if get_mount_type(cache_folder()) in (*NETWORK_MOUNTS, *BUCKET_MOUNTS):
        name = short_hash(f"{name} {socket.gethostname()}")
    return cache_folder() / "view" / f"{name}.sqlite"


def _open_cache_file(path: Path) -> sqlite3.Connection:
    """Open a cache database, and reset it if it is corrupt. Also delete databases unused for `MAX_IDLE_SECONDS`."""
    path.parent.mkdir(parents=True, exist_ok=True)
    if is_protected_file(path):  # SQLite writes in place
        path.unlink(missing_ok=True)
    path.touch(0o600)  # private, because the cache may reveal features that other users must not read
    for other in path.parent.glob("*.sqlite"):
        with log_and_ignore(OSError, log, "Not evicting %s", other):  # another user's file, or just removed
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


class ChunkWriter:
    """Buffers chunks from any thread, and writes them to the cache in large batches. `close` flushes the buffer."""

    def __init__(self, cache: IndexCache) -> None:
        self._cache = cache
        self._lock = threading.Lock()
        self._chunks: list[tuple[str, int, bytes]] = []
        self._num_bytes = 0

    def put(self, key: str, number: int, content: bytes) -> None:
        with self._lock:
            self._chunks.append((key, number, content))
            self._num_bytes += len(content)
        if self._num_bytes > BYTES_PER_TRANSACTION:
            self.close()  # only flushes; the writer stays usable

    def close(self) -> None:
        with self._lock:
            if self._chunks:
                self._cache.put_many(self._chunks)
            self._chunks, self._num_bytes = [], 0
