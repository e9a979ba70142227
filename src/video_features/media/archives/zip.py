"""ZIP archives. Each member is compressed by itself, if at all, so they can be read in any order."""

from __future__ import annotations

import io
import stat
import struct
import zipfile
import zlib
from collections.abc import Iterator
from typing import IO, cast

from .base import ArchiveReader, DamagedArchiveError, Member, check_limits

# The signature, flags, method, CRC, compressed size and size, and the lengths of the name and the extra field.
LOCAL_HEADER = struct.Struct("<4s2xHH4xIIIHH")
LOCAL_SIGNATURE = b"PK\x03\x04"
ZIP64_END = struct.Struct("<4s28xQ58x")  # the last bytes of a large archive: a signature and the number of members
ZIP64_SIZES = struct.Struct("<4xQQ")
SIZE_IS_IN_ZIP64 = 0xFFFFFFFF
IS_ENCRYPTED, HAS_SIZES_AFTER_DATA, IS_UTF8 = 0x1, 0x8, 0x800
MAX_DESCRIPTOR_BYTES = 24  # of the sizes after the data


class ZipReader(ArchiveReader):
    def iter_members(self) -> Iterator[Member]:
        size = self._file.seek(0, io.SEEK_END)
        if size >= ZIP64_END.size:  # before zipfile loads the entire directory
            signature, num_members = ZIP64_END.unpack(self._read(size - ZIP64_END.size, ZIP64_END.size))
            if signature == b"PK\x06\x06":
                check_limits(count=num_members)
        try:
            with zipfile.ZipFile(self._file) as archive:
                entries = iter(sorted(archive.infolist(), key=lambda entry: entry.header_offset))
        except zipfile.BadZipFile:
            entries = self._recover_entries(size)
        for number, entry in enumerate(entries, 1):
            check_limits(count=number, size=entry.file_size)
            if entry.flag_bits & IS_ENCRYPTED:
                raise DamagedArchiveError("encrypted, so it has to be unpacked with its password")
            if entry.is_dir() or stat.S_ISLNK(entry.external_attr >> 16):
                continue
            signature, *_, name_size, extra_size = LOCAL_HEADER.unpack(
                self._read(entry.header_offset, LOCAL_HEADER.size)
            )
            if signature != LOCAL_SIGNATURE:
                raise zipfile.BadZipFile(f"{entry.filename} has no header")
            position = entry.header_offset + LOCAL_HEADER.size + name_size + extra_size
            encoding = entry.compress_type, entry.compress_size, entry.CRC
            yield Member(entry.filename, entry.file_size, position, entry.compress_type == zipfile.ZIP_STORED, encoding)

    def open(self, member: Member) -> IO[bytes]:
        entry = zipfile.ZipInfo(member.name)
        entry.file_size = member.size
        entry.compress_type, entry.compress_size, entry.CRC = member.encoding
        self._file.seek(member.position)
        return cast(IO[bytes], zipfile.ZipExtFile(self._file, "r", entry))

    def _read(self, offset: int, size: int) -> bytes:
        self._file.seek(offset)
        return self._file.read(size)

    def _recover_entries(self, file_size: int) -> Iterator[zipfile.ZipInfo]:
        """Follow the members' own headers in an archive that has lost its directory, and then raise."""
        offset = 0
        while offset + LOCAL_HEADER.size <= file_size:
            header = LOCAL_HEADER.unpack(self._read(offset, LOCAL_HEADER.size))
            signature, flags, method, crc, stored_size, size, name_size, extra_size = header
            if signature != LOCAL_SIGNATURE or (flags & HAS_SIZES_AFTER_DATA and method != zipfile.ZIP_DEFLATED):
                break
            entry = zipfile.ZipInfo(self._file.read(name_size).decode("utf-8" if flags & IS_UTF8 else "cp437"))
            extra = self._file.read(extra_size)
            start = self._file.tell()
            if flags & HAS_SIZES_AFTER_DATA:
                crc, stored_size, size = self._measure_deflated()
            elif size == SIZE_IS_IN_ZIP64:
                size, stored_size = ZIP64_SIZES.unpack_from(extra, extra.index(b"\x01\x00\x10\x00"))
            if start + stored_size > file_size:
                break
            entry.header_offset, entry.flag_bits, entry.compress_type = offset, flags, method
            entry.CRC, entry.compress_size, entry.file_size = crc, stored_size, size
            yield entry
            offset = start + stored_size
            offset += max(0, self._read(offset, MAX_DESCRIPTOR_BYTES + len(LOCAL_SIGNATURE)).find(LOCAL_SIGNATURE))
        raise zipfile.BadZipFile("the directory at its end is missing")

    def _measure_deflated(self) -> tuple[int, int, int]:
        """Return the CRC, the compressed size and the size of the stream at the file's position."""
        inflater = zlib.decompressobj(-zlib.MAX_WBITS)
        crc = stored_size = size = 0
        while not inflater.eof:
            block = self._file.read(io.DEFAULT_BUFFER_SIZE)
            if not block:
                raise EOFError("it ends within a member")
            content = inflater.decompress(block)
            crc = zlib.crc32(content, crc)
            stored_size += len(block) - len(inflater.unused_data)
            size += len(content)
            check_limits(size=size)
        return crc, stored_size, size
