"""The result of `classify`: how a classifier is evaluated, and the figure that shows it.

No video, or other group, is ever on both sides of a split: adjacent frames would leak.
"""

from __future__ import annotations

import os
import warnings
from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass, field, fields
from pathlib import PurePath
from typing import TYPE_CHECKING, Any

import numpy as np
import numpy.typing as npt

from ..._utils.hints import make_plain, render
from ...errors import SettingsError, escape_unprintable, missing_extra_message
from ...outputs.segments import SegmentTable, protect_inputs
from ...storage.locations import display_location
from ...storage.write_guard import WriteGuard
from ..progress import with_progress_bar
from .base import Method, Parameters
from .classifier import Classifier
from .labels import Samples

if TYPE_CHECKING:
    from matplotlib.axes import Axes
    from matplotlib.figure import Figure

FIGURE_FORMATS = ("png", "svg", "pdf")

MAX_ANNOTATED_CLASSES = 20
MAX_NAMED_CLASSES = 120


@dataclass(frozen=True)
class Evaluation:
    """The quality of one feature on held-out videos, or over all folds of a cross-validation, before smoothing.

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


@dataclass(frozen=True)
class Classification:
    """How well the saved features separate the classes, and the predictions of the best feature.

    Attributes:
        feature: The feature that made the predictions.
        evaluations: One per feature, by descending balanced accuracy. Empty if nothing could be evaluated.
        folds: The fold in which each video or group was tested. Empty without cross-validation.
        predictions: Time ranges with the columns `label` and `confidence`, the label's mean probability.
        num_predicted: The number of videos that were predicted. Those with only background have no row.
        warnings: Caveats about the labels and the result, which were also logged.
        num_held_out: The number of held-out videos that were evaluated in place of a cross-validation, or 0.
    """

    feature: str
    evaluations: tuple[Evaluation, ...]
    folds: dict[str, int] = field(repr=False)
    predictions: SegmentTable
    num_predicted: int
    warnings: tuple[str, ...]
    classifier: Classifier = field(repr=False, compare=False)
    _guard: WriteGuard = field(default_factory=WriteGuard, repr=False, compare=False)
    num_held_out: int = 0

    def __post_init__(self) -> None:
        make_plain(self, "warnings")
        protect_inputs(self.predictions, self._guard)

    @property
    def accuracy(self) -> float | None:
        """The cross-validated or held-out accuracy of the best feature."""
        return self.evaluations[0].accuracy if self.evaluations else None

    def as_json(self) -> dict[str, Any]:
        """Return the metrics of the best feature at the top level, and those of all under `features`."""
        features = [asdict(evaluation) for evaluation in self.evaluations]
        best = features[0] if features else dict.fromkeys(metric.name for metric in fields(Evaluation))
        return best | {
            "feature": self.feature,
            "classes": self.classifier.classes,
            "per": self.classifier.per,
            "features": features,
            "folds": self.folds,
            "held_out_videos": self.num_held_out,
            "predictions": self.predictions.to_dicts(),
            "warnings": list(map(render, self.warnings)),
        }

    def save_classifier(self, location: str | os.PathLike[str]) -> None:
        """Save the classifier as safetensors, for `classify(..., classifier=location)`."""
        self.classifier.save(location, self._guard)

    def plot(self) -> Figure:
        """Plot the best feature's confusion matrix, and the ranking of the features. Needs Matplotlib."""
        if not self.evaluations:
            raise SettingsError("there is no figure without cross-validation, which needs labels for two videos")
        return _draw_evaluations(self.evaluations)

    def save_figure(self, location: str | os.PathLike[str]) -> None:
        """Save the figure of `plot` as PNG, SVG or PDF."""
        format = check_figure_path(location)
        with self._guard.write(location) as temporary:
            self.plot().savefig(temporary, format=format, dpi=150)


def check_figure_path(location: str | os.PathLike[str]) -> str:
    """Return the format of a figure's file. Raises SettingsError if it cannot be drawn."""
    format = PurePath(location).suffix.lower().removeprefix(".")
    if format not in FIGURE_FORMATS:
        raise SettingsError(f"{display_location(os.fspath(location))}: a figure's name ends in .png, .svg or .pdf")
    try:
        import matplotlib  # noqa: F401
    except ImportError:
        raise SettingsError(missing_extra_message("a figure", "classify")) from None
    return format


def assign_folds(all_samples: Sequence[Samples], folds: int) -> dict[str, int]:
    """Return the fold of each group, with similar class frequencies in all folds. All features share the folds."""
    from sklearn.model_selection import StratifiedGroupKFold

    labels = np.concatenate([samples.labels for samples in all_samples])
    names, groups = np.unique([group for samples in all_samples for group in samples.groups], return_inverse=True)
    largest_class = max(Counter(labels.tolist()).values())
    count = min(folds, len(names), largest_class)
    if count < 2:
        return {}
    with warnings.catch_warnings():
        warnings.filterwarnings("ignore", "The least populated class")  # see `find_untestable_classes`
        tests = [test for _, test in StratifiedGroupKFold(count).split(labels, labels, groups) if len(test)]
    return {str(names[group]): fold for fold, test in enumerate(tests) for group in np.unique(groups[test])}


def cross_validate(samples: Samples, method: Method, folds: Mapping[str, int], progress: bool) -> Evaluation | None:
    """Predict each fold with a classifier that was trained on the others. Returns None without two folds."""
    sample_folds = np.array([folds.get(group, 0) for group in samples.groups])
    present = np.unique(sample_folds)
    if len(present) < 2:
        return None
    classes, targets = np.unique(samples.labels, return_inverse=True)
    confusion = np.zeros((len(classes), len(classes)), np.int64)
    for fold in with_progress_bar(present, f"evaluating {samples.name}", progress):
        is_test = sample_folds == fold
        parameters = method.fit(samples.vectors[~is_test], targets[~is_test], len(classes))
        predicted = method.predict(parameters, samples.vectors[is_test], len(classes)).argmax(axis=1)
        np.add.at(confusion, (targets[is_test], predicted), 1)
    return _summarize(samples.name, classes.tolist(), confusion)


def evaluate_held_out(samples: Samples, method: Method, parameters: Parameters, classes: Sequence[str]) -> Evaluation:
    """Evaluate a classifier that was trained on `classes`. The result lists the classes that are true or predicted."""
    best = method.predict(parameters, samples.vectors, len(classes)).argmax(axis=1)
    names, indices = np.unique(np.concatenate([samples.labels, np.array(classes)[best]]), return_inverse=True)
    truth, predicted = np.split(indices, 2)
    confusion = np.zeros((len(names), len(names)), np.int64)
    np.add.at(confusion, (truth, predicted), 1)
    return _summarize(samples.name, names.tolist(), confusion)


def find_untestable_classes(samples: Samples) -> list[str]:
    """Return the classes that occur in a single group. They are absent from training whenever they are tested."""
    pairs = set(zip(samples.labels.tolist(), samples.groups, strict=True))
    groups_per_class = Counter(label for label, _ in pairs)
    return sorted(label for label, count in groups_per_class.items() if count == 1)


def _summarize(feature: str, classes: Sequence[str], confusion: npt.NDArray[np.int64]) -> Evaluation:
    """Compute the metrics of a confusion matrix with a row per true class."""
    correct = confusion.diagonal()
    support = confusion.sum(axis=1)
    recalls = correct[support > 0] / support[support > 0]
    f1 = 2 * correct / (support + confusion.sum(axis=0))
    return Evaluation(
        feature=feature,
        accuracy=float(correct.sum() / support.sum()),
        balanced_accuracy=float(recalls.mean()),
        majority_baseline=float(support.max() / support.sum()),
        f1=dict(zip(classes, f1.tolist(), strict=True)),
        support=dict(zip(classes, support.tolist(), strict=True)),
        confusion_matrix=confusion.tolist(),
    )


def _draw_evaluations(evaluations: Sequence[Evaluation]) -> Figure:
    """Draw the confusion matrix of the first evaluation and, if there are several, their ranking below it."""
    from matplotlib.figure import Figure

    side = min(20, 4 + 0.3 * len(evaluations[0].f1))  # inches
    heights = [side]
    if len(evaluations) > 1:
        heights.append(0.9 + 0.3 * len(evaluations))
    figure = Figure((side + 1.5, sum(heights)), layout="constrained")
    panels = figure.subfigures(len(heights), height_ratios=heights, squeeze=False)[:, 0]
    _draw_confusion_matrix(panels[0].subplots(), evaluations[0])
    if len(evaluations) > 1:
        _draw_ranking(panels[1].subplots(), evaluations)
    return figure


def _draw_confusion_matrix(axes: Axes, evaluation: Evaluation) -> None:
    counts = np.array(evaluation.confusion_matrix)
    names = [escape_unprintable(name) for name in evaluation.f1]
    shares = counts / counts.sum(axis=1, keepdims=True).clip(min=1)  # a class may only be predicted
    image = axes.imshow(shares, cmap="Blues", vmin=0, vmax=1)
    axes.figure.colorbar(image, label="share of the true class", shrink=0.7)
    if len(names) <= MAX_NAMED_CLASSES:
        axes.set_xticks(range(len(names)), names, rotation=45, ha="right", rotation_mode="anchor", parse_math=False)
        axes.set_yticks(range(len(names)), names, parse_math=False)
    if len(names) <= MAX_ANNOTATED_CLASSES:
        for (row, column), count in np.ndenumerate(counts):
            color = "white" if shares[row, column] > 0.5 else "black"
            axes.text(column, row, f"{count:,}", ha="center", va="center", color=color, fontsize=9)
    axes.set(xlabel="predicted", ylabel="true")
    scores = f"accuracy {evaluation.accuracy:.1%}, majority baseline {evaluation.majority_baseline:.1%}"
    axes.set_title(f"{evaluation.feature}\n{scores}", fontsize=10, parse_math=False)


def _draw_ranking(axes: Axes, evaluations: Sequence[Evaluation]) -> None:
    positions = range(len(evaluations))
    bars = axes.barh(positions, [evaluation.balanced_accuracy for evaluation in evaluations], height=0.6)
    axes.bar_label(bars, fmt="{:.1%}", padding=3, fontsize=9)
    axes.set_yticks(positions, [evaluation.feature for evaluation in evaluations], parse_math=False)
    axes.set(xlim=(0, 1), xlabel="balanced accuracy")
    axes.invert_yaxis()
    axes.spines[["top", "right"]].set_visible(False)
