"""Selects the frames of `every` from a live source, whose frame times are known only as they arrive.

The time steps are computed as if the video ended with the latest frame. A step's frames are yielded once later frames
can no longer change the step. Unlike for a file, a frame that two windows share is yielded twice:

    frames     0 1 2 3 4 5 …              every=2f, window=4f
    items      0 1 2 3                    after frame 3
                   2 3 4 5                after frame 5
"""

import itertools
import math
from collections import deque
from collections.abc import Iterator, Sequence
from fractions import Fraction

import numpy as np

from ...errors import MediaError
from ...media import Frame
from ...media.timeline.tick_ranges import Indices
from ...messages import Hint, Message
from ...runtimes.memory_budget import get_memory_budget
from ...settings import VisualSettings
from ..chunks import Chunk, pack_frames
from .step_frames import ClipLayout, choose_sampled_frames, locate_sampled_frames
from .timeline import GrowingTimeline, StepGrid, get_timestamp_rounding, round_down
from .visual_sampler import FrameSource, VisualSampler


class LiveStepSampler(VisualSampler):
    """Buffers the frames of a live source, and yields each time step's frames once its window is complete.

    Args:
        layout: For a clip model, the layout of its clips. For a frame model, the sampler that the model would use
            without `every`.
    """

    step_grid: StepGrid

    def __init__(self, settings: VisualSettings, frames: FrameSource, layout: ClipLayout | VisualSampler) -> None:
        super().__init__(settings, frames)
        self.makes_clips = isinstance(layout, ClipLayout)
        self._layout = layout
        self._timeline = GrowingTimeline(self.track.fps, get_timestamp_rounding(self.track))
        window = layout.default_window if isinstance(layout, ClipLayout) else None
        self.step_grid = StepGrid(self.choices, self.segment, (Fraction(0), Fraction(0)), self._timeline, window)
        self._step = 0  # the next step to yield
        self._held: deque[Frame] = deque()
        self._sampled = np.zeros(0)  # for a frame model: the positions of the held frames that it samples
        # One queue for each iterator of `iter_step_items`, with the item indices of the steps that it has yet to yield.
        self._readers: list[deque[range]] = []

    @property
    def end_seconds(self) -> Fraction | None:
        return self.track.end_seconds

    def iter_step_items(self) -> Iterator[Sequence[int]]:
        if isinstance(self._layout, ClipLayout):
            size = len(self._layout.slots)
            return (range(first, first + size) for first in itertools.count(0, size))
        steps: deque[range] = deque()
        self._readers.append(steps)
        return (steps.popleft() if steps else () for _ in itertools.count())

    def _select(self, frames: Chunk[Frame]) -> Iterator[Chunk[Frame]]:
        self._record_gaps(frames)
        for frame in frames.items:
            self._hold(frame)
            yield from self._take_settled_steps()

    def _take_settled_steps(self) -> Iterator[Chunk[Frame]]:
        self.step_grid.set_extent(self._timeline.start, self._timeline.end)
        while self.step_grid.is_settled(self._step):
            indices = self._choose_frames()
            if indices[-1] >= self._timeline.count:  # flow needs a frame after the window
                break
            yield self._take_step(indices)
        if self.step_grid.count:
            self._release_frames()

    def _select_remaining(self) -> Iterator[Chunk[Frame]]:
        self._timeline.finish()
        self.step_grid.set_extent(self._timeline.start, self._timeline.end)
        while self._step < self.step_grid.count:
            yield self._take_step(self._choose_frames())

    def _hold(self, frame: Frame) -> None:
        """Keep a frame of a live source for later time steps. Raises MediaError if that exceeds the memory limit.

        For a model that takes single frames, also append the fractional numbers of newly sampled frames to `_sampled`.
        """
        index = self._timeline.count
        self._timeline.append(frame)
        self._held.append(frame)
        rgb_bytes = 3 * math.prod(frame.size or ())
        if len(self._held) * rgb_bytes > get_memory_budget().limit:
            cause = Message("the frames of one step and window of a live source exceed the {memory_limit}")
            raise MediaError(cause, hints=[Hint("raise it, or shorten {every} and {window}")])
        if isinstance(self._layout, ClipLayout):  # the model takes clips
            return
        if self._layout.has_rate:  # sample at a frame rate; otherwise take every n-th frame
            selected = self._layout.push(pack_frames([frame]))
            self._sampled = np.append(self._sampled, locate_sampled_frames(self._timeline, selected))
        elif index % (self.choices.frame_step or 1) == 0:
            self._sampled = np.append(self._sampled, index)

    def _choose_frames(self) -> Indices:
        if isinstance(self._layout, ClipLayout):
            return self._layout.choose_frames(self.step_grid, self._step)
        return choose_sampled_frames(self.step_grid, self._step, self._sampled)

    def _take_step(self, indices: Indices) -> Chunk[Frame]:
        self._step += 1
        for steps in self._readers:
            steps.append(range(self.num_selected, self.num_selected + len(indices)))
        first_held = self._timeline.count - len(self._held)
        offsets = self.step_grid.clamp_frames(indices) - first_held
        assert offsets[0] >= 0, "a needed frame was released"
        return pack_frames([self._held[offset] for offset in offsets])

    def _release_frames(self) -> None:
        """Drop the held frames that no future window can need.

        A window never starts earlier than it would if the video ended now, nor earlier than the previous window.
        """
        step = min(self._step, self.step_grid.count - 1)
        first_needed = round_down(self.step_grid.locate_frames(step, 0)) - 1  # one more, for rounding
        while len(self._held) > max(1, self._timeline.count - first_needed):
            self._held.popleft()
        self._sampled = self._sampled[self._sampled >= first_needed]
