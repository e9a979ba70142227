"""Reads the start timecode that a camera or an editor has stamped on a video file."""

from typing import TYPE_CHECKING, NamedTuple

from ...errors import MediaError
from ..open_source import open_source
from ..source import DEFAULT_READ_OPTIONS
from ..timeline.timecodes import Timecode

if TYPE_CHECKING:
    from av.container import InputContainer
    from av.stream import Stream


class MediaRange(NamedTuple):
    """The timecode of a file's first frame and its duration and frame rate; each is None if it is not declared."""

    timecode: Timecode | None = None
    seconds: float | None = None
    fps: float | None = None


def probe_range(location: str) -> MediaRange:
    """Read a file's start timecode, duration and frame rate from its header. Raises MediaError if it cannot be read."""
    from .media_file import MediaFile  # imports the FFmpeg libraries

    with open_source(location, fps=1) as source:  # image folders need a rate, but have no timecode
        if not isinstance(source, MediaFile):
            return MediaRange()
        handle = source.container.handle
        # QuickTime stores the timecode tag on a stream, whereas MXF and DV store it on the container. Matroska spells
        # the tag's name in uppercase.
        owners: list[Stream | InputContainer] = [*handle.streams.video, handle, *handle.streams]
        timecode = _find_timecode(owners)
        try:
            track = source.frame_track(DEFAULT_READ_OPTIONS)
        except MediaError:  # an audio file
            return MediaRange(timecode)
        seconds = None if track.end_seconds is None else float(track.end_seconds)
        return MediaRange(timecode, seconds, float(track.fps))


def _find_timecode(owners: list[Stream | InputContainer]) -> Timecode | None:
    """Return the first valid timecode in the tags of these streams or containers."""
    for owner in owners:
        for name, value in owner.metadata.items():
            timecode = Timecode.parse(value) if name.lower() == "timecode" else None
            if timecode is not None:
                return timecode
    return None
