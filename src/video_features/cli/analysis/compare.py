"""`video-features compare`: metrics such as FVD and FAD, computed from saved features."""

from __future__ import annotations

import logging
from typing import Any

import click

from ..._utils.strict_json import dump_json
from ...analysis.metrics.comparison import format_comparison
from .. import completion
from ..hidden_aliases import AliasedOption

log = logging.getLogger(__name__)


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
@click.option("--key", metavar="NAME", help="The output to use, such as flow.  [default: the first embedding]")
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
    from ...analysis.metrics.compare import compare as compute_metrics

    comparison = compute_metrics(**options, progress=True)
    if as_json:
        click.echo(dump_json(comparison.as_json(), indent=2))
    elif comparison.scores:
        click.echo("\n".join(format_comparison(comparison, where_all="--json has all")))
    if options["output"]:
        log.info("saved %s, which can be used in place of %s", options["output"], options["reference"])
