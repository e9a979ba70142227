"""`video-features classify`."""

from __future__ import annotations

import json
import logging
from collections.abc import Callable, Iterator, Sequence
from typing import TYPE_CHECKING, Any, TypeVar

import click

from ..errors import escape_unprintable, pluralize
from ..storage.locations import display_location
from . import completion
from .terminal_table import UNLIMITED_WIDTH, format_table

if TYPE_CHECKING:
    from ..analysis.classification.classification import Classification, Evaluation

log = logging.getLogger(__name__)

Command = TypeVar("Command", bound=Callable[..., Any])

MAX_MATRIX_CLASSES = 12
MAX_PRINTED_PREDICTIONS = 10


def _file_option(name: str, help: str) -> Callable[[Command], Command]:
    return click.option(name, metavar="FILE", shell_complete=completion.complete_file, help=help)


def _choice_option(name: str, choices: Sequence[str], help: str) -> Callable[[Command], Command]:
    return click.option(name, type=click.Choice(choices), default=choices[0], show_default=True, help=help)


@click.command(
    short_help="Train a classifier on saved features, and label videos.", context_settings={"allow_extra_args": True}
)
@completion.output_path_argument
@click.option(
    "--labels",
    metavar="TABLE|DIR",
    multiple=True,
    shell_complete=completion.complete_file,
    help="Tables with path, label and optional times, label files of single videos, or a folder of class folders.",
)
@_file_option("--save", "Save the predicted time ranges as .csv, .json or .parquet.")
@click.option("--background", metavar="NAME", help="Make the unlabeled time in labeled videos a class of this name.")
@click.option("--group", metavar="COLUMN", help="Cross-validate by this column, such as subject.  [default: by video]")
@click.option("--feature", metavar="NAME", help="Use only this feature or model.  [default: the best one]")
@click.option("--json", "as_json", is_flag=True, help="Print JSON on standard output.")
@_file_option("--figure", "Save the confusion matrix and the ranking as .png, .svg or .pdf.")
@_file_option("--save-classifier", "Save the classifier as safetensors.")
@_file_option("--classifier", "Apply a saved classifier, in place of --labels.")
@_choice_option("--method", ["linear", "knn"], "A linear probe, or k-nearest neighbors.")
@click.option("--balance", is_flag=True, help="With linear: give rare classes as much weight as frequent ones.")
@click.option("--neighbors", default=5, metavar="K", show_default=True, help="With knn: the neighbors that vote.")
@click.option("--folds", default=5, metavar="N", show_default=True, help="Folds of the cross-validation.")
@_choice_option("--overlap", ["refuse", "combine", "shortest"], "What to do where two labels overlap.")
@click.option(
    "--per", type=click.Choice(["step", "video"]), help="What to classify.  [default: step if labels have times]"
)
@_choice_option("--predict", ["unlabeled", "all"], "Which videos to predict.")
@click.option(
    "--smooth", "smooth_seconds", type=float, metavar="SECONDS", help="Smoothing window.  [default: from the labels]"
)
@click.option("--key", metavar="NAME", help="Use only this output of a feature that has several.")
@click.option(
    "--label-column", default="label", metavar="COLUMN", show_default=True, help="The column with the classes."
)
@click.option("--video-root", metavar="DIR", help="The folder or pattern of the videos, if the table has IDs.")
@click.option("--source-fps", type=float, metavar="FPS", help="The frame rate, if the table has frame numbers.")
def classify(save: str | None, figure: str | None, save_classifier: str | None, as_json: bool, **options: Any) -> None:
    """Train a classifier on the features in OUTPUT_PATH, cross-validate it by video, and label the other videos.

    \b
    Rank the features in the folder, and predict with the best:
      video-features classify features/ --labels labels.csv --save predicted.csv
    Find events among unlabeled time, and keep the classifier for new videos:
      video-features classify features/ --labels events.csv --background none --save-classifier events.safetensors
      video-features classify new/ --classifier events.safetensors --save predicted.csv

    It needs: pip install "video_features[classify]".
    """
    from ..analysis.classification.classification import check_figure_path
    from ..analysis.classification.classify import classify as run
    from ..analysis.classification.classify import guard_classification
    from ..outputs.segments import check_segment_path

    if (extra := click.get_current_context().args) and not options["labels"]:
        raise click.UsageError(f"unexpected argument {extra[0]}; give labels with --labels")
    labels = [*options.pop("labels"), *extra]  # a shell expands `--labels DIR/*` into several arguments
    guard_classification(options["output_path"], labels, options["classifier"]).check(save, figure, save_classifier)
    if save_classifier is not None and not save_classifier.endswith(".safetensors"):
        raise click.UsageError(f"{save_classifier}: a classifier's name ends in .safetensors")
    if figure is not None and options["classifier"]:
        raise click.UsageError("--figure shows the cross-validation, which needs --labels in place of --classifier")
    if save is not None:
        check_segment_path(save)
    if figure is not None:
        check_figure_path(figure)
    result = run(labels=labels or None, **options, progress=True)
    click.echo(
        json.dumps(result.as_json(), indent=2) if as_json else "\n\n".join(_format_result(result, options["group"]))
    )
    for text in result.warnings:
        log.warning(escape_unprintable(text))
    if save is not None and not result.num_predicted:
        log.warning("every video has labels, so there are no predictions; --predict all predicts these videos too")
    for path, write in [
        (save_classifier, result.save_classifier),
        (save, result.predictions.save),
        (figure, result.save_figure),
    ]:
        if path is not None:
            write(path)
            log.info("saved %s", escape_unprintable(display_location(path)))


def _format_result(result: Classification, group: str | None) -> Iterator[str]:
    """Yield the paragraphs of the report."""
    if result.evaluations:
        unit = "whole videos or their extracted segments" if result.classifier.per == "video" else "each time step"
        groups = pluralize(len(result.folds), "video") if group is None else f"{len(result.folds)} values of {group}"
        yield f"{len(set(result.folds.values()))}-fold cross-validation over {groups}, classifying {unit}:"
        yield _format_ranking(result.evaluations)
        yield _format_classes(result.evaluations[0])
    if result.num_predicted:
        ranges, videos = pluralize(len(result.predictions), "time range"), pluralize(result.num_predicted, "video")
        yield f"Predicted {ranges} in {videos} with {result.feature}{':' if result.predictions else '.'}"
    if result.predictions:
        yield _format_predictions(result)


def _format_ranking(evaluations: Sequence[Evaluation]) -> str:
    rows = [
        [one.feature, f"{one.accuracy:.1%}", f"{one.balanced_accuracy:.1%}", f"{one.majority_baseline:.1%}"]
        for one in evaluations
    ]
    return _format(["feature", "accuracy", "balanced accuracy", "majority baseline"], rows)


def _format_classes(evaluation: Evaluation) -> str:
    """Format the F1 scores, with the confusion matrix beside them if it fits."""
    classes, rows = list(evaluation.f1), []
    has_matrix = len(classes) <= MAX_MATRIX_CLASSES
    for name, counts in zip(classes, evaluation.confusion_matrix, strict=True):
        count, other = max((count, other) for count, other in zip(counts, classes, strict=True) if other != name)
        confusions = [f"{count:,}" for count in counts] if has_matrix else [f"{other} ({count:,})" if count else ""]
        rows.append([name, f"{evaluation.support[name]:,}", f"{evaluation.f1[name]:.3f}", *confusions])
    headers = [f"as {name}" for name in classes] if has_matrix else ["most often predicted as"]
    return _format(["true class", "samples", "F1", *headers], rows)


def _format_predictions(result: Classification) -> str:
    rows = []
    for row in result.predictions[:MAX_PRINTED_PREDICTIONS]:
        times = ["" if seconds is None else f"{seconds:.2f}" for seconds in (row.start_seconds, row.end_seconds)]
        rows.append([row.path, *times, str(row.label), f"{row.confidence:.2f}"])
    more = "\n… (--save and --json have all)" if len(result.predictions) > len(rows) else ""
    return _format(["video", "start", "end", "label", "confidence"], rows) + more


def _format(headers: Sequence[str], rows: Sequence[Sequence[str]]) -> str:
    escaped = [list(map(escape_unprintable, row)) for row in (headers, *rows)]
    return "\n".join(format_table(escaped[0], escaped[1:], UNLIMITED_WIDTH))
