"""Find the start and end of each search hit, from its video's scores over time and from cuts in that video.

A video is split into scenes at cuts and at gaps in time. Within its scene, a peak extends on each side to where the
area between the scores and a threshold below the peak is largest. It thus bridges a brief dip, but not a long one:

    scores    ▁ ▁ ▇ █ ▇ ▄ ▇ ▇ ▂ ▂ ▂ ▂ ▆ ▂ | ▅ ▅ ▅        | is a cut
    hits          └────1────┘         2     └─3─┘

The constants were chosen on the tuning half of benchmarks/moments.py.
"""

from collections.abc import Iterator
from dataclasses import dataclass

import numpy as np
import numpy.typing as npt

from ...results import Features
from ...results.vectors import Vectors
from ...results.video_means import MIN_STEP_SECONDS
from .indexed_output import Seconds, get_step_times, iter_unit_vectors

CUT_SIMILARITY = 0.8  # neighboring embeddings with a lower cosine are in different scenes
MAX_GAP_SECONDS = 1.0  # time steps that are further apart are in different scenes
# A peak's level is the median score in a window of this length. The maximum score is not used, because it grows with
# the sampling rate.
PEAK_SECONDS = 1.0
# A hit extends while the scores stay above a threshold: the peak's level minus max(MIN_DROP, DROP_RATIO × level). The
# ratio matters for image and video queries, whose scores are far higher and vary more than a text's scores.
MIN_DROP = 0.04
DROP_RATIO = 0.125
TIME_TOLERANCE = 1e-6

Scores = npt.NDArray[np.float32]
Mask = npt.NDArray[np.bool_]
StepRange = tuple[int, float, float]  # the best step, and the start and end in seconds


@dataclass(frozen=True)
class ScoredSteps:
    """The time steps of one output, with their cosine similarity to a query.

    Attributes:
        scores: (N,). An embedding that is zero or not finite scores −inf.
        joins_next: (N − 1,). Whether a step is in the same scene as the next one.
    """

    scores: Scores
    starts: Seconds
    ends: Seconds
    joins_next: Mask

    @classmethod
    def compute(cls, features: Features, direction: Vectors) -> ScoredSteps:
        scores = np.empty(len(features), np.float32)
        to_previous = np.empty(len(features), np.float32)  # the cosine of each embedding with its predecessor
        previous = np.zeros_like(direction)
        for steps, vectors in iter_unit_vectors(features):
            scores[steps] = np.where(vectors.any(axis=1), vectors @ direction, -np.inf)
            to_previous[steps][0] = vectors[0] @ previous
            to_previous[steps][1:] = np.einsum("nd,nd->n", vectors[1:], vectors[:-1])
            previous = vectors[-1]
        starts, ends = get_step_times(features)
        is_continuous = (starts[1:] >= starts[:-1]) & (starts[1:] <= ends[:-1] + MAX_GAP_SECONDS)
        return cls(scores, starts, ends, is_continuous & (to_previous[1:] >= CUT_SIMILARITY))

    def iter_steps(self) -> Iterator[StepRange]:
        """Yield each time step, best first."""
        for step in self._sort_steps(np.isfinite(self.scores)):
            yield step, self.starts[step], self.ends[step]

    def iter_moments(self) -> Iterator[StepRange]:
        """Yield (peak step, start seconds, end seconds) for each peak of the scores, best first.

        Each peak is extended to a time range within its scene. The ranges do not overlap, and touch only at cuts.
        """
        scenes = np.concatenate([[0], np.cumsum(~self.joins_next)])  # the scene number of each step
        is_free = np.ones(len(self.scores), bool)  # not yet taken by a better peak
        for peak in self._sort_steps(self._find_peaks()):
            if not is_free[peak]:
                continue
            scene_start, scene_stop = np.searchsorted(scenes, [scenes[peak], scenes[peak] + 1]).tolist()
            # Find the run of free steps around the peak.
            free_start = peak - _count_leading(is_free[scene_start:peak][::-1])
            free_stop = peak + _count_leading(is_free[peak:scene_stop])
            first, last = self._extend_peak(peak, slice(free_start, free_stop))
            follows_better_hit = first == free_start and free_start > scene_start
            precedes_better_hit = last + 1 == free_stop and free_stop < scene_stop
            start, end = self.starts[first], self.ends[first : last + 1].max()
            is_free[first : last + 1] = False
            # A range that touches a better hit in the same scene is only that hit's fading edge, so skip it.
            if follows_better_hit or precedes_better_hit:
                continue
            # Steps can overlap in time, so also take every step that overlaps this range.
            is_free &= (self.starts > end - TIME_TOLERANCE) | (self.ends < start + TIME_TOLERANCE)
            yield peak, start, end

    def _find_peaks(self) -> Mask:
        """Mark the steps that score at least as high as their neighbors in the same scene."""
        scores, joins_next = self.scores, self.joins_next
        is_peak = np.isfinite(scores)
        is_peak[:-1] &= ~joins_next | (scores[:-1] >= scores[1:])
        is_peak[1:] &= ~joins_next | (scores[1:] >= scores[:-1])
        return is_peak

    def _extend_peak(self, peak: int, within: slice) -> tuple[int, int]:
        """Return the first and the last step of a peak's range."""
        scores, starts, ends = self.scores[within], self.starts[within], self.ends[within]
        position = peak - within.start
        middles = (starts + ends) / 2
        level = float(np.median(scores[np.abs(middles - middles[position]) <= PEAK_SECONDS / 2 + TIME_TOLERANCE]))
        threshold = level - max(MIN_DROP, DROP_RATIO * level)
        areas = (scores - threshold) * np.maximum(ends - starts, MIN_STEP_SECONDS)
        # On each side, extend the range to where the summed area above the threshold is largest.
        before = np.cumsum(areas[position::-1]).argmax()
        after = np.cumsum(areas[position:]).argmax()
        return peak - int(before), peak + int(after)

    def _sort_steps(self, is_wanted: Mask) -> Iterator[int]:
        steps = np.flatnonzero(is_wanted)
        return map(int, steps[np.argsort(-self.scores[steps], kind="stable")])


def _count_leading(mask: Mask) -> int:
    """Return the number of true values before the first false one."""
    return len(mask) if mask.all() else int(mask.argmin())
