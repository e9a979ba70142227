"""Decides which frames belong to a time range: a `Video`, a row of a list or of `segments`, or a shot.

A frame belongs to the range in which it starts. A boundary that misses the start of a frame only by rounding counts as
that start, so adjacent ranges share no frame and lose none:

    frames     | 26  | 27  | 28  | 29  | 30  | 31  | 32  |      frame 28 starts at 1.16783 s
    range                   [1.168                  )1.335
    position   BEFORE      INSIDE                  AFTER

A frame that is already on screen when the range starts belongs to it if no frame starts in the range, or if it stays
for at least a second, as a slide does.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable
from decimal import Decimal
from enum import IntEnum
from fractions import Fraction

from .frame_rates import ConstantRate
from .segments import Segment

# Tables round times to milliseconds, and so does Matroska: half a millisecond each.
ROUNDING_SECONDS = Fraction(1, 1000)
# Frame numbers divided by 29.97, 23.976 or 59.94 instead of the exact NTSC rate are late by this fraction.
NTSC_DRIFT = Fraction(1, 1_000_000)
NTSC_BASES = (24, 30, 48, 60, 120, 240)  # each NTSC rate is one of these times 1000 / 1001
# A frame that stays on screen this long after a range's start is content of the range, not the end of what came before.
SLIDE_SECONDS = 1
# A sampling rate within this relative tolerance counts as the video's own rate: 29.97 is 30000/1001, but 30 is not.
SAME_RATE_TOLERANCE = Fraction(1, 10_000)
# Stands for an open end in a `range` of ticks. The length of a range with two open ends must fit into 63 bits.
UNBOUNDED_TICKS = 1 << 61

# How far `number / fps` may miss the start of frame `number` and still address it. A boundary may be almost one frame
# early, or up to half a frame late. These limits are just under half of that, as an end may be a start plus a length.
MAX_FRAMES_EARLY = 0.45
MAX_FRAMES_LATE = 0.24
# A late time must also be explained by NTSC_DRIFT, the only drift that `FrameRange` tolerates. The factor 2 is a margin
# that admits 29.97 and 59.94, but not 47.95, which drifts 40 times as fast.
MAX_RELATIVE_LATENESS = 2 * NTSC_DRIFT


def frame_number_to_seconds(number: Decimal, fps: Decimal) -> Decimal:
    """Return the start of a frame in seconds. A rounded NTSC rate, such as 23.98, stands for the exact rate.

    The plain `number / fps` is returned if it addresses the same frame, because stored outputs are named by that time.
    """
    seconds = number / fps
    exact_fps = Decimal(1000 * round(fps)) / 1001
    is_rounded_ntsc = round(fps) in NTSC_BASES and fps in (round(exact_fps, 2), round(exact_fps, 3))
    if not is_rounded_ntsc:
        return seconds
    frames_late = float(seconds * exact_fps - number)
    max_frames_late = min(MAX_FRAMES_LATE, MAX_RELATIVE_LATENESS * float(number))
    is_same_frame = -MAX_FRAMES_EARLY < frames_late < max_frames_late
    return seconds if is_same_frame else number / exact_fps


def intersect_segments(first: Segment, second: Segment) -> Segment | None:
    """Return the intersection, or None if it is empty or only the rounding error between neighbors."""
    start = max(first.start, second.start)
    end = min((segment.end for segment in (first, second) if segment.end is not None), default=None)
    is_nested = (start, end) in ((first.start, first.end), (second.start, second.end))
    if end is None or is_nested or end - start > ROUNDING_SECONDS:
        return Segment(start, end)
    return None


class RangePosition(IntEnum):
    """Where a frame lies relative to a range. Never decreases from one frame to the next."""

    BEFORE = -1
    INSIDE = 0
    AFTER = 1


class FrameRange:
    """The frames that belong to a segment, in a video with the average frame rate `fps`."""

    def __init__(self, segment: Segment, fps: Fraction) -> None:
        self.segment = segment
        self._fps = fps
        self._drift = 0 if fps.denominator == 1 else NTSC_DRIFT  # a whole frame rate has no rounded form

    def position(self, start: Fraction, end: Fraction) -> RangePosition:
        """Return the position of the frame that is displayed from `start` to `end` (seconds)."""
        since, until = self.segment.start, self.segment.end
        if since and self._starts_before(since, start, end):
            is_inside = end - since >= SLIDE_SECONDS or self._fills_range(start, end)
            return RangePosition.INSIDE if is_inside else RangePosition.BEFORE
        is_inside = until is None or self._starts_before(until, start, end) or self._fills_range(start, end)
        return RangePosition.INSIDE if is_inside else RangePosition.AFTER

    def indices(self, count: int, start_of: Callable[[int], Fraction]) -> range:
        """Return which of `count` frames are inside. `start_of(k)` is frame k's start; for `count`, the video's end."""

        def position_of(index: int) -> RangePosition:
            return self.position(start_of(index), start_of(index + 1))

        first = bisect_left(range(count), RangePosition.INSIDE, key=position_of)
        stop = bisect_left(range(count), RangePosition.AFTER, key=position_of)
        return range(first, stop)

    def effective_start(self, start: Fraction, end: Fraction) -> Fraction:
        """Return a frame's start, or the range's start if the frame was already on screen then."""
        since = self.segment.start
        return since if since and self._starts_before(since, start, end) else start

    def select_ticks(self, grid: ConstantRate) -> range:
        """Return the ticks of a sampling grid that lie in the range.

        At the video's own rate, ticks stand for frames, and boundaries snap to them in the same way.
        """
        is_native = abs(grid.fps - self._fps) <= SAME_RATE_TOLERANCE * self._fps

        def first_from(boundary: Fraction) -> int:
            slack = min(self._tolerance(boundary), 1 / grid.fps / 2) if is_native else 0
            return grid.first_tick_from(boundary - slack)

        since, until = self.segment.start, self.segment.end
        first = first_from(since) if since else -UNBOUNDED_TICKS
        stop = UNBOUNDED_TICKS if until is None else first_from(until)
        return range(first, stop)

    def _tolerance(self, boundary: Fraction) -> Fraction:
        """Return by how many seconds a boundary at this time may be late through rounding alone."""
        return ROUNDING_SECONDS + self._drift * boundary

    def _starts_before(self, boundary: Fraction, start: Fraction, end: Fraction) -> bool:
        """Return whether the frame from `start` to `end` starts before a boundary by more than a rounding error."""
        # At high frame rates several frames start within the tolerance, and the boundary snaps to the nearest one.
        return boundary - start > min(self._tolerance(boundary), (end - start) / 2)

    def _fills_range(self, start: Fraction, end: Fraction) -> bool:
        """Return whether the frame from `start` to `end` is on screen from the range's middle to its end."""
        until = self.segment.end
        if until is None:
            return False
        middle = (self.segment.start + until) / 2
        return start <= middle < end and until - end <= self._tolerance(until)
