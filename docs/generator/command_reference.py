"""Generates the reference of all commands and options from their `--help`, with one option per line."""

import inspect
import re
import textwrap
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Any, NamedTuple

import click
from family_info import format_table

from video_features.cli.main import PROGRAM, cli
from video_features.cli.runs.extract import extract
from video_features.cli.runs.option_groups import GROUPS
from video_features.models import registry

UNIVERSAL_OPTIONS = ("-h", "--help", "-h, --help", "-v, --verbose")  # cli.md describes them once
TABLE_OPTIONS = ("column-map", "precut")  # several commands have them, and the page of `extract` describes them
# Their pages link to a guide, which shows the examples of their help with the output.
COMMANDS_WITH_GUIDES = ("classify", "compare", "cut", "duplicates", "search", "table")
DEFAULT = re.compile(r"\s*\[default: (.*?)\](?:\s+\[[^]]*\])?$")  # click may append the range of a number


class Option(NamedTuple):
    group: str
    usage: str  # `-o, --output DIR`
    help: str

    @property
    def flag(self) -> str:
        """The long name without its dashes, such as `output`."""
        return self.usage.partition("--")[2].split()[0]


# The versions of one flag. Each maps the features that have this version to their default.
Variants = dict[Option, dict[str, str]]


class OptionCollector(click.HelpFormatter):
    """Collects the options that a command lists in its help, each with its default or ""."""

    def __init__(self) -> None:
        super().__init__()
        self.defaults: dict[Option, str] = {}
        self._group = ""

    def write_heading(self, heading: str) -> None:
        self._group = heading

    def write_dl(self, rows: Iterable[tuple[str, str]], *arguments: Any, **options: Any) -> None:
        for usage, text in rows:
            if usage.startswith("-") and usage not in UNIVERSAL_OPTIONS:
                default = DEFAULT.search(text)
                self.defaults[Option(self._group, usage, DEFAULT.sub("", text))] = default[1] if default else ""


def render_commands() -> str:
    """Return the table of the commands, with links to their pages."""
    rows = [[f"[`{name}`](cli/{name}.md)", command.get_short_help_str(100)] for name, command in cli.commands.items()]
    return format_table(["command", "purpose"], rows)


def render_command(name: str) -> str:
    """Return the usage and the options of one command, and of its subcommands."""
    root = click.Context(cli, info_name=PROGRAM, **cli.context_settings)
    return "\n\n".join(_iter_blocks(click.Context(cli.commands[name], root, info_name=name)))


def _iter_blocks(context: click.Context) -> Iterator[str]:
    command = context.command
    if command is extract or not isinstance(command, click.Group):  # a group's commands have their own usage
        yield _format_verbatim(" ".join([context.command_path, *command.collect_usage_pieces(context)]))
    for paragraph in inspect.cleandoc(command.help or "").split("\n\n"):
        is_example = paragraph.startswith("\b") and f"{context.command_path} " in paragraph
        if not (is_example and command.name in COMMANDS_WITH_GUIDES):
            yield _format_paragraph(paragraph)
    if command is extract:
        yield from _iter_extract_blocks()
        return
    defaults = _collect_options(context)
    if defaults:
        yield "\n".join(_format_option(option, default) for option, default in defaults.items())
    if isinstance(command, click.Group):
        for name, subcommand in command.commands.items():
            if not subcommand.hidden:
                yield f"## {context.info_name} {name}"
                yield from _iter_blocks(click.Context(subcommand, context, info_name=name))


def _format_option(option: Option, default: str) -> str:
    if option.flag in TABLE_OPTIONS:
        return f"- `{option.usage}`: As for [`extract`](extract.md#input)."
    return f"- `{option.usage}`: {_describe(option, default)}"


def _iter_extract_blocks() -> Iterator[str]:
    """Yield the options of all features by group, with one entry for each flag."""
    features = registry.installed()
    yield f"[Features](../features/index.md): {', '.join(features)}."
    variants_by_flag: dict[tuple[str, str], Variants] = defaultdict(dict)
    for feature in features:
        for option, default in collect_feature_options(feature).items():
            variants = variants_by_flag[option.group, option.flag]
            variants.setdefault(option, {})[feature] = default
    for group in GROUPS:
        flags = sorted(flag for flag_group, flag in variants_by_flag if flag_group == group)
        yield f"## {group}"
        yield "\n".join(_format_flag(variants_by_flag[group, flag], features) for flag in flags)


def _format_flag(variants: Variants, all_features: Sequence[str]) -> str:
    """Return a flag's entry. If its help differs between features, each version is an item of a nested list."""
    options = sorted(variants, key=lambda option: -len(variants[option]))
    usual = options[0]
    texts = {option: _describe(option, _describe_defaults(variants[option])) for option in options}
    if len(options) == 1:
        scope = _describe_scope(list(variants[usual]), all_features)
        return f"- `{usual.usage}`: {texts[usual]} {scope}".rstrip()
    if len(variants[usual]) > len(all_features) / 2:  # name the few exceptions instead of most features
        offered = [feature for features in variants.values() for feature in features]
        scope = _describe_scope(offered, all_features)
        lines = [f"- `{usual.usage}`: {texts[usual]} {scope}".rstrip()]
        options.remove(usual)
    else:
        lines = [f"- `{usual.usage}`, by feature:"]
    for option in options:
        own_usage = "" if option.usage == usual.usage else f" (`{option.usage}`)"
        lines.append(f"    - *{', '.join(variants[option])}*{own_usage}: {texts[option]}")
    return "\n".join(lines)


def collect_feature_options(feature: str) -> dict[Option, str]:
    """Return the options in the help of `extract FEATURE`, each with its default or ""."""
    parent = click.Context(extract, click.Context(cli, info_name=PROGRAM, **cli.context_settings), info_name="extract")
    _, command, _ = extract.resolve_command(parent, [feature])
    return _collect_options(click.Context(command, parent))


def _collect_options(context: click.Context) -> dict[Option, str]:
    collector = OptionCollector()
    context.command.format_options(context, collector)
    return collector.defaults


def _describe_scope(features: Sequence[str], all_features: Sequence[str]) -> str:
    others = [feature for feature in all_features if feature not in features]
    if not others:
        return ""
    return f"*Not for {', '.join(others)}.*" if len(others) < len(features) else f"*For {', '.join(features)}.*"


def _describe_defaults(by_feature: Mapping[str, str]) -> str:
    """Return the most common default, followed by the exceptions: `16 (for i3d, s3d: 64)`."""
    features_by_default = defaultdict(list)
    for feature, default in by_feature.items():
        features_by_default[default].append(feature)
    usual, *others = sorted(features_by_default, key=lambda default: -len(features_by_default[default]))
    if not others:
        return usual
    exceptions = [f"for {', '.join(features_by_default[default])}: {default or 'unset'}" for default in others]
    return f"{usual or 'unset'} ({'; '.join(exceptions)})"


def _describe(option: Option, default: str) -> str:
    return _to_markdown(f"{option.help} Default: {default.removesuffix('.')}." if default else option.help)


def _format_paragraph(text: str) -> str:
    if text.startswith("\b"):  # click's marker for lines that are not rewrapped
        return _format_verbatim(textwrap.dedent(text.removeprefix("\b\n")))
    return _to_markdown(text)


def _format_verbatim(text: str) -> str:
    return f"```text\n{text}\n```"


def _to_markdown(text: str) -> str:
    """Join the lines, and escape the asterisks outside code spans."""
    parts = " ".join(text.split()).split("`")
    parts[::2] = [part.replace("*", r"\*") for part in parts[::2]]
    return "`".join(parts)
