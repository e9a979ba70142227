"""Selects the frames of a video: all of them, at a constant rate, or a fixed number."""

import sys
from collections.abc import Iterator, Sequence
from fractions import Fraction
from functools import cached_property

import numpy as np

from ...errors import MediaError
from ...media import Frame
from ...media.timeline.frame_ranges import FrameRange
from ...media.timeline.frame_rates import ConstantRate, DisplayedRate, rate_for_total
from ...media.timeline.segments import Segment
from ...media.timeline.tick_ranges import TickArray, TickRanges
from ...media.timeline.timestamps import FrameTimes
from ...settings import VisualSettings
from ..chunks import Chunk, create_chunk
from .timeline import get_first_frame_seconds, get_timestamp_rounding
from .visual_sampler import SPARSE_RATIO, FrameRun, FrameSource, VisualSampler, get_track_end

MAX_CHUNK_TICKS = 1024  # a frame that is displayed for an hour has very many ticks


class FrameSampler(VisualSampler):
    """Selects every frame, or one frame for each tick: an evenly spaced sampling time (see `ConstantRate`).

    Only frames inside the segment are selected (see `FrameRange`). A segment that has frames yields at least one frame,
    and so does a still image. A tick normally selects the frame in the middle of its sampling interval. If that frame
    lies outside the segment, the tick gets the nearest frame inside:

        frames      A B [C D E F G] H I J
        ticks        ^           ^
        selected                 G            in the full video, this tick selects I

    Args:
        keeps_short_video: If the whole video is shorter than half a sampling interval, and so would yield no frame,
            select its last frame.
    """

    def __init__(
        self,
        settings: VisualSettings,
        frames: FrameSource,
        *,
        limit: int = sys.maxsize,
        keeps_short_video: bool = False,
    ) -> None:
        super().__init__(settings, frames, limit=limit)
        self._total = self.choices.total  # the requested number of frames (extraction_total), or None
        self._early_ticks = range(0)  # sampling times (ticks) in the segment that wait for its first frame
        self._has_all_ticks = False  # whether decoding has reached the segment's last tick
        self._keeps_short_video = keeps_short_video and self._is_full_video and self._requested_fps is not None
        # Yielded if the video is too short for any tick: the latest frame, extended back to the video's start.
        self._fallback: Chunk[Frame] | None = None
        self._first_frame_seconds: Fraction | None = None  # where the ticks of sampling=first begin
        if self._requested_fps is not None and self.choices.sampling == "first":
            self._first_frame_seconds = get_first_frame_seconds(self.track)

    @property
    def fps(self) -> Fraction:  # type: ignore[override]
        return self.track.fps if self._rate is None else self._rate.fps

    @property
    def has_rate(self) -> bool:
        return self._requested_fps is not None or self._total is not None

    @property
    def is_sparse(self) -> bool:
        return self._rate is not None and self._rate.fps * SPARSE_RATIO <= self.track.fps

    @cached_property
    def _rate(self) -> ConstantRate | None:
        """The sampling grid, or None if every frame is selected. With extraction_total, this scans the file."""
        if self._requested_fps is None:
            return None if self._total is None else self._spread_evenly(self._total)
        origin = self.segment.start if self._has_own_grid else Fraction(0)
        if self._first_frame_seconds is None:
            return ConstantRate(self._requested_fps, origin)
        origin = max(origin, self._first_frame_seconds)
        return DisplayedRate(self._requested_fps, origin, get_timestamp_rounding(self.track))

    @cached_property
    def _ticks(self) -> range:
        """The ticks of the grid that lie in the segment."""
        assert self._rate is not None
        return self.frame_range.select_ticks(self._rate)

    def set_segment(self, segment: Segment) -> None:
        """Move the segment's end, before its last frame is pushed. This is not supported with extraction_total."""
        self.segment, self.frame_range = segment, FrameRange(segment, self.track.fps)
        vars(self).pop("_ticks", None)  # clears the cached property

    def release(self) -> None:
        super().release()
        self._fallback = None

    def _spread_evenly(self, total: int) -> ConstantRate:
        """Return sampling times that spread `total` frames evenly over the time in which the video has frames."""
        track = self.track
        count = track.frame_count()
        times = self._try_frame_times()
        if times is not None:
            # The time ranges within the segment that have frames. Timestamp gaps split them.
            within = [self.segment.overlap(*covered) for covered in self._covered_ranges(times)]
            seconds = sum((end - start for start, end in within), Fraction(0))
            # Use the real timestamps if they have gaps or contradict the header.
            if seconds and (len(within) > 1 or not times.matches_header(count, track.fps, total)):
                return ConstantRate(total / seconds, next(start for start, end in within if start < end))
        # If the header says that the segment has no frames, assume full coverage: the header may be wrong.
        coverage = self._get_coverage(count) or 1  # the fraction of the track that lies in the segment
        return ConstantRate(rate_for_total(total, track.fps, count * coverage), self.segment.start)

    def _try_frame_times(self) -> FrameTimes | None:
        try:
            return None if self._read_frame_times is None else self._read_frame_times()
        except MediaError:  # decoding hits the same error, and reports it
            return None

    def _covered_ranges(self, times: FrameTimes) -> list[tuple[Fraction, Fraction]]:
        """Return the (start, end) of each time range that has frames: several if timestamp gaps are skipped."""
        gap_finder = self._new_gap_finder()
        if gap_finder is None or self._gaps == "hold":
            return [(times.starts[0], times.end)]
        return times.continuous_ranges(gap_finder)

    def may_select(self, seconds: Fraction, end_seconds: Fraction) -> bool:
        if self._rate is None:
            return True
        has_tick = self._has_ticks(seconds, end_seconds)
        return has_tick or any(seconds <= start < end_seconds for start in self._edge_frames)

    def _has_ticks(self, seconds: Fraction, end_seconds: Fraction) -> bool:
        assert self._rate is not None
        return bool(_intersect_ticks(self._rate.all_ticks(seconds, end_seconds), self._ticks))

    @cached_property
    def _edge_frames(self) -> list[Fraction]:
        """The start times of the frames that may be selected without a tick, and so must not be skipped.

        These are the first and last frames of a segment, or the last frame of a video that is too short for any tick.
        """
        times = self._try_frame_times() if self._keeps_short_video or not self._is_full_video else None
        if times is None:
            return []
        if self._is_full_video:
            return [] if self._has_ticks(times.starts[0], times.end) else [times.starts[-1]]
        inside = self.frame_range.indices(len(times.starts), times.start_of)
        return [times.starts[inside[0]], times.starts[inside[-1]]] if inside else []

    def _find_earliest_end(self) -> Fraction | None:
        if self._rate is None or self.segment.end is None:
            return self.segment.end
        return self._rate.find_earliest_end(self._ticks.stop)

    def _has_all_frames(self) -> bool:
        is_over = super()._has_all_frames()
        if self._rate is None:
            return is_over
        return self._has_all_ticks and (is_over or self.num_selected > 0)

    @property
    def _max_selected(self) -> int:
        return self._limit if self._total is None else min(self._limit, self._total)

    def _select(self, frames: Chunk[Frame]) -> Iterator[Chunk[Frame]]:
        rate = self._rate
        if rate is None:
            yield from super()._select(frames)
            return
        for run in self._split_at_gaps(frames):
            yield from self._select_at_ticks(run.frames, rate)
            self._skip_gap(run, rate)

    def _select_at_ticks(self, frames: Chunk[Frame], rate: ConstantRate) -> Iterator[Chunk[Frame]]:
        """Yield each frame once for each sampling time (tick) in the segment that selects it.

        A frame outside the segment passes its ticks to the nearest frame inside.
        """
        inside = self._locate(frames)
        firsts, stops = rate.take_ticks(frames.times)
        self._has_all_ticks = stops[-1] >= self._ticks.stop
        firsts, stops = self._clip_ticks(firsts), self._clip_ticks(stops)
        with_ticks = np.flatnonzero(firsts < stops).tolist()
        if with_ticks:
            self._fallback = None
        elif self._keeps_short_video and not self.num_selected:
            self._keep_fallback(frames)
        if not with_ticks and not self._early_ticks:  # true for most chunks at a low rate
            return
        before = [row for row in with_ticks if row < inside.start]
        if before and self._fills_early_ticks:  # the segment's first frame will fill these ticks
            self._early_ticks = range(firsts[before[-1]], stops[before[-1]])
        if inside:
            rows = slice(inside.start, inside.stop)
            yield from self._repeat_at_ticks(frames.items[rows], firsts[rows], stops[rows])
        num_after = len(frames) - inside.stop
        if num_after and self._last is not None:
            rows = slice(inside.stop, None)
            yield from self._repeat_at_ticks([*self._last.items] * num_after, firsts[rows], stops[rows])

    def _clip_ticks(self, ticks: TickArray) -> TickArray:
        return np.minimum(np.maximum(ticks, self._ticks.start), self._ticks.stop)

    def _keep_fallback(self, frames: Chunk[Frame]) -> None:
        """Keep the last frame, in case the video ends before its first tick."""
        video_start = (self._fallback or frames).times.get_start(0)
        last = frames[-1:]
        self._fallback = last.with_times(last.times.with_start(0, video_start))

    def _skip_gap(self, run: FrameRun, rate: ConstantRate) -> None:
        """With extraction_total, no tick may be lost in a timestamp gap, so shift the later ticks past the gap."""
        if run.gap_end is None or self._total is None:
            return
        gap_start = run.frames.times.get_end(-1)
        if rate.origin < gap_start:
            rate.origin += run.gap_end - gap_start
            del self._ticks  # recomputed from the new origin

    @property
    def _fills_early_ticks(self) -> bool:
        """Whether the segment's first frame also fills the ticks that fall on a frame before the segment.

        A segment that is sampled as a separate file normally drops such ticks. But extraction_total needs them to reach
        its count, and sampling=first needs them to start with the first frame.
        """
        return not self._has_own_grid or self._total is not None or isinstance(self._rate, DisplayedRate)

    def _select_remaining(self) -> Iterator[Chunk[Frame]]:
        """At the end of the input, yield the last frame for each sampling time (tick) that still has no frame.

        The last frame is also yielded once if nothing was selected.
        """
        fallback = self._fallback  # the frame to use if the video is too short for any tick
        if fallback is not None and not self._has_ticks(fallback.times.get_start(0), fallback.times.get_end(0)):
            yield fallback
        last, rate = self._last, self._rate
        if last is not None and rate is not None:
            firsts = stops = np.zeros(1, object)
            # Also fill a tick that lies within the last frame but would normally select the frame after it.
            if self._has_own_grid:  # the segment is sampled as if it were a separate file
                end = last.times.get_end(0)
                next_tick_seconds = rate.tick_time(rate.first_tick_from(end))
                firsts, stops = rate.take_ticks(TickRanges.from_ticks([end], [next_tick_seconds]))
            yield from self._repeat_at_ticks(last.items, self._clip_ticks(firsts), self._clip_ticks(stops))
        yield from super()._select_remaining()

    def _repeat_at_ticks(self, frames: Sequence[Frame], firsts: TickArray, stops: TickArray) -> Iterator[Chunk[Frame]]:
        """Yield each frame once for each of its ticks `first:stop`. The first frame also fills any early ticks."""
        assert self._rate is not None
        early, self._early_ticks = self._early_ticks, range(0)
        if early:
            frames = [frames[0], *frames]
            firsts, stops = np.insert(firsts, 0, early.start), np.insert(stops, 0, early.stop)
        num_until = (stops - firsts).astype(np.int64).cumsum()  # the outputs up to and including each frame
        for offset in range(0, num_until[-1], MAX_CHUNK_TICKS):
            outputs = np.arange(offset, min(offset + MAX_CHUNK_TICKS, num_until[-1]))
            rows = num_until.searchsorted(outputs, "right")
            ticks = stops[rows] - (num_until[rows] - outputs)
            yield create_chunk([frames[row] for row in rows.tolist()], self._rate.get_intervals(ticks))

    def _expected_without_limit(self) -> int:
        """Predict the number of selected frames from the track's header.

        One frame is selected for each sampling time (tick) that lies in both the segment and the track.
        """
        if self._total is not None:  # extraction_total gives the number without a scan of the file
            return self._total if self._get_coverage() else 0
        track, rate = self.track, self._rate
        if rate is None:  # every frame is selected
            return super()._expected_without_limit()
        num_frames = track.frame_count() if self._has_own_grid else None
        start, end = track.start_seconds, get_track_end(track, num_frames)
        coverage = self.segment.coverage(start, end)  # the fraction of the track that lies in the segment
        if self._first_frame_seconds is not None:  # sampling=first
            start = self._first_frame_seconds
        elif num_frames is not None:
            # The segment is sampled as a separate file: count from its first frame, up to the last tick before the end.
            frames_in_segment = self._find_declared_frames(num_frames)
            start += frames_in_segment.start / track.fps if frames_in_segment else 0
            end = rate.tick_time(rate.first_tick_from(end))
        expected = len(_intersect_ticks(rate.all_ticks(start, end), self._ticks))
        selects_at_least_one = self._keeps_short_video or not self._is_full_video
        return max(expected, 1) if coverage and selects_at_least_one else expected

    @property
    def _is_count_declared(self) -> bool:
        if self._requested_fps is not None:
            return self.track.has_constant_rate
        return self._total is not None or super()._is_count_declared


def _intersect_ticks(ticks: range, other: range) -> range:
    return range(max(ticks.start, other.start), min(ticks.stop, other.stop))
