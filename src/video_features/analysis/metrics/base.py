"""The base classes of metrics, and their confidence intervals over videos.

The intervals come from balanced half-sample replication (McCarthy, 1969):

    group     0 1 2 3
    split 1   a b a b     Each split scores its halves a and b. Half of their difference
    split 2   a a b b     has the same variance as the score of the full set.
    split 3   a b b a

Resampling with replacement would repeat videos, which inflates every distance and makes samples their own neighbors.
"""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import cached_property
from typing import ClassVar

import numpy as np

from ...outputs.provenance import Provenance
from ...outputs.readers.base import SavedOutput
from ...results.vectors import Vectors
from ..progress import with_progress_bar
from .moments import Moments, TooFewSamplesError, require_samples
from .standards import Standard
from .video_groups import NUM_GROUPS, VideoGroups, merge_moments

MetricValues = dict[str, float]  # by name; only `prdc` has more than one

STUDENT_T = {4: 3.182, 8: 2.365, 16: 2.131}  # two-sided 95% quantile for n groups (n − 1 degrees of freedom)
MIN_GROUPS = min(STUDENT_T)


@dataclass
class MetricContext:
    """The inputs shared by all metrics of a comparison. The sets are filled in as they are read, reference first."""

    provenance: Provenance
    key: str
    standard: Standard | None
    texts: Mapping[SavedOutput, str]  # the prompt or caption of each video
    ddof: int | None
    example: SavedOutput | None = None  # shows where the model's checkpoint is now
    reference: VideoGroups = field(default_factory=list)
    reference_videos: Sequence[SavedOutput] = ()
    generated: VideoGroups = field(default_factory=list)

    @cached_property
    def reference_moments(self) -> Moments:
        return merge_moments(self.reference)


class Metric:
    """A function of two sets of video groups. The constructor raises SettingsError if it does not apply."""

    name: ClassVar[str]  # as in `--metrics`
    formula: str  # describes the computation in `Score.sentence`
    is_distance = True  # False if it needs no reference
    higher_is_better = False
    is_unbiased = False  # its expected value is 0 for independent samples of one distribution
    # How the real-vs-real value depends on the set size n: 1 means ∝ 1/n, 0 means constant, None means that the
    # dependence is fitted to the data.
    size_sensitivity: float | None = None
    # The sets whose individual embeddings the metric needs, and not only their mean and covariance.
    sampled_sets: tuple[str, ...] = ()
    bootstrap_groups = NUM_GROUPS  # the confidence interval evaluates the metric about twice per group
    bounds = (0.0, np.inf)

    def __init__(self, context: MetricContext) -> None:
        self.context = context

    def __call__(self, reference: VideoGroups, generated: VideoGroups) -> MetricValues:
        """Compute the metric, or raise TooFewSamplesError."""
        raise NotImplementedError

    def score_reference(self) -> MetricValues:
        """Compute a distance between the two halves of the reference, or a single-set metric on the whole reference."""
        reference = self.context.reference
        if self.is_distance:
            require_samples(2, len(reference))
            return self(reference[::2], reference[1::2])
        require_samples(1, len(reference))
        return self((), reference)

    def get_bounds(self, name: str) -> tuple[float, float]:
        return self.bounds

    def standard_name(self, standard: Standard) -> str | None:
        """Return the name that papers use for this metric on the embeddings of `standard`, if there is one."""
        return None

    def deviations(self) -> tuple[str, ...]:
        """Return how the result deviates from the published metric that it resembles."""
        standard = self.context.standard
        return standard.deviations if standard and self.standard_name(standard) else ()


class PerVideoMetric(Metric):
    """A weighted mean of per-video scores, which are computed while the set is read."""

    def score_video(self, video: SavedOutput, blocks: Iterable[Vectors]) -> tuple[float, int] | None:
        """Return the score of a video and its weight in the mean, or None to leave the video out."""
        raise NotImplementedError

    def video_scores(self, groups: VideoGroups) -> dict[str, tuple[float, int]]:
        return {name: score for group in groups for name, score in group.scores.get(self.score_video, {}).items()}

    def __call__(self, reference: VideoGroups, generated: VideoGroups) -> MetricValues:
        scores = self.video_scores(generated)
        if not scores:
            raise TooFewSamplesError("videos with at least 2 embeddings")
        values, weights = zip(*scores.values(), strict=True)
        return {self.name: float(np.average(values, weights=weights))}


def bootstrap_margins(metric: Metric, reference: VideoGroups, generated: VideoGroups, progress: bool) -> MetricValues:
    """Return the half-width of each value's 95% interval, or raise TooFewSamplesError.

    A reference with too few groups, such as a summary file, is held fixed.

    The videos come in groups, which are split into two halves in several ways. Half the difference between the metric
    of the two halves estimates the standard error of the metric of all videos.
    """
    require_samples(MIN_GROUPS, len(generated))
    splits_reference = metric.is_distance and len(reference) >= MIN_GROUPS
    limit = min(metric.bootstrap_groups, len(generated))
    if splits_reference:
        limit = min(limit, len(reference))
    # STUDENT_T maps each supported number of groups to its 95% quantile. n groups give n − 1 orthogonal splits.
    num_groups = max(count for count in STUDENT_T if count <= limit)

    def score_half(split: int, parity: int) -> MetricValues:
        reference_half = _half(reference, split, parity) if splits_reference else reference
        return metric(reference_half, _half(generated, split, parity))

    half_differences = []
    for split in with_progress_bar(range(1, num_groups), metric.name, progress):
        first, second = score_half(split, 0), score_half(split, 1)
        half_differences.append([(first[name] - second[name]) / 2 for name in first])
    standard_errors = np.sqrt(np.square(half_differences).mean(axis=0))
    return dict(zip(first, (STUDENT_T[num_groups] * standard_errors).tolist(), strict=True))


def _half(groups: VideoGroups, split: int, parity: int) -> VideoGroups:
    """Return half 0 or 1 of a split. The splits are the rows of a Hadamard matrix, and so are orthogonal."""
    return [group for index, group in enumerate(groups) if (index & split).bit_count() % 2 == parity]
