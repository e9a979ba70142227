"""Computes the embeddings of one continuous time range, which is either a whole source or one segment.

sampler → chunks of a size that suits the models → a chain for each stream → time steps
"""

from collections.abc import Callable, Iterable, Iterator, Sequence
from fractions import Fraction
from itertools import groupby
from typing import Any

import numpy as np

from ...media import AudioChunk, Frame
from ...media.timeline.tick_ranges import TickRanges
from ..chunks import Chunk, concatenate_chunks, unpack_frames
from ..inference.model_host import is_small_frame
from ..inference.preprocessing_task import InputItem, estimate_frame_bytes, limit_chunk_size
from ..inference.stream_chain import Inference, StreamChain
from ..sampling.base import AudioExcerpt, Sampler
from ..sampling.continuous_sampler import ContinuousSampler
from ..sampling.visual_sampler import build_frame_filter
from ..stream import Chain, Stream
from ..time_steps import EmbeddingChunk, OverlapJoiner, StepJoiner, pack_embeddings
from .state_pooling import StatePooler
from .temporal_pooling import StepPooler

Sample = Chunk[Frame] | AudioChunk
KeyedEmbeddings = Iterator[tuple[str, EmbeddingChunk]]  # (stream key, embeddings)


class SegmentProcessor:
    """Computes the embeddings of one time range. `push` every decoded sample, then call `end` and `drain`.

    These methods are lazy: their results must be iterated. `on_frame` sees each frame before its embedding is yielded.
    """

    def __init__(
        self,
        streams: Sequence[Stream],
        sampler: Sampler,
        inference: Inference,
        on_frame: Callable[[Frame], object] | None = None,
    ) -> None:
        """Create a chain for each stream, such as I3D's RGB and flow. A chain runs the stream's models on the input."""
        self.sampler = sampler
        self._chains: dict[str, Chain] = {
            stream.key: stream.create_chain(sampler) or StreamChain(stream, sampler, inference) for stream in streams
        }
        # A joiner converts the outputs of consecutive windows to time steps. By default, each window is one time step.
        self.joiners: dict[str, StepJoiner] = {}
        self._poolers: dict[str, StepPooler] = {}
        for stream in streams:
            if isinstance(sampler, ContinuousSampler):
                self.joiners[stream.key] = StatePooler(stream, sampler, inference.get_host(stream))
            elif sampler.step_grid is not None:
                self._poolers[stream.key] = StepPooler(stream, sampler)
            elif stream.steps or stream.join:
                self.joiners[stream.key] = (stream.join or OverlapJoiner)()
        self._keys_with_own_steps = {stream.key for stream in streams if stream.join}  # such as shots
        self._counts = dict.fromkeys(self._chains, 0)  # embeddings so far, by stream
        self._padded: dict[str, EmbeddingChunk] = {}  # the latest embedding of each stream, if it is padded
        self._on_frame = on_frame
        self._selected: list[Chunk[Any]] = []  # the frames that do not fill a chunk yet
        self._num_missing = 0  # from that chunk
        self._excerpts: list[AudioExcerpt] = []  # likewise, for audio
        self._frame_size: tuple[int, int] | None = None
        model_chains = [stream.chain() for stream in streams]  # empty for a stream without a model
        self._first_hosts = [inference.get_host(chain[0]) for chain in model_chains if chain]
        self._is_sparse = bool(build_frame_filter([sampler]))  # whether decoding may skip frames

    @property
    def is_done(self) -> bool:
        return self.sampler.is_done

    @property
    def needed_until(self) -> Fraction | None:
        return self.sampler.needed_until

    def push(self, sample: Sample) -> KeyedEmbeddings:
        """Add the next frames or audio of a track, and yield the embeddings that are ready."""
        return self._collect(self.sampler.push(sample))

    def end(self) -> KeyedEmbeddings:
        """Signal the end of the input. The remaining windows are then in flight, or wait in the batcher."""
        yield from self._collect(self.sampler.finish())
        yield from self._push_selected(is_last=True)
        self.sampler.release()

    @property
    def is_ready(self) -> bool:
        """Whether `drain` would return without waiting for a model."""
        return all(chain.is_ready for chain in self._chains.values())

    def drain(self) -> KeyedEmbeddings:
        """Wait for the remaining embeddings and yield them."""
        for key, chain in self._chains.items():
            yield from self._join_steps(key, chain.drain())
            if key in self._poolers:
                self._poolers[key].check_complete()
            if key in self.joiners:
                yield from self._emit(key, pack_embeddings(self.joiners[key].finish()))
        # Keep the streams equally long: a tail of one frame can be padded for RGB, but flow needs a pair of frames.
        for key, embeddings in self._padded.items():
            if self._counts[key] == min(self._counts.values()):
                yield key, embeddings

    def catch_up(self) -> KeyedEmbeddings:
        """Yield all embeddings of the samples so far, without waiting for a full chunk or batch."""
        yield from self._push_selected()
        for key, chain in self._chains.items():
            if isinstance(chain, StreamChain):
                yield from self._join_steps(key, chain.catch_up())

    def cancel(self) -> None:
        self._selected, self._excerpts = [], []
        self.sampler.release()
        for chain in self._chains.values():
            chain.cancel()

    def _collect(self, selected: Iterable[Chunk[Frame] | AudioExcerpt]) -> KeyedEmbeddings:
        for items in selected:
            if isinstance(items, AudioExcerpt):
                if not self._excerpts:
                    self._num_missing = self._choose_chunk_size(items)
                self._excerpts.append(items)
                self._num_missing -= 1
                if not self._num_missing:
                    yield from self._push_selected()
                continue
            first = 0
            for size, run in groupby([frame.size for frame in items.items]):
                if size != self._frame_size:  # the frames of a chunk have one size
                    yield from self._push_selected()
                    self._frame_size = size
                count = len(list(run))
                yield from self._fill_chunks(items if count == len(items) else items[first : first + count])
                first += count

    def _fill_chunks(self, items: Chunk[Frame]) -> KeyedEmbeddings:
        """Add frames to the next chunk, and pass each full chunk on."""
        first = 0
        while first < len(items):
            if not self._selected:
                self._num_missing = self._choose_chunk_size(items.items[first])
            count = min(self._num_missing, len(items) - first)
            self._selected.append(items if count == len(items) else items[first : first + count])
            first += count
            self._num_missing -= count
            if not self._num_missing:
                yield from self._push_selected()

    def _choose_chunk_size(self, first: InputItem) -> int:
        """Return how many items to preprocess together. Raises MediaError if a frame exceeds the memory limit."""
        estimate_frame_bytes(first)
        # Sparsely sampled large frames arrive slowly, so preprocess each frame at once.
        if self._is_sparse and not is_small_frame(first):
            return 1
        return limit_chunk_size(max((host.choose_chunk_size(first) for host in self._first_hosts), default=1), first)

    def _push_selected(self, *, is_last: bool = False) -> KeyedEmbeddings:
        items = _pack_excerpts(self._excerpts) if self._excerpts else concatenate_chunks(self._selected)
        self._selected, self._excerpts = [], []
        if self._on_frame is not None:
            for frame in unpack_frames(items):
                self._on_frame(frame)
        for key, chain in self._chains.items():
            yield from self._join_steps(key, chain.end(items) if is_last else chain.push(items))

    def _join_steps(self, key: str, outputs: Iterable[EmbeddingChunk]) -> KeyedEmbeddings:
        """Turn the outputs of a stream's windows into time steps. By default, each output is one time step."""
        for windows in outputs:
            if key in self._poolers:
                yield from self._emit(key, pack_embeddings(self._poolers[key].push(windows)))
            elif key in self.joiners:
                for window in windows.list_rows():
                    yield from self._emit(key, pack_embeddings(self.joiners[key].push(window)))
            else:
                yield from self._emit(key, [windows])

    def _emit(self, key: str, chunks: Iterable[EmbeddingChunk]) -> KeyedEmbeddings:
        """Yield (stream key, time steps), but hold back the step of a padded window until another one follows.

        If the held step turns out to be the last, `drain` may drop it, so that all streams have the same length.
        """
        for chunk in chunks:
            steps = self._drop_gaps(key, chunk)
            if not steps:
                continue
            self._counts[key] += len(steps)
            if key in self._padded:
                yield key, self._padded.pop(key)
            if steps.padding[-1]:
                self._padded[key] = steps[-1:]
                steps = steps[:-1]
            if steps:
                yield key, steps

    def _drop_gaps(self, key: str, steps: EmbeddingChunk) -> EmbeddingChunk:
        if key in self._keys_with_own_steps or not self.sampler.has_lost_gaps:
            return steps
        times, is_in_gap = steps.times, self.sampler.is_in_gap
        return steps[[row for row in range(len(steps)) if not is_in_gap(times.get_start(row), times.get_end(row))]]


def _pack_excerpts(excerpts: Sequence[AudioExcerpt]) -> Chunk[Any]:
    times = TickRanges.from_ticks([each.seconds for each in excerpts], [each.end_seconds for each in excerpts])
    return Chunk(excerpts, times, np.array([each.padding for each in excerpts], np.int64))


def get_last_range(sample: Sample) -> tuple[Fraction, Fraction]:
    """Return the start and the end in seconds of a chunk's last frame, or of a whole chunk of audio."""
    if isinstance(sample, AudioChunk):
        return sample.seconds, sample.end_seconds
    return sample.times.get_start(-1), sample.times.get_end(-1)
