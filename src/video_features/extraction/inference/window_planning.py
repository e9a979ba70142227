"""Decides which items make up each input of a model: a sliding window, or the clip of a time step."""

from collections.abc import Iterator, Sequence
from dataclasses import replace
from typing import NamedTuple

import numpy as np

from ...media.timeline.windows import Window
from ..chunks import Chunk
from ..sampling.base import Sampler
from ..stream import Stream


class WindowPlanner:
    """Counts the items of a video, and returns each window as a range of item indices.

    Items in the gaps between windows (step > size) are dropped by `select_needed`, and get no index.

    If another model consumes this model's outputs, as I3D consumes optical flow, `next_window` is that model's window.
    A window is then returned only once it is certain that the next model needs its output.
    """

    def __init__(self, window: Window, next_window: Window | None = None) -> None:
        self._requested = window
        # The items in gaps get no index, so in terms of indices the step is at most the size.
        self._window = close_gaps(window)
        self._next_window = next_window
        self._num_windows = 0
        self._held_back: list[range] = []
        self.num_offered = 0  # includes the items in gaps
        self.num_items = 0

    def select_needed[T](self, items: Chunk[T]) -> Chunk[T]:
        """Take the next items of the video, and return the items that lie in a window."""
        indices = np.arange(self.num_offered, self.num_offered + len(items))
        self.num_offered += len(items)
        if self._requested.step <= self._requested.size:
            return items
        return items[np.flatnonzero(self._requested.holds(indices))]

    def add(self, count: int) -> list[range]:
        """Register `count` new items, and return the windows that can now be computed."""
        self.num_items += count
        complete: list[range] = []
        for start in range(self._next_start, self.num_items - self._window.size + 1, self._window.step):
            if self._next_window is None or self._next_window.holds(self._num_windows):
                self._held_back.append(range(start, start + self._window.size))
            if self._next_window is None or self._next_window.completes(self._num_windows):
                complete += self._held_back
                self._held_back = []
            self._num_windows += 1
        return complete

    def end(self) -> list[range]:
        """Return the remaining windows. A window that needs padding is shorter than the others."""
        if self._next_window is not None:
            has_last_window = self._next_window.tail == "pad" or self._next_window.adds_final_window(self._num_windows)
            return self._held_back if has_last_window else []
        if self._window.adds_final_window(self.num_items):
            return [range(self.num_items - self._window.size, self.num_items)]
        is_padded = self._window.rows(self.num_items) > self._num_windows
        return [range(self._next_start, self.num_items)] if is_padded else []

    @property
    def oldest_needed(self) -> int:
        """The index of the first item that a window may still need."""
        if self._window.tail == "auto":
            return max(0, min(self._next_start, self.num_items - self._window.size))
        return self._held_back[0].start if self._held_back else self._next_start

    @property
    def _next_start(self) -> int:
        """The index of the first item of the next window."""
        return self._num_windows * self._window.step


def close_gaps(window: Window) -> Window:
    """Return the window over the items that remain without those in the gaps between windows."""
    if window.step <= window.size:
        return window
    return replace(window, step=window.size, tail="drop" if window.tail == "auto" else window.tail)


class _Clip(NamedTuple):
    items: Sequence[int]
    oldest_needed: int  # the lowest item index in this clip and in all later clips


class ClipPlanner:
    """Like `WindowPlanner`, for the clips that a sampler has chosen for its time steps.

    If one model feeds another, as optical flow feeds I3D, the first model slides its window over each clip. A window
    that several clips share is computed only once:

        clips of frames    0 2 4        2 4 6        3 5 7
        flow's windows     0,2  2,4     4,6          3,5  5,7
        clips of flow      0 1          1 2          3 4

    Args:
        stream: The stream to plan for: the final stream `output`, or a stream that feeds it.
    """

    def __init__(self, sampler: Sampler, stream: Stream, output: Stream) -> None:
        size = output.frames_per_embedding
        clips = (_Clip(items[:size], items[0]) for items in sampler.iter_step_items())
        for earlier in stream.chain()[:-1]:
            clips = (outputs for _, outputs in _slide(earlier.window, clips))
        if stream is not output:
            clips = (window for windows, _ in _slide(stream.window, clips) for window in windows)
        self._upcoming = clips
        self._next = next(clips, None)
        self.num_items = 0

    def select_needed[T](self, items: Chunk[T]) -> Chunk[T]:
        return items

    def add(self, count: int) -> list[Sequence[int]]:
        self.num_items += count
        complete = []
        while self._next is not None and max(self._next.items) < self.num_items:
            complete.append(self._next.items)
            self._next = next(self._upcoming, None)
        return complete

    def end(self) -> list[Sequence[int]]:
        return []

    @property
    def oldest_needed(self) -> int:
        return self.num_items if self._next is None else min(self.num_items, self._next.oldest_needed)


def _slide(window: Window, clips: Iterator[_Clip]) -> Iterator[tuple[list[_Clip], _Clip]]:
    """Slide a window over each clip, and number the distinct windows in the order in which they are computed.

    Overlapping clips share windows, which are computed only once. With windows of two frames, the clip [0, 1, 2] has
    the windows (0, 1) and (1, 2), numbered 0 and 1. The next clip [1, 2, 3] reuses window 1, and adds only (2, 3).

    Yields:
        For each clip, the windows that no earlier clip had, and the numbers of all the clip's windows. These numbers
        form the clip of the next model in the chain.
    """
    window_numbers: dict[tuple[int, ...], int] = {}  # {the items of a window: the index of its output}
    next_number = 0
    for items, oldest_needed in clips:
        # Forget the windows that no later clip can contain.
        window_numbers = {key: index for key, index in window_numbers.items() if min(key) >= oldest_needed}
        new_windows = []
        indices = []
        for start in range(0, len(items) - window.size + 1, window.step):
            key = tuple(items[start : start + window.size])
            if key not in window_numbers:
                window_numbers[key] = next_number
                next_number += 1
                new_windows.append(_Clip(key, oldest_needed))
            indices.append(window_numbers[key])
        yield new_windows, _Clip(indices, min(window_numbers.values()))
