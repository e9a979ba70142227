"""The `video-features` entry point and its smaller subcommands.

Commands import heavy modules lazily, so that `--help` is fast.
"""

import sys
from pathlib import Path

import click

from .. import __version__
from .._utils.signals import exit_on_interrupt
from .._utils.text_tables import format_full_table
from ..analysis.unused_options import warn_about_unused
from ..errors import SettingsError
from ..messages import Message, Setting
from ..settings.parsing import check_not_empty
from ..settings.recipes import describe_recipe, find_recipe, list_recipes
from ..storage.paths.locations import parse_location
from . import completion, reference
from .analysis.classify import classify
from .analysis.compare import compare
from .analysis.cut import cut
from .analysis.duplicates import duplicates
from .analysis.embed_text import embed_text
from .analysis.search import search
from .analysis.table import table
from .doctor import doctor
from .error_handling import RootGroup, add_verbose_option
from .resources.cache import cache
from .resources.models import models
from .resources.weights import weights
from .runs.config import config
from .runs.export import convert, push
from .runs.extract import CONTEXT_SETTINGS, extract
from .runs.option_groups import column_map_option
from .runs.status import status

PROGRAM = "video-features"
# {heading in the help: its commands}
COMMAND_GROUPS = {
    "Extract features": ("extract", "status", "models", "recipes", "config"),
    "Search and browse": ("search", "view", "embed-text"),
    "Curate and evaluate": ("table", "duplicates", "classify", "compare"),
    "Export": ("cut", "convert", "push"),
    "Set up and check": ("demo", "doctor", "weights", "cache"),
}


class _Program(RootGroup):
    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        """Also accept the `key=value` syntax of `main.py`, since an installed package does not include that script."""
        if reference.is_reference_syntax(args) and not ctx.resilient_parsing:
            sys.exit(reference.main(args))
        return super().parse_args(ctx, args)

    def format_options(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        """List the commands by task, and then the options."""
        name_width = max(map(len, self.commands))  # aligns the descriptions of all groups
        for heading, names in COMMAND_GROUPS.items():
            rows = [(name.ljust(name_width), self.commands[name].get_short_help_str(formatter.width)) for name in names]
            with formatter.section(heading):
                formatter.write_dl(rows)
        click.Command.format_options(self, ctx, formatter)


@click.group(cls=_Program, context_settings=CONTEXT_SETTINGS)
@click.version_option(__version__, prog_name=PROGRAM)
def cli() -> None:
    """Extract timestamped embeddings and optical flow from video and audio with pretrained models.

    \b
    First steps:
      video-features demo                          try it on sample videos
      video-features extract resnet video.mp4      embed every frame
      video-features extract clip *.mp4 --fps 1    embed one frame per second
      video-features search output "a dog jumps"   find moments by text
      video-features view output                   browse the results

    Exit status: 0 for success, 1 if a video failed, 2 for a usage error, 130 if interrupted.
    """


COMMANDS = (
    extract,
    models,
    search,
    embed_text,
    table,
    classify,
    cut,
    compare,
    duplicates,
    convert,
    push,
    status,
    weights,
    cache,
    doctor,
    config,
)
for command in COMMANDS:
    cli.add_command(command)


@cli.command(short_help="Browse and search extracted features in a web browser.")
@completion.folder_argument
@click.option("--open", "open_browser", is_flag=True, help="Open the viewer in the browser.")
@click.option(
    "--port", type=click.IntRange(1, 65535), help="Port to listen on.  [default: 8642, or the next free port]"
)
@click.option(
    "--host",
    default="127.0.0.1",
    show_default=True,
    help="Address to listen on. Every client needs the access token in the printed URL.",
)
@click.option(
    "--segments",
    metavar="FILE",
    multiple=True,
    help="Show a table of labels or predictions on the start page and the timeline. Can be repeated.",
)
@column_map_option
@click.option(
    "--feature", metavar="NAME|FILE", help="The feature to search first, or your model's Python file, to embed queries."
)
@click.option(
    "-o",
    "--output",
    metavar="DIR",
    shell_complete=completion.complete_folder,
    help="Export one video as a static web page in this folder, instead of starting a server.",
)
@click.option("--video", metavar="NAME", help="With --output: the video to export, if there are several.")
def view(
    folder: str,
    open_browser: bool,
    port: int | None,
    host: str,
    segments: tuple[str, ...],
    column_map: str | None,
    feature: str | None,
    output: str | None,
    video: str | None,
) -> None:
    """Start a viewer for FOLDER: play videos next to their features, and search them.

    The viewer runs locally and uploads nothing. It requires the view extra. Without it, the command prints how to
    install it.
    """
    check_not_empty("folder", folder)
    if output is not None:
        from ..viewer.static_export import export_viewer

        check_not_empty(Setting("output"), output)
        if feature is not None:
            raise SettingsError(Message("{feature} does not apply to {output}, because an exported page has no search"))
        warn_about_unused(Message("with {output}, which starts no server"), port=port, open=open_browser or None)
        target = parse_location(output)
        if not isinstance(target, Path):
            raise SettingsError(Message("{output}: expected a local folder; upload the page afterward", output=target))
        page = export_viewer(folder, target, video, segments=segments, column_map=column_map)
        click.echo(f"{page}: open this file in a browser")
        return
    from ..viewer.serve import serve

    warn_about_unused(Message("without {output}"), video=video)

    serve(
        folder,
        host=host,
        port=port,
        announce=lambda url: click.echo(f"{url}\nPress Ctrl-C to stop."),
        launch=click.launch if open_browser else None,
        segments=segments,
        column_map=column_map,
        feature=feature,
    )


@cli.command(short_help="List the benchmark recipes, or describe one.")
@click.argument("name", required=False, metavar="[NAME|FILE]", shell_complete=completion.complete_recipe)
def recipes(name: str | None) -> None:
    """List the recipes for `extract --recipe NAME`. A recipe applies a benchmark's extraction settings and file layout.

    With NAME, print the recipe as YAML: its settings, output files, source and known differences from the published
    features. Save that as the start of your own recipe.
    """
    if name is not None:
        click.echo(describe_recipe(name))
        return
    first, *others = ([recipe, find_recipe(recipe).about] for recipe in list_recipes())
    click.echo(format_full_table(first, others))
    click.echo("\nDescribe one:  video-features recipes NAME")
    click.echo("Use one:       video-features extract --recipe NAME PATH…")


@cli.command(short_help="Find moments in three sample videos by their description.")
@click.option(
    "-o",
    "--output",
    default="output/demo",
    metavar="DIR",
    shell_complete=completion.complete_folder,
    help="Output folder.  [default: output/demo]",
)
def demo(output: str) -> None:
    """Embed three sample videos with CLIP, and find moments in them by their description.

    Writes the embeddings and DIR/demo.png, which shows the frames, the scores over time and the best hits. The first
    run downloads CLIP's weights (605 MB). If the weights are unavailable, the demo uses resnet18.a1_in1k and searches
    by example frames instead of text.

    The demo extra includes the sample videos. Without the extra, the demo downloads the videos (2 MB) with pip or uv,
    and draws the figure only if matplotlib is installed.
    """
    check_not_empty("--output", output)
    from .demo import run_demo

    sys.exit(run_demo(Path(output)))


add_verbose_option(cli)


def main() -> None:
    exit_on_interrupt()
    cli.main(prog_name=PROGRAM)
