"""tar archives: plain, or compressed with gzip, bzip2, xz or Zstandard."""

import importlib
import io
import re
import tarfile
from collections.abc import Iterator
from typing import IO, Any, cast

from ...errors import MediaError
from ...storage.base import SMALL_BUFFER_BYTES
from ...storage.paths.member_paths import ZSTANDARD_SIGNATURE, normalize_member_name
from .base import ArchiveReader, FileSlice, Member, check_limits, make_symlink

COMPRESSION_MODULES = {rb"\x1f\x8b": "gzip", rb"BZh[1-9]1AY": "bz2", rb"\xfd7zXZ\0": "lzma"}
MAX_HEADER_BYTES = 16 << 20  # limits long names and attributes, which tarfile reads into memory
MAX_PADDING_BYTES = 16 << 20  # usually 10 KiB
# A remote member up to this size is downloaded, because FFmpeg would request parts of it twice. A larger member is read
# in place, because FFmpeg may need only a little of it.
MAX_DOWNLOADED_BYTES = 64 << 20
HEADER_SIGNATURE = b"ustar"


class TarReader(ArchiveReader):
    def __init__(self, file: IO[bytes], *, is_remote: bool = False) -> None:
        super().__init__(file, is_remote=is_remote)
        self._size = file.seek(0, io.SEEK_END)
        file.seek(0)
        head = file.read(8)
        file.seek(0)
        for signature, module in COMPRESSION_MODULES.items():
            if re.match(signature, head):
                self._file = importlib.import_module(module).open(file)  # Python may be built without one of them
                self.is_sequential = True
        if re.match(ZSTANDARD_SIGNATURE, head):
            self._file = _open_zstandard(file)
            self.is_sequential = True

    def iter_members(self) -> Iterator[Member]:
        """Yield the archive's files and links. Raises if the archive is truncated or continues after its end."""
        archive: Any = tarfile.TarFile(fileobj=self._file, tarinfo=_StrictHeader, encoding="utf-8")
        for count, header in enumerate(iter(archive.next, None), 1):
            archive.members.clear()  # tarfile would keep every header
            check_limits(count=count, size=header.size)
            if header.issym():
                yield make_symlink(header.name, header.linkname)
            elif header.islnk():
                yield Member(header.name, 0, 0, link=normalize_member_name(header.linkname))
            elif header.issparse():
                yield Member(header.name, 0, 0, problem="a sparse file")
            elif header.isreg():
                # A sequential archive is compressed, so its offsets cannot be compared with the size of the file.
                if not self.is_sequential and header.offset_data + header.size > self._size:
                    raise EOFError(f"it ends within {header.name}")
                is_downloaded = self._is_remote and header.size <= MAX_DOWNLOADED_BYTES
                is_in_place = not self.is_sequential and not is_downloaded  # read without a temporary copy
                yield Member(header.name, header.size, header.offset_data, is_in_place)
        padding = self._file.read(MAX_PADDING_BYTES)  # this also verifies the checksum of a compressed stream
        if HEADER_SIGNATURE in padding or len(padding) == MAX_PADDING_BYTES:
            raise tarfile.ReadError("it continues after its end marker, like an unfinished download or joined archives")

    def open(self, member: Member) -> IO[bytes]:
        return io.BufferedReader(FileSlice(self._file, member.position, member.size), SMALL_BUFFER_BYTES)


def _open_zstandard(file: IO[bytes]) -> IO[bytes]:
    try:
        from compression import zstd  # optional in a build of Python
    except ImportError:
        raise MediaError("this Python cannot read Zstandard", hints=["unpack the archive with `tar -xf`"]) from None
    window = zstd.DecompressionParameter.window_log_max
    options: dict[int, int] = {window: max(window.bounds())}  # for archives of `zstd --long`
    return cast("IO[bytes]", zstd.open(file, options=options))


class _StrictHeader(tarfile.TarInfo):
    """Raises an error for a missing or invalid header, which tarfile would take for the end of the archive."""

    @classmethod
    def fromtarfile(cls, archive: tarfile.TarFile) -> Any:
        try:
            return super().fromtarfile(archive)
        except tarfile.HeaderError as error:
            if isinstance(error, tarfile.EOFHeaderError):  # type: ignore[attr-defined]  # the regular end
                raise
            raise tarfile.ReadError(f"{error} at byte {archive.offset}") from None

    def _proc_member(self, archive: tarfile.TarFile) -> Any:  # tarfile's hook for subclasses
        if not self.isreg() and self.size > MAX_HEADER_BYTES:
            raise tarfile.ReadError(f"a header of {self.size} bytes")
        return super()._proc_member(archive)  # type: ignore[misc]
