"""Selects the frames of a video: all of them, at a constant rate, or a fixed number."""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterator, Sequence
from fractions import Fraction
from functools import cached_property
from itertools import chain, islice

from ...errors import MediaError, pluralize
from ...media import Frame, FramePredicate, FrameTrack
from ...media.timeline.frame_ranges import FrameRange, RangePosition
from ...media.timeline.frame_rates import ConstantRate, DisplayedRate, as_fraction, rate_for_total
from ...media.timeline.segments import Segment, format_seconds
from ...media.timestamps import FrameTimes, GapFinder, TimestampFaults
from ...messages import AnyHint, Hint, to_message
from ...settings import ClipSettings, VisualSettings
from ...settings.sampling_choices import SamplingChoices
from ...settings.shared import get_shared
from ...settings.visual_settings import has_clip_total
from ..preprocessing.image_transform import pad_to_square
from .base import Sampler
from .change_filter import ChangeFilter
from .timeline import get_first_frame_seconds, get_timestamp_rounding

SPARSE_RATIO = 2  # with at least this many source frames per selected frame, the others are not decoded
HOLD_HINT = Hint("{gaps} repeats the frame before it", gaps="hold")


class FrameSampler(Sampler):
    """Selects frames at the ticks of a sampling grid (see `ConstantRate`), or every frame. An image yields itself.

    Only frames that belong to the segment are selected (see `FrameRange`), and at least one if there is any. A tick in
    the segment that would select a frame outside it gets the nearest frame inside:

        frames      A B [C D E F G] H I J
        ticks        ^           ^
        selected                 G            not I, as in the full video

    With `min_change`, the selected frames then pass through a `ChangeFilter`. All counts are those before it.

    Args:
        read_frame_times: Returns the presentation times, and may scan the file. Without it, the header is trusted.
        has_own_grid: Sample the segment as if it were a separate file, instead of on the grid of the full video.
        limit: The maximum number of frames.
    """

    track: FrameTrack

    def __init__(
        self,
        settings: VisualSettings,
        track: FrameTrack,
        segment: Segment | None = None,
        read_frame_times: Callable[[], FrameTimes] | None = None,
        has_own_grid: bool = False,
        limit: int = sys.maxsize,
    ) -> None:
        super().__init__(segment)
        self.track = track
        self.frame_range = FrameRange(self.segment, track.fps)
        self._is_full_video = segment is None
        self._last: Frame | None = None  # the latest frame that is on screen during the segment
        self._early_ticks = range(0)  # ticks in the segment that wait for its first frame
        self._has_all_ticks = False
        self.can_pad_windows = isinstance(settings, ClipSettings)
        self._total = get_shared(settings, "extraction_total")
        self.can_spread_clip = has_clip_total(settings) and self._total is None
        self.choices = SamplingChoices.from_settings(settings)
        rate = None if self.choices.frame_step else settings.extraction_fps
        self._requested_fps = None if rate is None or track.is_picture else as_fraction(rate)
        self._first_frame_seconds: Fraction | None = None  # where the ticks of sampling=first begin
        if self._requested_fps is not None and self.choices.sampling == "first":
            self._first_frame_seconds = get_first_frame_seconds(track)
        self._read_frame_times = read_frame_times
        self._has_own_grid = has_own_grid
        self._limit = limit
        self._pads_to_square = get_shared(settings, "pad_to_square")
        self._gaps = settings.gaps
        self._gap_finder = self._new_gap_finder()
        self._gaps_found = TimestampFaults("gap")
        min_change = get_shared(settings, "min_change")
        self.change_filter = None if min_change is None else ChangeFilter(min_change)
        self.has_uneven_steps = min_change is not None

    @property
    def fps(self) -> Fraction:  # type: ignore[override]
        return self.track.fps if self._rate is None else self._rate.fps

    @property
    def rate_hint(self) -> AnyHint:  # type: ignore[override]
        if self._total is not None:
            return Hint("a higher {extraction_total} selects more frames")
        if self._gaps_found.count and self._gaps == "skip":
            skipped = format_seconds(self._gaps_found.total)
            return Hint("{} in timestamp gaps are skipped; {gaps} repeats the frame before a gap", skipped, gaps="hold")
        if self._requested_fps in (None, self.track.fps):
            return ""
        return Hint("a higher {extraction_fps} selects more frames")

    @property
    def has_rate(self) -> bool:
        """False if every frame is selected."""
        return self._requested_fps is not None or self._total is not None

    @property
    def is_sparse(self) -> bool:
        """Whether so few frames are selected that skipping the others in the decoder may be faster."""
        return self._rate is not None and self._rate.fps * SPARSE_RATIO <= self.track.fps

    @cached_property
    def _rate(self) -> ConstantRate | None:
        """The sampling grid, or None if every frame is selected. With extraction_total, this scans the file."""
        return self._create_rate()

    def _create_rate(self) -> ConstantRate | None:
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
        """Move the segment's end, before its last frame is pushed. Not with extraction_total, which needs the end."""
        self.segment, self.frame_range = segment, FrameRange(segment, self.track.fps)
        vars(self).pop("_ticks", None)

    def _spread_evenly(self, total: int) -> ConstantRate:
        """Return the grid that spreads `total` frames evenly over the time in which the video has frames."""
        track = self.track
        count = track.frame_count()
        times = self._try_frame_times()
        if times is not None:
            within = [self.segment.overlap(*covered) for covered in self._covered_ranges(times)]
            seconds = sum((end - start for start, end in within), Fraction(0))
            if seconds and (len(within) > 1 or not times.matches_header(count, track.fps, total)):
                return ConstantRate(total / seconds, next(start for start, end in within if start < end))
        # If the header puts no frames in the segment (coverage 0), decode anyway: it may be wrong.
        coverage = self.segment.coverage(track.start_seconds, _get_track_end(track, count)) or 1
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

    def _new_gap_finder(self) -> GapFinder | None:
        """Return None if the track cannot have gaps. Only some kinds of track provide `has_gap`."""
        has_gap = getattr(self.track, "has_gap", None)
        return None if has_gap is None else GapFinder(self.track.fps, has_gap)

    def may_select(self, seconds: Fraction, end_seconds: Fraction) -> bool:
        """Whether any frame displayed in this time range may be selected. If not, the decoder can skip them all."""
        if self._rate is None:
            return True
        has_tick = bool(_intersect_ticks(self._rate.all_ticks(seconds, end_seconds), self._ticks))
        return has_tick or any(seconds <= start < end_seconds for start in self._edge_frames)

    @cached_property
    def _edge_frames(self) -> list[Fraction]:
        """The start times of the segment's first and last frames, which may replace frames outside it."""
        times = None if self._is_full_video else self._try_frame_times()
        if times is None:
            return []
        inside = self.frame_range.indices(len(times.starts), times.start_of)
        return [times.starts[inside[0]], times.starts[inside[-1]]] if inside else []

    def push(self, sample: Frame) -> Iterator[Frame]:
        """Yield the frame once per tick that selects it, with the tick's time; without a grid, once."""
        yield from self._filter(self._select(sample))
        is_over = self.segment.ends_by(sample.end_seconds)
        if self._rate is None:
            self.is_done = is_over
        else:
            self.is_done = self._has_all_ticks and (is_over or self.num_selected > 0)
        if self.is_done:
            yield from self._filter(self._select_remaining())
        self.is_done |= self.num_selected == self._limit

    def finish(self) -> Iterator[Frame]:
        yield from self._filter(self._select_remaining())
        if self.change_filter is not None:
            yield from self.change_filter.finish()

    def _filter(self, frames: Iterator[Frame]) -> Iterator[Frame]:
        frames = self._apply_limit(frames)
        if self._pads_to_square:
            frames = map(pad_to_square, frames)
        return frames if self.change_filter is None else self.change_filter.push(frames)

    def _apply_limit(self, frames: Iterator[Frame]) -> Iterator[Frame]:
        """Count the frames in `num_selected`, and stop at the limit or at `extraction_total`."""
        for frame in islice(frames, self._limit - self.num_selected):
            if self.num_selected == self._total:
                return
            self.num_selected += 1
            yield frame

    def _select(self, sample: Frame) -> Iterator[Frame]:
        """Yield a frame for each tick of the segment that falls on this one; without a grid, itself if it is inside."""
        end = self._effective_end(sample)
        position = self._locate(sample, end)
        rate = self._rate
        if rate is None:
            if position == RangePosition.INSIDE:
                start = self.frame_range.effective_start(sample.seconds, end)
                yield sample if start == sample.seconds else sample.retimed(start, sample.end_seconds)
            return
        filled = rate.take_ticks(sample.seconds, end)
        ticks = _intersect_ticks(filled, self._ticks)
        self._has_all_ticks = filled.stop >= self._ticks.stop
        grid = ConstantRate(rate.fps, rate.origin)  # a copy, because a gap moves the origin for the later frames
        if rate.origin < end < sample.end_seconds and self._total is not None:  # the gap gets no frames
            rate.origin += sample.end_seconds - end
            del self._ticks
        if position == RangePosition.BEFORE:
            # On its own grid, a segment is like a file whose first frame is late. A total must still be reached,
            # and sampling=first starts with that frame.
            if ticks and (self._total is not None or not self._has_own_grid or isinstance(rate, DisplayedRate)):
                self._early_ticks = ticks
        elif position == RangePosition.INSIDE:
            yield from self._repeat_at_ticks(sample, ticks, grid)
        elif self._last is not None:
            yield from self._repeat_at_ticks(self._last, ticks, grid)

    def _locate(self, sample: Frame, end: Fraction) -> RangePosition:
        """Return the position of a frame that ends at `end`, and remember the frame if the segment displays it."""
        position = self.frame_range.position(sample.seconds, end)
        start = self.frame_range.effective_start(sample.seconds, end)
        is_on_screen = position == RangePosition.INSIDE or (position == RangePosition.BEFORE and start < end)
        if is_on_screen and not self._is_full_video:
            self._last = sample.retimed(start, end)
        return position

    def _select_remaining(self) -> Iterator[Frame]:
        """Yield the last frame for the remaining ticks, or once if the segment has no tick."""
        last = self._last
        if last is None:
            return
        rate = self._rate
        if rate is not None:
            ticks = range(0)
            if self._has_own_grid:  # every tick before the end of the frame, also one that rounds to a later frame
                next_tick_seconds = rate.tick_time(rate.first_tick_from(last.end_seconds))
                ticks = rate.take_ticks(last.end_seconds, next_tick_seconds)
            yield from self._repeat_at_ticks(last, _intersect_ticks(ticks, self._ticks), rate)
        if not self.num_selected:
            yield last

    def _repeat_at_ticks(self, frame: Frame, ticks: range, grid: ConstantRate) -> Iterator[Frame]:
        """Yield a frame for these and any early ticks. Lazy, as one frame may be displayed for an hour."""
        early = self._early_ticks
        self._early_ticks = range(0)
        return (frame.retimed(grid.tick_time(tick), grid.tick_time(tick + 1)) for tick in chain(early, ticks))

    def expected_count(self) -> int:
        return min(self._expected_without_limit(), self._limit)

    def _expected_without_limit(self) -> int:
        """Return how many frames the header implies will be selected."""
        track = self.track
        if self._total is not None:  # needs no scan of the file
            return self._total if self.segment.coverage(track.start_seconds, _get_track_end(track)) else 0
        rate = self._rate
        count = track.frame_count() if rate is None or self._has_own_grid else None
        start, end = track.start_seconds, _get_track_end(track, count)
        coverage = self.segment.coverage(start, end)  # the fraction of the track that lies in the segment
        inside = None  # the indices of the segment's frames, if they can be computed
        if count is not None and track.has_constant_rate:
            inside = self.frame_range.indices(count, lambda k: track.start_seconds + k / track.fps)
        if rate is None:
            expected = round(track.frame_count() * coverage) if inside is None else len(inside)
        else:
            if self._has_own_grid and not isinstance(rate, DisplayedRate):
                start += inside.start / track.fps if inside else 0
                end = rate.tick_time(rate.first_tick_from(end))
            if self._first_frame_seconds is not None:
                start = self._first_frame_seconds
            expected = len(_intersect_ticks(rate.all_ticks(start, end), self._ticks))
        return max(expected, 1) if coverage and not self._is_full_video else expected

    @property
    def is_count_exact(self) -> bool:
        if self.change_filter is not None:
            return False
        takes_all = self._requested_fps is None and self.segment == Segment()
        return self.track.is_length_stated and (takes_all or self._total is not None or self.track.has_constant_rate)

    def describe(self, count: int) -> str:
        frames = pluralize(count, "frame")
        return frames if self.fps == self.track.fps else f"{frames} at {float(self.fps):g} fps"

    def warnings(self) -> Iterator[str]:
        if not self._gaps_found.count:
            return
        if self._rate is None:
            yield self._gaps_found.describe("video", "extraction continues after it")
        elif self._gaps == "hold":
            yield self._gaps_found.describe("video", "the frame before it is repeated")
        else:
            yield to_message(self._gaps_found.describe("video", "it gets no embeddings"), hints=[HOLD_HINT])

    def _effective_end(self, frame: Frame) -> Fraction:
        """Return the time until which a frame is repeated. Raises MediaError if a gap follows and gaps=fail."""
        if self._gap_finder is None:
            return frame.end_seconds
        end = self._gap_finder.frame_end(frame.seconds, frame.end_seconds)
        if end == frame.end_seconds:
            return end
        if self._gaps == "fail":
            before, after = format_seconds(frame.seconds), format_seconds(frame.end_seconds)
            raise MediaError(
                f"the video timestamps jump from {before} to {after}",
                hints=[Hint("{gaps} computes no embeddings for such a gap", gaps="skip"), HOLD_HINT],
            )
        self._gaps_found.add(frame.seconds, frame.end_seconds - frame.seconds)
        return frame.end_seconds if self._gaps == "hold" else end


def build_frame_filter(samplers: Sequence[Sampler]) -> FramePredicate | None:
    """Return a filter of the frames that any sampler may select, or None if every frame has to be decoded."""
    frame_samplers: list[FrameSampler] = [sampler for sampler in samplers if isinstance(sampler, FrameSampler)]
    try:
        if not frame_samplers or not all(sampler.is_sparse for sampler in frame_samplers):
            return None
    except MediaError:  # the frames cannot be counted; decoding then fails too, for this feature only
        return None
    return lambda seconds, end_seconds: any(sampler.may_select(seconds, end_seconds) for sampler in frame_samplers)


def _intersect_ticks(ticks: range, other: range) -> range:
    return range(max(ticks.start, other.start), min(ticks.stop, other.stop))


def _get_track_end(track: FrameTrack, count: int | None = None) -> Fraction:
    """Return the end of a track in seconds. Pass the frame `count` if it is known, as counting may be slow."""
    if track.end_seconds is not None:
        return track.end_seconds
    return track.start_seconds + (track.frame_count() if count is None else count) / track.fps
