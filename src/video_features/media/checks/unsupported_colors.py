"""Detects colors that we cannot convert: a matrix that FFmpeg's scaler lacks, and Dolby Vision without a base layer.

PyAV does not expose a stream's Dolby Vision configuration record, so it is read from the file. Its layout is:

byte  0        1        2                  3                    4
      major    minor    profile (7 bits)   level and 3 flags    compatibility (4 bits)
"""

import struct
from typing import IO, TYPE_CHECKING

from ...errors import MediaError
from ...messages import Hint
from ..containers.container import MATROSKA, MP4, Container, once_per_stream
from ..parsers.container_elements import (
    find_matroska_track,
    find_mp4_track,
    iter_sample_entry_boxes,
    unpack_at,
)
from ..rendering.scaler_tags import has_chroma
from ..source import ReadOptions, SourceWarnings

if TYPE_CHECKING:
    from av.video.stream import VideoStream

# The color matrices that FFmpeg's scaler cannot apply, by their ITU-T H.273 code.
UNSUPPORTED_MATRICES = {
    8: "YCgCo",
    11: "SMPTE ST 2085",
    12: "chromaticity-derived",
    13: "chromaticity-derived",
    14: "ICtCp",
    15: "IPT-C2",
    16: "YCgCo-Re",
    17: "YCgCo-Ro",
}
DOLBY_MATRIX = 15
RECORD_BOXES = (b"dvcC", b"dvvC", b"dvwC")
MATROSKA_RECORD = (b"\x41\xe4", b"\x41\xed")  # BlockAdditionMapping, BlockAddIDExtraData
MATROSKA_RECORD_TYPE = (b"\x41\xe4", b"\x41\xe7")  # BlockAdditionMapping, BlockAddIDType
# The profiles for HEVC, AV1 and MV-HEVC that store IPT colors instead of YCbCr if their compatibility ID is 0.
IPT_PROFILES = (5, 10, 20)
IPT_PROFILES_BY_CODEC = {"hevc": 5, "av1": 10}  # for frames that declare such colors


def check_colors(container: Container, stream: VideoStream, options: ReadOptions) -> None:
    """Raise MediaError if the frames would have wrong colors. Only warn if the options ask for the stored values."""
    matrix = _find_unsupported_matrix(stream)
    profile = _find_ipt_profile(container, stream)
    if profile is not None:
        refuse_dolby_vision(profile, container.location, container.warnings, options)
    elif matrix is not None:
        cause = f"the {matrix} color matrix is not supported, so frames would have wrong colors"
        remedy = "convert the video with `ffmpeg -i IN -vf zscale=matrix=709 OUT.mp4`"
        _refuse(cause, remedy, container.location, container.warnings, options)


def has_unsupported_matrix(stream: VideoStream) -> bool:
    """Return whether the matrix tag alone is the obstacle. Dolby Vision needs more than its tag."""
    return _find_unsupported_matrix(stream) not in (None, UNSUPPORTED_MATRICES[DOLBY_MATRIX])


def _find_unsupported_matrix(stream: VideoStream) -> str | None:
    context = stream.codec_context
    return UNSUPPORTED_MATRICES.get(int(context.colorspace)) if has_chroma(context.format) else None


def refuse_dolby_vision(profile: int, location: str, warnings: SourceWarnings, options: ReadOptions) -> None:
    """Like `check_colors`, for a profile that the container or a frame declares."""
    cause = f"Dolby Vision profile {profile} needs Dolby's color transform, without which it looks green or purple"
    _refuse(
        cause, "use an HDR10 or SDR version, or convert it with FFmpeg's libplacebo filter", location, warnings, options
    )


def _refuse(cause: str, remedy: str, location: str, warnings: SourceWarnings, options: ReadOptions) -> None:
    if options.as_stored or options.colours == "bt601":
        warnings.add(cause, hints=[remedy])
    else:
        override = Hint("{as_stored} reads it with the wrong colors", as_stored=True)
        raise MediaError(f"{location}: {cause}", hints=[remedy, override])


def _find_ipt_profile(container: Container, stream: VideoStream) -> int | None:
    """Return the stream's Dolby Vision profile, if its colors are right only after Dolby's own processing."""
    # Only MP4 and Matroska are parsed, and the affected profiles do not use H.264 or older MPEG codecs.
    if container.format not in (MP4, MATROSKA) or stream.codec_context.name.startswith(("h264", "mpeg")):
        return None
    try:
        start = _find_record(container, stream)
        if start is None:  # no Dolby Vision configuration record
            return None
        with container.open_binary() as file:
            profile_byte, compatibility_byte = unpack_at(file, start, "2xBxB")  # bytes 2 and 4 of the record
    except struct.error:  # FFmpeg ignores a malformed record, too
        return None
    profile: int = profile_byte >> 1  # the upper 7 bits
    compatibility_id = compatibility_byte >> 4
    return profile if profile in IPT_PROFILES and compatibility_id == 0 else None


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
