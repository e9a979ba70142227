"""The base class `ArchiveReader`, and the limits on the number and size of an archive's members."""

import io
import posixpath
from abc import ABC, abstractmethod
from collections.abc import Iterator
from contextlib import contextmanager
from typing import IO, Any, NamedTuple

from ...errors import MediaError, VideoFeaturesError, is_access_error, one_line_message
from ..file_kinds import FileKind

MAX_MEMBER_BYTES = 64 << 30
MAX_MEMBERS = 10_000_000
BROKEN_LINK = "a link whose target is not in the archive"


class DamagedArchiveError(MediaError):
    """An archive cannot be read beyond some point, and retrying will not help."""


class Member(NamedTuple):
    """A file in an archive.

    Attributes:
        position: The byte offset of the member's content, measured after decompression in a compressed tar archive. In
            a remote ZIP archive, it is the offset of the member's header. In a Parquet file, it is the number of the
            member's cell.
        is_in_place: Whether the member is read directly from the archive's file, without a temporary copy.
        encoding: What the format's reader needs to decode the bytes, such as a ZIP member's compression method.
        target: The path or URL of the video, for a Parquet row that refers to a video instead of embedding it.
        sample_digest: A hash of parts of the content; see `Fingerprint`. If the archive can only be read sequentially,
            this hash and `sha256` are computed while the archive is listed.
        kind: The file type, such as "video". None if the type has not been detected yet.
        crc: The CRC-32 of the member's content, if the format stores one.
        link: For an unresolved link, the path of its target relative to the archive's root.
        problem: Why the member cannot be read, such as "a sparse file".
        replaces: If the same path is stored several times, the name of the first member with this path.
        alias: A second name under which the member can be looked up, because existing outputs may refer to it.
        is_optional: Whether a scan skips the member unless a path or a pattern selects it. This applies to replaced
            versions of a file, and to the additional video columns of a table.
    """

    name: str
    size: int
    position: int
    is_in_place: bool = False
    encoding: Any = None
    target: str | None = None
    sample_digest: str | None = None
    sha256: str | None = None
    kind: FileKind | None = None
    crc: int | None = None
    link: str | None = None
    problem: str = ""
    replaces: str | None = None
    alias: str | None = None
    is_optional: bool = False


class ArchiveReader(ABC):
    """Reads the members of an archive from a seekable file, which the caller closes.

    A damaged archive can cause any type of exception, so callers wrap their calls in `translate_damage`.

    Attributes:
        is_sequential: Whether reaching a member means decompressing all members before it.
        has_rows: Whether the members are the rows of a table. Their names may repeat, and a scan does not filter them.
    """

    is_sequential = False
    has_rows = False

    def __init__(self, file: IO[bytes], *, is_remote: bool = False) -> None:
        self._file = file
        self._is_remote = is_remote

    def may_have_videos(self) -> bool:
        """Return False if the archive's header shows that it has no videos."""
        return True

    @abstractmethod
    def iter_members(self) -> Iterator[Member]:
        """Yield the members in their stored order. In a damaged archive, raise after the last readable member."""

    @abstractmethod
    def open(self, member: Member) -> IO[bytes]:
        """Open a member. No rewinding is needed for the member that was just yielded, or for a later member."""


def make_symlink(name: str, target: str) -> Member:
    link = posixpath.normpath(posixpath.join(posixpath.dirname(name), target))
    return Member(name, 0, 0, link=link, problem=BROKEN_LINK)


def check_limits(*, count: int = 0, size: int = 0) -> None:
    if count > MAX_MEMBERS:
        raise DamagedArchiveError(f"beyond the limit of {MAX_MEMBERS:,} members")
    if not 0 <= size <= MAX_MEMBER_BYTES:
        raise DamagedArchiveError(f"beyond the limit of {MAX_MEMBER_BYTES >> 30} GiB per member ({size:,} bytes)")


@contextmanager
def translate_damage() -> Iterator[None]:
    """Convert the errors of parsers and decompressors to DamagedArchiveError.

    I/O errors propagate unchanged, because they do not mean that the archive is corrupt.
    """
    try:
        yield
    except VideoFeaturesError, MemoryError, FileNotFoundError:
        raise
    except Exception as error:
        if is_access_error(error):
            raise
        raise DamagedArchiveError(f"truncated or damaged ({one_line_message(error)})") from None


class FileSlice(io.RawIOBase):
    """A file-like view of a byte range of `file`. With `owns_file`, closing the view also closes `file`."""

    def __init__(self, file: Any, start: int, size: int, *, owns_file: bool = False) -> None:
        self._file = file
        self._start = start
        self._size = size
        self._owns_file = owns_file
        self._position = 0

    def readable(self) -> bool:
        return True

    def seekable(self) -> bool:
        return True

    def seek(self, offset: int, whence: int = io.SEEK_SET) -> int:
        origins = {io.SEEK_SET: 0, io.SEEK_CUR: self._position, io.SEEK_END: self._size}
        self._position = max(0, origins[whence] + offset)
        return self._position

    def readinto(self, buffer: Any) -> int:
        count = min(len(buffer), self._size - self._position)
        block = self._read_at(self._start + self._position, count) if count > 0 else b""
        buffer[: len(block)] = block
        self._position += len(block)
        return len(block)

    def _read_at(self, offset: int, count: int) -> bytes:
        self._file.seek(offset)
        return self._file.read(count)

    def close(self) -> None:
        super().close()
        if self._owns_file:
            self._file.close()
