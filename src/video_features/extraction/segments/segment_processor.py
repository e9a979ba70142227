"""Computes the embeddings of one continuous time range, which is either a whole source or one segment.

Frames are preprocessed in chunks, and then grouped into the windows of each model. For I3D's flow stream:

    frames     0 1 2 3 | 4 5 6 7 | 8 9        each chunk is preprocessed by one task
    flow       0 1 2 3 | 4 5 6 7 | 8          windows of 2 frames, step 1: one flow field per pair
    I3D        0 … 3     4 … 7                windows of 4 flow fields, step 4; field 8 is never computed
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable, Iterator, Sequence
from concurrent.futures import Future
from contextlib import suppress
from dataclasses import dataclass, field, replace
from typing import Any

from ..._utils.signals import raise_if_stopped, wait_for_result
from ...errors import SettingsError
from ...media import AudioChunk, Frame
from ...media.timeline.windows import Window
from ...messages import Hint, Message, either
from ...runtimes.memory_budget import format_gigabytes, get_memory_budget
from ...runtimes.thread_pools import get_thread_pools
from ...runtimes.timing import timed
from ..inference.batching import (
    Batch,
    Batcher,
    InputItem,
    ItemRef,
    ItemSize,
    PendingWindow,
    PreprocessingChunk,
    WindowCounter,
    estimate_frame_bytes,
)
from ..inference.model_host import ModelHost, is_small_frame
from ..inference.window_planning import ClipPlanner, WindowPlanner, close_gaps
from ..sampling.adaptive_audio_sampler import AdaptiveExcerpt
from ..sampling.base import Sampler
from ..sampling.continuous_sampler import ContinuousSampler
from ..sampling.visual_sampler import build_frame_filter
from ..stream import Chain, Stream
from ..time_steps import EmbeddingSpan, OverlapJoiner, StepJoiner, TimedEmbedding
from .state_pooling import StatePooler
from .temporal_pooling import StepPooler

CHUNKS_PER_MEMORY_LIMIT = 16  # at least this many chunks of frames fit within the memory limit

KeyedEmbeddings = Iterator[tuple[str, TimedEmbedding]]  # (stream key, embedding)


@dataclass(frozen=True)
class Inference:
    """The loaded models of a feature, and how their inputs are batched."""

    get_host: Callable[[Stream], ModelHost]
    batcher: Batcher
    batch_size: int | None  # as requested by the user
    item_shapes: dict[str, tuple[int, ...]] = field(default_factory=dict)  # each stream's latest input shape
    window_counter: WindowCounter = field(default_factory=WindowCounter)
    on_window: Callable[[Stream, PendingWindow], None] | None = None  # called for each submitted window


class SegmentProcessor:
    """Computes the embeddings of one time range. `push` every decoded sample, then call `end` and `drain`.

    These methods are lazy: their results must be iterated. `on_frame` sees each frame before its embedding is yielded.
    """

    def __init__(
        self,
        streams: Sequence[Stream],
        sampler: Sampler,
        inference: Inference,
        on_frame: Callable[[Any], object] | None = None,
    ) -> None:
        """Create a chain for each stream, such as I3D's RGB and flow. A chain runs the stream's models on the input."""
        self.sampler = sampler
        self._chains: dict[str, Chain] = {
            stream.key: stream.create_chain(sampler) or StreamChain(stream, sampler, inference) for stream in streams
        }
        # A joiner converts the outputs of consecutive windows to time steps. By default, each window is one time step.
        self.joiners: dict[str, StepJoiner] = {}
        for stream in streams:
            if isinstance(sampler, ContinuousSampler):
                self.joiners[stream.key] = StatePooler(stream, sampler, inference.get_host(stream))
            elif sampler.step_grid is not None:
                self.joiners[stream.key] = StepPooler(stream, sampler)
            elif stream.steps or stream.join:
                self.joiners[stream.key] = (stream.join or OverlapJoiner)()
        self._keys_with_own_steps = {stream.key for stream in streams if stream.join}  # such as shots
        self._counts = dict.fromkeys(self._chains, 0)  # embeddings so far, by stream
        self._padded: dict[str, TimedEmbedding] = {}  # the latest embedding of each stream, if it is padded
        self._on_frame = on_frame
        self._items: list[InputItem] = []  # the selected items that do not fill a chunk yet
        self._frame_size: tuple[int, int] | None = None
        model_chains = [stream.chain() for stream in streams]  # empty for a stream without a model
        self._first_hosts = [inference.get_host(chain[0]) for chain in model_chains if chain]
        self._is_sparse = bool(build_frame_filter([sampler]))  # whether decoding may skip frames
        self._chunk_size = 1

    @property
    def is_done(self) -> bool:
        return self.sampler.is_done

    def push(self, sample: Frame | AudioChunk) -> KeyedEmbeddings:
        """Add the next sample of a track, and yield the embeddings that are ready."""
        return self._collect(self.sampler.push(sample))

    def end(self) -> KeyedEmbeddings:
        """Signal the end of the input. The remaining windows are then in flight, or wait in the batcher."""
        yield from self._collect(self.sampler.finish())
        yield from self._push_items(self._items, is_last=True)
        self.sampler.release()

    @property
    def is_ready(self) -> bool:
        """Whether `drain` would return without waiting for a model."""
        return all(chain.is_ready for chain in self._chains.values())

    def drain(self) -> KeyedEmbeddings:
        """Wait for the remaining embeddings and yield them."""
        for key, chain in self._chains.items():
            yield from self._join_steps(key, chain.drain())
            if key in self.joiners:
                yield from self._defer_padded(key, self._drop_gaps(key, self.joiners[key].finish()))
        # Keep the streams equally long: a tail of one frame can be padded for RGB, but flow needs a pair of frames.
        for key, embedding in self._padded.items():
            if self._counts[key] == min(self._counts.values()):
                yield key, embedding

    def catch_up(self) -> KeyedEmbeddings:
        """Yield all embeddings of the samples so far, without waiting for a full chunk or batch."""
        yield from self._push_items(self._items)
        for key, chain in self._chains.items():
            if isinstance(chain, StreamChain):
                yield from self._join_steps(key, chain.catch_up())

    def cancel(self) -> None:
        self._items = []
        self.sampler.release()
        for chain in self._chains.values():
            chain.cancel()

    def _collect(self, items: Iterable[InputItem]) -> KeyedEmbeddings:
        """Gather items into chunks, and pass each full chunk on."""
        for item in items:
            if isinstance(item, Frame) and item.size != self._frame_size:
                yield from self._push_items(self._items)
                self._frame_size = item.size
            if not self._items:
                self._chunk_size = self._choose_chunk_size(item)
            self._items.append(item)
            if len(self._items) >= self._chunk_size:
                yield from self._push_items(self._items)

    def _choose_chunk_size(self, first: InputItem) -> int:
        """Return how many items to preprocess together.

        Large frames get smaller chunks, because a whole chunk is decoded before it counts against the memory limit.
        """
        frame_bytes = max(1, estimate_frame_bytes([first]))
        # Sparsely sampled large frames arrive slowly, so preprocess each frame at once.
        if self._is_sparse and not is_small_frame(first):
            return 1
        preferred = max((host.choose_chunk_size(first) for host in self._first_hosts), default=1)
        max_frames = get_memory_budget().limit // (CHUNKS_PER_MEMORY_LIMIT * frame_bytes)
        return max(1, min(preferred, max_frames))

    def _push_items(self, items: list[InputItem], *, is_last: bool = False) -> KeyedEmbeddings:
        self._items = []
        if self._on_frame is not None:
            for item in items:
                self._on_frame(item)
        for key, chain in self._chains.items():
            embeddings = chain.end(items) if is_last else chain.push(items)
            yield from self._join_steps(key, embeddings)

    def _join_steps(self, key: str, embeddings: Iterable[TimedEmbedding]) -> KeyedEmbeddings:
        """Turn the outputs of a stream's windows into time steps. Without a joiner, each output is one time step."""
        if key in self.joiners:
            embeddings = (step for embedding in embeddings for step in self.joiners[key].push(embedding))
        return self._defer_padded(key, self._drop_gaps(key, embeddings))

    def _drop_gaps(self, key: str, steps: Iterable[TimedEmbedding]) -> Iterable[TimedEmbedding]:
        if key in self._keys_with_own_steps:
            return steps
        return (step for step in steps if not self.sampler.is_in_gap(step.span.seconds, step.span.end_seconds))

    def _defer_padded(self, key: str, embeddings: Iterable[TimedEmbedding]) -> KeyedEmbeddings:
        """Yield (stream key, embedding), but hold back an embedding of a padded window until another one follows.

        If the held embedding turns out to be the last, `drain` may drop it, so that all streams have the same length.
        """
        for embedding in embeddings:
            self._counts[key] += 1
            if key in self._padded:
                yield key, self._padded.pop(key)
            if embedding.span.padding:
                self._padded[key] = embedding
            else:
                yield key, embedding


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
        self._last: list[InputItem] = []  # the latest item, to repeat as the margin
        self._num_retained = 0  # how many of the latest items to keep for `_repeat`
        # The last window is filled by repeating items, which the first model must keep.
        if stream.window.tail == "cycle":
            self._first._num_retained = stream.frames_per_embedding
        self._item_shapes = inference.item_shapes
        self._window_counter = inference.window_counter
        self._on_window = inference.on_window
        self._batcher = inference.batcher
        self._host = inference.get_host(stream)
        self._requested_batch_size = inference.batch_size
        self._batch_size = self._host.choose_batch_size(stream, inference.batch_size)
        items_at_once = get_thread_pools().num_preprocessing_threads * self._host.chunk_size
        self._preprocessed_at_once = items_at_once // min(stream.window.step, stream.window.size)  # in windows
        self._items: deque[ItemRef] = deque()  # starts with the oldest item that a window may still need
        self._first_item: Future[ItemSize] | None = None
        self._is_memory_checked = False
        self._item_bytes = 0  # after preprocessing; 0 until that is known
        self._pending_chunks: deque[Future[Sequence[Any]]] = deque()
        self._running: deque[tuple[Batch, int]] = deque()  # the batch and index of each window in flight

    @property
    def _first(self) -> StreamChain:
        """The most upstream chain, which receives the frames or the audio."""
        return self if self._upstream is None else self._upstream._first

    def push(self, items: Sequence[InputItem]) -> Sequence[TimedEmbedding]:
        """Add frames or audio windows, and return the embeddings that are ready."""
        # Check for an interrupt here too, because one long still frame may be sampled many thousand times.
        raise_if_stopped()
        # A model with a margin needs context before the first item, so that item is repeated.
        if self._margin and items:
            is_first_push = not self._last
            before = [items[0]] * self._margin if is_first_push else []
            self._last = [items[-1]]  # `end` repeats it as the context after the last item
            items = [*before, *items]
        if self._upstream is not None:  # this model takes another model's outputs, as I3D takes flow
            items = self._upstream.push(items)
        self._preprocess(items)
        return list(self._pop_ready())

    def end(self, items: Sequence[InputItem]) -> Iterator[TimedEmbedding]:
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

    def drain(self) -> Iterator[TimedEmbedding]:
        while self._running:
            with timed("waiting for the model"):
                wait_for_result(self._running[0][0].results)
            yield from self._pop_ready()

    def catch_up(self) -> Iterator[TimedEmbedding]:
        if self._upstream is not None:
            self._preprocess(list(self._upstream.catch_up()))
        self._flush()
        yield from self.drain()

    def cancel(self) -> None:
        if self._upstream is not None:
            self._upstream.cancel()
        for batch, index in self._running:
            batch.windows[index] = None
        self._running.clear()
        self._release_items()

    def _release_items(self) -> None:
        """Once no further window will be formed, let only the pending windows keep their items in memory."""
        self._items.clear()
        self._pending_chunks.clear()
        self._last = []

    def _push_last(self, items: Sequence[InputItem], planner: WindowPlanner) -> Iterator[TimedEmbedding]:
        """Push the final items if any window needs them. Then add the repeats for the end margin or for tail=cycle."""
        stream = self._stream
        num_before = planner.num_offered
        completes_window = self._count_windows(num_before + len(items)) > self._count_windows(num_before)
        if completes_window or stream.window.tail != "drop" or stream.window.spare:
            yield from self.push(items)
        if self._last:
            yield from self.push(self._last * self._margin)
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
            self._preprocess(list(upstream.drain()))

    def _preprocess(self, items: Sequence[InputItem]) -> None:
        """Start preprocessing the items that lie in a window. Blocks while too many chunks are in flight."""
        needed = self._planner.select_needed(items)
        if not needed:
            return
        size = self._host.choose_chunk_size(needed[0])
        for start in range(0, len(needed), size):
            self._start_chunk(needed[start : start + size])

    def _start_chunk(self, items: Sequence[InputItem]) -> None:
        """Start preprocessing a chunk of items. If too many chunks are in flight, first wait for the oldest chunk."""
        while self._pending_chunks and self._pending_chunks[0].done():
            self._pending_chunks.popleft()
        if len(self._pending_chunks) > get_thread_pools().num_preprocessing_threads:
            # A preprocessing error is raised later, by the windows that use the chunk.
            with timed("waiting for preprocessing"), suppress(Exception):
                wait_for_result(self._pending_chunks.popleft())
        chunk = PreprocessingChunk(self._stream, items, self._host)
        self._pending_chunks.append(chunk.preprocessed)
        if self._first_item is None:
            self._first_item = chunk.measure_first_item()
        # The batch size depends on the size of a preprocessed item, so wait for the model's very first item.
        if self._host.needs_item_size:
            self._check_memory(wait=True)
        # Buffer references to the future results, so that windows can be formed while preprocessing is running.
        self._add([_refer_to(item, chunk, position) for position, item in enumerate(items)])
        self._check_memory()

    def _repeat(self, count: int, missing: int) -> None:
        """Fill the last window with `missing` more items, by cycling through the last `count` items."""
        tail = list(self._items)[-count:]
        # The repeats keep the last item's timestamps. Only the final repeat records the amount of padding: windows sum
        # the padding of their items, and flow's overlapping frame pairs would count any other repeat twice.
        repeats = []
        for index in range(missing):
            padding = missing if index == missing - 1 else 0
            span = replace(tail[-1].span, padding=padding)
            repeats.append(tail[index % count]._replace(span=span))
        self._add(repeats)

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

    def _pop_ready(self) -> Iterator[TimedEmbedding]:
        """Yield the finished embeddings in order, or raise a window's error.

        If too many windows are pending, wait for the oldest windows, so that decoding cannot run far ahead.
        """
        # `_running` holds (batch, index in the batch) for each pending window, oldest first.
        excess = self._count_excess()
        if excess > 0:
            last_excess_batch, _ = self._running[excess - 1]
            with timed("waiting for the model"):
                wait_for_result(last_excess_batch.results)
        while self._running and (excess > 0 or self._running[0][0].results.done()):
            batch, index = self._running.popleft()
            result = batch.results.result()[index]
            if not isinstance(result, TimedEmbedding):  # an exception, or None if the window was canceled
                raise result or AssertionError("a canceled window has no result")
            excess -= 1
            assert self._first_item is not None
            # Record the shape of a preprocessed input item.
            self._item_shapes[self._stream.key] = self._first_item.result().shape
            yield result

    def _add(self, items: Sequence[ItemRef]) -> None:
        """Buffer items, submit the windows that they complete, and drop the items that no later window needs."""
        self._items += items
        complete_windows = self._planner.add(len(items))
        if complete_windows:
            self._submit(complete_windows)
            if self._next_window is not None:  # a downstream model needs these outputs, so do not wait for a full batch
                self._flush()
        num_to_keep = max(self._planner.num_items - self._planner.oldest_needed, self._num_retained)
        while len(self._items) > num_to_keep:
            self._items.popleft()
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
        """Pad these windows, which hold item indices, and hand them to the batcher."""
        assert self._first_item is not None
        first = self._planner.num_items - len(self._items)  # the index of the oldest buffered item
        size = self._stream.window.size
        buffered = list(self._items)
        pending = []
        for window in windows:
            items = [buffered[index - first] for index in window]
            padded = items if len(items) == size else self._stream.pad(items, size)
            pending.append(PendingWindow(padded, size - len(items), self._first_item, self._allows_any_shape))
        # One batch per inference thread and one more, or enough small batches to occupy the preprocessing threads.
        max_started = max(get_thread_pools().num_inference_threads + 1, self._preprocessed_at_once // self._batch_size)
        for batch, index in self._batcher.add(self._stream, self._host.runner, self._batch_size, pending, max_started):
            self._running.append((batch, index))
            self._window_counter.add(batch)
        if self._on_window is not None:
            for submitted in pending:
                self._on_window(self._stream, submitted)

    def _count_excess(self) -> int:
        """Return how many pending windows (model inputs) must finish before decoding continues; 0 or less for none.

        The limit allows one batch per inference thread, one waiting batch, and the windows that are being preprocessed.
        With a lower limit, the decoding thread would wait while an inference thread is idle.
        """
        if get_memory_budget().is_exceeded:
            self._flush()  # an incomplete batch must not wait for more windows
            return len(self._running)  # memory is short, so wait for all of them
        limit = (get_thread_pools().num_inference_threads + 1) * self._batch_size + self._preprocessed_at_once
        # A model that feeds another, as flow feeds I3D, gets a whole clip's windows at once. Allow one more clip.
        if self._next_window is not None:
            limit += min(self._next_window.step, self._next_window.size)
        return len(self._running) - limit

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
        except Exception:  # raised later, by the windows that use the chunk
            return
        self._item_bytes = first_item.nbytes
        window = self._stream.window
        # If this model feeds another, as flow feeds I3D, one embedding needs `next_window.size` of its outputs.
        next_window = self._next_window or Window()
        frames_per_embedding = (next_window.size - 1) * window.step + window.size
        self._stream.check_memory(frames_per_embedding, first_item.nbytes)
        previous_size = self._batch_size
        self._batch_size = self._host.choose_batch_size(self._stream, self._requested_batch_size, first_item)
        if self._batch_size < previous_size:
            self._flush()  # run the waiting windows now, as they may already fill the smaller batch


def _refer_to(item: InputItem, chunk: PreprocessingChunk, position: int) -> ItemRef:
    if isinstance(item, TimedEmbedding):
        return ItemRef(item.span, chunk, position)
    span = EmbeddingSpan(item.seconds, item.end_seconds, getattr(item, "padding", 0))
    excerpt = item if isinstance(item, AdaptiveExcerpt) else None
    return ItemRef(span, chunk, position, excerpt, item.source_seconds if isinstance(item, Frame) else None)
