"""The base class of frame samplers. It handles time ranges, timestamp gaps, `box` and `min_change`.

A chunk of decoded frames passes through these steps. Only the third differs between samplers:

    fill losses → split at gaps → select rows and set their times → limit → reframe → drop unchanged frames
"""

import sys
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from fractions import Fraction
from typing import NamedTuple

from ...errors import MediaError, pluralize
from ...media import Frame, FramePredicate, FrameTrack
from ...media.losses import Loss
from ...media.rendering.box import Box, crop_to_box
from ...media.seeking.frame_spacing import estimate_frame_start
from ...media.seeking.seek import SEEKABLE_FORMATS
from ...media.source import ExactPredicate
from ...media.timeline.frame_ranges import FrameRange
from ...media.timeline.frame_rates import as_fraction
from ...media.timeline.segments import Segment, format_seconds
from ...media.timeline.timestamps import FrameTimes, GapFinder, TimestampFaults
from ...media.video.video_track import VideoFileTrack
from ...messages import AnyHint, Hint, to_message
from ...settings import ClipSettings, VisualSettings
from ...settings.sampling_choices import SamplingChoices
from ...settings.visual_settings import has_clip_total
from ..chunks import Chunk, iter_packed, unpack_frames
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


class FrameRun(NamedTuple):
    """Frames without a gap between them. If a skipped gap follows, the last frame ends before it."""

    frames: Chunk[Frame]
    gap_end: Fraction | None = None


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
        self._last: Chunk[Frame] | None = None  # the latest frame that is on screen during the segment
        self._decoded_end = self.segment.start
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

    @property
    def needed_until(self) -> Fraction | None:
        end = self._find_earliest_end()
        if self._limit == sys.maxsize:
            return end
        # Go halfway to the limit, because the frames may come faster than on average.
        halfway = self._decoded_end + (self._limit - self.num_selected) / (self.fps or self.track.fps) / 2
        return halfway if end is None else min(halfway, end)

    def push(self, sample: Chunk[Frame]) -> Iterator[Chunk[Frame]]:
        for frames in self._fill_losses(sample):
            yield from self._filter(self._select(frames))
        self._decoded_end = sample.times.get_end(-1)
        self.is_done = self._has_all_frames()
        if self.is_done:
            yield from self._filter(self._select_remaining())
        self.is_done |= self.num_selected == self._limit

    def _fill_losses(self, frames: Chunk[Frame]) -> Iterator[Chunk[Frame]]:
        """Split the frames so that each frame before a loss is alone in its chunk, or is repeated to fill the loss."""
        first = 0
        for index, frame in enumerate(frames.items):
            if frame.loss is not None:
                if first < index:
                    yield frames[first:index]
                yield from iter_packed(self._apply_loss(frame, frame.loss))
                first = index + 1
        if first < len(frames):
            yield frames[first:] if first else frames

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

    def finish(self) -> Iterator[Chunk[Frame]]:
        yield from self._filter(self._select_remaining())
        if self.change_filter is not None:
            yield from iter_packed(self.change_filter.finish())

    def release(self) -> None:
        self._last = None

    def reframe(self, frame: Frame) -> Frame:
        """Apply `box`, `channel_order` and `pad_to_square`."""
        if self._box is not None:
            frame = crop_to_box(frame, Box(*self._box))
        if self._is_bgr:
            frame = reverse_channels(frame)
        return pad_to_square(frame) if self._pads_to_square else frame

    def _reframe_all(self, frames: Chunk[Frame]) -> Chunk[Frame]:
        if self._box is None and not self._is_bgr and not self._pads_to_square:
            return frames
        return frames.with_items([self.reframe(frame) for frame in frames.items])

    def _find_earliest_end(self) -> Fraction | None:
        """Return a time before which `_has_all_frames` is False."""
        return self.segment.end

    def _has_all_frames(self) -> bool:
        return self.segment.ends_by(self._decoded_end)

    def _filter(self, selected: Iterator[Chunk[Frame]]) -> Iterator[Chunk[Frame]]:
        """Count the selected frames up to the limit, reframe them, and apply `min_change`."""
        while self.num_selected < self._limit:
            frames = next(selected, None)
            if frames is None:
                return
            num_wanted = self._max_selected - self.num_selected
            if len(frames) > num_wanted:
                frames = frames[:num_wanted]
            self.num_selected += len(frames)
            if self.change_filter is not None:
                yield from iter_packed(self.change_filter.push(unpack_frames(self._reframe_all(frames))))
            elif frames:
                yield self._reframe_all(frames)

    @property
    def _max_selected(self) -> int:
        return self._limit

    def _select(self, frames: Chunk[Frame]) -> Iterator[Chunk[Frame]]:
        """Yield the frames that are selected once these frames have been decoded."""
        for run in self._split_at_gaps(frames):
            inside = self._take_inside(run.frames)
            loss = run.frames.items[-1].loss
            if inside and run.gap_end is not None and not (loss and loss.is_gap):  # it lasts until the next frame
                inside = inside.with_times(inside.times.with_end(-1, run.gap_end))
            yield inside

    def _select_remaining(self) -> Iterator[Chunk[Frame]]:
        """Yield the frames that are selected at the end of the segment."""
        if self._last is not None and not self.num_selected:
            yield self._last

    def _take_inside(self, frames: Chunk[Frame]) -> Chunk[Frame]:
        """Return the frames that lie in the segment."""
        if self._is_full_video:
            return frames
        inside = self._locate(frames)
        frames = frames[inside.start : inside.stop]
        return self._trim_start(frames) if frames else frames

    def _locate(self, frames: Chunk[Frame]) -> range:
        """Return the rows that lie in the segment.

        The latest frame that is on screen during the segment is kept in `_last`, unless the whole video is sampled.
        """
        if self._is_full_video:
            return range(len(frames))
        inside = self.frame_range.find_frames(frames.times)
        if inside.stop:
            last = self._trim_start(frames[inside.stop - 1 : inside.stop])
            if inside or last.times.starts[0] < last.times.ends[0]:
                self._last = last
        return inside

    def _trim_start(self, frames: Chunk[Frame]) -> Chunk[Frame]:
        """If the first frame was already on screen when the segment started, let it start with the segment."""
        start = frames.times.get_start(0)
        if start >= self.segment.start:
            return frames
        start = self.frame_range.effective_start(start, frames.times.get_end(0))
        return frames.with_times(frames.times.with_start(0, start))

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

    def _split_at_gaps(self, frames: Chunk[Frame]) -> Iterator[FrameRun]:
        """Split the frames at timestamp gaps, and apply the setting `gaps` to the frame before each gap."""
        loss = frames.items[0].loss  # such a frame is alone in its chunk
        if loss is not None and loss.is_gap and not self._holds_over_losses:
            yield _end_before_gap(frames, loss.start) if self._gaps == "skip" else FrameRun(frames)
            return
        # A placeholder for many skipped frames would look like a gap.
        if self._gap_finder is None or (isinstance(self.track, VideoFileTrack) and self.track.is_proven_regular):
            yield FrameRun(frames)
            return
        first = 0
        for index, end in self._gap_finder.find_gaps(frames.times):
            if first < index:
                yield FrameRun(frames[first:index])
            first = index + 1
            yield self._apply_gap(frames[index:first], end)
        if first < len(frames):
            yield FrameRun(frames[first:])

    def _record_gaps(self, frames: Chunk[Frame]) -> None:
        """Count the gaps for the warning. Raises MediaError with gaps="fail"."""
        for _ in self._split_at_gaps(frames):
            pass

    def _apply_gap(self, frame: Chunk[Frame], end: Fraction) -> FrameRun:
        """With "skip", end a frame before its gap. "hold" extends it across the gap, and "fail" raises MediaError."""
        start, gap_end = frame.times.get_start(0), frame.times.get_end(0)
        if self._gaps == "fail":
            raise _gap_error(start, gap_end)
        self._gaps_found.add(start, gap_end - start)
        if self._gaps == "hold":
            return FrameRun(frame)
        if self._requested_fps is not None:
            self.skipped_gaps.append((end, gap_end))
        return _end_before_gap(frame, end)


def _end_before_gap(frame: Chunk[Frame], end: Fraction) -> FrameRun:
    return FrameRun(frame.with_times(frame.times.with_end(0, end)), gap_end=frame.times.get_end(0))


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

    def may_any_select(seconds: Fraction, end_seconds: Fraction) -> bool:
        return any(sampler.may_select(seconds, end_seconds) for sampler in frame_samplers)

    wants = frame_samplers[0].may_select if len(frame_samplers) == 1 else may_any_select
    return ExactPredicate(wants) if all(sampler.segment == Segment() for sampler in frame_samplers) else wants


def get_requested_fps(choices: SamplingChoices, track: FrameTrack) -> Fraction | None:
    return None if choices.fps is None or track.is_picture else as_fraction(choices.fps)


def get_track_end(track: FrameTrack, count: int | None = None) -> Fraction:
    """Return the end of a track in seconds. Pass the frame `count` if it is known, as counting may be slow."""
    if track.end_seconds is not None:
        return track.end_seconds
    return track.start_seconds + (track.frame_count() if count is None else count) / track.fps
