"""Detects Dolby Vision without a compatible base layer.

PyAV does not expose a stream's Dolby Vision configuration record, so it is read from the file. Its layout is:

byte  0        1        2                  3                    4
      major    minor    profile (7 bits)   level and 3 flags    compatibility (4 bits)
"""

from __future__ import annotations

import struct
from typing import IO, TYPE_CHECKING

from ..containers.container import MATROSKA, MP4, Container, once_per_stream
from ..parsers.container_elements import (
    find_matroska_track,
    find_mp4_track,
    iter_sample_entry_boxes,
    unpack_at,
)

if TYPE_CHECKING:
    from av.video.stream import VideoStream

RECORD_BOXES = (b"dvcC", b"dvvC", b"dvwC")
MATROSKA_RECORD = (b"\x41\xe4", b"\x41\xed")  # BlockAdditionMapping, BlockAddIDExtraData
MATROSKA_RECORD_TYPE = (b"\x41\xe4", b"\x41\xe7")  # BlockAdditionMapping, BlockAddIDType
# The profiles for HEVC, AV1 and MV-HEVC that store IPT colors instead of YCbCr if their compatibility ID is 0.
IPT_PROFILES = (5, 10, 20)


def warn_about_dolby_vision(container: Container, stream: VideoStream) -> None:
    """Warn if the colors of a stream are right only after Dolby's own processing."""
    # Only MP4 and Matroska are parsed, and the affected profiles do not use H.264 or older MPEG codecs.
    if container.format not in (MP4, MATROSKA) or stream.codec_context.name.startswith(("h264", "mpeg")):
        return
    try:
        start = _find_record(container, stream)
        if start is None:  # no Dolby Vision configuration record
            return
        with container.open_binary() as file:
            profile_byte, compatibility_byte = unpack_at(file, start, "2xBxB")  # bytes 2 and 4 of the record
    except struct.error:  # FFmpeg ignores a malformed record, too
        return
    profile = profile_byte >> 1  # the upper 7 bits
    # With a compatibility ID (the upper 4 bits) of 0, these profiles store IPT colors instead of YCbCr.
    if profile in IPT_PROFILES and compatibility_byte >> 4 == 0:
        container.warnings.add(
            f"Dolby Vision profile {profile} is read without its color transform, so frames have wrong colors, often "
            "green or purple; use an HDR10 or SDR version, or convert it with FFmpeg's libplacebo filter"
        )


@once_per_stream
def _find_record(container: Container, stream: VideoStream) -> int | None:
    with container.open_binary() as file:
        return _find_mp4_record(file, stream) if container.format == MP4 else _find_matroska_record(file, stream)


def _find_mp4_record(file: IO[bytes], stream: VideoStream) -> int | None:
    track = find_mp4_track(file, stream.id)
    if track is None:
        return None
    return next((box.start for box in iter_sample_entry_boxes(file, track) if box.name in RECORD_BOXES), None)


def _find_matroska_record(file: IO[bytes], stream: VideoStream) -> int | None:
    kind = find_matroska_track(file, stream.index, *MATROSKA_RECORD_TYPE)
    if kind is None or unpack_at(file, kind.end - 4, "4s")[0] not in RECORD_BOXES:
        return None
    record = find_matroska_track(file, stream.index, *MATROSKA_RECORD)
    return None if record is None else record.start
