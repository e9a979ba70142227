"""Deciding whether a row's timecodes count from the file's start timecode or from zero."""

from __future__ import annotations

import functools
from collections.abc import Callable
from decimal import Decimal

from ...errors import MediaError
from ...media.start_timecode import MediaRange, probe_range
from ...media.timeline.timecodes import Timecode
from .cells import TableRow


class TimecodeOrigins:
    """Converts source timecodes to elapsed ones, caching each file's start timecode."""

    def __init__(self, warn: Callable[[str], None]) -> None:
        self._warn = warn
        self._probe = functools.lru_cache(1024)(self._probe_file)

    def to_elapsed(self, timecodes: dict[str, Timecode], path: str, row: TableRow, fps: Decimal) -> dict[str, str]:
        """Return non-drop timecodes relative to the file's first frame, or {} to keep the row's own."""
        base = max(1, round(fps))
        origin, seconds = self._probe(path, row.is_event)[:2] if row.origin is None else (row.origin, None)
        if origin is None or any(timecode.frames >= base for timecode in timecodes.values()):
            return {}

        def count(timecode: Timecode) -> int:  # many editors write drop-frame timecodes with colons
            return timecode._replace(is_drop_frame=timecode.is_drop_frame or origin.is_drop_frame).to_frames(base)

        if not (zero := count(origin)) and not row.is_event:
            return {}
        has_drop_frame = any(code.is_drop_frame for code in timecodes.values())
        if zero and not base % 30 and has_drop_frame and not origin.is_drop_frame:
            self._warn("the timecodes are drop-frame, but a video's are not; check that the segments are right")
        day = count(Timecode(hours=24))  # a recording may pass midnight
        frames = {role: count(code) - zero + day * (count(code) < zero) for role, code in timecodes.items()}
        if zero and row.origin is None:
            first = min(map(count, timecodes.values()))
            length = (seconds or 12 * 3600) * float(fps)
            # An EDL has source timecodes by definition; other tables usually count from zero.
            if first < length and (not row.is_event or min(frames.values()) >= length):
                self._warn("timecodes are read as counting from 00:00:00:00, although a video starts at another one")
                return {}
            if min(frames.values()) >= length:
                return {}  # outside the video either way, which extraction reports
        return {role: str(Timecode.from_frames(number, base)) for role, number in frames.items()}

    def _probe_file(self, path: str, is_event: bool) -> MediaRange:
        try:
            return probe_range(path)
        except MediaError:
            if is_event:
                self._warn("a clip cannot be read at its listed path, so it is assumed to start at 00:00:00:00")
            return MediaRange()
