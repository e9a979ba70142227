"""Presentation times of frames, gaps between them, and the repair of faulty video and audio timestamps."""

import sys
from collections.abc import Callable, Container, Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from fractions import Fraction
from functools import cached_property
from itertools import chain, pairwise
from typing import overload

import numpy as np
import numpy.typing as npt

from ...errors import MediaError, pluralize
from .tick_ranges import TickRanges, Ticks, ticks_to_seconds

DEFAULT_FPS = Fraction(25)  # for a video that declares no rate
# A timestamp that goes back by more than this is a clock reset, as in concatenated transport streams. A smaller step
# back is a single faulty timestamp.
CLOCK_RESET_SECONDS = Fraction(1, 2)
# A smaller gap or overlap between audio chunks is ignored as a rounding error, as in FFmpeg's aresample.
MIN_AUDIO_GAP_SECONDS = Fraction(1, 10)
MAX_GAP_SECONDS = 3600  # a longer gap is a faulty timestamp
MAX_AUDIO_OVERRUN_SECONDS = 1  # an audio timestamp that jumps further past the declared end is faulty
FRAME_COUNT_TOLERANCE = 2  # a header that is off by this many frames still counts as right
# The interval between two frames counts as a gap if it exceeds both LONG_HOLD_SECONDS and LONG_HOLD_RATIO times the
# previous frame's duration. An interval of more than MAX_HOLD_SECONDS counts as a gap whatever the ratio.
LONG_HOLD_SECONDS = Fraction(10)
LONG_HOLD_RATIO = 10
MAX_HOLD_SECONDS = Fraction(60)


class GapFinder:
    """Finds gaps, where frames are missing, among frames in display order.

    For each long interval, `is_gap(start, end)` may return False to indicate a still image instead of missing frames.
    """

    def __init__(self, fps: Fraction, is_gap: Callable[[Fraction, Fraction], bool] = lambda start, end: True) -> None:
        # The previous frame's duration. Callers that do not call `frame_end` for every frame must update it.
        self.frame_duration = 1 / fps
        self._is_gap = is_gap

    def frame_end(self, start: Fraction, following: Fraction) -> Fraction:
        """Return the end of the frame at `start`: the next frame's start (`following`), unless a gap comes first."""
        held = following - start
        is_long = held > min(MAX_HOLD_SECONDS, max(LONG_HOLD_SECONDS, LONG_HOLD_RATIO * self.frame_duration))
        if not is_long or not self._is_gap(start, following):
            self.frame_duration = held or self.frame_duration
            return following
        return start + min(self.frame_duration, LONG_HOLD_SECONDS)

    def find_gaps(self, frames: TickRanges) -> Iterator[tuple[int, Fraction]]:
        """Like `frame_end` for the next frames. Yields the index and the real end of each frame before a gap."""
        durations = frames.ends - frames.starts
        is_long = durations > int(LONG_HOLD_SECONDS) * frames.timescale
        first = 0
        for index in np.flatnonzero(is_long).tolist():
            self._note_durations(durations[first:index], frames.timescale)
            first = index + 1
            end = self.frame_end(frames.get_start(index), frames.get_end(index))
            if end < frames.get_end(index):
                yield index, end
        self._note_durations(durations[first:], frames.timescale)

    def _note_durations(self, durations: Iterable[int], timescale: int) -> None:
        nonzero = [duration for duration in durations if duration]
        if nonzero:
            self.frame_duration = Fraction(nonzero[-1], timescale)


@dataclass(frozen=True)
class VideoExtent:
    """The number of frames in a video and the time that they cover, in seconds."""

    frames: int
    start: Fraction  # of the first frame
    last_start: Fraction  # of the last frame
    end: Fraction  # of the last frame
    gap_seconds: Fraction
    outer_intervals: tuple[Fraction, ...] = ()  # between the first two frames, and between the last two

    @property
    def seconds(self) -> Fraction:
        """The total duration.

        The last frame counts for at most the mean frame duration, because MP4 files with B-frames can declare too long
        a duration for it.
        """
        last = self.end - self.last_start
        if self.frames > 1:
            last = min(last, (self.last_start - self.start - self.gap_seconds) / (self.frames - 1))
        return self.last_start - self.start + last

    @property
    def seconds_without_gaps(self) -> Fraction:
        return self.seconds - self.gap_seconds


class TickStarts(Sequence[Fraction]):
    """The start of each frame in seconds, given in ticks since 0 s. Computed on access, as a video has many frames."""

    def __init__(self, ticks: npt.NDArray[np.int64], time_base: Fraction) -> None:
        self._ticks = ticks
        self._tick_length, self.timescale = time_base.as_integer_ratio()

    def __len__(self) -> int:
        return len(self._ticks)

    def __array__(self, dtype: object = None, copy: object = None) -> npt.NDArray[np.float64]:
        return np.asarray(self._ticks * float(self._tick_length) / self.timescale)

    @overload
    def __getitem__(self, index: int) -> Fraction: ...

    @overload
    def __getitem__(self, index: slice) -> list[Fraction]: ...

    def __getitem__(self, index: int | slice) -> Fraction | list[Fraction]:
        if isinstance(index, slice):
            return [Fraction(ticks * self._tick_length, self.timescale) for ticks in self._ticks[index].tolist()]
        return Fraction(self.get_ticks(index), self.timescale)

    def get_ticks(self, index: int) -> int:
        """Return the start of a frame in units of 1 / `timescale` seconds."""
        return self._ticks.item(index) * self._tick_length


@dataclass(frozen=True)
class FrameTimes:
    """The presentation times of a video's frames, in seconds."""

    starts: Sequence[Fraction]  # ascending
    end: Fraction  # of the last frame
    keyframes: Container[int] | None = None  # frame indices; if None, every frame counts as a keyframe

    @cached_property
    def edges(self) -> npt.NDArray[np.float64]:
        """The start of each frame, followed by the end of the last frame. Do not modify the array."""
        return np.append(np.asarray(self.starts, np.float64), float(self.end))

    @property
    def _may_have_gaps(self) -> bool:
        """Whether any frame lasts long enough for a gap. This is much faster than the search for gaps."""
        return bool(np.diff(self.edges).max(initial=0) >= float(LONG_HOLD_SECONDS))

    def is_keyframe(self, index: int) -> bool:
        return self.keyframes is None or index in self.keyframes

    def start_of(self, index: int) -> Fraction:
        """Return the start of a frame, or the video's end for an index past the last frame."""
        return self.starts[index] if index < len(self.starts) else self.end

    def get_ticks(self, index: int, timescale: int) -> Ticks:
        """Like `start_of`, in units of 1 / `timescale` seconds."""
        starts = self.starts
        if isinstance(starts, TickStarts) and starts.timescale == timescale and index < len(starts):
            return starts.get_ticks(index)
        return self.start_of(index) * timescale

    @property
    def timescale(self) -> int:
        """The timescale with which `get_ticks` is fastest."""
        return self.starts.timescale if isinstance(self.starts, TickStarts) else 1

    def matches_header(self, count: int, fps: Fraction, total: int) -> bool:
        """Return whether a declared frame count and rate are accurate enough to spread `total` samples over them.

        The declared length may be off by at most two frames, and by less than half the interval between samples.
        """
        declared_seconds = count / fps
        error_seconds = abs(self.end - self.starts[0] - declared_seconds)
        error_frames = max(Fraction(abs(len(self.starts) - count)), error_seconds * fps)
        return error_frames <= FRAME_COUNT_TOLERANCE and error_seconds * total * 2 < declared_seconds

    def extent(self, fps: Fraction) -> VideoExtent:
        """Return the frame count, time span and total gap duration. `fps` gives the initial expected frame duration."""
        finder = GapFinder(fps)
        gaps = Fraction(0)
        if self._may_have_gaps:
            for start, following in pairwise(self.starts):
                gaps += following - finder.frame_end(start, following)
        starts = self.starts
        outer = (starts[1] - starts[0], starts[-1] - starts[-2]) if len(starts) > 2 else ()
        return VideoExtent(len(starts), starts[0], starts[-1], self.end, gaps, outer)

    def continuous_ranges(self, gaps: GapFinder) -> list[tuple[Fraction, Fraction]]:
        """Return the (start, end) of each time range without a gap."""
        begin = self.starts[0]
        if begin < self.end and not self._may_have_gaps:
            return [(begin, self.end)]
        ranges = []
        for start, following in pairwise(chain(self.starts, [self.end])):
            end = gaps.frame_end(start, following)
            if end < following:
                ranges.append((begin, end))
                begin = following
        if begin < self.end:
            ranges.append((begin, self.end))
        return ranges


class PresentationClock:
    """Converts the timestamps of decoded frames, in display order, to start times that never decrease.

    The times are in ticks of 1 / `timescale` seconds. If given, `correct` is first applied to each time, in seconds.
    """

    def __init__(
        self,
        time_base: Fraction,
        origin: int,
        fps: Fraction,
        correct: Callable[[Fraction], Fraction] | None = None,
    ) -> None:
        self._correct = correct
        self._tick_length, self.timescale = time_base.as_integer_ratio()
        self._long_hold = int(LONG_HOLD_SECONDS) * self.timescale
        self._origin = origin  # the timestamp at 0 s
        self._gap_finder = GapFinder(fps)
        self._last_pts = self._last_dts = -sys.maxsize
        self._faulty_pts = self._faulty_dts = 0  # how often the PTS and the DTS failed to increase
        self._clock_offset: Ticks = 0
        self._frames = 0
        self._first: Ticks = 0  # the start of the first frame
        self._last: Ticks = 0  # the start of the latest frame
        self._first_interval: Ticks = 0
        self._last_interval: Ticks = 0
        self._usual_duration: Ticks = 0  # of the latest short frame, until `_gap_finder` needs it
        self._gap_seconds = Fraction(0)
        self.is_unreliable = False  # True once a PTS was missing or did not increase

    def advance(
        self, pts: int | None, dts: int | None, expect: Callable[[], Fraction], *, known: int | None = None
    ) -> Ticks:
        """Return the next frame's start.

        Args:
            expect: Returns the start in seconds to assume if the frame has no timestamp, or if the clock was reset.
            known: The frame's timestamp, from a source that is more reliable than `pts` and `dts`.
        """
        timestamp = self._choose_timestamp(pts, dts)
        start: Ticks
        if timestamp is None:
            start = expect() * self.timescale
        else:
            if known is not None:
                timestamp = known
            start = (timestamp - self._origin) * self._tick_length
            if self._correct is not None:
                start = self._correct(self._to_seconds(start)) * self.timescale
            start += self._clock_offset  # compensates for previous clock resets
            if start < self._last:
                start = self._repair_backward_step(start, expect())
        previous_duration = start - self._last
        if not self._frames:
            self._first = start
        elif previous_duration > self._long_hold:
            self._count_gap(self._to_seconds(start))
        elif previous_duration:
            self._usual_duration = previous_duration
        if self._frames == 1:
            self._first_interval = previous_duration
        self._last_interval = previous_duration
        self._frames += 1
        self._last = start
        return start

    def _count_gap(self, following: Fraction) -> None:
        """Count the time after the latest frame's assumed end as a gap in the video."""
        if self._usual_duration:
            self._gap_finder.frame_duration = self._to_seconds(self._usual_duration)
            self._usual_duration = 0
        self._gap_seconds += following - self._gap_finder.frame_end(self._to_seconds(self._last), following)

    def _to_seconds(self, ticks: Ticks) -> Fraction:
        return ticks_to_seconds(ticks, self.timescale)

    def _choose_timestamp(self, pts: int | None, dts: int | None) -> int | None:
        """Like FFmpeg's `best_effort_timestamp`, prefer the PTS unless it has been faulty more often than the DTS."""
        if pts is None:
            self.is_unreliable = True
        elif pts <= self._last_pts:
            self.is_unreliable = True
            self._faulty_pts += 1
        if dts is not None and dts <= self._last_dts:
            self._faulty_dts += 1
        # If only one timestamp is present, it stands in for the other.
        if pts is None:
            if dts is None:
                return None
            pts = dts
        if dts is None:
            dts = pts
        self._last_pts, self._last_dts = pts, dts
        return pts if self._faulty_pts <= self._faulty_dts else dts

    def _repair_backward_step(self, start: Ticks, expected_seconds: Fraction) -> Ticks:
        """Return a start that does not precede the last frame. After a clock reset, all later frames are shifted."""
        if self._to_seconds(self._last - start) > CLOCK_RESET_SECONDS:
            expected = expected_seconds * self.timescale
            shift = expected - start
            self._clock_offset += shift.numerator if shift.is_integer() else shift  # integers are much faster
            start = expected
        return max(self._last, start)

    def extent(self, end: Fraction) -> VideoExtent:
        """Return the extent of the frames so far, the last of which ends at `end` seconds."""
        first, last = self._to_seconds(self._first), self._to_seconds(self._last)
        outer = tuple(map(self._to_seconds, (self._first_interval, self._last_interval))) if self._frames > 2 else ()
        return VideoExtent(self._frames, first, last, end, self._gap_seconds, outer)


@dataclass
class TimestampFaults:
    """A tally of one kind of timestamp fault, for a warning."""

    noun: str  # such as "gap"
    count: int = 0
    total: Fraction = Fraction(0)
    first_at: Fraction = Fraction(0)

    def add(self, at: Fraction, seconds: Fraction, *, is_new: bool = True) -> None:
        """Count a fault of `seconds` at the time `at`. Unless `is_new`, the seconds extend the previous fault."""
        if not self.count:
            self.first_at = at
        if is_new:
            self.count += 1
        self.total += seconds

    def describe(self, kind: str, repair: str) -> str:
        """Return the warning for a "video" or "audio" track. `repair` describes how the faults were handled."""
        return (
            f"the {kind} timestamps have {pluralize(self.count, self.noun)}, {float(self.total):.2f} s in all, "
            f"the first at {float(self.first_at):.2f} s: {repair}"
        )


@dataclass
class AudioAligner:
    """Aligns audio chunks with their timestamps, repairing gaps, overlaps and clock resets. Times are in seconds."""

    location: str  # for messages
    end: Fraction | None  # of the track, if known
    is_aligned: bool = False  # the last chunk was on time, so a chunk that directly follows it needs no `shift`
    _gaps: TimestampFaults = field(default_factory=lambda: TimestampFaults("gap"))
    _overlaps: TimestampFaults = field(default_factory=lambda: TimestampFaults("overlap"))
    _resets: TimestampFaults = field(default_factory=lambda: TimestampFaults("backward jump"))
    _clock_offset: Fraction = Fraction(0)
    # True after an overlapping chunk was dropped entirely. Trimming then continues until the overlap is gone.
    _is_late: bool = False

    def shift(self, seconds: Fraction, step: Fraction | None, position: Fraction, length: Fraction) -> Fraction:
        """Return the silence to insert before a chunk or, if negative, the time to cut from its start.

        Args:
            seconds: Start of the chunk according to its timestamp.
            step: Difference from the previous chunk's timestamp. None if there was none.
            position: End of the audio so far.
            length: Duration of the chunk.

        Raises:
            MediaError: The timestamps jump past the end of the track, or by more than an hour.
        """
        ahead = seconds + self._clock_offset - position  # positive for a gap, negative for an overlap
        self.is_aligned = False
        if step is not None and -CLOCK_RESET_SECONDS <= step <= 0:
            return Fraction(0)  # the timestamp has not advanced, so ignore it and append the chunk
        fits_original_clock = abs(seconds - position) < MIN_AUDIO_GAP_SECONDS
        if self._clock_offset and ahead >= MIN_AUDIO_GAP_SECONDS and fits_original_clock:
            self._clock_offset = Fraction(0)  # a single timestamp was wrong; the clock was not reset
            return Fraction(0)
        if -ahead > CLOCK_RESET_SECONDS and not self._is_late:  # a clock reset: continue without a break
            self._resets.add(position, -ahead)
            self._clock_offset -= ahead
            return Fraction(0)
        if ahead < 0 and (self._is_late or -ahead >= MIN_AUDIO_GAP_SECONDS):  # an overlap
            trimmed = min(-ahead, length)
            self._overlaps.add(position, trimmed, is_new=not self._is_late)
            self._is_late = trimmed == length  # the whole chunk is dropped, so go on trimming the next chunk
            return -trimmed
        self._is_late = False
        if ahead < MIN_AUDIO_GAP_SECONDS:  # on time, apart from jitter
            self.is_aligned = True
            return Fraction(0)
        self._check_gap(position, ahead, seconds)
        self._gaps.add(position, ahead)
        return ahead

    def reset_clock(self, offset: Fraction, seconds: Fraction, position: Fraction) -> None:
        """Add `offset` to the timestamps from the chunk at `seconds` on. An overlap of any length is then trimmed."""
        overlap = position - seconds - offset
        if overlap >= MIN_AUDIO_GAP_SECONDS:
            self._is_late = True
            self._overlaps.add(position, Fraction(0))
        self._clock_offset = offset

    def _check_gap(self, position: Fraction, gap: Fraction, chunk_start: Fraction) -> None:
        """Raise MediaError if a gap at `position` is too long to be real, or jumps over the end of the track."""
        jumps_over_end = self.end is not None and position <= self.end < chunk_start - MAX_AUDIO_OVERRUN_SECONDS
        if jumps_over_end or gap > MAX_GAP_SECONDS:
            raise MediaError(
                f"{self.location}: the audio timestamps jump from {float(position):.2f} s to "
                f"{float(position + gap):.2f} s",
                hints=["is the file damaged?"],
            )

    @property
    def has_gaps(self) -> bool:
        return self._gaps.count > 0

    def warnings(self) -> Iterator[str]:
        """Yield a warning for each kind of fault that was repaired."""
        for faults, repair in (
            (self._gaps, "filled with silence"),
            (self._overlaps, "later samples are dropped"),
            (self._resets, "later audio is appended"),
        ):
            if faults.count:
                yield faults.describe("audio", repair)
