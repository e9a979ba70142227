"""Mergeable mean and covariance statistics."""

from collections.abc import Sequence
from dataclasses import dataclass
from functools import cached_property
from typing import Any

import numpy as np
import numpy.typing as npt

Matrix = npt.NDArray[np.float64]
MAX_CENTERED_ROWS = 1024  # beyond this, accumulating a Gram matrix is several times faster than a QR decomposition
RELATIVE_EPSILON = 1e-12  # a difference this small relative to its operands is rounding error, and counts as 0


@dataclass(frozen=True, eq=False)
class Moments:
    """Statistics of N samples in float64. The scatter matrix (N × covariance) is `centeredᵀ centered + gram`."""

    count: int
    mean: Matrix  # (D,)
    centered: Matrix  # (K, D)
    gram: Matrix | None = None  # (D, D); None while there are few samples

    @classmethod
    def from_blocks(cls, *blocks: npt.NDArray[Any]) -> Moments:
        """Compute the moments of blocks of shape (n, D)."""
        rows = np.concatenate(blocks, dtype=np.float64)
        mean = rows.mean(axis=0)
        rows -= mean
        return cls._compact(len(rows), mean, rows, [])

    @classmethod
    def merge(cls, parts: Sequence[Moments]) -> Moments:
        """Add the scatter within the parts and between their means (Chan, Golub and LeVeque, 1979)."""
        counts, means = np.array([part.count for part in parts]), np.stack([part.mean for part in parts])
        mean = counts @ means / counts.sum()
        centered = np.concatenate([*(part.centered for part in parts), np.sqrt(counts)[:, None] * (means - mean)])
        return cls._compact(int(counts.sum()), mean, centered, [part.gram for part in parts if part.gram is not None])

    @classmethod
    def _compact(cls, count: int, mean: Matrix, centered: Matrix, grams: list[Matrix]) -> Moments:
        """Construct the moments, folding `centered` into the Gram matrix once it has too many rows."""
        if len(centered) > max(MAX_CENTERED_ROWS, len(mean)):
            grams = [*grams, centered.T @ centered]
            centered = np.empty((0, len(mean)))
        gram = sum(grams[1:], grams[0]) if grams else None
        return cls(count, mean, centered, gram)

    def scatter(self) -> Matrix:
        return self.centered.T @ self.centered + (0 if self.gram is None else self.gram)

    @cached_property
    def factor(self) -> Matrix:
        """A matrix F with at most D rows such that FᵀF is the scatter matrix."""
        if self.gram is None:
            is_tall = len(self.centered) > len(self.mean)
            return np.asarray(np.linalg.qr(self.centered, mode="r")) if is_tall else self.centered
        scatter = self.scatter()
        try:
            return np.linalg.cholesky(scatter).T
        except np.linalg.LinAlgError:  # singular: no variance in some directions
            values, vectors = np.linalg.eigh(scatter)
            values[values < values[-1] * 1e-15] = 0  # within float64's rounding error of the largest
            return np.sqrt(values)[:, None] * vectors.T


class TooFewSamplesError(Exception):
    """A metric is undefined for so few samples. The message says how many samples the metric needs."""


def require_samples(minimum: int, *counts: int) -> None:
    if min(counts) < minimum:
        raise TooFewSamplesError(f"at least {minimum} per set")
