"""Precision, recall, density and coverage, from the k-nearest-neighbor balls around the samples of each set.

Naeem et al., 2020, https://arxiv.org/abs/2002.09797, as in prdc 0.2
"""

from collections.abc import Iterator

import numpy as np

from .base import Metric, MetricValues
from .moments import RELATIVE_EPSILON, Matrix, require_samples
from .video_groups import VideoGroups, concat_samples

NEAREST_K = 5
DISTANCE_BLOCK_ROWS = 512


class Prdc(Metric):
    name = "prdc"
    formula = f"the k-NN estimates of Naeem et al. (2020) with {NEAREST_K} nearest neighbors"
    sampled_sets = ("reference", "generated")
    bootstrap_groups = 8
    higher_is_better = True
    size_sensitivity = 0  # depends mostly on the ratio of the sizes

    def __call__(self, reference: VideoGroups, generated: VideoGroups) -> MetricValues:
        """Compute the four metrics from each sample's ball, which extends to the k-th nearest neighbor in its set."""
        real, fake = (concat_samples(side) - self.context.reference_moments.mean for side in (reference, generated))
        require_samples(NEAREST_K + 1, len(real), len(fake))
        real_radii, fake_radii = _squared_radii(real), _squared_radii(fake)
        num_balls = np.zeros(len(fake))  # for each generated sample, how many real samples' balls contain it
        recalled = covered = 0
        for rows in block_slices(real):
            distances = squared_distances(real[rows], fake)
            is_inside = distances < real_radii[rows, None]
            num_balls += is_inside.sum(axis=0)
            covered += int(is_inside.any(axis=1).sum())
            recalled += int((distances < fake_radii).any(axis=1).sum())
        return {
            "precision": float((num_balls > 0).mean()),
            "recall": recalled / len(real),
            "density": float(num_balls.mean() / NEAREST_K),
            "coverage": covered / len(real),
        }

    def get_bounds(self, name: str) -> tuple[float, float]:
        return (0, np.inf) if name == "density" else (0, 1)


def _squared_radii(x: Matrix) -> Matrix:
    """Return each sample's squared distance to its k-th nearest neighbor.

    The radii are shrunk slightly, so that rounding errors cannot put a copy of that neighbor inside the ball.
    """
    radii = [np.partition(squared_distances(x[rows], x), NEAREST_K)[:, NEAREST_K].copy() for rows in block_slices(x)]
    return np.concatenate(radii) * (1 - RELATIVE_EPSILON) - RELATIVE_EPSILON * np.square(x).sum(axis=1)


def squared_distances(x: Matrix, y: Matrix) -> Matrix:
    """Return the pairwise squared distances (n, m) between x (n, D) and y (m, D)."""
    return np.maximum(np.einsum("nd,nd->n", x, x)[:, None] + np.einsum("md,md->m", y, y) - 2 * x @ y.T, 0)


def block_slices(x: Matrix) -> Iterator[slice]:
    return (slice(start, start + DISTANCE_BLOCK_ROWS) for start in range(0, len(x), DISTANCE_BLOCK_ROWS))
