"""Lists the pages of a TIFF file without Pillow and without reading any pixels."""

from __future__ import annotations

import struct
from collections.abc import Iterator
from itertools import islice
from typing import IO, NamedTuple

TIFF_SUFFIXES = (".tif", ".tiff", ".btf", ".tf8", ".lsm", ".stk")  # including BigTIFF and microscopy formats
TIFF_BYTE_ORDERS = {b"II*\0": "<", b"MM\0*": ">", b"II+\0": "<", b"MM\0+": ">"}  # by magic; `+` is BigTIFF
NEW_SUBFILE_TYPE, SUBFILE_TYPE = 254, 255  # the tags that mark previews and masks
PREVIEW_OR_MASK = 1 | 4  # bits of NEW_SUBFILE_TYPE
REDUCED_RESOLUTION = 2  # a value of SUBFILE_TYPE


def is_tiff(head: bytes) -> bool:
    return head[:4] in TIFF_BYTE_ORDERS


def iter_tiff_pages(file: IO[bytes]) -> Iterator[int]:
    """Yield the index of each page, except previews and masks.

    For a truncated file, the index of the first missing page is yielded too, so that reading it reports the damage.
    """
    file_bytes = file.seek(0, 2)
    file.seek(0)
    layout = _detect_layout(file.read(4))
    file.seek(layout.first_pointer_offset)
    seen = set()  # the pointers of a damaged file may form a cycle
    page = 0
    # Each page has a count of entries, the entries, and a pointer to the next page.
    position = _read_int(file, layout.pointer_format)
    while position and position not in seen:
        if position >= file_bytes:
            yield page
            return
        seen.add(position)
        file.seek(position)
        count = _read_int(file, layout.count_format)
        entries = file.read(min(count * layout.entry_bytes, file_bytes))
        if not _is_preview_or_mask(entries, layout):
            yield page
        page += 1
        position = _read_int(file, layout.pointer_format)


class _Layout(NamedTuple):
    """The `struct` formats and offsets of a TIFF or BigTIFF file."""

    byte_order: str
    pointer_format: str
    count_format: str
    first_pointer_offset: int
    entry_bytes: int
    value_offset: int  # within an entry


def _detect_layout(magic: bytes) -> _Layout:
    order = TIFF_BYTE_ORDERS[magic]
    if b"+" in magic:  # BigTIFF
        return _Layout(order, f"{order}Q", f"{order}Q", first_pointer_offset=8, entry_bytes=20, value_offset=12)
    return _Layout(order, f"{order}I", f"{order}H", first_pointer_offset=4, entry_bytes=12, value_offset=8)


def _read_int(file: IO[bytes], struct_format: str) -> int:
    """Read one integer, or return 0 at the end of the file."""
    size = struct.calcsize(struct_format)
    data = file.read(size)
    return int(struct.unpack(struct_format, data)[0]) if len(data) == size else 0


def _is_preview_or_mask(entries: bytes, layout: _Layout) -> bool:
    order = layout.byte_order
    flags = subfile_type = 0
    for index in range(len(entries) // layout.entry_bytes):
        start = index * layout.entry_bytes
        (tag,) = struct.unpack_from(f"{order}H", entries, start)
        if tag == NEW_SUBFILE_TYPE:
            (flags,) = struct.unpack_from(f"{order}I", entries, start + layout.value_offset)
        elif tag == SUBFILE_TYPE:
            (subfile_type,) = struct.unpack_from(f"{order}H", entries, start + layout.value_offset)
    return bool(flags & PREVIEW_OR_MASK) or subfile_type == REDUCED_RESOLUTION


def is_multipage_tiff(file: IO[bytes]) -> bool:
    return is_tiff(file.read(4)) and len(list(islice(iter_tiff_pages(file), 2))) > 1
