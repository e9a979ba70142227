"""Groups windows into batches, also across videos, and runs the model on them in the background."""

import threading
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import Future
from contextlib import contextmanager
from dataclasses import dataclass, replace
from functools import partial
from typing import Any

import numpy as np

from ..._utils.capture_lock import gpu_work
from ...errors import MediaError
from ...messages import AnyHint
from ...runtimes.base import Array
from ...runtimes.conversion_status import report_pass_advanced
from ...runtimes.gpu_allocator import retry_with_spilling
from ...runtimes.model_runner import ModelRunner, concatenate_outputs
from ...runtimes.thread_pools import get_thread_pools
from ..chunks import Chunk
from ..predictions.class_scores import ClassScores
from ..predictions.zero_shot import ZeroShotHead
from ..stream import Stream
from ..time_steps import NO_ANNOTATION, EmbeddingChunk, EmbeddingSpan, pack_embeddings
from .backlog import WAITING_FOR_MODEL, Backlog, Stage
from .preprocessing_task import ItemSize, PreprocessingTask

ItemRef = tuple[PreprocessingTask, int]  # an item that is being preprocessed, and its position in the task
Forward = Callable[[Sequence[Any], int], tuple[Array, Array | None]]  # see `ModelRunner.__call__`

SLOW_BATCH_SECONDS = 0.2  # the reader may wait for many such batches in a row, which must not look like a hang


@dataclass(frozen=True, eq=False)
class PendingWindows:
    """Consecutive windows of one video, whose embeddings are yet to be computed.

    Attributes:
        chunk: The items of each window, with the window's time range and padding.
        first_item: The size of the video's first item. It identifies the video, and fixes the shape of all later items.
        allows_any_shape: Set for audio that is cut into time steps, whose pieces may differ in length. There is then
            only one window.
        list_steps: With `Stream.steps`, a function for each window. Given the number of steps, it returns their spans.
        size_hint: How to give all frames one size.
    """

    chunk: Chunk[list[ItemRef]]
    first_item: Future[ItemSize]
    allows_any_shape: bool = False
    list_steps: Sequence[Callable[[int], tuple[EmbeddingSpan, ...]]] = ()
    size_hint: AnyHint = "split the video there or re-encode it"

    def __len__(self) -> int:
        return len(self.chunk.items)

    def __getitem__(self, rows: slice) -> PendingWindows:
        return replace(self, chunk=self.chunk[rows], list_steps=self.list_steps[rows])

    def check_shape(self, model: str) -> tuple[int, ...]:
        """Wait for preprocessing and return the items' shape. Raises MediaError if it changes within the video."""
        expected = self.first_item.result().shape
        preprocessed = self._wait_for_tasks()
        for window in self.chunk.items:
            for task, position in window:
                actual = preprocessed[task][position].shape
                if self.allows_any_shape:
                    expected = actual
                if actual != expected:
                    before, after = (" × ".join(map(str, shape)) for shape in (expected, actual))
                    raise MediaError(
                        f"the frame size changes at {float(task.times.get_start(position)):.2f} s, and {model} needs "
                        f"one size (preprocessed to {before} before, {after} after)",
                        hints=[self.size_hint],
                    )
        return expected

    def list_inputs(self, stream: Stream) -> list[list[Any]]:
        """Return the preprocessed items of each window, or their encodings."""
        if stream.encodes:
            return [[task.get_encoding(position) for task, position in window] for window in self.chunk.items]
        preprocessed = self._wait_for_tasks()
        return [[preprocessed[task][position] for task, position in window] for window in self.chunk.items]

    def to_embeddings(self, values: Array, scores: Sequence[ClassScores] | None) -> EmbeddingChunk:
        """Attach the windows' time ranges, padding and predicted classes to the model's outputs."""
        annotations = [NO_ANNOTATION] * len(self) if scores is None else list(map(NO_ANNOTATION.with_scores, scores))
        steps = [list_steps(values.shape[1]) for list_steps in self.list_steps] or [()] * len(self)
        return EmbeddingChunk(values, self.chunk.times, self.chunk.padding, annotations, steps)  # type: ignore[arg-type]

    def _wait_for_tasks(self) -> dict[PreprocessingTask, Sequence[Any]]:
        tasks = {task: None for window in self.chunk.items for task, _ in window}
        return {task: task.preprocessed.result() for task in tasks}


PartResults = dict[PendingWindows, EmbeddingChunk | Exception]


class Batch:
    """Windows that share a forward pass. They come in parts, each from one video."""

    def __init__(self, stream: Stream, model: ModelRunner, size: int) -> None:
        self.parts: list[PendingWindows | None] = []  # None replaces a canceled or computed part
        self.num_windows = 0
        self.results: Future[list[EmbeddingChunk | Exception | None]] = Future()  # one per part
        self._stream = stream
        self.model = model
        self._size = size

    def submit(self) -> None:
        """Run the batch in the background. All tasks that the batch waits for are submitted first."""
        if self._stream.encodes:
            positions: dict[PreprocessingTask, dict[int, None]] = {}  # ordered sets
            for window in [window for part in self._list_uncanceled() for window in part.chunk.items]:
                for task, position in window:
                    positions.setdefault(task, {})[position] = None
            for task, needed in positions.items():
                task.encode(needed, self._size)
        get_thread_pools().inference.submit(self._run)

    def _list_uncanceled(self) -> list[PendingWindows]:
        return [part for part in self.parts if part is not None]

    def _run(self) -> None:
        started_at = time.monotonic()
        try:
            results = self._compute()
            self.parts = [None] * len(results)  # frees the inputs, since a video may wait long for its last batch
            self.results.set_result(results)
        except BaseException as error:  # such as `sys.exit()` in a model: the caller must not wait forever
            self.results.set_exception(error)
        if time.monotonic() - started_at > SLOW_BATCH_SECONDS:
            report_pass_advanced()

    def _compute(self) -> list[EmbeddingChunk | Exception | None]:
        """Compute the parts, grouped by shape, and return each part's embeddings or error."""
        results: PartResults = {}
        by_shape: dict[tuple[int, ...], list[PendingWindows]] = {}
        for part in self._list_uncanceled():
            try:
                by_shape.setdefault(part.check_shape(self._stream.model), []).append(part)
            except Exception as error:  # fails this part only, not the rest of the batch
                results[part] = error
        for shape, parts in by_shape.items():
            results |= self._compute_group(shape, parts)
        return [None if part is None else results.get(part) for part in self.parts]

    def _compute_group(self, shape: tuple[int, ...], parts: Sequence[PendingWindows]) -> PartResults:
        """Return the embeddings or the error of each part. All their items have the same shape."""
        try:
            embeddings = compute_embeddings(self._stream, self.model, self._size, shape, parts)
            return dict(zip(parts, embeddings, strict=True))
        except Exception as error:
            videos = dict.fromkeys(part.first_item for part in parts)
            if len(videos) == 1:
                return dict.fromkeys(parts, error)
        results: PartResults = {}
        for video in videos:  # retry separately, so that one video cannot fail the others in its batch
            results |= self._compute_group(shape, [part for part in parts if part.first_item is video])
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

    def add(self, batch: Batch, count: int) -> None:
        """Count `count` windows of this batch."""
        self._num_submitted += count
        batch.results.add_done_callback(lambda _: self._count_computed(count))

    def _count_computed(self, count: int) -> None:
        with self._lock:
            self._num_computed += count


class Batcher:
    """Groups each stream's windows into batches. With `across_videos`, a batch may mix several videos.

    Attributes:
        backlog: The started batches, and the preprocessing tasks of the same reader.
    """

    def __init__(self, *, across_videos: bool = False) -> None:
        self.across_videos = across_videos
        self.backlog = Backlog()
        self._open: dict[int, Batch] = {}  # by id(stream): a plug-in's subclass may be unhashable
        self._max_started: dict[ModelRunner, int] = {}

    def add(
        self, stream: Stream, model: ModelRunner, size: int, windows: PendingWindows, max_started: int
    ) -> list[tuple[Batch, int, int]]:
        """Deal windows into batches, and return (batch, index of the part, windows) for each. Full batches start.

        With `max_started` unfinished batches, the model has enough work.
        """
        self._max_started[model] = max_started
        slots = []
        first = 0
        while first < len(windows):
            if id(stream) not in self._open:
                self._open[id(stream)] = Batch(stream, model, size)
            batch = self._open[id(stream)]
            # The batch may already exceed `size`, if that was just reduced to fit in memory.
            count = min(len(windows) - first, max(1, size - batch.num_windows))
            slots.append((batch, len(batch.parts), count))
            batch.parts.append(windows if count == len(windows) else windows[first : first + count])
            batch.num_windows += count
            first += count
            if batch.num_windows >= size:
                self.flush(stream)
        return slots

    def flush(self, stream: Stream) -> None:
        """Start the stream's batch, even if it is not full."""
        if id(stream) in self._open:
            self._start(self._open.pop(id(stream)))

    def flush_all(self) -> None:
        for key in list(self._open):
            self._start(self._open.pop(key))

    def _start(self, batch: Batch) -> None:
        self.backlog.add(Stage(batch.model, WAITING_FOR_MODEL), batch.results, capacity=self._max_started[batch.model])
        batch.submit()


def compute_embeddings(
    stream: Stream, model: ModelRunner, size: int, shape: tuple[int, ...], parts: Sequence[PendingWindows]
) -> list[EmbeddingChunk]:
    """Run the model on windows whose items have one shape, in passes of at most `size` inputs."""
    if stream.is_autoregressive:
        return _generate_embeddings(stream, model, size, parts)
    probe = stream.probe
    forward = partial(model.run_or_tile, shape)
    if probe is not None:
        forward = partial(probe.run_batch, model.select_for(shape), tuple(shape))
    windows = [window for part in parts for window in part.list_inputs(stream)]
    features, logits = _run_passes(stream, forward, size, windows)
    with _hint_numpy_inputs(f"postprocess of {stream.key}"):
        values = np.asarray(stream.postprocess(features, shape))
    if stream.crops > 1:
        values = values.reshape(len(windows), stream.crops, *values.shape[1:])
    if len(values) != len(windows):
        raise ValueError(f"{stream.model} has returned {len(values)} embeddings for {len(windows)} inputs")
    scores = _score_classes(stream, model, logits, len(windows))
    return [part.to_embeddings(values[rows], None if scores is None else scores[rows]) for part, rows in _locate(parts)]


def _locate(parts: Sequence[PendingWindows]) -> Iterator[tuple[PendingWindows, slice]]:
    """Yield each part with its rows in the batch."""
    first = 0
    for part in parts:
        yield part, slice(first, first + len(part))
        first += len(part)


def _generate_embeddings(
    stream: Stream, model: ModelRunner, size: int, parts: Sequence[PendingWindows]
) -> list[EmbeddingChunk]:
    items = [item for part in parts for window in part.chunk.items for item in window]
    pairs = [(task.preprocessed.result()[position], task.excerpts[position]) for task, position in items]
    (embeddings,) = pack_embeddings(model.generate(stream.generate_embeddings, pairs, size))
    return [embeddings[rows] for _, rows in _locate(parts)]


def _run_passes(
    stream: Stream, forward: Forward, size: int, windows: Sequence[Sequence[Any]]
) -> tuple[Array, Array | None]:
    """Return the features and logits, (windows × crops, …). Each crop of a window is a separate model input."""

    def collate(crops: Sequence[tuple[Sequence[Any], int]]) -> list[Any]:
        return [collate_crop(stream, items, index) for items, index in crops]

    crops = [(items, index) for items in windows for index in range(stream.crops)]
    passes = []
    for start in range(0, len(crops), size):
        with gpu_work(), _hint_numpy_inputs(f"collate of {stream.key}"):
            inputs = retry_with_spilling(partial(collate, crops[start : start + size]))
        passes.append(forward(inputs, size))
        del inputs  # free these clips before the next clips are built
    return concatenate_outputs(passes)


def _score_classes(
    stream: Stream, model: ModelRunner, logits: Array | None, num_windows: int
) -> list[ClassScores] | None:
    """Return each window's class scores, from the mean logits of its crops. None without predictions."""
    if logits is None or stream.labels is None:
        return None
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
