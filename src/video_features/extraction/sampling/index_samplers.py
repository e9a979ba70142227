"""Selects frames by their number instead of their time: every Nth frame, or a list of frames.

A selected frame keeps its presentation time, and lasts until the next selected frame.
"""

from __future__ import annotations

import math
from bisect import bisect_left
from collections.abc import Iterator
from fractions import Fraction
from functools import cached_property

import numpy as np

from ...errors import pluralize
from ...media import Frame
from ...messages import AnyHint, Hint
from .timeline import FrameTimeline, Indices, get_timeline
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
        first, stop = self._indices.searchsorted(self._find_between(seconds, end_seconds))
        return bool(first < stop)

    def _find_between(self, seconds: Fraction, end_seconds: Fraction) -> tuple[int, int]:
        """Return the frame numbers (first, stop) of the frames that start between these two times."""
        return self._timeline.count_before(seconds), self._timeline.count_before(end_seconds)


class StrideSampler(IndexSampler):
    """Selects the frames 0, N, 2N … of a time range. The file is scanned only if the decoder skips frames."""

    _num_inside = 0  # the number of frames so far that lie in the time range
    _held: Frame | None = None  # the latest selected frame, whose end is not known yet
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

    def _choose_indices(self) -> Indices:
        numerator, denominator = self._stride.as_integer_ratio()
        count = math.ceil(len(self._inside) / self._stride)
        return self._inside.start + np.array([k * numerator // denominator for k in range(count)], np.intp)

    def _expected_without_limit(self) -> int:
        return math.ceil(super()._expected_without_limit() / self._stride)

    def _select(self, sample: Frame) -> Iterator[Frame]:
        for frame in super()._select(sample):
            yield from self._take(frame, sample)

    def _take(self, frame: Frame, sample: Frame) -> Iterator[Frame]:
        """Count a frame of the time range, and hold it if it is selected. `sample` is the frame as it was decoded."""
        count = self._count_frames(sample)
        next_position = math.ceil(self._num_inside / self._stride) * self._stride
        if count and math.floor(next_position) == self._num_inside:
            yield from self._release(frame.seconds)
            self._held = frame
        self._num_inside += count
        _, self._end = self.segment.overlap(frame.seconds, frame.end_seconds)
        # Skipped frames may reach past the range's last frame. MP4 and Matroska keep that end, as in saved outputs.
        if sample.size is None and self._timeline.is_predicted:
            self._end = min(self._end, self._timeline.start_of(self._inside.stop))

    def _count_frames(self, sample: Frame) -> int:
        """Return how many frames a sample stands for. Skipped frames arrive as one placeholder without a size."""
        if sample.size is not None:
            return 1
        first, stop = self._find_between(sample.seconds, sample.end_seconds)
        return bisect_left(self._inside, stop) - bisect_left(self._inside, first)

    def _select_remaining(self) -> Iterator[Frame]:
        yield from self._release(self._end)
        yield from super()._select_remaining()

    def _release(self, end: Fraction) -> Iterator[Frame]:
        held = self._held
        self._held = None
        if held is not None:
            yield held.retimed(held.seconds, end)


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

    def _select(self, sample: Frame) -> Iterator[Frame]:
        """Yield a decoded frame once for each time that its number occurs in `_indices`, the frames to select.

        The number is found from the frame's timestamp. If the decoder has dropped selected frames before this frame,
        this frame is yielded in their place too.
        """
        self._effective_end(sample)  # called only to record timestamp gaps
        self._last = sample
        first, stop = self._find_between(sample.seconds, sample.end_seconds)
        is_intact = sample.size is not None and sample.loss is None
        if is_intact and stop != first + 1:  # a decoded frame should cover exactly one frame number
            self._has_unexpected_frames = True
        if sample.seconds == sample.end_seconds:  # it shares its timestamp with the next frame
            stop = max(first, self._num_seen) + 1
        self._num_seen = stop
        for position in range(self.num_selected, self._indices.searchsorted(stop)):
            yield self._retime(sample, position)

    def _select_remaining(self) -> Iterator[Frame]:
        """Repeat the last decoded frame in place of the listed frames at the end that could not be decoded."""
        if self._last is not None:
            for item in range(self.num_selected, len(self._indices)):
                yield self._retime(self._last, item)

    def _retime(self, frame: Frame, item: int) -> Frame:
        """Return the frame with the start and end times for position `item` in the list. By default, unchanged."""
        return frame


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

    def _retime(self, frame: Frame, item: int) -> Frame:
        """Extend a frame to the next selected frame. If a frame is selected repeatedly, split that time equally."""
        index = int(self._indices[item])
        first_repeat, stop = self._indices.searchsorted([index, index + 1]).tolist()
        following = int(self._indices[stop]) if stop < len(self._indices) else self._inside.stop
        times = self._timeline.times
        start, end = self.segment.overlap(times.start_of(index), times.start_of(following))
        length = (end - start) / (stop - first_repeat)
        start += (item - first_repeat) * length
        return frame.retimed(start, start + length)
