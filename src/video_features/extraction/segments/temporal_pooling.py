"""Pools embeddings over time: over a segment for `per`, and over a step's window for `every` and `steps`."""

from __future__ import annotations

import itertools
from collections import deque
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace
from fractions import Fraction

import numpy as np

from ...errors import MediaError
from ...media.timeline.frame_ranges import ROUNDING_SECONDS
from ...media.timeline.segments import Segment
from ...runtimes.base import Array
from ...settings.feature_settings import Reduction
from ..predictions.class_scores import ClassScoresMean
from ..predictions.zero_shot import to_unit_length
from ..sampling.base import Sampler
from ..sampling.timeline import StepGrid
from ..stream import Stream
from ..time_steps import EmbeddingSpan, OverlapJoiner, TimedEmbedding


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
        self._sum: Array = np.zeros(())
        self._total_weight = 0.0
        self._mean_scores = ClassScoresMean()
        self._padding = 0

    def add(self, embedding: TimedEmbedding, segment: Segment) -> None:
        """Add an embedding to the weighted sum, and remember it if it is the nearest to the middle so far."""
        if self._nearest is None:
            self._nearest = embedding
        else:
            self._nearest = min(self._nearest, embedding, key=self._distance_from_middle)
        weight = 1.0
        if self._weigh_by_duration:
            start, end = segment.overlap(embedding.span.seconds, embedding.span.end_seconds)
            weight = float(max(end - start, ROUNDING_SECONDS))  # never zero
        self._sum = self._sum + np.multiply(embedding.value, weight, dtype=np.float64)
        self._total_weight += weight
        self._padding += embedding.span.padding
        if embedding.span.scores is not None:
            self._mean_scores.add(embedding.span.scores, weight)

    def _distance_from_middle(self, embedding: TimedEmbedding) -> Fraction:
        start, end = embedding.span.seconds, embedding.span.end_seconds
        if self._weigh_by_duration:
            return max(start - self._middle, self._middle - end)  # negative for the step that covers the middle
        return abs((start + end) / 2 - self._middle)

    def result(self, start: Fraction, end: Fraction) -> TimedEmbedding | None:
        if self._nearest is None:
            return None
        nearest = self._nearest.span
        span = EmbeddingSpan(start, end, nearest.padding, nearest.classes, nearest.text, loss=nearest.loss)
        if not self._takes_mean:
            return TimedEmbedding(span, self._nearest.value)
        value = (self._sum / self._total_weight).astype(np.float32)
        if self._stream.is_normalized and not self._stream.parts:  # `Stream.split` normalizes each part by itself
            value = to_unit_length(value)
        return TimedEmbedding(replace(span, padding=self._padding).with_scores(self._mean_scores.compute()), value)


class StepPooler:
    """Averages a model's outputs into one embedding per time step of `every` or `steps`. Implements `StepJoiner`.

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

    def push(self, output: TimedEmbedding) -> Iterator[TimedEmbedding]:
        """Add the model's next output to every step that uses it, and yield the steps that are now complete.

        Each time step averages several outputs, which are numbered in order: `_index` is this output's number. `_next`
        has the output numbers that the next time step needs, and `_open` has the steps that are being averaged.
        """
        if not self._next:
            self._next = next(self._upcoming, ())
        while self._next and self._next[0] <= self._index:  # open each step whose first output has arrived
            self._open.append(_OpenStep(self._stream, self._grid, self._num_opened, self._next))
            self._num_opened += 1
            self._next = next(self._upcoming, ())
        for step in self._open:
            step.add(self._index, output)
        self._index += 1
        while self._open and not self._open[0].missing:
            yield self._open.popleft().finish()

    def finish(self) -> Iterator[TimedEmbedding]:
        if self._open or self._num_opened < self._grid.count:
            raise MediaError("some time steps have no frames, although the file lists them", hints=["is it damaged?"])
        return iter(())


class _OpenStep:
    """A time step that is being averaged. `missing` has the indices of the model outputs that it still needs."""

    def __init__(self, stream: Stream, grid: StepGrid, step: int, indices: Sequence[int]) -> None:
        self.missing = deque(indices)
        self._times = grid.get_start(step), grid.get_start(step + 1)
        middle = Fraction(sum(grid.locate_seconds(step)) / 2)
        self._pooler = SegmentPooler(stream, middle, "mean", weigh_by_duration=False)
        self._joiner = None if stream.steps is None else OverlapJoiner()

    def add(self, index: int, output: TimedEmbedding) -> None:
        while self.missing and self.missing[0] == index:
            self.missing.popleft()
            self._pool([output] if self._joiner is None else self._joiner.push(output))

    def finish(self) -> TimedEmbedding:
        if self._joiner is not None:
            self._pool(self._joiner.finish())
        mean = self._pooler.result(*self._times)
        assert mean is not None
        return TimedEmbedding(replace(mean.span, padding=0), mean.value)

    def _pool(self, embeddings: Iterable[TimedEmbedding]) -> None:
        for embedding in embeddings:
            self._pooler.add(embedding, Segment())
