"""Reads and sets the end of an MP4 or MOV track's edit list, which says what part of the samples is displayed.

The durations of edits, tracks and the movie are in ticks of the movie's timescale. A box of version 0 stores times in
32 bits, and a box of version 1 in 64 bits.
"""

import math
import struct
from fractions import Fraction
from typing import IO

from .container_elements import Element, find_boxes, find_mp4_track, unpack_at

# The offset and the layout of a field in its box, for versions 0 and 1.
TIMESCALE = (12, ">I"), (20, ">I")
MOVIE_DURATION = (16, ">I"), (24, ">Q")
TRACK_DURATION = (20, ">I"), (28, ">Q")
FIRST_EDIT_DURATION = (8, ">I"), (8, ">Q")
EDIT_LAYOUTS = ">I8x", ">Q12x"  # the duration, without the start in the media and the speed


def read_edit_list_end(file: IO[bytes], track_id: int) -> Fraction | None:
    """Return the total duration of a track's edits in seconds, or None if it has no intact edit list."""
    track = find_mp4_track(file, track_id)
    if track is None:
        return None
    try:
        edits = next(find_boxes(file, b"edts", b"elst", within=track))
        version, count = unpack_at(file, edits.start, ">B3xI")
        layout = EDIT_LAYOUTS[version == 1]
        entries = file.read(min(count * struct.calcsize(layout), max(0, edits.end - file.tell())))
        ticks = sum(duration for (duration,) in struct.iter_unpack(layout, entries))
        return Fraction(ticks, _read_timescale(file))
    except StopIteration, struct.error, ZeroDivisionError:
        return None


def write_edit_list_end(file: IO[bytes], seconds: Fraction) -> None:
    """End a movie and its first track at `seconds`. The track must have a single edit, as FFmpeg writes it."""
    ticks = math.floor(seconds * _read_timescale(file))
    for path, field in (
        ((b"mvhd",), MOVIE_DURATION),
        ((b"trak", b"tkhd"), TRACK_DURATION),
        ((b"trak", b"edts", b"elst"), FIRST_EDIT_DURATION),
    ):
        position, layout = _locate(file, next(find_boxes(file, b"moov", *path)), field)
        file.seek(position)
        file.write(struct.pack(layout, ticks))


def _read_timescale(file: IO[bytes]) -> int:
    position, layout = _locate(file, next(find_boxes(file, b"moov", b"mvhd")), TIMESCALE)
    return int(unpack_at(file, position, layout)[0])


def _locate(file: IO[bytes], box: Element, field: tuple[tuple[int, str], ...]) -> tuple[int, str]:
    """Return the position in the file and the layout of a box's field."""
    (version,) = unpack_at(file, box.start, "B")
    offset, layout = field[version == 1]
    return box.start + offset, layout
