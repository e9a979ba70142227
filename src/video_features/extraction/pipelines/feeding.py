"""The decoding loop: reads a source once, gathers its frames into chunks, and pushes them to every pipeline."""

import math
import time
from collections.abc import Callable, Generator, Iterator, Mapping, Sequence
from dataclasses import dataclass
from fractions import Fraction
from typing import Any, Protocol

from ..._utils.garbage_collection import release_free_memory
from ...errors import MediaError
from ...media import AudioChunk, Frame, FramePredicate, MediaSource, Track
from ...media.audio.audio_track import AudioFileTrack
from ...media.audio.shared_pass import SharedPasses
from ...media.timeline.segments import MAX_SECONDS
from ...runtimes.timing import add_timing
from ..chunks import MAX_CHUNK_FRAMES, Chunk, pack_frames
from ..inference.model_host import SMALL_FRAME_PIXELS
from ..inference.preprocessing_task import limit_chunk_size
from ..sampling.audio_sampler import AudioSampler
from ..sampling.audiovisual_sampler import share_resamplers
from ..sampling.base import Sampler
from ..sampling.continuous_sampler import ContinuousSampler
from ..sampling.keyframe_sampler import build_keyframe_filter
from ..sampling.shared_audio import read_with_shared_audio
from ..sampling.visual_sampler import build_frame_filter
from ..segments.segment_processor import Sample, get_last_range
from ..segments.segmentation import Segmentation, build_segmented_frame_filter
from .base import PositionCallback

REPORT_EVERY_SECONDS = 0.1
# How often unused heap memory is returned to the system. Doing so takes milliseconds.
RELEASE_EVERY_SECONDS = 10.0
MAX_SPARSE_CHUNK_FRAMES = 16  # with the placeholders for skipped frames; the model must not wait long for them
MAX_LIVE_CHUNK_FRAMES = 4  # no more than any model preprocesses at once, so that no result is delayed

Decoded = Iterator[tuple[Track, Frame | AudioChunk | MediaError]]


class Consumer(Protocol):
    """What decoding needs of a pipeline. `FeaturePipeline` implements and documents it."""

    sampler: Sampler
    segmentation: Segmentation | None
    is_done: bool
    needed_until: Fraction | None

    def push(self, sample: Sample | MediaError) -> None: ...
    def end(self) -> None: ...
    def cancel(self) -> None: ...


def feed_pipelines(
    source: MediaSource,
    pipelines: Sequence[Consumer],
    on_progress: PositionCallback = lambda _: None,
    audio_passes: SharedPasses | None = None,
) -> None:
    """Decode a source once and push its samples to every pipeline, for as long as any of them needs more.

    `on_progress` gets the position in seconds, several times a second and at the end. If the source cannot be read,
    all pipelines are canceled and MediaError is raised.
    """
    _use_long_audio_chunks(pipelines)
    for _ in iter_feeding(source, pipelines, on_progress, audio_passes=audio_passes):
        pass


def _use_long_audio_chunks(pipelines: Sequence[Consumer]) -> None:
    """Decode audio in long chunks if it is only cut into regular windows, whose reader stops at a known time."""
    for track, consumers in _group_by_track(pipelines).items():
        is_plain = all(_cuts_regular_windows(each.sampler) and not each.segmentation for each in consumers)
        if is_plain and isinstance(track, AudioFileTrack):
            end = consumers[0].sampler.segment.end  # of the source's time range
            track.use_long_chunks(math.inf if end is None else float(end))


def _cuts_regular_windows(sampler: Sampler) -> bool:
    # The other subclasses of `AudioSampler` choose their own windows.
    return type(sampler) is AudioSampler or isinstance(sampler, ContinuousSampler)


def iter_feeding(
    source: MediaSource,
    pipelines: Sequence[Consumer],
    on_progress: PositionCallback = lambda _: None,
    read: Callable[[Decoded], Decoded] = iter,
    has_next: Callable[[], bool] | None = None,
    audio_passes: SharedPasses | None = None,
) -> Generator[None]:
    """Decode the source once, push each chunk to the pipelines that use its track, and end the pipelines.

    Yields after each chunk. For a live source, `read` wraps the samples to read ahead, and `has_next` returns whether
    one is waiting: a chunk never waits for a live frame. With `audio_passes`, a time range shares the decoding of its
    audio with other ranges of the same file.
    """
    active = [pipeline for pipeline in pipelines if not pipeline.is_done]
    consumers = _group_by_track(active)
    share_resamplers(pipeline.sampler for pipeline in active)
    needed_tracks = set(consumers)  # the source stops decoding a track that is removed from this set
    progress = _Progress(on_progress)
    decoding_seconds = 0.0
    resumed_at = time.monotonic()
    try:
        frame_filter = _choose_frame_filter(active)
        decoded = _read_samples(source, active, needed_tracks, frame_filter, audio_passes)
        max_frames = MAX_CHUNK_FRAMES if frame_filter is None else MAX_SPARSE_CHUNK_FRAMES
        if has_next is not None:
            max_frames = MAX_LIVE_CHUNK_FRAMES
        for track, sample in _gather_frames(progress.follow(read(decoded)), consumers, max_frames, has_next):
            decoding_seconds += time.monotonic() - resumed_at
            _push_sample(track, sample, consumers[track])  # also removes finished pipelines from the list
            if not consumers[track]:
                needed_tracks.discard(track)
            if not isinstance(sample, MediaError):
                progress.position = float(get_last_range(sample)[1])
            del sample  # a large frame must not stay in memory while the next one is decoded
            yield
            resumed_at = time.monotonic()
        add_timing("decoding", decoding_seconds + time.monotonic() - resumed_at - progress.reporting_seconds)
        on_progress(progress.position)
        for pipeline in pipelines:
            pipeline.end()
    except BaseException:
        for pipeline in pipelines:
            pipeline.cancel()
        raise


@dataclass
class _Progress:
    """Reports how far the pipelines have come, also within a chunk: slow decoding must not look like a hang."""

    report: PositionCallback
    position: float = 0.0
    reporting_seconds: float = 0.0  # a worker saves its finished videos then

    def follow(self, decoded: Decoded) -> Decoded:
        reported_at = released_at = time.monotonic()
        for track, sample in decoded:
            yield track, sample
            del sample
            now = time.monotonic()
            if now - reported_at > REPORT_EVERY_SECONDS:
                self.report(self.position)
                reported_at = now
                self.reporting_seconds += time.monotonic() - now
            if now - released_at > RELEASE_EVERY_SECONDS:
                release_free_memory()  # decoding fragments the heap, which then grows over a long video
                released_at = now


def _gather_frames(
    decoded: Decoded,
    consumers: Mapping[Track, Sequence[Consumer]],
    max_frames: int,
    has_next: Callable[[], bool] | None,
) -> Iterator[tuple[Track, Sample | MediaError]]:
    """Join consecutive frames of a track into chunks. The samples keep their order.

    A chunk ends with the first frame that may be a pipeline's last, so nothing is decoded that no pipeline needs.
    """
    frames: list[Frame] = []
    frames_track: Any = None
    for track, sample in decoded:
        if frames and (track is not frames_track or not isinstance(sample, Frame)):
            yield frames_track, _take_frames(frames)
        if not isinstance(sample, Frame):
            yield track, sample
            continue
        if not frames:
            frames_track = track
            until, per_second = _find_needed_until(consumers[track]).as_integer_ratio()
            frame_size, num_wanted = None, max_frames
        if sample.size is not None and sample.size != frame_size:
            frame_size = sample.size
            num_wanted = _choose_chunk_size(sample, max_frames)
        frames.append(sample)
        may_be_last = sample.end * per_second >= until * sample.timescale
        # The frames that replace a loss depend on the track's rate, which decoding further may correct.
        is_complete = len(frames) >= num_wanted or may_be_last or sample.loss is not None
        del sample  # a large frame must not stay in memory while the next one is decoded
        if is_complete or (has_next is not None and not has_next()):
            yield track, _take_frames(frames)
    if frames:
        yield frames_track, _take_frames(frames)


def _take_frames(frames: list[Frame]) -> Chunk[Frame]:
    chunk = pack_frames(frames.copy())
    frames.clear()
    return chunk


def _find_needed_until(pipelines: Sequence[Consumer]) -> Fraction | int:
    times = [pipeline.needed_until for pipeline in pipelines if pipeline.needed_until is not None]
    return min(times, default=MAX_SECONDS)


def _choose_chunk_size(frame: Frame, max_frames: int) -> int:
    """Return `max_frames` for small frames. Large frames take much memory, and little time beside their decoding."""
    assert frame.size is not None
    scale = max(1, math.prod(frame.size) / SMALL_FRAME_PIXELS)
    return limit_chunk_size(max(1, int(max_frames / scale)), frame)


def _read_samples(
    source: MediaSource,
    pipelines: Sequence[Consumer],
    tracks: set[Track],
    frame_filter: FramePredicate | None,
    audio_passes: SharedPasses | None,
) -> Decoded:
    interleave = any(pipeline.sampler.needs_interleaving for pipeline in pipelines)
    if audio_passes is None or source.segment is None:
        return source.samples(tracks, frame_filter, in_step=interleave)
    samplers = {}
    for track, consumers in _group_by_track(pipelines).items():
        # A segmented pipeline creates a sampler for each segment that it reaches.
        samplers[track] = [None if pipeline.segmentation else pipeline.sampler for pipeline in consumers]
    return read_with_shared_audio(source, tracks, frame_filter, samplers, audio_passes, in_step=interleave)


def _group_by_track(pipelines: Sequence[Consumer]) -> dict[Track, list[Consumer]]:
    consumers: dict[Track, list[Consumer]] = {}
    for pipeline in pipelines:
        for track in pipeline.sampler.tracks:
            consumers.setdefault(track, []).append(pipeline)
    return consumers


def _push_sample(track: Track, sample: Sample | MediaError, consumers: list[Consumer]) -> None:
    """Give a sample to the consumers of its track, and remove each consumer that no longer needs the track."""
    for pipeline in tuple(consumers):
        if not pipeline.is_done:  # another track may have ended the pipeline
            pipeline.push(sample)
        if pipeline.is_done or track in pipeline.sampler.finished_tracks:
            consumers.remove(pipeline)


def _choose_frame_filter(pipelines: Sequence[Consumer]) -> FramePredicate | None:
    """Return a filter of the frames that the pipelines need, or None if every frame has to be decoded."""
    keyframe_filter = build_keyframe_filter(_iter_segment_samplers(pipelines))
    if keyframe_filter is not None:
        return keyframe_filter
    if any(pipeline.segmentation for pipeline in pipelines):  # each segment has its own sampling grid
        return build_segmented_frame_filter(_iter_segment_samplers(pipelines))
    return build_frame_filter([pipeline.sampler for pipeline in pipelines])


def _iter_segment_samplers(pipelines: Sequence[Consumer]) -> Iterator[Sampler]:
    for pipeline in pipelines:
        segmentation = pipeline.segmentation
        if segmentation is None:
            yield pipeline.sampler
        else:
            yield from map(segmentation.create_sampler, segmentation.segments)
