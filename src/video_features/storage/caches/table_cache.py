"""A cached table to which many processes can add rows without locks, even over NFS.

    sidecars-01798417084332960052-1f3a9c2e.zip      100,000 rows
    sidecars-01798417099120473310-77b0c1d4.zip      1 row, added later

Each ZIP file is written atomically and never changed. It stores batches of rows, with one JSON member per column. A
file that fails its CRC check is ignored. A row's key must cover everything that the row was computed from, so that a
lookup may miss, but never returns an outdated row.
"""

import json
import logging
import shutil
import time
import uuid
import zipfile
from collections.abc import Collection, Sequence
from pathlib import Path
from typing import Any, NamedTuple

from ..._utils.logs import log_and_ignore
from ..atomic_write import atomic_write, remove_temporary

log = logging.getLogger(__name__)

ROWS_PER_BATCH = 10_000  # bounds the memory for JSON
MAX_FILES = 32  # a table with this many files is merged into one file
MAX_IDLE_SECONDS = 30 * 24 * 3600  # caches that were not used for this long are deleted


class TableCache[Row: NamedTuple]:
    """Rows of JSON values, keyed by their first field, an integer. A new row replaces a row with the same key.

    Args:
        folder: The folder of this table and related tables. Its sibling folders are deleted once they have been unused
            for `MAX_IDLE_SECONDS`.
        name: The prefix of this table's file names.
    """

    def __init__(self, folder: Path, name: str, row_type: type[Row]) -> None:
        self._folder = folder
        self._name = name
        self._row_type = row_type
        self._rows: dict[int, Row] = {}
        self._unsaved: dict[int, Row] = {}
        self._files = set[Path]()  # the files that this object has read or written
        self._num_saved = 0  # rows in these files, including replaced and evicted rows
        self._has_read = False

    def __len__(self) -> int:
        return len(self._rows)

    def get(self, key: int) -> Row | None:
        if not self._has_read:
            self.read_new_files()
        return self._rows.get(key)

    def add(self, row: Row) -> None:
        self._rows[row[0]] = self._unsaved[row[0]] = row

    def keep_only(self, keys: Collection[int]) -> None:
        self._rows = {key: row for key, row in self._rows.copy().items() if key in keys}

    def read_new_files(self) -> None:
        """Load the cache files that other processes have saved. A row's first field is its key."""
        paths = set[Path]()
        with log_and_ignore(OSError, log, "Cannot list the cache %s", self._folder):
            paths.update(self._folder.glob(f"{self._name}-*.zip"))
        for path in sorted(paths - self._files):
            try:
                rows = self._read_file(path)
            except FileNotFoundError:  # just merged into another file
                continue
            except Exception as error:  # damage can cause an error of any type
                log.debug("Ignoring the cache file %s: %s", path, error)
                rows = []
            self._files.add(path)
            self._num_saved += len(rows)
            if self._unsaved:
                for row in rows:
                    if self._unsaved.get(row[0]) == row:  # another process has saved the same row
                        self._unsaved.pop(row[0], None)
            self._rows.update({row[0]: row for row in rows})
        self._has_read = True

    def save(self) -> None:
        """Write the new rows. Rewrite the whole table if most saved rows are obsolete, or it has too many files."""
        # `_num_saved` counts all rows on disk, whereas `_rows` holds only the current rows.
        is_mostly_obsolete = self._num_saved > 2 * len(self._rows)
        if not self._unsaved and not is_mostly_obsolete:
            return
        self.read_new_files()
        unsaved, self._unsaved = self._unsaved, {}
        try:
            if is_mostly_obsolete or len(self._files) >= MAX_FILES:
                old_files, self._files, self._num_saved = self._files, set(), 0
                self._write_file(list(self._rows.values()))
                for path in old_files:
                    remove_temporary(path)
            else:
                self._write_file(list(unsaved.values()))
            self._remove_idle_siblings()
        except OSError as error:
            log.debug("The cache %s is not saved: %s", self._folder, error)

    def _read_file(self, path: Path) -> list[Row]:
        rows: list[Row] = []
        fields = self._row_type._fields
        with zipfile.ZipFile(path) as archive:
            for batch in range(len(archive.namelist()) // len(fields)):
                columns = [_decode_column(archive.read(f"{batch}/{name}")) for name in fields]
                rows += map(self._row_type._make, zip(*columns, strict=True))
        return rows

    def _write_file(self, rows: Sequence[Row]) -> None:
        """Save rows as a new ZIP file in the cache, with one member for each column of each batch of rows."""
        if not rows:
            return
        # Keep the folder private, because the cache may describe files that other users must not read.
        self._folder.mkdir(0o700, parents=True, exist_ok=True)
        path = self._folder / f"{self._name}-{time.time_ns():020}-{uuid.uuid4().hex[:8]}.zip"
        with atomic_write(path) as temporary, zipfile.ZipFile(temporary, "w") as archive:
            for batch, start in enumerate(range(0, len(rows), ROWS_PER_BATCH)):
                columns = zip(*rows[start : start + ROWS_PER_BATCH], strict=True)
                for name, column in zip(self._row_type._fields, columns, strict=True):
                    archive.writestr(f"{batch}/{name}", _encode_column(column))
        self._files.add(path)
        self._num_saved += len(rows)

    def _remove_idle_siblings(self) -> None:
        for folder in self._folder.parent.iterdir():
            try:
                status = folder.stat()
            except FileNotFoundError:
                continue
            if time.time() - max(status.st_atime, status.st_mtime) > MAX_IDLE_SECONDS:
                shutil.rmtree(folder, ignore_errors=True)


def _encode_column(values: Sequence[Any]) -> str:
    """Encode a column as JSON. Repeated strings are stored once, which also saves memory when they are read."""
    if all(isinstance(value, str) for value in values):
        codes = {value: code for code, value in enumerate(dict.fromkeys(values))}
        if len(codes) < len(values):
            return json.dumps([list(codes), [codes[value] for value in values]], separators=(",", ":"))
    return json.dumps([values, None], separators=(",", ":"))


def _decode_column(content: bytes) -> list[Any]:
    values, codes = json.loads(content)
    return values if codes is None else [values[code] for code in codes]
