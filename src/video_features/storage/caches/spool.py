"""A temporary file for data that only saves time, with a limit that follows the free disk space or memory."""

import logging
import shutil
import tempfile
from pathlib import Path
from typing import Protocol

from ..._utils.logs import log_and_ignore
from ..mounts import get_mount_type

log = logging.getLogger(__name__)

MEMORY_MOUNTS = ("ramfs", "tmpfs")
DISK_DIVISOR = 4  # other workers and the outputs may be on the same disk
MEMORY_DIVISOR = 2  # frames and batches get the rest of the budget


class Budget(Protocol):
    """See `MemoryBudget`. The bytes count for as long as the result of `reserve` exists."""

    limit: int

    def reserve(self, size: int) -> object: ...


class Spool:
    """An append-only file without a name, which the system deletes even if the process is killed.

    If the temporary folder is in memory, the file counts against `budget`. Raises OSError if it cannot be created.

    Attributes:
        is_full: True once a write has failed.
    """

    def __init__(self, max_bytes: int, budget: Budget) -> None:
        self.is_full = False
        self._folder = Path(tempfile.gettempdir())
        self._budget = budget if get_mount_type(self._folder) in MEMORY_MOUNTS else None
        self._max_bytes = max_bytes if self._budget is None else min(max_bytes, budget.limit // MEMORY_DIVISOR)
        self._limit = self._max_bytes
        self._size = 0
        self._reservation: object = None
        self._file = tempfile.TemporaryFile(buffering=0)  # noqa: SIM115  # see `close`
        self.update_limit()

    def update_limit(self) -> None:
        """Adapt the limit to the free space. If the folder has been removed, the file and its limit stay valid."""
        with log_and_ignore(OSError, log, "The free space in %s is unknown", self._folder):
            available = shutil.disk_usage(self._folder).free + self._size
            self._limit = min(self._max_bytes, available // DISK_DIVISOR)

    def count_as_memory(self) -> None:
        """Bring the memory budget up to date with the file's size, if the file is held in memory."""
        if self._budget is not None and not self._file.closed:
            self._reservation = self._budget.reserve(self._size)

    def append(self, data: bytes) -> int:
        """Save data and return its offset. Raises OSError if the data does not fit."""
        offset = self._size
        try:
            self._seek(offset)
            if offset + len(data) > self._limit or self._file.write(data) != len(data):
                raise OSError("the temporary file has no more room")
        except OSError:
            self.is_full = True
            raise
        self._size += len(data)
        return offset

    def read(self, offset: int, size: int) -> bytes:
        """Return saved data. Raises OSError if the data is lost, as on NFS after the folder has been removed."""
        self._seek(offset)
        data = self._file.read(size)
        if len(data) != size:
            raise OSError("the temporary file has been truncated")
        return data

    def close(self) -> None:
        self._reservation = None
        with log_and_ignore(OSError, log, "Cannot close the temporary file"):
            self._file.close()

    def _seek(self, offset: int) -> None:
        if self._file.closed:
            raise OSError("the temporary file has been deleted")
        self._file.seek(offset)
