"""Collects the frames of each time step, and keeps the steps in order while the model answers in the background.

frames     0 1 2 3 4 5            every=4f, clips of 3 frames
steps     |   0   | 1 |
clips      0 2 3   4 5            the sampler's clip is 4 5 5, but no frame is sent twice
"""

import threading
from collections import deque
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import Future
from fractions import Fraction
from functools import partial
from itertools import pairwise
from typing import Any, NamedTuple

import numpy as np
from PIL import Image

from ..._utils.signals import POLL_SECONDS, raise_if_stopped, set_stop_condition, wait_for_result
from ...errors import MediaError, SettingsError
from ...extraction.chunks import Chunk
from ...extraction.inference.window_planning import ClipPlanner
from ...extraction.sampling.base import Sampler
from ...extraction.time_steps import EmbeddingChunk, EmbeddingSpan, TimedEmbedding, pack_embeddings
from ...media import Frame
from ...media.timeline.segments import format_seconds
from ...messages import Hint, Message, either
from ...runtimes.memory_budget import format_gigabytes, get_memory_budget
from ...runtimes.timing import timed
from .base import ChatStream, Clip, RefusedClipError

MAX_FRAME_GAP_SECONDS = 10  # between frames that are further apart, whole scenes may go unseen


class _HeldFrame(NamedTuple):
    prepared: Any
    seconds: Fraction
    num_bytes: int


class ClipChain:
    """Computes the time steps of one time range. Implements `Chain`."""

    def __init__(self, stream: ChatStream, sampler: Sampler) -> None:
        assert sampler.step_grid is not None
        self._stream = stream
        self._grid = sampler.step_grid
        self._planner = ClipPlanner(sampler, stream, output=stream)
        self._frames: dict[int, _HeldFrame] = {}  # by item index, for as long as a later clip may need them
        self._num_started = 0
        self._running: deque[Future[TimedEmbedding]] = deque()
        self._canceled = threading.Event()

    def push(self, items: Chunk[Frame]) -> Iterator[EmbeddingChunk]:
        for frame in items.items:
            self._hold(frame)
            for indices in self._planner.add(1):
                self._start_step(indices)
                yield from self._pop_finished()  # an error must not wait until all steps have started
            oldest_needed = self._planner.oldest_needed
            self._frames = {index: held for index, held in self._frames.items() if index >= oldest_needed}
        yield from self._pop_finished()

    def end(self, items: Chunk[Frame]) -> Iterator[EmbeddingChunk]:
        return self.push(items)

    @property
    def is_ready(self) -> bool:
        return all(step.done() for step in self._running)

    def drain(self) -> Iterator[EmbeddingChunk]:
        try:
            while self._running:
                with timed("waiting for the model"):
                    step = wait_for_result(self._running.popleft())
                yield from pack_embeddings([step])
        except BaseException:  # such as Ctrl-C, after which the model must not keep running
            self.cancel()
            raise

    def cancel(self) -> None:
        self._canceled.set()
        self._running.clear()
        self._frames.clear()

    def _pop_finished(self) -> Iterator[EmbeddingChunk]:
        while self._running and self._running[0].done():
            yield from pack_embeddings([self._running.popleft().result()])

    def _hold(self, frame: Frame) -> None:
        with timed("preprocessing"):
            rgb = self._stream.preprocess_frame(frame)
            prepared = self._stream.prepare_frame(Image.fromarray(rgb))
        self._frames[self._planner.num_items] = _HeldFrame(prepared, frame.source_seconds, rgb.nbytes)
        limit = get_memory_budget().limit
        if sum(held.num_bytes for held in self._frames.values()) > limit:
            cause = Message("the frames of a window exceed the {memory_limit} of {}", format_gigabytes(limit))
            hint = either(Hint("lower {stack_size} or {max_side}"), Hint("raise {memory_limit}"))
            raise SettingsError(cause, hints=[hint])

    def _start_step(self, indices: Sequence[int]) -> None:
        step = self._num_started
        self._num_started += 1
        # A short window repeats frames, and so does a decoder that has lost some.
        by_time = {self._frames[index].seconds: self._frames[index].prepared for index in indices}
        start, end = self._grid.locate_seconds(step)
        start, end = max(start, float(self._grid.start)), min(end, float(self._grid.end))
        seconds = [max(0.0, float(time) - start) for time in by_time]  # the first frame may appear before the window
        self._warn_if_sparse(seconds)
        clip = Clip(list(by_time.values()), seconds, end - start, self._canceled)
        span = EmbeddingSpan(self._grid.get_start(step), self._grid.get_start(step + 1))
        self._running.append(self._stream.submit(partial(_compute_step, self._stream, clip, span)))

    def _warn_if_sparse(self, seconds: Sequence[float]) -> None:
        gap = max((later - earlier for earlier, later in pairwise(seconds)), default=0.0)
        if gap > MAX_FRAME_GAP_SECONDS:
            cause = (
                f"{self._stream.key}: the frames of a time step lie {gap:.3g} s apart, and the model misses the rest"
            )
            hint = either(Hint("for shorter steps, give {segments}", segments="shots"), Hint("{every}", every="10s"))
            if self._grid.has_own_windows:  # shorter steps would not shorten a given window
                hint = either(Hint("shorten {window}"), Hint("raise {stack_size}"))
            self._stream.warn_once("sparse frames", Message("{}", cause, hints=[hint]))


def _compute_step(stream: ChatStream, clip: Clip, span: EmbeddingSpan) -> TimedEmbedding:
    set_stop_condition(clip.canceled.is_set)
    try:
        raise_if_stopped()
        values, text = stream.compute(stream, clip)
    except RefusedClipError as refusal:
        return _salvage_step(stream, span, refusal)
    finally:
        set_stop_condition(lambda: False)  # the thread may belong to a pool
    return TimedEmbedding(EmbeddingSpan(span.seconds, span.end_seconds, text=text), values)


def _salvage_step(stream: ChatStream, span: EmbeddingSpan, refusal: RefusedClipError) -> TimedEmbedding:
    """Return a refused time step without an answer. Raises MediaError unless the stream salvages."""
    step = f"the time step from {format_seconds(span.seconds)} to {format_seconds(span.end_seconds)}"
    if not stream.salvages:
        hint = Hint("{salvage} saves the video without the refused steps' answers", salvage=True)
        raise MediaError(Message("{}: {}", step, refusal), hints=[hint]) from None
    filler = "an empty text" if stream.has_texts else "NaN"
    loss = Message("{} has {} for {}: {}", stream.key, filler, step, refusal)
    assert isinstance(stream.embedding_shape, tuple)
    values = np.full(stream.embedding_shape, 0 if stream.has_texts else np.nan, np.float32)  # a text's values are flags
    return TimedEmbedding(EmbeddingSpan(span.seconds, span.end_seconds, loss=loss), values)


class ClipLimit:
    """Limits the number of clips that wait for a model, across all videos of a process."""

    def __init__(self, max_clips: int) -> None:
        self._room = threading.Semaphore(max_clips)

    def start[T](self, submit: Callable[[], Future[T]]) -> Future[T]:
        """Wait until there is room for another clip, and then call `submit`."""
        with timed("waiting for the model"):
            while not self._room.acquire(timeout=POLL_SECONDS):
                raise_if_stopped()
        try:
            future = submit()
        except BaseException:
            self._room.release()
            raise
        future.add_done_callback(lambda _: self._room.release())
        return future
