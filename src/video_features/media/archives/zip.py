"""ZIP archives. Each member is compressed by itself, if at all, so they can be read in any order."""

import io
import stat
import struct
import zipfile
import zlib
from collections.abc import Iterator
from typing import IO, cast

from ...storage.base import SMALL_BUFFER_BYTES
from ...storage.paths.member_paths import normalize_member_name
from .base import ArchiveReader, DamagedArchiveError, Member, check_limits, make_symlink

# The signature, flags, method, CRC, compressed size and size, and the lengths of the name and the extra field.
LOCAL_HEADER = struct.Struct("<4s2xHH4xIIIHH")
LOCAL_SIGNATURE = b"PK\x03\x04"
ZIP64_END = struct.Struct("<4s28xQ58x")  # the last bytes of a large archive: a signature and the number of members
ZIP64_SIZES = struct.Struct("<4xQQ")
ZIP64_SIZES_HEADER = b"\x01\x00\x10\x00"  # the ID and the length of the extra field that holds both sizes
SIZE_IS_IN_ZIP64 = 0xFFFFFFFF
IS_ENCRYPTED, HAS_SIZES_AFTER_DATA, IS_UTF8 = 0x1, 0x8, 0x800
MAX_DESCRIPTOR_BYTES = 24  # a descriptor holds the CRC and the sizes, if they come after a member's data
# The last bytes of an archive without a comment: a signature and the number of this volume.
END_RECORD = struct.Struct("<4sH16x")
VOLUME_IS_IN_ZIP64 = 0xFFFF
MAX_LINK_BYTES = 4096
METHOD_NAMES = {9: "Deflate64", 93: "Zstandard", 95: "xz", 98: "PPMd"}


class ZipReader(ArchiveReader):
    def iter_members(self) -> Iterator[Member]:
        size = self._file.seek(0, io.SEEK_END)
        self._check_end_records(size)
        try:
            with zipfile.ZipFile(self._file) as archive:
                entries = iter(sorted(archive.infolist(), key=lambda entry: entry.header_offset))
        except zipfile.BadZipFile:  # the central directory is unreadable, as in a truncated download
            entries = self._recover_entries(size)
        for number, entry in enumerate(entries, 1):
            check_limits(count=number, size=entry.file_size)
            if entry.flag_bits & IS_ENCRYPTED:
                raise DamagedArchiveError("encrypted, so it has to be unpacked with its password")
            if not entry.is_dir():
                yield self._to_member(entry)

    def _check_end_records(self, size: int) -> None:
        """Raise DamagedArchiveError if the last bytes declare several volumes, or too many members."""
        if size >= END_RECORD.size:
            signature, volume = END_RECORD.unpack(self._read(size - END_RECORD.size, END_RECORD.size))
            if signature == b"PK\x05\x06" and 0 < volume < VOLUME_IS_IN_ZIP64:
                raise DamagedArchiveError("split into volumes (.z01 and so on), so it has to be unpacked with `7z x`")
        if size >= ZIP64_END.size:  # check the member count before zipfile loads the entire directory
            signature, num_members = ZIP64_END.unpack(self._read(size - ZIP64_END.size, ZIP64_END.size))
            if signature == b"PK\x06\x06":
                check_limits(count=num_members)

    def _to_member(self, entry: zipfile.ZipInfo) -> Member:
        """Convert an entry of the ZIP directory.

        A member of a remote archive is copied to a temporary file, so that one download serves both the CRC check and
        the decoder. Its `position` points to its header, because finding the data would cost a request per member.
        """
        name = _decode_name(entry)
        member = Member(
            name,
            entry.file_size,
            entry.header_offset if self._is_remote else self._find_data(name, entry.header_offset),
            is_in_place=entry.compress_type == zipfile.ZIP_STORED and not self._is_remote,
            encoding=(entry.compress_type, entry.compress_size),
            crc=entry.CRC,
            alias=None if name == entry.filename else normalize_member_name(entry.filename),
        )
        if stat.S_ISLNK(entry.external_attr >> 16):  # the upper half is the Unix mode
            return make_symlink(name, self.open(member).read(MAX_LINK_BYTES).decode("utf-8", "surrogateescape"))
        return member

    def _find_data(self, name: str, header_offset: int) -> int:
        signature, *_, name_size, extra_size = LOCAL_HEADER.unpack(self._read(header_offset, LOCAL_HEADER.size))
        if signature != LOCAL_SIGNATURE:
            raise zipfile.BadZipFile(f"{name} has no header")
        return header_offset + LOCAL_HEADER.size + name_size + extra_size

    def open(self, member: Member) -> IO[bytes]:
        assert member.crc is not None
        entry = zipfile.ZipInfo(member.name)
        entry.file_size, entry.CRC = member.size, member.crc
        entry.compress_type, entry.compress_size = member.encoding
        self._file.seek(self._find_data(member.name, member.position) if self._is_remote else member.position)
        try:
            return cast(IO[bytes], zipfile.ZipExtFile(self._file, "r", entry))
        except NotImplementedError:
            method = METHOD_NAMES.get(entry.compress_type, f"method {entry.compress_type}")
            cause = f"compressed with {method}, which Python cannot read"
            raise DamagedArchiveError(cause, hints=["unpack the archive with `7z x`"]) from None

    def _read(self, offset: int, size: int) -> bytes:
        self._file.seek(offset)
        return self._file.read(size)

    def _recover_entries(self, file_size: int) -> Iterator[zipfile.ZipInfo]:
        """Yield the entries of an archive whose central directory is missing, by reading each member's local header.

        Always raises an error after the last complete entry, because the archive is truncated.
        """
        offset = 0
        while offset + LOCAL_HEADER.size <= file_size:
            header = LOCAL_HEADER.unpack(self._read(offset, LOCAL_HEADER.size))
            signature, flags, method, crc, stored_size, size, name_size, extra_size = header
            if signature != LOCAL_SIGNATURE:
                break
            if flags & HAS_SIZES_AFTER_DATA and method != zipfile.ZIP_DEFLATED:  # the data's end cannot be found
                break
            entry = zipfile.ZipInfo(self._file.read(name_size).decode("utf-8" if flags & IS_UTF8 else "cp437"))
            extra = self._file.read(extra_size)
            start = self._file.tell()
            if flags & HAS_SIZES_AFTER_DATA:
                crc, stored_size, size = self._measure_deflated()
            elif size == SIZE_IS_IN_ZIP64:
                size, stored_size = ZIP64_SIZES.unpack_from(extra, extra.index(ZIP64_SIZES_HEADER))
            if start + stored_size > file_size:
                break
            entry.header_offset, entry.flag_bits, entry.compress_type = offset, flags, method
            entry.CRC, entry.compress_size, entry.file_size = crc, stored_size, size
            yield entry
            offset = self._skip_descriptor(start + stored_size)
        raise zipfile.BadZipFile("the directory at its end is missing")

    def _skip_descriptor(self, data_end: int) -> int:
        """Return the offset of the header that follows a member's data, or `data_end` if no header follows."""
        following = self._read(data_end, MAX_DESCRIPTOR_BYTES + len(LOCAL_SIGNATURE))
        return data_end + max(0, following.find(LOCAL_SIGNATURE))

    def _measure_deflated(self) -> tuple[int, int, int]:
        """Return the CRC, the compressed size and the size of the stream at the file's position."""
        inflater = zlib.decompressobj(-zlib.MAX_WBITS)
        crc = stored_size = size = 0
        while not inflater.eof:
            block = self._file.read(SMALL_BUFFER_BYTES)
            if not block:
                raise EOFError("it ends within a member")
            content = inflater.decompress(block)
            crc = zlib.crc32(content, crc)
            stored_size += len(block) - len(inflater.unused_data)
            size += len(content)
            check_limits(size=size)
        return crc, stored_size, size


def _decode_name(entry: zipfile.ZipInfo) -> str:
    """Decode a member's name as UTF-8 if possible.

    Many programs write UTF-8 without setting the flag for it, and names in other encodings are rarely valid UTF-8.
    """
    if entry.flag_bits & IS_UTF8:
        return entry.filename
    try:
        return entry.filename.encode("cp437").decode("utf-8")
    except UnicodeError:
        return entry.filename
