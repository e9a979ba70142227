"""Pools embeddings over time: over a segment for `per`, and over a step's window for `every` and `steps`."""

import itertools
from bisect import bisect_left
from collections import deque
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace
from fractions import Fraction

import numpy as np

from ...errors import MediaError
from ...media.timeline.frame_ranges import ROUNDING_SECONDS
from ...media.timeline.segments import Segment
from ...media.timeline.tick_ranges import TickRanges
from ...runtimes.base import Array
from ...settings.feature_settings import Reduction
from ..predictions.class_scores import ClassScoresMean
from ..predictions.zero_shot import to_unit_length
from ..sampling.base import Sampler
from ..sampling.timeline import StepGrid
from ..stream import Stream
from ..time_steps import EmbeddingChunk, OverlapJoiner, TimedEmbedding, pack_embeddings

WHOLE_VIDEO = Segment()
MIN_WEIGHT = float(ROUNDING_SECONDS)  # of a time step without a duration


class SegmentPooler:
    """Pools a segment's embeddings and class scores, by averaging them or by keeping only the middle time step.

    `weigh_by_duration` is for time steps of different lengths. Each step is then weighted by its duration within the
    segment, and the middle step is the step that contains the segment's midpoint.
    """

    def __init__(self, stream: Stream, middle: Fraction, reduction: Reduction, *, weigh_by_duration: bool) -> None:
        self._weigh_by_duration = weigh_by_duration
        self._stream = stream
        self._middle = middle
        self._takes_mean = reduction == "mean"
        self._nearest: TimedEmbedding | None = None
        self._nearest_distance = Fraction(0)  # from the middle
        self._sum: Array = np.zeros(())
        self._total_weight = 0.0
        self._mean_scores = ClassScoresMean()
        self._padding = 0

    def add(self, embeddings: EmbeddingChunk, segment: Segment) -> None:
        """Add embeddings to the weighted sum, and remember the one that is nearest to the middle so far."""
        row, distance = self._find_nearest(embeddings.times)
        if self._nearest is None or distance < self._nearest_distance:
            self._nearest, self._nearest_distance = embeddings.get_row(row), distance
        weights = [1.0] * len(embeddings)
        if self._weigh_by_duration:
            durations = embeddings.times.overlap(segment.start, segment.end).list_durations()
            weights = [max(duration, MIN_WEIGHT) for duration in durations]
        for value, weight, annotation in zip(embeddings.items, weights, embeddings.annotations, strict=True):
            self._sum = self._sum + np.multiply(value, weight, dtype=np.float64)
            self._total_weight += weight
            if annotation.scores is not None:
                self._mean_scores.add(annotation.scores, weight)
        self._padding += sum(embeddings.padding.tolist())

    def _find_nearest(self, steps: TickRanges) -> tuple[int, Fraction]:
        """Return the row of the first step that is nearest to the middle, and a measure of its distance."""
        times, middle = steps.fit(self._middle)
        if self._weigh_by_duration:
            distances = np.maximum(times.starts - middle, middle - times.ends)  # negative if a step covers the middle
        else:
            distances = abs(times.starts + times.ends - 2 * middle)
        row = int(distances.argmin())
        return row, Fraction(distances[row], times.timescale)

    def result(self, start: Fraction, end: Fraction) -> TimedEmbedding | None:
        if self._nearest is None:
            return None
        span = replace(self._nearest.span, seconds=start, end_seconds=end, language="", scores=None)
        if not self._takes_mean:
            return TimedEmbedding(span, self._nearest.value)
        value = (self._sum / self._total_weight).astype(np.float32)
        if self._stream.is_normalized and not self._stream.parts:  # `Stream.split` normalizes each part by itself
            value = to_unit_length(value)
        return TimedEmbedding(replace(span, padding=self._padding).with_scores(self._mean_scores.compute()), value)


class StepPooler:
    """Averages a model's outputs into one embedding per time step of `every` or `steps`.

    Windows may overlap. Each output is computed once, and added to the running sum of every step that uses it.
    """

    def __init__(self, stream: Stream, sampler: Sampler) -> None:
        assert sampler.step_grid is not None
        self._stream = stream
        self._grid = sampler.step_grid
        # A clip model has already reduced each window to one output.
        self._upcoming = ([step] for step in itertools.count()) if sampler.makes_clips else sampler.iter_step_items()
        self._next: Sequence[int] = ()  # the indices of the outputs that the next step uses, if they are known
        self._open: deque[_OpenStep] = deque()
        self._num_opened = 0
        self._index = 0  # the index of the next output

    def push(self, outputs: EmbeddingChunk) -> Iterator[TimedEmbedding]:
        """Add the model's next outputs to every step that uses them, and yield the steps that are now complete.

        Each time step averages several outputs, which are numbered in order: `_index` is the next output's number.
        `_next` has the output numbers that the next time step needs, and `_open` has the steps that are being averaged.
        """
        first = self._index
        self._index += len(outputs)
        if not self._next:
            self._next = next(self._upcoming, ())
        while self._next and self._next[0] < self._index:  # open each step whose first output has arrived
            self._open.append(_OpenStep(self._stream, self._grid, self._num_opened, self._next))
            self._num_opened += 1
            self._next = next(self._upcoming, ())
        for step in self._open:
            step.add(first, outputs)
        while self._open and not self._open[0].missing:
            yield self._open.popleft().finish()

    def check_complete(self) -> None:
        if self._open or self._num_opened < self._grid.count:
            raise MediaError("some time steps have no frames, although the file lists them", hints=["is it damaged?"])


class _OpenStep:
    """A time step that is being averaged. `missing` has the indices of the model outputs that it still needs."""

    def __init__(self, stream: Stream, grid: StepGrid, step: int, indices: Sequence[int]) -> None:
        self.missing = indices
        self._times = grid.get_start(step), grid.get_start(step + 1)
        middle = Fraction(sum(grid.locate_seconds(step)) / 2)
        self._pooler = SegmentPooler(stream, middle, "mean", weigh_by_duration=False)
        self._joiner = None if stream.steps is None else OverlapJoiner()

    def add(self, first: int, outputs: EmbeddingChunk) -> None:
        """Take what this step needs of the outputs, whose numbers start at `first`."""
        count = bisect_left(self.missing, first + len(outputs))
        if not count:
            return
        used = outputs[[index - first for index in self.missing[:count]]]
        self.missing = self.missing[count:]
        if self._joiner is None:
            self._pooler.add(used, WHOLE_VIDEO)
        else:
            for window in used.list_rows():
                self._pool(self._joiner.push(window))

    def finish(self) -> TimedEmbedding:
        if self._joiner is not None:
            self._pool(self._joiner.finish())
        mean = self._pooler.result(*self._times)
        assert mean is not None
        return TimedEmbedding(replace(mean.span, padding=0), mean.value)

    def _pool(self, embeddings: Iterable[TimedEmbedding]) -> None:
        for chunk in pack_embeddings(embeddings):
            self._pooler.add(chunk, WHOLE_VIDEO)
