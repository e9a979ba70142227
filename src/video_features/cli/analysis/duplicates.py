"""`video-features duplicates`."""

from collections.abc import Iterator
from typing import TYPE_CHECKING, Any

import click
from click.core import ParameterSource

from ..._utils.strict_json import dump_json
from ...messages import shell_quote
from ...storage.paths.locations import display_location, join_location, parse_location
from .. import completion

if TYPE_CHECKING:
    from ...analysis.duplicates.duplicate_pairs import Duplicates


@click.command(short_help="Find near-duplicate videos and excerpts.", context_settings={"allow_extra_args": True})
@click.argument("folder", shell_complete=completion.complete_folder)
@click.option(
    "--threshold",
    type=float,
    metavar="COSINE",
    help="Minimum cosine similarity of matching embeddings. If omitted, print sample pairs at several thresholds.",
)
@click.option(
    "--against",
    metavar="DIR",
    shell_complete=completion.complete_folder,
    help="A second output folder, such as a training set. Reports only pairs across the two sets.",
)
@click.option(
    "--prefer",
    metavar="FOLDER",
    multiple=True,
    shell_complete=completion.complete_folder,
    help="Keep the videos in this folder rather than their copies elsewhere. To prefer several folders, repeat the "
    "option, highest priority first.",
)
@click.option(
    "--share",
    default=0.8,
    metavar="SHARE",
    show_default=True,
    help="Fraction of a video's duration that must match another video to count as a duplicate.",
)
@click.option("--feature", metavar="NAME", help="The feature or model to use, if FOLDER has several.")
@click.option(
    "--key", metavar="NAME", help="The output to use, if the feature has several.  [default: the first embedding]"
)
@click.option(
    "--with-flat",
    is_flag=True,
    help="Also compare blank content, such as solid colors and silence. By default, the model is loaded to detect and "
    "exclude blank content.",
)
@click.option(
    "-o",
    "--output",
    metavar="DIR",
    help="Folder or URL for the results.  [default: FOLDER/duplicates]",
)
@click.option("--format", metavar="csv|parquet", default="csv", show_default=True, help="Format of the table of pairs.")
@click.option("--json", "as_json", is_flag=True, help="Print JSON on standard output.")
def duplicates(folder: str, output: str | None, as_json: bool, **options: Any) -> None:
    """Find videos that are near-duplicates or excerpts of others, using the features in FOLDER. Deletes nothing.

    \b
    The right threshold depends on the model, so inspect sample pairs first:
      video-features extract sscd videos/ --fps 2
      video-features duplicates output
    Then write the table of pairs and the list of videos to keep:
      video-features duplicates output --threshold 0.95
    Check a test set for leakage from the training set:
      video-features duplicates features/test --against features/train

    Features extracted with --per shot are compared shot by shot.
    """
    if extra := click.get_current_context().args:
        first, second = (shell_quote(display_location(path)) for path in (folder, extra[0]))
        raise click.UsageError(
            f"expected one output folder, got {len(extra) + 1}; to check one against another, use "
            f"`video-features duplicates {first} --against {second}`"
        )
    from ...analysis.duplicates.find_duplicates import find_duplicates

    if output is None and options["threshold"] is not None:
        name = "duplicates" if options["against"] is None else "duplicates/against"
        output = str(join_location(parse_location(folder), name))
    result = find_duplicates(folder, output=output, **options, progress=True)
    if as_json:
        click.echo(dump_json(result.as_json(), indent=2))
    else:
        _print_report(result, folder, options)


def _print_report(result: Duplicates, folder: str, options: dict[str, Any]) -> None:
    """Print the sample pairs, followed by the files that were written or by the command that writes them."""
    click.echo(repr(result))
    if not result.files:
        folder = shell_quote(display_location(folder))
        click.echo()
        if options["against"] is None:
            click.echo(f"To play these pairs side by side, open Duplicates in\n  video-features view {folder}")
        click.echo("To write the pairs and the videos to keep, pass the lowest threshold whose pairs are duplicates:")
        arguments = " ".join([folder, *_quote_explicit_options(options)])
        click.echo(f"  video-features duplicates {arguments} --threshold COSINE")


def _quote_explicit_options(options: dict[str, Any]) -> Iterator[str]:
    """Yield the options that the user has passed, quoted for a shell."""
    for name, value in options.items():
        if click.get_current_context().get_parameter_source(name) == ParameterSource.DEFAULT:
            continue
        option = f"--{name.replace('_', '-')}"
        if value is True:
            yield option
        elif isinstance(value, tuple):  # a repeated option
            yield from (shell_quote(option, display_location(item)) for item in value)
        else:
            yield shell_quote(option, display_location(str(value)))
