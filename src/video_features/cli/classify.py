"""`video-features classify`."""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterator, Sequence
from typing import TYPE_CHECKING, Any, TypeVar

import click

from .._utils.strict_json import dump_json
from ..errors import escape_unprintable, pluralize
from ..storage.locations import display_location
from . import completion
from .hidden_aliases import AliasedOption
from .option_groups import PRECUT_HELP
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
@click.argument("folder", shell_complete=completion.complete_folder)
@click.option(
    "--labels",
    metavar="TABLE|DIR",
    multiple=True,
    shell_complete=completion.complete_file,
    help="Tables with path, label and optional times, label files of single videos, or a folder of class folders.",
)
@click.option(
    "-o",
    "--output",
    cls=AliasedOption,
    aliases=("--save",),
    metavar="FILE",
    shell_complete=completion.complete_file,
    help="Save the predicted time ranges as .csv, .json or .parquet.",
)
@click.option("--background", metavar="NAME", help="Make the unlabeled time in labeled videos a class of this name.")
@click.option("--group", metavar="COLUMN", help="Cross-validate by this column, such as subject.  [default: by video]")
@click.option("--feature", metavar="NAME", help="Use only this feature or model.  [default: the best one]")
@click.option("--json", "as_json", is_flag=True, help="Print JSON on standard output.")
@_file_option("--figure", "Save the confusion matrix and the ranking as .png, .svg or .pdf.")
@_file_option("--save-classifier", "Save the classifier as safetensors.")
@_file_option("--classifier", "Apply a saved classifier. With --labels, also evaluate it on them.")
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
    "--smooth-seconds",
    cls=AliasedOption,
    aliases=("--smooth",),
    type=float,
    metavar="SECONDS",
    help="Smoothing window.  [default: from the labels]",
)
@click.option("--key", metavar="NAME", help="Use only this output of a feature that has several.")
@click.option(
    "--label-column", default="label", metavar="COLUMN", show_default=True, help="The column with the classes."
)
@click.option("--video-root", metavar="DIR", help="The folder or pattern of the videos, if the table has IDs.")
@click.option("--precut/--no-precut", default=None, help=PRECUT_HELP)
@click.option("--source-fps", type=float, metavar="FPS", help="The frame rate, if the table has frame numbers.")
def classify(labels: tuple[str, ...], as_json: bool, **options: Any) -> None:
    """Train a classifier on the features in FOLDER, cross-validate it by video, and label the other videos.

    \b
    Rank the features in the folder, and predict with the best:
      video-features classify features/ --labels labels.csv -o predicted.csv
    Find events among unlabeled time, and keep the classifier for new videos:
      video-features classify features/ --labels events.csv --background none --save-classifier events.safetensors
      video-features classify new/ --classifier events.safetensors -o predicted.csv
    Train on data/train/CLASS/ and evaluate on data/test/CLASS/, or evaluate a saved classifier:
      video-features classify features/ --labels data/
      video-features classify new/ --classifier events.safetensors --labels held_out.csv

    It needs: pip install "video_features[classify]".
    """
    from ..analysis.classification.classify import classify as run

    extra = click.get_current_context().args  # a shell expands `--labels DIR/*` into several arguments
    if extra and not labels:
        raise click.UsageError(f"unexpected argument {extra[0]}; give labels with --labels")
    result = run(labels=[*labels, *extra] or None, **options, progress=True)
    if as_json:
        click.echo(dump_json(result.as_json(), indent=2))
    else:
        click.echo("\n\n".join(_format_result(result, options["group"])))
    for name in ("save_classifier", "output", "figure"):
        if options[name] is not None:
            log.info("saved %s", escape_unprintable(display_location(options[name])))


def _format_result(result: Classification, group: str | None) -> Iterator[str]:
    """Yield the paragraphs of the report."""
    if result.evaluations:
        unit = "whole videos or their extracted segments" if result.classifier.per == "video" else "each time step"
        yield f"{_describe_evaluation(result, group)}, classifying {unit}:"
        yield _format_ranking(result.evaluations)
        yield _format_classes(result.evaluations[0])
    if result.num_predicted:
        ranges = pluralize(len(result.predictions), "time range")
        videos = pluralize(result.num_predicted, "video")
        yield f"Predicted {ranges} in {videos} with {result.feature}{':' if result.predictions else '.'}"
    if result.predictions:
        yield _format_predictions(result)


def _describe_evaluation(result: Classification, group: str | None) -> str:
    if result.num_held_out:
        return f"Evaluation on {pluralize(result.num_held_out, 'held-out video')}"
    groups = pluralize(len(result.folds), "video") if group is None else f"{len(result.folds)} values of {group}"
    return f"{len(set(result.folds.values()))}-fold cross-validation over {groups}"


def _format_ranking(evaluations: Sequence[Evaluation]) -> str:
    rows = []
    for evaluation in evaluations:
        metrics = evaluation.accuracy, evaluation.balanced_accuracy, evaluation.majority_baseline
        rows.append([evaluation.feature, *(f"{value:.1%}" for value in metrics)])
    return _format_escaped_table(["feature", "accuracy", "balanced accuracy", "majority baseline"], rows)


def _format_classes(evaluation: Evaluation) -> str:
    """Format the F1 scores, with the confusion matrix beside them if it fits."""
    classes = list(evaluation.f1)
    has_matrix = len(classes) <= MAX_MATRIX_CLASSES
    rows = []
    for name, counts in zip(classes, evaluation.confusion_matrix, strict=True):
        if has_matrix:
            confusions = [f"{count:,}" for count in counts]
        else:
            count, other = max((count, other) for count, other in zip(counts, classes, strict=True) if other != name)
            confusions = [f"{other} ({count:,})" if count else ""]
        rows.append([name, f"{evaluation.support[name]:,}", f"{evaluation.f1[name]:.3f}", *confusions])
    headers = [f"as {name}" for name in classes] if has_matrix else ["most often predicted as"]
    return _format_escaped_table(["true class", "samples", "F1", *headers], rows)


def _format_predictions(result: Classification) -> str:
    rows = []
    for row in result.predictions[:MAX_PRINTED_PREDICTIONS]:
        times = ["" if seconds is None else f"{seconds:.2f}" for seconds in (row.start_seconds, row.end_seconds)]
        rows.append([row.path, *times, str(row.label), f"{row.confidence:.2f}"])
    more = "\n… (--output and --json have all)" if len(result.predictions) > len(rows) else ""
    return _format_escaped_table(["video", "start", "end", "label", "confidence"], rows) + more


def _format_escaped_table(headers: Sequence[str], rows: Sequence[Sequence[str]]) -> str:
    escaped = [list(map(escape_unprintable, row)) for row in (headers, *rows)]
    return "\n".join(format_table(escaped[0], escaped[1:], UNLIMITED_WIDTH))
