"""Lists the pages of a TIFF file without Pillow and without reading any pixels."""

from __future__ import annotations

import struct
from collections.abc import Iterator
from itertools import islice
from typing import IO

TIFF_SUFFIXES = (".tif", ".tiff", ".btf", ".tf8", ".lsm", ".stk")  # including BigTIFF and microscopy formats
TIFF_BYTE_ORDERS = {b"II*\0": "<", b"MM\0*": ">", b"II+\0": "<", b"MM\0+": ">"}  # by magic; `+` is BigTIFF
NEW_SUBFILE_TYPE, SUBFILE_TYPE = 254, 255  # the tags that mark previews and masks
PREVIEW_OR_MASK = 1 | 4  # bits of NEW_SUBFILE_TYPE
REDUCED_RESOLUTION = 2  # a value of SUBFILE_TYPE


def is_tiff(head: bytes) -> bool:
    return head[:4] in TIFF_BYTE_ORDERS


def iter_tiff_pages(file: IO[bytes]) -> Iterator[int]:
    """Yield the index of each page, except previews and masks. For a truncated file, the last one is missing."""
    file_bytes = file.seek(0, 2)
    file.seek(0)
    magic = file.read(4)
    order = TIFF_BYTE_ORDERS[magic]
    is_big = b"+" in magic
    pointer_layout = f"{order}Q" if is_big else f"{order}I"
    count_layout = f"{order}Q" if is_big else f"{order}H"
    entry_bytes = 20 if is_big else 12

    def read_int(layout: str) -> int:
        data = file.read(struct.calcsize(layout))
        return int(struct.unpack(layout, data)[0]) if len(data) == struct.calcsize(layout) else 0

    file.seek(8 if is_big else 4)
    seen = set()
    page = 0
    position = read_int(pointer_layout)  # of the page's tags, which end with the position of the next page's
    while position and position not in seen:
        if position >= file_bytes:
            yield page
            return
        seen.add(position)
        file.seek(position)
        tags = file.read(min(entry_bytes * read_int(count_layout), file_bytes))
        values = {}
        for k in range(0, len(tags) - entry_bytes + 1, entry_bytes):
            (tag,) = struct.unpack_from(f"{order}H", tags, k)
            if tag in (NEW_SUBFILE_TYPE, SUBFILE_TYPE):
                offset = k + entry_bytes - (8 if is_big else 4)
                value_layout = f"{order}I" if tag == NEW_SUBFILE_TYPE else f"{order}H"
                (values[tag],) = struct.unpack_from(value_layout, tags, offset)
        if not values.get(NEW_SUBFILE_TYPE, 0) & PREVIEW_OR_MASK and values.get(SUBFILE_TYPE) != REDUCED_RESOLUTION:
            yield page
        page += 1
        position = read_int(pointer_layout)


def is_multipage_tiff(file: IO[bytes]) -> bool:
    return is_tiff(file.read(4)) and len(list(islice(iter_tiff_pages(file), 2))) > 1
