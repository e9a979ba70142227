"""The pipeline of a `VideoModel`, whose own code reads the frames and computes the outputs."""

import gc
import logging
from collections.abc import Callable, Iterator
from concurrent.futures import Future
from functools import partial
from types import FunctionType, ModuleType
from typing import Any, Protocol

from ..._utils.log_once import warn_about_unsupported_libraries
from ..._utils.logs import log_traceback
from ...errors import iter_causes
from ...inputs.row_columns import RowColumns
from ...media import Frame, MediaSource, Track
from ...media.timeline.segments import Segment
from ...media.video_reader import VideoReader
from ...outputs.provenance import OWN_CODE_RUNTIME, Provenance
from ...results import Features
from ...runtimes.devices import is_out_of_memory
from ...settings.video_model_settings import VideoModelSettings
from ..segments.segmentation import Segmentation
from ..whole_video.computed_steps import ComputedSteps
from .base import Pipeline, PositionCallback
from .compute_thread import ComputeThread
from .result_builder import ResultBuilder

log = logging.getLogger(__name__)

# These limits keep `_is_lazy` fast, as it runs for each video. An attribute may take two levels: `__dict__` and value.
MAX_DEPTH = 6
MAX_PARTS_PER_OBJECT = 100
MAX_PARTS_PER_LEVEL = 1000


class VideoModelCaller(Protocol):
    """Calls the methods of a loaded `VideoModel`. `VideoExtractor` implements and documents it."""

    name: str
    feature: str
    settings: VideoModelSettings
    warned_topics: set[str]

    @property
    def reads_ahead(self) -> bool: ...
    def create_reader(
        self, source: MediaSource, segment: Segment, columns: RowColumns, on_sample: Callable[[Track, object], object]
    ) -> VideoReader: ...
    def call_read(self, video: VideoReader, location: str) -> object: ...
    def call_compute(self, inputs: object, location: str) -> object: ...
    def provenance(self) -> Provenance: ...


class VideoPipeline(Pipeline):
    """Calls a `VideoModel`'s `read` and `compute` once for the source, or once for each of its segments."""

    def __init__(
        self,
        extractor: VideoModelCaller,
        source: MediaSource,
        track: Track,
        columns: RowColumns,
        segmentation: Segmentation | None,
        thread: ComputeThread | None,
    ) -> None:
        """Prepare to run a user's `VideoModel`, whose `read` and `compute` are called once per segment of `source`."""
        self._extractor = extractor
        self._source = source
        self._columns = columns
        self._thread = thread
        self._segmentation = segmentation
        # Without a segmentation, the only segment is the source's time range, or else the entire video.
        self._segments = [source.segment or Segment()] if segmentation is None else segmentation.segments
        self._tracks = [track]
        self._builder = ResultBuilder(source, segmentation)
        self._results: list[Future[ComputedSteps | Exception]] = []  # one per segment
        self._is_streamed = False  # `compute` reads the frames, and so needs the open video
        self._error: Exception | None = None

    def read(self, on_progress: PositionCallback) -> None:
        try:
            for segment in self._segments:
                self._read_segment(segment, on_progress)
            self._builder.describe_source(self._tracks)
        except Exception as error:
            self._error = self._drop_tracebacks(error)

    @property
    def computed_share(self) -> float:
        if self._error is not None or self._is_streamed:
            return 1.0
        if not self._results:
            return 0.0
        num_pending = 0 if self._results[-1].done() else 1  # segments are computed one at a time
        return 1 - num_pending / len(self._results)

    @property
    def is_ready(self) -> bool:
        return all(result.done() for result in self._results)

    def finish(self) -> Features | Exception:
        """Wait for all segments, and return the video's features. The first error is returned instead of raised."""
        if self._error is not None:
            return self._error
        parts = []
        for future in self._results:
            result = future.result()
            if isinstance(result, Exception):
                return result
            parts.append(result)
        try:
            return self._build_features(parts)
        except Exception as error:
            return error

    def cancel(self) -> None:
        """Discard the results and any error. A `compute` call that is already running cannot be stopped."""
        self._results = []
        self._error = None

    def _read_segment(self, segment: Segment, on_progress: PositionCallback) -> None:
        """Call the model's `read` on one segment, and start its `compute`.

        If `read` returns lazy inputs, such as a generator, `compute` runs at once, while the video is still open.
        """
        on_sample = partial(self._note_sample, on_progress)
        with self._extractor.create_reader(self._source, segment, self._columns, on_sample) as video:
            start = video.start_seconds
            end = video.end_seconds
            inputs = self._read_inputs(video)
            compute = partial(self._compute, inputs, segment, start, end)
            self._is_streamed = _is_lazy(inputs)
            if self._thread is None or self._is_streamed or not self._extractor.reads_ahead:
                self._results.append(self._compute_now(compute))
            else:
                # `compute` must not use the video. Close it first, so that such a mistake fails regardless of timing.
                video.close()
                self._results.append(self._thread.submit(partial(self._compute_or_return_error, compute)))
        on_progress(end)

    def _read_inputs(self, video: VideoReader) -> Any:
        """Call the model's `read`, and return its result.

        An earlier `compute` may still be running in the background thread. If `read` then runs out of memory, wait
        until that `compute` has finished, and read again.
        """
        read = partial(self._extractor.call_read, video, self._source.location)
        if self._thread is None or not self._thread.is_busy:
            return read()
        try:
            return read()
        except Exception as error:
            if not any(map(is_out_of_memory, iter_causes(error))):
                raise
            self._drop_tracebacks(error)
        self._thread.wait()
        return read()

    def _compute_now(self, compute: Callable[[], ComputedSteps]) -> Future[ComputedSteps | Exception]:
        if self._thread is not None:
            self._thread.wait()
        result: Future[ComputedSteps | Exception] = Future()
        result.set_result(compute())
        return result

    def _compute_or_return_error(self, compute: Callable[[], ComputedSteps]) -> ComputedSteps | Exception:
        """Call `compute`, and return any error: raising it would add a traceback that keeps the inputs in memory."""
        try:
            return compute()
        except Exception as error:
            return self._drop_tracebacks(error)

    def _drop_tracebacks(self, error: Exception) -> Exception:
        """In a run, log an error's tracebacks and remove them, to free the tensors that they reference."""
        if self._thread is None:  # outside a run, the caller gets the error and may want to debug it
            return error
        log_traceback(log, f"{self._source.location}: {self._extractor.name} raised an error", error)
        warn_about_unsupported_libraries(error)  # while the error has its traceback
        for cause in iter_causes(error):
            cause.__traceback__ = None
            if cause.__cause__ is not None:
                cause.__context__ = None  # `iter_causes` does not visit the context in this case
        if any(map(is_out_of_memory, iter_causes(error))):
            gc.collect()  # frees the tensors that are in reference cycles
        return error

    def _compute(self, inputs: Any, segment: Segment, start: float, end: float) -> ComputedSteps:
        result = self._extractor.call_compute(inputs, self._source.location)
        steps = ComputedSteps.from_result(result, self._extractor.feature, start, end)
        steps.check_not_before(segment)
        return steps

    def _note_sample(self, on_progress: PositionCallback, track: Track, sample: Any) -> None:
        if track not in self._tracks:
            self._tracks.append(track)
        if isinstance(sample, Frame):
            self._builder.note_frames([sample])
        on_progress(float(sample.seconds))

    def _build_features(self, parts: list[ComputedSteps]) -> Features:
        """Join the results of the segments, and convert them to the requested dtype."""
        extractor = self._extractor
        self._source.warnings.finish()
        steps = ComputedSteps.concatenate(parts, extractor.feature)
        steps.check_not_all_nan()
        values, scales = steps.convert(extractor.settings.dtype)
        for topic, warning in steps.iter_warnings(values, scales):
            if topic not in extractor.warned_topics:  # warn once per extractor, not once per video
                extractor.warned_topics.add(topic)
                self._source.warnings.add(warning)
        return self._builder.build(
            values,
            start_seconds=steps.start_seconds,
            end_seconds=steps.end_seconds,
            provenance=extractor.provenance(),
            runtimes={extractor.feature: OWN_CODE_RUNTIME},
            scales=scales,
            cell_hashes=self._columns.hash_read_cells(self._source.identity),
            texts=self._list_texts(parts) if steps.texts is None else steps.texts,
        )

    def _list_texts(self, parts: list[ComputedSteps]) -> list[str] | None:
        """If the segments are sentences, return the sentence of each time step."""
        if self._segmentation is None or self._segmentation.texts is None:
            return None
        texts = []
        for segment, part in zip(self._segments, parts, strict=True):
            texts += [self._segmentation.texts[segment]] * len(part.start_seconds)
        return texts


def _is_lazy(inputs: object) -> bool:
    """Return whether the result of `read` has an iterator or the video among its nested items and attributes."""
    level = [inputs]
    for _ in range(MAX_DEPTH):
        if any(isinstance(value, Iterator | VideoReader) for value in level):
            return True
        parts = [part for value in level for part in _list_parts(value)[:MAX_PARTS_PER_OBJECT]]
        level = parts[:MAX_PARTS_PER_LEVEL]
    return False


def _list_parts(value: object) -> list[object]:
    # Leave out globals, classes and modules, through which almost every object could be reached.
    if isinstance(value, FunctionType):
        return [*gc.get_referents(*value.__closure__ or ()), *(value.__defaults__ or ())]
    return [] if isinstance(value, type | ModuleType) else gc.get_referents(value)
