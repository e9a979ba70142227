"""Keeps a live stream's times continuous when the camera's clock is changed, and reports faults as they occur.

    the clock             timestamps           times
    jumps forward         0 1 2 7203 7204      0 1 2 3 4
    jumps back            0 1 2 0    1         0 1 2 3 4
    stands still          0 1 2 2 2 2 2 3      0 1 2 2 2 5 6 7

Timestamps stand still after a backward jump if the stream has passed through `ffmpeg -c copy`, which then advances
each packet by at most one tick.
"""

from collections import Counter, deque
from collections.abc import Callable, Iterable, Iterator
from fractions import Fraction

from ...messages import AnyHint
from .timestamps import CLOCK_RESET_SECONDS, LONG_HOLD_RATIO, LONG_HOLD_SECONDS, AudioAligner

# A longer step forward is treated as a clock change, not an outage. The limit is just below one hour, so that a switch
# to daylight saving time counts as a clock change.
MAX_OUTAGE_SECONDS = 59 * 60
MAX_STALLED_STEP = Fraction(1, 20)  # timestamps stand still if they advance by less than this share of a frame
MIN_STALLED_FRAMES = 3  # fewer frames with the same timestamp are jitter
AVERAGED_FRAMES = 30  # the usual duration of a frame is the mean of this many frames
REPORTED_COUNTS = {10**exponent for exponent in range(10)}


class LiveFaults:
    """Warns about the 1st, 10th, 100th, … fault of each kind, so that an endless stream's warnings stay few."""

    def __init__(self, warn: Callable[..., None]) -> None:
        self._warn = warn
        self._counts = Counter[str]()

    def report(self, kind: str, seconds: Fraction, detail: str, *, hints: Iterable[AnyHint] = ()) -> None:
        self._counts[kind] += 1
        count = self._counts[kind]
        if count in REPORTED_COUNTS:
            repetition = f", for the {count}th time" if count > 1 else ""
            self._warn(f"{kind} at {float(seconds):.2f} s{repetition}: {detail}", hints=hints)


class LiveVideoClock:
    """Removes jumps and stalls from the timestamps of frames in display order. All times are in seconds."""

    def __init__(self, fps: Fraction, faults: LiveFaults) -> None:
        self._faults = faults
        self._frame_duration = 1 / fps
        self._recent_steps = deque[Fraction]()
        self._recent_total = Fraction(0)
        self._last_timestamp: Fraction | None = None
        self._offset = Fraction(0)  # from timestamps to corrected times
        self._stalled_frames = 0
        self._stall_start = Fraction(0)

    def correct(self, timestamp: Fraction) -> Fraction:
        """Return a frame's time in seconds, with jumps and stalls removed. Call this once for each frame, in order."""
        last_timestamp, self._last_timestamp = self._last_timestamp, timestamp
        if last_timestamp is None:
            return timestamp
        previous_seconds = last_timestamp + self._offset
        step = timestamp - last_timestamp
        is_stalled = abs(step) < MAX_STALLED_STEP * min(self._frame_duration, CLOCK_RESET_SECONDS)
        if is_stalled:
            seconds = self._time_stalled_frame(previous_seconds, step)
        else:
            self._stalled_frames = 0
            seconds = previous_seconds + self._correct_step(previous_seconds, step)
        self._offset = seconds - timestamp
        return seconds

    def _time_stalled_frame(self, previous: Fraction, step: Fraction) -> Fraction:
        """Return the time of a frame whose timestamp has barely advanced.

        `previous` is the previous frame's corrected time, and `step` is the difference between the two timestamps.

        A few stalled frames keep their timestamps. In a longer stall, frames are spaced by the recent average duration.
        """
        if not self._stalled_frames:
            self._stall_start = previous
        self._stalled_frames += 1
        min_frames = max(MIN_STALLED_FRAMES, round(CLOCK_RESET_SECONDS / self._frame_duration))
        if self._stalled_frames < min_frames:
            return previous + step
        if self._stalled_frames == min_frames:
            detail = f"assuming {float(1 / self._frame_duration):.4g} fps until the timestamps advance again"
            self._faults.report("the video timestamps stand still", self._stall_start, detail)
        return self._stall_start + self._stalled_frames * self._frame_duration

    def _correct_step(self, previous: Fraction, step: Fraction) -> Fraction:
        """Return the time between two frames whose timestamps differ by `step`."""
        is_gap = step > max(LONG_HOLD_SECONDS, LONG_HOLD_RATIO * self._frame_duration)
        if step < -CLOCK_RESET_SECONDS or (is_gap and step > MAX_OUTAGE_SECONDS):
            _report_jump(self._faults, "video", previous, step)
            return self._frame_duration
        if is_gap:
            self._faults.report("the video timestamps have a gap", previous, f"no frame for {float(step):.2f} s")
        elif step > 0:
            self._update_frame_duration(step)
        return step

    def _update_frame_duration(self, step: Fraction) -> None:
        self._recent_steps.append(step)
        self._recent_total += step
        if len(self._recent_steps) > AVERAGED_FRAMES:
            self._recent_total -= self._recent_steps.popleft()
        self._frame_duration = self._recent_total / len(self._recent_steps)


class LiveAudioAligner(AudioAligner):
    """An `AudioAligner` that also repairs forward jumps and stalled timestamps, and warns as each fault occurs."""

    def __init__(self, location: str, faults: LiveFaults) -> None:
        super().__init__(location, end=None)
        self._faults = faults
        self._stalled_seconds = Fraction(0)

    def shift(self, seconds: Fraction, step: Fraction | None, position: Fraction, length: Fraction) -> Fraction:
        """Return the seconds of silence to insert before an audio chunk or, if negative, to cut from its start.

        The chunk has the timestamp `seconds` and the duration `length`. `step` is the difference from the previous
        timestamp, and `position` is the end of the audio so far.
        """
        if step is not None and abs(step) < MAX_STALLED_STEP * length:
            self._continue_stall(seconds, position, length)
            return Fraction(0)
        self._stalled_seconds = Fraction(0)
        ahead = seconds + self._clock_offset - position
        if ahead > MAX_OUTAGE_SECONDS:  # too long for an outage, so the sender's clock has changed
            _report_jump(self._faults, "audio", position, ahead)
            self._clock_offset -= ahead
            return Fraction(0)
        # The base class counts the faults that it repairs. Compare its counts to see which fault occurred.
        resets_before, overlaps_before = self._resets.count, self._overlaps.count
        shift = super().shift(seconds, step, position, length)
        if shift > 0:
            self._faults.report("the audio timestamps have a gap", position, f"{float(shift):.2f} s of silence fill it")
        elif self._overlaps.count > overlaps_before:
            self._faults.report("the audio timestamps overlap", position, "later samples are dropped")
        elif self._resets.count > resets_before:
            _report_jump(self._faults, "audio", position, ahead)
        return shift

    def _continue_stall(self, seconds: Fraction, position: Fraction, length: Fraction) -> None:
        """Handle a chunk whose timestamp has not advanced. In a long stall, time is derived from the sample count."""
        self.is_aligned = False
        was_long = self._stalled_seconds > CLOCK_RESET_SECONDS
        self._stalled_seconds += length
        if self._stalled_seconds > CLOCK_RESET_SECONDS:
            self._clock_offset = position - seconds
            if not was_long:
                start = position - self._stalled_seconds
                self._faults.report("the audio timestamps stand still", start, "later audio is appended")

    def warnings(self) -> Iterator[str]:
        """Yield no summary, because the faults have already been reported."""
        return iter(())


def _report_jump(faults: LiveFaults, media_type: str, seconds: Fraction, jump: Fraction) -> None:
    direction = "forward" if jump > 0 else "back"
    detail = f"assuming that the clock was changed by {float(jump):+.2f} s, and continuing without the jump"
    faults.report(f"the {media_type} timestamps jump {direction}", seconds, detail)
