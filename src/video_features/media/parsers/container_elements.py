"""Walks the elements of a container: MP4 boxes, Matroska (EBML) elements, RIFF and AIFF chunks, ASF objects, FLV tags.

Each element has a name, a size and a payload, which may consist of further elements.
"""

import io
import struct
from collections.abc import Callable, Iterator
from itertools import islice
from typing import IO, Any, NamedTuple

SAMPLE_ENTRY_BYTES = 78  # the fixed fields of a visual sample entry, before its boxes
MATROSKA_TRACKS = tuple(map(bytes.fromhex, ("18538067", "1654AE6B", "AE")))  # Segment, Tracks, TrackEntry


class Element(NamedTuple):
    name: bytes
    start: int  # offset of the payload
    end: int  # in a truncated file, this may lie beyond the file's end


# Returns the element at an offset, and the offset of the next one. Raises struct.error if there is no valid element.
ElementParser = Callable[[IO[bytes], int], tuple[Element, int]]


def iter_elements(file: IO[bytes], parser: ElementParser, start: int = 0, stop: int | None = None) -> Iterator[Element]:
    """Yield the elements between two offsets (default: the entire file), stopping at invalid data."""
    stop = file.seek(0, io.SEEK_END) if stop is None else stop
    while start < stop:
        try:
            element, start = parser(file, start)
        except struct.error:
            return
        if element.end < element.start:
            return
        yield element


def iter_boxes(file: IO[bytes], start: int = 0, stop: int | None = None) -> Iterator[Element]:
    return iter_elements(file, parse_mp4_box, start, stop)


def find_boxes(file: IO[bytes], *names: bytes, within: Element | None = None) -> Iterator[Element]:
    """Yield the MP4 boxes at a path of names, such as `moov`, `trak`."""
    return _find(file, parse_mp4_box, names, within)


def _find(file: IO[bytes], parser: ElementParser, path: tuple[bytes, ...], within: Element | None) -> Iterator[Element]:
    """Yield the elements at a path of names, below `within` or from the top level of the file."""
    start, stop = (0, None) if within is None else (within.start, within.end)
    for element in iter_elements(file, parser, start, stop):
        if element.name != path[0]:
            continue
        if len(path) == 1:
            yield element
        else:
            yield from _find(file, parser, path[1:], element)


def find_mp4_track(file: IO[bytes], track_id: int) -> Element | None:
    """Return the `trak` box with this ID, which is the `id` of PyAV's stream."""
    for track in find_boxes(file, b"moov", b"trak"):
        for header in find_boxes(file, b"tkhd", within=track):
            file.seek(header.start)
            fields = file.read(24)
            has_64_bit_times = fields[:1] == b"\1"  # in version 1, the two timestamps before the ID have 64 bits
            id_bytes = fields[20:24] if has_64_bit_times else fields[12:16]
            if int.from_bytes(id_bytes, "big") == track_id:
                return track
    return None


def find_sample_entry(file: IO[bytes], track: Element) -> Element | None:
    """Return a track's first sample description."""
    for table in find_boxes(file, b"mdia", b"minf", b"stbl", b"stsd", within=track):
        return next(iter_boxes(file, table.start + 8, table.end), None)
    return None


def iter_sample_entry_boxes(file: IO[bytes], track: Element) -> Iterator[Element]:
    """Yield the boxes inside a video track's first sample description."""
    entry = find_sample_entry(file, track)
    if entry is not None:
        yield from iter_boxes(file, entry.start + SAMPLE_ENTRY_BYTES, entry.end)


def read_last_sample_ticks(file: IO[bytes], track_id: int) -> int:
    """Return the duration of an MP4 track's last sample in decoding order, or 0 if its table is empty or damaged."""
    track = find_mp4_track(file, track_id)
    if track is None:
        return 0
    try:
        table = next(find_boxes(file, b"mdia", b"minf", b"stbl", b"stts", within=track))
        (count,) = unpack_at(file, table.start, ">4xI")
        (ticks,) = unpack_at(file, table.start + 8 * count, ">4xi")  # the header and each entry have 8 bytes
    except StopIteration, struct.error:
        return 0
    return max(0, ticks) if count else 0


def find_matroska_track(file: IO[bytes], index: int, *path: bytes) -> Element | None:
    """Return the first element at a path of IDs in a stream's `TrackEntry`. Without a path, return the entry."""
    tracks = _find(file, parse_ebml_element, MATROSKA_TRACKS, None)
    track = next(islice(tracks, index, None), None)
    if track is None or not path:
        return track
    return next(_find(file, parse_ebml_element, path, track), None)


def unpack_at(file: IO[bytes], position: int, layout: str) -> tuple[Any, ...]:
    """Unpack a `struct` layout at an offset. Raises struct.error if the file ends too early."""
    file.seek(position)
    return struct.unpack(layout, file.read(struct.calcsize(layout)))


def parse_mp4_box(file: IO[bytes], at: int) -> tuple[Element, int]:
    size, name = unpack_at(file, at, ">I4s")
    start = at + 8
    if size == 1:  # a 64-bit size follows
        (size,) = unpack_at(file, start, ">Q")
        start += 8
    end = at + size if size else file.seek(0, io.SEEK_END)  # 0 means up to the end of the file
    return Element(name, start, end), end


def parse_ebml_element(file: IO[bytes], at: int) -> tuple[Element, int]:
    """Parse the Matroska element at the offset `at`, and return it with the offset of the next element.

    An element of unknown size, as in live streams, extends to the end of the file, and its children are parsed next.
    """
    element_id = _read_vint(file, at)
    size_field = _read_vint(file, at + len(element_id))
    # Each byte of the size field has 7 value bits. If all value bits are set, the size is unknown.
    all_value_bits = (1 << 7 * len(size_field)) - 1
    size = int.from_bytes(size_field, "big") & all_value_bits
    start = at + len(element_id) + len(size_field)
    if size == all_value_bits:
        return Element(element_id, start, file.seek(0, io.SEEK_END)), start
    return Element(element_id, start, start + size), start + size


def _read_vint(file: IO[bytes], at: int) -> bytes:
    """Return the bytes of an EBML variable-length integer, whose leading zero bits encode its length."""
    (first,) = unpack_at(file, at, "B")
    if not first:
        raise struct.error("not an EBML integer")
    return bytes(unpack_at(file, at, f"{9 - first.bit_length()}s")[0])


def parse_riff_chunk(file: IO[bytes], at: int, order: str = "<") -> tuple[Element, int]:
    name, size = unpack_at(file, at, f"{order}4sI")
    if not (name.isascii() and name.decode().isprintable()):
        raise struct.error("not the name of a chunk")
    end = at + 8 + size
    return Element(name, at + 8, end), end + size % 2  # chunks are aligned to 2 bytes


def parse_aiff_chunk(file: IO[bytes], at: int) -> tuple[Element, int]:
    return parse_riff_chunk(file, at, ">")


def parse_w64_chunk(file: IO[bytes], at: int) -> tuple[Element, int]:
    name, size = unpack_at(file, at, "<4s12xQ")  # a GUID that begins with the name; the size includes these 24 bytes
    end = at + max(24, size)
    return Element(name, at + 24, end), end + -end % 8  # chunks are aligned to 8 bytes


def parse_asf_object(file: IO[bytes], at: int) -> tuple[Element, int]:
    name, size = unpack_at(file, at, "<16sQ")  # the size includes these 24 bytes
    return Element(name, at + 24, at + size), at + size


def parse_flv_tag(file: IO[bytes], at: int) -> tuple[Element, int]:
    if at == 0:  # the file header
        return Element(b"FLV", 0, 13), 13
    name, high, low = unpack_at(file, at, ">cBH7x")  # 11 bytes: the type, a 24-bit size, the time and the stream
    if name not in (b"\x08", b"\x09", b"\x12"):  # audio, video, script data
        raise struct.error("not a tag")
    end = at + 11 + (high << 16) + low
    return Element(name, at + 11, end), end + 4  # skip PreviousTagSize
