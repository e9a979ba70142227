"""The pipeline of an extractor's streams. A source is decoded once, and each feature has its own `FeaturePipeline`:

    frames or audio → sample → preprocess → window → batch → model → timestamped embeddings

The decoding thread waits for the models only when too much work is in flight.
"""

from __future__ import annotations

import math
import time
from collections import Counter
from collections.abc import Callable, Generator, Iterator, Mapping, Sequence
from dataclasses import replace
from fractions import Fraction
from pathlib import Path
from typing import Any

import numpy as np

from ..._utils.garbage_collection import release_free_memory
from ...errors import MediaError, attach_hint, failure_reason
from ...media import AudioChunk, Frame, FramePredicate, MediaSource, Track
from ...media.audio.audio_track import AudioFileTrack
from ...media.audio.shared_pass import SharedPasses
from ...messages import AnyHint, Hint, Setting
from ...outputs.buffers import Array, MemoryBuffer, OutputBuffer, QuantizingBuffer, Staging
from ...outputs.provenance import Provenance
from ...results import Features, LazyArrays, Prediction
from ...runtimes.devices import is_allocation_failure
from ...runtimes.timing import add_timing
from ...settings import FeatureSettings
from ...settings.feature_settings import get_segmentation_settings, has_preview
from ..flow_notices import SMALLER_FRAMES_HINT, FlowNotices, has_side_size
from ..sampling.audio_sampler import AudioSampler
from ..sampling.audiovisual_sampler import AudioPairing, share_resamplers
from ..sampling.base import Sampler
from ..sampling.continuous_sampler import ContinuousSampler
from ..sampling.keyframe_sampler import build_keyframe_filter
from ..sampling.shared_audio import read_with_shared_audio
from ..sampling.visual_sampler import HOLD_HINT, build_frame_filter
from ..segments.segment_processor import Inference, KeyedEmbeddings, SegmentProcessor
from ..segments.segmentation import MultiSegmentProcessor, Segmentation, build_segmented_frame_filter
from ..segments.temporal_pooling import SegmentPooler
from ..stream import (
    Stream,
    check_min_length,
    count_embeddings,
    flatten_streams,
    has_own_chain,
    list_outputs,
    suggest_total,
)
from ..time_steps import EmbeddingSpan, StepJoiner, TimedEmbedding
from .base import Pipeline, PositionCallback
from .input_notes import InputNotes
from .result_builder import ResultBuilder

REPORT_EVERY_SECONDS = 0.1
# How often unused heap memory is returned to the system. Doing so takes milliseconds.
RELEASE_EVERY_SECONDS = 10.0
HEADER_TOLERANCE_SECONDS = 1  # a video may end this much later than its header declares
MAX_REPORTED_EMBEDDINGS = 5


class FeaturePipeline(Pipeline):
    """Computes the streams of one feature from decoded frames or audio.

    Several pipelines can share a decoder: instead of calling `read`, `push` every sample and then call `end`.
    An error fails only this pipeline. It is stored in `error` and returned by `finish`.

    Attributes:
        is_done: No more samples are needed: the pipeline failed, or its time range has ended.
        on_frame: Called with each decoded frame, before this pipeline processes it.
    """

    def __init__(
        self,
        streams: Sequence[Stream],
        sampler: Sampler,
        source: MediaSource,
        inference: Inference,
        *,
        settings: FeatureSettings,
        provenance: Provenance,
        name: str = "",
        staging: Staging,
        segmentation: Segmentation | None = None,
    ) -> None:
        self.sampler = sampler
        self.segmentation = segmentation
        self.error: Exception | None = None
        self.is_done = False
        self.on_frame: Callable[[Frame], object] | None = None
        self._streams = streams
        self._get_host = inference.get_host
        self._item_shapes = inference.item_shapes
        self._window_counter = inference.window_counter
        self._has_batches = not all(map(has_own_chain, streams))
        self._source = source
        self._provenance = provenance
        self._name = name or provenance.feature  # for messages
        self._staging = staging
        self._streams_by_key = {stream.key: stream for stream in streams}
        self._quantizes = settings.dtype == "int8"
        self._buffers: dict[str, OutputBuffer] = {}
        for stream in streams:
            if not _awaits_real_inputs(stream):  # otherwise, its first embedding determines the buffers
                self._create_buffers(stream)
        # The time range of each stored embedding, by stream key.
        self._spans: dict[str, list[EmbeddingSpan]] = {stream.key: [] for stream in streams}
        self._num_taken = 0  # the number of time steps that `take_finished` has removed from `_spans`
        self._checks = {stream.key: FiniteCheck(stream, provenance.settings) for stream in streams}
        self._has_side_size = has_side_size(streams[0], settings)
        if any(stream.is_frame_sized for stream in flatten_streams(streams)):
            can_count = segmentation is None and not getattr(source, "is_live", False)
            notices = FlowNotices(self._name, source.location, settings, self._get_host, sampler if can_count else None)
            inference = replace(inference, on_window=notices.add_window)
        on_frame = staging.show if has_preview(settings) else None
        self._processor = (
            SegmentProcessor(streams, sampler, inference, on_frame)
            if segmentation is None
            else MultiSegmentProcessor(streams, segmentation, inference)
        )
        # Used only to pool the whole video (per=video). With segments, `MultiSegmentProcessor` does the pooling.
        self._poolers: dict[str, SegmentPooler] = {}
        self._declared_end = Fraction(0)  # the end of the pooled range, according to the header
        _, reduction = get_segmentation_settings(settings)
        if reduction and segmentation is None:
            self._declared_end = self._limit_to_range(sampler.end_seconds)
            middle = (sampler.segment.start + self._declared_end) / 2
            for stream in streams:
                self._poolers[stream.key] = SegmentPooler(
                    stream, middle, reduction, weigh_by_duration=sampler.has_uneven_steps
                )
        self._builder = ResultBuilder(source, segmentation)
        self._notes = InputNotes(source, sampler, settings)
        self._last_end: Fraction | None = None  # of the latest sample; for a model of frames with audio, a frame
        # Set by `end`, because the source may be closed before the embeddings are complete.
        self._fps = Fraction(0)
        # Fail before decoding if the range clearly starts after the end. `end` checks again with the decoded end,
        # as the header may be missing or slightly wrong.
        if sampler.track.is_length_stated:
            self._check_start(sampler.track.end_seconds, tolerance_seconds=HEADER_TOLERANCE_SECONDS)

    def read(self, on_progress: PositionCallback) -> None:
        feed_pipelines(self._source, [self], on_progress)

    def push(self, sample: Frame | AudioChunk | MediaError) -> None:
        """Add the next sample of a track, or the error that ended the track."""
        try:
            if isinstance(sample, MediaError):
                raise sample
            if isinstance(sample, Frame) or not isinstance(self.sampler, AudioPairing):
                self._last_end = sample.end_seconds
            self._builder.note_sample(sample)
            if isinstance(sample, Frame):
                self._notes.add(sample)
                if self.on_frame is not None:
                    self.on_frame(sample)
            self._append(self._processor.push(sample))
            self.is_done = self._processor.is_done
        except Exception as error:
            self._fail(error)

    def end(self) -> None:
        """Signal the end of the input. Call this while the source is still open."""
        for warning in self.sampler.warnings():
            self._source.warnings.add(warning)
        self._check_start(self._last_end)  # sets `self.error` if the time range starts after the track's end
        if self.error is not None:
            return
        try:
            self._append(self._processor.end())
            self._check_length()
        except Exception as error:
            self._fail(error)
        else:
            self._describe_source()  # record the source's metadata while it is still open

    @property
    def num_steps(self) -> int:
        """How many time steps all streams have finished."""
        return min(map(len, self._spans.values()))

    @property
    def computed_share(self) -> float:
        if self.error is not None or not self._has_batches:
            return 1.0
        return self._window_counter.computed_share

    @property
    def is_ready(self) -> bool:
        return self.error is not None or self._processor.is_ready

    def finish(self) -> Features | Exception:
        """Wait for the embeddings in flight, and return the features or the error."""
        if self.error is not None:
            return self.error
        try:
            self._append(self._processor.drain())
            self._store_pooled()
            if not self.num_steps and self.sampler.has_lost_gaps:
                raise MediaError("all time steps lie where the video has no frames", hints=[HOLD_HINT])
            for check in self._checks.values():
                check.finish()  # raises if an embedding was not finite
            self._source.warnings.finish()
            return self._build_features()
        except Exception as error:
            return self._fail(error)

    def take_finished(self, *, keep: int = 0) -> Iterator[Features]:
        """Yield and remove the time steps that all streams have finished. Raises the pipeline's error.

        The last `keep` time steps stay in the pipeline. This works only if the outputs are buffered in memory.
        """
        count = self.num_steps - keep
        # Yield nothing more once a stream has produced NaN or infinity.
        if count > 0 and all(check.has_passed for check in self._checks.values()):
            if not self._builder.has_described_source:
                self._describe_source()
            features = self._build_features(count)
            self._num_taken += count
            for spans in self._spans.values():
                del spans[:count]
            yield features
        if self.error is not None:
            raise self.error
        for check in self._checks.values():
            check.finish()  # raises if an embedding was not finite

    def catch_up(self) -> Iterator[Features]:
        """Compute and yield all time steps whose samples have been pushed, without waiting for a full batch."""
        return self._take_each(self._processor.catch_up())

    def iter_remaining(self) -> Iterator[Features]:
        """Wait for the remaining time steps and yield them. After `take_finished`, call this instead of `finish`."""
        # Hold back one time step until the end, so that the final warnings can be attached to the last result.
        yield from self.take_finished(keep=1)
        yield from self._take_each(self._processor.drain(), keep=1)
        self._store_pooled()
        self._source.warnings.finish()
        yield from self.take_finished()

    def _take_each(self, embeddings: KeyedEmbeddings, keep: int = 0) -> Iterator[Features]:
        try:
            for embedding in embeddings:
                self._append(iter([embedding]))
                yield from self.take_finished(keep=keep)
        except Exception as error:
            self._suggest_side_size(error)
            raise

    def _suggest_side_size(self, error: Exception) -> None:
        if self._has_side_size and is_allocation_failure(error):
            attach_hint(error, SMALLER_FRAMES_HINT)

    def get_joiner(self, key: str) -> StepJoiner | None:
        """Return the object that `Stream.join` has created for a stream, unless the source is segmented."""
        return self._processor.joiners.get(key) if isinstance(self._processor, SegmentProcessor) else None

    def cancel(self) -> None:
        """Cancel the work that has not started."""
        self._processor.cancel()

    def _fail(self, error: Exception) -> Exception:
        self._staging.close()  # frees disk space that other videos may need
        self.cancel()
        self.is_done = True
        self._suggest_side_size(error)
        if isinstance(error, MediaError):
            located = MediaError(failure_reason(error, self._source.location))
            located.__cause__ = error
            error = located
        self.error = error
        return error

    def _check_start(self, end: Fraction | None, *, tolerance_seconds: int = 0) -> None:
        try:
            self.sampler.check_start(end, tolerance_seconds=tolerance_seconds)
        except MediaError as error:
            if self.error is None:
                self._fail(error)

    def _check_length(self) -> None:
        """Raise MediaError if the input is too short for any embedding, and warn about segments that yield none."""
        streams = self._streams
        sampler = self.sampler
        if isinstance(self._processor, SegmentProcessor):  # the video is not split into segments
            check_min_length(self._name, streams, sampler, sampler.num_selected)
            return
        assert self.segmentation is not None
        counts = self._processor.sample_counts  # one count for each segment that decoding has reached
        num_segments = len(self.segmentation.segments)
        if num_segments:  # a video without speech has no sentences
            check_min_length(self._name, streams, sampler, max(counts, default=0), " in the longest segment")
        warn = self._source.warnings.add
        for warning in self._processor.warnings:
            warn(warning)
        num_too_short = sum(count_embeddings(streams, sampler, count) == 0 for count in counts)
        if num_too_short:
            drops_tail = self._provenance.settings.get("tail") in ("auto", "drop")
            hints = [sampler.padding_hint] if drops_tail else []
            hints += suggest_total(self._name, streams, sampler)
            warn(f"too short for {self._name}: {num_too_short} of {num_segments} segments", hints=hints)
        num_after_end = num_segments - len(counts)
        if num_after_end:
            warn(f"after the end of the {sampler.media_type}: {num_after_end} of {num_segments} segments")

    def _append(self, embeddings: KeyedEmbeddings) -> None:
        for key, embedding in embeddings:
            if self._poolers:
                self._poolers[key].add(embedding, self.sampler.segment)
            else:
                self._store(key, embedding)

    def _fit_shapes(self, key: str, embedding: TimedEmbedding) -> None:
        """Take the output shapes from a video's first embedding, if they can depend on the video's aspect ratio.

        Raises MediaError if the embedding does not have the expected shape.
        """
        stream = self._streams_by_key[key]
        probe = stream.probe  # measures the model's output shape for each input size
        if probe is None:  # the model's shapes are declared, not measured
            return
        is_first_embedding = not self._spans[key] and not self._num_taken
        if is_first_embedding:
            # The model has had no input if the embedding is that of silence, from an earlier video.
            if key in self._item_shapes and probe.has_measured(self._item_shapes[key]):
                stream = self._streams_by_key[key] = probe.fit_to_items(stream, self._item_shapes[key])
            self._create_buffers(stream)
        if embedding.value.shape != stream.output_shape:
            raise MediaError(
                f"the output of {stream.model} has the shape {embedding.value.shape} at "
                f"{float(embedding.span.seconds):.2f} s, and {stream.output_shape} for other inputs",
                hints=["give the inputs a fixed size in its transform, or pool the output"],
            )

    def _store(self, key: str, embedding: TimedEmbedding) -> None:
        """Check that an embedding is finite, and append its values and its time range to the stream's outputs."""
        self._fit_shapes(key, embedding)
        stream = self._streams_by_key[key]
        arrays = stream.split(embedding.value)
        checked = embedding
        # Check only the float outputs for overflow. Integer outputs are stored in their own dtype.
        if stream.integer_dtypes:
            floats = [array.ravel() for name, array in arrays.items() if name not in stream.integer_dtypes]
            checked = replace(embedding, value=np.concatenate([np.empty(0), *floats]))
        if self._provenance.measures:  # NaN is a question without an answer
            checked = replace(embedding, value=embedding.value[~np.isnan(embedding.value)])
        step_index = self._num_taken + len(self._spans[key])
        # A non-finite embedding is not stored. The check remembers it, and fails the video later.
        if self._checks[key].is_finite(step_index, checked):
            for name, value in arrays.items():
                self._buffers[name].append(value)
        if embedding.span.loss:
            self._source.warnings.add(embedding.span.loss)
        # Drop the scores of all classes, which may be far larger than the embedding. The top classes are kept.
        span = embedding.span
        self._spans[key].append(span if span.scores is None else replace(span, scores=None))

    def _create_buffers(self, stream: Stream) -> None:
        for output in list_outputs([stream]):
            if output.key not in self._buffers:
                self._buffers[output.key] = _create_buffer(output, self._staging, self._quantizes)

    def _store_pooled(self) -> None:
        """For per=video, store the single pooled embedding of each stream."""
        end = self._limit_to_range(self._last_end)
        if self.sampler.step_grid is not None:
            end = self._declared_end
        elif self.is_done:  # the frames after the last sampled frame were not decoded
            end = max(end, self._declared_end)
        for key, pooler in self._poolers.items():
            pooled = pooler.result(self.sampler.segment.start, end)
            if pooled is not None:
                self._store(key, pooled)

    def _limit_to_range(self, end: Fraction | None) -> Fraction:
        """Return the earlier of `end` and the time range's end. If both are unknown, return the range's start."""
        segment = self.sampler.segment
        return min((seconds for seconds in (end, segment.end) if seconds), default=segment.start)

    def _describe_source(self) -> None:
        """Record what the result needs from the source, which must still be open."""
        self._fps = self.sampler.fps  # may read the source
        # `tracks` is empty if generated silence stands in for missing audio.
        tracks = self.sampler.tracks or [self.sampler.track]
        self._builder.describe_source(tracks, decoded_end=self._last_end or Fraction(0))
        self._builder.describe_input(self._notes.uncorrected, has_variable_rate=self._notes.has_variable_rate())

    def _build_features(self, count: int | None = None) -> Features:
        """Return the first `count` time steps, by default all."""
        values = {}
        predictions = {}
        for stream in self._streams_by_key.values():
            # The buffers do not exist yet if the stream was waiting for a first embedding that never came.
            self._create_buffers(stream)
            outputs = list_outputs([stream])
            for output in outputs:
                values[output.key] = self._finish_values(output, count or len(self._spans[stream.key]))
            if stream.labels is not None:
                predictions[outputs[0].key] = self._list_predictions(stream)[:count]
        spans = self._spans[self._streams[0].key][:count]  # all streams have the same timestamps
        return self._builder.build(
            LazyArrays(values),
            start_seconds=np.array([float(span.seconds) for span in spans]),
            end_seconds=np.array([float(span.end_seconds) for span in spans]),
            provenance=replace(self._provenance, served_model=self._streams[0].served_model),  # known by now
            runtimes=self._get_runtime_names(),
            scales=self._take_scales(len(spans)),
            texts=self._list_texts(spans),
            fps=float(self._get_output_fps()),
            padded_frames=self._count_padded_frames(spans),
            predictions=predictions,
            languages=_list_languages(spans),
            skipped_gaps=self.sampler.skipped_gaps,
            step_losses=[str(span.loss) for span in spans if span.loss],
        )

    def _get_runtime_names(self) -> dict[str, str]:
        names = {}
        for stream in flatten_streams(self._streams):
            runner = self._get_host(stream).runner.select_for(self._item_shapes.get(stream.key, ()))
            names[stream.key] = runner.runtime.name
        return names

    def _take_scales(self, count: int) -> dict[str, Array]:
        """Return the scales of the first `count` time steps, for each output that is quantized to int8."""
        scales = {}
        for key, buffer in self._buffers.items():
            if isinstance(buffer, QuantizingBuffer):
                scales[key] = buffer.take_scales(count)
        return scales

    def _list_texts(self, spans: Sequence[EmbeddingSpan]) -> list[str] | None:
        has_sentences = self.segmentation is not None and self.segmentation.texts is not None
        if self._streams[0].has_texts or has_sentences:
            return [span.text for span in spans]
        return None

    def _get_output_fps(self) -> Fraction:
        """Return the rate of the time steps if the settings or the model fix it, or else the sampling rate."""
        if self.sampler.step_grid is not None:
            return self.sampler.step_grid.steps_per_second
        steps = self._streams[0].steps
        if steps is not None and steps.seconds:
            return 1 / steps.seconds
        return self._fps

    def _count_padded_frames(self, spans: Sequence[EmbeddingSpan]) -> Array | None:
        """Return the number of padded frames in each time step, or None if these settings never pad."""
        if self.sampler.step_grid is not None:
            return None
        pads_windows = any(stream.window.repeats_items and not stream.join for stream in self._streams)
        if self.sampler.pads_tail or pads_windows:
            return np.array([span.padding for span in spans], np.int64)
        return None

    def _list_predictions(self, stream: Stream) -> list[Prediction]:
        spans = self._spans[stream.key]
        return [Prediction(float(span.seconds), float(span.end_seconds), span.classes) for span in spans]

    def _finish_values(self, stream: Stream, count: int) -> Array | Path:
        """Return a stream's embeddings, or the file that holds them if they are too large for memory."""
        buffer = self._buffers[stream.key]
        if count:
            return buffer.finish(count)
        dtype = np.int8 if isinstance(buffer, QuantizingBuffer) else stream.dtype
        return stream.make_empty_values().astype(dtype)


class FiniteCheck:
    """Fails a video whose embeddings or predictions contain NaN or infinity, or overflow the stored dtype."""

    def __init__(self, stream: Stream, settings: Mapping[str, Any]) -> None:
        self._stream = stream
        self._settings = settings  # for the hint in the error
        self._bad: list[tuple[int, float]] = []  # (index, start in seconds)
        self._is_overflow = True  # all bad values so far were finite before the cast

    def is_finite(self, index: int, embedding: TimedEmbedding) -> bool:
        """Return whether an embedding and its predictions are finite.

        Raises MediaError once `MAX_REPORTED_EMBEDDINGS` embeddings have failed the check.
        """
        value = embedding.value
        peak = max(float(value.max()), -float(value.min())) if value.size else 0.0  # propagates NaN without a copy
        scores = [number for score in embedding.span.classes for number in (score.logit, score.probability)]
        are_scores_finite = all(map(math.isfinite, scores))
        with np.errstate(over="ignore"):
            stored = np.array(peak, self._stream.dtype)  # infinite if the peak overflows the output dtype
        if math.isfinite(stored) and are_scores_finite:
            return True
        self._bad.append((index, float(embedding.span.seconds)))
        # The error blames the output dtype only if every failed embedding was finite before the cast.
        self._is_overflow &= math.isfinite(peak) and are_scores_finite
        if len(self._bad) == MAX_REPORTED_EMBEDDINGS:
            raise self._error(" and perhaps more") from FloatingPointError()
        return False

    @property
    def has_passed(self) -> bool:
        return not self._bad

    def finish(self) -> None:
        """Raise MediaError if any embedding was not finite."""
        if self._bad:
            # The FloatingPointError marks this as a failure that the device, and not the video, may have caused.
            raise self._error() from FloatingPointError()

    def _error(self, more: str = "") -> MediaError:
        steps = ", ".join(str(index) for index, _ in self._bad)
        seconds = ", ".join(f"{start:.2f}" for _, start in self._bad)
        noun = "time steps" if len(self._bad) > 1 else "time step"
        return MediaError(
            f"NaN or infinity in the output of {self._stream.key}, {noun} {steps}{more} "
            f"(counted from 0), at {seconds} s",
            hints=[self._hint()],
        )

    def _hint(self) -> AnyHint:
        dtype = np.dtype(self._stream.dtype)
        if self._is_overflow:
            name = "flow_dtype" if "flow_dtype" in self._settings else "dtype"
            return Hint("the values are too large for {}: use {}", str(dtype), Setting(name, "float32"))
        precision = self._settings.get("precision", "fp32")
        if precision != "fp32":
            # bf16 has the range of fp32, so it cannot overflow.
            cause = "be too large for" if precision == "fp16" else "come from the rounding of"
            return Hint("they may {} {}: use {precision}", cause, precision, precision="fp32")
        return f"{self._stream.model} cannot compute this video with these weights: check them, or omit the video"


def _list_languages(spans: Sequence[EmbeddingSpan]) -> list[str]:
    """Return the spoken languages, most frequent first."""
    counts = Counter(span.language for span in spans if span.language)
    return [language for language, _ in counts.most_common()]


def _awaits_real_inputs(stream: Stream) -> bool:
    """Whether the keys and dtypes of a stream's outputs are unknown until its first embedding."""
    probe = stream.probe
    return probe is not None and probe.is_deferred


def _create_buffer(stream: Stream, staging: Staging, quantize: bool) -> OutputBuffer:
    """Return the buffer for a stream's embeddings: on disk if they may be large, or else in memory."""
    quantize = quantize and stream.key not in stream.integer_dtypes
    dtype = np.int8 if quantize else stream.dtype
    buffer = staging.rows(stream.key, dtype) if stream.has_large_output else MemoryBuffer(dtype)
    return QuantizingBuffer(buffer) if quantize else buffer


def feed_pipelines(
    source: MediaSource,
    pipelines: Sequence[FeaturePipeline],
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


def _use_long_audio_chunks(pipelines: Sequence[FeaturePipeline]) -> None:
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
    pipelines: Sequence[FeaturePipeline],
    on_progress: PositionCallback = lambda _: None,
    read: Callable[[Iterator[Any]], Iterator[Any]] = iter,
    audio_passes: SharedPasses | None = None,
) -> Generator[None]:
    """Decode the source once, push each frame or audio chunk to the pipelines that use it, and end the pipelines.

    Yields after each frame or chunk. `read` can wrap the iterator of decoded samples, to read ahead. With
    `audio_passes`, a time range shares the decoding of its audio with other ranges of the same file.
    """
    active = [pipeline for pipeline in pipelines if not pipeline.is_done]
    consumers = _group_by_track(active)
    share_resamplers(pipeline.sampler for pipeline in active)
    needed_tracks = set(consumers)  # the source stops decoding a track that is removed from this set
    position = 0.0
    decoding_seconds = 0.0
    now = last_report = last_release = time.monotonic()
    try:
        for track, sample in read(_read_samples(source, active, needed_tracks, audio_passes)):
            decoding_seconds += time.monotonic() - now
            _push_sample(track, sample, consumers[track])  # also removes finished pipelines from the list
            if not consumers[track]:
                needed_tracks.discard(track)
            if not isinstance(sample, MediaError):
                position = float(sample.end_seconds)
            del sample  # a large frame must not stay in memory while the next one is decoded
            yield
            now = time.monotonic()
            if now - last_report > REPORT_EVERY_SECONDS:
                on_progress(position)
                last_report = now
            if now - last_release > RELEASE_EVERY_SECONDS:
                release_free_memory()  # decoding fragments the heap, which then grows over a long video
                last_release = now
        add_timing("decoding", decoding_seconds + time.monotonic() - now)
        on_progress(position)
        for pipeline in pipelines:
            pipeline.end()
    except BaseException:
        for pipeline in pipelines:
            pipeline.cancel()
        raise


def _read_samples(
    source: MediaSource, pipelines: Sequence[FeaturePipeline], tracks: set[Track], audio_passes: SharedPasses | None
) -> Iterator[tuple[Track, Frame | AudioChunk | MediaError]]:
    frame_filter = _choose_frame_filter(pipelines)
    interleave = any(pipeline.sampler.needs_interleaving for pipeline in pipelines)
    if audio_passes is None or source.segment is None:
        return source.samples(tracks, frame_filter, in_step=interleave)
    samplers = {}
    for track, consumers in _group_by_track(pipelines).items():
        # A segmented pipeline creates a sampler for each segment that it reaches.
        samplers[track] = [None if pipeline.segmentation else pipeline.sampler for pipeline in consumers]
    return read_with_shared_audio(source, tracks, frame_filter, samplers, audio_passes, in_step=interleave)


def _group_by_track(pipelines: Sequence[FeaturePipeline]) -> dict[Track, list[FeaturePipeline]]:
    consumers: dict[Track, list[FeaturePipeline]] = {}
    for pipeline in pipelines:
        for track in pipeline.sampler.tracks:
            consumers.setdefault(track, []).append(pipeline)
    return consumers


def _push_sample(track: Track, sample: Frame | AudioChunk | MediaError, consumers: list[FeaturePipeline]) -> None:
    """Give a sample to the consumers of its track, and remove each consumer that no longer needs the track."""
    for pipeline in tuple(consumers):
        if not pipeline.is_done:  # another track may have ended the pipeline
            pipeline.push(sample)
        if pipeline.is_done or track in pipeline.sampler.finished_tracks:
            consumers.remove(pipeline)


def _choose_frame_filter(pipelines: Sequence[FeaturePipeline]) -> FramePredicate | None:
    """Return a filter of the frames that the pipelines need, or None if every frame has to be decoded."""
    keyframe_filter = build_keyframe_filter(_iter_segment_samplers(pipelines))
    if keyframe_filter is not None:
        return keyframe_filter
    if any(pipeline.segmentation for pipeline in pipelines):  # each segment has its own sampling grid
        return build_segmented_frame_filter(_iter_segment_samplers(pipelines))
    return build_frame_filter([pipeline.sampler for pipeline in pipelines])


def _iter_segment_samplers(pipelines: Sequence[FeaturePipeline]) -> Iterator[Sampler]:
    for pipeline in pipelines:
        segmentation = pipeline.segmentation
        if segmentation is None:
            yield pipeline.sampler
        else:
            yield from map(segmentation.create_sampler, segmentation.segments)
