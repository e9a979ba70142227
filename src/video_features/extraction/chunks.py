"""`Chunk`: consecutive frames, audio windows or embeddings, which travel together with one array of times."""

import math
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from itertools import batched

import numpy as np
import numpy.typing as npt

from ..media import Frame
from ..media.timeline.tick_ranges import Rows, TickRanges

Counts = npt.NDArray[np.int64]

MAX_CHUNK_FRAMES = 32  # with this many, the work per chunk is small beside the work per frame


@dataclass(frozen=True)
class Chunk[T]:
    """Consecutive items of one video.

    Sampling selects rows and changes `times`. So the chunk's times count, and not those that a frame carries.

    Attributes:
        padding: For each item, how many of its frames or spectrogram frames are padding.
    """

    items: Sequence[T]
    times: TickRanges
    padding: Counts

    def __len__(self) -> int:
        return len(self.items)

    def __getitem__(self, rows: Rows) -> Chunk[T]:
        return Chunk(select_rows(self.items, rows), self.times[rows], self.padding[rows])

    def with_items[U](self, items: Sequence[U]) -> Chunk[U]:
        return Chunk(items, self.times, self.padding)

    def with_times(self, times: TickRanges) -> Chunk[T]:
        return Chunk(self.items, times, self.padding)


def select_rows[T](items: Sequence[T], rows: Rows) -> Sequence[T]:
    return items[rows] if isinstance(rows, slice) else [items[row] for row in rows]


def create_chunk[T](items: Sequence[T], times: TickRanges) -> Chunk[T]:
    """Return a chunk without padding."""
    return Chunk(items, times, np.zeros(len(items), np.int64))


def concatenate_chunks[T](chunks: Sequence[Chunk[T]]) -> Chunk[T]:
    if not chunks:
        return create_chunk([], TickRanges.from_ticks([], []))
    if len(chunks) == 1:
        return chunks[0]
    return Chunk(
        [item for chunk in chunks for item in chunk.items],
        TickRanges.concatenate([chunk.times for chunk in chunks]),
        np.concatenate([chunk.padding for chunk in chunks]),
    )


def pack_frames(frames: Sequence[Frame]) -> Chunk[Frame]:
    """Return a chunk with the frames' own times."""
    timescale = math.lcm(*{frame.timescale for frame in frames})
    starts = [frame.start for frame in frames]
    ends = [frame.end for frame in frames]
    for index, frame in enumerate(frames):
        if frame.timescale != timescale:
            starts[index] *= timescale // frame.timescale
            ends[index] *= timescale // frame.timescale
    return create_chunk(frames, TickRanges.from_ticks(starts, ends, timescale))


def iter_packed(frames: Iterable[Frame]) -> Iterator[Chunk[Frame]]:
    """Pack any number of frames into chunks."""
    return map(pack_frames, batched(frames, MAX_CHUNK_FRAMES))  # noqa: B911


def unpack_frames(chunk: Chunk[Frame]) -> list[Frame]:
    """Return frames that carry the chunk's times."""
    timescale = chunk.times.timescale
    frames = []
    for frame, start, end in zip(chunk.items, chunk.times.starts, chunk.times.ends, strict=True):
        has_same_times = (frame.start, frame.end, frame.timescale) == (start, end, timescale)
        frames.append(frame if has_same_times else frame.retimed(start, end, timescale))
    return frames
