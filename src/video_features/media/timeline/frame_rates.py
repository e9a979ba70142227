"""Selects the frames of a video at a constant rate.

Times are exact fractions of a second. With floats, a rounding error could change which frame is selected when a frame
starts exactly halfway between two sampling times.
"""

import math
from fractions import Fraction
from typing import Any

import numpy as np

from .tick_ranges import TickArray, TickRanges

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
    return int(_round_quotient(*value.as_integer_ratio()))


def _round_quotient(numerator: Any, denominator: int) -> Any:
    """`numerator` is an integer or a `TickArray`."""
    nearest = (2 * abs(numerator) + denominator) // (2 * denominator)
    return nearest - 2 * nearest * (numerator < 0)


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

    def take_ticks(self, frames: TickRanges) -> tuple[TickArray, TickArray]:
        """Return the first tick that selects each frame, and the tick after the last. Pass the frames in order."""
        edges = self._to_ticks(np.column_stack([frames.starts, frames.ends]).ravel(), frames.timescale)
        if self._next is not None:
            edges[0] = max(edges[0], self._next)
        edges = np.maximum.accumulate(edges)  # no tick is handed out twice
        self._next = edges[-1]
        return edges[::2], edges[1::2]

    def tick_time(self, tick: int) -> Fraction:
        return self.origin + tick / self.fps

    def get_intervals(self, ticks: TickArray) -> TickRanges:
        """Return the time from each of these ticks to the next tick."""
        timescale = self.origin.denominator * self.fps.numerator
        length = self.origin.denominator * self.fps.denominator
        starts = self.origin.numerator * self.fps.numerator + ticks * length
        return TickRanges(starts, starts + length, timescale)

    def find_earliest_end(self, stop: int) -> Fraction:
        """Return a time that the frames must reach to fill the ticks before `stop`."""
        return self.tick_time(stop) - 1 / self.fps / 2

    def first_tick_from(self, seconds: Fraction) -> int:
        """Return the first tick at or after a time."""
        return math.ceil((seconds - self.origin) * self.fps)

    def all_ticks(self, start: Fraction, end: Fraction) -> range:
        """Return the ticks that frames from `start` to `end` fill. Unlike `take_ticks`, this keeps no state."""
        first = self._to_ticks(*start.as_integer_ratio())
        return range(first, max(first, self._to_ticks(*end.as_integer_ratio())))

    def _to_ticks(self, times: Any, timescale: int) -> Any:
        """Return the first tick that a frame can fill if it starts at `times / timescale` seconds."""
        return _round_quotient(*self._count_intervals(times, timescale, self.origin))

    def _count_intervals(self, times: Any, timescale: int, since: Fraction) -> tuple[Any, int]:
        """Return (times / timescale − since) × fps as a numerator and a denominator, for an integer or an array."""
        since_numerator, since_denominator = since.as_integer_ratio()
        fps_numerator, fps_denominator = self.fps.as_integer_ratio()
        elapsed = times * since_denominator - since_numerator * timescale
        return elapsed * fps_numerator, timescale * since_denominator * fps_denominator


class DisplayedRate(ConstantRate):
    """Selects the frame that is displayed at each tick. Timestamps may be late by `rounding` seconds."""

    def __init__(self, fps: Fraction, origin: Fraction, rounding: Fraction) -> None:
        super().__init__(fps, origin)
        self._rounding = rounding

    def find_earliest_end(self, stop: int) -> Fraction:
        return self.tick_time(stop - 1) + self._rounding

    def _to_ticks(self, times: Any, timescale: int) -> Any:
        numerator, denominator = self._count_intervals(times, timescale, self.origin + self._rounding)
        return -(-numerator // denominator)  # rounded up
