"""Approximate nearest neighbors of all vectors at once, by repeated hierarchical clustering.

Vectors are split recursively by nearest centroid until a cluster is small enough for brute force. Cluster boundaries
separate many close pairs, so this is repeated with different random centroids:

    round 1    a a′ c | b d | b′ e       a meets a′
    round 2    a e | a′ c d | b b′       b meets b′
"""

import math
from collections.abc import Iterator

import numpy as np
import numpy.typing as npt

from ...results.vectors import Vectors, l2_normalize

Indices = npt.NDArray[np.intp]

SEARCH_ROUNDS = 12
TARGET_CLUSTER_SIZE = 128
MAX_CLUSTER_SIZE = 384
MAX_CENTROIDS = 128  # per split
SAMPLES_PER_CENTROID = 8
MAX_SPLIT_DEPTH = 10
BLOCK_ROWS = 1024  # assigned to centroids at a time


class NeighborSearch:
    """Searches unit vectors (N, D). `products` counts the dot products computed so far."""

    def __init__(self, vectors: Vectors) -> None:
        self._vectors = vectors
        self._random = np.random.default_rng(0)
        self.products = 0

    def partition(self, rows: Indices, depth: int = 0) -> Iterator[Indices]:
        """Yield the clusters of one round, each in the order of `rows`."""
        needs_split = len(rows) > MAX_CLUSTER_SIZE and depth < MAX_SPLIT_DEPTH
        clusters = self._split(rows) if needs_split else [rows]
        if len(clusters) > 1:
            for cluster in clusters:
                yield from self.partition(cluster, depth + 1)
        # The cluster is small enough, or cannot be split because its vectors are identical. Yield it in chunks that
        # overlap by one row, so that each vector is compared with its predecessor.
        else:
            for start in range(0, len(rows) - 1, MAX_CLUSTER_SIZE - 1):
                yield rows[start : start + MAX_CLUSTER_SIZE]

    def nearest(
        self, rows: Indices, owners: Indices, sides: Indices | None = None, *, both_ways: bool = False
    ) -> tuple[npt.NDArray[np.int32], Vectors]:
        """Cluster the vectors at the indices `rows`, and find each vector's nearest neighbor within its cluster.

        Args:
            owners: The video or shot of each row, (N,).
            sides: A group number for each row, (N,), such as its file. A neighbor must be in another group. By
                default, the groups are `owners`.
            both_ways: Accept neighbors from any other group. By default, a neighbor's group must have a lower number.

        Returns:
            The owner of each row's nearest neighbor, and their similarity. Both are (N,), and 0 without a neighbor.
        """
        if sides is None:
            sides = owners
        # `may_match` gives a mask of the allowed pairs. Multiplying by the mask sets all other similarities to 0.
        may_match = np.not_equal if both_ways else np.greater
        if both_ways:
            rows = self._random.permutation(rows)  # mixes identical vectors of different sides
        nearest, cosines = np.zeros(len(owners), np.int32), np.zeros(len(owners), np.float32)
        for cluster in self.partition(rows):
            vectors, cluster_owners = self._vectors[cluster], owners[cluster]
            scores = self.dot(vectors, vectors) * may_match(sides[cluster, None], sides[cluster])
            best = scores.max(axis=1)
            is_better = best > cosines[cluster]  # a row can be in two overlapping chunks
            nearest[cluster[is_better]] = cluster_owners[scores.argmax(axis=1)[is_better]]
            cosines[cluster[is_better]] = best[is_better]
        return nearest, cosines

    def dot(self, x: Vectors, y: Vectors) -> Vectors:
        self.products += len(x) * len(y)
        return x @ y.T

    def _split(self, rows: Indices) -> list[Indices]:
        """Split `rows`, which are indices into the vectors, into groups by the nearest of some random centroids.

        This is one level of a tree whose leaves have about `TARGET_CLUSTER_SIZE` vectors.
        """
        num_final_clusters = len(rows) / TARGET_CLUSTER_SIZE
        levels = math.ceil(math.log(num_final_clusters, MAX_CENTROIDS))
        num_centroids = math.ceil(num_final_clusters ** (1 / levels))  # equal fan-out on each level
        sample = self._vectors[self._random.choice(rows, SAMPLES_PER_CENTROID * num_centroids)]
        # Center the vectors, because their common mean does not help to tell them apart.
        mean = sample.mean(axis=0, keepdims=True)
        sample -= mean
        # A single k-means step: with more, all rounds would converge to similar clusters.
        centroids = l2_normalize(self._random.standard_normal((num_centroids, sample.shape[1]), np.float32))
        assigned = self.dot(sample, centroids).argmax(axis=1)
        cluster_sums = np.stack([sample[assigned == label].sum(axis=0) for label in np.unique(assigned)])
        centroids = l2_normalize(cluster_sums)
        offsets = self.dot(mean, centroids)  # subtracting these from the scores equals centering each vector
        blocks = (self._vectors[rows[start : start + BLOCK_ROWS]] for start in range(0, len(rows), BLOCK_ROWS))
        labels = np.concatenate([(self.dot(block, centroids) - offsets).argmax(axis=1) for block in blocks])
        order = np.argsort(labels.astype(np.uint8), kind="stable")  # NumPy sorts bytes by radix sort
        group_starts = np.flatnonzero(np.diff(labels[order])) + 1
        return np.split(rows[order], group_starts)
