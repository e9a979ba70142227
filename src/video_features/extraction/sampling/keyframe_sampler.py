"""Selects keyframes, skipping those that are too close and adding frames where they are too far apart.

Between distant keyframes, frames are added at intervals of the maximum gap. If the last added frame would be too close
to the next keyframe, it is moved back by half an interval. For a minimum gap of 2 frames and a maximum of 6:

    frames      K K . . K . . . . . . . . . K . . . . . . K . .      K: keyframe
    selected    x       x           x       x     x       x
"""

from bisect import bisect_left
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from fractions import Fraction
from functools import cache, cached_property

from ..._utils.log_once import log_once
from ...errors import MediaError
from ...media import Frame
from ...media.seeking.keyframe_times import estimate_keyframe_times, get_keyframe_times, report_full_decode
from ...media.source import KeyframePredicate
from ...media.timeline.frame_ranges import ROUNDING_SECONDS
from ...media.timeline.frame_rates import as_fraction
from ...media.timeline.timestamps import FrameTimes
from ...media.video.video_track import VideoFileTrack
from ...settings import VisualSettings
from ...settings.visual_settings import get_keyframe_gaps
from ..chunks import Chunk, iter_packed, unpack_frames
from .base import MAX_PLANNED_FRAMES, Sampler, plan_frames
from .visual_sampler import FrameSource, VisualSampler


@dataclass
class _Plan:
    """The time steps that a sampler will yield, in seconds, or the error that it will raise."""

    starts: list[Fraction] = field(default_factory=list)
    ends: list[Fraction] = field(default_factory=list)
    error: MediaError | None = None

    def steps_from(self, seconds: Fraction, end_seconds: Fraction) -> range:
        """Return the indices of the steps that start in a time range."""
        return range(bisect_left(self.starts, seconds), bisect_left(self.starts, end_seconds))


class KeyframeSampler(VisualSampler):
    """Selects the first frame of the segment, and from there on keyframes (see `KeyframeSelector`).

    If the file has a packet index, the frames are chosen in advance from its timestamps, so that the decoder can skip
    all other frames. Otherwise, the same rule is applied to the frames as they are decoded.
    """

    def __init__(self, settings: VisualSettings, frames: FrameSource) -> None:
        super().__init__(settings, frames)
        gaps = get_keyframe_gaps(settings)
        assert gaps is not None
        self.has_uneven_steps = True
        self._settings = settings
        self._selector = KeyframeSelector(*map(as_fraction, gaps))

    @property
    def is_sparse(self) -> bool:
        return True

    def may_select(self, seconds: Fraction, end_seconds: Fraction) -> bool:
        return self._plan is None or bool(self._plan.steps_from(seconds, end_seconds))

    def expected_count(self) -> int:
        plan = self._plan or self._make_plan(estimate_keyframe_times(self.track, self._read_frame_times))
        if plan.error is not None:
            raise plan.error
        return len(plan.starts)

    @property
    def is_count_exact(self) -> bool:
        is_known = self._plan is not None or not isinstance(self.track, VideoFileTrack)
        return is_known and self.change_filter is None

    @cached_property
    def _plan(self) -> _Plan | None:
        times = get_keyframe_times(self.track)
        return None if times is None else self._make_plan(times)

    @cached_property
    def _followed_plan(self) -> _Plan | None:
        """The precomputed selection, or None if every frame is decoded anyway, so that planning would save nothing."""
        if not isinstance(self.track, VideoFileTrack):
            return None
        if self.track.skips_frames:
            return self._plan
        report_full_decode(self.track)
        return None

    def _make_plan(self, times: FrameTimes) -> _Plan:
        """Predict the time steps by running a second sampler on the timestamps, without decoding."""
        planner = KeyframeSampler(self._settings, FrameSource(self.track, self.segment))
        plan = _Plan()
        try:
            for frames in planner._select_from_times(times):
                plan.starts += map(frames.times.get_start, range(len(frames)))
                plan.ends += map(frames.times.get_end, range(len(frames)))
        # Raise the error later. The decoder calls this method, and an error here would fail all features that share it.
        except MediaError as error:
            return _Plan(error=error)
        self._gaps_found = planner._gaps_found
        return plan

    def _select_from_times(self, times: FrameTimes) -> Iterator[Chunk[Frame]]:
        """Select frames from their timestamps alone, without decoding."""
        start, end = self.segment.start, self.segment.end
        # Begin two frames early, because the segment's start may be rounded to an earlier frame.
        first = max(0, bisect_left(times.starts, start) - 2) if start else 0
        stop = len(times.starts) if end is None else bisect_left(times.starts, end, min(first + 1, len(times.starts)))
        for index in range(first, stop, MAX_PLANNED_FRAMES):
            yield from self._select_next(plan_frames(times, index, min(stop, index + MAX_PLANNED_FRAMES)))
        yield from self._select_last()

    def _select(self, frames: Chunk[Frame]) -> Iterator[Chunk[Frame]]:
        plan = self._followed_plan
        if plan is None:
            return self._select_next(frames)
        if plan.error is not None:
            raise plan.error
        return iter_packed(
            frame.retimed(plan.starts[step], plan.ends[step])
            for frame in frames.items
            for step in plan.steps_from(frame.seconds, frame.end_seconds)
        )

    def _select_remaining(self) -> Iterator[Chunk[Frame]]:
        return self._select_last() if self._followed_plan is None else iter(())

    def _select_next(self, frames: Chunk[Frame]) -> Iterator[Chunk[Frame]]:
        """Pass the frames that lie in the segment to the selector, and yield the selected frames."""
        for run in self._split_at_gaps(frames):
            inside = self._take_inside(run.frames)
            if not inside:
                continue
            self._last = None
            selected: list[Frame] = []
            for frame in unpack_frames(inside):
                selected += self._selector.push(frame)
            if run.gap_end is not None:  # start over after the gap
                selected += self._selector.finish()
            yield from iter_packed(selected)

    def _select_last(self) -> Iterator[Chunk[Frame]]:
        yield from iter_packed(self._selector.finish())
        # If no frame starts within the segment, this yields the frame that is on screen during the segment.
        yield from super()._select_remaining()


def build_keyframe_filter(samplers: Iterable[Sampler]) -> KeyframePredicate | None:
    """Return a filter of the frames that the samplers will select, or None unless all of them select keyframes."""
    frame_samplers = [sampler for sampler in samplers if isinstance(sampler, VisualSampler)]
    keyframe_samplers = [sampler for sampler in frame_samplers if isinstance(sampler, KeyframeSampler)]
    if not keyframe_samplers:
        return None
    if len(keyframe_samplers) < len(frame_samplers):
        log_once("keyframes: other frames are decoded too, as another feature of this run needs them")
        return None

    # Each segment of the video has its own sampler, so merge their planned frames into one sorted list.
    @cache
    def get_starts() -> list[Fraction] | None:
        starts = []
        for plan in [sampler._plan for sampler in keyframe_samplers]:
            if plan is None:
                return None
            starts += plan.starts
        return sorted(starts)

    def wants(seconds: Fraction, end_seconds: Fraction) -> bool:
        """Return whether a planned frame starts in this time range. Without a plan, every frame is wanted."""
        starts = get_starts()
        return starts is None or bisect_left(starts, seconds) < bisect_left(starts, end_seconds)

    return KeyframePredicate(wants)


class KeyframeSelector:
    """Selects the first frame, then keyframes that are at least `min_gap` seconds apart, and fills long gaps.

    Each selected frame is extended to the start of the next selected frame, and is yielded once that time is known.
    Selected frames are at most `max_gap` seconds apart, unless a single frame is displayed for longer.
    """

    def __init__(self, min_gap: Fraction, max_gap: Fraction) -> None:
        self._min_gap = min_gap - ROUNDING_SECONDS
        self._max_gap = max_gap + ROUNDING_SECONDS
        self._selected: Frame | None = None  # the latest selected frame
        # Candidates for filling a gap: the frames displayed `max_gap` / 2 and `max_gap` after the selected frame.
        self._halfway: Frame | None = None
        self._overdue: Frame | None = None
        self._end = Fraction(0)  # the end time of the latest frame

    def push(self, frame: Frame) -> Iterator[Frame]:
        self._end = frame.end_seconds
        # If the gap is already too long, the halfway frame will be selected, so measure the distance from there.
        previous = self._halfway if self._overdue else self._selected
        if previous is None or (frame.is_keyframe and frame.seconds - previous.seconds >= self._min_gap):
            yield from self._fill_gap()
            yield from self._select(frame)
        filler = self._update_candidates(frame)
        while filler is not None:
            yield from self._select(filler)
            filler = self._update_candidates(frame)

    def finish(self) -> Iterator[Frame]:
        """Yield the remaining frames, and reset the selector, so that the next pushed frame is always selected."""
        yield from self._fill_gap()
        last = self._selected
        self._selected = self._halfway = None
        if last is not None:
            yield last.retimed(last.seconds, self._end)

    def _update_candidates(self, frame: Frame) -> Frame | None:
        """Update the two candidates for filling a long gap between keyframes, and return a frame to select, if any.

        `_halfway` is displayed `max_gap` / 2 after the last selected frame, and `_overdue` a full `max_gap` after it.
        `_overdue` is returned once selecting `_halfway` instead would still leave a gap of more than `max_gap`.
        """
        if self._selected is None or frame is self._selected:
            return None
        start = frame.seconds - self._selected.seconds  # both times count from the selected frame
        end = frame.end_seconds - self._selected.seconds
        if self._overdue is None and end > self._max_gap:
            self._overdue = frame
        if self._halfway is None:
            is_past_halfway = 2 * end > self._max_gap and start >= self._min_gap
            if is_past_halfway or self._overdue is not None:
                self._halfway = frame
        if self._halfway is None or frame.end_seconds - self._halfway.seconds <= self._max_gap:
            return None
        return self._overdue

    def _fill_gap(self) -> Iterator[Frame]:
        """Select the halfway frame if the gap since the last selected frame has become too long."""
        if self._overdue is not None and self._halfway is not None:
            yield from self._select(self._halfway)

    def _select(self, frame: Frame) -> Iterator[Frame]:
        """Select a frame, and yield the previously selected frame, extended to the start of the new frame."""
        previous = self._selected
        self._selected = frame
        self._halfway = self._overdue = None
        if previous is not None:
            yield previous.retimed(previous.seconds, frame.seconds)
