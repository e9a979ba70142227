"""`video-features status`."""

import sys
from functools import partial

import click

from ..._utils.hints import EXTRACT, running_command
from ..._utils.strict_json import dump_json
from ..completion import folder_argument
from ..error_handling import EXIT_FAILED, EXIT_OK


@click.command(short_help="Show the progress of the runs in an output folder.")
@folder_argument
@click.option("--json", "as_json", is_flag=True, help="Print JSON on standard output.")
@click.option("--verify", is_flag=True, help="Read all outputs in full. Exit with status 1 if any is damaged.")
def status(folder: str, as_json: bool, verify: bool) -> None:
    """Count the videos in FOLDER that are done, in progress, left, failed or conflicting.

    Failed and conflicting videos, and finished videos that lost frames or audio, are named: the first few, or all with
    --json. An output is conflicting if it does not match the latest run's settings, the current weights or the current
    video file.
    """
    from ...runner.status import format_statuses
    from ...runner.status import status as read_status

    states = read_status(folder, verify=verify)
    if as_json:
        with running_command(EXTRACT):  # the hints in failure messages refer to options of `extract`
            click.echo(dump_json([state.as_json() for state in states], indent=2))
    elif states:
        click.echo(format_statuses(states, is_verified=verify, style_note=partial(click.style, fg="red")))
    sys.exit(EXIT_FAILED if verify and any(state.damaged for state in states) else EXIT_OK)
