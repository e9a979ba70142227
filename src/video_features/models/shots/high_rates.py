"""Detects shots near 25 fps in a video with a higher rate, and puts each hard cut back at its exact frame.

The model recognizes a dissolve by its number of frames, and so misses long ones at 50 fps. It gets only some frames
of each window. A score then stands for a group of frames, within which the cut is where the image changes most:

    frames      a a a a a a b b b b b b
    model       ^   ^   ^     ^   ^          a step of 2.4
    groups      0 0 1 1 2 2 2 3 3 4 4 4      the model finds that frame 4 is the last of its shot
"""

from collections.abc import Sequence
from fractions import Fraction
from itertools import pairwise

import numpy as np
import numpy.typing as npt

from ...extraction import RGB, Window
from ...extraction.time_steps import EmbeddingSpan
from ...media.timeline.shot_boundaries import TRANSITION_THRESHOLD, FrameScores

DETECTION_FPS = 25
MIN_HIGH_FPS = 40  # 30 fps, and a variable rate near it, need no step
MAX_STEP = 10  # faster recordings are slow motion


def choose_step(fps: Fraction) -> Fraction:
    """Return the distance between the model's frames. Its product with `DETECTION_FPS` is a whole number."""
    if fps < MIN_HIGH_FPS:
        return Fraction(1)
    return min(Fraction(round(fps), DETECTION_FPS), Fraction(MAX_STEP))


class SteppedWindows:
    """The windows of one video.

    Args:
        size: The number of frames that the model gets, including `margin` frames of context at both ends.

    Attributes:
        thumbnails: The preprocessed frames by their start in seconds, until `spread_scores` has used them.
    """

    def __init__(self, step: Fraction, size: int, margin: int, threshold: float) -> None:
        self.margin = int(margin * step)
        self.thumbnails: dict[Fraction, RGB] = {}
        self._positions = [int(index * step) for index in range(size + 1)]  # in the window; the last is its end
        self._inner = range(margin, size - margin)
        self._threshold = threshold
        length = self._positions[-1]
        self.window = Window(length, length - 2 * self.margin, "pad")

    def collate(self, frames: Sequence[RGB]) -> RGB:
        return np.stack([frames[position] for position in self._positions[:-1]])

    def spread_scores(self, spans: Sequence[EmbeddingSpan], scores: npt.NDArray[np.float32]) -> list[FrameScores]:
        """Return the scores of each frame between the margins, given the model's scores (size, 3) for a window."""
        end = len(spans) - self.margin  # the last window has fewer spans
        is_cut = scores[:, 0] > self._threshold
        is_calm = ~is_cut & (scores[:, 1] <= TRANSITION_THRESHOLD)
        frames = []
        for index in self._inner:
            group = range(self._positions[index], min(end, self._positions[index + 1]))
            cut, within, brightest = scores[index].tolist()
            group_frames = [FrameScores(spans[k].seconds, spans[k].end_seconds, cut, within, brightest) for k in group]
            if group and is_cut[index] and not is_cut[index + 1]:
                last = self._find_largest_change(spans[group.start : group.stop + 1])
                is_hard = is_calm[index - 1] and is_calm[index + 1]
                for offset, frame in enumerate(group_frames):
                    if is_hard and offset != last:
                        group_frames[offset] = frame._replace(cut=0, within=0)
                    elif offset > last:
                        group_frames[offset] = frame._replace(cut=0)
            frames += group_frames
        self._forget_before(spans)
        return frames

    def _find_largest_change(self, spans: Sequence[EmbeddingSpan]) -> int:
        """Return the index of the frame that differs most from the next."""
        images = [self.thumbnails[span.seconds].astype(np.int16) for span in spans]
        return int(np.argmax([np.abs(after - before).sum() for before, after in pairwise(images)]))

    def _forget_before(self, spans: Sequence[EmbeddingSpan]) -> None:
        """Drop the thumbnails that the next window does not have."""
        if len(spans) > self.window.step:
            for span in spans[: self.window.step]:
                if span.seconds < spans[self.window.step].seconds:
                    self.thumbnails.pop(span.seconds, None)
