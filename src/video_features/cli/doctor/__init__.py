"""`video-features doctor`: reports the environment, and checks that models download, load and run."""

import logging
import sys

import click

from ..._utils.hints import render
from ..._utils.logs import log_traceback
from ..._utils.signals import raise_on_interrupt
from ..._utils.text_tables import fit_paragraphs
from ...errors import SettingsError, error_message
from ...models import lookup, registry
from ...models.custom.arguments import open_features
from ...runtimes.devices import choose_device
from .. import completion
from ..error_handling import EXIT_FAILED, EXIT_OK, sanitize_message

log = logging.getLogger(__name__)


@click.command(short_help="Report versions and devices, and check that models run.")
@click.argument("features", metavar="[FEATURE]...", nargs=-1, shell_complete=completion.complete_feature)
@completion.model_option(
    "The model to check.  [default: the feature's default model, otherwise its first listed model]"
)
@click.option("--weights", metavar="FILE", help="Check your own checkpoint instead of the published one.")
@click.option("--device", metavar="DEVICE", help="Device to run on: cpu, cuda:N or mps.  [default: a GPU if available]")
@click.option("--published", is_flag=True, help="Compare with the features that v-iashin/video_features has published.")
def doctor(features: tuple[str, ...], published: bool, **options: str | None) -> None:
    """Report versions, devices, decoders, extras and cache locations, to paste into a bug report.

    For each FEATURE, also download the model and run it on a short generated clip. A text encoder is tested too, if the
    model has one. On a GPU, compare the results with plain PyTorch on the CPU, and report whether GPU decoding,
    GPU preprocessing and CUDA graphs were used.

    The exit status is 1 if a model fails or does not run, if the GPU and CPU results differ beyond the tolerance, or if
    preprocessing, inference or a tokenizer falls back to PyTorch.

    With --published, download a sample video and its published features instead, and compare them with this
    machine's. Without a FEATURE, check all that have published results. On a GPU, also print a table of the errors and
    speeds of the default, `extract --fast` and `extract --runtime torch`. The exit status is 1 if an error exceeds its
    tolerance, or if a download fails.

    \b
    Examples:
      video-features doctor
      video-features doctor resnet clip vggish
      video-features doctor resnet raft --device cuda:0
      video-features doctor siglip facebook/dinov2-small
      video-features doctor i3d --published
    """
    names = open_features(",".join(features)) if features else []
    selections = {str(name): lookup.resolve_feature(name, options["model_name"]) for name in names}
    for feature, _ in selections.values():
        registry.family(feature)  # report a missing package before any download
    settings = {name: value for name, value in options.items() if value is not None}
    has_model_options = "model_name" in settings or "weights" in settings
    if has_model_options and len(names) != 1:
        raise SettingsError("--model and --weights need exactly one FEATURE: `video-features models` lists them")
    raise_on_interrupt()
    check = _check_published if published else _check_models
    sys.exit(EXIT_OK if check(selections, settings) else EXIT_FAILED)


def _check_models(selections: dict[str, lookup.Selection], settings: dict[str, str]) -> bool:
    _report_environment()
    passed = [_report_model(name, selection, settings) for name, selection in selections.items()]
    return all(passed)


def _check_published(selections: dict[str, lookup.Selection], settings: dict[str, str]) -> bool:
    from .published_cases import select_cases

    chosen = [lookup.Selection(feature, model or settings.get("model_name")) for feature, model in selections.values()]
    cases = select_cases(chosen, settings.get("weights"))
    _report_environment()
    from .published_check import report_published  # imports PyTorch

    return report_published(cases, choose_device(settings.get("device")))


def _report_environment() -> None:
    from .environment import describe_environment

    for topic, description in describe_environment():
        _print_row(topic, description)


def _print_row(topic: str, description: str) -> None:
    click.echo(fit_paragraphs(f"{topic:13} {description}", hanging=14))


def _report_model(name: str, selection: lookup.Selection, settings: dict[str, str]) -> bool:
    """Check one model, print the result, and return whether the model has passed."""
    from .model_check import check_model

    if selection.model is not None:
        settings = {**settings, "model_name": selection.model}
    try:
        report = check_model(selection.feature, settings)
    except Exception as error:  # report any failure, and continue with the other models
        log_traceback(log, f"{name} failed", error)
        reason = render(error_message(error))
        click.secho(sanitize_message(f"{name:13} FAILED: {reason}"), fg="red")
        return False
    if report.failures:
        click.secho(sanitize_message(f"{name:13} FAILED: {'. '.join(report.failures)}"), fg="red")
        _print_row("", report.summary)
    else:
        _print_row(name, f"ok: {report.summary}")
    for line in report.details:
        _print_row("", line)
    return not report.failures
