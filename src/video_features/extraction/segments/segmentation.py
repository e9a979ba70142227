"""Processes each segment of a source as if it were a separate file, in a single decoding pass.

frames     0 1 2 3 4 5 6 | 7 8 9 | 10 11 12 13 14         two cuts; windows of 4 frames, step 2
windows    0 1 2 3                 10 11 12 13            the second shot is too short
               2 3 4 5
"""

import logging
from bisect import bisect_left, bisect_right
from collections import deque
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from fractions import Fraction
from itertools import accumulate

from ..._utils.logs import log_and_ignore
from ...errors import MediaError
from ...media import AudioChunk, Frame, FramePredicate, MediaSource, ReadOptions, Track
from ...media.timeline.frame_ranges import intersect_segments
from ...media.timeline.frame_rates import as_fraction
from ...media.timeline.segments import MAX_SECONDS, Segment, format_seconds
from ...settings.feature_settings import Reduction
from ..chunks import Chunk
from ..inference.stream_chain import Inference
from ..sampling.audio_sampler import AudioSampler
from ..sampling.audiovisual_sampler import MAX_FRAME_WAIT_SECONDS
from ..sampling.base import Sampler
from ..sampling.frame_sampler import FrameSampler
from ..sampling.visual_sampler import VisualSampler, build_frame_filter
from ..stream import Stream
from ..time_steps import EmbeddingChunk, pack_embeddings
from .segment_processor import KeyedEmbeddings, Sample, SegmentProcessor, get_last_range
from .temporal_pooling import SegmentPooler

log = logging.getLogger(__name__)

MAX_PENDING_SEGMENTS = 8  # segments that have ended but still wait for their embeddings
DURATION_TOLERANCE_SECONDS = 1  # times in a table may be rounded up to whole seconds
# Frames this close to a segment are tested too, because a segment's boundary may be rounded to a frame.
SEGMENT_MARGIN_SECONDS = 1


@dataclass(frozen=True)
class Segmentation:
    """The segments of one source.

    During decoding, a `ShotFollower` may append segments, and shorten the last one before its last frame arrives.
    """

    segments: Sequence[Segment]  # sorted by start; they may overlap
    create_sampler: Callable[[Segment], Sampler]
    reduction: Reduction | None  # how each segment is pooled into one embedding
    texts: Mapping[Segment, str] | None = None  # what is said in each segment, if they are sentences


def to_segment(start: float, end: float | None) -> Segment | None:
    """Return the part of a time range from 0 s on, or None if it is empty."""
    start = max(0, start)
    if end is None:
        return Segment(as_fraction(start))
    return Segment(as_fraction(start), as_fraction(end)) if start < end else None


def clip_segments(segments: Iterable[Segment | None], bounds: Segment) -> list[Segment]:
    """Return the part of each segment that lies within `bounds`, omitting empty ones."""
    clipped = (intersect_segments(segment, bounds) for segment in segments if segment)
    return [segment for segment in clipped if segment]


def check_not_beyond_end(
    source: MediaSource, track: Track, segments: Sequence[Segment], duration: Fraction | None = None
) -> None:
    """Raise MediaError if a table's segments end later than twice the source's duration, as times in frames or ms do.

    A time range that the caller has passed in seconds only gets a warning, and ends with the source.
    """
    duration = duration or track.end_seconds
    if not duration or not _list_far_beyond_end(segments, duration):
        return
    duration = max(duration, _measure_duration(source, track))
    far_beyond_end = _list_far_beyond_end(segments, duration)
    is_minority = len(far_beyond_end) < len(segments) / 2
    if is_minority and all(segment.start >= duration for segment in far_beyond_end):
        return  # a few late segments do not suggest a wrong unit; they are left out, and counted
    last = max(map(_get_last_time, far_beyond_end))
    cause = f"a time range reaches {format_seconds(last)}, far beyond the end at {format_seconds(duration)}"
    if any(segment.is_from_table for segment in far_beyond_end):
        hints = [_suggest_time_unit(track, last, duration), "to read to the end, leave the row's end empty"]
        raise MediaError(f"{source.location}: {cause}", hints=hints)
    source.warnings.add(cause)


def _list_far_beyond_end(segments: Sequence[Segment], duration: Fraction) -> list[Segment]:
    return [segment for segment in segments if _get_last_time(segment) > 2 * duration + DURATION_TOLERANCE_SECONDS]


def _get_last_time(segment: Segment) -> Fraction:
    """Return the end of a segment, or its start if the segment is open-ended."""
    return segment.end or segment.start


def _measure_duration(source: MediaSource, track: Track) -> Fraction:
    """Return the end of a file's longest stream, which may be later than its header declares, or 0 if it is unknown."""
    container = getattr(track, "container", None)
    if container is None:
        return Fraction(0)
    end: Fraction = container.checked_end_seconds or Fraction(0)
    if container.has_discontinuous_clock:  # joined recordings declare the duration of a single part
        with log_and_ignore(MediaError, log, "Cannot read the frame times of %s", source.location):
            end = max(end, source.read_frame_times(ReadOptions()).end)
    return end


def _suggest_time_unit(track: Track, last_time: Fraction, duration: Fraction) -> str:
    """Return a hint that names the units in which `last_time` would lie within the video."""
    latest = duration + DURATION_TOLERANCE_SECONDS
    fps = getattr(track, "fps", None)  # audio has none
    columns_by_unit = {}
    if fps and last_time / fps <= latest:
        columns_by_unit["frames"] = f"start_frame and end_frame, and add a column fps with {float(fps):.6g}"
    if last_time / 1000 <= latest:
        columns_by_unit["ms"] = "start_ms and end_ms"
    if not columns_by_unit:
        return "check that the times are in seconds and count from the start of this file"
    return "; ".join(f"if the times are in {unit}, name the columns {names}" for unit, names in columns_by_unit.items())


def build_segmented_frame_filter(samplers: Iterable[Sampler]) -> FramePredicate | None:
    """Return a predicate for whether any segment may need a frame, or None if no frames can be skipped.

    It is fast for thousands of segments, because only the segments near a frame are tested.
    """
    ordered = [sampler for sampler in samplers if isinstance(sampler, VisualSampler)]
    ordered.sort(key=lambda sampler: sampler.segment.start)
    if build_frame_filter(ordered) is None:
        return None
    starts = [sampler.segment.start for sampler in ordered]
    # Segments may overlap, so their ends are not sorted. The running maximum is sorted, which allows bisection.
    latest_ends = list(accumulate((sampler.segment.end or MAX_SECONDS for sampler in ordered), max))

    def wants(seconds: Fraction, end_seconds: Fraction) -> bool:
        first = bisect_left(latest_ends, seconds - SEGMENT_MARGIN_SECONDS)
        stop = bisect_right(starts, end_seconds + SEGMENT_MARGIN_SECONDS)
        return any(sampler.may_select(seconds, end_seconds) for sampler in ordered[first:stop])

    return wants


class MultiSegmentProcessor:
    """Runs one `SegmentProcessor` per segment, behind the same interface. Yields embeddings segment by segment."""

    def __init__(self, streams: Sequence[Stream], segmentation: Segmentation, inference: Inference) -> None:
        self._streams, self._segmentation, self._inference = streams, segmentation, inference
        self._max_pending = max(MAX_PENDING_SEGMENTS, streams[0].max_pending_steps)
        self._num_started = 0
        self._latest = Segment()  # the last segment that has started
        self._active: deque[_ActiveSegment] = deque()
        self._shapes: dict[str, tuple[int, ...]] = {}
        self.sample_counts: list[int] = []  # selected frames or audio samples of each segment that has ended
        self.warnings: list[str] = []

    @property
    def is_done(self) -> bool:
        return len(self.sample_counts) == len(self._segmentation.segments)

    @property
    def needed_until(self) -> Fraction | None:
        """A time before which `is_done` is False. None for the end of the source."""
        segments = [*(active.segment for active in self._active), *self._segmentation.segments[-1:]]
        ends = [segment.end for segment in segments if segment.end is not None]
        return max(ends, default=Fraction(0)) if len(ends) == len(segments) else None

    def push(self, sample: Sample) -> KeyedEmbeddings:
        """Feed frames or audio to the segments that they reach, and yield the embeddings that are ready."""
        segments = self._segmentation.segments
        # If shots are detected while the video is read, the latest segment may have become shorter since it started.
        if self._active and segments[self._num_started - 1] != self._latest:  # a `ShotFollower` has found a cut
            self._latest = segments[self._num_started - 1]
            self._active[-1].shorten(self._latest)
        while self._num_started < len(segments) and _reaches(*get_last_range(sample), segments[self._num_started]):
            self._start_next()
        for active in self._active:
            if active.has_ended:
                continue
            needs_more = active.push(sample)
            if not needs_more:
                self._end(active)
        while self._active and self._active[0].has_ended:
            # Wait for an ended segment's embeddings only if too many segments have piled up.
            if not self._active[0].processor.is_ready:
                if len(self._active) <= self._max_pending:
                    break
                self._inference.batcher.flush_all()
            yield from self._finish_first()
        if self._active:
            yield from self._pop_embeddings(self._active[0])

    def end(self) -> KeyedEmbeddings:
        """Signal the end of the input to all segments. Their remaining embeddings come from `drain`."""
        for active in self._active:
            if not active.has_ended:
                self._end(active)
        # If the audio is shorter than the video, later segments received no samples. With `every` or `steps`, they
        # still get time steps, computed from silence.
        for segment in self._segmentation.segments[self._num_started :]:
            grid = self._segmentation.create_sampler(segment).step_grid
            if grid is None or segment.start >= grid.source_end:  # no fixed time steps, or past the end of the video
                break
            self._start_next()
            self._end(self._active[-1])
        return iter(())

    @property
    def is_ready(self) -> bool:
        return all(active.processor.is_ready for active in self._active)

    def drain(self) -> KeyedEmbeddings:
        while self._active:
            yield from self._finish_first()

    def catch_up(self) -> KeyedEmbeddings:
        while self._active and self._active[0].has_ended:
            yield from self._finish_first()
        if self._active:
            self._active[0].catch_up()
            yield from self._pop_embeddings(self._active[0])

    def cancel(self) -> None:
        for active in self._active:
            active.processor.cancel()

    def _start_next(self) -> None:
        self._latest = self._segmentation.segments[self._num_started]
        self._num_started += 1
        sampler = self._segmentation.create_sampler(self._latest)
        processor = SegmentProcessor(self._streams, sampler, self._inference)
        self._active.append(_ActiveSegment(processor, self._streams, self._segmentation.reduction))

    def _end(self, active: _ActiveSegment) -> None:
        active.end()
        self.sample_counts.append(active.processor.sampler.num_selected)
        self.warnings += active.processor.sampler.warnings()

    def _finish_first(self) -> KeyedEmbeddings:
        self._active[0].finish()
        return self._pop_embeddings(self._active.popleft())

    def _pop_embeddings(self, active: _ActiveSegment) -> KeyedEmbeddings:
        """Yield a segment's finished embeddings, with its text. Raises MediaError if their shape changes."""
        while active.embeddings:
            key, chunk = active.embeddings.popleft()
            shape = chunk.items[0].shape
            if self._shapes.setdefault(key, shape) != shape:
                raise MediaError(
                    f"the frame size changes at {format_seconds(chunk.times.get_start(0))}, and all embeddings of "
                    f"{key} need one size",
                    hints=[self._inference.size_hint],
                )
            if self._segmentation.texts is not None and not self._streams[0].has_texts:
                text = self._segmentation.texts[active.segment]
                chunk = replace(chunk, annotations=[replace(each, text=text) for each in chunk.annotations])
            yield key, chunk


class _ActiveSegment:
    """A segment in progress. It trims audio to the segment, and pools the embeddings or clips their end times."""

    def __init__(self, processor: SegmentProcessor, streams: Sequence[Stream], reduction: Reduction | None) -> None:
        """Set up the state of one segment. With a `reduction`, each stream's embeddings are pooled into one."""
        sampler = processor.sampler
        self.processor = processor
        self.segment = sampler.segment
        self.embeddings: deque[tuple[str, EmbeddingChunk]] = deque()
        self.has_ended = False
        # The embeddings whose time range ends after the latest sample, so that they cannot be clipped yet.
        self._unclipped: deque[tuple[str, EmbeddingChunk]] = deque()
        self._is_new = True  # until the first `push`, whose last frame or audio reaches the segment
        self._has_samples = False
        self._ended_types: set[type] = set()  # `Chunk` or `AudioChunk`, once that track has passed the segment's end
        self._end = self.segment.start  # the end of the samples received so far
        known_ends = [end for end in (self.segment.end, sampler.end_seconds) if end]
        middle = (self.segment.start + min(known_ends, default=0)) / 2
        self._poolers: dict[str, SegmentPooler] = {}
        if reduction:
            for stream in streams:
                self._poolers[stream.key] = SegmentPooler(
                    stream, middle, reduction, weigh_by_duration=sampler.has_uneven_steps
                )

    def shorten(self, segment: Segment) -> None:
        """Move the segment's end earlier. Call this before the new last frame is pushed."""
        sampler = self.processor.sampler
        assert isinstance(sampler, FrameSampler) and segment.start == self.segment.start
        self.segment = segment
        sampler.set_segment(segment)

    def push(self, sample: Sample) -> bool:
        """Feed frames or audio to this segment, and return whether the segment needs more."""
        start, end = get_last_range(sample)
        has_frames = isinstance(sample, Chunk)
        trimmed = None
        if type(sample) not in self._ended_types:
            trimmed = self._trim_frames(sample) if isinstance(sample, Chunk) else _trim_audio(sample, self.segment)
        self._is_new = False
        if trimmed is not None:
            self._has_samples = True
            # Track how far the segment has been read. Frames determine this, unless the model takes only audio.
            if has_frames or isinstance(self.processor.sampler, AudioSampler):
                _, self._end = self.segment.overlap(*get_last_range(trimmed if has_frames else sample))
            self._add(self.processor.push(trimmed))
        if self.segment.ends_by(end):
            self._ended_types.add(type(sample))  # this track, video or audio, has reached the segment's end
        # Stop waiting for audio once the frames are well past the segment's end.
        audio_overdue = has_frames and self.segment.ends_by(start - MAX_FRAME_WAIT_SECONDS)
        has_unfinished_track = len(self._ended_types) < len(self.processor.sampler.tracks)
        return has_unfinished_track and not audio_overdue

    def _trim_frames(self, frames: Chunk[Frame]) -> Chunk[Frame]:
        """Return the frames from the first that reaches the segment to the first that lasts until its end."""
        times, rows = frames.times, range(len(frames))
        first = 0
        if self._is_new:
            first = bisect_left(rows, True, key=lambda k: _reaches(times.get_start(k), times.get_end(k), self.segment))
        stop = len(frames)
        if self.segment.ends_by(times.get_end(-1)):
            stop = 1 + bisect_left(rows, True, first, key=lambda k: self.segment.ends_by(times.get_end(k)))
        return frames[first:stop]

    def end(self) -> None:
        self.has_ended = True
        grid = self.processor.sampler.step_grid
        if grid is not None:
            self._end = grid.end
        if self._has_samples or grid is not None:
            self._add(self.processor.end())

    def catch_up(self) -> None:
        self._add(self.processor.catch_up())

    def finish(self) -> None:
        self._add(self.processor.drain())
        for key, pooler in self._poolers.items():
            pooled = pooler.result(self.segment.start, self._end)
            if pooled is not None:
                self.embeddings += [(key, chunk) for chunk in pack_embeddings([pooled])]

    def _add(self, embeddings: KeyedEmbeddings) -> None:
        """Pool the embeddings, or limit their end times to the end of the segment.

        An embedding that extends beyond the samples so far is held back, as the segment's end may not be known yet.
        """
        self._unclipped += embeddings
        while self._unclipped:
            key, chunk = self._unclipped[0]
            count = len(chunk) if self.has_ended else chunk.times.count_ending_by(self._end)
            if count:
                self._add_complete(key, chunk[:count])
            if count < len(chunk):
                self._unclipped[0] = key, chunk[count:]
                return
            self._unclipped.popleft()

    def _add_complete(self, key: str, chunk: EmbeddingChunk) -> None:
        if self._poolers:
            self._poolers[key].add(chunk, self.segment)
        else:
            clipped = chunk.times.overlap(self.segment.start, self.segment.end)
            starts = chunk.times.starts * (clipped.timescale // chunk.times.timescale)
            self.embeddings.append((key, replace(chunk, times=replace(clipped, starts=starts))))


def _reaches(start: Fraction, end: Fraction, segment: Segment) -> bool:
    # The second condition covers a frame of zero duration, which occurs when two frames have the same timestamp.
    return segment.start < end or segment.start <= start


def _trim_audio(sample: AudioChunk, segment: Segment) -> AudioChunk | None:
    """Return the part of a chunk that lies in the segment, or None if there is none."""
    start, end = segment.overlap(sample.seconds, sample.end_seconds)
    if (start, end) == (sample.seconds, sample.end_seconds):
        return sample
    within = segment.select_ticks(range(len(sample.waveform)), sample.rate, sample.seconds)
    if not within:
        return None
    waveform = sample.waveform[within.start : within.stop]
    return AudioChunk(start, end, sample.rate, waveform=waveform, layout=sample.layout, warnings=sample.warnings)
