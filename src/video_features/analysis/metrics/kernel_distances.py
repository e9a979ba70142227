"""Kernel distances (MMD²), which do not assume Gaussian distributions.

KID, and KVD on FVD's features: Bińkowski et al., 2018, https://arxiv.org/abs/1801.01401, as in torch-fidelity 0.4.0
KAD: Chung et al., 2025, https://arxiv.org/abs/2502.15602, as in kadtk 1.1.0
JEDi: Luo et al., 2024, https://arxiv.org/abs/2410.05203, as in videojedi 1.1.0
"""

from functools import cached_property
from itertools import product

import numpy as np

from ...results.vectors import sample_evenly
from .base import Metric, MetricContext, MetricValues
from .moments import RELATIVE_EPSILON, Matrix, Moments, require_samples
from .precision_recall import block_slices, squared_distances
from .standards import Standard
from .video_groups import VideoGroup, VideoGroups, concat_samples, count_sampled, merge_moments

MAX_BANDWIDTH_SAMPLES = 10_000  # their pairwise distances take 200 MB


class UnbiasedMmd(Metric):
    """The mean kernel value within each set, excluding the diagonal, minus twice the mean between the sets."""

    sampled_sets = ("reference", "generated")
    bounds = (-np.inf, np.inf)
    is_unbiased = True
    size_sensitivity = 1  # correlated embeddings of one video add a bias

    def __init__(self, context: MetricContext) -> None:
        super().__init__(context)
        self._sums: dict[frozenset[VideoGroup], tuple[float, int]] = {}  # cached per group pair, for the bootstrap

    def kernel(self, x: Matrix, y: Matrix) -> Matrix:
        raise NotImplementedError

    def __call__(self, reference: VideoGroups, generated: VideoGroups) -> MetricValues:
        require_samples(2, count_sampled(reference), count_sampled(generated))
        within = self._mean_kernel(reference, reference) + self._mean_kernel(generated, generated)
        return {self.name: within - 2 * self._mean_kernel(reference, generated)}

    def _mean_kernel(self, a: VideoGroups, b: VideoGroups) -> float:
        total, pairs = np.sum([self._sum_kernel(*pair) for pair in product(a, b)], axis=0)
        return float(total / pairs)

    def _sum_kernel(self, a: VideoGroup, b: VideoGroup) -> tuple[float, int]:
        """Return the sum of the kernel over all pairs of distinct embeddings of two groups, and their number."""
        pair = frozenset((a, b))
        if pair not in self._sums:
            x, y = concat_samples([a]), concat_samples([b])
            total = 0.0
            for rows in block_slices(x):
                values = self.kernel(x[rows], y)
                diagonal = values[:, rows].trace() if a is b else 0  # each embedding paired with itself
                total += values.sum() - diagonal
            pairs_per_embedding = len(y) - 1 if a is b else len(y)
            self._sums[pair] = total, len(x) * pairs_per_embedding
        return self._sums[pair]


class CubicKernelDistance(UnbiasedMmd):
    name = "kd"
    formula = "the unbiased MMD² with the kernel (x·y/D + 1)³ over all pairs of embeddings"

    def kernel(self, x: Matrix, y: Matrix) -> Matrix:
        base = x @ y.T / x.shape[1] + 1
        return base * base * base

    def standard_name(self, standard: Standard) -> str | None:
        return f"kvd-{standard.variant}" if standard.recipe == "fvd" else None


class KernelAudioDistance(UnbiasedMmd):
    name = "kad"
    formula = "100 times the unbiased MMD² with a Gaussian kernel (bandwidth: median distance of generated embeddings)"

    def kernel(self, x: Matrix, y: Matrix) -> Matrix:
        center = self.context.reference_moments.mean
        return 100 * np.exp(squared_distances(x - center, y - center) / -(2 * self._squared_bandwidth + 1e-8))

    @cached_property
    def _squared_bandwidth(self) -> float:
        """The median squared distance between two generated embeddings."""
        x = concat_samples(self.context.generated)
        x = x[sample_evenly(len(x), MAX_BANDWIDTH_SAMPLES)] - x.mean(axis=0)  # subsample and center
        pairwise = np.empty(len(x) * (len(x) - 1) // 2, np.float32)  # the lower triangle of the distance matrix
        num_filled = 0
        for rows in block_slices(x):
            for index, distances in enumerate(squared_distances(x[rows], x[: rows.stop]), rows.start):
                pairwise[num_filled : num_filled + index] = distances[:index]
                num_filled += index
        middle = (len(pairwise) - 1) // 2  # the lower median, like torch.median
        pairwise.partition(middle)
        return float(pairwise[middle])

    def standard_name(self, standard: Standard) -> str | None:
        return f"kad-{standard.variant}" if standard.metric == "fad" else None


class Jedi(Metric):
    name = "jedi"
    formula = "100 times the biased MMD² with the kernel (x·y/D)²"
    size_sensitivity = 1

    def __call__(self, reference: VideoGroups, generated: VideoGroups) -> MetricValues:
        return {self.name: 100 * quadratic_mmd(merge_moments(reference), merge_moments(generated))}

    def deviations(self) -> tuple[str, ...]:
        return ("JEDi is defined on V-JEPA 1 with its Something-Something probe",)


def quadratic_mmd(x: Moments, y: Moments) -> float:
    """Return the biased MMD² with the kernel (x·y / D)²: the squared distance between the means of x xᵀ / D."""
    a, b = (side.scatter() / side.count + np.outer(side.mean, side.mean) for side in (x, y))
    distance = np.linalg.norm(a - b)
    return float(distance / len(a)) ** 2 if distance > RELATIVE_EPSILON * np.linalg.norm(a) else 0.0
