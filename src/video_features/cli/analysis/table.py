"""`video-features table`."""

from collections.abc import Iterator
from typing import TYPE_CHECKING, Any

import click

from ..._utils.strict_json import dump_json
from ..._utils.text_tables import format_full_table
from ...errors import escape_unprintable, pluralize
from ...storage.paths.locations import display_location
from .. import completion
from ..runs.option_groups import PRECUT_HELP, column_map_option

if TYPE_CHECKING:
    from ...analysis.table.row_store import RowStore

MOST_COMMON = 3  # how many of a text column's most frequent values the summary shows
MAX_TEXT_LENGTH = 30


@click.command(short_help="Tabulate and filter videos or shots by quality, labels and more.")
@click.argument("folder", shell_complete=completion.complete_folder)
@click.option(
    "--per",
    type=click.Choice(["video", "shot", "segment", "step"]),
    help="What each row of the table describes.  [default: video]",
)
@click.option(
    "--segments",
    metavar="FILE",
    help="Use the time ranges in this table as the rows. The table's own columns are kept.",
)
@click.option("--where", metavar="SQL", help="Keep only the rows that meet this SQLite condition.")
@click.option(
    "--text",
    metavar="TEXT",
    multiple=True,
    help="Add a column with the cosine similarity to this text. Can be repeated.",
)
@click.option(
    "-o",
    "--output",
    metavar="FILE",
    help="Write the rows to a file or URL: .csv, .json, .parquet, .edl or .otio.",
)
@click.option("--json", "as_json", is_flag=True, help="Print the summary as JSON.")
@click.option(
    "--feature",
    metavar="NAME",
    help="The feature or model to use for time steps, predictions, captions, answers and --text, if FOLDER has "
    "several. For --text with your own model, its Python file.",
)
@click.option(
    "--duplicates",
    metavar="FILE",
    help="A table of pairs from `duplicates`.  [default: the table in FOLDER/duplicates]",
)
@column_map_option
@click.option("--precut/--no-precut", default=None, help=PRECUT_HELP)
@click.option(
    "--source-fps", type=float, metavar="FPS", help="Frame rate for converting frame numbers in --segments to seconds."
)
@click.option("--video-root", metavar="DIR", help="Folder or URL that the paths in --segments are relative to.")
def table(as_json: bool, **options: Any) -> None:
    """Build a table from the features in FOLDER, with one row per video, shot, segment or time step.

    \b
    See each column's percentiles, then save the rows within your thresholds:
      video-features extract shots,quality footage/ -o run
      video-features table run --per shot
      video-features table run --per shot --where "seconds > 2" -o keep.csv
      video-features cut keep.csv -o clips/

    \b
    The columns depend on the features and options used:
      always          path, start_seconds, end_seconds, seconds,
                      width, height, fps, source_seconds
      quality         camera_motion, object_motion, sharpness, brightness,
                      contrast, borders, frozen, loudness
      --show-pred     prediction, probability
      speech          transcript
      caption         caption, caption_truncated
      ask             one column for each question
      your model      one column for each output that is a scalar per time step,
                      and one with its texts, named after the feature
      --per step      text, if the time steps have texts
      duplicates      duplicate_group, is_duplicate
      --text          similarity, similarity_2, …
    """
    from ...analysis.table.columns import name_similarity_columns
    from ...analysis.table.table import open_table

    output, texts = options["output"], options["text"]
    row_kind = options["per"] or ("segment" if options["segments"] else "video")
    with open_table(**options, progress=True) as (rows, columns, _):
        summary = {"per": row_kind, **rows.count_matches()}
        if output is not None:
            summary["file"] = display_location(output)
        if output is None or as_json:
            summary["texts"] = dict(zip(name_similarity_columns(len(texts)), texts, strict=True))
            summary["columns"] = {name: _summarize_column(rows, name) for name in columns}
    if as_json:
        click.echo(dump_json(summary, indent=2))
    else:
        click.echo("\n".join(_describe(summary)))


def _summarize_column(rows: RowStore, name: str) -> dict[str, Any]:
    return rows.compute_percentiles(name) or {"most_common": rows.count_most_common(name, MOST_COMMON)}


def _describe(summary: dict[str, Any]) -> Iterator[str]:
    """Yield the lines to print: the totals and, unless the table was saved to a file, a summary of each column."""
    total = pluralize(summary["total_rows"], summary["per"])  # "per" is the kind of row, such as "shot"
    count = total if summary["rows"] == summary["total_rows"] else f"{summary['rows']} of {total}"
    sources = "" if summary["per"] == "video" else f" from {pluralize(summary['videos'], 'video')}"
    totals = f"{count}, {summary['seconds']:,.1f} s{sources}"
    if "file" in summary:
        yield f"{escape_unprintable(summary['file'])}: {totals}"
    else:
        yield totals
    if not summary["rows"]:
        yield "No row matches. Without --where, the percentiles show which values occur."
    elif "file" not in summary:
        yield ""
        yield from _describe_columns(summary["columns"])
        yield from (f"{name} is the cosine similarity to {text!r}" for name, text in summary["texts"].items())
        yield '\nFilter with --where "CONDITION", and write the rows with -o FILE.csv.'


def _describe_columns(columns: dict[str, dict[str, Any]]) -> Iterator[str]:
    numeric = {name: values for name, values in columns.items() if "count" in values}
    lines = [[escape_unprintable(name), *map(_format_number, values.values())] for name, values in numeric.items()]
    statistics = next(iter(numeric.values()), ())  # count, min, p5 and so on: the same keys for every column
    yield format_full_table(["column", *statistics], lines)
    for name, values in columns.items():
        if name not in numeric:
            common = ", ".join(f"{_shorten(text)!r} ({count})" for text, count in values["most_common"].items())
            description = f"most often {common}" if common else "no values"
            yield f"{escape_unprintable(name)}: {description}"


def _format_number(number: float) -> str:
    return f"{number:.0f}" if abs(number) >= 1000 else f"{round(number, 4):.4g}"


def _shorten(text: str) -> str:
    return text if len(text) <= MAX_TEXT_LENGTH else f"{text[: MAX_TEXT_LENGTH - 1]}…"
