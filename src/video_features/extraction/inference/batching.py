"""The background work of a stream: preprocesses chunks of items, and runs the model on batches of their windows."""

from __future__ import annotations

import threading
import time
from collections import Counter, deque
from collections.abc import Callable, Iterable, Iterator, Sequence
from concurrent.futures import Future, wait
from contextlib import contextmanager
from dataclasses import dataclass
from fractions import Fraction
from functools import partial
from itertools import groupby
from typing import Any, NamedTuple

import numpy as np

from ..._utils.capture_lock import gpu_work
from ..._utils.signals import POLL_SECONDS, raise_if_stopped
from ...errors import MediaError
from ...media import Frame
from ...messages import Hint, Message, either
from ...runtimes.base import Array, retained_bytes
from ...runtimes.conversion_status import report_pass_advanced
from ...runtimes.gpu_allocator import retry_with_spilling
from ...runtimes.memory_budget import MemoryReservation, format_gigabytes, get_memory_budget
from ...runtimes.model_runner import ModelRunner, concatenate_outputs
from ...runtimes.thread_pools import get_thread_pools
from ...runtimes.timing import timed
from ..predictions.class_scores import ClassScores
from ..predictions.zero_shot import ZeroShotHead
from ..sampling.adaptive_audio_sampler import AdaptiveExcerpt
from ..sampling.audiovisual_sampler import FrameWithAudio
from ..sampling.base import AudioExcerpt
from ..stream import Stream
from ..time_steps import EmbeddingSpan, TimedEmbedding
from .model_host import ModelHost

InputItem = Frame | AudioExcerpt | TimedEmbedding
Forward = Callable[[Sequence[Any], int], tuple[Array, Array | None]]  # see `ModelRunner.__call__`

# The peak memory per pixel while a frame is preprocessed: 1.5 to 3 bytes for the decoded frame, 3 for its RGB copy, and
# up to 12 for floats or 4 for a PIL image.
BYTES_PER_PIXEL = 16
SLOW_BATCH_SECONDS = 0.2  # the reader may wait for many such batches in a row, which must not look like a hang


class ItemSize(NamedTuple):
    shape: tuple[int, ...]
    nbytes: int


class PreprocessingChunk:
    """Consecutive items of one video, preprocessed by one thread.

    One task per item would be slower: threads would switch more often, and lose their data from the CPU cache.
    """

    def __init__(self, stream: Stream, items: Sequence[InputItem], host: ModelHost | None = None) -> None:
        self._stream = stream
        self._host = host
        # Reserves memory for the results, until the chunk is garbage collected.
        self._reservations: list[MemoryReservation] = []
        reservation = get_memory_budget().reserve_frames(estimate_frame_bytes(items))
        self.preprocessed = get_thread_pools().preprocessing.submit(self._preprocess, deque(items), reservation)
        self._encoded: dict[int, tuple[Future[list[Any]], int]] = {}  # {position: (encodings, index into them)}

    def measure_first_item(self) -> Future[ItemSize]:
        """Return the size of the first preprocessed item. Unlike `preprocessed`, it keeps no item in memory."""
        size: Future[ItemSize] = Future()

        def measure(preprocessed: Future[Sequence[Any]]) -> None:
            try:
                item = preprocessed.result()[0]
                size.set_result(ItemSize(tuple(item.shape), item.nbytes))
            except BaseException as error:  # an error in a callback is only logged, so the reader would wait forever
                size.set_exception(error)

        self.preprocessed.add_done_callback(measure)
        return size

    def encode(self, positions: Iterable[int], batch_size: int) -> None:
        """Start the model's `encode` on the items at these positions, skipping items that are already encoded."""
        new = [position for position in positions if position not in self._encoded]
        if new:
            encodings = get_thread_pools().inference.submit(self._encode, new, batch_size)
            self._encoded |= {position: (encodings, index) for index, position in enumerate(new)}

    def value(self, position: int) -> Any:
        """Wait for an item, and return its encoding if there is one, or else the preprocessed item."""
        if position not in self._encoded:
            return self.preprocessed.result()[position]
        encodings, index = self._encoded[position]
        return encodings.result()[index]

    def _preprocess(self, items: deque[InputItem], reservation: MemoryReservation) -> Sequence[Any]:
        """Preprocess the items and empty `items`.

        `reservation` is the items' share of the memory budget. It is released, and memory is reserved for the results.
        """
        device_transform = None if self._host is None else self._host.device_transform
        try:
            with gpu_work(), timed("preprocessing"):
                if device_transform is not None:
                    results: list[Any] = device_transform(items)  # type: ignore[arg-type]  # they are frames
                else:  # free each frame as soon as it is preprocessed
                    results = [np.asarray(_preprocess_item(self._stream, items.popleft())) for _ in range(len(items))]
        finally:
            items.clear()
            reservation.release()
        self._reservations.append(get_memory_budget().reserve(sum(map(retained_bytes, results))))
        return results

    def _encode(self, positions: Sequence[int], batch_size: int) -> list[Any]:
        """Run the model's `encode` on the items at these positions, in batches of one shape.

        The items are this chunk's preprocessed inputs. The encodings count toward the memory budget.
        """
        assert self._host is not None
        results: list[Any] = []
        preprocessed = self.preprocessed.result()
        selected = [preprocessed[position] for position in positions]
        for shape, same_shape in groupby(selected, key=lambda array: array.shape):
            arrays = list(same_shape)
            runner = self._host.runner.select_for(shape)
            for start in range(0, len(arrays), batch_size):
                encodings, num_bytes = runner.encode(arrays[start : start + batch_size], batch_size)
                self._reservations.append(get_memory_budget().reserve(num_bytes))
                results += encodings
        return results


def _preprocess_item(stream: Stream, item: InputItem) -> Array:
    if isinstance(item, TimedEmbedding):
        return stream.preprocess(item.value)
    if isinstance(item, FrameWithAudio):
        return stream.preprocess((item.rgb, item.samples))
    if isinstance(item, Frame):
        return stream.preprocess_frame(item)
    return stream.preprocess(item.samples)


def estimate_frame_bytes(items: Sequence[InputItem]) -> int:
    """Return the peak memory of the frames among the items. Raises MediaError if a single frame exceeds the limit."""
    limit = get_memory_budget().limit
    total = 0
    for item in items:
        if not isinstance(item, Frame) or item.size is None:
            continue
        height, width = item.size
        needed = height * width * BYTES_PER_PIXEL
        if needed > limit:
            cause = Message(
                "a frame of {} × {} pixels needs {}, more than the {memory_limit} of {}",
                width,
                height,
                format_gigabytes(needed),
                format_gigabytes(limit),
            )
            raise MediaError(cause, hints=[either(Hint("raise {memory_limit}"), "downscale the video")])
        total += needed
    return total


class ItemRef(NamedTuple):
    """A reference to one item of a preprocessing chunk."""

    span: EmbeddingSpan
    chunk: PreprocessingChunk
    position: int
    excerpt: AdaptiveExcerpt | None = None  # kept for `Stream.generate_embeddings`
    source_seconds: Fraction | None = None  # of a frame; its repeats have the same value


@dataclass(frozen=True, eq=False)
class PendingWindow:
    """A window whose embedding is yet to be computed."""

    items: Sequence[ItemRef]
    padding: int  # the number of padding items at the end of the window
    # The size of the video's first item. It identifies the video, and fixes the shape of all later items.
    first_item: Future[ItemSize]
    # Set for audio that is cut into time steps, because these pieces may differ in length.
    allows_any_shape: bool = False

    def check_shape(self, model: str) -> tuple[int, ...]:
        """Wait for preprocessing and return the items' shape. Raises MediaError if it changes within the video."""
        expected = self.first_item.result().shape
        for item in self.items:
            actual = item.chunk.preprocessed.result()[item.position].shape
            if self.allows_any_shape:
                expected = actual
            if actual != expected:
                before, after = (" × ".join(map(str, shape)) for shape in (expected, actual))
                raise MediaError(
                    f"the frame size changes at {float(item.span.seconds):.2f} s, and {model} needs one size "
                    f"(preprocessed to {before} before, {after} after); split the video there or re-encode it"
                )
        return expected

    def to_embedding(self, stream: Stream, value: Array, scores: ClassScores | None) -> TimedEmbedding:
        """Attach the window's time range, padding and predicted classes to the model's output."""
        spans = [item.span for item in self.items]
        padding = self.padding + sum(span.padding for span in spans)
        steps = () if stream.steps is None else stream.steps.spans(spans, self.padding, len(value))
        span = EmbeddingSpan(spans[0].seconds, spans[-1].end_seconds, padding).with_scores(scores)
        return TimedEmbedding(span, value, steps)


WindowResults = dict[PendingWindow, TimedEmbedding | Exception]


class Batch:
    """Windows that share a forward pass."""

    def __init__(self, stream: Stream, model: ModelRunner, size: int) -> None:
        self.windows: list[PendingWindow | None] = []  # None replaces a canceled or computed window
        self.results: Future[list[TimedEmbedding | Exception | None]] = Future()  # one per window
        self._stream = stream
        self.model = model
        self._size = size

    def submit(self) -> None:
        """Run the batch in the background. All tasks that the batch waits for are submitted first."""
        if self._stream.encodes:
            positions: dict[PreprocessingChunk, dict[int, None]] = {}  # ordered sets
            for window in self._list_uncanceled():
                for item in window.items:
                    positions.setdefault(item.chunk, {})[item.position] = None
            for chunk, needed in positions.items():
                chunk.encode(needed, self._size)
        get_thread_pools().inference.submit(self._run)

    def _list_uncanceled(self) -> list[PendingWindow]:
        return [window for window in self.windows if window is not None]

    def _run(self) -> None:
        started_at = time.monotonic()
        try:
            results = self._compute()
            self.windows = [None] * len(results)  # frees the inputs, since a video may wait long for its last batch
            self.results.set_result(results)
        except BaseException as error:  # such as `sys.exit()` in a model: the caller must not wait forever
            self.results.set_exception(error)
        if time.monotonic() - started_at > SLOW_BATCH_SECONDS:
            report_pass_advanced()

    def _compute(self) -> list[TimedEmbedding | Exception | None]:
        """Compute the windows, grouped by shape, and return each window's embedding or error."""
        results: WindowResults = {}
        by_shape: dict[tuple[int, ...], list[PendingWindow]] = {}
        for window in self._list_uncanceled():
            try:
                by_shape.setdefault(window.check_shape(self._stream.model), []).append(window)
            except Exception as error:  # fails this window only, not the rest of the batch
                results[window] = error
        for shape, windows in by_shape.items():
            results |= self._compute_group(shape, windows)
        return [results.get(window) if window else None for window in self.windows]

    def _compute_group(self, shape: tuple[int, ...], windows: Sequence[PendingWindow]) -> WindowResults:
        """Return the embedding or the error of each window. The items of all windows have the same shape."""
        try:
            embeddings = compute_embeddings(self._stream, self.model, self._size, shape, windows)
            return dict(zip(windows, embeddings, strict=True))
        except Exception as error:
            # All windows of a video share one `first_item`, so it identifies the video.
            videos = dict.fromkeys(window.first_item for window in windows)
            if len(videos) == 1:
                return dict.fromkeys(windows, error)
        results: WindowResults = {}
        for video in videos:  # retry separately, so that one video cannot fail the others in its batch
            results |= self._compute_group(shape, [window for window in windows if window.first_item is video])
        return results


class WindowCounter:
    """Tracks, for one feature of one video, what fraction of the submitted model inputs has been computed."""

    def __init__(self) -> None:
        self._num_submitted = 0
        self._num_computed = 0
        self._lock = threading.Lock()  # batches finish in several threads

    @property
    def computed_share(self) -> float:
        return self._num_computed / max(1, self._num_submitted)

    def add(self, batch: Batch) -> None:
        """Count one window of this batch."""
        self._num_submitted += 1
        batch.results.add_done_callback(self._count_computed)

    def _count_computed(self, results: object) -> None:
        with self._lock:
            self._num_computed += 1


class Batcher:
    """Groups each stream's windows into batches. With `across_videos`, a batch may mix several videos."""

    def __init__(self, *, across_videos: bool = False) -> None:
        self.across_videos = across_videos
        self._open: dict[int, Batch] = {}  # by id(stream): a plug-in's subclass may be unhashable
        self._started: deque[Batch] = deque()  # of all videos, full or not, from the oldest unfinished batch on
        self._max_started: dict[ModelRunner, int] = {}

    def add(
        self, stream: Stream, model: ModelRunner, size: int, windows: Iterable[PendingWindow], max_started: int
    ) -> list[tuple[Batch, int]]:
        """Add windows to batches, and return (batch, index in the batch) for each. Full batches start at once.

        With `max_started` unfinished batches, the model has enough work, and `wait_for_room` waits.
        """
        self._max_started[model] = max_started
        slots = []
        for window in windows:
            if id(stream) not in self._open:
                self._open[id(stream)] = Batch(stream, model, size)
            batch = self._open[id(stream)]
            slots.append((batch, len(batch.windows)))
            batch.windows.append(window)
            # The batch may exceed `size` if the batch size was just reduced to fit in memory.
            if len(batch.windows) >= size:
                self.flush(stream)
        return slots

    def flush(self, stream: Stream) -> None:
        """Start the stream's batch, even if it is not full."""
        if id(stream) in self._open:
            self._start(self._open.pop(id(stream)))

    def flush_all(self) -> None:
        for key in list(self._open):
            self._start(self._open.pop(key))

    def wait_for_room(self, on_wait: Callable[[], object] = lambda: None) -> None:
        """Before a further video or segment is read, wait until no model is too far behind.

        Only started batches are awaited, and they need no further input, so this cannot deadlock.
        """
        while self.is_behind():
            with timed("waiting for the model"):
                wait([self._started[0].results], POLL_SECONDS)
            raise_if_stopped()
            on_wait()

    def wait_until_idle(self) -> None:
        """Wait for all started batches. A pass that is running cannot be canceled."""
        self._forget_finished()
        while self._started:
            wait([self._started[0].results], POLL_SECONDS)
            raise_if_stopped()
            self._forget_finished()

    def is_behind(self) -> bool:
        self._forget_finished()
        counts = Counter(batch.model for batch in self._started)
        return any(count >= self._max_started[model] for model, count in counts.items())

    def _start(self, batch: Batch) -> None:
        self._forget_finished()
        self._started.append(batch)
        batch.submit()

    def _forget_finished(self) -> None:
        while self._started and self._started[0].results.done():
            self._started.popleft()


def compute_embeddings(
    stream: Stream, model: ModelRunner, size: int, shape: tuple[int, ...], windows: Sequence[PendingWindow]
) -> list[TimedEmbedding]:
    """Run the model on windows whose items have one shape, in passes of at most `size` inputs."""
    if stream.is_autoregressive:
        pairs = [(item.chunk.value(item.position), item.excerpt) for window in windows for item in window.items]
        return model.generate(stream.generate_embeddings, pairs, size)
    probe = stream.probe
    forward = partial(model.run_or_tile, shape)
    if probe is not None:
        forward = partial(probe.run_batch, model.select_for(shape), tuple(shape))
    features, logits = _run_passes(stream, forward, size, windows)
    with _hint_numpy_inputs(f"postprocess of {stream.key}"):
        values = np.asarray(stream.postprocess(features, shape))
    if stream.crops > 1:
        values = values.reshape(len(windows), stream.crops, *values.shape[1:])
    scores = _score_classes(stream, model, logits, len(windows))
    results = zip(windows, values, scores, strict=True)
    return [window.to_embedding(stream, value, window_scores) for window, value, window_scores in results]


def _run_passes(
    stream: Stream, forward: Forward, size: int, windows: Sequence[PendingWindow]
) -> tuple[Array, Array | None]:
    """Return the features and logits, (windows × crops, …). Each crop of a window is a separate model input."""
    crops = []  # (the items of a window, the index of a crop)
    for window in windows:
        items = [item.chunk.value(item.position) for item in window.items]
        crops += [(items, index) for index in range(stream.crops)]
    passes = []
    for start in range(0, len(crops), size):
        with gpu_work(), _hint_numpy_inputs(f"collate of {stream.key}"):
            inputs = [retry_with_spilling(partial(collate_crop, stream, *crop)) for crop in crops[start : start + size]]
        passes.append(forward(inputs, size))
        del inputs  # free these clips before the next clips are built
    return concatenate_outputs(passes)


def _score_classes(
    stream: Stream, model: ModelRunner, logits: Array | None, num_windows: int
) -> Sequence[ClassScores | None]:
    """Return each window's class scores, from the mean logits of its crops. Without predictions, all are None."""
    if logits is None or stream.labels is None:
        return [None] * num_windows
    window_logits = logits
    if stream.crops > 1:
        window_logits = logits.reshape(num_windows, stream.crops, -1).mean(axis=1)
    has_sigmoid_head = isinstance(model.head, ZeroShotHead) and model.head.bias is not None
    uses_sigmoid = has_sigmoid_head or stream.is_multi_label
    return [ClassScores.from_logits(row, stream.labels, sigmoid=uses_sigmoid) for row in window_logits]


def collate_crop(stream: Stream, items: Sequence[Any], crop: int) -> Any:
    """Return the model input for one crop of a window."""
    return stream.collate(items if stream.crops == 1 else [item[crop] for item in items])


@contextmanager
def _hint_numpy_inputs(function: str) -> Iterator[None]:
    """If a plug-in's function fails as if it expected tensors, add to the error that it gets NumPy arrays."""
    try:
        yield
    except (TypeError, AttributeError) as error:
        raise TypeError(f"the {function} gets NumPy arrays: {error}") from error
