"""Shows each way to continue after a refusal as a complete command: the user's own, with a few arguments changed."""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager

import click

from ..._utils.hints import CommandOptions, KeyValueArguments, get_running_command
from ..._utils.option_names import ALL_ALIASES
from ...errors import FolderConflictError, OutputError
from ...messages import Message, Way, join_messages, shell_quote, to_message

PROGRAM = "video-features"
END_OF_OPTIONS = "--"


@contextmanager
def showing_next_commands() -> Iterator[None]:
    """Replace the hints of a FolderConflictError with a list of commands."""
    try:
        yield
    except FolderConflictError as error:
        message = to_message(error)
        _, *notes = message.hints
        lines = [message.cause, *(join_messages(", or ", group) for group in notes), "To continue:"]
        for way in error.ways:
            command = _build_command(way)
            lines.append(
                Message("  - {}", way.hint) if command is None else Message("  - {}:\n      {}", way.hint, command)
            )
        raise OutputError(join_messages("\n", lines)) from error


def _build_command(way: Way) -> str | None:
    interface = get_running_command()
    if not way.to_set and not way.to_remove:
        return None
    names = {_normalize(setting.name) for setting in (*way.to_set, *way.to_remove)}
    if isinstance(interface, KeyValueArguments) and not way.inputs:
        kept = [word for word in interface.words if _normalize(word.partition("=")[0]) not in names]
        return " ".join([shell_quote(PROGRAM, *kept), *map(interface.spell, way.to_set)])
    if not isinstance(interface, CommandOptions):
        return None
    words = list(interface.words)
    end = words.index(END_OF_OPTIONS) if END_OF_OPTIONS in words else len(words)
    parts = [shell_quote(PROGRAM, *_drop_options(words[:end], names)), *map(interface.spell, way.to_set)]
    return " ".join(filter(None, [*parts, shell_quote(*words[end:], *way.inputs)]))


def _drop_options(words: Sequence[str], names: set[str]) -> list[str]:
    """Return the words without the options for these settings, and without their values."""
    options = _list_options()
    kept = []
    remaining = iter(words)
    for word in remaining:
        flag, has_value, _ = word.partition("=")
        option = options.get(flag)
        if option is None:
            kept.append(word)
            continue
        takes_next_word = not has_value and not option.is_flag
        given = [word, next(remaining)] if takes_next_word else [word]
        if names.isdisjoint(_normalize(spelling.lstrip("-")) for spelling in option.opts):
            kept += given
    return kept


def _list_options() -> dict[str, click.Option]:
    """Return the options of the running command and of its parents, by each of their spellings."""
    options: dict[str, click.Option] = {}
    context = click.get_current_context(silent=True)
    while context is not None:
        for param in context.command.params:
            if isinstance(param, click.Option):
                options = dict.fromkeys([*param.opts, *param.secondary_opts], param) | options
        context = context.parent
    return options


def _normalize(name: str) -> str:
    """Return the same name for `clip.fps`, `clip.extraction-fps` and `clip.extraction_fps`."""
    prefix, dot, setting = name.replace("-", "_").rpartition(".")
    return prefix + dot + ALL_ALIASES.get(setting, setting)
