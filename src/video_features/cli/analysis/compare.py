"""`video-features compare`: metrics such as FVD and FAD, computed from saved features."""

import logging
from typing import Any

import click

from ..._utils.strict_json import dump_json
from ...analysis.metrics.comparison import format_comparison
from .. import completion
from ..runs.option_groups import drop_defaults

log = logging.getLogger(__name__)


@click.command(short_help="Compute FVD, FAD and other metrics for generated videos.")
@click.argument("reference", type=click.Path())
@click.argument("generated", required=False, shell_complete=completion.complete_folder)
@click.option(
    "--metrics",
    metavar="NAME,…",
    multiple=True,
    help="Comma-separated metrics to compute, from the lists above.  [default: fd,kd; for audio, fd,kad]",
)
@click.option("--texts", metavar="FILE", help="The prompt of each video: a table with the columns video and text.")
@click.option("--feature", metavar="NAME", help="The feature or model to use, if the folders have several in common.")
@click.option("--key", metavar="NAME", help="The output to use, such as flow.  [default: the first embedding]")
@click.option(
    "-o",
    "--output",
    metavar="FILE.npz",
    help="Save the statistics of REFERENCE as a summary file, which can be passed as REFERENCE later.",
)
@click.option(
    "--sample-rows",
    metavar="N",
    default=10_000,
    show_default=True,
    help="Maximum number of embeddings per set for kd, kad, prdc, fad_inf and inception_score.",
)
@click.option(
    "--ddof",
    type=int,
    metavar="0|1",
    help="For the fd metric: divide covariances by N − ddof, where N is the number of embeddings.  [default: as in "
    "the recipe's published metric, otherwise 1]",
)
@click.option(
    "--force", is_flag=True, help="Compare even if weights or settings differ. The result lists the mismatches."
)
@click.option("--json", "as_json", is_flag=True, help="Print JSON on standard output.")
def compare(as_json: bool, **options: Any) -> None:
    """Compute FVD, FAD and other metrics from the saved features of real and generated videos.

    REFERENCE and GENERATED are output folders of `extract`, or summary files saved with --output. Omit GENERATED to
    save a summary, or to compute metrics that need no reference.

    \b
    Compute FVD between two folders of videos (for audio, use fad-vggish):
      video-features extract --recipe fvd real/ -o features/real
      video-features extract --recipe fvd generated/ -o features/generated
      video-features compare features/real features/generated

    \b
    Distances (lower is better):
      fd               Fréchet distance: FVD or FAD, depending on the recipe
      kd, kad, jedi    kernel distances, which need fewer videos
      fad_inf          fd, extrapolated to infinitely many samples
      per_video        fd of each video, to find outliers
    Other metrics (higher is better; only prdc needs a reference):
      prdc             precision, recall, density and coverage
      clip_score       similarity of frames to the prompts in --texts
      clap_score       the same for audio
      consistency      temporal consistency within each video
      inception_score  confidence and diversity of the predicted classes
    """
    from ...analysis.metrics.compare import compare as compute_metrics

    comparison = compute_metrics(**drop_defaults(options, "sample_rows"), progress=True)
    if as_json:
        click.echo(dump_json(comparison.as_json(), indent=2))
    elif comparison.scores:
        click.echo("\n".join(format_comparison(comparison, where_all="--json has all")))
    if options["output"]:
        log.info("saved %s, which can be used in place of %s", options["output"], options["reference"])
