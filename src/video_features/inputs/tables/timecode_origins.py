"""Converts a table's timecodes to times that count from the first frame of the video."""

import functools
from collections.abc import Callable
from decimal import Decimal

from ...errors import MediaError
from ...media.containers.start_timecode import MediaRange, probe_range
from ...media.timeline.timecodes import Timecode
from .cells import TableRow

ASSUMED_DURATION_SECONDS = 12 * 3600  # for a video without a declared duration: half of a timecode's 24-hour cycle


def _to_frame_number(timecode: Timecode, origin: Timecode, base: int) -> int:
    """Convert a timecode to frames since 00:00:00:00, at `base` frames per second.

    The timecode is also read as drop-frame if the video's start timecode (`origin`) is drop-frame, because many video
    editors omit the `;` that marks drop-frame timecodes.
    """
    is_drop_frame = timecode.is_drop_frame or origin.is_drop_frame
    return timecode._replace(is_drop_frame=is_drop_frame).to_frames(base)


def _count_elapsed_frames(timecode: Timecode, origin: Timecode, base: int) -> int:
    elapsed = _to_frame_number(timecode, origin, base) - origin.to_frames(base)
    if elapsed < 0:  # the recording has passed midnight
        elapsed += _to_frame_number(Timecode(hours=24), origin, base)
    return elapsed


class TimecodeOrigins:
    """Decides whether a row's timecodes count from zero, or from the origin: the video's start timecode."""

    def __init__(self, warn: Callable[[str], None]) -> None:
        self._warn = warn
        self._probe = functools.lru_cache(1024)(self._probe_file)

    def to_elapsed(self, timecodes: dict[str, Timecode], path: str, row: TableRow, fps: Decimal) -> dict[str, str]:
        """Convert a row's start and end timecodes to non-drop timecodes that count from the video's first frame.

        For a video that starts at 10:00:00:00, 10:00:05:00 becomes 00:00:05:00. Returns {} if no conversion applies.
        """
        base = max(1, round(fps))  # frames per second of timecode: 30 for 29.97
        # The origin is the timecode of the video's first frame. `row.is_event` means that the row is from an EDL.
        origin, video_seconds = row.origin, None
        if origin is None:
            declared = self._probe(path, row.is_event)
            origin, video_seconds = declared.timecode, declared.seconds
        # There is no origin to subtract, or a timecode is invalid at this frame rate.
        if origin is None or any(timecode.frames >= base for timecode in timecodes.values()):
            return {}
        starts_at_zero = origin.to_frames(base) == 0
        if starts_at_zero and not row.is_event:  # the timecodes already count from the first frame
            return {}
        if not starts_at_zero:
            self._warn_if_modes_differ(timecodes, origin, base)
            # The start timecode comes from the video file, and the table's author may have counted from zero.
            if row.origin is None:
                num_frames = (video_seconds or ASSUMED_DURATION_SECONDS) * float(fps)
                if not self._counts_from_origin(timecodes, origin, base, num_frames, is_edl=row.is_event):
                    return {}
        elapsed = {role: _count_elapsed_frames(timecode, origin, base) for role, timecode in timecodes.items()}
        return {role: str(Timecode.from_frames(frames, base)) for role, frames in elapsed.items()}

    def _warn_if_modes_differ(self, timecodes: dict[str, Timecode], origin: Timecode, base: int) -> None:
        rate_allows_drop_frame = base % 30 == 0
        has_drop_frame = any(timecode.is_drop_frame for timecode in timecodes.values())
        if rate_allows_drop_frame and has_drop_frame and not origin.is_drop_frame:
            self._warn("the timecodes are drop-frame, but a video's are not; check that the segments are right")

    def _counts_from_origin(
        self, timecodes: dict[str, Timecode], origin: Timecode, base: int, num_frames: float, *, is_edl: bool
    ) -> bool:
        """Return whether the timecodes count from the video's start timecode (`origin`), and not from zero.

        The interpretation that places the segment within the video's `num_frames` frames wins.
        """
        fits_from_zero = any(_to_frame_number(code, origin, base) < num_frames for code in timecodes.values())
        fits_from_origin = any(_count_elapsed_frames(code, origin, base) < num_frames for code in timecodes.values())
        # An EDL always uses the source video's own timecodes. Other tables usually count from zero.
        if is_edl and fits_from_origin:
            return True
        if fits_from_zero:
            self._warn("timecodes are read as counting from 00:00:00:00, although a video starts at another timecode")
            return False
        return fits_from_origin  # if neither interpretation fits, extraction reports the error

    def _probe_file(self, path: str, is_event: bool) -> MediaRange:
        try:
            return probe_range(path)
        except MediaError:
            if is_event:
                self._warn("a clip cannot be read at its listed path, so it is assumed to start at 00:00:00:00")
            return MediaRange()
