"""Lists the pages of a TIFF file without Pillow and without reading any pixels."""

import struct
from collections.abc import Iterator
from itertools import islice
from typing import IO, Any, NamedTuple

TIFF_SUFFIXES = (".tif", ".tiff", ".btf", ".tf8", ".lsm", ".stk")  # including BigTIFF and microscopy formats
TIFF_BYTE_ORDERS = {b"II*\0": "<", b"MM\0*": ">", b"II+\0": "<", b"MM\0+": ">"}  # by magic; `+` is BigTIFF
NEW_SUBFILE_TYPE, SUBFILE_TYPE = 254, 255  # the tags that mark previews and masks
PREVIEW_OR_MASK = 1 | 4  # bits of NEW_SUBFILE_TYPE
REDUCED_RESOLUTION = 2  # a value of SUBFILE_TYPE
PHOTOMETRIC = 262  # the tag that says how samples become colors
WHITE_IS_ZERO = 0  # a value of PHOTOMETRIC


def is_tiff(head: bytes) -> bool:
    return head[:4] in TIFF_BYTE_ORDERS


def is_white_zero(image: Any) -> bool:
    """Return whether Pillow's image is a TIFF page in which 0 is white. Pillow follows that only up to 8 bits."""
    return bool(image.format == "TIFF" and image.tag_v2.get(PHOTOMETRIC) == WHITE_IS_ZERO)


def iter_tiff_pages(file: IO[bytes]) -> Iterator[int]:
    """Yield the byte offset of each page's directory, except for previews and masks.

    For a truncated file, the offset of the first missing page is yielded too, so that reading it reports the damage.
    """
    file_bytes = file.seek(0, 2)
    file.seek(0)
    layout = _detect_layout(file.read(4))
    file.seek(layout.first_pointer_offset)
    seen = set()  # the pointers of a damaged file may form a cycle
    # Each page has a count of entries, the entries, and a pointer to the next page.
    position = _read_int(file, layout.pointer_format)
    while position and position not in seen:
        if position >= file_bytes:
            yield position
            return
        seen.add(position)
        file.seek(position)
        count = _read_int(file, layout.count_format)
        entries = file.read(min(count * layout.entry_bytes, file_bytes))
        if not _is_preview_or_mask(entries, layout):
            yield position
        position = _read_int(file, layout.pointer_format)


def build_tiff_header(file: IO[bytes], first_page: int) -> bytes:
    """Return the file's header, changed so that the page at the byte offset `first_page` comes first."""
    file.seek(0)
    magic = file.read(4)
    layout = _detect_layout(magic)
    return magic + file.read(layout.first_pointer_offset - len(magic)) + struct.pack(layout.pointer_format, first_page)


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


def _iter_entries(entries: bytes, layout: _Layout) -> Iterator[tuple[int, bytes]]:
    """Yield each entry's tag and value field. The field holds a short value itself, or the offset of a long value."""
    for index in range(len(entries) // layout.entry_bytes):
        start = index * layout.entry_bytes
        (tag,) = struct.unpack_from(f"{layout.byte_order}H", entries, start)
        yield tag, entries[start + layout.value_offset : start + layout.entry_bytes]


def _is_preview_or_mask(entries: bytes, layout: _Layout) -> bool:
    order = layout.byte_order
    flags = subfile_type = 0
    for tag, value in _iter_entries(entries, layout):
        if tag == NEW_SUBFILE_TYPE:
            (flags,) = struct.unpack_from(f"{order}I", value)
        elif tag == SUBFILE_TYPE:
            (subfile_type,) = struct.unpack_from(f"{order}H", value)
    return bool(flags & PREVIEW_OR_MASK) or subfile_type == REDUCED_RESOLUTION


def is_multipage_tiff(file: IO[bytes]) -> bool:
    return is_tiff(file.read(4)) and len(list(islice(iter_tiff_pages(file), 2))) > 1
