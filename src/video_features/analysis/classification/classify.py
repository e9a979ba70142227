"""`classify`: ranks the features in a folder, trains a classifier on the best (or loads a classifier), and predicts."""

import logging
import math
import os
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import chain, combinations, pairwise
from typing import Literal, NamedTuple, get_args

import numpy as np

from ..._utils.hints import names_unsupported_libraries
from ...errors import OutputError, SettingsError, escape_unprintable, missing_extra_message, pluralize
from ...messages import Hint, Message, Setting, either, join_messages, to_message
from ...outputs.readers.feature_set import FeatureSet
from ...outputs.readers.guard_inputs import folder_inputs
from ...outputs.readers.index import OutputIndex, load_index
from ...outputs.readers.replaced_videos import ReplacedVideos
from ...outputs.segments import SegmentTable, check_segment_path, parse_cell
from ...results.selectors import name_model, name_models
from ...settings import unknown_name_message
from ...settings.validation import check_number
from ...storage.paths.locations import display_location
from ...storage.write_guard import WriteGuard
from ..progress import with_progress_bar
from ..unused_options import warn_about_unused
from .base import Method
from .classification import (
    Classification,
    EvaluatedSamples,
    Evaluation,
    assign_folds,
    check_figure_path,
    cross_validate,
    evaluate_held_out,
    find_untestable_classes,
    summarize,
)
from .classifier import METHODS, Classifier, hash_videos, predict_ranges
from .copies import join_groups_with_copies
from .cut_clips import count_sources, find_recordings, knows_all_sources
from .label_set import Labels
from .labels import LabelSource, list_sources, read_labels
from .layer_keys import list_layers
from .linear_probe import LinearProbe
from .missing_videos import describe_unlabeled_missing, iter_missing_warnings
from .nearest_neighbors import NearestNeighbors
from .path_pattern import PathPattern, has_name
from .samples import Overlap, Per, Samples, collect_samples

log = logging.getLogger(__name__)

DEFAULT_NEIGHBORS = 5
DEFAULT_FOLDS = 5

Predict = Literal["unlabeled", "all", "evaluated"]

MAX_DEFAULT_SMOOTHING = 5.0  # seconds
SAME_STEP_SECONDS = 0.05  # about a frame: the steps of audio and video need not start at exactly the same time
MIN_NUMERIC_TARGET_VALUES = 4  # fewer numbers are probably the IDs of classes


@dataclass
class _EvaluatedClassifier:
    """A classifier with its evaluation results. `feature_set` holds the outputs that the classifier applies to."""

    feature: str
    feature_set: FeatureSet
    classifier: Classifier
    evaluations: list[Evaluation] = field(default_factory=list)
    evaluated: EvaluatedSamples | None = None  # of this feature
    folds: dict[str, int] = field(default_factory=dict)
    num_held_out: int = 0
    num_missing: int = 0
    warnings: list[str] = field(default_factory=list)
    num_sources: int = 0
    knows_all_sources: bool = False


@names_unsupported_libraries
def classify(
    folder: str | os.PathLike[str],
    labels: LabelSource | Sequence[LabelSource] | None = None,
    *,
    test_labels: LabelSource | Sequence[LabelSource] | None = None,
    split_column: str | None = None,
    path_pattern: str | None = None,
    classifier: str | os.PathLike[str] | None = None,
    feature: str | None = None,
    key: str | None = None,
    method: Literal["linear", "knn"] = "linear",
    balance: bool = False,
    neighbors: int | None = None,
    label_column: str = "label",
    group: str | None = None,
    folds: int | None = None,
    background: str | int | None = None,
    overlap: Overlap = "refuse",
    per: Per | None = None,
    predict: Predict = "unlabeled",
    smooth_seconds: float | None = None,
    video_root: str | os.PathLike[str] | None = None,
    precut: bool | None = None,
    column_map: Mapping[str, str] | str | None = None,
    source_fps: float | None = None,
    output: str | os.PathLike[str] | None = None,
    figure: str | os.PathLike[str] | None = None,
    save_classifier: str | os.PathLike[str] | None = None,
    progress: bool = False,
) -> Classification:
    """Train a classifier on saved features, cross-validate it by video, and label the other videos.

    All features in the folder are evaluated on the same folds. The final classifier is then trained on all labels,
    using the feature with the best balanced accuracy. With `test_labels`, `split_column`, or a folder with
    `train/CLASS/` and `test/CLASS/` (or `val`, `validation`), the classifiers are instead trained on the training
    split and evaluated on the held-out split.

    Args:
        folder: The output folder or URL of `extract`.
        labels: A segment table with a `label` column, where a row without times labels a whole video. You can also pass
            a DataFrame, a folder with one subfolder of videos per class, or a list of tables and folders.
        test_labels: The labels to hold out and evaluate on, in any form that `labels` takes.
        split_column: A column that marks each row as `train`, `test` or `val`, in any letter case, or as `training`,
            `testing` or `validation`. `test` is evaluated, or else `val`. Other rows are ignored, with a warning.
        path_pattern: A pattern for the last parts of each video's path, as for `Path.match`, in which each `{name}`
            becomes a column: "{subject}/{label}/*". With `{label}`, `labels` is not needed. Videos that do not match
            are treated as unlabeled, with a warning.
        classifier: A file from `Classification.save_classifier`, to apply without training. If `labels` are given too,
            the classifier is evaluated on them.
        feature: Use only this feature, model or well-known name.
        key: Use only this array of a feature that has several, such as "rgb" of I3D. If several `layers` were saved, a
            key such as "layer8" selects one layer instead of the mean of the layers.
        method: Logistic regression on standardized embeddings, or a vote of the nearest neighbors by cosine.
        balance: With "linear", give rare classes as much weight as frequent ones.
        neighbors: With "knn", the number of neighbors that vote. By default, 5.
        label_column: The column that holds the classes.
        group: A column, such as the subject, whose values are never split between training and test. By default, each
            video is a group. Identical files, and clips that `cut` made from one video, always share a fold.
            With a held-out split, a warning counts the values that are on both sides.
        folds: The number of folds, at most the number of groups. By default, 5.
        background: A class name for the unlabeled time in labeled videos, which is otherwise ignored. Predictions
            omit this class.
        overlap: What to do where two labels overlap: "refuse" raises an error, "combine" forms a class such as
            `eat+walk`, and "shortest" uses the label of the shorter range.
        per: Classify each time step, or each video's mean embedding. By default, "video" if no label has times.
        predict: Which videos to predict. With "all", predictions for training videos say nothing about accuracy.
            "evaluated" gives the predictions that the metrics count, one per sample, with `true_label` and `fold`.
        smooth_seconds: The width of the moving average over the probabilities. By default, the 10th percentile of the
            labeled durations, at most 5 s.
        video_root: The folder of the videos, for a table that has video IDs in place of paths. See `read_list`.
        precut: Whether each video file is already cut to its row's time range, so that the whole file is used. By
            default, this is detected from the files' durations.
        column_map: The columns of the files or DataFrames in `labels`, if they cannot be guessed. See `read_list`.
        source_fps: The frame rate, for a table that uses frame numbers and has no `fps` column.
        output: Path or URL of a table to save the predictions in, as `SegmentTable.save` does.
        figure: Path or URL of a PNG, SVG or PDF file for the confusion matrix and the ranking.
        save_classifier: Path or URL of a `.safetensors` file for the classifier.
        progress: Show progress bars on a terminal.

    Raises:
        SettingsError: An argument or the labels are invalid, or scikit-learn is missing.
        OutputError: The features cannot be read, or differ from the features that `classifier` was trained on.
    """
    label_sources = [*list_sources(labels), *list_sources(test_labels)]
    guard = _guard_files(folder, label_sources, classifier, output, figure, save_classifier)
    pattern = None if path_pattern is None else PathPattern(path_pattern)
    has_labels = labels is not None or has_name(pattern, label_column)
    options: dict[str, object] = {"classifier": classifier, "figure": figure, "background": background, "group": group}
    options |= {"test_labels": test_labels, "split_column": split_column, "path_pattern": path_pattern}
    given = [name for name, value in options.items() if value is not None]
    _check_mode(has_labels=has_labels, label_column=label_column, predict=predict, given=given)
    _check_choice("method", method, list(METHODS))
    _check_choice("overlap", overlap, get_args(Overlap))
    _check_choice("per", per or "step", get_args(Per))
    _check_choice("predict", predict, get_args(Predict))
    if folds is not None:
        check_number("folds", folds, minimum=2, is_integer=True)
    if neighbors is not None:
        check_number("neighbors", neighbors, minimum=1, is_integer=True)
    check_number("smooth_seconds", smooth_seconds or 0, minimum=0)
    if balance and method != "linear":
        raise SettingsError(Message("{balance} needs {method}", method="linear"))
    if classifier is not None:
        training = {"method": None if method == "linear" else method, "balance": balance or None, "per": per}
        warn_about_unused(Message("with a saved {classifier}"), neighbors=neighbors, folds=folds, **training)
    elif method != "knn":
        warn_about_unused(Message("without {method}", method="knn"), neighbors=neighbors)
    _require_scikit_learn()
    index = load_index(folder)
    feature_sets = index.select_embeddings(feature, key)
    index.warn_about_missing()
    index.warn_about_changed()
    known_labels = Labels(index)
    if has_labels or test_labels is not None:
        known_labels = read_labels(
            labels,
            index,
            label_column=label_column,
            group_column=group,
            video_root=video_root,
            precut=precut,
            column_map=column_map,
            source_fps=source_fps,
            test_sources=test_labels,
            split_column=split_column,
            pattern=pattern,
        )
    else:
        reading = {"video_root": video_root, "precut": precut, "column_map": column_map, "source_fps": source_fps}
        warn_about_unused(Message("without {labels}"), **reading)
    known_labels.warnings += describe_unlabeled_missing(known_labels, feature_sets)

    if classifier is None:
        if split_column is not None:
            _check_has_training_rows(known_labels, split_column)
        chosen = _train(
            _split_by_settings(index, feature_sets),
            known_labels,
            LinearProbe(balance) if method == "linear" else NearestNeighbors(int(neighbors or DEFAULT_NEIGHBORS)),
            key=key,
            group=group,
            folds=folds,
            per=_resolve_per(per, known_labels),
            background=None if background in (None, "") else str(background),
            overlap=overlap,
            smooth_seconds=smooth_seconds,
            progress=progress,
        )
    else:
        chosen = _evaluate_saved(Classifier.load(classifier), feature_sets, known_labels, overlap, progress)

    predictions, num_predicted = _predict(index, chosen, known_labels, predict, smooth_seconds, progress)
    result = Classification(
        feature=chosen.feature,
        evaluations=tuple(chosen.evaluations),
        folds=chosen.folds,
        predictions=predictions,
        num_predicted=num_predicted,
        warnings=(*known_labels.warnings, *chosen.warnings),
        classifier=chosen.classifier,
        _guard=guard,
        num_held_out=chosen.num_held_out,
        group=group,
        held_out=tuple(known_labels.held_out_sources),
        num_missing=chosen.num_missing,
        _num_sources=chosen.num_sources,
        _knows_all_sources=chosen.knows_all_sources,
    )
    for warning in [*known_labels.warnings, *chosen.warnings]:
        log.warning(to_message(warning).map_text(escape_unprintable))
    if output is not None and num_predicted == 0 and predict == "unlabeled":
        hint = Hint("{predict} predicts these videos too", predict="all")
        log.warning(Message("every video has labels, so there are no predictions", hints=[hint]))
    _save_files(result, output, figure, save_classifier)
    return result


def _check_mode(*, has_labels: bool, label_column: str, predict: Predict, given: Collection[str]) -> None:
    """Raise SettingsError unless the `given` arguments fit either training a classifier or applying a saved one."""
    if not has_labels and "classifier" not in given:
        cause = Message("give either {labels}, to train a classifier, or {classifier}, to apply a saved one")
        raise SettingsError(cause, hints=[Hint("{path_pattern} with {} also gives labels", f"{{{label_column}}}")])
    if not has_labels and "test_labels" not in given:
        for name in ("figure", "split_column", "path_pattern"):
            if name in given:
                raise SettingsError(Message("{} is for an evaluation, which needs {labels}", Setting(name)))
        if predict == "evaluated":
            raise SettingsError(Message("{predict} needs {labels}", predict="evaluated"))
    if "classifier" in given and ("background" in given or "group" in given):
        raise SettingsError(
            Message("{background} and {group} are for training"), hints=["a saved classifier keeps its own classes"]
        )
    if "test_labels" in given and "split_column" in given:
        raise SettingsError(Message("{test_labels} and {split_column} both say what to hold out"), hints=["omit one"])


def _check_has_training_rows(labels: Labels, split_column: str) -> None:
    """Raise SettingsError if no row is marked for training, as in a benchmark that trains on `validation`."""
    training, _ = labels.split()
    if not training.ranges and not training.unmatched:
        cause = join_messages("; ", [f"no row has train as its {split_column}", *labels.warnings])
        hint = either(
            f"write `train` as the {split_column} of the training rows",
            Hint("give them as {labels}, and the others as {test_labels} instead of {split_column}"),
        )
        raise SettingsError(cause, hints=[hint])


def _predict(
    index: OutputIndex,
    chosen: _EvaluatedClassifier,
    labels: Labels,
    predict: Predict,
    smooth_seconds: float | None,
    progress: bool,
) -> tuple[SegmentTable, int]:
    """Return the predictions, and the number of videos that were predicted."""
    if predict == "evaluated":
        if chosen.evaluated is None:
            return SegmentTable([], ["label", "confidence", "true_label", "fold"]), 0
        return chosen.evaluated.to_table(), len(set(chosen.evaluated.samples.paths))
    videos = [video for video in chosen.feature_set.videos if predict == "all" or not labels.get_ranges(video)]
    replaced = ReplacedVideos(index)
    videos = replaced.drop(videos)
    replaced.warn("not predicted")
    if smooth_seconds is None:
        smooth_seconds = chosen.classifier.smooth_seconds
    predictions = predict_ranges(chosen.classifier, with_progress_bar(videos, "predicting", progress), smooth_seconds)
    return predictions, len({video.source for video in videos})


def _save_files(
    result: Classification,
    output: str | os.PathLike[str] | None,
    figure: str | os.PathLike[str] | None,
    save_classifier: str | os.PathLike[str] | None,
) -> None:
    if save_classifier is not None:
        result.save_classifier(save_classifier)
    if output is not None:
        result.predictions.save(output)
    if figure is not None:
        result.save_figure(figure)


def _guard_files(
    folder: str | os.PathLike[str],
    label_sources: Sequence[LabelSource],
    classifier: object,
    output: str | os.PathLike[str] | None,
    figure: str | os.PathLike[str] | None,
    save_classifier: str | os.PathLike[str] | None,
) -> WriteGuard:
    """Check that the output files can be written, and return a guard that keeps them from overwriting any input."""
    guard = WriteGuard(folder_inputs(folder), *label_sources, classifier)
    guard.check(output, figure, save_classifier)
    if save_classifier is not None and not os.fspath(save_classifier).endswith(".safetensors"):
        name = display_location(os.fspath(save_classifier))
        raise SettingsError(f"{name}: a classifier's name ends in .safetensors")
    if output is not None:
        check_segment_path(output)
    if figure is not None:
        check_figure_path(figure)
    return guard


def _train(
    feature_sets: Mapping[str, FeatureSet],
    labels: Labels,
    method: Method,
    *,
    key: str | None,
    group: str | None,
    folds: int | None,
    per: Per,
    background: str | None,
    overlap: Overlap,
    smooth_seconds: float | None,
    progress: bool,
) -> _EvaluatedClassifier:
    """Rank the features on the held-out labels, or else by cross-validation, and train on the best one."""

    def collect(name: str, feature_set: FeatureSet, key: str, labels: Labels) -> Samples:
        return collect_samples(
            name, feature_set, key, labels, per=per, background=background, overlap=overlap, progress=progress
        )

    training, held_out = labels.split()
    if not training.ranges:
        raise SettingsError(
            "only held-out videos have features",
            hints=[either("extract the training videos", Hint("give {classifier}"))],
        )
    warnings = [*labels.split_warnings, *_iter_numeric_target_caveats(labels)]
    for feature_set in feature_sets.values():
        feature_set.check_one_kind()
    all_samples = [collect(*array, training) for array in _iter_arrays(feature_sets, key)]
    usable = _select_usable(all_samples, training)
    warnings += iter_missing_warnings(all_samples, training, ranked=usable.values())
    warnings += _iter_sample_caveats(all_samples, usable)

    test_samples: dict[str, Samples] = {}
    group_folds: dict[str, int] = {}
    joined_groups: dict[str, str] = {}
    if held_out.ranges:
        warn_about_unused("with a held-out split, which replaces cross-validation", folds=folds)
        test_samples = {
            name: collect(name, samples.feature_set, samples.key, held_out) for name, samples in usable.items()
        }
        results = _test_features(usable, test_samples, method, warnings)
        if len(results) > 1:
            warnings.append("the best feature is chosen on the held-out videos, so its accuracy is somewhat too high")
    else:
        folds = folds or DEFAULT_FOLDS
        joined_groups = join_groups_with_copies(list(usable.values()))
        group_folds = assign_folds(list(usable.values()), folds, joined_groups)
        if group is not None and joined_groups:
            first, second = min(joined_groups.items())
            warnings.append(
                f"the values {second!r} and {first!r} of {group} have an identical file or source, so they share a fold"
            )
        num_folds = len(set(group_folds.values()))
        expects_one_group_per_fold = group is not None and not joined_groups and len(group_folds) == folds
        if expects_one_group_per_fold and num_folds < folds:
            warnings.append(
                f"balancing the classes has put the {folds} groups into {num_folds} folds, "
                "so the accuracy is not that of holding out one group at a time"
            )
        attempts = [cross_validate(samples, method, group_folds, progress) for samples in usable.values()]
        results = [result for result in attempts if result is not None]
    if per == "step":
        warnings += _iter_unequal_step_caveats([result.samples for result in results])
    evaluations = list(map(summarize, results))
    evaluations.sort(key=lambda evaluation: (-evaluation.balanced_accuracy, -evaluation.accuracy))
    # If nothing could be evaluated, there must be only one feature to choose.
    best = usable[evaluations[0].feature] if evaluations else _get_only_feature(list(usable.values()))

    classes, targets = np.unique(best.labels, return_inverse=True)
    classifier = Classifier(
        method=method,
        parameters=method.fit(best.vectors, targets, len(classes)),
        classes=classes.tolist(),
        provenance=best.feature_set.check_one_kind(),
        key=best.key,
        per=per,
        background=background,
        smooth_seconds=_choose_smoothing(training) if smooth_seconds is None else float(smooth_seconds),
        training_videos=sorted(hash_videos(best).values()),
    )
    num_held_out = 0
    missing = best.missing
    if test_samples:
        missing |= test_samples[best.name].missing
        warnings += _iter_shared_group_caveats(group, best, test_samples[best.name])
        warnings += _iter_shared_source_caveats(best, test_samples[best.name])
        num_held_out = len(test_samples[best.name].videos)
        tested = [test_samples[result.feature] for result in evaluations]
        warnings += iter_missing_warnings(tested, held_out, ranked=tested)
        warnings += _iter_held_out_caveats(classifier, test_samples[best.name])
    else:
        warnings += _iter_cross_validation_caveats(best, joined_groups, is_evaluated=bool(evaluations))
    warnings += _iter_spelling_caveats(classifier.classes)
    warnings += method.get_warnings(len(best.labels))
    evaluated = next((result for result in results if result.samples.name == best.name), None)
    return _EvaluatedClassifier(
        best.name,
        best.feature_set,
        classifier,
        evaluations,
        evaluated,
        group_folds,
        num_held_out,
        len(missing),
        warnings,
        count_sources(best),
        knows_all_sources([best, test_samples[best.name]] if test_samples else [best]),
    )


def _test_features(
    training: Mapping[str, Samples], tests: Mapping[str, Samples], method: Method, warnings: list[str]
) -> list[EvaluatedSamples]:
    """Train on each feature and evaluate it on its test samples. A feature without test samples adds a warning."""
    evaluations = []
    for name, samples in training.items():
        if len(tests[name].labels) == 0:
            warnings.append(f"{name} is not ranked: it was not extracted from the held-out videos")
            continue
        classes, targets = np.unique(samples.labels, return_inverse=True)
        parameters = method.fit(samples.vectors, targets, len(classes))
        evaluations.append(evaluate_held_out(tests[name], method, parameters, classes.tolist()))
    if not evaluations:
        raise SettingsError(
            f"the held-out videos have no {' or '.join(training)}; extract them with the same command as the others"
        )
    return evaluations


def _evaluate_saved(
    classifier: Classifier, feature_sets: Mapping[str, FeatureSet], labels: Labels, overlap: Overlap, progress: bool
) -> _EvaluatedClassifier:
    """Check that a saved classifier fits the features, and evaluate it on the labels, if there are any."""
    classifier = classifier.restore_paths(feature_sets.values())
    name = classifier.provenance.model_label
    if name not in feature_sets:
        root = display_location(next(iter(feature_sets.values())).root)
        trained_on, *saved = name_models([name, *feature_sets])
        raise OutputError(
            f"{root}: has {' and '.join(saved)}, but the classifier was trained on {trained_on}; "
            "extract the videos with the same command as the training videos"
        )
    classifier.check_features(feature_sets[name])
    if not labels.ranges:
        return _EvaluatedClassifier(name, feature_sets[name], classifier)
    if any(labeled.is_held_out for labeled in labels):
        _, labels = labels.split()  # evaluate only on the held-out labels
    if classifier.per == "video" and not all(labeled.is_whole_video for labeled in labels):
        raise SettingsError("the classifier labels whole videos, but these labels have times; give one label per video")
    samples = collect_samples(
        name,
        feature_sets[name],
        classifier.key,
        labels,
        per=classifier.per,
        background=classifier.background,
        overlap=overlap,
        progress=progress,
    )
    missing_warnings = list(iter_missing_warnings([samples], labels))
    if len(samples.labels) == 0:
        hints = [*samples.warnings, *missing_warnings] or [
            "extract the labeled videos with the same command as the training videos"
        ]
        raise SettingsError(f"no time step of {name_model(name)} has a label", hints=hints)
    evaluated = evaluate_held_out(samples, classifier.method, classifier.parameters, classifier.classes)
    return _EvaluatedClassifier(
        name,
        feature_sets[name],
        classifier,
        [summarize(evaluated)],
        evaluated,
        num_held_out=len(samples.videos),
        num_missing=len(samples.missing),
        warnings=[*missing_warnings, *_iter_held_out_caveats(classifier, samples)],
    )


def _split_by_settings(index: OutputIndex, feature_sets: Mapping[str, FeatureSet]) -> dict[str, FeatureSet]:
    """Give each of a model's settings a set of its own, named like `clip ViT-B/32 fps=1`."""
    return {
        f"{label} {settings}".rstrip(): variant
        for label, feature_set in feature_sets.items()
        for settings, variant in index.split_by_settings(feature_set).items()
    }


def _iter_arrays(feature_sets: Mapping[str, FeatureSet], key: str | None) -> Iterator[tuple[str, FeatureSet, str]]:
    """Yield (display name, feature set, array key) for each saved array or layer to evaluate.

    `key` selects one array, such as "rgb", or one layer, such as "layer8". With None, all arrays are yielded.
    """
    keys = {name: list(feature_set.videos[0].metadata.shapes) for name, feature_set in feature_sets.items()}
    layers = {name: list(list_layers(feature_set.videos[0])) for name, feature_set in feature_sets.items()}
    if key is not None:
        valid_keys = list(dict.fromkeys(chain(*keys.values(), *layers.values())))
        _check_choice("key", key, valid_keys)
    for name, feature_set in feature_sets.items():
        if key is not None and key in layers[name]:
            yield f"{name} {key}", feature_set, key
        for array_key in keys[name]:
            if key is None or key == array_key:
                title = f"{name} {array_key}" if len(keys[name]) > 1 else name
                if not layers[name]:  # `_iter_sample_caveats` already warns about averaged layers
                    array_key = feature_set.resolve_key(array_key)  # checks that all videos have this array
                yield title, feature_set, array_key


def _resolve_per(per: Per | None, labels: Labels) -> Per:
    has_times = not all(labeled.is_whole_video for labeled in labels)
    if per == "video" and has_times:
        raise SettingsError(
            Message("{per} needs labels without times", per="video"), hints=["omit it to classify each time step"]
        )
    if per:
        return per
    return "step" if has_times else "video"


def _select_usable(all_samples: Sequence[Samples], labels: Labels) -> dict[str, Samples]:
    """Return, by name, the features whose samples cover at least two classes. Raises SettingsError if none does."""
    usable = {samples.name: samples for samples in all_samples if len(np.unique(samples.labels)) > 1}
    if not usable:
        classes = [str(samples.labels[0]) for samples in all_samples if len(samples.labels)]
        cause = f"all labeled time steps have the class {classes[0]!r}" if classes else "no time step has a label"
        warnings = [*labels.warnings, *(text for samples in all_samples for text in samples.warnings)]
        warnings += iter_missing_warnings(all_samples, labels)
        hint = either(
            "label a second class", Hint("make the unlabeled time a class with {background}", background="NAME")
        )
        raise SettingsError(cause, hints=warnings or [hint])
    return usable


def _get_only_feature(candidates: Sequence[Samples]) -> Samples:
    """Return the feature to train on when none could be evaluated. Raises SettingsError if there is more than one."""
    if len(candidates) > 1:
        label = candidates[0].feature_set.provenance.model_label
        names = name_models(candidate.feature_set.provenance.model_label for candidate in candidates)
        key = Message(" with {key}", key=candidates[0].key) if label != candidates[0].name else ""
        raise SettingsError(
            "ranking features needs each class in two videos or groups",
            hints=[Hint("choose one, such as {feature}{}", key, feature=names[0])],
        )
    return candidates[0]


def _iter_numeric_target_caveats(labels: Labels) -> Iterator[str]:
    """Yield a warning if the labels are numbers that occur less than twice on average, as ratings or counts do."""
    names = [labeled.label for labeled in labels]
    classes = set(names)
    are_rare = len(classes) >= MIN_NUMERIC_TARGET_VALUES and 2 * len(classes) > len(names)
    if are_rare and all(isinstance(parse_cell(name), int | float) for name in classes):
        yield to_message(
            f"the {len(names):,} labels are {len(classes):,} different numbers, which looks like a numeric target, "
            "but `classify` treats each number as a class",
            hints=[either("bin the numbers into a few classes", "train a regression head on the features")],
        )


def _iter_sample_caveats(all_samples: Sequence[Samples], usable_names: Collection[str]) -> Iterator[str]:
    for samples in all_samples:
        yield from samples.warnings
    for samples in all_samples:
        layers = list(list_layers(samples.feature_set.videos[0]))
        if len(layers) > 1 and samples.key not in layers:
            hint = Hint("choose one, such as {key}", key=layers[-1])
            yield to_message(f"{samples.name}: its layers are averaged", hints=[hint])
        if samples.name not in usable_names:
            yield f"{samples.name} is not ranked: it has samples of fewer than two classes"


def _iter_unequal_step_caveats(tested: Sequence[Samples]) -> Iterator[str]:
    """Yield a warning if the ranked features were tested on different time steps of the videos that they share."""
    for first, other in combinations(tested, 2):
        videos = first.videos & other.videos
        first_steps, other_steps = _list_steps(first, videos), _list_steps(other, videos)
        is_same = len(first_steps) == len(other_steps) and all(
            (one.path, one.label) == (two.path, two.label) and abs(one.start - two.start) <= SAME_STEP_SECONDS
            for one, two in zip(first_steps, other_steps, strict=True)
        )
        if not is_same:
            first_name, other_name = name_models([first.name, other.name])
            yield to_message(
                f"{first_name} and {other_name} were tested on different time steps ({len(first.labels):,} and "
                f"{len(other.labels):,}), so the ranking also reflects their rates and clip lengths",
                hints=["for equal time steps, extract both with the same `extract --every SECONDS`"],
            )
            return


class _Step(NamedTuple):
    path: str
    start: float
    label: str


def _list_steps(samples: Samples, videos: Collection[str]) -> list[_Step]:
    steps = zip(samples.paths, samples.times[:, 0].tolist(), samples.labels.tolist(), strict=True)
    return sorted(_Step(path, start, label) for path, start, label in steps if path in videos)


def _iter_cross_validation_caveats(
    samples: Samples, joined_groups: Mapping[str, str], *, is_evaluated: bool
) -> Iterator[str]:
    if not is_evaluated:
        unit = "source videos" if count_sources(samples) else "videos or groups"
        yield f"the accuracy is unknown: cross-validation needs each class in at least two {unit}"
        return
    if untestable := find_untestable_classes(samples, joined_groups):
        yield (
            f"{pluralize(len(untestable), 'label')}, such as {untestable[0]!r}, can only score 0 in the "
            "cross-validation, which needs each class in at least two videos or groups"
        )


def _iter_shared_group_caveats(group: str | None, training: Samples, held_out: Samples) -> Iterator[str]:
    shared = set(training.groups).intersection(held_out.groups)
    if group is not None and shared:
        yield (
            f"the training set has {len(shared)} of the {pluralize(len(set(held_out.groups)), 'held-out value')} of "
            f"{group}, such as {min(shared)!r}, so the accuracy is too high for a new {group}"
        )


def _iter_shared_source_caveats(training: Samples, held_out: Samples) -> Iterator[str]:
    recordings = find_recordings([training, held_out])
    trained_on = {recordings[path] for path in training.videos & recordings.keys()}
    shared = [path for path in held_out.videos - training.videos if recordings.get(path) in trained_on]
    if shared:
        yield (
            f"{len(shared)} of the {pluralize(len(held_out.videos), 'held-out video')}, such as {min(shared)}, share "
            "their source with training clips, so the accuracy is too high for a new source"
        )


def _iter_held_out_caveats(classifier: Classifier, held_out: Samples) -> Iterator[str]:
    """Yield warnings about the evaluation on held-out videos, such as training videos among them."""
    yield from held_out.warnings
    training_videos = set(classifier.training_videos)
    if not training_videos:
        yield "the classifier's file does not list its training videos, so check that none of them is evaluated here"
    leaked = [path for path, digest in hash_videos(held_out).items() if digest in training_videos]
    if leaked:
        yield (
            f"the classifier was trained on {len(leaked)} of the {pluralize(len(held_out.videos), 'evaluated video')}, "
            f"such as {leaked[0]}, so the accuracy is too high"
        )
    unknown = sorted(set(held_out.labels.tolist()) - set(classifier.classes))
    if unknown:
        yield f"{pluralize(len(unknown), 'label')}, such as {unknown[0]!r}, can only score 0: not in the training set"


def _iter_spelling_caveats(classes: Sequence[str]) -> Iterator[str]:
    for first, second in pairwise(sorted(classes, key=lambda label: (label.casefold(), label))):
        if first.casefold() == second.casefold():
            yield f"{first!r} and {second!r} are two classes; if they mean the same, spell them alike"


def _choose_smoothing(labels: Labels) -> float:
    """Return the default smoothing window in seconds: the 10th percentile of the labeled durations, up to a limit.

    The window is based on the short labels, because a moving average erases events of less than half its width.
    """
    durations = [labeled.seconds for labeled in labels if math.isfinite(labeled.seconds)]
    if not durations:
        return MAX_DEFAULT_SMOOTHING
    return min(MAX_DEFAULT_SMOOTHING, float(np.percentile(durations, 10)))


def _check_choice(name: str, value: object, choices: Sequence[str]) -> None:
    if value not in choices:
        raise SettingsError(unknown_name_message(name, value, choices))


def _require_scikit_learn() -> None:
    try:
        import sklearn  # noqa: F401
    except ImportError:
        raise SettingsError(missing_extra_message("classify", "classify")) from None
