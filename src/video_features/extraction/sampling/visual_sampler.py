"""The base class of frame samplers. It handles time ranges, timestamp gaps, `box` and `min_change`."""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from fractions import Fraction
from itertools import islice

from ...errors import MediaError, pluralize
from ...media import Frame, FramePredicate, FrameTrack
from ...media.losses import Loss
from ...media.rendering.box import Box, crop_to_box
from ...media.seeking.frame_spacing import estimate_frame_start
from ...media.seeking.seek import SEEKABLE_FORMATS
from ...media.source import ExactPredicate
from ...media.timeline.frame_ranges import FrameRange, RangePosition
from ...media.timeline.frame_rates import as_fraction
from ...media.timeline.segments import Segment, format_seconds
from ...media.timeline.timestamps import FrameTimes, GapFinder, TimestampFaults
from ...media.video.video_track import VideoFileTrack
from ...messages import AnyHint, Hint, to_message
from ...settings import ClipSettings, VisualSettings
from ...settings.sampling_choices import SamplingChoices
from ...settings.visual_settings import has_clip_total
from ..preprocessing.image_transform import pad_to_square, reverse_channels
from .base import Sampler
from .change_filter import ChangeFilter

# If at most one in this many frames is selected, the decoder may skip the other frames.
SPARSE_RATIO = 2
AVI_SPARSE_RATIO = 8  # most AVI files have only reference frames, so only the end of each GOP can be skipped
HOLD_HINT = Hint("{gaps} repeats the frame before the gap", gaps="hold")


@dataclass(frozen=True)
class FrameSource:
    """The frames to select from.

    Attributes:
        segment: The time range, or None for the whole video.
        read_frame_times: Returns the presentation times, and may scan the file. Without it, the header is trusted.
        has_own_grid: Count the sampling times from the segment's start, as in a separate file, and not from the video's
            start.
    """

    track: FrameTrack
    segment: Segment | None = None
    read_frame_times: Callable[[], FrameTimes] | None = None
    has_own_grid: bool = False


class VisualSampler(Sampler):
    """Selects every frame of the segment (see `FrameRange`). Subclasses select fewer frames.

    If no frame starts within the segment, the frame that is on screen during the segment is selected.

    With `min_change`, the selected frames then pass through a `ChangeFilter`. Frames are counted before the filter.

    Args:
        limit: The maximum number of frames.
    """

    track: FrameTrack

    def __init__(self, settings: VisualSettings, frames: FrameSource, *, limit: int = sys.maxsize) -> None:
        super().__init__(frames.segment)
        self.track = frames.track
        self.frame_range = FrameRange(self.segment, self.track.fps)
        self.choices = SamplingChoices.from_settings(settings)
        self.can_pad_windows = isinstance(settings, ClipSettings) and not self.choices.has_steps
        # Whether to suggest `extraction_total`, which spreads one clip over the video, if the video is too short.
        self.can_spread_clip = self.can_pad_windows and has_clip_total(settings) and self.choices.total is None
        if self.choices.total is not None:  # padding would fill the clip of every video with repeated frames
            self.padding_hint = self.rate_hint
        self._requested_fps = get_requested_fps(self.choices, self.track)
        self._is_full_video = frames.segment is None
        self._read_frame_times = frames.read_frame_times
        self._has_own_grid = frames.has_own_grid
        self._last: Frame | None = None  # the latest frame that is on screen during the segment
        self._limit = limit
        shared = settings.shared
        self._box = shared.box
        self._pads_to_square = shared.pad_to_square
        self._is_bgr = shared.channel_order == "bgr"
        self._gaps = settings.gaps
        self._gap_finder = self._new_gap_finder()
        self._gaps_found = TimestampFaults("gap")
        self.skipped_gaps: list[tuple[Fraction, Fraction]] = []
        self._lost_gaps: list[tuple[Fraction, Fraction]] = []  # the skipped gaps of a salvaged video
        # Clips, steps and numbered frames must stay where they are in the intact video. So lost frames are replaced by
        # the previous frame, and the time steps in gaps are dropped only afterward.
        has_numbered_frames = self.choices.total is not None or (self.choices.frame_step or 1) > 1
        self._holds_over_losses = isinstance(settings, ClipSettings) or self.choices.has_steps or has_numbered_frames
        min_change = shared.min_change
        self.change_filter = None if min_change is None else ChangeFilter(min_change)
        self.has_uneven_steps = min_change is not None

    @property
    def fps(self) -> Fraction:  # type: ignore[override]
        return self.track.fps

    @property
    def rate_hint(self) -> AnyHint:  # type: ignore[override]
        if self.has_lost_gaps:
            return HOLD_HINT
        if self.choices.total is not None:
            return Hint("a higher {extraction_total} selects more frames")
        if self._gaps_found.count and self._gaps == "skip":
            skipped = format_seconds(self._gaps_found.total)
            return Hint("{} in timestamp gaps are skipped; {gaps} repeats the frame before a gap", skipped, gaps="hold")
        if self._requested_fps in (None, self.track.fps):
            return ""
        return Hint("a higher {extraction_fps} selects more frames")

    @property
    def has_rate(self) -> bool:
        """Whether frames are selected at evenly spaced times, as with `extraction_fps`."""
        return False

    @property
    def is_sparse(self) -> bool:
        """Whether so few frames are selected that skipping the others in the decoder may be faster."""
        return False

    @property
    def is_worth_indexing(self) -> bool:
        """False if a file other than MP4 or Matroska would be scanned only to skip frames, and too few of them."""
        track = self.track
        if not isinstance(track, VideoFileTrack) or track.container.format in SEEKABLE_FORMATS:
            return True
        if self.choices.total is not None or self.choices.has_steps:
            return True
        stops_after_first_clip = self._limit < sys.maxsize
        if stops_after_first_clip:
            return False
        return track.container.format != "avi" or self.fps * AVI_SPARSE_RATIO <= track.fps

    def may_select(self, seconds: Fraction, end_seconds: Fraction) -> bool:
        """Whether any frame displayed in this time range may be selected. If not, the decoder can skip them all."""
        return True

    def push(self, sample: Frame) -> Iterator[Frame]:
        if sample.loss is None:
            yield from self._filter(self._select(sample))
        else:
            for frame in self._apply_loss(sample, sample.loss):
                yield from self._filter(self._select(frame))
        self.is_done = self._is_last_needed(sample)
        if self.is_done:
            yield from self._filter(self._select_remaining())
        self.is_done |= self.num_selected == self._limit

    def _apply_loss(self, frame: Frame, loss: Loss) -> Iterator[Frame]:
        """Yield the frames to sample in place of a frame that lost frames follow. Applies `gaps` to a long loss."""
        lost_from = loss.start
        start, end = self.segment.overlap(lost_from, frame.end_seconds)
        if loss.is_gap and start < end:
            if self._gaps == "fail":
                raise _gap_error(lost_from, frame.end_seconds)
            if self._gaps == "skip":
                self._lost_gaps.append((lost_from, frame.end_seconds))
                self.has_lost_gaps = True
        if not self._holds_over_losses or not self._counts_frames:
            yield frame
            return
        if frame.seconds < lost_from:
            yield frame.retimed(frame.seconds, lost_from)
        count = max(1, round((frame.end_seconds - lost_from) * self.track.fps))
        duration = (frame.end_seconds - lost_from) / count
        for index in range(count):
            yield frame.retimed(lost_from + index * duration, lost_from + (index + 1) * duration)

    @property
    def _counts_frames(self) -> bool:
        """Whether frames are selected by counting them as they arrive, and not by their times."""
        return not self.has_rate

    def is_in_gap(self, seconds: Fraction, end_seconds: Fraction) -> bool:
        if not self.has_lost_gaps:
            return False
        if self.has_uneven_steps:  # such a step shows its first frame, however long it lasts
            return any(start <= seconds < end for start, end in self._lost_gaps)
        overlaps = (min(end, end_seconds) - max(start, seconds) for start, end in self._lost_gaps)
        return 2 * sum(overlap for overlap in overlaps if overlap > 0) > end_seconds - seconds

    def finish(self) -> Iterator[Frame]:
        yield from self._filter(self._select_remaining())
        if self.change_filter is not None:
            yield from self.change_filter.finish()

    def release(self) -> None:
        self._last = None

    def reframe(self, frame: Frame) -> Frame:
        """Apply `box`, `channel_order` and `pad_to_square`."""
        if self._box is not None:
            frame = crop_to_box(frame, Box(*self._box))
        if self._is_bgr:
            frame = reverse_channels(frame)
        return pad_to_square(frame) if self._pads_to_square else frame

    def _is_last_needed(self, sample: Frame) -> bool:
        return self.segment.ends_by(sample.end_seconds)

    def _filter(self, frames: Iterator[Frame]) -> Iterator[Frame]:
        frames = map(self.reframe, self._apply_limit(frames))
        return frames if self.change_filter is None else self.change_filter.push(frames)

    def _apply_limit(self, frames: Iterator[Frame]) -> Iterator[Frame]:
        """Count the frames in `num_selected`, and stop at the limit."""
        for frame in islice(frames, self._limit - self.num_selected):
            self.num_selected += 1
            yield frame

    def _select(self, sample: Frame) -> Iterator[Frame]:
        """Yield the frames that are selected once `sample` has been decoded."""
        end = self._effective_end(sample)
        if self._locate(sample, end) == RangePosition.INSIDE:
            start = self.frame_range.effective_start(sample.seconds, end)
            if sample.loss is not None and sample.loss.is_gap:
                yield sample.retimed(start, end)
            else:
                yield sample if start == sample.seconds else sample.retimed(start, sample.end_seconds)

    def _select_remaining(self) -> Iterator[Frame]:
        """Yield the frames that are selected at the end of the segment."""
        if self._last is not None and not self.num_selected:
            yield self._last

    def _locate(self, sample: Frame, end: Fraction) -> RangePosition:
        """Return whether a frame is before, inside or after the segment.

        A frame that is on screen during the segment is kept in `_last`, unless the whole video is sampled.
        """
        position = self.frame_range.position(sample.seconds, end)
        start = self.frame_range.effective_start(sample.seconds, end)
        is_on_screen = position == RangePosition.INSIDE or (position == RangePosition.BEFORE and start < end)
        if is_on_screen and not self._is_full_video:
            self._last = sample.retimed(start, end)
        return position

    def expected_count(self) -> int:
        return min(self._expected_without_limit(), self._limit)

    def _expected_without_limit(self) -> int:
        """Return how many frames the header implies will be selected."""
        return self.count_source_frames()

    def count_source_frames(self) -> int:
        """Return how many frames the segment has, according to the header."""
        count = self.track.frame_count()
        coverage = self._get_coverage(count)
        inside = self._find_declared_frames(count)
        expected = round(count * coverage) if inside is None else len(inside)
        return max(expected, 1) if coverage and not self._is_full_video else expected

    def _find_declared_frames(self, count: int) -> range | None:
        """Return which of the track's `count` frames lie in the segment, or None if its rate is variable."""
        track = self.track
        if not track.has_constant_rate:
            return None
        return self.frame_range.indices(count, lambda index: estimate_frame_start(track, index))

    def _get_coverage(self, count: int | None = None) -> Fraction:
        """Return the fraction of the track that lies in the segment."""
        return self.segment.coverage(self.track.start_seconds, get_track_end(self.track, count))

    @property
    def is_count_exact(self) -> bool:
        return self.change_filter is None and self.track.is_length_stated and self._is_count_declared

    @property
    def _is_count_declared(self) -> bool:
        """Whether the number of selected frames can be computed from the header alone, without the timestamps."""
        return self.track.has_constant_rate or self.segment == Segment()

    def describe(self, count: int) -> str:
        frames = pluralize(count, "frame")
        return frames if self.fps == self.track.fps else f"{frames} at {float(self.fps):g} fps"

    def warnings(self) -> Iterator[str]:
        if not self._gaps_found.count:
            return
        if not self.has_rate:
            yield self._gaps_found.describe("video", "extraction continues after it")
        elif self._gaps == "hold":
            yield self._gaps_found.describe("video", "the frame before the gap is repeated")
        else:
            yield to_message(self._gaps_found.describe("video", "it gets no embeddings"), hints=[HOLD_HINT])

    def _new_gap_finder(self) -> GapFinder | None:
        """Return a detector of timestamp gaps, or None for a kind of track that cannot have gaps."""
        has_gap = getattr(self.track, "has_gap", None)
        return None if has_gap is None else GapFinder(self.track.fps, has_gap)

    def _effective_end(self, frame: Frame) -> Fraction:
        """Return the end time of a frame, applying the setting `gaps` if a timestamp gap follows the frame.

        "skip" ends the frame before the gap, "hold" extends it across the gap, and "fail" raises MediaError.
        """
        if frame.loss is not None and frame.loss.is_gap and not self._holds_over_losses:
            return frame.loss.start if self._gaps == "skip" else frame.end_seconds
        # A placeholder for many skipped frames would look like a gap.
        if self._gap_finder is None or (isinstance(self.track, VideoFileTrack) and self.track.is_proven_regular):
            return frame.end_seconds
        end = self._gap_finder.frame_end(frame.seconds, frame.end_seconds)
        if end == frame.end_seconds:  # no gap follows
            return end
        if self._gaps == "fail":
            raise _gap_error(frame.seconds, frame.end_seconds)
        self._gaps_found.add(frame.seconds, frame.end_seconds - frame.seconds)
        if self._gaps == "hold":
            return frame.end_seconds
        if self._requested_fps is not None:
            self.skipped_gaps.append((end, frame.end_seconds))
        return end


def _gap_error(start: Fraction, end: Fraction) -> MediaError:
    return MediaError(
        f"the video timestamps jump from {format_seconds(start)} to {format_seconds(end)}",
        hints=[Hint("{gaps} computes no embeddings for such a gap", gaps="skip"), HOLD_HINT],
    )


def build_frame_filter(samplers: Sequence[Sampler]) -> FramePredicate | None:
    """Return a filter of the frames that any sampler may select, or None if every frame has to be decoded."""
    frame_samplers = [sampler for sampler in samplers if isinstance(sampler, VisualSampler)]
    try:
        if not frame_samplers or not all(sampler.is_sparse and sampler.is_worth_indexing for sampler in frame_samplers):
            return None
    # The frames cannot be counted. The error recurs during decoding, where it fails only the affected feature.
    except MediaError:
        return None

    def wants(seconds: Fraction, end_seconds: Fraction) -> bool:
        return any(sampler.may_select(seconds, end_seconds) for sampler in frame_samplers)

    return ExactPredicate(wants) if all(sampler.segment == Segment() for sampler in frame_samplers) else wants


def get_requested_fps(choices: SamplingChoices, track: FrameTrack) -> Fraction | None:
    return None if choices.fps is None or track.is_picture else as_fraction(choices.fps)


def get_track_end(track: FrameTrack, count: int | None = None) -> Fraction:
    """Return the end of a track in seconds. Pass the frame `count` if it is known, as counting may be slow."""
    if track.end_seconds is not None:
        return track.end_seconds
    return track.start_seconds + (track.frame_count() if count is None else count) / track.fps
