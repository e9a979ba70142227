"""`ArchiveFile`: reads the bytes of a local, split or remote archive, and selects the reader for its format."""

import errno
import io
import logging
import os
import posixpath
import shutil
import stat
import tempfile
import threading
import weakref
from bisect import bisect_right
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from functools import cached_property, lru_cache
from pathlib import Path
from typing import IO, NamedTuple

from ..._utils.logs import log_and_ignore
from ...errors import MediaError
from ...storage.base import SMALL_BUFFER_BYTES
from ...storage.filesystems import describe_url_error
from ...storage.paths.locations import display_location, is_redacted, is_remote, why_not_a_file
from ...storage.paths.member_paths import has_archive_suffix, list_parts, stat_archive
from ..sources.remote_files import BLOCK_BYTES, MAX_COPY_BYTES, InterruptibleFile, get_remote_size, open_remote
from .base import ArchiveReader, FileSlice
from .parquet import ParquetReader
from .tar import TarReader
from .zip import LOCAL_SIGNATURE, ZipReader

log = logging.getLogger(__name__)

READERS: dict[str, type[ArchiveReader]] = {".parquet": ParquetReader, ".zip": ZipReader}  # any other suffix means tar
JOINED_BUFFER_BYTES = 128 << 10  # for split archives, where each unbuffered read has to open a file
MIN_REQUEST_BYTES = 2048  # enough for the headers of one tar member
MAX_READ_AHEAD_BYTES = 8 << 20
READ_AHEAD_SHARE = 8  # the read-ahead is 1/8 of the bytes read sequentially so far, which limits wasted downloads
# Listing a remote tar archive takes one request per member, which is too slow for many small files, such as frames.
# After skipping MAX_SMALL_SKIPS consecutive members of up to SMALL_SKIP_BYTES, the reader downloads larger blocks.
MAX_SMALL_SKIPS = 1000
SMALL_SKIP_BYTES = 128 << 10
CACHE_DISK_SHARE = 4  # cached responses may use 1/4 of the free disk space, leaving room for other files


class Part(NamedTuple):
    path: str
    size: int


@dataclass(frozen=True)
class ArchiveFile:
    """The location, size and file times of an archive, which is a local file, a series of split parts, or a URL."""

    location: str  # an absolute path, or a URL
    size_bytes: int
    modified_ns: int | None = None
    changed_ns: int | None = None
    parts: tuple[Part, ...] = ()  # the files of a split archive, otherwise empty

    @classmethod
    def stat(cls, location: str) -> ArchiveFile:
        """Look up the current size and file times of an archive. Raises OSError or MediaError."""
        if is_remote(location):
            # A redacted URL has lost its query or credentials. If the size is unknown, opening the file reveals it.
            size = None if is_redacted(location) else get_remote_size(location)
            return cls(location, _connect(location, None, os.getpid()).size if size is None else size)
        status = stat_archive(location)
        if not stat.S_ISREG(status.st_mode):
            raise MediaError(f"{location}: {why_not_a_file(Path(location))}")
        path = location if os.path.isabs(location) else str(Path.cwd() / location)  # noqa: PTH117
        if has_archive_suffix(path):
            return cls(path, status.st_size, status.st_mtime_ns, status.st_ctime_ns)
        # The archive is split into several files, so add up their sizes.
        parts = tuple(Part(part, Path(part).stat().st_size) for part in list_parts(path))
        return cls(path, sum(part.size for part in parts), status.st_mtime_ns, status.st_ctime_ns, parts)

    @property
    def is_read_by_requests(self) -> bool:
        """Whether the archive is remote and not downloaded, so that each member is fetched by range requests."""
        return is_remote(self.location) and not _connect(self.location, self.size_bytes, os.getpid()).is_downloaded

    @contextmanager
    def cache_responses(self) -> Iterator[None]:
        """Within the block, cache a remote archive's responses, so that reading them again costs no request."""
        if not is_remote(self.location):
            yield
            return
        connection = _connect(self.location, self.size_bytes, os.getpid())
        connection.is_caching = connection.uses_ranges
        try:
            yield
        finally:
            connection.is_caching = False

    def create_reader(self, file: IO[bytes]) -> ArchiveReader:
        """Return the reader for this archive's format. `file` is the file that `self.open()` returned."""
        suffix = posixpath.splitext(display_location(self.location))[1].lower()
        if self.parts and file.read(len(LOCAL_SIGNATURE)) == LOCAL_SIGNATURE:
            suffix = ".zip"
        return READERS.get(suffix, TarReader)(file, is_remote=is_remote(self.location))

    def open_range(self, start: int, size: int) -> IO[bytes]:
        """Open a byte range of the archive. The returned file need not be closed explicitly."""
        if is_remote(self.location):
            connection = _connect(self.location, self.size_bytes, os.getpid())
            return io.BufferedReader(_RemoteSlice(connection, start, size), buffer_size=1)  # the connection buffers
        if self.parts:
            return io.BufferedReader(_JoinedSlice(self.parts, start, size), JOINED_BUFFER_BYTES)
        return open_local_range(self.location, start, size)

    def open(self, mode: str = "rb", buffering: int = -1) -> IO[bytes]:
        return self.open_range(0, self.size_bytes)


def open_local_range(path: str, start: int, size: int) -> IO[bytes]:
    file = open(path, "rb", buffering=0)  # noqa: PTH123, SIM115
    return io.BufferedReader(FileSlice(file, start, size, owns_file=True), SMALL_BUFFER_BYTES)


class _JoinedSlice(FileSlice):
    def _read_at(self, offset: int, count: int) -> bytes:
        for part in self._file:
            if offset < part.size:
                with Path(part.path).open("rb", buffering=0) as file:
                    file.seek(offset)
                    return file.read(min(count, part.size - offset))
            offset -= part.size
        return b""


class _CachedRange(NamedTuple):
    start: int
    end: int
    position: int  # in the temporary file


class _ResponseCache:
    """Stores downloaded byte ranges of a remote file, in ascending order, in a temporary file of limited size."""

    def __init__(self) -> None:
        self.size = 0
        self._ranges: list[_CachedRange] = []

    @cached_property
    def _file(self) -> IO[bytes]:
        file = tempfile.TemporaryFile(buffering=0, prefix="video_features-")  # noqa: SIM115
        weakref.finalize(self, file.close)
        return file

    def add(self, start: int, block: bytes) -> None:
        if self._ranges and start < self._ranges[-1].end:
            return
        with log_and_ignore(OSError, log, "Not caching a response"):
            limit = min(MAX_COPY_BYTES, shutil.disk_usage(tempfile.gettempdir()).free // CACHE_DISK_SHARE)
            if self.size + len(block) <= limit:
                self._file.seek(self.size)
                written = self._file.write(block)
                self._ranges.append(_CachedRange(start, start + written, self.size))
                self.size += written

    def find_next(self, offset: int) -> _CachedRange | None:
        """Return the cached range that contains an offset, or else the next cached range after the offset."""
        index = bisect_right(self._ranges, offset, key=lambda cached: cached.end)
        return self._ranges[index] if index < len(self._ranges) else None

    def read(self, cached: _CachedRange, offset: int, count: int) -> bytes:
        self._file.seek(cached.position + offset - cached.start)
        return self._file.read(min(count, cached.end - offset))


class _Connection:
    """An open remote archive, which all its members share. It reads ahead, and may cache the responses."""

    def __init__(self, url: str) -> None:
        self.url = url
        self.file = open_remote(url, reads_ahead=False)
        self.close = weakref.finalize(self, self.file.close)
        self.size = self.file.seek(0, io.SEEK_END)
        self.lock = threading.Lock()
        self.uses_ranges = self.size > BLOCK_BYTES and isinstance(self.file, InterruptibleFile)
        self.is_caching = False
        self._cache = _ResponseCache()
        self._block = b""  # the latest response
        self._block_start = 0
        self._sequence_start = 0  # the offset at which the current series of sequential reads began
        self._num_small_skips = 0

    @property
    def is_downloaded(self) -> bool:
        """Whether most of the file is on this machine."""
        return not self.uses_ranges or self._cache.size > self.size // 2

    def read(self, offset: int, count: int) -> bytes:
        """Return up to `count` bytes from the latest response, from the cache, or from a new request."""
        is_in_latest_response = 0 <= offset - self._block_start < len(self._block)
        if not is_in_latest_response:
            cached = self._cache.find_next(offset)
            if cached is not None and cached.start <= offset:
                return self._cache.read(cached, offset, count)
            if self.size <= BLOCK_BYTES:  # a small file is fetched whole
                start, size = 0, self.size
            else:
                start, size = offset, self._plan_request(offset, count)
            if cached is not None:  # stop where the next cached range begins
                size = min(size, cached.start - start)
            self.file.seek(start)
            self._block, self._block_start = self.file.read(size), start
            if self.is_caching:
                self._cache.add(start, self._block)
        first = offset - self._block_start
        return self._block[first : first + count]

    def _plan_request(self, offset: int, count: int) -> int:
        """Return how many bytes to request. The read-ahead grows for as long as the file is read in sequence."""
        skipped = offset - self._block_start - len(self._block)
        self._num_small_skips = self._num_small_skips + 1 if 0 <= skipped <= SMALL_SKIP_BYTES else 0
        is_in_sequence = 0 <= skipped <= MIN_REQUEST_BYTES or self._num_small_skips > MAX_SMALL_SKIPS
        if not is_in_sequence:
            self._sequence_start = offset
        read_ahead = min((offset - self._sequence_start) // READ_AHEAD_SHARE, MAX_READ_AHEAD_BYTES)
        return max(count, read_ahead, MIN_REQUEST_BYTES)


@lru_cache(2)
def _connect(url: str, size: int | None, pid: int) -> _Connection:
    """Return a cached connection. `size` and `pid` make a changed file, or a forked process, get a new connection."""
    return _Connection(url)


class _RemoteSlice(FileSlice):
    def _read_at(self, offset: int, count: int) -> bytes:
        connection: _Connection = self._file
        with connection.lock:
            try:
                block = connection.read(offset, count)
            except MediaError:
                raise
            except Exception as error:  # each fsspec backend raises its own types; none means a corrupt archive
                raise OSError(errno.EIO, describe_url_error(error, connection.url)) from None
        # The response has ended early. Drop the cached connections, so that the next attempt reconnects.
        if not block:
            _connect.cache_clear()
            connection.close()  # raises KeyboardInterrupt if an interrupt ended the read
            raise OSError(errno.EIO, "the server sent less than the declared size")
        return block
