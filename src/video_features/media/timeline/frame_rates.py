"""Selects the frames of a video at a constant rate.

Times are exact fractions of a second. With floats, a rounding error could change which frame is selected when a frame
starts exactly halfway between two sampling times.
"""

from __future__ import annotations

import math
from fractions import Fraction

MAX_DENOMINATOR = 1_001_000  # the limit with which FFmpeg parses a frame rate
RATE_TOLERANCE = Fraction(1, 100)  # rates this close count as equal, as 29.97 and 30 fps do


def as_fraction(number: float | Fraction) -> Fraction:
    """Return the fraction that FFmpeg reads for a number: 2997/100 for 29.97, 30000/1001 (NTSC) for 29.97002997.

    Unlike in FFmpeg, a tiny number is not rounded to 0. Tiny rates arise if a damaged header declares a huge duration.
    """
    return Fraction(number).limit_denominator(MAX_DENOMINATOR) or Fraction(number)


def rate_for_total(total: int, fps: Fraction, frame_count: Fraction | int) -> Fraction:
    """Return the rate that selects `total` of `frame_count` frames. For a segment, `frame_count` may be fractional."""
    return as_fraction(float(total * fps / frame_count))


def round_half_away(value: Fraction) -> int:
    """Return the nearest integer, rounding halves away from zero (FFmpeg's AV_ROUND_NEAR_INF)."""
    return _round_quotient(*value.as_integer_ratio())


def _round_quotient(numerator: int, denominator: int) -> int:
    nearest = (2 * abs(numerator) + denominator) // (2 * denominator)
    return nearest if numerator >= 0 else -nearest


class ConstantRate:
    """Selects frames exactly as FFmpeg's `fps` filter does with its default rounding, `near`.

    Output tick k is at origin + k / fps. Each frame's start is rounded to a tick. A frame fills the ticks from its
    own tick up to the next frame's tick. Frames are thus dropped below the source's rate and repeated above it:

        frames    A     B     C                D     E
        time      0-----1-----2-----3-----4----5-----6
        ticks     0           1           2          3      (half the rate)
        selected  A           C           C          E

    The frame that a tick selects does not depend on where decoding started, as long as decoding started no later than
    that frame.
    """

    def __init__(self, fps: Fraction, origin: Fraction = Fraction(0)) -> None:
        self.fps = fps
        self.origin = origin
        self._next: int | None = None  # the first tick that `take_ticks` has not handed out

    def take_ticks(self, start: Fraction, end: Fraction) -> range:
        """Return the ticks that select the frame displayed from `start` to `end`. Call this in presentation order."""
        first = self._to_tick(start)
        if self._next is not None:
            first = max(first, self._next)
        self._next = max(first, self._to_tick(end))
        return range(first, self._next)

    def tick_time(self, tick: int) -> Fraction:
        return self.origin + tick / self.fps

    def first_tick_from(self, seconds: Fraction) -> int:
        """Return the first tick at or after a time."""
        return math.ceil((seconds - self.origin) * self.fps)

    def all_ticks(self, start: Fraction, end: Fraction) -> range:
        """Return the ticks that frames from `start` to `end` fill. Unlike `take_ticks`, this keeps no state."""
        first = self._to_tick(start)
        return range(first, max(first, self._to_tick(end)))

    def _to_tick(self, seconds: Fraction) -> int:
        """Return the first tick that a frame which starts at this time can fill."""
        if self.origin:
            seconds -= self.origin
        # This runs twice per frame, and integers multiply much faster than fractions.
        return _round_quotient(seconds.numerator * self.fps.numerator, seconds.denominator * self.fps.denominator)


class DisplayedRate(ConstantRate):
    """Selects the frame that is displayed at each tick. Timestamps may be late by `rounding` seconds."""

    def __init__(self, fps: Fraction, origin: Fraction, rounding: Fraction) -> None:
        super().__init__(fps, origin)
        self._rounding = rounding

    def _to_tick(self, seconds: Fraction) -> int:
        return self.first_tick_from(seconds - self._rounding)
