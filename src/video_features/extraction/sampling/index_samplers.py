"""Selects frames by their number instead of their time: every Nth frame, or a list of frames.

A selected frame keeps its presentation time, and lasts until the next selected frame.
"""

import math
from collections.abc import Iterator, Sequence
from fractions import Fraction
from functools import cached_property

import numpy as np

from ...errors import pluralize
from ...media import Frame
from ...media.timeline.tick_ranges import Indices, TickRanges
from ...messages import AnyHint, Hint
from ..chunks import Chunk, Counts, concatenate_chunks, pack_frames
from .timeline import FrameTimeline, get_timeline
from .visual_sampler import SPARSE_RATIO, VisualSampler


class IndexSampler(VisualSampler):
    """The base class of samplers that select frames by frame number instead of by time."""

    def _choose_indices(self) -> Indices:
        """Return the numbers of the frames to select, in ascending order. They may repeat."""
        raise NotImplementedError

    @cached_property
    def _indices(self) -> Indices:
        return self._choose_indices()

    @cached_property
    def _timeline(self) -> FrameTimeline:
        assert self._read_frame_times is not None
        return get_timeline(self.track, self._read_frame_times)

    @cached_property
    def _inside(self) -> range:
        return self._timeline.find_frames(self.segment)

    def may_select(self, seconds: Fraction, end_seconds: Fraction) -> bool:
        numbers = self._timeline.count_before(seconds), self._timeline.count_before(end_seconds)
        first, stop = self._indices.searchsorted(numbers)
        return bool(first < stop)


class StrideSampler(IndexSampler):
    """Selects the frames 0, N, 2N … of a time range. The file is scanned only if the decoder skips frames."""

    _num_inside = 0  # the number of frames so far that lie in the time range
    _held: Chunk[Frame] | None = None  # the latest selected frame, whose end is not known yet
    _end = Fraction(0)  # the end time of the latest frame in the time range

    @cached_property
    def _stride(self) -> Fraction:
        """The distance between selected frames. If it is not a whole number, the positions are rounded down."""
        return Fraction(self.choices.frame_step or 1)

    @property
    def fps(self) -> Fraction:  # type: ignore[override]
        return self.track.fps / self._stride

    @property
    def rate_hint(self) -> AnyHint:  # type: ignore[override]
        return Hint("a lower {frame_step} selects more frames") if self._stride > 1 else ""

    @property
    def is_sparse(self) -> bool:
        return self._stride >= SPARSE_RATIO

    def _find_chosen(self, numbers: Indices) -> Indices:
        """Return the positions of the chosen frames among these frame numbers, which count from the range's start."""
        numerator, denominator = self._stride.as_integer_ratio()
        exact = numbers.astype(object)  # the products may overflow 64 bits
        num_strides = -(-exact * denominator // numerator)  # rounded up
        return np.flatnonzero(num_strides * numerator // denominator == exact)

    def _choose_indices(self) -> Indices:
        return self._inside.start + self._find_chosen(np.arange(len(self._inside)))

    def _expected_without_limit(self) -> int:
        return math.ceil(super()._expected_without_limit() / self._stride)

    def _select(self, frames: Chunk[Frame]) -> Iterator[Chunk[Frame]]:
        for inside in super()._select(frames):
            if inside:
                yield from self._take(inside)

    def _take(self, frames: Chunk[Frame]) -> Iterator[Chunk[Frame]]:
        """Count the next frames of the time range. Yield the chosen frames, except the last, whose end is unknown."""
        counts = self._count_frames(frames.items)
        numbers = self._num_inside + counts.cumsum() - counts
        self._num_inside += int(counts.sum())
        _, self._end = self.segment.overlap(frames.times.get_start(-1), frames.times.get_end(-1))
        # Skipped frames may reach past the range's last frame. MP4 and Matroska keep that end, as in saved outputs.
        if frames.items[-1].size is None and self._timeline.is_predicted:
            self._end = min(self._end, self._timeline.start_of(self._inside.stop))
        rows = self._find_chosen(numbers)
        rows = rows[counts[rows] > 0]
        if not len(rows):
            return
        chosen = frames[rows] if self._held is None else concatenate_chunks([self._held, frames[rows]])
        self._held = chosen[-1:]
        starts = chosen.times.starts
        yield chosen[:-1].with_times(TickRanges(starts[:-1], starts[1:], chosen.times.timescale))

    def _count_frames(self, frames: Sequence[Frame]) -> Counts:
        """Return how many frames each item stands for. Skipped frames arrive as one placeholder without a size."""
        counts = np.ones(len(frames), np.int64)
        placeholders = [row for row, frame in enumerate(frames) if frame.size is None]
        if placeholders:
            numbers = self._timeline.number_frames(pack_frames([frames[row] for row in placeholders]).times)
            firsts, stops = numbers.clip(self._inside.start, self._inside.stop)
            counts[placeholders] = stops - firsts
        return counts

    def _select_remaining(self) -> Iterator[Chunk[Frame]]:
        held, self._held = self._held, None
        if held is not None:
            yield held.with_times(held.times.with_end(0, self._end))
        yield from super()._select_remaining()


class ListSampler(IndexSampler):
    """Selects the frames that a subclass lists before decoding starts, from the timestamps of all frames."""

    _num_seen = 0  # the number of frames in the video up to the latest sample
    _has_unexpected_frames = False

    @property
    def is_sparse(self) -> bool:
        return len(self._indices) * SPARSE_RATIO <= len(self._inside)

    @property
    def _counts_frames(self) -> bool:
        return False

    @property
    def is_count_exact(self) -> bool:
        return self.change_filter is None

    def describe(self, count: int) -> str:
        return pluralize(count, "frame")

    def warnings(self) -> Iterator[str]:
        yield from super().warnings()
        if self._last is None or not self._timeline.is_predicted:
            return
        lacks_last_frames = self._num_seen < self._inside.stop and not self.is_done
        if self._has_unexpected_frames or lacks_last_frames:
            yield (
                "the decoded frames differ from the video's packets, which were used to count the frames; "
                "is the file damaged?"
            )

    def _expected_without_limit(self) -> int:
        return len(self._indices)

    def _select(self, frames: Chunk[Frame]) -> Iterator[Chunk[Frame]]:
        """Yield each decoded frame once for each time that its number occurs in `_indices`, the frames to select.

        The number is found from the frame's timestamp. If the decoder has dropped selected frames before a frame,
        that frame is yielded in their place too.
        """
        self._record_gaps(frames)
        self._last = frames[-1:]
        firsts, stops = self._timeline.number_frames(frames.times)
        is_intact = [frame.size is not None and frame.loss is None for frame in frames.items]
        if (stops != firsts + 1)[is_intact].any():  # a decoded frame should cover exactly one frame number
            self._has_unexpected_frames = True
        for row in np.flatnonzero(frames.times.starts == frames.times.ends):  # it shares its timestamp with the next
            stops[row] = max(firsts[row], stops[row - 1] if row else self._num_seen) + 1
        self._num_seen = int(stops[-1])
        stops = np.maximum.accumulate(stops)
        positions = range(self.num_selected, self._indices.searchsorted(stops[-1]))
        if positions:
            rows = stops.searchsorted(self._indices[positions.start : positions.stop], "right")
            yield self._retime(frames[rows], positions)

    def _select_remaining(self) -> Iterator[Chunk[Frame]]:
        """Repeat the last decoded frame in place of the listed frames at the end that could not be decoded."""
        positions = range(self.num_selected, len(self._indices))
        if self._last is not None and positions:
            yield self._retime(self._last[[0] * len(positions)], positions)

    def _retime(self, frames: Chunk[Frame], positions: range) -> Chunk[Frame]:
        """Return the frames with the times of these positions in the list. By default, unchanged."""
        return frames


class TotalSampler(ListSampler):
    """Selects `extraction_total` frames, with sampling=first or linspace."""

    @property
    def fps(self) -> Fraction:  # type: ignore[override]
        return self._timeline.fps * len(self._indices) / max(1, len(self._inside))

    def _choose_indices(self) -> Indices:
        total = self.choices.total
        assert total is not None
        frames = self._inside
        if not frames:
            return np.zeros(0, np.intp)
        if self.choices.sampling == "linspace":
            return frames.start + np.linspace(0, len(frames) - 1, total).astype(np.intp)
        return frames.start + np.arange(total) * len(frames) // total

    def _retime(self, frames: Chunk[Frame], positions: range) -> Chunk[Frame]:
        starts, ends = zip(*map(self._get_times, positions), strict=True)
        return frames.with_times(TickRanges.from_ticks(starts, ends))

    def _get_times(self, item: int) -> tuple[Fraction, Fraction]:
        """Extend a frame to the next selected frame. If a frame is selected repeatedly, split that time equally."""
        index = int(self._indices[item])
        first_repeat, stop = self._indices.searchsorted([index, index + 1]).tolist()
        following = int(self._indices[stop]) if stop < len(self._indices) else self._inside.stop
        times = self._timeline.times
        start, end = self.segment.overlap(times.start_of(index), times.start_of(following))
        length = (end - start) / (stop - first_repeat)
        start += (item - first_repeat) * length
        return start, start + length
