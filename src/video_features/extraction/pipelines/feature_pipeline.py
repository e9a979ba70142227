"""The pipeline of an extractor's streams. A source is decoded once, and each feature has its own `FeaturePipeline`:

    frames or audio → sample → preprocess → window → batch → model → timestamped embeddings

All of these work on chunks. The decoding thread waits only when its `Backlog` is full.
"""

from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field, replace
from fractions import Fraction
from pathlib import Path

import numpy as np

from ...errors import MediaError, attach_hint, failure_reason
from ...media import Frame, MediaSource
from ...media.timeline.segments import MAX_SECONDS
from ...outputs.buffers import Array, MemoryBuffer, OutputBuffer, QuantizingBuffer, Staging
from ...outputs.provenance import Provenance
from ...results import Features, LazyArrays, Prediction
from ...runtimes.devices import is_allocation_failure
from ...settings import FeatureSettings
from ...settings.feature_settings import get_segmentation_settings, has_preview
from ..chunks import Chunk
from ..flow_notices import ONE_SIZE_HINT, SMALLER_FRAMES_HINT, FlowNotices, has_side_size
from ..inference.stream_chain import Inference
from ..sampling.audiovisual_sampler import AudioPairing
from ..sampling.base import Sampler
from ..sampling.visual_sampler import HOLD_HINT
from ..segments.segment_processor import KeyedEmbeddings, Sample, SegmentProcessor, get_last_range
from ..segments.segmentation import MultiSegmentProcessor, Segmentation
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
from ..time_steps import Annotation, EmbeddingChunk, StepJoiner, pack_embeddings
from .base import Pipeline, PositionCallback
from .feeding import feed_pipelines
from .finite_check import FiniteCheck
from .input_notes import InputNotes
from .result_builder import ResultBuilder

HEADER_TOLERANCE_SECONDS = 1  # a video may end this much later than its header declares


class FeaturePipeline(Pipeline):
    """Computes the streams of one feature from decoded frames or audio.

    Several pipelines can share a decoder: instead of calling `read`, `push` every sample and then call `end`.
    An error fails only this pipeline. It is stored in `error` and returned by `finish`.

    Attributes:
        is_done: No more samples are needed: the pipeline failed, or its time range has ended.
        on_frames: Called with each chunk of decoded frames, before this pipeline processes it.
        needed_until: The time up to which the next chunk of frames may reach. None for the end of the source.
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
        self.on_frames: Callable[[Chunk[Frame]], object] | None = None
        # The first frame comes alone. A sampler may not know earlier what it needs, or what the track's rate is.
        self.needed_until: Fraction | None = Fraction(-MAX_SECONDS)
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
        self._steps = {stream.key: StoredSteps() for stream in streams}
        self._num_taken = 0  # the number of time steps that `take_finished` has removed from `_steps`
        self._checks = {stream.key: FiniteCheck(stream, provenance.settings) for stream in streams}
        self._has_side_size = has_side_size(streams[0], settings)
        if any(stream.is_frame_sized for stream in flatten_streams(streams)):
            can_count = segmentation is None and not getattr(source, "is_live", False)
            notices = FlowNotices(self._name, source.location, settings, self._get_host, sampler if can_count else None)
            inference = replace(inference, on_windows=notices.add_windows)
        if self._has_side_size:
            inference = replace(inference, size_hint=ONE_SIZE_HINT)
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
        self._num_short_clips = 0
        # Fail before decoding if the range clearly starts after the end. `end` checks again with the decoded end,
        # as the header may be missing or slightly wrong.
        if sampler.track.is_length_stated:
            self._check_start(sampler.track.end_seconds, tolerance_seconds=HEADER_TOLERANCE_SECONDS)

    def read(self, on_progress: PositionCallback) -> None:
        feed_pipelines(self._source, [self], on_progress)

    def push(self, sample: Sample | MediaError) -> None:
        """Add the next frames or audio of a track, or the error that ended the track."""
        try:
            if isinstance(sample, MediaError):
                raise sample
            if isinstance(sample, Chunk) or not isinstance(self.sampler, AudioPairing):
                _, self._last_end = get_last_range(sample)
            if isinstance(sample, Chunk):
                self._builder.note_frames(sample.items)
                self._notes.add(sample)
                if self.on_frames is not None:
                    self.on_frames(sample)
            self._append(self._processor.push(sample))
            self.is_done = self._processor.is_done
            if isinstance(sample, Chunk):
                self.needed_until = self._processor.needed_until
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
        return min(map(len, self._steps.values()))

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
        # Yield nothing from the first NaN or infinity on.
        num_good = min(check.num_good for check in self._checks.values()) - self._num_taken
        count = min(self.num_steps - keep, num_good)
        if count > 0:
            if not self._builder.has_described_source:
                self._describe_source()
            features = self._build_features(count)
            self._num_taken += count
            for steps in self._steps.values():
                steps.remove_first(count)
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
            for keyed in embeddings:
                self._append(iter([keyed]))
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
            self._count_short_clips([sampler.num_selected])
            return
        assert self.segmentation is not None
        counts = self._processor.sample_counts  # one count for each segment that decoding has reached
        self._count_short_clips(counts)
        num_segments = len(self.segmentation.segments)
        if num_segments:  # a video without speech has no sentences
            check_min_length(self._name, streams, sampler, max(counts, default=0), " in the longest segment")
        warn = self._source.warnings.add
        for warning in self._processor.warnings:
            warn(warning)
        num_too_short = sum(count_embeddings(streams, sampler, count) == 0 for count in counts)
        if num_too_short:
            drops_tail = self._provenance.settings.get("tail") == "drop"
            hints = [sampler.padding_hint] if drops_tail else []
            hints += suggest_total(self._name, streams, sampler)
            warn(f"too short for {self._name}: {num_too_short} of {num_segments} segments", hints=hints)
        num_after_end = num_segments - len(counts)
        if num_after_end:
            warn(f"after the end of the {sampler.media_type}: {num_after_end} of {num_segments} segments")

    def _count_short_clips(self, frame_counts: Sequence[int]) -> None:
        if self.sampler.step_grid is None:
            self._num_short_clips = sum(map(self._streams[0].fills_short, frame_counts))

    def _append(self, embeddings: KeyedEmbeddings) -> None:
        for key, chunk in embeddings:
            if self._poolers:
                self._poolers[key].add(chunk, self.sampler.segment)
            else:
                self._store(key, chunk)

    def _fit_shapes(self, key: str, chunk: EmbeddingChunk) -> None:
        """Take the output shapes from a video's first embedding, if they can depend on the video's aspect ratio.

        Raises MediaError if an embedding does not have the expected shape.
        """
        stream = self._streams_by_key[key]
        probe = stream.probe  # measures the model's output shape for each input size
        if probe is None:  # the model's shapes are declared, not measured
            return
        is_first_embedding = not self._steps[key] and not self._num_taken
        if is_first_embedding:
            # The model has had no input if the embedding is that of silence, from an earlier video.
            if key in self._item_shapes and probe.has_measured(self._item_shapes[key]):
                stream = self._streams_by_key[key] = probe.fit_to_items(stream, self._item_shapes[key])
            self._create_buffers(stream)
        expected = stream.output_shape
        for row, value in enumerate(chunk.items):
            if value.shape != expected:
                raise MediaError(
                    f"the output of {stream.model} has the shape {value.shape} at "
                    f"{float(chunk.times.get_start(row)):.2f} s, and {expected} for other inputs",
                    hints=["give the inputs a fixed size in its transform, or pool the output"],
                )

    def _store(self, key: str, chunk: EmbeddingChunk) -> None:
        """Check that embeddings are finite, and append their values and their times to the stream's outputs."""
        self._fit_shapes(key, chunk)
        stream = self._streams_by_key[key]
        values = np.asarray(chunk.items)
        arrays = stream.split(values)
        checked = [values]
        if self._provenance.measures:  # NaN is a question without an answer
            checked = [np.where(np.isnan(values), 0, values)]
        elif stream.integer_dtypes:  # integers cannot overflow, because they are stored in their own dtype
            checked = [array for name, array in arrays.items() if name not in stream.integer_dtypes]
        # From the first NaN or infinity on, nothing is stored. The check remembers it, and fails the video later.
        first, check = self._num_taken + len(self._steps[key]), self._checks[key]
        check.add(first, chunk, checked)
        for name, array in arrays.items():
            for value in array[: max(0, check.num_good - first)]:
                self._buffers[name].append(value)
        for annotation in chunk.annotations:
            if annotation.loss:
                self._source.warnings.add(annotation.loss)
        self._steps[key].extend(chunk)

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
                self._store(key, *pack_embeddings([pooled]))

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
                values[output.key] = self._finish_values(output, count or len(self._steps[stream.key]))
            if stream.labels is not None:
                predictions[outputs[0].key] = self._list_predictions(stream)[:count]
        steps = self._steps[self._streams[0].key]  # all streams have the same timestamps
        annotations = steps.annotations[:count]
        return self._builder.build(
            LazyArrays(values),
            start_seconds=np.array(steps.starts[:count]),
            end_seconds=np.array(steps.ends[:count]),
            provenance=replace(self._provenance, served_model=self._streams[0].served_model),  # known by now
            runtimes=self._get_runtime_names(),
            scales=self._take_scales(len(annotations)),
            texts=self._list_texts(annotations),
            fps=float(self._get_output_fps()),
            padded_frames=np.array(steps.padding[:count], np.int64) if self._may_pad() else None,
            predictions=predictions,
            languages=_list_languages(annotations),
            skipped_gaps=self.sampler.skipped_gaps,
            num_short_clips=self._num_short_clips,
            step_losses=[str(annotation.loss) for annotation in annotations if annotation.loss],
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

    def _list_texts(self, annotations: Sequence[Annotation]) -> list[str] | None:
        has_sentences = self.segmentation is not None and self.segmentation.texts is not None
        if self._streams[0].has_texts or has_sentences:
            return [annotation.text for annotation in annotations]
        return None

    def _get_output_fps(self) -> Fraction:
        """Return the rate of the time steps if the settings or the model fix it, or else the sampling rate."""
        if self.sampler.step_grid is not None:
            return self.sampler.step_grid.steps_per_second
        steps = self._streams[0].steps
        if steps is not None and steps.seconds:
            return 1 / steps.seconds
        return self._fps

    def _may_pad(self) -> bool:
        """Return whether these settings may pad a time step with repeated frames or silence, or a clip was short."""
        if self.sampler.step_grid is not None:
            return False
        pads_windows = any(stream.window.repeats_items and not stream.join for stream in self._streams)
        first = self._streams[0]
        padding = max(self._steps[first.key].padding, default=0)  # a live source's clips are counted only at its end
        has_short_clip = self._num_short_clips > 0 or (first.window.short != "drop" and padding > first.window.spare)
        return self.sampler.pads_tail or pads_windows or has_short_clip

    def _list_predictions(self, stream: Stream) -> list[Prediction]:
        steps = self._steps[stream.key]
        rows = zip(steps.starts, steps.ends, steps.annotations, strict=True)
        return [Prediction(start, end, annotation.classes) for start, end, annotation in rows]

    def _finish_values(self, stream: Stream, count: int) -> Array | Path:
        """Return a stream's embeddings, or the file that holds them if they are too large for memory."""
        buffer = self._buffers[stream.key]
        if count:
            return buffer.finish(count)
        dtype = np.int8 if isinstance(buffer, QuantizingBuffer) else stream.dtype
        return stream.make_empty_values().astype(dtype)


@dataclass
class StoredSteps:
    """The times in seconds, the padding and the annotations of the embeddings in a stream's buffers."""

    starts: list[float] = field(default_factory=list)
    ends: list[float] = field(default_factory=list)
    padding: list[int] = field(default_factory=list)
    annotations: list[Annotation] = field(default_factory=list)

    def __len__(self) -> int:
        return len(self.starts)

    def extend(self, chunk: EmbeddingChunk) -> None:
        starts, ends = chunk.times.to_floats().tolist()
        self.starts += starts
        self.ends += ends
        self.padding += chunk.padding.tolist()
        # Drop the scores of all classes, which may be far larger than the embedding. The top classes are kept.
        self.annotations += [each if each.scores is None else replace(each, scores=None) for each in chunk.annotations]

    def remove_first(self, count: int) -> None:
        del self.starts[:count], self.ends[:count], self.padding[:count], self.annotations[:count]


def _list_languages(annotations: Sequence[Annotation]) -> list[str]:
    """Return the spoken languages, most frequent first."""
    counts = Counter([annotation.language for annotation in annotations if annotation.language])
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
