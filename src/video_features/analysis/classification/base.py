"""The interface of a classification method."""

from abc import ABC, abstractmethod
from dataclasses import dataclass
from typing import Any

import numpy as np
import numpy.typing as npt

from ...results.vectors import Vectors

Targets = npt.NDArray[np.int64]  # class indices
Probabilities = npt.NDArray[np.float64]  # (N, classes)
Parameters = dict[str, npt.NDArray[Any]]


@dataclass(frozen=True)
class Method(ABC):
    """A way to classify embeddings. What it learns is a set of plain arrays, so saving it needs no pickle."""

    @abstractmethod
    def fit(self, vectors: Vectors, targets: Targets, num_classes: int) -> Parameters:
        """Learn from (N, D) embeddings. Some classes may be absent, as in a fold of the cross-validation."""

    @abstractmethod
    def predict(self, parameters: Parameters, vectors: Vectors, num_classes: int) -> Probabilities:
        """Return the class probabilities of (N, D) embeddings."""

    def get_warnings(self, num_samples: int) -> list[str]:
        return []
