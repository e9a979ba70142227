"""`video-features classify`."""

import logging
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

import click

from ..._utils.strict_json import dump_json
from ...errors import escape_unprintable
from ...storage.paths.locations import display_location
from .. import completion
from ..runs.option_groups import PRECUT_HELP, column_map_option, drop_defaults

log = logging.getLogger(__name__)


def _file_option[Command: Callable[..., Any]](name: str, help: str) -> Callable[[Command], Command]:
    return click.option(name, metavar="FILE", shell_complete=completion.complete_file, help=help)


def _choice_option[Command: Callable[..., Any]](
    name: str, choices: Sequence[str], help: str
) -> Callable[[Command], Command]:
    return click.option(name, type=click.Choice(choices), default=choices[0], show_default=True, help=help)


class _ClassifyCommand(click.Command):
    """Assigns the files that a shell has expanded `--test-labels DIR/*` into to that option, and not to `--labels`."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        rewritten: list[str] = []
        option = ""
        for argument in args:
            if argument.startswith("-"):
                option = argument.partition("=")[0]
            elif option == "--test-labels" and rewritten[-1] != option:
                rewritten.append(option)
            rewritten.append(argument)
        if not args or not args[0].startswith("-"):
            return super().parse_args(ctx, rewritten)
        # FOLDER comes later, and may be any of the arguments.
        extra = super().parse_args(ctx, args)
        if extra and ctx.params["test_labels"]:
            raise click.UsageError(f"unexpected argument {extra[0]}; give FOLDER before the options", ctx)
        return extra


@click.command(
    cls=_ClassifyCommand,
    short_help="Train a classifier on saved features, and label videos.",
    context_settings={"allow_extra_args": True},
)
@click.argument("folder", shell_complete=completion.complete_folder)
@click.option(
    "--labels",
    metavar="TABLE|DIR",
    multiple=True,
    shell_complete=completion.complete_file,
    help="The labels: a table with the columns path and label (and optionally time ranges), one label file per video, "
    "or a folder with one subfolder of videos per class. Can be repeated.",
)
@click.option(
    "--test-labels",
    metavar="TABLE|DIR",
    multiple=True,
    shell_complete=completion.complete_file,
    help="Evaluate on these labels instead of cross-validating. Takes what --labels takes.",
)
@click.option(
    "--split-column",
    metavar="COLUMN",
    help="Train on the rows that this column marks as train, and evaluate on those marked test, or else val.",
)
@click.option(
    "--path-pattern",
    metavar="PATTERN",
    help='Read columns from the end of each video\'s path, as in "{subject}/{label}/*". With {label}, --labels is not '
    "needed.",
)
@click.option(
    "-o",
    "--output",
    metavar="FILE",
    shell_complete=completion.complete_file,
    help="Save the predicted time ranges as .csv, .json or .parquet.",
)
@click.option("--background", metavar="NAME", help="Assign this class to the unlabeled parts of labeled videos.")
@click.option(
    "--group",
    metavar="COLUMN",
    help="A column of the label table or of --path-pattern, such as subject. Samples with the same value stay in the "
    "same cross-validation fold.  [default: group by video]",
)
@click.option(
    "--feature",
    metavar="NAME",
    help="Use only this feature or model.  [default: the feature with the best balanced accuracy]",
)
@click.option("--json", "as_json", is_flag=True, help="Print JSON on standard output.")
@_file_option("--figure", "Save the confusion matrix and the ranking of the features as .png, .svg or .pdf.")
@_file_option("--save-classifier", "Save the classifier as safetensors.")
@_file_option(
    "--classifier", "Apply a saved classifier instead of training. With --labels, also evaluate the classifier."
)
@_choice_option("--method", ["linear", "knn"], "The classifier to train: a linear probe, or k-nearest neighbors.")
@click.option("--balance", is_flag=True, help="With --method linear: weight all classes equally, however rare.")
@click.option(
    "--neighbors",
    default=5,
    metavar="K",
    show_default=True,
    help="With --method knn: the number of neighbors that vote.",
)
@click.option("--folds", default=5, metavar="N", show_default=True, help="Number of cross-validation folds.")
@_choice_option(
    "--overlap",
    ["refuse", "combine", "shortest"],
    "How to handle overlapping labels: report an error (refuse), form a joint class such as eat+walk (combine), "
    "or use the label of the shortest time range (shortest).",
)
@click.option(
    "--per",
    type=click.Choice(["step", "video"]),
    help="Classify each time step, or each video's mean embedding.  [default: step if the labels have time "
    "ranges, otherwise video]",
)
@_choice_option(
    "--predict",
    ["unlabeled", "all", "evaluated"],
    "The videos to predict labels for. evaluated gives the predictions that the accuracy counts, with the columns "
    "true_label and fold.",
)
@click.option(
    "--smooth-seconds",
    type=float,
    metavar="SECONDS",
    help="Width of the moving average over the predicted probabilities.  [default: the 10th percentile of the labeled "
    "durations, at most 5 s]",
)
@click.option("--key", metavar="NAME", help="Use only this output or saved layer, such as rgb or layer8.")
@click.option(
    "--label-column", default="label", metavar="COLUMN", show_default=True, help="The column with the class names."
)
@click.option(
    "--video-root",
    metavar="DIR",
    help="Folder or path template of the videos, if the labels have video IDs instead of paths.",
)
@column_map_option
@click.option("--precut/--no-precut", default=None, help=PRECUT_HELP)
@click.option(
    "--source-fps", type=float, metavar="FPS", help="Frame rate for converting frame numbers in the labels to seconds."
)
def classify(labels: tuple[str, ...], test_labels: tuple[str, ...], as_json: bool, **options: Any) -> None:
    """Train a classifier on the features in FOLDER, cross-validate it, and predict labels for unlabeled videos.

    \b
    Evaluate every feature in the folder, and predict with the most accurate:
      video-features classify run/ --labels labels.csv -o predicted.csv
    Detect events, with unlabeled time as the background class:
      video-features classify run/ --labels events.csv --background none
    Train on data/train/CLASS/, evaluate on data/test/CLASS/, and save:
      video-features classify run --labels data --save-classifier c.safetensors
    Follow a published split, or read the labels and groups from the paths:
      video-features classify run --labels train.csv --test-labels test.csv
      video-features classify run --path-pattern "{who}/{label}/*" --group who
    Apply a saved classifier to new videos, or evaluate it:
      video-features classify new/ --classifier c.safetensors -o predicted.csv
      video-features classify new/ --classifier c.safetensors --labels test.csv

    This command requires the classify extra. Without it, the command prints how to install it.
    """
    from ...analysis.classification.classification import format_classification
    from ...analysis.classification.classify import classify as run
    from ...outputs.run_log import RUNS_FOLDER

    extra = click.get_current_context().args  # a shell expands `--labels DIR/*` into several arguments
    for argument in extra:
        if Path(argument, RUNS_FOLDER).is_dir():
            cause = f"{argument} is a second output folder"
            raise click.UsageError(f"{cause}; to compare the features of several, give their common parent folder")
    if extra and not labels:
        raise click.UsageError(f"unexpected argument {extra[0]}; give labels with --labels")
    options = drop_defaults(options, "neighbors", "folds")
    result = run(labels=[*labels, *extra] or None, test_labels=test_labels or None, **options, progress=True)
    if as_json:
        click.echo(dump_json(result.as_json(), indent=2))
    else:
        click.echo(format_classification(result, where_all="--output and --json have all"))
    for name in ("save_classifier", "output", "figure"):
        if options[name] is not None:
            log.info("saved %s", escape_unprintable(display_location(options[name])))
