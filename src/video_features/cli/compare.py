"""`video-features compare`: metrics such as FVD and FAD, computed from saved features."""

from __future__ import annotations

import logging
import textwrap
from collections.abc import Iterator
from typing import Any

import click

from .._utils.strict_json import dump_json
from ..analysis.metrics.comparison import Comparison, Score, format_score
from ..errors import escape_unprintable
from . import completion
from .hidden_aliases import AliasedOption
from .terminal_table import UNLIMITED_WIDTH, format_table

log = logging.getLogger(__name__)

VIDEOS_AT_EACH_END = 3  # per-video results are shortened to the first and last few


@click.command(short_help="Compute FVD, FAD and other metrics for generated videos.")
@click.argument("reference", type=click.Path())
@click.argument("generated", required=False, shell_complete=completion.complete_folder)
@click.option(
    "--metrics",
    cls=AliasedOption,
    aliases=("--scores",),
    metavar="NAME,…",
    multiple=True,
    help="[default: fd,kd; for audio, fd,kad]",
)
@click.option("--texts", metavar="FILE", help="The prompt of each video: a table with the columns video and text.")
@click.option("--feature", metavar="NAME", help="The feature or model to use, if the runs share several.")
@click.option("--key", metavar="NAME", help="The feature's output to use, such as flow.  [default: the first]")
@click.option(
    "-o",
    "--output",
    cls=AliasedOption,
    aliases=("--save-summary",),
    metavar="FILE.npz",
    help="Save the statistics of REFERENCE, for use in its place.",
)
@click.option(
    "--sample-rows",
    metavar="N",
    default=10_000,
    show_default=True,
    help="Maximum samples per set for kd, kad, prdc, fad_inf and inception_score.",
)
@click.option("--ddof", type=int, metavar="0|1", help="fd divides covariances by N − DDOF.  [default: per recipe or 1]")
@click.option("--force", is_flag=True, help="Compare even if weights or settings differ, and note it in the result.")
@click.option("--json", "as_json", is_flag=True, help="Print JSON on standard output.")
def compare(as_json: bool, **options: Any) -> None:
    """Compare the features in the output folder GENERATED with REFERENCE, an output folder or a saved summary.

    \b
    FVD of two folders of videos (for audio, use the recipe fad-vggish):
      video-features extract --recipe fvd real/ -o features/real
      video-features extract --recipe fvd generated/ -o features/generated
      video-features compare features/real features/generated

    \b
    Distances, lower is better:
      fd               Fréchet distance: FVD or FAD, depending on the recipe
      kd, kad, jedi    kernel distances, which need fewer videos
      fad_inf          fd, extrapolated to infinitely many samples
      per_video        fd of each video, to find outliers
    Higher is better; only prdc needs a reference:
      prdc             precision, recall, density and coverage
      clip_score       similarity of frames to their --texts; for audio, clap_score
      consistency      temporal consistency within each video
      inception_score  confidence and diversity of the predicted classes
    """
    from ..analysis.metrics.compare import compare as compute_metrics

    comparison = compute_metrics(**options, progress=True)
    if as_json:
        click.echo(dump_json(comparison.as_json(), indent=2))
    elif comparison.scores:
        click.echo("\n".join(_format_comparison(comparison)))
    if options["output"]:
        log.info("saved %s, which can be used in place of %s", options["output"], options["reference"])


def _format_comparison(comparison: Comparison) -> Iterator[str]:
    scores = comparison.scores.values()
    headers = "metric", "better", "value", "95% interval", "real-vs-real baseline"
    yield from format_table(headers, list(map(_table_row, scores)), UNLIMITED_WIDTH)
    if any(score.interval is None for score in scores):
        yield "An interval needs at least four videos, with enough samples for the metric in each half."
    for score in scores:
        videos = [f"{escape_unprintable(name)} {format_score(value)}" for name, value in score.per_video.items()]
        if len(videos) > 2 * VIDEOS_AT_EACH_END:
            videos[VIDEOS_AT_EACH_END:-VIDEOS_AT_EACH_END] = ["… (--json has all)"]
        if videos:
            yield f"\n{score.name} by video: {', '.join(videos)}"
    yield "\nProtocol"
    yield textwrap.indent(comparison.protocol, "  ")


def _table_row(score: Score) -> list[str]:
    return [
        f"{score.name} (non-standard)" if score.deviations else score.name,
        "higher" if score.higher_is_better else "lower",
        format_score(score.value),
        " to ".join(map(format_score, score.interval)) if score.interval else "–",
        "–" if score.baseline is None else format_score(score.baseline),
    ]
