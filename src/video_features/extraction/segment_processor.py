"""Turns the samples of one continuous time range, a whole source or one segment, into embeddings."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Any

from ..media import AudioChunk, Frame
from ..runtimes.memory_budget import get_memory_budget
from .algorithm_stream import AlgorithmStream, Chain
from .batching import Batcher
from .preprocessing_chunk import InputItem, estimate_frame_bytes
from .sampling.base import Sampler
from .sampling.frame_sampler import build_frame_filter
from .stream import Stream
from .stream_chain import StreamChain
from .time_steps import OverlapJoiner, TimedEmbedding

CHUNKS_PER_MEMORY_LIMIT = 16  # at least this many chunks of frames fit within the memory limit

KeyedEmbeddings = Iterator[tuple[str, TimedEmbedding]]  # (stream key, embedding)


class SegmentProcessor:
    """Samples a time range and feeds it to the chain of each stream: `push` every sample, then `end` and `drain`.

    These methods are lazy: their results must be iterated. `on_frame` sees each frame before its embedding is yielded.
    """

    def __init__(
        self,
        streams: Sequence[Stream],
        sampler: Sampler,
        batcher: Batcher,
        batch_size: int | None,
        on_frame: Callable[[Any], object] | None = None,
    ) -> None:
        self.sampler = sampler
        self._chains: dict[str, Chain] = {
            stream.key: stream.create_chain(stream, sampler)
            if isinstance(stream, AlgorithmStream)
            else StreamChain(stream, batch_size, batcher)
            for stream in streams
        }
        self.joiners = {
            stream.key: (stream.join or OverlapJoiner)() for stream in streams if stream.steps or stream.join
        }
        self._counts = dict.fromkeys(self._chains, 0)
        self._padded: dict[str, TimedEmbedding] = {}  # the latest embedding of each stream, if it is padded
        self._on_frame = on_frame
        self._items: list[InputItem] = []  # selected, but too few for a chunk
        self._frame_size: tuple[int, int] | None = None
        chunk_size = max((link.state.chunk_size for stream in streams for link in stream.chain()[:1]), default=1)
        # Sparse frames arrive slowly, so each is sent on without waiting for the next.
        self._chunk_size = self._max_chunk_size = 1 if build_frame_filter([sampler]) else chunk_size

    @property
    def is_done(self) -> bool:
        return self.sampler.is_done

    def push(self, sample: Frame | AudioChunk) -> KeyedEmbeddings:
        """Add the next sample of a track, and yield the embeddings that are ready."""
        for item in self.sampler.push(sample):
            if isinstance(item, Frame) and item.size != self._frame_size:
                yield from self._push_items(self._items)
                self._choose_chunk_size(item)
            self._items.append(item)
            if len(self._items) >= self._chunk_size:
                yield from self._push_items(self._items)

    def end(self) -> KeyedEmbeddings:
        """Signal the end of the input. The remaining windows are then in flight, or wait in the batcher."""
        return self._push_items([*self._items, *self.sampler.finish()], is_last=True)

    @property
    def is_ready(self) -> bool:
        """Whether `drain` would return without waiting for a model."""
        return all(chain.is_ready for chain in self._chains.values())

    def drain(self) -> KeyedEmbeddings:
        """Wait for the remaining embeddings and yield them."""
        for key, chain in self._chains.items():
            yield from self._join_steps(key, chain.drain())
            if key in self.joiners:
                yield from self._defer_padded(key, self.joiners[key].finish())
        # Keep the streams equally long: a tail of one frame can be padded for RGB, but flow needs a pair of frames.
        for key, embedding in self._padded.items():
            if self._counts[key] == min(self._counts.values()):
                yield key, embedding

    def cancel(self) -> None:
        for chain in self._chains.values():
            chain.cancel()

    def _choose_chunk_size(self, frame: Frame) -> None:
        """Use smaller chunks for large frames: a chunk is decoded before its memory is reserved."""
        self._frame_size = frame.size
        max_frames = get_memory_budget().limit // (CHUNKS_PER_MEMORY_LIMIT * max(1, estimate_frame_bytes([frame])))
        self._chunk_size = max(1, min(self._max_chunk_size, max_frames))

    def _push_items(self, items: list[InputItem], *, is_last: bool = False) -> KeyedEmbeddings:
        self._items = []
        if self._on_frame is not None:
            for item in items:
                self._on_frame(item)
        for key, chain in self._chains.items():
            yield from self._join_steps(key, chain.end(items) if is_last else chain.push(items))

    def _join_steps(self, key: str, embeddings: Iterable[TimedEmbedding]) -> KeyedEmbeddings:
        if key in self.joiners:
            embeddings = (step for embedding in embeddings for step in self.joiners[key].push(embedding))
        return self._defer_padded(key, embeddings)

    def _defer_padded(self, key: str, embeddings: Iterable[TimedEmbedding]) -> KeyedEmbeddings:
        for embedding in embeddings:
            self._counts[key] += 1
            if key in self._padded:
                yield key, self._padded.pop(key)
            if embedding.span.padding:
                self._padded[key] = embedding
            else:
                yield key, embedding
