"""Groups the options in the help of `video-features extract FEATURE`: `-h` shows only the common options."""

import os
import re
from functools import cache
from typing import Any

import click
from click.core import ParameterSource

from ...settings.column_map import COLUMN_MAP_HELP
from ...settings.model_kwargs import ENTRY_START
from ...settings.shared import Group, list_settings
from ..repeated_options import warn_about_repeated_options

COMMON_GROUP = "Common options"
MODEL_GROUP = "Model"  # this group also gets all settings that `GROUPS` does not list
# {title: its options, in the order shown}. A `Group` stands for all of its settings that are not listed earlier.
GROUPS: dict[str, list[str | Group]] = {
    COMMON_GROUP: [
        "model_name finetuned_on server prompt questions language extraction_fps sampling stack_size segments per",
        "modules normalize output_path on_extraction device file_with_video_paths recursive overwrite dry_run",
    ],
    MODEL_GROUP: [Group.WEIGHTS, Group.LAYERS, "show_pred pred_texts"],
    "Sampling and preprocessing": [
        Group.RATE,
        Group.FRAMES,
        Group.SKIPPING,
        Group.STEPS,
        Group.CLIPS,
        "hop_seconds",
        Group.SEGMENTS,
        Group.REGION,
        Group.SIZE,
        Group.PIXELS,
        "max_side side_size resize_to_smaller_edge preprocessing",
    ],
    "Input": ["pattern video_root column_map precut source_fps config recipe"],
    "Output": [
        Group.STORAGE,
        "flow_dtype preview layout input_root prune assume_unchanged verify quiet verbose log_json profile",
    ],
    "Devices and speed": ["devices workers fast", Group.SPEED, "batch_across_videos memory_limit"],
    "Large runs and clusters": [
        "retry_failed shard isolate time_limit_seconds stall_limit_seconds claim_seconds",
        "engine address cpus_per_worker gpus_per_worker",
    ],
    "Unusual files": [Group.RENDERING, Group.DECODING],
}
SHORT_HELP_KEY = f"{__name__}.is_short"  # in `Context.meta`
SHORT_HELP_USAGE_COLUMNS = 16  # a longer usage gets a line of its own
SENTENCE_END = re.compile(r"(?<=\.) +")
PRECUT_HELP = (
    "Whether the videos listed in a table are already trimmed to the table's time ranges. If so, each file is used in "
    "full.  [default: detected by comparing the files' durations with their time ranges]"
)
column_map_option = click.option("--column-map", metavar="KEY=COLUMN,…", help=COLUMN_MAP_HELP)


def drop_defaults(options: dict[str, Any], *names: str) -> dict[str, Any]:
    """Omit the named options unless the user gave them, so that a function can warn if they have no effect."""
    get_source = click.get_current_context().get_parameter_source
    omitted = [name for name in names if get_source(name) == ParameterSource.DEFAULT]
    return {name: value for name, value in options.items() if name not in omitted}


class KeyValueOption(click.Option):
    """An option of a `KeyValueCommand` that may be repeated. Its value is all of its words, joined by spaces."""

    def __init__(self, *args: Any, **kwargs: Any) -> None:
        kwargs["multiple"] = True
        super().__init__(*args, **kwargs)
        self.callback = lambda context, option, words: " ".join(words) if words else None


class NamedPartsOption(click.Option):
    """An option such as `--questions.NAME`. A `GroupedCommand` adds an option for each name in its arguments."""

    def create_named_options(self, args: list[str]) -> list[click.Option]:
        start = f"--{self.name}."
        spellings = [word.partition("=")[0].replace("_", "-") for word in args if word.startswith(start)]
        options = []
        for spelling in dict.fromkeys(spellings):
            option = click.Option([spelling, "value"], hidden=True)
            option.name = spelling.removeprefix("--").replace("-", "_")  # as in a config file, whose value it overrides
            options.append(option)
        return options


class KeyValueCommand(click.Command):
    """A command in which a `KeyValueOption` takes all following NAME=VALUE words: `--model-kwargs a=1 b=2`."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        names = {
            name.replace("_", "-") for param in self.params if isinstance(param, KeyValueOption) for name in param.opts
        }
        repeated: list[str] = []  # with the option in front of each of its words
        option = None
        for word in args:
            name = word.partition("=")[0]
            if name.replace("_", "-") in names:
                option = name
            elif not ENTRY_START.match(word) or os.path.lexists(word):  # `year=2024/a.mp4` may be an input
                option = None
            elif option is not None and repeated[-1] != option:
                repeated.append(option)
            repeated.append(word)
        return super().parse_args(ctx, repeated)


class GroupedCommand(KeyValueCommand):
    """A command whose help lists the options under the titles of `GROUPS`."""

    def __init__(self, *args: Any, **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        self.add_help_option = False
        for flag, help in (("-h", "Show the common options."), ("--help", "Show all options, in full.")):
            self.params.append(
                click.Option([flag], is_flag=True, is_eager=True, expose_value=False, callback=_show_help, help=help)
            )

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        for option in [param for param in self.params if isinstance(param, NamedPartsOption)]:
            self.params += option.create_named_options(args)
        if not ctx.resilient_parsing:  # `RootGroup` cannot check a command that is built on demand
            warn_about_repeated_options(self, args, ctx)
        return super().parse_args(ctx, args)

    def format_options(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        groups: dict[str, list[tuple[str, str]]] = {title: [] for title in GROUPS}
        for option in sorted(self.get_params(ctx), key=_position):
            record = option.get_help_record(ctx) if isinstance(option, click.Option) else None
            if record:
                title, _ = _position(option)
                groups[title].append(record)
        if ctx.meta.get(SHORT_HELP_KEY):
            with formatter.section(COMMON_GROUP):
                summaries = [(usage, _summarize_help(text)) for usage, text in groups[COMMON_GROUP]]
                formatter.write_dl(summaries, col_max=SHORT_HELP_USAGE_COLUMNS)
            return
        for title, records in groups.items():
            if records:
                with formatter.section(title):
                    formatter.write_dl(records)


def _summarize_help(text: str) -> str:
    """Return the first sentence of an option's help, and its default."""
    description, bracket, default = text.partition("  [")
    first_sentence = SENTENCE_END.split(description)[0]
    return first_sentence + bracket + default


def _show_help(context: click.Context, option: click.Parameter, is_given: bool) -> None:
    if is_given and not context.resilient_parsing:
        context.meta[SHORT_HELP_KEY] = "-h" in option.opts
        click.echo(context.get_help(), color=context.color)
        context.exit()


def _position(option: click.Parameter) -> tuple[str, int]:
    """Return the title of an option's group, and its rank there. Unlisted options come last."""
    positions = _list_positions()
    if option.callback is _show_help:
        return COMMON_GROUP, len(positions)
    prefix, _, setting = (option.name or "").rpartition(".")  # remove the NAME prefix of `--NAME.SETTING`
    if prefix == "weights":  # one of its parts, such as `--weights.rgb`
        setting = prefix
    return positions.get(setting, (MODEL_GROUP, len(positions)))


@cache
def _list_positions() -> dict[str, tuple[str, int]]:
    positions: dict[str, tuple[str, int]] = {}
    for title, entries in GROUPS.items():
        for entry in entries:
            names = list_settings(entry) if isinstance(entry, Group) else entry.split()
            for name in names:
                positions.setdefault(name, (title, len(positions)))
    return positions
