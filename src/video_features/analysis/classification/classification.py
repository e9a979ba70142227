"""The result of `classify`: how a classifier is evaluated, and the report and the figure that show it.

A video or group is never split between training and test, since its near-identical frames would inflate the accuracy.
"""

import os
import sys
import warnings
from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import asdict, dataclass, field, fields
from pathlib import PurePath
from typing import TYPE_CHECKING, Any

import numpy as np
import numpy.typing as npt

from ..._utils.hints import make_plain, render
from ..._utils.text_tables import COLUMN_GAP, format_full_table, get_terminal_columns, shorten_rows
from ...errors import SettingsError, escape_unprintable, missing_extra_message, pluralize, shorten
from ...inputs.segment_tables import parse_names
from ...messages import Message
from ...outputs.segments import SegmentRow, SegmentTable, protect_inputs
from ...results.selectors import name_model, name_models
from ...storage.paths.locations import display_location
from ...storage.write_guard import WriteGuard
from ..progress import with_progress_bar
from .base import Method, Parameters
from .classifier import Classifier, round_seconds
from .samples import Samples

if TYPE_CHECKING:
    from matplotlib.axes import Axes
    from matplotlib.figure import Figure

FIGURE_FORMATS = ("png", "svg", "pdf")

MAX_MATRIX_CLASSES = 12
MAX_PRINTED_PREDICTIONS = 10
MAX_PRINTED_CONFUSIONS = 10
MAX_ANNOTATED_CLASSES = 20
MAX_NAMED_CLASSES = 120
MAX_SOURCES_LENGTH = 200  # characters; there may be one label file per video


@dataclass(frozen=True)
class Evaluation:
    """Classification metrics for one feature, on held-out videos or pooled over the folds of a cross-validation.

    The metrics are computed from the raw predictions, without temporal smoothing.

    Attributes:
        feature: The feature and its model, such as `clip ViT-B/32`, followed by the array's key if the feature has
            several arrays.
        accuracy: The fraction of samples that were classified correctly.
        balanced_accuracy: The mean recall of the classes.
        majority_baseline: The accuracy of always answering with the most frequent class.
        f1: The F1 score of each class.
        support: The number of samples of each class.
        confusion_matrix: Sample counts, with a row per true class and a column per predicted class, ordered like `f1`.
        fold_accuracies: The accuracy in each fold. None without cross-validation.
    """

    feature: str
    accuracy: float
    balanced_accuracy: float
    majority_baseline: float
    f1: dict[str, float]
    support: dict[str, int]
    confusion_matrix: list[list[int]]
    fold_accuracies: list[float] | None = None


@dataclass(frozen=True)
class EvaluatedSamples:
    """The predictions that an `Evaluation` counts, with one item per sample. `folds` is None for held-out videos."""

    samples: Samples
    predicted: npt.NDArray[np.str_]
    confidences: npt.NDArray[np.float64]
    folds: npt.NDArray[np.int64] | None = None

    def to_table(self) -> SegmentTable:
        """Return one row per sample, without smoothing or merging, and including the background class."""
        samples = self.samples
        classes = np.union1d(samples.labels, self.predicted).tolist()
        cells = dict(zip(classes, parse_names(classes), strict=True))  # a class such as "3" is reported as a number
        rows = []
        for number, (start, end) in enumerate(samples.times.clip(0)):
            columns = {
                "label": cells[self.predicted[number]],
                "confidence": round(float(self.confidences[number]), 4),
                "true_label": cells[samples.labels[number]],
                "fold": None if self.folds is None else int(self.folds[number]),
            }
            rows.append(SegmentRow(samples.paths[number], round_seconds(start), round_seconds(end), columns))
        return SegmentTable(rows)


@dataclass(frozen=True)
class Classification:
    """How well the saved features separate the classes, and the predictions of the best feature.

    Attributes:
        feature: The feature that made the predictions.
        evaluations: One per feature, by descending balanced accuracy. Empty if nothing could be evaluated.
        folds: The fold in which each video or group was tested. Empty without cross-validation.
        predictions: Time ranges with the columns `label` and `confidence`, the label's mean probability. With
            `predict="evaluated"`, each evaluated sample is a row, which also has `true_label` and `fold`.
        num_predicted: The number of videos that were predicted. A video that is classified entirely as background has
            no row in `predictions`.
        warnings: Caveats about the labels and the result, which were also logged.
        num_held_out: The number of held-out videos that were evaluated in place of a cross-validation, or 0.
        group: The column, such as the subject, by which samples were assigned to folds. None if they were assigned by
            video.
        held_out: Where the held-out labels come from, such as `test.csv`. Empty if none were set apart.
        num_missing: The number of labeled videos that were left out, because they have no embeddings of `feature`.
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
    group: str | None = None
    held_out: tuple[str, ...] = ()
    num_missing: int = 0
    _num_sources: int = field(default=0, repr=False)  # of the clips that `cut` has made
    _knows_all_sources: bool = field(default=False, repr=False)

    def __post_init__(self) -> None:
        make_plain(self, "warnings")
        protect_inputs(self.predictions, self._guard)

    def __repr__(self) -> str:
        return format_classification(self, where_all=".predictions has all", shortens=True)

    @property
    def accuracy(self) -> float | None:
        """The cross-validated or held-out accuracy of the best feature."""
        return self.evaluations[0].accuracy if self.evaluations else None

    def as_json(self) -> dict[str, Any]:
        """Return the best feature's metrics at the top level, and every feature's metrics under `features`."""
        features = [asdict(evaluation) for evaluation in self.evaluations]
        # The evaluations are sorted best first. Without any evaluation, every metric is None.
        best = features[0] if features else dict.fromkeys(metric.name for metric in fields(Evaluation))
        return best | {
            "feature": self.feature,
            "classes": self.classifier.classes,
            "per": self.classifier.per,
            "features": features,
            "folds": self.folds,
            "held_out_videos": self.num_held_out,
            "missing_videos": self.num_missing,
            "group": self.group,
            "protocol": list(_iter_protocol(self)),
            "predictions": self.predictions.to_dicts(),
            "warnings": list(map(render, self.warnings)),
        }

    def save_classifier(self, location: str | os.PathLike[str]) -> None:
        """Save the classifier as safetensors, for `classify(..., classifier=location)`."""
        self.classifier.save(location, self._guard)

    def plot(self) -> "Figure":
        """Plot the best feature's confusion matrix, and the ranking of the features. Needs Matplotlib."""
        from ...results.pyplot_figure import create_pyplot_figure

        return _draw_evaluations(self.evaluations, create_pyplot_figure)

    def save_figure(self, location: str | os.PathLike[str]) -> None:
        """Save the figure of `plot` as PNG, SVG or PDF."""
        format = check_figure_path(location)
        from matplotlib.figure import Figure

        with self._guard.write(location) as temporary:
            _draw_evaluations(self.evaluations, Figure).savefig(temporary, format=format, dpi=150)


def format_classification(result: Classification, *, where_all: str, shortens: bool = False) -> str:
    """Return the report as text.

    Args:
        where_all: Tells the user where to find the predictions that the report omits.
        shortens: Whether to omit the middle rows of a long table of classes.
    """
    return "\n\n".join(_iter_paragraphs(result, where_all, shortens)) or "Nothing was evaluated or predicted."


def check_figure_path(location: str | os.PathLike[str]) -> str:
    """Return the format of a figure's file. Raises SettingsError for an unknown suffix, or without Matplotlib."""
    format = PurePath(location).suffix.lower().removeprefix(".")
    if format not in FIGURE_FORMATS:
        raise SettingsError(f"{display_location(os.fspath(location))}: a figure's name ends in .png, .svg or .pdf")
    try:
        import matplotlib  # noqa: F401
    except ImportError:
        raise SettingsError(missing_extra_message("a figure", "classify")) from None
    return format


def assign_folds(all_samples: Sequence[Samples], folds: int, joined_groups: Mapping[str, str]) -> dict[str, int]:
    """Return {group: cross-validation fold}, or {} if there is too little data for two folds.

    A group holds samples that must stay in one fold, such as the samples of one video. The folds have similar class
    frequencies. `all_samples` has one item per feature, and all features share the folds. `joined_groups` maps a
    group to another group, whose fold it shares.
    """
    from sklearn.model_selection import StratifiedGroupKFold

    labels = np.concatenate([samples.labels for samples in all_samples])
    leaders = [joined_groups.get(group, group) for samples in all_samples for group in samples.groups]
    names, groups = np.unique(leaders, return_inverse=True)
    largest_class_size = max(Counter(labels.tolist()).values())
    num_folds = min(folds, len(names), largest_class_size)
    if num_folds < 2:
        return {}
    with warnings.catch_warnings():
        warnings.filterwarnings("ignore", "The least populated class")  # see `find_untestable_classes`
        tests = [test for _, test in StratifiedGroupKFold(num_folds).split(labels, labels, groups) if len(test)]
    group_folds = {}
    for fold, test_indices in enumerate(tests):
        for group in np.unique(groups[test_indices]):
            group_folds[str(names[group])] = fold
    return group_folds | {group: group_folds[leader] for group, leader in joined_groups.items()}


def cross_validate(
    samples: Samples, method: Method, folds: Mapping[str, int], progress: bool
) -> EvaluatedSamples | None:
    """Predict each fold with a classifier that was trained on the other folds.

    Returns None if the samples cover fewer than two folds.
    """
    sample_folds = np.array([folds.get(group, 0) for group in samples.groups])
    present = np.unique(sample_folds)
    if len(present) < 2:
        return None
    classes, targets = np.unique(samples.labels, return_inverse=True)
    predicted, confidences = np.zeros_like(targets), np.zeros(len(targets))
    for fold in with_progress_bar(present, f"evaluating {samples.name}", progress):
        is_test = sample_folds == fold
        parameters = method.fit(samples.vectors[~is_test], targets[~is_test], len(classes))
        probabilities = method.predict(parameters, samples.vectors[is_test], len(classes))
        predicted[is_test], confidences[is_test] = probabilities.argmax(axis=1), probabilities.max(axis=1)
    return EvaluatedSamples(samples, classes[predicted], confidences, sample_folds)


def evaluate_held_out(
    samples: Samples, method: Method, parameters: Parameters, classes: Sequence[str]
) -> EvaluatedSamples:
    """Predict held-out samples with a trained classifier."""
    probabilities = method.predict(parameters, samples.vectors, len(classes))
    return EvaluatedSamples(samples, np.array(classes)[probabilities.argmax(axis=1)], probabilities.max(axis=1))


def find_untestable_classes(samples: Samples, joined_groups: Mapping[str, str]) -> list[str]:
    """Return the classes that occur in only one video or group. Cross-validation cannot both train and test them."""
    leaders = [joined_groups.get(group, group) for group in samples.groups]
    pairs = set(zip(samples.labels.tolist(), leaders, strict=True))
    groups_per_class = Counter(label for label, _ in pairs)
    return sorted(label for label, count in groups_per_class.items() if count == 1)


def summarize(evaluated: EvaluatedSamples) -> Evaluation:
    """Compute the metrics, for every class that occurs or is predicted."""
    names, indices = np.unique(np.concatenate([evaluated.samples.labels, evaluated.predicted]), return_inverse=True)
    classes = names.tolist()
    truth, predicted = np.split(indices, 2)
    confusion = np.zeros((len(classes), len(classes)), np.int64)  # a row per true class
    np.add.at(confusion, (truth, predicted), 1)
    fold_accuracies = None
    if evaluated.folds is not None:
        is_right = truth == predicted
        fold_accuracies = [float(is_right[evaluated.folds == fold].mean()) for fold in np.unique(evaluated.folds)]
    correct = confusion.diagonal()
    support = confusion.sum(axis=1)
    recalls = correct[support > 0] / support[support > 0]
    f1 = 2 * correct / (support + confusion.sum(axis=0))
    return Evaluation(
        feature=evaluated.samples.name,
        accuracy=float(correct.sum() / support.sum()),
        balanced_accuracy=float(recalls.mean()),
        majority_baseline=float(support.max() / support.sum()),
        f1=dict(zip(classes, f1.tolist(), strict=True)),
        support=dict(zip(classes, support.tolist(), strict=True)),
        confusion_matrix=confusion.tolist(),
        fold_accuracies=fold_accuracies,
    )


def _iter_paragraphs(result: Classification, where_all: str, shortens: bool) -> Iterator[str]:
    if result.evaluations:
        unit = "whole videos or their extracted segments" if result.classifier.per == "video" else "each time step"
        yield f"{_describe_evaluation(result, result.group)}, classifying {unit}:"
        yield _format_ranking(result.evaluations)
        yield "\n".join(_iter_protocol(result))
        accuracies = result.evaluations[0].fold_accuracies
        if result.group and accuracies and len(accuracies) == len(result.folds):  # each fold is one group
            width = max(map(len, result.folds))
            names = sorted(result.folds, key=lambda name: name.zfill(width) if name[-1].isdigit() else name)
            rows = [[name, f"{accuracies[result.folds[name]]:.1%}"] for name in names]
            yield format_full_table([result.group, "accuracy"], shorten_rows(rows, list) if shortens else rows)
        yield _format_classes(result.evaluations[0], shortens)
    if result.num_predicted:
        ranges = pluralize(len(result.predictions), "time range")
        videos = pluralize(result.num_predicted, "video")
        yield f"Predicted {ranges} in {videos} with {name_model(result.feature)}{':' if result.predictions else '.'}"
    if result.predictions:
        yield _format_predictions(result, where_all)


def _describe_evaluation(result: Classification, group: str | None) -> str:
    if result.num_held_out:
        return f"Evaluation on {pluralize(result.num_held_out, 'held-out video')}"
    if group is None:
        groups = pluralize(len(result.folds), "video")
    else:
        groups = f"{len(result.folds)} values of {escape_unprintable(group)}"
    return f"{len(set(result.folds.values()))}-fold cross-validation over {groups}"


def _iter_protocol(result: Classification) -> Iterator[str]:
    """Yield the lines that say what the figures were measured on."""
    if not result.evaluations:
        return
    group = escape_unprintable(result.group or "video")
    accuracies = result.evaluations[0].fold_accuracies
    if accuracies:
        yield f"Held out: each fold in turn. No {group} is in two folds."
        yield (
            f"Accuracy of {name_model(result.feature)} by fold: {min(accuracies):.1%} to {max(accuracies):.1%}, "
            f"mean {np.mean(accuracies):.1%}, standard deviation {np.std(accuracies):.1%}."
        )
    else:
        checked = f" Each {group} was checked for being on both sides." if result.group else ""
        sources = escape_unprintable(shorten(", ".join(result.held_out), MAX_SOURCES_LENGTH))
        yield f"Held out: {sources or 'all labeled videos'}.{checked}"
    if accuracies and result._num_sources:
        sources = pluralize(result._num_sources, "source video")
        yield f"The clips that `cut` made come from {sources}. No source is in two folds."
    if result.group is None and not result._knows_all_sources:
        effect = "keeps them in one fold" if accuracies else "checks for that in training"
        yield render(
            Message(
                "If several videos show one recording or subject, the accuracy may be too high. {group} {}, by a "
                "column of the labels or of {path_pattern}.",
                effect,
            )
        )
    if result.num_missing:
        yield f"Left out: {pluralize(result.num_missing, 'labeled video')} without embeddings."


def _format_ranking(evaluations: Sequence[Evaluation]) -> str:
    rows = []
    for name, evaluation in zip(name_models(one.feature for one in evaluations), evaluations, strict=True):
        metrics = evaluation.accuracy, evaluation.balanced_accuracy, evaluation.majority_baseline
        rows.append([name, *(f"{value:.1%}" for value in metrics)])
    return format_full_table(["feature", "accuracy", "balanced accuracy", "majority baseline"], rows)


def _format_classes(evaluation: Evaluation, shortens: bool) -> str:
    """Format the F1 scores, with the confusion matrix beside them if it fits.

    If the matrix does not fit, each row names the most frequent wrong prediction, and the largest confusions follow.
    `shortens` omits the middle rows of a long table.
    """
    classes = list(evaluation.f1)
    headers = ["true class", "samples", "F1"]
    rows = [[name, f"{evaluation.support[name]:,}", f"{evaluation.f1[name]:.3f}"] for name in classes]
    if len(classes) <= MAX_MATRIX_CLASSES:
        matrix = [headers + [f"as {name}" for name in classes]]
        for row, counts in zip(rows, evaluation.confusion_matrix, strict=True):
            matrix.append(row + [f"{count:,}" for count in counts])
        width = len(COLUMN_GAP.join(max(column, key=len) for column in zip(*matrix, strict=True)))
        if width <= (get_terminal_columns(sys.stdout) or width):
            return format_full_table(matrix[0], matrix[1:])
    confusions = Counter[tuple[str, str]]()
    for name, row, counts in zip(classes, rows, evaluation.confusion_matrix, strict=True):
        wrong = [(count, other) for count, other in zip(counts, classes, strict=True) if count and other != name]
        confusions.update({(name, other): count for count, other in wrong})
        count, other = max(wrong, default=(0, ""))
        row.append(f"{other} ({count:,})" if count else "")
    text = format_full_table([*headers, "most often predicted as"], shorten_rows(rows, list) if shortens else rows)
    largest = [[*pair, f"{count:,}"] for pair, count in confusions.most_common(MAX_PRINTED_CONFUSIONS)]
    if largest:
        text += f"\n\nLargest confusions:\n\n{format_full_table(['true class', 'predicted as', 'samples'], largest)}"
    return text


def _format_predictions(result: Classification, where_all: str) -> str:
    further = [name for name in ("true_label", "fold") if result.predictions[0].columns.get(name) is not None]
    rows = []
    for row in result.predictions[:MAX_PRINTED_PREDICTIONS]:
        times = ["" if seconds is None else f"{seconds:.2f}" for seconds in (row.start_seconds, row.end_seconds)]
        cells = [str(row.columns[name]) for name in further]
        rows.append([row.path, *times, str(row.label), f"{row.confidence:.2f}", *cells])
    more = f"\n… ({where_all})" if len(result.predictions) > len(rows) else ""
    return format_full_table(["video", "start", "end", "label", "confidence", *further], rows) + more


def _draw_evaluations(evaluations: Sequence[Evaluation], create_figure: Callable[..., Figure]) -> Figure:
    """Draw the confusion matrix of the first evaluation and, if there are several, their ranking below it."""
    if not evaluations:
        raise SettingsError("there is no figure without cross-validation, which needs labels for two videos")
    num_classes = len(evaluations[0].f1)
    side = min(20, 4 + 0.3 * num_classes)  # inches
    heights = [side]
    if len(evaluations) > 1:
        heights.append(0.9 + 0.3 * len(evaluations))
    figure = create_figure(figsize=(side + 1.5, sum(heights)), layout="constrained")
    panels = figure.subfigures(len(heights), height_ratios=heights, squeeze=False)[:, 0]
    _draw_confusion_matrix(panels[0].subplots(), evaluations[0])
    if len(evaluations) > 1:
        _draw_ranking(panels[1].subplots(), evaluations)
    return figure


def _draw_confusion_matrix(axes: Axes, evaluation: Evaluation) -> None:
    counts = np.array(evaluation.confusion_matrix)
    class_names = [escape_unprintable(name) for name in evaluation.f1]
    shares = counts / counts.sum(axis=1, keepdims=True).clip(min=1)  # a predicted class may have no true samples
    image = axes.imshow(shares, cmap="Blues", vmin=0, vmax=1)
    axes.figure.colorbar(image, label="share of the true class", shrink=0.7)
    if len(class_names) <= MAX_NAMED_CLASSES:
        axes.set_xticks(
            range(len(class_names)), class_names, rotation=45, ha="right", rotation_mode="anchor", parse_math=False
        )
        axes.set_yticks(range(len(class_names)), class_names, parse_math=False)
    if len(class_names) <= MAX_ANNOTATED_CLASSES:
        for (row, column), count in np.ndenumerate(counts):
            color = "white" if shares[row, column] > 0.5 else "black"
            axes.text(column, row, f"{count:,}", ha="center", va="center", color=color, fontsize=9)
    axes.set(xlabel="predicted", ylabel="true")
    scores = f"accuracy {evaluation.accuracy:.1%}, majority baseline {evaluation.majority_baseline:.1%}"
    axes.set_title(f"{name_model(evaluation.feature)}\n{scores}", fontsize=10, parse_math=False)


def _draw_ranking(axes: Axes, evaluations: Sequence[Evaluation]) -> None:
    positions = range(len(evaluations))
    bars = axes.barh(positions, [evaluation.balanced_accuracy for evaluation in evaluations], height=0.6)
    axes.bar_label(bars, fmt="{:.1%}", padding=3, fontsize=9)
    axes.set_yticks(positions, [evaluation.feature for evaluation in evaluations], parse_math=False)
    axes.set(xlim=(0, 1), xlabel="balanced accuracy")
    axes.invert_yaxis()
    axes.spines[["top", "right"]].set_visible(False)
