"""`Segment`: a time range of a video or an audio file."""

import math
from dataclasses import dataclass, field
from fractions import Fraction
from numbers import Real

from ...errors import SettingsError, short_repr
from .frame_rates import as_fraction

MAX_SECONDS = 100_000_000  # three years, longer than any recording
MAX_ROUNDING_SECONDS = 1e-5  # `as_fraction` never merges times that differ by more


@dataclass(frozen=True)
class Segment:
    """The half-open interval [start, end) in seconds from the container's start. Requires 0 ≤ start < end."""

    start: Fraction = Fraction(0)  # 0 also includes content that begins slightly before 0 s
    end: Fraction | None = None  # None: the end of the source
    # A table's times may be in another unit than its header suggests, so they are checked against the source's length.
    is_from_table: bool = field(default=False, kw_only=True, repr=False, compare=False)

    def __post_init__(self) -> None:
        if self.start < 0 or (self.end is not None and self.end <= self.start):
            raise SettingsError(f"a segment must start at 0 s or later and end after that, found {self.describe()}")

    def clamp_start(self, start: Fraction) -> Fraction:
        """Return the later of `start` and the segment's start. A segment from 0 s leaves negative times unchanged."""
        return max(self.start, start) if self.start else start

    def ends_by(self, seconds: Fraction) -> bool:
        """Return whether the segment is over at this time."""
        return self.end is not None and seconds >= self.end

    def select_ticks(self, ticks: range, rate: Fraction | int, origin: Fraction = Fraction(0)) -> range:
        """Return the ticks that lie in the segment; tick k is at origin + k / rate seconds."""
        first = max(ticks.start, math.ceil((self.start - origin) * rate)) if self.start else ticks.start
        stop = ticks.stop if self.end is None else min(ticks.stop, math.ceil((self.end - origin) * rate))
        return range(first, max(first, stop))

    def overlap(self, start: Fraction, end: Fraction) -> tuple[Fraction, Fraction]:
        """Clip an interval to the segment."""
        first = self.clamp_start(start)
        return first, max(first, end if self.end is None else min(self.end, end))

    def coverage(self, start: Fraction, end: Fraction) -> Fraction:
        """Return the fraction, 0 … 1, of a track from `start` to `end` (seconds) that lies in the segment."""
        first, until = self.overlap(start, end)
        return (until - first) / (end - start) if end > start else Fraction(1)

    def describe(self) -> str:
        """Format as `from 12 s to 14.5 s`, or `from 12 s on`."""
        until = "on" if self.end is None else f"to {format_seconds(self.end)}"
        return f"from {format_seconds(self.start)} {until}"


def make_segment(start_seconds: float | None, end_seconds: float | None) -> Segment | None:
    """Return the segment between two times, or None if both are None. Raises SettingsError if they are invalid."""
    if start_seconds is None and end_seconds is None:
        return None
    start = _validate_seconds("start_seconds", 0 if start_seconds is None else start_seconds)
    end = None if end_seconds is None else _validate_seconds("end_seconds", end_seconds)
    return Segment(start, end)


def is_empty_range(start_seconds: float | None, end_seconds: float | None) -> bool:
    """Return whether two valid times are reversed or equal, perhaps but for rounding, as 0.3 and 0.1 + 0.2 are."""
    start = start_seconds or 0
    if not (isinstance(start, Real) and isinstance(end_seconds, Real) and 0 <= start <= MAX_SECONDS):
        return False
    if 0 <= end_seconds < start:
        return True
    is_close = abs(end_seconds - start) <= MAX_ROUNDING_SECONDS
    return is_close and as_fraction(float(start)) == as_fraction(float(end_seconds))


def _validate_seconds(name: str, seconds: float) -> Fraction:
    try:
        number = math.nan if isinstance(seconds, str) else float(seconds)
    except ValueError, TypeError, OverflowError:  # OverflowError: an integer with hundreds of digits
        number = math.nan
    if not abs(number) <= MAX_SECONDS:  # true for NaN, too
        raise SettingsError(f"{name} must be a number of seconds up to {MAX_SECONDS}, got {short_repr(seconds)}")
    return as_fraction(number)


def format_seconds(seconds: Fraction) -> str:
    """Format a time, rounded to milliseconds, as `14.5 s`."""
    return f"{round(float(seconds), 3):.10g} s"
