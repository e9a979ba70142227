"""`video-features config`, and the handling of `--config FILE` and `--recipe NAME` in `video-features extract`."""

from __future__ import annotations

import os
import re
from collections.abc import Sequence
from contextlib import suppress
from typing import Any

import click

from ..errors import OutputError, SettingsError, VideoFeaturesError
from ..models import lookup, registry
from ..runner.request import check_setting_name
from ..settings.config_files import FEATURE_KEY, normalize_setting_name, read_config, render_config_template
from ..settings.parsing import get_setting_names
from ..settings.recipes import find_recipe
from ..storage.locations import parse_location
from ..storage.write_guard import WriteGuard
from .parsed_config import PATH_KEYS, VIDEO_LIST_KEY, ParsedConfig, list_feature_names, parse_config

CONFIG_OPTION = "--config"
RECIPE_OPTION = "--recipe"
# The Python API, in contrast, writes no files and starts no processes unless asked to.
CLI_DEFAULTS = {"output_path": "output", "isolate": True}


def load_config_file(file: str, features: Sequence[str] = ()) -> ParsedConfig:
    """Read a config file and check its setting names. `features` defaults to those that the file names."""
    where = f"{CONFIG_OPTION} {file}"
    values = read_config_values(file, where, features)
    try:
        parsed = parse_config(values, features)
    except SettingsError as error:
        raise SettingsError(f"{where}: {error}") from error
    known = {}
    for name, (feature, _) in lookup.select_all(features or parsed.features).items():
        known[name] = get_setting_names(registry.family(feature).Settings)
        if any(key.startswith(f"{feature}.") for key in parsed.settings):
            known[feature] = known[name]
    for name in parsed.settings:
        check_setting_name(name, known, where, also=(*PATH_KEYS, VIDEO_LIST_KEY, "video_root", FEATURE_KEY))
    return parsed


def read_config_values(file: str, where: str, features: Sequence[str] = ()) -> dict[str, Any]:
    """Read a YAML file, accepting hyphens in setting names."""
    values = read_config(file, where)
    names = [*registry.names(), *features]
    with suppress(SettingsError):  # `parse_config` reports it
        names += list_feature_names(values)
    return {normalize_setting_name(key, names): value for key, value in values.items()}


def prepend_features(args: Sequence[str]) -> list[str]:
    """If the arguments of `extract` lack FEATURE, insert the features of `--recipe NAME` or `--config FILE`."""
    if args and args[-1] in (CONFIG_OPTION, RECIPE_OPTION):
        raise click.UsageError(f"Option '{args[-1]}' requires an argument.")
    recipe, file = _last_option_value(args, RECIPE_OPTION), _last_option_value(args, CONFIG_OPTION)
    if (recipe is None and file is None) or (args and _looks_like_features(args[0])):
        return list(args)
    try:
        if recipe is not None:
            return [",".join(find_recipe(recipe).features), *args]
        parsed = load_config_file(file or "")
        features = parsed.features
        if not features and (named := parsed.settings.get("recipe")) is not None:
            features = list(find_recipe(named).features)
    except SettingsError as error:
        raise click.UsageError(str(error)) from None
    if not features:
        raise click.UsageError(
            f"{CONFIG_OPTION} {file}: names no feature; add `feature: NAME` to it, or run `extract FEATURE …`"
        )
    return [",".join(features), *args]


def _last_option_value(args: Sequence[str], option: str) -> str | None:
    value = None
    for index, word in enumerate(args):
        if word == "--":
            break
        if word == option and index + 1 < len(args):
            value = args[index + 1]
        elif word.startswith(f"{option}="):
            value = word.partition("=")[2]
    return value


def _looks_like_features(word: str) -> bool:
    """Return whether an argument is a list of features, possibly misspelled, rather than a path or an option."""
    if all(name in registry.names() for name in registry.split(word)):
        return True
    if lookup.is_input_path(word) or word.startswith("-"):
        return False
    with suppress(VideoFeaturesError):
        return bool(lookup.select_all(word))
    return bool(re.fullmatch(r"\w[\w,-]*", word))


@click.command(short_help="Write a config file template.")
@click.argument("features", metavar="FEATURE[,FEATURE…]")
@click.option("-o", "--output", metavar="FILE", help="File to write.  [default: standard output]")
def config(features: str, output: str | None) -> None:
    """Write a YAML config template for FEATURE, with every setting, its default and its help text commented out.

    \b
      video-features config r21d -o run.yaml
      video-features extract --config run.yaml *.mp4

    Command-line options take precedence over the file.
    """
    selections = lookup.select_all(features)
    all_features = [selection.feature for selection in selections.values()]
    sections = {name if all_features.count(one.feature) > 1 else one.feature: one for name, one in selections.items()}
    classes = {name: registry.family(selection.feature).Settings for name, selection in sections.items()}
    text = render_config_template(classes, CLI_DEFAULTS, lookup.resolve_settings(sections, {}))
    if output is None:
        click.echo(text, nl=False)
        return
    if os.path.lexists(parse_location(output)):  # probably edited by hand
        raise OutputError(f"{output}: already exists; remove it, or give another --output")
    WriteGuard().write_bytes(output, text.encode())
    click.echo(f"{output}: edit it, then run: video-features extract {CONFIG_OPTION} {output} PATH…", err=True)
