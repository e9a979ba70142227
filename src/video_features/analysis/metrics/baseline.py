"""The real-vs-real baseline: the expected value of a metric if the generated videos were real, at the actual sizes.

N reference videos cannot supply two disjoint sets of N and M videos. So the comparison is replicated within the
reference at a smaller scale, and extrapolated:

                  reference    generated       size = 1 / (1/n + 1/m)
    comparison    1,200        400             300
    replica       900          the other 300   225
    its halves    450          150             112.5

Between samples of one distribution, 1 / distance is close to linear in that size. For kernel distances, the line goes
through the origin. The Fréchet distance saturates with few samples per dimension, so its line is fitted to the replica
and its halves. A replica has the comparison's ratio of sizes, but a generated set that is larger than the reference
is treated as equally large, which extrapolates better. Metrics that depend on the ratio itself keep the true ratio.
"""

import math
from collections.abc import Sequence
from dataclasses import dataclass
from statistics import fmean

import numpy as np

from ...outputs.readers.feature_set import FeatureSet
from .base import Metric, MetricValues
from .metric_inputs import ComparedSet
from .moments import TooFewSamplesError
from .video_groups import NUM_GROUPS, VideoGroups, read_groups

MAX_SIZE_RATIO = 4  # of generated to reference videos in a replica
MAX_REPLICAS = 8
# Each replica reads some videos again. Further replicas are drawn only while the total stays within these limits.
REREAD_VIDEOS = 2048
REREAD_EMBEDDINGS = 20_000
NEGLIGIBLE_GROWTH = 1.1  # if the comparison is at most this many times the replica's size, no slope is fitted


@dataclass(frozen=True)
class Replica:
    """A smaller copy of a comparison, in which two disjoint subsets of the real videos act as the two sets."""

    reference: VideoGroups
    generated: VideoGroups

    @property
    def size(self) -> float:
        num_reference = sum(len(group.videos) for group in self.reference)
        num_generated = sum(len(group.videos) for group in self.generated)
        return 1 / (1 / num_reference + 1 / num_generated)

    def halves(self) -> list[Replica]:
        return [Replica(self.reference[start::2], self.generated[start::2]) for start in (0, 1)]


class BaselineEstimator:
    """Estimates what a distance metric would give if the generated videos were real. Both sets must be read first."""

    def __init__(self, real: ComparedSet, fake: ComparedSet) -> None:
        self._real, self._fake = real, fake
        self._size = 1 / (1 / real.metadata.videos + 1 / fake.metadata.videos)
        self._replicas: dict[int, list[Replica]] = {}  # by the number of generated videos that they replicate

    def estimate(self, metric: Metric) -> MetricValues:
        """Return the real-vs-real baseline: the metric's expected value if the generated videos were real.

        The metric is computed on random splits of the real videos (replicas), and extrapolated to the actual set sizes.
        Raises TooFewSamplesError with the reason if there is no estimate.
        """
        real, fake = self._real, self._fake
        # With one embedding per video, the samples are independent, and an unbiased distance has the expected value 0.
        if metric.is_unbiased and all(side.count_samples() == side.metadata.videos for side in (real, fake)):
            return {metric.name: 0.0}
        # Treat a larger generated set as equally large, which extrapolates better, unless the ratio of sizes matters.
        depends_on_ratio = metric.size_sensitivity == 0
        num_generated = fake.metadata.videos if depends_on_ratio else min(fake.metadata.videos, real.metadata.videos)
        needed = max(NUM_GROUPS, math.ceil(num_generated / MAX_SIZE_RATIO))
        if real.metadata.videos < needed:
            raise TooFewSamplesError(
                f"the reference is too small for an estimate (videos: {real.metadata.videos:,}, needed: {needed:,})"
            )
        if real.feature_set is None:  # the reference is a summary file, which cannot be split again
            return self._scale_summary(metric)
        try:
            return self._extrapolate(metric, self._get_replicas(num_generated))
        except TooFewSamplesError as error:
            raise TooFewSamplesError(f"subsets of the reference have too few embeddings (needed: {error})") from None

    def _extrapolate(self, metric: Metric, replicas: Sequence[Replica]) -> MetricValues:
        """Extrapolate a metric from subsets of the reference to the actual set sizes.

        Each replica is a pair of disjoint subsets of the real videos. The extrapolation assumes that 1 / distance is
        linear in the set size. If the metric declares no slope, the slope is fitted to the replicas and their halves.
        """
        values, replica_size = _evaluate(metric, replicas)
        growth = self._size / replica_size
        sensitivity = metric.size_sensitivity  # the relative slope: 1 if distance ∝ 1 / size, 0 if constant
        if sensitivity is None and growth > NEGLIGIBLE_GROWTH:
            half_values, half_size = _evaluate(metric, [half for replica in replicas for half in replica.halves()])
            if 0 < values[metric.name] < half_values[metric.name]:
                # The slope of the line through the two measured sizes, relative to a line through the origin.
                sensitivity = min(
                    1, (1 - values[metric.name] / half_values[metric.name]) / (1 - half_size / replica_size)
                )
        if sensitivity is None:
            sensitivity = 1
        divisor = 1 + sensitivity * (growth - 1)
        return {name: value / divisor for name, value in values.items()}

    def _scale_summary(self, metric: Metric) -> MetricValues:
        """Estimate the baseline from a summary file, by scaling the distance between its two halves.

        A single distance is not enough to fit the dependence on the set size. The distance is assumed to be
        proportional to 1 / size, which holds only with enough samples.
        """
        fewest = min(self._real.count_samples() // 2, self._fake.count_samples())
        dim = self._real.metadata.width
        if metric.sampled_sets or (metric.size_sensitivity is None and fewest < 2 * dim):
            raise TooFewSamplesError("a summary is not enough for an estimate here; pass the reference's output folder")
        size_of_halves = self._real.metadata.videos / 4  # 1 / (2/n + 2/n)
        scaling = size_of_halves / self._size
        return {name: value * scaling for name, value in metric.score_reference().items()}

    def _get_replicas(self, num_generated: int) -> list[Replica]:
        """Return random splits of the real videos into a reference set and a stand-in for the generated set.

        Each split reads the videos of its stand-in again. The first split shows how much reading that takes, and
        further splits are drawn while the total stays within `REREAD_VIDEOS` and `REREAD_EMBEDDINGS`.
        """
        if num_generated not in self._replicas:
            random = np.random.default_rng(0)
            first = self._draw_replica(num_generated, random)
            videos = [video for group in first.generated for video in group.videos]
            num_embeddings = sum(video.num_steps for video in videos)
            num_more = min(MAX_REPLICAS, REREAD_VIDEOS // len(videos), REREAD_EMBEDDINGS // num_embeddings) - 1
            self._replicas[num_generated] = [
                first,
                *(self._draw_replica(num_generated, random) for _ in range(num_more)),
            ]
        return self._replicas[num_generated]

    def _draw_replica(self, num_generated: int, random: np.random.Generator) -> Replica:
        """Split the real videos at random into a reference set and a stand-in for the generated set.

        The reference set consists of whole video groups, whose statistics are already computed. The videos of the other
        set have to be read again.
        """
        real, fake = self._real, self._fake
        groups = [real.groups[index] for index in random.permutation(NUM_GROUPS)]
        # Split the groups in the ratio of real to generated videos, so that both sets shrink by the same `scale`.
        num_reference_groups = NUM_GROUPS * real.metadata.videos // (real.metadata.videos + num_generated)
        scale = sum(len(group.videos) for group in groups[:num_reference_groups]) / real.metadata.videos
        remaining_videos = [video for group in groups[num_reference_groups:] for video in group.videos]
        num_held_out = max(1, round(scale * num_generated))
        held_out = {remaining_videos[index] for index in random.permutation(len(remaining_videos))[:num_held_out]}
        assert real.feature_set is not None
        subset = FeatureSet(real.feature_set.root, [video for video in real.videos if video in held_out])
        # Sample as many embeddings per video as in the generated set.
        sample_size = round(fake.count_samples(sampled=True) * len(held_out) / fake.metadata.videos)
        return Replica(
            groups[:num_reference_groups], read_groups(subset, real.metadata.key, sample_size, (), progress=False)
        )


def _evaluate(metric: Metric, replicas: Sequence[Replica]) -> tuple[MetricValues, float]:
    """Return the values of a metric and the replica size, both averaged over the replicas."""
    results = [metric(replica.reference, replica.generated) for replica in replicas]
    means = {name: fmean(values[name] for values in results) for name in results[0]}
    return means, fmean(replica.size for replica in replicas)
