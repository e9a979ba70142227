"""Converts between seconds and frame numbers, and lays out the time steps of `every` and `steps` with their windows.

    steps                   |  0  |  1  |  2 |        the last one ends with the video
    window 1, start               [-----------]
    window 1, center           [-----------]
    window 1, end           [-----------]

The steps depend only on the source and the time range, so they are the same for every feature.
"""

import math
from collections.abc import Callable, Iterable
from fractions import Fraction
from typing import Any, NamedTuple
from weakref import WeakKeyDictionary

import numpy as np
import numpy.typing as npt

from ...errors import MediaError
from ...media import AudioChunk, AudioTrack, Frame, FrameTrack, MediaSource, iter_samples
from ...media.audio.audio_track import AudioFileTrack
from ...media.containers.container import get_time_base
from ...media.containers.file_track import decode_track
from ...media.containers.scan_cache import cached_scan, is_cacheable
from ...media.seeking.regular_packets import get_regular_index, predict_frame_times
from ...media.timeline.frame_ranges import FrameRange
from ...media.timeline.segments import Segment
from ...media.timeline.tick_ranges import Indices, TickRanges
from ...media.timeline.timestamps import FrameTimes
from ...media.video.video_track import VideoFileTrack
from ...settings.lengths import Length
from ...settings.sampling_choices import SamplingChoices

# A tolerance in seconds or frames. It exceeds float64's error in a day of video, and is below any timestamp unit.
EPSILON = 1e-8
# Codecs pad the end of the audio by up to this much. The padding must not create an extra time step.
MAX_CODEC_PADDING_SECONDS = Fraction(1, 4)
# A step and its window are aligned at this fraction of their lengths.
ANCHOR_SHARES = {"start": Fraction(0), "center": Fraction(1, 2), "end": Fraction(1)}

# Each file is scanned once, for all features and segments.
_timelines: WeakKeyDictionary[FrameTrack, FrameTimeline] = WeakKeyDictionary()
_first_frames: WeakKeyDictionary[FrameTrack, Fraction] = WeakKeyDictionary()
_audio_extents: WeakKeyDictionary[AudioTrack, tuple[Fraction, Fraction]] = WeakKeyDictionary()


class FrameTimeline:
    """The presentation times of all frames. A position counts frames: 2.5 is halfway through the display of frame 2.

    Before and after the video, positions continue at its average rate.
    """

    def __init__(self, times: FrameTimes, fps: Fraction, rounding: Fraction, *, is_predicted: bool = False) -> None:
        # True if the times were inferred from packets, because the file format has no index of its frames.
        self.is_predicted = is_predicted
        self.fps = fps
        self.count = len(times.starts)
        self.start = times.start_of(0)
        self._rounding = rounding
        self.end = self._round_end(times.end)
        self.times = FrameTimes(times.starts, self.end)
        self._edges = np.append(times.edges[:-1], float(self.end))
        self._tolerance = float(rounding) + EPSILON

    def _round_end(self, end: Fraction) -> Fraction:
        """Snap the end to `count / fps` after the start, if rounded timestamps explain the difference.

        The tolerance is 3 × `_rounding`: rounding can move the last frame's start by `_rounding`, and truncation can
        shorten its duration by twice as much.
        """
        regular_end = self.start + self.count / self.fps
        return regular_end if abs(end - regular_end) <= 3 * self._rounding else end

    def start_of(self, index: int) -> Fraction:
        return self.times.start_of(index)

    def to_positions(self, seconds: Any) -> Any:
        """Convert seconds to fractional frame numbers. A time within rounding error of a frame's start snaps to it."""
        seconds = np.asarray(seconds, np.float64)
        edges = self._edges
        indices = np.maximum(edges.searchsorted(seconds + self._tolerance, "right") - 1, 0)
        elapsed = seconds - edges[indices]
        durations = edges[np.minimum(indices + 1, self.count)] - edges[indices]
        is_outside = (elapsed < 0) | (durations == 0)
        fractions = elapsed / np.where(is_outside, float(1 / self.fps), durations)
        return indices + np.where(np.abs(elapsed) <= self._tolerance, 0, fractions)

    def to_seconds(self, position: float) -> float:
        if not 0 <= position < self.count:
            edge = 0 if position < 0 else self.count
            return float(self._edges[edge] + (position - edge) / self.fps)
        index = int(position)
        start, end = self._edges[index : index + 2]
        return float(start + (position - index) * (end - start))

    def count_before(self, seconds: Fraction) -> int:
        """Return how many frames start before a time."""
        return int(self._edges[:-1].searchsorted(float(seconds) - EPSILON))

    def number_frames(self, times: TickRanges) -> Indices:
        """Return the numbers `first:stop` of the frames that start in each time range, as an array (2, n)."""
        return self._edges[:-1].searchsorted(times.to_floats() - EPSILON)

    def find_frames(self, segment: Segment) -> range:
        """Return the frame numbers in a time range. If there are none, return the frame displayed at its start."""
        inside = FrameRange(segment, self.fps).indices(self.count, self.times.start_of)
        if inside or not self.start <= segment.start < self.end:
            return inside
        displayed = max(0, self.count_before(segment.start) - 1)
        return range(displayed, displayed + 1)


class GrowingTimeline(FrameTimeline):
    """The timeline of a live source, which grows as frames arrive. It does not support segments."""

    def __init__(self, fps: Fraction, rounding: Fraction) -> None:
        super().__init__(FrameTimes([], Fraction(0)), fps, rounding)
        self._storage = np.zeros(2)  # `_edges` is a view of this array, which has room to grow

    def append(self, frame: Frame) -> None:
        if not self.count:
            self.start = frame.seconds
        self.end = frame.end_seconds
        self.count += 1
        if self.count == len(self._storage):
            self._storage = np.resize(self._storage, 2 * self.count)
        self._edges = self._storage[: self.count + 1]
        self._edges[-2:] = float(frame.seconds), float(frame.end_seconds)

    def finish(self) -> None:
        self.end = self._round_end(self.end)
        self._edges[-1] = float(self.end)

    def start_of(self, index: int) -> Fraction:
        return Fraction(self._edges[index])

    def find_frames(self, segment: Segment) -> range:
        return range(self.count)


def get_timeline(track: FrameTrack, read_frame_times: Callable[[], FrameTimes]) -> FrameTimeline:
    """Return a track's timeline. The first call scans the file, and may raise MediaError."""
    if track not in _timelines:
        predicted = _predict_times(track)
        times = predicted or read_frame_times()  # this may correct the track's frame rate
        _timelines[track] = FrameTimeline(
            times, track.fps, get_timestamp_rounding(track), is_predicted=predicted is not None
        )
    return _timelines[track]


def _predict_times(track: FrameTrack) -> FrameTimes | None:
    """Return the frame times of an AVI, TS or similar file without decoding all of it, if that is possible."""
    if not isinstance(track, VideoFileTrack):
        return None
    packets = get_regular_index(track)
    if packets is not None:
        packets.check_header(track)
        return packets.frame_times(track)
    times = predict_frame_times(track)
    if times is None or times.starts[0] != get_first_frame_seconds(track):
        return None
    track.check_header(times.extent(track.fps), packets=len(times.starts))
    return times


def get_first_frame_seconds(track: FrameTrack) -> Fraction:
    """Return the time of the first frame. The frame is decoded once, as an AVI header may give too early a time."""
    if not isinstance(track, VideoFileTrack):
        return track.start_seconds
    if track not in _first_frames:
        with track.reopen() as reopened:
            first = next(decode_track(reopened), None)
        _first_frames[track] = first.seconds if isinstance(first, Frame) else track.start_seconds
    return _first_frames[track]


def get_audio_extent(source: MediaSource, track: AudioTrack) -> tuple[Fraction, Fraction]:
    """Return the audio's start and end. The first call decodes the track, as a header may only estimate the end."""
    if track not in _audio_extents:
        if isinstance(track, AudioFileTrack) and is_cacheable(track):
            _audio_extents[track] = _scan_audio_extent(track)
        else:
            _audio_extents[track] = _measure_audio_extent(track, iter_samples(source, track))
    return _audio_extents[track]


@cached_scan(max_hours=1024)
def _scan_audio_extent(track: AudioFileTrack) -> tuple[Fraction, Fraction]:
    return _measure_audio_extent(track, decode_track(track))


def _measure_audio_extent(track: AudioTrack, chunks: Iterable[AudioChunk | MediaError]) -> tuple[Fraction, Fraction]:
    start = None
    end = Fraction(0)
    for chunk in chunks:
        if isinstance(chunk, MediaError):
            raise chunk
        if start is None:
            start = chunk.seconds
        end = chunk.end_seconds
    return start or Fraction(0), trim_codec_padding(track, end)


def trim_codec_padding(track: AudioTrack, decoded_end: Fraction) -> Fraction:
    """Return the declared end of the audio if `decoded_end` exceeds it only by codec padding, or else `decoded_end`."""
    declared = track.end_seconds
    if track.is_length_stated and declared and declared < decoded_end < declared + MAX_CODEC_PADDING_SECONDS:
        return declared
    return decoded_end


def get_timestamp_rounding(track: FrameTrack) -> Fraction:
    """Return the largest rounding error of a constant-rate track's timestamps, in seconds.

    For example, Matroska stores 2/3 s as 667 ms.
    """
    if not isinstance(track, VideoFileTrack) or not track.has_constant_rate or not track.stream.time_base:
        return Fraction(0)
    time_base = get_time_base(track.stream)
    ticks_per_frame = 1 / track.fps / time_base
    # QuickTime's 1/600 s is the coarsest time base that measures time. Coarser time bases count frames.
    is_rounded = ticks_per_frame.denominator != 1 and time_base <= Fraction(1, 600)
    return time_base / 2 if is_rounded else Fraction(0)


def round_down(positions: Any) -> Any:
    """Return the frame that is displayed at each position."""
    return np.floor(positions + EPSILON).astype(np.intp)


def round_up(positions: Any) -> Any:
    """Return the first frame that starts at or after each position."""
    return np.ceil(positions - EPSILON).astype(np.intp)


class Interval(NamedTuple):
    """A half-open range of seconds, or of frame positions."""

    start: float
    end: float
    in_frames: bool

    def get_point(self, share: Any) -> Any:
        """Return the point at the fraction `share` of the interval: 0 is the start, and 1 the end. Takes arrays too."""
        return self.start + share * (self.end - self.start)


class StepGrid:
    """Divides a time range into steps, and gives each step the window that the model sees. Windows are in order.

    Args:
        extent: The start and end of the video, or else of the audio, in seconds.
        timeline: The times of the frames. None if there is no video; `every` and `window` must then be in seconds.
        default_window: Applies unless the user has set `window`. With None, each window equals its step.

    Attributes:
        start: The start of the first step, in seconds.
        end: The end of the last step.
        frames: The source frames of the time range.
        count: The number of steps.
    """

    def __init__(
        self,
        choices: SamplingChoices,
        segment: Segment,
        extent: tuple[Fraction, Fraction],
        timeline: FrameTimeline | None,
        default_window: Length | None = None,
    ) -> None:
        """Divide `segment` into time steps. `extent` is the source's start and end in seconds."""
        self.media_type = "audio" if timeline is None else "video"
        self._timeline = timeline
        self._window = choices.window or default_window
        self._anchor = choices.anchor
        self._choices = choices
        self._segment = segment
        self.set_extent(*extent)

    def set_extent(self, start: Fraction, end: Fraction) -> None:
        """Compute the time steps for a source that lasts from `start` to `end` seconds."""
        choices, segment, timeline = self._choices, self._segment, self._timeline
        self.start, self.end = segment.overlap(start, end)
        self.source_end = end
        self.frames = range(0) if timeline is None else timeline.find_frames(segment)
        # `every` gives the length of a step, whereas `steps` divides the time range into equal parts.
        self._step = choices.every or Length((self.end - self.start) / (choices.steps or 1))
        is_empty = self.start == self.end or (timeline is not None and not self.frames)
        if is_empty:
            self.count = 0
        elif self._step.in_frames:
            self.start = segment.clamp_start(self.timeline.start_of(self.frames.start))
            self.count = math.ceil(len(self.frames) / self._step.amount)
        else:
            self.count = math.ceil((self.end - self.start) / self._step.amount)

    @property
    def timeline(self) -> FrameTimeline:
        assert self._timeline is not None
        return self._timeline

    @property
    def steps_per_second(self) -> Fraction:
        return self.timeline.fps / self._step.amount if self._step.in_frames else 1 / self._step.amount

    @property
    def has_own_windows(self) -> bool:
        """Whether the windows have a given length, instead of being the steps themselves."""
        return self._window is not None

    def is_settled(self, step: int) -> bool:
        """Return whether a step and its window would be the same if the source were longer."""
        length = len(self.frames) if self._step.in_frames else self.end - self.start
        return (step + 1) * self._step.amount <= length and self.locate_seconds(step)[1] <= self.end + EPSILON

    def get_start(self, step: int) -> Fraction:
        """Return the start of a step in seconds. For `step == count`, return the end of the last step."""
        if step == self.count:
            return self.end
        if self._step.in_frames:
            return max(self.start, self.timeline.start_of(self._get_first_frame(step)))
        return self.start + step * self._step.amount

    def locate_frames(self, step: int, shares: npt.ArrayLike) -> Any:
        """Return the fractional frame numbers at `shares` of a step's window, where 0 is its start and 1 its end."""
        window = self._get_window(step)
        points = window.get_point(np.asarray(shares))
        return points if window.in_frames else self.timeline.to_positions(points)

    def locate_seconds(self, step: int) -> tuple[float, float]:
        """Return the start and end of a step's window, which may reach beyond the time range."""
        if self._window is None:
            return float(self.get_start(step)), float(self.get_start(step + 1))
        start, end, in_frames = self._get_window(step)
        return (self.timeline.to_seconds(start), self.timeline.to_seconds(end)) if in_frames else (start, end)

    def clamp_frames(self, indices: Any) -> Any:
        """Clamp frame numbers to the first and last frames of the time range."""
        return np.clip(indices, self.frames[0], self.frames[-1])

    def _get_first_frame(self, step: int) -> int:
        return min(self.frames.start + step * int(self._step.amount), self.frames.stop)

    def _get_window(self, step: int) -> Interval:
        """Return the interval that the model sees for a time step, in frames or in seconds.

        The window and the step are aligned at their start, center or end, as `anchor` specifies. If no window length
        was requested, the window is the step itself.
        """
        window = self._window
        in_frames = self._step.in_frames and (window is None or window.in_frames)
        if in_frames:
            step_interval = Interval(self._get_first_frame(step), self._get_first_frame(step + 1), in_frames)
        else:
            step_interval = Interval(float(self.get_start(step)), float(self.get_start(step + 1)), in_frames)
        if window is None:
            return step_interval
        anchor_fraction = ANCHOR_SHARES[self._anchor]  # 0 for start, 1/2 for center, 1 for end
        anchor = step_interval.get_point(anchor_fraction)
        if window.in_frames and not in_frames:
            # At the start of the time range, an earlier frame may still be on screen. Do not anchor at that frame.
            anchor = max(self.timeline.to_positions(anchor), self.frames.start)
        start = float(anchor - anchor_fraction * window.amount)
        if window.in_frames and self._anchor == "center":
            # Round to a whole frame, with ties going down. A window of 16 frames around frame k is k − 8 … k + 7.
            start = float(round_up(start - 0.5))
        return Interval(start, start + window.amount, window.in_frames)
