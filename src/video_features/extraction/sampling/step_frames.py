"""Chooses the frame numbers of each time step. The numbers ascend, and may repeat or lie outside the video."""

from collections.abc import Iterable
from dataclasses import dataclass
from fractions import Fraction
from typing import Any

import numpy as np

from ...media import Frame
from ...media.timeline.tick_ranges import Indices
from ...settings.lengths import Length
from ...settings.sampling_choices import SamplingChoices
from ..chunks import Chunk
from .timeline import EPSILON, FrameTimeline, StepGrid, round_down, round_up


@dataclass(frozen=True, kw_only=True)
class ClipLayout:
    """Describes how a clip model's `length` input frames are spread over the window of a time step.

    Attributes:
        extra_frames: Further frames at the same spacing, such as the frame that completes I3D's last flow field.
        fps: The model's frame rate, or None for the video's frame rate.
        frame_step: Without `fps`, the distance between the clip's frames, in frames of the video.
    """

    length: int
    extra_frames: int
    fps: Fraction | None
    frame_step: Fraction
    choices: SamplingChoices

    @property
    def slots(self) -> Indices:
        return np.arange(self.length + self.extra_frames)

    @property
    def default_window(self) -> Length | None:
        """The duration of the model's native clip, or None if clips are stretched to cover their windows."""
        if self.choices.spreads_clips:
            return None
        if self.fps is not None:
            return Length(self.length / self.fps)
        return Length(self.length * self.frame_step, in_frames=True)

    def choose_frames(self, grid: StepGrid, step: int) -> Indices:
        """Return the numbers of the video frames that form the clip of time step `step`.

        The step's time window is divided into `self.length` equal parts, one for each frame. `grid.locate_frames`
        converts fractions of the window to fractional frame numbers.
        """
        choices = self.choices
        # The start and the middle of each part, as fractions of the window.
        starts = self.slots / self.length  # `slots` is 0, 1, 2, …
        middles = starts + 0.5 / self.length
        if choices.sampling == "linspace":
            frames = self._spread_from_first_to_last(grid, step)
        elif choices.sampling == "first":
            frames = round_down(grid.locate_frames(step, starts))
        elif choices.spreads_clips:  # the clip is stretched over the window, and has no fixed frame rate
            frames = round_down(grid.locate_frames(step, middles))
        # Match FFmpeg's fps filter, which takes the earlier frame if a time falls on the boundary of two frames.
        elif self.fps is not None:
            frames = round_up(grid.locate_frames(step, middles)) - 1
        else:  # every Nth frame, from the one nearest to the window's start
            frames = round_down(grid.locate_frames(step, starts) + 0.5)
        return frames

    def _spread_from_first_to_last(self, grid: StepGrid, step: int) -> Indices:
        start, middle, end = grid.locate_frames(step, [0, 0.5, 1])
        first = round_up(start)
        last = round_up(end) - 1
        if last < first:  # no frame starts in the window
            first = last = round_down(middle)
        offsets = self.slots * ((last - first) / max(1, self.length - 1))
        offsets[: self.length] = np.linspace(0, last - first, self.length)
        return first + offsets.astype(np.intp)


def choose_sampled_frames(grid: StepGrid, step: int, sampled: Any) -> Indices:
    """For frame models: return the `sampled` frames in a step's window, or the middle frame if there are none."""
    start, middle, end = grid.locate_frames(step, [0, 0.5, 1])
    first, stop = sampled.searchsorted([start - EPSILON, end - EPSILON])
    return round_down(sampled[first:stop] if first < stop else np.array([middle]))


def locate_sampled_frames(timeline: FrameTimeline, chunks: Iterable[Chunk[Frame]]) -> Any:
    """Return the sampling time of each frame as a fractional frame number, clamped to that frame's display time."""
    times = [np.zeros((2, 0))]
    for frames in chunks:
        sampling_times, _ = frames.times.to_floats()
        times.append(np.array([[float(frame.source_seconds) for frame in frames.items], sampling_times]))
    starts, ticks = timeline.to_positions(np.concatenate(times, axis=1))
    # Stay clearly below the next frame number, because `round_down` adds EPSILON.
    return ticks.clip(starts, starts + 1 - 10 * EPSILON)
