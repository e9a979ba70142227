"""`video-features status`."""

from __future__ import annotations

import sys
from typing import TYPE_CHECKING

import click

from .._utils.hints import EXTRACT, render, running_command
from .._utils.strict_json import dump_json
from ..errors import escape_unprintable, pluralize
from ..results import NOT_APPLICABLE
from .completion import folder_argument
from .error_handling import EXIT_FAILED, EXIT_OK

if TYPE_CHECKING:
    from ..runner.status import Status

MAX_LISTED_VIDEOS = 10  # of those in progress; `--json` has all


@click.command(short_help="Show the progress of the runs in an output folder.")
@folder_argument
@click.option("--json", "as_json", is_flag=True, help="Print JSON on standard output.")
@click.option("--verify", is_flag=True, help="Read all outputs in full. Exit with status 1 if any is damaged.")
def status(folder: str, as_json: bool, verify: bool) -> None:
    """Count the videos in FOLDER that are done, in progress, left, failed (with reasons) or conflicting.

    Each output is checked against the settings of the latest run, and against the current weights and video.
    """
    from ..runner.status import status as read_status

    states = read_status(folder, verify=verify)
    if as_json:
        with running_command(EXTRACT):  # whose failures these are
            click.echo(dump_json([state.as_json() for state in states], indent=2))
    else:
        latest: dict[tuple[str, str], Status] = {}
        for state in states:  # newest first
            _print_status(state, latest.setdefault((state.feature, state.model), state), is_verified=verify)
    sys.exit(EXIT_FAILED if verify and any(state.damaged for state in states) else EXIT_OK)


def _print_status(state: Status, latest: Status, *, is_verified: bool) -> None:
    """Print the counts of one run. `latest` is the newest run of the same model, which an older one is compared to."""
    model = "" if state.model in ("", state.extractor_name) else f" ({state.model})"
    at_least = "" if state.is_total_known else "at least "
    title = f"{state.extractor_name}{model}: {at_least}{pluralize(state.videos, 'video')}"
    if state.began is not None:
        title += f", last started {state.began.astimezone():%Y-%m-%d %H:%M:%S}"
    if state is not latest:
        names = sorted({*state.settings, *latest.settings})
        changed = [name for name in names if state.settings.get(name) != latest.settings.get(name)]
        differences = ", ".join(f"{name} {state.settings.get(name)}" for name in changed)
        title += f", an earlier run with {differences or 'other weights'}"
    click.echo(escape_unprintable(title))
    click.echo(f"{state.done:8} done\n{len(state.under_way):8} in progress")
    for video in state.under_way[:MAX_LISTED_VIDEOS]:
        click.echo(f"{'':10}{video}")
    if len(state.under_way) > MAX_LISTED_VIDEOS:
        click.echo(f"{'':10}and {len(state.under_way) - MAX_LISTED_VIDEOS} more; --json lists all")
    if state.is_total_known:
        click.echo(f"{state.left:8} left")
    else:
        left = f"{state.left}+" if state.left else "?"
        click.echo(f"{left:>8} left: the total is unknown until a run has read its whole list and archives")
    for label, reasons in (("failed", state.failed), ("conflicting", state.conflicting)):
        click.echo(f"{reasons.total():8} {label}")
        for reason, count in reasons.most_common():
            click.echo(f"{'':10}{count:8} {escape_unprintable(render(reason, EXTRACT))}")
    if any(render(reason) != render(reason, EXTRACT) for reason in (*state.failed, *state.conflicting)):
        click.echo(f"{'':10}These are the messages of `video-features extract`, and name its options.")
    if state.not_applicable:
        click.echo(f"{state.not_applicable:8} {NOT_APPLICABLE}")
    for note in (*state.notes, *(f"damaged: {problem}" for problem in state.damaged)):
        click.secho(f"  {escape_unprintable(render(note))}", fg="red")
    if state.damaged and not is_verified:
        click.echo("  To recompute damaged outputs, rerun the command that wrote them.")
    elif state.damaged:
        click.echo("  To recompute damaged outputs, rerun `extract --verify` or `convert --verify`.")
