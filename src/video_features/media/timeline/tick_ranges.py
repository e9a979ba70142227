"""`TickRanges`: the exact start and end times of consecutive frames or time steps, as arrays of integers."""

import math
from bisect import bisect_right
from collections.abc import Sequence
from dataclasses import dataclass
from fractions import Fraction
from typing import Any

import numpy as np
import numpy.typing as npt

# A time in units of 1 / timescale seconds. It is a fraction only if it was not read from a timestamp.
Ticks = int | Fraction
# Python's integers, with dtype=object. A common timescale of several rates and offsets may overflow 64 bits.
TickArray = npt.NDArray[Any]
Indices = npt.NDArray[np.intp]
Rows = slice | Indices | Sequence[int]


def ticks_to_seconds(ticks: Ticks, timescale: int) -> Fraction:
    return Fraction(ticks.numerator, ticks.denominator * timescale)


@dataclass(frozen=True, slots=True)
class TickRanges:
    """Range k lasts from `starts[k] / timescale` to `ends[k] / timescale` seconds. Do not modify the arrays."""

    starts: TickArray
    ends: TickArray
    timescale: int

    @classmethod
    def from_ticks(cls, starts: Sequence[Ticks], ends: Sequence[Ticks], timescale: int = 1) -> TickRanges:
        """By default, the times are in seconds. If they have fractions, the result has a larger timescale."""
        times = [*starts, *ends]
        factor = math.lcm(*{time.denominator for time in times})
        ticks = np.array([time.numerator * (factor // time.denominator) for time in times], object)
        return cls(ticks[: len(starts)], ticks[len(starts) :], timescale * factor)

    @classmethod
    def concatenate(cls, parts: Sequence[TickRanges]) -> TickRanges:
        timescales = {part.timescale for part in parts}
        timescale = math.lcm(*timescales)
        starts = np.concatenate([part.starts * (timescale // part.timescale) for part in parts])
        ends = np.concatenate([part.ends * (timescale // part.timescale) for part in parts])
        if len(timescales) == 1:
            return cls(starts, ends, timescale)
        divisor = math.gcd(timescale, *starts, *ends)  # or the timescale of a sliding window would grow forever
        return cls(starts // divisor, ends // divisor, timescale // divisor)

    def __len__(self) -> int:
        return len(self.starts)

    def __getitem__(self, rows: Rows) -> TickRanges:
        return TickRanges(self.starts[rows], self.ends[rows], self.timescale)

    def get_start(self, index: int) -> Fraction:
        return Fraction(self.starts[index], self.timescale)

    def get_end(self, index: int) -> Fraction:
        return Fraction(self.ends[index], self.timescale)

    def with_start(self, index: int, seconds: Fraction) -> TickRanges:
        """Return a copy in which one range starts at another time."""
        times, ticks = self.fit(seconds)
        times.starts[index] = ticks
        return times

    def with_end(self, index: int, seconds: Fraction) -> TickRanges:
        """Return a copy in which one range ends at another time."""
        times, ticks = self.fit(seconds)
        times.ends[index] = ticks
        return times

    def fit(self, seconds: Fraction) -> tuple[TickRanges, int]:
        """Return a copy with a timescale in which `seconds` is a whole number of ticks, and that number."""
        numerator, denominator = seconds.as_integer_ratio()
        timescale = math.lcm(self.timescale, denominator)
        factor = timescale // self.timescale
        return TickRanges(self.starts * factor, self.ends * factor, timescale), numerator * timescale // denominator

    def overlap(self, start: Fraction, end: Fraction | None) -> TickRanges:
        """Clip each range as `Segment.overlap` does."""
        times = self
        if start:
            times, ticks = times.fit(start)
            times = TickRanges(np.maximum(times.starts, ticks, dtype=object), times.ends, times.timescale)
        if end is not None:
            times, ticks = times.fit(end)
            times = TickRanges(times.starts, np.minimum(times.ends, ticks, dtype=object), times.timescale)
        return TickRanges(times.starts, np.maximum(times.starts, times.ends), times.timescale)

    def count_ending_by(self, seconds: Fraction) -> int:
        """Return how many ranges end at or before a time. The ends must not decrease."""
        return bisect_right(self.ends, seconds.numerator * self.timescale // seconds.denominator)

    def list_durations(self) -> list[float]:
        """Return the length of each range in seconds."""
        return list((self.ends - self.starts) / self.timescale)

    def to_floats(self) -> npt.NDArray[np.float64]:
        """Return the starts and the ends in seconds, (2, n). They are rounded as by `float(Fraction)`."""
        return np.array([self.starts / self.timescale, self.ends / self.timescale], np.float64)
