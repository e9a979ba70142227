"""Cross-validation in which no video, or other group, is on both sides of a split: adjacent frames would leak."""

from __future__ import annotations

import warnings
from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass

import numpy as np

from ..progress import with_progress_bar
from .base import Method
from .samples import Samples


@dataclass(frozen=True)
class Evaluation:
    """The cross-validated quality of one feature, over the held-out predictions of all folds, before smoothing.

    Attributes:
        feature: The feature and its model, such as `clip ViT-B/32`, and the array if it has several.
        accuracy: The fraction of samples that were classified correctly.
        balanced_accuracy: The mean recall of the classes.
        majority_baseline: The accuracy of always answering with the most frequent class.
        f1: The F1 score of each class.
        support: The number of samples of each class.
        confusion_matrix: Sample counts, with a row per true class and a column per predicted class, ordered like `f1`.
    """

    feature: str
    accuracy: float
    balanced_accuracy: float
    majority_baseline: float
    f1: dict[str, float]
    support: dict[str, int]
    confusion_matrix: list[list[int]]


def assign_folds(all_samples: Sequence[Samples], folds: int) -> dict[str, int]:
    """Return the fold of each group, with similar class frequencies in all folds. All features share the folds."""
    from sklearn.model_selection import StratifiedGroupKFold

    labels = np.concatenate([samples.labels for samples in all_samples])
    names, groups = np.unique([group for samples in all_samples for group in samples.groups], return_inverse=True)
    count = min(folds, len(names), max(Counter(labels.tolist()).values()))
    if count < 2:
        return {}
    with warnings.catch_warnings():
        warnings.filterwarnings("ignore", "The least populated class")  # see `find_untestable_classes`
        tests = [test for _, test in StratifiedGroupKFold(count).split(labels, labels, groups) if len(test)]
    return {str(names[group]): fold for fold, test in enumerate(tests) for group in np.unique(groups[test])}


def evaluate(samples: Samples, method: Method, folds: Mapping[str, int], progress: bool) -> Evaluation | None:
    """Predict each fold with a classifier that was trained on the others. Returns None without two folds."""
    sample_folds = np.array([folds.get(group, 0) for group in samples.groups])
    if len(present := np.unique(sample_folds)) < 2:
        return None
    classes, targets = np.unique(samples.labels, return_inverse=True)
    confusion = np.zeros((len(classes), len(classes)), np.int64)
    for fold in with_progress_bar(present, f"evaluating {samples.name}", progress):
        is_test = sample_folds == fold
        parameters = method.fit(samples.vectors[~is_test], targets[~is_test], len(classes))
        predicted = method.predict(parameters, samples.vectors[is_test], len(classes)).argmax(axis=1)
        np.add.at(confusion, (targets[is_test], predicted), 1)
    correct, support = confusion.diagonal(), confusion.sum(axis=1)
    return Evaluation(
        feature=samples.name,
        accuracy=float(correct.sum() / support.sum()),
        balanced_accuracy=float((correct / support).mean()),
        majority_baseline=float(support.max() / support.sum()),
        f1=dict(zip(classes.tolist(), (2 * correct / (support + confusion.sum(axis=0))).tolist(), strict=True)),
        support=dict(zip(classes.tolist(), support.tolist(), strict=True)),
        confusion_matrix=confusion.tolist(),
    )


def find_untestable_classes(samples: Samples) -> list[str]:
    """Return the classes that occur in a single group. They are absent from training whenever they are tested."""
    counts = Counter(label for label, _ in set(zip(samples.labels.tolist(), samples.groups, strict=True)))
    return sorted(label for label, count in counts.items() if count == 1)
