"""`ArchiveFile`: one version of an archive's file, local or remote, and the reader for its format."""

from __future__ import annotations

import errno
import io
import os
import posixpath
import stat
import threading
import weakref
from dataclasses import dataclass
from functools import lru_cache
from pathlib import Path
from typing import IO

from ...errors import MediaError
from ...storage.filesystems import describe_url_error
from ...storage.locations import display_location, is_redacted, is_remote, why_not_a_file
from ..remote_files import get_remote_size, open_remote
from .base import ArchiveReader, FileSlice
from .parquet import ParquetReader
from .tar import TarReader
from .zip import ZipReader

READERS: dict[str, type[ArchiveReader]] = {".parquet": ParquetReader, ".zip": ZipReader}  # other suffixes are tar's


@dataclass(frozen=True)
class ArchiveFile:
    location: str  # an absolute path, or a URL
    size_bytes: int
    modified_ns: int | None = None
    changed_ns: int | None = None

    @classmethod
    def stat(cls, location: str) -> ArchiveFile:
        """Return the version that is at a location now. Raises OSError or MediaError."""
        if is_remote(location):
            size = None if is_redacted(location) else get_remote_size(location)
            return cls(location, _connect(location, None, os.getpid()).size if size is None else size)
        status = os.stat(location)  # noqa: PTH116  # a Path takes longer than the system call
        if not stat.S_ISREG(status.st_mode):
            raise MediaError(f"{location}: {why_not_a_file(Path(location))}")
        path = location if os.path.isabs(location) else str(Path.cwd() / location)  # noqa: PTH117
        return cls(path, status.st_size, status.st_mtime_ns, status.st_ctime_ns)

    @property
    def reader_type(self) -> type[ArchiveReader]:
        return READERS.get(posixpath.splitext(display_location(self.location))[1].lower(), TarReader)

    def open_range(self, start: int, size: int) -> IO[bytes]:
        """The result may be left to the garbage collector."""
        if is_remote(self.location):
            return io.BufferedReader(_RemoteSlice(_connect(self.location, self.size_bytes, os.getpid()), start, size))
        return open_local_range(self.location, start, size)

    def open(self, mode: str = "rb", buffering: int = -1) -> IO[bytes]:
        return self.open_range(0, self.size_bytes)


def open_local_range(path: str, start: int, size: int) -> IO[bytes]:
    file = open(path, "rb", buffering=0)  # noqa: PTH123, SIM115
    return io.BufferedReader(FileSlice(file, start, size, owns_file=True))


class _Connection:
    """An open URL that all its members share, with its read-ahead or, without range requests, its download."""

    def __init__(self, url: str) -> None:
        self.url = url
        self.file = open_remote(url)
        self.close = weakref.finalize(self, self.file.close)
        self.size = self.file.seek(0, io.SEEK_END)
        self.lock = threading.Lock()


@lru_cache(2)
def _connect(url: str, size: int | None, pid: int) -> _Connection:
    """Another size, or a forked process, needs a new connection."""
    return _Connection(url)


class _RemoteSlice(FileSlice):
    def _read_at(self, offset: int, count: int) -> bytes:
        connection: _Connection = self._file
        with connection.lock:
            connection.file.seek(offset)
            try:
                block = connection.file.read(count)
            except MediaError:
                raise
            except Exception as error:  # each fsspec implementation has its own types, and none means damage
                raise OSError(errno.EIO, describe_url_error(error, connection.url)) from None
        if not block:
            _connect.cache_clear()
            connection.close()  # raises KeyboardInterrupt if that has ended the read
            raise OSError(errno.EIO, "the server sent less than the declared size")
        return block
