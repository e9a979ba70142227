"""Timestamped embeddings, and how the output of a window is split into time steps."""

import math
from collections import deque
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field, replace
from fractions import Fraction
from typing import Any, Protocol, Self

import numpy as np

from ..media.timeline.tick_ranges import Rows, TickRanges
from ..media.timeline.windows import Window
from ..results import ClassScore
from ..runtimes.base import Array
from .chunks import Chunk, select_rows
from .predictions.class_scores import ClassScores


@dataclass(frozen=True, kw_only=True)
class Annotation:
    """What a time step has besides its values and its times. Most have nothing."""

    classes: tuple[ClassScore, ...] = ()  # best first
    text: str = ""  # kept if the stream has `has_texts`
    language: str = ""  # the spoken language, as a code such as "fr"
    # The scores of all classes, for pooling. They are dropped when the time step is stored.
    scores: ClassScores | None = field(default=None, repr=False, compare=False)
    loss: str = ""  # a warning that the time step has no result, which is saved with the features

    def with_scores(self, scores: ClassScores | None) -> Self:
        """Return a copy with these scores and their best classes, if there are any."""
        return self if scores is None else replace(self, classes=scores.select_best(), scores=scores)


NO_ANNOTATION = Annotation()


@dataclass(frozen=True)
class EmbeddingSpan(Annotation):
    """The time range of one embedding, with its padding and its annotation."""

    seconds: Fraction
    end_seconds: Fraction
    padding: int = 0  # padded frames in the window


@dataclass(frozen=True)
class TimedEmbedding:
    """One row of an `EmbeddingChunk`, for code that joins or generates time steps one by one."""

    span: EmbeddingSpan
    value: Array
    steps: tuple[EmbeddingSpan, ...] = ()  # one span per time step, if the first axis of `value` is time


@dataclass(frozen=True)
class EmbeddingChunk(Chunk[Array]):
    """Consecutive embeddings. `items` is usually one array, whose first axis has the rows."""

    annotations: Sequence[Annotation]
    steps: Sequence[tuple[EmbeddingSpan, ...]]  # see `TimedEmbedding`

    def __getitem__(self, rows: Rows) -> EmbeddingChunk:
        items, annotations = select_rows(self.items, rows), select_rows(self.annotations, rows)
        return EmbeddingChunk(items, self.times[rows], self.padding[rows], annotations, select_rows(self.steps, rows))

    def get_row(self, index: int) -> TimedEmbedding:
        annotation = {name: getattr(self.annotations[index], name) for name in vars(NO_ANNOTATION)}
        start, end = self.times.get_start(index), self.times.get_end(index)
        span = EmbeddingSpan(start, end, int(self.padding[index]), **annotation)
        return TimedEmbedding(span, self.items[index], self.steps[index])

    def list_rows(self) -> list[TimedEmbedding]:
        return [self.get_row(index) for index in range(len(self))]


def pack_embeddings(embeddings: Iterable[TimedEmbedding]) -> list[EmbeddingChunk]:
    """Return a list with one chunk, or an empty list if there are no embeddings."""
    rows = list(embeddings)
    if not rows:
        return []
    spans = [row.span for row in rows]
    times = TickRanges.from_ticks([span.seconds for span in spans], [span.end_seconds for span in spans])
    padding = np.array([span.padding for span in spans], np.int64)
    return [EmbeddingChunk([row.value for row in rows], times, padding, spans, [row.steps for row in rows])]


@dataclass(frozen=True)
class TimeSteps:
    """The length of a time step, for models that yield several embeddings per window. Set exactly one field.

    Attributes:
        frames: Frames per step, for video models.
        seconds: Seconds per step, for audio models.
    """

    frames: int | None = None
    seconds: Fraction | None = None

    def spans(self, items: Chunk[Any], padding: int, count: int) -> tuple[EmbeddingSpan, ...]:
        """Return the time range of each step of a window, omitting steps that are all padding.

        Args:
            items: The window's frames, or its single piece of audio.
            padding: How many of the frames are repeats, at the end of the window.
            count: The number of steps in the model's output.
        """
        times = items.times
        if self.frames is not None:  # a video model: each step covers `self.frames` frames
            num_real_frames = len(items) - padding
            spans = []
            for first in range(0, num_real_frames, self.frames):
                stop = first + self.frames
                num_padded = max(0, stop - num_real_frames)
                spans.append(EmbeddingSpan(times.get_start(first), times.get_end(stop - 1), num_padded))
            return tuple(spans)
        assert self.seconds is not None  # an audio model: each step lasts `self.seconds`
        (num_empty_steps,) = items.padding.tolist()
        starts = [times.get_start(0) + step * self.seconds for step in range(count - num_empty_steps)]
        return tuple(EmbeddingSpan(start, start + self.seconds) for start in starts)

    def count_steps(self, window: Window, frames: int) -> int:
        """Return the number of steps in a video of this many frames, after overlapping windows are joined."""
        assert self.frames is not None
        windows = window.rows(frames)
        if not windows:
            return 0
        if window.adds_final_window(frames):  # it is joined to the window before it in the middle of their overlap
            final_start = frames - window.size
            middle = Fraction(final_start + (windows - 2) * window.step + window.size, 2)
            num_replaced = math.ceil((middle - final_start) / self.frames)
            return math.ceil(middle / self.frames) + math.ceil(window.size / self.frames) - num_replaced
        last = min(window.size, frames - (windows - 1) * window.step)  # frames in the last window
        before_last = (windows - 1) * min(window.step, window.size)
        return before_last // self.frames + math.ceil(last / self.frames)


class StepJoiner(Protocol):
    """Turns the time steps of consecutive windows into the embeddings of a video."""

    def push(self, window: TimedEmbedding, /) -> Iterator[TimedEmbedding]: ...
    def finish(self) -> Iterator[TimedEmbedding]: ...


class OverlapJoiner:
    """Joins overlapping windows in the middle of their overlap, where both have the most context.

    first window     a a a a a a
    second window        b b b b b b
    result           a a a a b b b b
    """

    def __init__(self) -> None:
        self._pending: deque[TimedEmbedding] = deque()  # the steps of the latest window

    def push(self, window: TimedEmbedding) -> Iterator[TimedEmbedding]:
        steps = [TimedEmbedding(*step) for step in zip(window.steps, window.value[: len(window.steps)], strict=True)]
        middle = steps[0].span.seconds
        if self._pending:
            middle = max(middle, (middle + self._pending[-1].span.end_seconds) / 2)
        while self._pending and self._pending[0].span.seconds < middle:
            yield self._pending.popleft()
        self._pending = deque(step for step in steps if step.span.seconds >= middle)

    def finish(self) -> Iterator[TimedEmbedding]:
        yield from self._pending
        self._pending.clear()
