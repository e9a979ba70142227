"""The scores of all classes for one time step, their mean over several steps, and their best classes."""

from collections.abc import Sequence
from dataclasses import dataclass

import numpy as np

from ...results import ClassScore
from ...runtimes.base import Array

TOP_K = 5  # classes per prediction


@dataclass(frozen=True, eq=False)
class ClassScores:
    """The logits and probabilities of all classes, as float64 (classes,). Averaging over time needs all classes."""

    labels: Sequence[str]
    logits: Array
    probabilities: Array

    @classmethod
    def from_logits(cls, logits: Array, labels: Sequence[str], *, sigmoid: bool) -> ClassScores:
        """The probabilities are the softmax of the logits, or the sigmoid of each."""
        logits = logits.astype(np.float64)
        with np.errstate(invalid="ignore"):  # `FiniteCheck` reports infinities
            log_denominator = np.logaddexp(0, logits) if sigmoid else np.logaddexp.reduce(logits)
            return cls(labels, logits, np.exp(logits - log_denominator))

    def select_best(self) -> tuple[ClassScore, ...]:
        """Return the `TOP_K` most probable classes. Logits break ties, as between saturated sigmoids."""
        ranked = np.nan_to_num(self.probabilities, nan=np.inf)  # NaN comes first, so that `FiniteCheck` sees it
        best = np.lexsort((-self.logits, -ranked))[:TOP_K]
        return tuple(
            ClassScore(self.labels[index], float(self.logits[index]), float(self.probabilities[index]))
            for index in best
        )


class ClassScoresMean:
    """A running weighted mean. Probabilities and logits are averaged separately."""

    def __init__(self) -> None:
        self._labels: Sequence[str] = ()
        self._logits: Array = np.zeros(())
        self._probabilities: Array = np.zeros(())
        self._total_weight = 0.0

    def add(self, scores: ClassScores, weight: float) -> None:
        self._labels = scores.labels
        with np.errstate(invalid="ignore"):  # `FiniteCheck` reports infinities
            self._logits = self._logits + weight * scores.logits
        self._probabilities = self._probabilities + weight * scores.probabilities
        self._total_weight += weight

    def compute(self) -> ClassScores | None:
        """Return the mean, or None if nothing was added."""
        if not self._total_weight:
            return None
        return ClassScores(self._labels, self._logits / self._total_weight, self._probabilities / self._total_weight)
