"""Timestamped embeddings, and how the output of a window is split into time steps."""

from __future__ import annotations

import math
from collections import deque
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field, replace
from fractions import Fraction
from typing import Protocol

from ..media.timeline.windows import Window
from ..results import ClassScore
from ..runtimes.base import Array
from .predictions.class_scores import ClassScores


@dataclass(frozen=True)
class EmbeddingSpan:
    """The time range of an embedding, with its padding, predictions and text."""

    seconds: Fraction
    end_seconds: Fraction
    padding: int = 0  # padded frames in the window
    classes: tuple[ClassScore, ...] = ()  # best first
    text: str = ""  # kept if the stream has `has_texts`
    language: str = ""  # the spoken language, as a code such as "fr"
    # The scores of all classes, for pooling. They are dropped when the time step is stored.
    scores: ClassScores | None = field(default=None, repr=False, compare=False)
    loss: str = ""  # a warning that the time step has no result, which is saved with the features

    def with_scores(self, scores: ClassScores | None) -> EmbeddingSpan:
        """Return the span with these scores and their best classes, if there are any."""
        return self if scores is None else replace(self, classes=scores.select_best(), scores=scores)


@dataclass(frozen=True)
class TimedEmbedding:
    span: EmbeddingSpan
    value: Array
    steps: tuple[EmbeddingSpan, ...] = ()  # one span per time step, if the first axis of `value` is time


@dataclass(frozen=True)
class TimeSteps:
    """The length of a time step, for models that yield several embeddings per window. Set exactly one field.

    Attributes:
        frames: Frames per step, for video models.
        seconds: Seconds per step, for audio models.
    """

    frames: int | None = None
    seconds: Fraction | None = None

    def spans(self, items: Sequence[EmbeddingSpan], padding: int, count: int) -> tuple[EmbeddingSpan, ...]:
        """Return the time range of each step of a window, omitting steps that are all padding.

        Args:
            items: The time ranges of the window's frames, or the single time range of its audio.
            padding: How many of the frames are repeats of the last one.
            count: The number of steps in the model's output.
        """
        if self.frames is not None:  # a video model: each step covers `self.frames` frames
            num_real_frames = len(items) - padding
            spans = []
            for first in range(0, num_real_frames, self.frames):
                stop = first + self.frames
                num_padded = max(0, stop - num_real_frames)
                spans.append(EmbeddingSpan(items[first].seconds, items[stop - 1].end_seconds, num_padded))
            return tuple(spans)
        assert self.seconds is not None  # an audio model: each step lasts `self.seconds`
        (audio,) = items
        # `audio.padding` counts the steps that are all padding.
        starts = [audio.seconds + step * self.seconds for step in range(count - audio.padding)]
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
