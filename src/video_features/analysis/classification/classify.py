"""`classify`: ranks the features in a folder by cross-validation, trains on the best one, and predicts."""

from __future__ import annotations

import math
import os
from collections.abc import Iterator, Mapping, Sequence
from itertools import pairwise
from typing import Literal, get_args

import numpy as np

from ...errors import OutputError, SettingsError, missing_extra_message, pluralize, short_repr
from ...outputs.readers.feature_set import FeatureSet
from ...outputs.readers.guard_inputs import folder_inputs
from ...outputs.readers.index import open_index
from ...settings import unknown_name_message
from ...storage.locations import display_location
from ...storage.write_guard import WriteGuard
from ..duplicates.comparability import check_same_embedding_space
from ..progress import with_progress_bar
from .base import Method
from .classification import Classification, Evaluation, assign_folds, evaluate, find_untestable_classes
from .classifier import METHODS, Classifier, predict_ranges
from .labels import Labels, LabelSource, Overlap, Per, Samples, collect_samples, read_labels
from .linear_probe import LinearProbe
from .nearest_neighbors import NearestNeighbors

MAX_DEFAULT_SMOOTHING = 5.0  # seconds


def classify(
    output_path: str | os.PathLike[str],
    labels: LabelSource | Sequence[LabelSource] | None = None,
    *,
    classifier: str | os.PathLike[str] | None = None,
    feature: str | None = None,
    key: str | None = None,
    method: Literal["linear", "knn"] = "linear",
    balance: bool = False,
    neighbors: int = 5,
    label_column: str = "label",
    group: str | None = None,
    folds: int = 5,
    background: str | int | None = None,
    overlap: Overlap = "refuse",
    per: Per | None = None,
    predict: Literal["unlabeled", "all"] = "unlabeled",
    smooth_seconds: float | None = None,
    video_root: str | os.PathLike[str] | None = None,
    source_fps: float | None = None,
    progress: bool = False,
) -> Classification:
    """Train a classifier on saved features, cross-validate it by video, and label the other videos.

    All features in the folder are evaluated on the same folds. The one with the best balanced accuracy is then trained
    on all labels.

    Args:
        output_path: The output folder or URL of `extract`.
        labels: A segment table with a `label` column, where a row without times labels a whole video. Or a folder with
            one subfolder of videos per class, or a list of these.
        classifier: A file from `Classification.save_classifier`, to use in place of `labels` on all videos.
        feature: Use only this feature, model or well-known name.
        key: Use only this array of a feature that has several, such as "rgb" of I3D.
        method: Logistic regression on standardized embeddings, or a vote of the nearest neighbors by cosine.
        balance: With "linear", give rare classes as much weight as frequent ones.
        neighbors: With "knn", the number of neighbors that vote.
        label_column: The column that holds the classes.
        group: A column, such as the subject, whose values are never split between training and test. By default, each
            video is a group.
        folds: The number of folds, at most the number of groups.
        background: A class name for the unlabeled time in labeled videos, which is otherwise ignored. Predictions
            omit this class.
        overlap: Where two labels overlap: raise an error, form a class such as `eat+walk`, or use the shorter range.
        per: Classify each time step, or each video's mean embedding. By default, "video" if no label has times.
        predict: Which videos to predict. Predictions for labeled videos say nothing about accuracy.
        smooth_seconds: The width of the moving average over the probabilities. By default, the 10th percentile of the
            labeled durations, at most 5 s.
        video_root: As for `read_list`, for a table that has video IDs in place of paths.
        source_fps: The frame rate, for a table that uses frame numbers and has no `fps` column.
        progress: Show progress bars on a terminal.

    Raises:
        SettingsError: An argument or the labels are invalid, or scikit-learn is missing.
        OutputError: The features cannot be read, or are not those that `classifier` was trained on.
    """
    if (labels is None) == (classifier is None):
        raise SettingsError("give either --labels, to train a classifier, or --classifier, to apply a saved one")
    _check_choice("method", method, list(METHODS))
    _check_choice("overlap", overlap, get_args(Overlap))
    _check_choice("per", per or "step", get_args(Per))
    _check_choice("predict", predict, ("unlabeled", "all"))
    _check_number("folds", folds, int, 2)
    _check_number("neighbors", neighbors, int, 1)
    _check_number("smooth_seconds", smooth_seconds or 0, float, 0)
    if balance and method != "linear":
        raise SettingsError("--balance needs --method linear")
    _require_scikit_learn()
    index = open_index(output_path)
    feature_sets = index.select_embeddings(feature)
    index.warn_about_missing()
    index.warn_about_changed()
    guard = guard_classification(output_path, labels, classifier)
    if labels is None:
        assert classifier is not None
        if background is not None or group is not None:
            raise SettingsError("--background and --group are for training; a saved classifier keeps its own classes")
        return _apply_saved(Classifier.load(classifier), feature_sets, smooth_seconds, progress, guard)

    known = read_labels(
        labels, index, label_column=label_column, group_column=group, video_root=video_root, source_fps=source_fps
    )
    per, background = _resolve_per(per, known), None if background in (None, "") else str(background)
    all_samples = [
        collect_samples(*array, known, per=per, background=background, overlap=overlap, progress=progress)
        for array in _iter_arrays(feature_sets, key)
    ]
    warnings = [*known.warnings, *(text for samples in all_samples for text in samples.warnings)]
    usable = _select_usable(all_samples, warnings)
    learner: Method = LinearProbe(balance) if method == "linear" else NearestNeighbors(neighbors)
    group_folds = assign_folds(usable, folds)
    best, evaluations = _rank(usable, learner, group_folds, progress)
    warnings += _iter_caveats(best, usable, is_evaluated=bool(evaluations))
    warnings += learner.get_warnings(len(best.labels))

    classes, targets = np.unique(best.labels, return_inverse=True)
    trained = Classifier(
        method=learner,
        parameters=learner.fit(best.vectors, targets, len(classes)),
        classes=classes.tolist(),
        provenance=best.feature_set.provenance,
        key=best.key,
        per=per,
        background=background,
        smooth_seconds=_choose_smoothing(known) if smooth_seconds is None else float(smooth_seconds),
    )
    videos = [video for video in best.feature_set.videos if predict == "all" or not known.get_ranges(video)]
    predictions = predict_ranges(trained, with_progress_bar(videos, "predicting", progress), trained.smooth_seconds)
    return Classification(
        best.name,
        tuple(evaluations),
        group_folds,
        predictions,
        len({video.source for video in videos}),
        tuple(warnings),
        trained,
        guard,
    )


def guard_classification(output_path: str | os.PathLike[str], labels: object, classifier: object) -> WriteGuard:
    """Return the guard of the inputs of `classify`."""
    sources = labels if isinstance(labels, list | tuple) else [labels]
    return WriteGuard(folder_inputs(output_path), *sources, classifier)


def _apply_saved(
    classifier: Classifier,
    feature_sets: Mapping[str, FeatureSet],
    smooth_seconds: float | None,
    progress: bool,
    guard: WriteGuard,
) -> Classification:
    name = classifier.provenance.model_label
    if name not in feature_sets:
        root = display_location(next(iter(feature_sets.values())).root)
        raise OutputError(
            f"{root}: has {' and '.join(feature_sets)}, but the classifier was trained on {name}; "
            "extract the videos with the same command as the training videos"
        )
    classifier.check_features(feature_sets[name])
    videos, seconds = feature_sets[name].videos, classifier.smooth_seconds if smooth_seconds is None else smooth_seconds
    predictions = predict_ranges(classifier, with_progress_bar(videos, "predicting", progress), seconds)
    return Classification(name, (), {}, predictions, len({video.source for video in videos}), (), classifier, guard)


def _iter_arrays(feature_sets: Mapping[str, FeatureSet], key: str | None) -> Iterator[tuple[str, FeatureSet, str]]:
    """Yield the name, the outputs and the key of each array that competes."""
    keys = {name: list(feature_set.videos[0].metadata.shapes) for name, feature_set in feature_sets.items()}
    if key is not None:
        _check_choice("key", key, list(dict.fromkeys(one for available in keys.values() for one in available)))
    for name, feature_set in feature_sets.items():
        check_same_embedding_space(feature_set)
        for one in keys[name]:
            if key in (None, one):
                yield f"{name} {one}" if keys[name][1:] else name, feature_set, feature_set.resolve_key(one)


def _resolve_per(per: Per | None, labels: Labels) -> Per:
    has_times = not all(labeled.is_whole_video for labeled in labels)
    if per == "video" and has_times:
        raise SettingsError("--per video needs labels without times; omit it to classify each time step")
    return per or ("step" if has_times else "video")


def _select_usable(all_samples: Sequence[Samples], warnings: list[str]) -> list[Samples]:
    """Return the features that have samples of two classes, and warn about the others. Raises SettingsError if none."""
    usable = [samples for samples in all_samples if len(np.unique(samples.labels)) > 1]
    if not usable:
        classes = [label for samples in all_samples for label in samples.labels[:1].tolist()]
        cause = f"all labeled time steps have the class {classes[0]!r}" if classes else "no time step has a label"
        hint = "label a second class, or make one of the unlabeled time with --background NAME"
        raise SettingsError("; ".join([cause, *(warnings or [hint])]))
    names = {samples.name for samples in usable}
    warnings += (
        f"{one.name} is not ranked: it has samples of fewer than two classes"
        for one in all_samples
        if one.name not in names
    )
    return usable


def _rank(
    candidates: Sequence[Samples], method: Method, folds: Mapping[str, int], progress: bool
) -> tuple[Samples, list[Evaluation]]:
    """Return the best feature, and the evaluations from best to worst."""
    evaluations = list(filter(None, (evaluate(samples, method, folds, progress) for samples in candidates)))
    evaluations.sort(key=lambda evaluation: (-evaluation.balanced_accuracy, -evaluation.accuracy))
    if evaluations:
        return next(samples for samples in candidates if samples.name == evaluations[0].feature), evaluations
    if len(candidates) > 1:
        label = candidates[0].feature_set.provenance.model_label
        key = f" --key {candidates[0].key}" if label != candidates[0].name else ""
        raise SettingsError(
            f'ranking features needs each class in two videos or groups; choose one, such as --feature "{label}"{key}'
        )
    return candidates[0], []


def _iter_caveats(best: Samples, usable: Sequence[Samples], *, is_evaluated: bool) -> Iterator[str]:
    if not is_evaluated:
        yield "the accuracy is unknown: cross-validation needs each class in at least two videos or groups"
    elif untestable := find_untestable_classes(best):
        yield (
            f"{pluralize(len(untestable), 'label')}, such as {untestable[0]!r}, can only score 0 in the "
            "cross-validation, which needs each class in at least two videos or groups"
        )
    for first, second in pairwise(sorted(set(best.labels.tolist()), key=lambda label: (label.casefold(), label))):
        if first.casefold() == second.casefold():
            yield f"{first!r} and {second!r} are two classes; if they are one, spell them alike"
    for samples in usable:
        if samples.videos != best.videos:
            counts = f"{len(samples.videos)} and {len(best.videos)}"
            yield f"{samples.name} and {best.name} cover different labeled videos ({counts}), so the ranking is unfair"


def _choose_smoothing(labels: Labels) -> float:
    """A moving average erases events shorter than half its width, so the labeled durations are safe."""
    durations = [labeled.seconds for labeled in labels if math.isfinite(labeled.seconds)]
    return min(MAX_DEFAULT_SMOOTHING, float(np.percentile(durations or [MAX_DEFAULT_SMOOTHING], 10)))


def _check_choice(name: str, value: object, choices: Sequence[str]) -> None:
    if value not in choices:
        raise SettingsError(unknown_name_message(name, value, choices))


def _check_number(name: str, value: object, kind: type, minimum: int) -> None:
    if not (isinstance(value, int | kind) and minimum <= value < math.inf):  # type: ignore[operator]
        noun = "an integer" if kind is int else "a number"
        raise SettingsError(f"{name} must be {noun} of at least {minimum}, got {short_repr(value)}")


def _require_scikit_learn() -> None:
    try:
        import sklearn  # noqa: F401
    except ImportError:
        raise SettingsError(missing_extra_message("classify", "classify")) from None
