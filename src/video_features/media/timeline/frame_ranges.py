"""Decides which frames belong to a time range, such as a user-defined segment or a detected shot.

A frame belongs to the range in which it starts. A range boundary within a rounding error of a frame's start is snapped
to that start, so each frame belongs to exactly one of two adjacent ranges:

    frames     | 26  | 27  | 28  | 29  | 30  | 31  | 32  |      frame 28 starts at 1.16783 s
    range                   [1.168                  )1.335
    position   BEFORE      INSIDE                  AFTER

A frame that is already on screen when the range starts is also included in two cases: if no other frame starts in the
range, or if the frame stays on screen for at least another second, as a presentation slide does.
"""

from bisect import bisect_left
from collections.abc import Callable
from decimal import Decimal
from enum import IntEnum
from fractions import Fraction

from .frame_rates import ConstantRate
from .segments import Segment
from .tick_ranges import TickRanges

# Annotation tables and Matroska files both round times to milliseconds. Each adds an error of up to 0.5 ms.
ROUNDING_SECONDS = Fraction(1, 1000)
# Frame numbers divided by 29.97, 23.976 or 59.94 instead of the exact NTSC rate are late by this fraction.
NTSC_DRIFT = Fraction(1, 1_000_000)
NTSC_BASES = (24, 30, 48, 60, 120, 240)  # each NTSC rate is one of these times 1000 / 1001
# A frame that starts before a range is included if it stays on screen for this long after the range starts.
SLIDE_SECONDS = 1
# A sampling rate within this relative tolerance counts as the video's own rate: 29.97 is 30000/1001, but 30 is not.
SAME_RATE_TOLERANCE = Fraction(1, 10_000)
# Used as infinity in a `range` of sampling ticks. It is small enough that `len(range(-n, n))` does not overflow.
UNBOUNDED_TICKS = 1 << 61

# The number of frames by which `number / fps` may miss the true start of frame `number`. `FrameRange` still selects the
# right frame if a time is almost one frame early, or up to half a frame late. The limits are just under half of those
# amounts, because an end time may be the sum of two converted values, a start and a length.
MAX_FRAMES_EARLY = 0.45
MAX_FRAMES_LATE = 0.24
# `FrameRange` tolerates a late time only in proportion to NTSC_DRIFT, so the relative error is limited too. With the
# margin of 2, the rates 29.97 and 59.94 pass this limit, but 47.95 does not: its error is 40 times as large.
MAX_RELATIVE_LATENESS = 2 * NTSC_DRIFT


def frame_number_to_seconds(number: Decimal, fps: Decimal) -> Decimal:
    """Return the start of a frame in seconds. A rounded NTSC rate, such as 23.98, stands for the exact rate.

    If dividing by the rounded rate selects the same frame, that time is returned instead of the exact time. The time is
    part of output file names, and existing outputs must keep their names.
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
    """Return the intersection of two segments, or None if they overlap by no more than a rounding error.

    A segment that lies entirely within the other segment is returned however short it is.
    """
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
        self._drift = 0 if fps.denominator == 1 else NTSC_DRIFT  # an integer frame rate has no rounding error

    def position(self, start: Fraction, end: Fraction) -> RangePosition:
        """Return the position of the frame that is displayed from `start` to `end` (seconds)."""
        since, until = self.segment.start, self.segment.end
        if since and self._starts_before(since, start, end):
            is_inside = end - since >= SLIDE_SECONDS or self._fills_range(start, end)
            return RangePosition.INSIDE if is_inside else RangePosition.BEFORE
        is_inside = until is None or self._starts_before(until, start, end) or self._fills_range(start, end)
        return RangePosition.INSIDE if is_inside else RangePosition.AFTER

    def indices(self, count: int, start_of: Callable[[int], Fraction]) -> range:
        """Return the indices of the frames that lie in the range, in a video of `count` frames.

        `start_of(k)` must return the start of frame k in seconds, and `start_of(count)` the end of the video.
        """
        return _find_inside(count, lambda index: self.position(start_of(index), start_of(index + 1)))

    def find_frames(self, frames: TickRanges) -> range:
        """Return the indices of those of these consecutive frames that lie in the range."""
        return _find_inside(len(frames), lambda index: self.position(frames.get_start(index), frames.get_end(index)))

    def effective_start(self, start: Fraction, end: Fraction) -> Fraction:
        """Return a frame's start, or the range's start if the frame was already on screen then."""
        since = self.segment.start
        return since if since and self._starts_before(since, start, end) else start

    def select_ticks(self, grid: ConstantRate) -> range:
        """Return the indices of the sampling times (ticks) of `grid` that lie in the range.

        If the grid has the video's own frame rate, each tick is a frame. The range's boundaries then get the same
        rounding tolerance as in `position`.
        """
        is_native = abs(grid.fps - self._fps) <= SAME_RATE_TOLERANCE * self._fps

        def first_from(boundary: Fraction) -> int:
            slack = min(self._tolerance(boundary), 1 / grid.fps / 2) if is_native else 0  # at most half a frame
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


def _find_inside(count: int, position_of: Callable[[int], RangePosition]) -> range:
    """Bisect the frames, unless the first or the last frame shows that a boundary is not among them."""
    if not count:
        return range(0)
    lowest = position_of(0)
    highest = position_of(count - 1) if count > 1 else lowest

    def count_before(position: RangePosition) -> int:
        if lowest >= position:
            return 0
        return count if highest < position else bisect_left(range(count), position, key=position_of)

    return range(count_before(RangePosition.INSIDE), count_before(RangePosition.AFTER))
