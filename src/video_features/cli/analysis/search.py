"""`video-features search`."""

import sys
from functools import partial
from itertools import groupby
from typing import Any

import click

from ..._utils.strict_json import dump_json
from ..._utils.text_tables import is_terminal
from ...errors import escape_unprintable, pluralize
from ...messages import shell_quote
from ...storage.paths.locations import display_location
from .. import completion

CUT_SUFFIXES = (".csv", ".json", ".parquet", ".edl")  # the tables that `cut` reads back
MAX_PRINTED_QUERIES = 3  # in a terminal, if the hits of --queries are saved


@click.command(short_help="Find moments by text, image, example or spoken words.")
@click.argument("folder", shell_complete=completion.complete_folder)
@click.argument("text", nargs=-1)
@click.option("--image", metavar="FILE", multiple=True, help="Find frames that resemble an image.")
@click.option(
    "--like",
    metavar="VIDEO[@TIME]",
    multiple=True,
    help="Find moments that resemble an example: a time in seconds (a.mp4@12), a time range (a.mp4@12-15) or a whole "
    "video (a.mp4).",
)
@click.option(
    "--said",
    metavar="WORDS",
    multiple=True,
    help="Find a word or a phrase in transcripts from `extract speech`, in captions, or in the texts that your model "
    "saved. If FOLDER has transcripts, other texts need --feature.",
)
@click.option(
    "--queries",
    metavar="FILE",
    help="Read queries from a text file with one query per line, or from a table with a field named "
    "query, image, like or said. The hits keep a table's further columns, with the prefix query_.",
)
@click.option(
    "--per",
    type=click.Choice(["video"]),
    help="Rank whole videos by their mean embeddings, so that each video is one hit.  [default: rank moments]",
)
@click.option("--top", type=int, metavar="N", help="Maximum number of hits per query.  [default: 10; with --said, all]")
@click.option(
    "-o",
    "--output",
    metavar="FILE",
    help="Save the hits as .csv, .json, .parquet, .edl or .otio.",
)
@click.option("--contact-sheet", metavar="FILE", help="Save one frame per hit in a .jpg or .png image.")
@click.option("--json", "as_json", is_flag=True, help="Print the hits as JSON instead of a table.")
@click.option(
    "--pad-seconds",
    default=0.0,
    metavar="SECONDS",
    help="Extend each hit by this many seconds on both sides.",
)
@click.option(
    "--feature",
    metavar="NAME|FILE",
    help="The feature or model to use, if several in FOLDER support the query. For your own model, its Python file.",
)
@click.option("--key", metavar="NAME", help="The output or saved layer to search.  [default: the first embedding]")
@click.option("--min-score", type=float, metavar="COSINE", help="Omit hits that score below this value.")
@click.option(
    "--min-probability",
    type=float,
    metavar="P",
    help="With SigLIP: omit hits whose match probability is below this value, such as 0.01.",
)
@click.option("--merge/--no-merge", default=True, help="Merge neighboring time steps into one hit.  [default: merge]")
def search(folder: str, as_json: bool, **options: Any) -> None:
    """Find the moments that match each TEXT, using the features in FOLDER.

    \b
    Index videos once, then search them and save the hits as clips:
      video-features extract siglip videos/ --fps 1 -o index
      video-features search index "a dog jumps over a fence" --top 5 -o hits.csv
      video-features cut hits.csv -o clips/
    Search by image, example or spoken words (each option can be repeated):
      video-features search index --image photo.jpg
      video-features search index --like videos/a.mp4@12-15
      video-features search index --said "gradient descent"
    """
    from ...analysis.search.hit_table import format_hits
    from ...analysis.search.search import search as search_folder

    hits = search_folder(folder, **options, progress=True)
    if as_json:
        click.echo(dump_json(hits.to_dicts(), indent=2))
    else:
        by_query = [list(group) for _, group in groupby(hits, lambda hit: hit.query)]
        is_brief = options["queries"] and options["output"] and is_terminal(sys.stdout)
        printed = by_query[:MAX_PRINTED_QUERIES] if is_brief else by_query
        click.echo(format_hits([hit for group in printed for hit in group], partial(click.style, bold=True)))
        if len(printed) < len(by_query):
            click.echo(f"\n… (the first {len(printed)} of {len(by_query):,} queries with hits)")
    if options["contact_sheet"]:
        click.echo(f"{escape_unprintable(display_location(options['contact_sheet']))}: contact sheet", err=True)
    if options["output"]:
        name = escape_unprintable(display_location(options["output"]))
        message = f"{name}: {pluralize(len(hits), 'hit')}"
        if hits and options["output"].lower().endswith(CUT_SUFFIXES):
            message += f"; `video-features cut {shell_quote(name)} -o clips` writes them as videos"
        click.echo(message, err=True)
