"""Reads the crop that a container declares. FFmpeg's decoders do not apply it, and PyAV does not expose it.

| container | declaration |
|---|---|
| MP4, MOV | `clap` (clean aperture) in the sample entry |
| HEIC, AVIF | `clap` and `ispe` (size) among the item's properties; encoders pad small and odd sizes |
| Matroska, WebM | `PixelCropLeft` and its siblings |
"""

import struct
from collections.abc import Iterator
from itertools import islice
from typing import IO, TYPE_CHECKING, NamedTuple

from ..containers.container import MATROSKA, MP4, Container, once_per_stream
from ..parsers.container_elements import (
    Element,
    find_boxes,
    find_matroska_track,
    find_mp4_track,
    iter_boxes,
    iter_elements,
    iter_sample_entry_boxes,
    parse_ebml_element,
    unpack_at,
)

if TYPE_CHECKING:
    from av.video.stream import VideoStream

MATROSKA_VIDEO = b"\xe0"
# PixelWidth, PixelHeight, PixelCropLeft, PixelCropTop, PixelCropRight, PixelCropBottom
MATROSKA_FIELDS = [bytes.fromhex(name) for name in ("B0", "BA", "54CC", "54BB", "54DD", "54AA")]


class Margins(NamedTuple):
    """The pixels to remove from each side of a frame as it is stored, before rotation."""

    left: int
    top: int
    right: int
    bottom: int


NO_MARGINS = Margins(0, 0, 0, 0)


class _Rectangle(NamedTuple):
    left: int
    top: int
    width: int
    height: int


def find_container_crop(container: Container, stream: VideoStream) -> Margins:
    """Return the margins that players remove from the frames of a stream."""
    width, height = stream.codec_context.width, stream.codec_context.height
    if container.format not in (MP4, MATROSKA) or not width or not height:
        return NO_MARGINS
    try:
        crop = _read_crop(container, stream)
    except struct.error, ZeroDivisionError:  # FFmpeg ignores a malformed declaration, too
        return NO_MARGINS
    if crop is None or (crop.width, crop.height) == (width, height):  # the codec may declare the same crop
        return NO_MARGINS
    margins = Margins(crop.left, crop.top, width - crop.left - crop.width, height - crop.top - crop.height)
    declared = f"the container crops the {width}×{height} frames to {crop.width}×{crop.height}"
    if min(margins) < 0 or min(crop.width, crop.height) < 1:
        container.warnings.add(f"{declared}, which does not fit into them; the crop is ignored")
        return NO_MARGINS
    return margins


@once_per_stream
def _read_crop(container: Container, stream: VideoStream) -> _Rectangle | None:
    with container.open_binary() as file:
        return _read_mp4(file, stream) if container.format == MP4 else _read_matroska(file, stream)


def _read_matroska(file: IO[bytes], stream: VideoStream) -> _Rectangle | None:
    """Return the area of the frames that a Matroska track keeps, or None if it declares no crop."""
    video = find_matroska_track(file, stream.index, MATROSKA_VIDEO)
    if video is None:
        return None
    numbers = dict.fromkeys(MATROSKA_FIELDS, 0)
    for name, start, end in iter_elements(file, parse_ebml_element, video.start, video.end):
        if name in numbers:
            payload = unpack_at(file, start, f"{min(end - start, 8)}s")[0]  # an integer has at most 8 bytes
            numbers[name] = int.from_bytes(payload, "big")
    width, height, left, top, right, bottom = numbers.values()  # in the order of MATROSKA_FIELDS
    if not any((left, top, right, bottom)):
        return None
    return _Rectangle(left, top, width - left - right, height - top - bottom)


def _read_mp4(file: IO[bytes], stream: VideoStream) -> _Rectangle | None:
    """Return the area of the frames that an MP4 track or a HEIF item keeps."""
    track = find_mp4_track(file, stream.id)
    children = _item_properties(file, stream.id) if track is None else iter_sample_entry_boxes(file, track)
    box_offsets = {box.name: box.start for box in children}
    width, height = stream.codec_context.width, stream.codec_context.height
    if b"ispe" in box_offsets:  # a HEIF image declares its own size
        width, height = unpack_at(file, box_offsets[b"ispe"], ">4x2I")
    if b"clap" not in box_offsets:  # the "clean aperture" box declares the crop
        return _Rectangle(0, 0, width, height)
    terms = unpack_at(file, box_offsets[b"clap"], ">4IiIiI")  # four fractions: the size, and the offset from the center
    crop_width, crop_height, x, y = (terms[k] / terms[k + 1] for k in range(0, 8, 2))
    left, top = int((width - crop_width) / 2 + x), int((height - crop_height) / 2 + y)
    return _Rectangle(left, top, round(crop_width), round(crop_height))


def _item_properties(file: IO[bytes], item_id: int) -> Iterator[Element]:
    """Yield the properties of a HEIF item: `ipco` lists all of them, and `ipma` assigns them by 1-based index."""
    for meta in islice(find_boxes(file, b"meta"), 1):
        meta = meta._replace(start=meta.start + 4)  # skip the version and flags
        containers = find_boxes(file, b"iprp", b"ipco", within=meta)
        properties = [box for ipco in containers for box in iter_boxes(file, ipco.start, ipco.end)]
        for ipma in find_boxes(file, b"iprp", b"ipma", within=meta):
            for index in _iter_property_indices(file, ipma, item_id):
                if 1 <= index <= len(properties):
                    yield properties[index - 1]


def _iter_property_indices(file: IO[bytes], ipma: Element, item_id: int) -> Iterator[int]:
    """Yield an item's property indices from an `ipma` box, whose entries are (item ID, count, indices)."""
    version, flags = unpack_at(file, ipma.start, ">B2xB")
    entry_format = ">HB" if version == 0 else ">IB"
    has_16_bit_indices = flags & 1
    index_format, mask = ("H", 0x7FFF) if has_16_bit_indices else ("B", 0x7F)  # the top bit means "essential"
    position = ipma.start + 8  # skip the version, the flags and the entry count
    while position < ipma.end:
        item, count = unpack_at(file, position, entry_format)
        indices = unpack_at(file, file.tell(), f">{count}{index_format}")
        position = file.tell()
        if item == item_id:
            yield from (index & mask for index in indices)
