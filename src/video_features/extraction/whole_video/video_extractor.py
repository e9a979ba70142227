"""The extractor and the pipeline of a `VideoModel`. In a run, reading is one video ahead of computing:

decoding thread    read a | read b    | write a, read c | write b …
compute thread            | compute a | compute b       | compute c …
"""

from __future__ import annotations

import inspect
import logging
import math
import sys
import traceback
from collections.abc import Callable, Iterator, Mapping
from concurrent.futures import Future, ThreadPoolExecutor, wait
from contextlib import ExitStack, contextmanager
from contextvars import ContextVar
from dataclasses import dataclass, field, replace
from functools import cached_property, partial
from operator import methodcaller
from pathlib import Path
from typing import Any, Protocol

from ..._utils.signals import raise_if_stopped
from ...errors import MediaError, NotApplicableError, UnexpectedError, error_message, strip_location
from ...inputs.row_columns import RowColumns
from ...media import Frame, MediaSource, ReadOptions, Track
from ...media.timeline.segments import Segment
from ...media.timeline.timestamps import FrameTimes
from ...media.video_reader import VideoReader
from ...messages import Message
from ...outputs.provenance import (
    OWN_CODE_RUNTIME,
    RANGE_RULE_VERSION,
    OutputMetadata,
    Provenance,
    SourceMetadata,
    WeightsMetadata,
)
from ...results import Features
from ...runtimes.devices import CPU, Device
from ...runtimes.memory_budget import get_memory_budget
from ...runtimes.thread_pools import limit_torch_threads
from ...runtimes.timing import timed
from ...settings.shared import get_shared
from ...settings.video_model_settings import VideoModelSettings
from ...weights import LocalWeights, Weights
from ...weights.resolve import resolve_weights
from ..extractor import Extractor
from ..sampling.base import Sampler
from ..segments.shot_follower import ShotFollower
from .computed_steps import ComputedSteps

log = logging.getLogger(__name__)

POLL_SECONDS = 0.2


class VideoFunctions(Protocol):
    """See `VideoModel`."""

    checkpoint: Path

    def load_model(self, device: str) -> Any: ...
    def read(self, video: VideoReader) -> Any: ...
    def compute(self, model: Any, inputs: Any) -> Any: ...


@dataclass(kw_only=True, repr=False)
class VideoExtractor(Extractor):
    """An extractor without streams: its keys and shapes are known only once a video is computed.

    Attributes:
        weights: The checkpoint, if the model declares one.
        code_digest: Changes with the code of a model that no package defines.
        model: After `load_on`, the result of `load_model`.
    """

    settings: VideoModelSettings
    functions: VideoFunctions = field(repr=False)
    weights: Weights | None = field(default=None, repr=False)
    code_digest: str = field(default="", repr=False)
    model: Any = field(default=None, init=False, repr=False, compare=False)
    _device: Device = field(default=CPU, init=False, repr=False, compare=False)
    _max_bytes: int = field(default=0, init=False, repr=False, compare=False)
    _is_borrowed: bool = field(default=False, init=False, repr=False, compare=False)

    @property
    def has_texts(self) -> bool:
        return self.segmenter is not None and self.segmenter.has_texts

    def vf_borrow_models(self, loaded: Extractor) -> None:
        assert isinstance(loaded, VideoExtractor)
        super().vf_borrow_models(loaded)
        self.functions = loaded.functions  # `load_model` may have set its attributes
        self.model = loaded.model
        self._device = loaded._device
        self._is_borrowed = True

    def load_on(self, device: Device) -> Extractor:
        self._max_bytes = get_memory_budget().limit
        if self._is_borrowed and device == self._device:
            return super().load_on(device)
        self._device = device
        if self._local_weights is not None:
            self.functions.checkpoint = self._local_weights.path
        with _using_torch(device, computes=False):
            self.model = _call(self.functions.load_model, str(device))
        get_memory_budget().limit = self._max_bytes  # `load` of a built-in model resets it
        _warn_if_training(self.name, self.model)
        return super().load_on(device)

    @cached_property
    def _local_weights(self) -> LocalWeights | None:
        return None if self.weights is None else resolve_weights(self.weights, model=self.feature)

    def describe_weights(self) -> dict[str, WeightsMetadata]:
        return {} if self._local_weights is None else {self.feature: WeightsMetadata.from_weights(self._local_weights)}

    def provenance(self, get_weights: Callable[[Extractor], dict[str, WeightsMetadata]] | None = None) -> Provenance:
        provenance = super().provenance(get_weights or methodcaller("describe_weights"))
        if self.code_digest:
            provenance.settings["configuration"] = self.code_digest
        return provenance

    def segment_sampler(
        self,
        source: MediaSource,
        segment: Segment | None,
        read_frame_times: Callable[[ReadOptions], FrameTimes],
        *,
        has_own_grid: bool,
    ) -> Sampler:
        """Return a sampler that selects nothing, and only names the track: the video, or else the audio."""
        sampler = Sampler(segment)
        try:
            sampler.track = source.frame_track(self._read_options)
        except NotApplicableError:
            sampler.track = source.sound_track(self._read_options)
        return sampler

    def vf_run(self, source: MediaSource, cells: Mapping[str, Any] | None) -> Features | Exception:
        self.ensure_loaded()
        shots = None if self.segmenter is None else self.segmenter.vf_run(source, None)
        if isinstance(shots, Exception):
            return shots
        pipeline = VideoPipeline(self, source, cells, shots)
        pipeline.read()
        return pipeline.finish()

    def create_reader(
        self, source: MediaSource, segment: Segment, columns: RowColumns, on_sample: Callable[[Track, Any], object]
    ) -> VideoReader:
        return VideoReader(
            source,
            self._read_options,
            segment=segment,
            columns=columns,
            max_bytes=self._max_bytes,
            channels=get_shared(self.settings, "channels"),
            box=get_shared(self.settings, "box"),
            on_sample=on_sample,
        )

    def call_read(self, video: VideoReader, location: str) -> Any:
        with timed("decoding"), _using_torch(self._device, computes=False):
            return _call(self.functions.read, video, location=location)

    def call_compute(self, inputs: Any, location: str) -> Any:
        with timed("network"), _using_torch(self._device, computes=True):
            return _call(self.functions.compute, self.model, inputs, location=location)


class ComputeThread:
    """Runs one `compute` at a time. It is not an inference thread: those serve the built-in models that it may call."""

    def __init__(self) -> None:
        self._executor = ThreadPoolExecutor(1, "compute")
        self._latest: Future[ComputedSteps] | None = None

    def submit(self, compute: Callable[[], ComputedSteps]) -> Future[ComputedSteps]:
        """Wait for the previous call first, so that no more than two inputs are in memory."""
        self.wait()
        self._latest = self._executor.submit(compute)
        return self._latest

    def wait(self) -> None:
        while self._latest is not None and not self._latest.done():
            raise_if_stopped()
            wait([self._latest], POLL_SECONDS)
        self._latest = None


_overlapping_thread: ContextVar[ComputeThread | None] = ContextVar("overlapping_thread", default=None)


def wait_for_previous_compute() -> None:
    """Within `read`, wait until the previous video or segment is computed. Elsewhere, do nothing."""
    thread = _overlapping_thread.get()
    if thread is not None:
        thread.wait()


class VideoPipeline:
    """Extracts one source: call `read` while it is open, and then `finish`, which returns any error.

    Args:
        cells: The other cells of the video's row.
        shots: The result of the extractor's `segmenter`.
        thread: By default, `read` also computes.
    """

    dropped_share = 0.0

    def __init__(
        self,
        extractor: VideoExtractor,
        source: MediaSource,
        cells: Mapping[str, Any] | None,
        shots: Features | ShotFollower | None,
        thread: ComputeThread | None = None,
    ) -> None:
        self._extractor = extractor
        self._source = source
        self._columns = RowColumns(cells)
        self._thread = thread
        self._segmentation = extractor.create_segmentation(source, shots)
        self._segments = [source.segment or Segment()] if self._segmentation is None else self._segmentation.segments
        self._tracks = [extractor.track(source)]
        self._frame_size: tuple[int, int] | None = None
        self._is_transposed = False
        self._results: list[Future[ComputedSteps]] = []  # one per segment
        self._is_streamed = False  # `compute` reads the frames, and so needs the open video
        self._source_metadata: SourceMetadata | None = None
        self._error: Exception | None = None

    def read(self, on_progress: Callable[[float], object] = lambda seconds: None) -> None:
        try:
            for segment in self._segments:
                self._read_segment(segment, on_progress)
            self._source_metadata = self._describe_source()
        except Exception as error:
            self._error = error

    @property
    def computed_share(self) -> float:
        """The share of the frames so far that no longer wait for `compute`."""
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
        if self._error is not None:
            return self._error
        try:
            return self._build_features([result.result() for result in self._results])
        except Exception as error:
            return error

    def cancel(self) -> None:
        """A running `compute` cannot be stopped. Drop its result, or its error, whose traceback holds the frames."""
        self._results = []
        self._error = None

    def _read_segment(self, segment: Segment, on_progress: Callable[[float], object]) -> None:
        on_sample = partial(self._note_sample, on_progress)
        with self._extractor.create_reader(self._source, segment, self._columns, on_sample) as video:
            start = video.start_seconds
            end = video.end_seconds
            token = _overlapping_thread.set(self._thread)
            try:
                inputs = self._extractor.call_read(video, self._source.location)
            finally:
                _overlapping_thread.reset(token)
            compute = partial(self._compute, inputs, segment, start, end)
            self._is_streamed = isinstance(inputs, Iterator | VideoReader)
            if self._thread is None or self._is_streamed:
                self._results.append(self._compute_now(compute))
            else:
                self._results.append(self._thread.submit(compute))
        on_progress(end)

    def _compute_now(self, compute: Callable[[], ComputedSteps]) -> Future[ComputedSteps]:
        if self._thread is not None:
            self._thread.wait()
        result: Future[ComputedSteps] = Future()
        result.set_result(compute())
        return result

    def _compute(self, inputs: Any, segment: Segment, start: float, end: float) -> ComputedSteps:
        result = self._extractor.call_compute(inputs, self._source.location)
        steps = ComputedSteps.from_result(result, self._extractor.feature, start, end)
        steps.check_not_before(segment)
        return steps

    def _note_sample(self, on_progress: Callable[[float], object], track: Track, sample: Any) -> None:
        if track not in self._tracks:
            self._tracks.append(track)
        if self._frame_size is None and isinstance(sample, Frame):
            self._frame_size = sample.size
            self._is_transposed = sample.is_transposed
        on_progress(float(sample.seconds))

    def _describe_source(self) -> SourceMetadata:
        metadata = SourceMetadata.from_tracks(self._source, self._tracks, self._frame_size)
        segments = None
        if self._segmentation is not None:
            end = metadata.duration_seconds
            segments = [[float(one.start), float(one.end or end or one.start)] for one in self._segments]
        range_rule = None if segments is None and self._source.segment is None else RANGE_RULE_VERSION
        return replace(metadata, transposed=self._is_transposed or None, segments=segments, range_rule=range_rule)

    def _build_features(self, parts: list[ComputedSteps]) -> Features:
        assert self._source_metadata is not None
        extractor = self._extractor
        self._source.warnings.finish()
        steps = ComputedSteps.concatenate(parts, extractor.feature)
        values, scales = steps.convert(extractor.settings.dtype)
        texts: list[str] | None = None
        if self._segmentation is not None and self._segmentation.texts is not None:
            texts = []
            for segment, part in zip(self._segments, parts, strict=True):
                texts += [self._segmentation.texts[segment]] * len(part.start_seconds)
        source = replace(self._source_metadata, columns=self._columns.hash_read_cells() or None)
        shapes = {key: list(array.shape) for key, array in values.items()}
        metadata = OutputMetadata(extractor.provenance(), source, shapes, {extractor.feature: OWN_CODE_RUNTIME})
        return Features(
            values=values,
            start_seconds=steps.start_seconds,
            end_seconds=steps.end_seconds,
            fps=float(source.fps or source.sample_rate or math.nan),
            record=metadata.as_json(),
            scales=scales or None,
            texts=texts,
            warnings=tuple(map(str, self._source.warnings.texts())),
        )


def _call(method: Callable[..., Any], *arguments: Any, location: str = "") -> Any:
    """Call one of the user's methods. An error gets the last line of its file that ran."""
    try:
        return method(*arguments)
    except (Exception, SystemExit) as error:
        frames = traceback.extract_tb(error.__traceback__)
        code = getattr(inspect.unwrap(method), "__code__", None)
        own = [frame for frame in frames if code is not None and frame.filename == code.co_filename]
        cause = strip_location(error_message(error), location)
        if own:
            line = f" (`{own[-1].line}`)" if own[-1].line else ""
            cause = Message("{}, line {}{}: {}", Path(own[-1].filename).name, own[-1].lineno, line, cause)
        if location:
            cause = Message("{}: {}", location, cause)
        error_class = MediaError if isinstance(error, MediaError) else UnexpectedError
        raise error_class(cause) from error


@contextmanager
def _using_torch(device: Device, *, computes: bool) -> Iterator[None]:
    """Give this thread the worker's cores and GPU, which `.cuda()` then means. On a CPU, PyTorch is not imported."""
    with ExitStack() as stack:
        if device.type == "cuda" or "torch" in sys.modules:
            import torch

            stack.enter_context(limit_torch_threads())
            if device.type == "cuda":
                stack.enter_context(torch.cuda.device(str(device)))
            if computes:
                stack.enter_context(torch.no_grad())
        yield


def _warn_if_training(name: str, model: Any) -> None:
    nn = sys.modules.get("torch.nn")
    if nn is None or not isinstance(model, nn.Module):
        return
    layers = (type(module).__name__ for module in model.modules() if module.training)
    if any("Drop" in layer or "BatchNorm" in layer for layer in layers):
        log.warning("%s: load_model returns dropout or batch normalization in training mode; call .eval()", name)
