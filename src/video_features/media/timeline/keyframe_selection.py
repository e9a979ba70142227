"""Selects keyframes, skipping those that are too close and adding frames where they are too far apart.

Frames are added at intervals of the maximum gap. If that leaves only a short step before the next keyframe, the last of
them moves back by half an interval, which also saves decoding. With gaps of 2 to 6 frames:

    frames      K K . . K . . . . . . . . . K . . . . . . K . .      K: keyframe
    selected    x       x           x       x     x       x
"""

from __future__ import annotations

from collections.abc import Iterator
from fractions import Fraction

from ..source import Frame
from .frame_ranges import ROUNDING_SECONDS


class KeyframeSelector:
    """Selects from consecutive frames, starting with the first. Each selected frame is extended to the next one.

    It holds at most three frames, and yields a frame once its end is known. A step exceeds `max_gap` (seconds) only
    where a single frame is displayed for that long.
    """

    def __init__(self, min_gap: Fraction, max_gap: Fraction) -> None:
        self._min_gap, self._max_gap = min_gap - ROUNDING_SECONDS, max_gap + ROUNDING_SECONDS
        self._selected: Frame | None = None  # the latest one
        # The two candidates for an added frame: those displayed half of `max_gap` and `max_gap` after the selected one.
        self._halfway: Frame | None = None
        self._overdue: Frame | None = None
        self._end = Fraction(0)  # of the latest frame

    def push(self, frame: Frame) -> Iterator[Frame]:
        self._end = frame.end_seconds
        previous = self._halfway if self._overdue else self._selected
        if previous is None or (frame.is_keyframe and frame.seconds - previous.seconds >= self._min_gap):
            yield from self._fill_gap()
            yield from self._select(frame)
        while (added := self._update_candidates(frame)) is not None:
            yield from self._select(added)

    def finish(self) -> Iterator[Frame]:
        """Yield the remaining frames. A frame that is pushed afterward counts as the first."""
        yield from self._fill_gap()
        last, self._selected, self._halfway = self._selected, None, None
        if last is not None:
            yield last.retimed(last.seconds, self._end)

    def _update_candidates(self, frame: Frame) -> Frame | None:
        """Return the overdue frame once the gap is too long for the halfway one to bridge it."""
        if self._selected is None or frame is self._selected:
            return None
        start, end = frame.seconds - self._selected.seconds, frame.end_seconds - self._selected.seconds
        if self._overdue is None and end > self._max_gap:
            self._overdue = frame
        if self._halfway is None and (self._overdue or (2 * end > self._max_gap and start >= self._min_gap)):
            self._halfway = frame
        if self._halfway is None or frame.end_seconds - self._halfway.seconds <= self._max_gap:
            return None
        return self._overdue

    def _fill_gap(self) -> Iterator[Frame]:
        if self._overdue is not None and self._halfway is not None:
            yield from self._select(self._halfway)

    def _select(self, frame: Frame) -> Iterator[Frame]:
        previous, self._selected, self._halfway, self._overdue = self._selected, frame, None, None
        if previous is not None:
            yield previous.retimed(previous.seconds, frame.seconds)
