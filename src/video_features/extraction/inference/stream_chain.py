"""`StreamChain`: takes chunks of one time range, and returns chunks of embeddings.

Each chunk is preprocessed by one task. Windows are formed meanwhile, from references to the task's future results.
For I3D's flow stream, one chain feeds another:

    frames     0 1 2 3 | 4 5 6 7 | 8 9        three chunks
    flow       0 1 2 3 | 4 5 6 7 | 8          windows of 2 frames, step 1: one flow field per pair
    I3D        0 … 3     4 … 7                windows of 4 flow fields, step 4; field 8 is never computed
"""

import math
from collections import deque
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import Future
from dataclasses import dataclass, field
from functools import partial
from typing import Any

import numpy as np

from ..._utils.signals import raise_if_stopped, wait_for_result
from ...errors import SettingsError
from ...media.timeline.tick_ranges import TickRanges
from ...media.timeline.windows import Window
from ...messages import AnyHint, Hint, Message, either
from ...runtimes.memory_budget import format_gigabytes, get_memory_budget
from ...runtimes.thread_pools import get_thread_pools
from ...runtimes.timing import timed
from ..chunks import Chunk, concatenate_chunks
from ..sampling.base import Sampler
from ..stream import Stream
from ..time_steps import EmbeddingChunk
from .backlog import WAITING_FOR_MODEL, WAITING_FOR_PREPROCESSING, Stage
from .batching import Batch, Batcher, ItemRef, PendingWindows, WindowCounter
from .model_host import ModelHost
from .preprocessing_task import ItemSize, PreprocessingTask, estimate_frame_bytes
from .window_planning import ClipPlanner, WindowPlanner, close_gaps


@dataclass(frozen=True)
class Inference:
    """The loaded models of a feature, and how their inputs are batched."""

    get_host: Callable[[Stream], ModelHost]
    batcher: Batcher
    batch_size: int | None  # as requested by the user
    item_shapes: dict[str, tuple[int, ...]] = field(default_factory=dict)  # each stream's latest input shape
    window_counter: WindowCounter = field(default_factory=WindowCounter)
    on_windows: Callable[[Stream, PendingWindows], None] | None = None  # called for all submitted windows
    size_hint: AnyHint = PendingWindows.size_hint


class StreamChain:
    """Runs one stream's model on one time range. `push` the items, then call `end` and `drain`.

    It yields embeddings in order, and holds at most one window of items and a few batches. If the stream consumes
    another stream (`Stream.over`), as I3D consumes optical flow, the items first pass through an upstream
    `StreamChain`. `consumers` lists the streams downstream of this stream, nearest first.
    """

    def __init__(
        self, stream: Stream, sampler: Sampler, inference: Inference, consumers: Sequence[Stream] = ()
    ) -> None:
        """Set up the windowing and batching of one model's inputs.

        Models can be chained, as optical flow feeds I3D. `stream.over` is the upstream model, if any, and `consumers`
        are the downstream models, nearest first. An item is a frame, a piece of audio or an upstream output, and a
        window is the group of items that forms one model input.
        """
        self._stream = stream
        consumer = consumers[0] if consumers else None
        self._upstream: StreamChain | None = None
        if stream.over is not None:
            self._upstream = StreamChain(stream.over, sampler, inference, [stream, *consumers])
        window = stream.window
        if stream.over is not None:  # the items between windows are skipped upstream
            window = close_gaps(window)
        # If the next model takes one item at a time, it needs every output, so this model can run in full batches.
        self._next_window = None if consumer is None or consumer.window == Window() else consumer.window
        self._planner: WindowPlanner | ClipPlanner
        if sampler.makes_clips:
            self._planner = ClipPlanner(sampler, stream, output=consumers[-1] if consumers else stream)
        else:
            self._planner = WindowPlanner(window, self._next_window)
        self._allows_any_shape = sampler.step_grid is not None and sampler.media_type == "audio"
        self._margin = stream.get_margin() if consumer is None else 0  # items of context at each end
        self._last: Chunk[Any] | None = None  # the latest item, to repeat as the margin
        self._num_retained = 0  # how many of the latest items to keep for `_repeat`
        # The last window is filled by repeating items, which the first model must keep.
        if stream.window.tail == "cycle":
            self._first._num_retained = stream.frames_per_embedding
        self._inference = inference
        self._batcher = inference.batcher
        self._host = inference.get_host(stream)
        self._batch_size = self._host.choose_batch_size(stream, inference.batch_size)
        self._items: Chunk[ItemRef] = concatenate_chunks([])  # starts with the oldest item that a window may still need
        self._first_item: Future[ItemSize] | None = None
        self._is_memory_checked = False
        self._item_bytes = 0  # after preprocessing; 0 until that is known
        self._running: deque[tuple[Batch, int]] = deque()  # the batch and index of each part in flight, oldest first

    @property
    def _first(self) -> StreamChain:
        """The most upstream chain, which receives the frames or the audio."""
        return self if self._upstream is None else self._upstream._first

    def push(self, items: Chunk[Any]) -> list[EmbeddingChunk]:
        """Add frames or audio windows, and return the embeddings that are ready."""
        # Check for an interrupt here too, because one long still frame may be sampled many thousand times.
        raise_if_stopped()
        if self._margin and items:
            is_first_push = self._last is None
            self._last = items[-1:]  # `end` repeats it as the context after the last item
            if is_first_push:  # the first item is repeated as the context before it
                items = concatenate_chunks([items[[0] * self._margin], items])
        if self._upstream is not None:  # this model takes another model's outputs, as I3D takes flow
            items = concatenate_chunks(self._upstream.push(items))
        self._preprocess(items)
        return list(self._pop_ready())

    def end(self, items: Chunk[Any]) -> Iterator[EmbeddingChunk]:
        """Add the last items, and yield the embeddings that are ready."""
        planner = self._first._planner
        if isinstance(planner, WindowPlanner):
            yield from self._push_last(items, planner)
        else:
            yield from self.push(items)
        self._drain_upstream()
        yield from self._pop_ready()
        self._submit_tail()

    @property
    def is_ready(self) -> bool:
        return all(batch.results.done() for batch, _ in self._running)

    def drain(self) -> Iterator[EmbeddingChunk]:
        while self._running:
            with timed(WAITING_FOR_MODEL):
                wait_for_result(self._running[0][0].results)
            yield from self._pop_ready()

    def catch_up(self) -> Iterator[EmbeddingChunk]:
        if self._upstream is not None:
            self._preprocess(concatenate_chunks(list(self._upstream.catch_up())))
        self._flush()
        yield from self.drain()

    def cancel(self) -> None:
        if self._upstream is not None:
            self._upstream.cancel()
        for batch, index in self._running:
            batch.parts[index] = None
        self._running.clear()
        self._release_items()

    def _release_items(self) -> None:
        """Once no further window will be formed, let only the pending windows keep their items in memory."""
        self._items = self._items[:0]
        self._last = None

    def _push_last(self, items: Chunk[Any], planner: WindowPlanner) -> Iterator[EmbeddingChunk]:
        """Push the final items if any window needs them. Then add the repeats for the end margin or for a loop."""
        stream = self._stream
        num_before = planner.num_offered
        completes_window = self._count_windows(num_before + len(items)) > self._count_windows(num_before)
        if completes_window or stream.window.tail != "drop" or stream.window.spare:
            yield from self.push(items)
        if self._last is not None:
            yield from self.push(self._last[[0] * self._margin])
        num_cycled = stream.cycled(planner.num_offered)
        if num_cycled:
            self._first._repeat(num_cycled, stream.frames_per_embedding - num_cycled)

    def _count_windows(self, items: int) -> int:
        """Return how many windows this model gets from this many frames or audio windows."""
        for stream in self._stream.chain():
            items = stream.window.rows(items)
        return items

    def _drain_upstream(self) -> None:
        """Wait for the remaining embeddings of the earlier models, and add them as items."""
        upstream = self._upstream
        if upstream is not None:
            upstream._drain_upstream()
            upstream._submit_tail()
            upstream._flush()
            self._preprocess(concatenate_chunks(list(upstream.drain())))

    def _preprocess(self, items: Chunk[Any]) -> None:
        """Start preprocessing the items that lie in a window."""
        needed = self._planner.select_needed(items)
        if not needed:
            return
        size = self._host.choose_chunk_size(needed.items[0])
        for start in range(0, len(needed), size):
            self._start_task(needed[start : start + size] if len(needed) > size else needed)

    def _start_task(self, items: Chunk[Any]) -> None:
        """Wait for room in the backlog, start preprocessing a chunk, and submit the windows that it completes."""
        backlog = self._batcher.backlog
        if not get_memory_budget().has_room():
            self._batcher.flush_all()  # incomplete batches must not hold memory while they wait for more windows
        backlog.wait_for_room(len(items) * estimate_frame_bytes(items.items[0]))
        task = PreprocessingTask(self._stream, items, self._host)
        capacity = get_thread_pools().num_preprocessing_threads + 1
        backlog.add(Stage(self._host, WAITING_FOR_PREPROCESSING), task.preprocessed, capacity=capacity)
        if self._first_item is None:
            self._first_item = task.measure_first_item()
        # The batch size depends on the size of a preprocessed item, so the reader may have to wait for the first.
        if self._host.needs_item_size:
            self._check_memory(wait=True)
        self._add(items.with_items([(task, position) for position in range(len(items))]))
        self._check_memory()

    def _repeat(self, count: int, missing: int) -> None:
        """Fill the last window with `missing` more items, by cycling through the last `count` items."""
        tail = self._items.items[-count:]
        # The repeats keep the last item's timestamps. Only the final repeat records the amount of padding: windows sum
        # the padding of their items, and flow's overlapping frame pairs would count any other repeat twice.
        padding = np.zeros(missing, np.int64)
        padding[-1:] = missing
        repeats = [tail[index % count] for index in range(missing)]
        self._add(Chunk(repeats, self._items.times[[-1] * missing], padding))

    def _submit_tail(self) -> None:
        remaining = self._planner.end()
        if remaining:
            self._check_memory(wait=True)
            self._submit(remaining)
        self._release_items()
        # Frame-sized outputs cannot share a batch with other videos, whose frames may have another size.
        if not self._batcher.across_videos or self._stream.is_frame_sized:
            self._flush()

    def _flush(self) -> None:
        self._batcher.flush(self._stream)

    def _pop_ready(self) -> Iterator[EmbeddingChunk]:
        """Yield the finished embeddings in order, or raise a window's error."""
        while self._running and self._running[0][0].results.done():
            batch, index = self._running.popleft()
            result = batch.results.result()[index]
            if not isinstance(result, EmbeddingChunk):  # an exception, or None if the windows were canceled
                raise result or AssertionError("canceled windows have no result")
            assert self._first_item is not None
            self._inference.item_shapes[self._stream.key] = self._first_item.result().shape
            yield result

    def _add(self, items: Chunk[ItemRef]) -> None:
        """Buffer items, submit the windows that they complete, and drop the items that no later window needs."""
        self._items = concatenate_chunks([self._items, items]) if self._items else items
        complete_windows = self._planner.add(len(items))
        if complete_windows:
            self._submit(complete_windows)
            if self._next_window is not None:  # a downstream model needs these outputs, so do not wait for a full batch
                self._flush()
        num_to_keep = max(self._planner.num_items - self._planner.oldest_needed, self._num_retained)
        if len(self._items) > num_to_keep:
            self._items = self._items[len(self._items) - num_to_keep :]
        if isinstance(self._planner, ClipPlanner):
            self._check_buffered_frames()

    def _check_buffered_frames(self) -> None:
        """Raise SettingsError if windows overlap so much that the frames of later clips do not fit in memory."""
        limit = get_memory_budget().limit
        if len(self._items) * self._item_bytes > limit:
            cause = Message(
                "the frames of overlapping windows exceed the {memory_limit} of {}", format_gigabytes(limit)
            )
            raise SettingsError(cause, hints=[either(Hint("shorten {window}"), Hint("raise {memory_limit}"))])

    def _submit(self, windows: Sequence[Sequence[int]]) -> None:
        """Hand these windows, which hold item indices, to the batcher."""
        inference = self._inference
        groups = [[window] for window in windows] if self._allows_any_shape else [windows]
        for pending in map(self._gather, groups):
            slots = self._batcher.add(self._stream, self._host.runner, self._batch_size, pending, self._max_started)
            for batch, index, count in slots:
                self._running.append((batch, index))
                inference.window_counter.add(batch, count)
            if inference.on_windows is not None:
                inference.on_windows(self._stream, pending)

    def _gather(self, windows: Sequence[Sequence[int]]) -> PendingWindows:
        """Pad the windows, and look up their items and times."""
        assert self._first_item is not None
        stream, buffered = self._stream, self._items
        size = stream.window.size
        num_missing = [size - len(window) for window in windows]
        padded = [window if len(window) == size else stream.pad(window, size) for window in windows]
        rows = np.array(padded) - (self._planner.num_items - len(buffered))  # (windows, size)
        chunk = Chunk(
            [[buffered.items[row] for row in window] for window in rows.tolist()],
            TickRanges(buffered.times.starts[rows[:, 0]], buffered.times.ends[rows[:, -1]], buffered.times.timescale),
            buffered.padding[rows].sum(axis=1) + num_missing,
        )
        list_steps = []
        if stream.steps is not None:
            for window, padding in zip(rows, chunk.padding.tolist(), strict=True):
                list_steps.append(partial(stream.steps.spans, buffered[window], padding))
        return PendingWindows(chunk, self._first_item, self._allows_any_shape, list_steps, self._inference.size_hint)

    @property
    def _max_started(self) -> int:
        """With this many unfinished batches, the model has enough work. With fewer, a thread might be idle."""
        pools, window = get_thread_pools(), self._stream.window
        # One batch per inference thread and one more, or enough small batches to occupy the preprocessing threads.
        windows_at_once = pools.num_preprocessing_threads * self._host.chunk_size // min(window.step, window.size)
        count = max(pools.num_inference_threads + 1, windows_at_once // self._batch_size)
        # A model that feeds another, as flow feeds I3D, gets a whole clip's windows at once. Allow one more clip.
        if self._next_window is not None:
            count += math.ceil(min(self._next_window.step, self._next_window.size) / self._batch_size)
        return count

    def _check_memory(self, *, wait: bool = False) -> None:
        """Once the first item is preprocessed, use its size in bytes to choose a batch size that fits in memory.

        Raises SettingsError if even one embedding's frames do not fit. With `wait`, blocks until the item is ready.
        """
        if self._is_memory_checked or self._first_item is None:
            return
        if not wait and not self._first_item.done():
            return
        self._is_memory_checked = True
        try:
            first_item = self._first_item.result()
        except Exception:  # raised later, by the windows that use the task
            return
        self._item_bytes = first_item.nbytes
        window = self._stream.window
        # If this model feeds another, as flow feeds I3D, one embedding needs `next_window.size` of its outputs.
        next_window = self._next_window or Window()
        frames_per_embedding = (next_window.size - 1) * window.step + window.size
        self._stream.check_memory(frames_per_embedding, first_item.nbytes)
        previous_size = self._batch_size
        self._batch_size = self._host.choose_batch_size(self._stream, self._inference.batch_size, first_item)
        if self._batch_size < previous_size:
            self._flush()  # run the waiting windows now, as they may already fill the smaller batch
