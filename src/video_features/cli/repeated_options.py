"""Warns if an option that takes one value is given several. The last value is used."""

import copy
import json
import logging
import re
from collections.abc import Sequence

import click

from ..messages import Hint, Message, Setting

log = logging.getLogger(__name__)

COMMA_SEPARATED = ("layers", "modules", "devices", "column_map")
BRACKETED = ("pred_texts", "video_paths", "paths", "file_with_video_paths")
ADVICE = {
    "against": "run the command once for each folder",
    "config": "merge the files into one",
    "streams": "omit it to compute both streams",
}


def warn_about_repeated_options(command: click.Command, args: Sequence[str], parent: click.Context) -> None:
    """Apply `warn_if_repeated` to each option in the arguments of a command, or of the subcommand that they name."""
    if isinstance(command, click.Group):
        if args and args[0] in command.commands:
            warn_about_repeated_options(command.commands[args[0]], args[1:], parent)
        return
    # click keeps only the last value, so parse the arguments with copies of the options that keep all values.
    collectors = [copy.copy(param) for param in command.params if isinstance(param, click.Option)]
    single_valued = [option for option in collectors if not option.multiple]
    for option in single_valued:
        option.multiple = True
    collector = click.Command(command.name, params=list(collectors), add_help_option=False)
    context = click.Context(collector, parent, resilient_parsing=True)  # the command itself reports usage errors
    values, _, _ = collector.make_parser(context).parse_args(list(args))
    given = {option.name: values[option.name] for option in single_valued if option.name in values}
    for name in list(given):
        specific = f"{command.name}.{name}"  # if `clip` is the only feature, `--clip.fps` leaves `--fps` no effect
        if specific in given:
            given[specific] = given.pop(name) + given[specific]
    for name, option_values in given.items():
        warn_if_repeated(str(name), option_values)


def warn_if_repeated(name: str, values: Sequence[str | bool]) -> None:
    """Warn if the values that a command line gives for one setting differ, and show how to combine them."""
    if len(set(map(_normalize, values))) > 1:
        hints = _suggest_combining(name, list(dict.fromkeys(map(str, values))))
        last = values[-1]
        used = Setting(name, int(last) if re.fullmatch(r"[1-9]\d*", str(last)) else last)  # a number needs no quotes
        log.warning(Message("{} is given more than once; {} is used", Setting(name), used, hints=hints))


def _normalize(value: str | bool) -> object:
    """Return the same result for `1` and `1.0`."""
    return float(value) if str(value).replace(".", "", 1).isdecimal() else value


def _suggest_combining(name: str, values: Sequence[str]) -> list[str | Hint]:
    setting = name.rpartition(".")[2]  # without a prefix such as `clip.`
    if setting == "where":
        combined = " AND ".join(f"({value})" for value in values)
    elif setting in COMMA_SEPARATED and "all" not in values:
        combined = ",".join(value.strip("[]") for value in values)
    elif setting in BRACKETED:
        # A value without brackets is a single item, which may contain commas.
        items = [value[1:-1] if value.startswith("[") else json.dumps(value, ensure_ascii=False) for value in values]
        combined = f"[{', '.join(items)}]"
    else:
        return [ADVICE[setting]] if setting in ADVICE else []
    return [Hint("to use all of them, give {}", Setting(name, combined))]
