"""Averages the states of a speech encoder over each time step's window, for `continuous`.

As in `align`, the weight of a state is its overlap with the window:

    states    |-a-|-b-|-c-|-d-|-e-|
    steps     |-----|-----|-----|-----|-----|
    result    (2a + b)/3  …     e     e         or, if the audio really ends there, the embedding of silence
"""

import math
from collections import deque
from collections.abc import Iterable, Iterator
from dataclasses import dataclass

import numpy as np

from ...runtimes.base import Array
from ..inference.model_host import ModelHost
from ..predictions.zero_shot import to_unit_length
from ..sampling.continuous_sampler import ContinuousSampler
from ..sampling.timeline import EPSILON
from ..stream import Stream
from ..time_steps import EmbeddingSpan, OverlapJoiner, TimedEmbedding


@dataclass(frozen=True)
class _States:
    """Consecutive states, (N, …), which last from `start` to `end` seconds."""

    start: float
    end: float
    values: Array


@dataclass
class _WindowSum:
    """The weighted sum of the states so far in a step's window, which lasts from `start` to `end` seconds."""

    step: int
    start: float
    end: float
    total: Array | float = 0.0
    weight: float = 0.0

    def add(self, states: _States) -> None:
        # Positions count states: 2.5 is the middle of state 2.
        rate = len(states.values) / (states.end - states.start)
        start = (max(self.start, states.start) - states.start) * rate
        end = (min(self.end, states.end) - states.start) * rate
        first, stop = math.floor(start + EPSILON), math.ceil(end - EPSILON)
        if first >= stop:
            return
        weights = np.ones(stop - first, np.float32)
        weights[0] -= start - first
        weights[-1] -= stop - end
        self.total = np.add(self.total, np.einsum("n,n...->...", weights, states.values[first:stop]), dtype=np.float64)
        self.weight += float(weights.sum())


class StatePooler:
    """Turns the outputs of the model's windows into one embedding per time step. Implements `StepJoiner`.

    Each step keeps only a running sum, so that memory does not grow with the length of a step.
    """

    def __init__(self, stream: Stream, sampler: ContinuousSampler, host: ModelHost) -> None:
        self._stream = stream
        self._host = host
        self._sampler = sampler
        self._grid = sampler.step_grid
        self._silence = host.silence_embedding
        self._joiner = OverlapJoiner()
        self._waiting: deque[_States] = deque()  # until it is known which windows cover them
        self._latest: _States | None = None
        self._open: deque[_WindowSum] = deque()
        self._num_opened = 0

    def push(self, output: TimedEmbedding) -> Iterator[TimedEmbedding]:
        if output.span.seconds == output.span.end_seconds:
            self._keep_silence(output)
            return
        self._queue(self._joiner.push(output))
        while self._waiting and self._waiting[0].end <= self._sampler.settled_seconds:
            yield from self._pool(self._waiting.popleft())

    def finish(self) -> Iterator[TimedEmbedding]:
        self._queue(self._joiner.finish())
        while self._waiting:
            yield from self._pool(self._waiting.popleft())
        while self._open:
            yield self._average(self._open.popleft())
        for step in range(self._num_opened, self._grid.count):
            yield self._average(_WindowSum(step, *self._grid.locate_seconds(step)))

    def _keep_silence(self, output: TimedEmbedding) -> None:
        self._silence = output.value[: len(output.steps)].mean(axis=0, dtype=np.float64)
        if np.isfinite(self._silence).all():  # a fault of the device must not reach other videos
            self._host.silence_embedding = self._silence

    def _queue(self, embeddings: Iterable[TimedEmbedding]) -> None:
        states = list(embeddings)
        if states:
            values = np.stack([state.value for state in states])
            self._waiting.append(_States(float(states[0].span.seconds), float(states[-1].span.end_seconds), values))

    def _pool(self, states: _States) -> Iterator[TimedEmbedding]:
        """Add states to every window that overlaps them, and yield the steps that are now complete."""
        self._latest = states
        for window in self._open:
            window.add(states)
        while True:
            while self._open and self._open[0].end <= states.end:
                yield self._average(self._open.popleft())
            if self._num_opened == self._grid.count:
                return
            window = _WindowSum(self._num_opened, *self._grid.locate_seconds(self._num_opened))
            if window.start >= states.end:
                return
            window.add(states)
            self._open.append(window)
            self._num_opened += 1

    def _average(self, window: _WindowSum) -> TimedEmbedding:
        if self._sampler.is_silent(window.start, window.end):
            assert self._silence is not None
            mean = self._silence
        elif window.weight:
            mean = np.divide(window.total, window.weight)
        else:  # the window lies just before the first state, or just after the last
            assert self._latest is not None
            mean = self._latest.values[0 if window.start < self._latest.start else -1]
        value = mean.astype(np.float32)
        if self._stream.is_normalized and not self._stream.parts:  # `Stream.split` normalizes each part by itself
            value = to_unit_length(value)
        span = EmbeddingSpan(self._grid.get_start(window.step), self._grid.get_start(window.step + 1))
        return TimedEmbedding(span, value)
