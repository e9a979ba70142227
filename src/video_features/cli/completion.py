"""Shell completion, and the options and arguments that several commands share. Must not import heavy libraries."""

import dataclasses
import sys
from collections.abc import Callable, Iterable
from contextlib import suppress
from typing import Any

import click
from click import Context, Parameter
from click.shell_completion import CompletionItem

from ..errors import VideoFeaturesError
from ..model_info.model_catalog import WELL_KNOWN
from ..models import lookup, registry
from ..outputs.formats import list_format_names, list_short_format_names
from ..runtimes.devices import may_have_gpu
from ..settings.parsing import is_model_field
from ..settings.recipes import list_recipes
from ..storage.caches.disk_cache import CacheMissError, cached_only

Items = list[CompletionItem]
Completer = Callable[[Context, Parameter, str], Items]


def complete_file(ctx: Context, param: Parameter, incomplete: str) -> Items:
    return [CompletionItem(incomplete, type="file")]


def complete_folder(ctx: Context, param: Parameter, incomplete: str) -> Items:
    return [CompletionItem(incomplete, type="dir")]


def complete_feature(ctx: Context, param: Parameter, incomplete: str) -> Items:
    names = [name for name in lookup.list_names() if name.startswith(incomplete)]
    return [CompletionItem(name, help=_describe_feature(name)) for name in names]


def complete_feature_list(incomplete: str) -> Items:
    """Complete the last item of a comma-separated list of features."""
    before, comma, last = incomplete.rpartition(",")
    taken = registry.split(before)
    names = [name for name in lookup.list_names() if name.startswith(last) and name not in taken]
    return [CompletionItem(f"{before}{comma}{name}", help=_describe_feature(name)) for name in names]


def _complete_model(ctx: Context, param: Parameter, incomplete: str) -> Items:
    """Complete a model name of the command's FEATURE argument."""
    # While an option's value is missing, click leaves the arguments in `ctx.args`.
    words = [ctx.params.get("feature"), *ctx.args]
    features = [word for word in words if word in registry.names()]
    return _matching_items(_list_cached_models(features[:1]), incomplete)


def get_setting_completer(field: dataclasses.Field[Any], choices: list[str], features: list[str]) -> Completer | None:
    """Return the shell completion function for a setting, or None if there are no values to suggest.

    `features` are the features that have the setting. The list is empty for a setting of the run, such as `device`.
    """
    metavar: str = field.metadata["metavar"]
    if metavar == "FILE":
        return complete_file
    if metavar == "DIR":
        return complete_folder
    if is_model_field(field):
        return _complete_from(lambda: _list_cached_models(features))
    if field.name == "on_extraction":
        return _complete_format
    if field.name == "recipe":
        return complete_recipe
    if field.name == "device":
        return _complete_from(_list_devices)
    if "|" in metavar and metavar.islower():  # a plug-in's `str` setting that lists its choices in the metavar
        choices = metavar.split("|")
    return _complete_from(lambda: choices) if choices else None


def _describe_feature(name: str) -> str:
    return registry.summary(name) if name in registry.names() else WELL_KNOWN[name].model


def _complete_format(ctx: Context, param: Parameter, incomplete: str) -> Items:
    return _matching_items(list_short_format_names(), incomplete) or _matching_items(list_format_names(), incomplete)


def _complete_from(values: Callable[[], Iterable[str]]) -> Completer:
    return lambda ctx, param, incomplete: _matching_items(values(), incomplete)


def _matching_items(values: Iterable[str], incomplete: str) -> Items:
    return [CompletionItem(value) for value in values if value.startswith(incomplete)]


def _list_cached_models(features: Iterable[str]) -> list[str]:
    """Return the features' model names, skipping lists that are not cached and would need a library import."""
    models: list[str] = []
    for feature in features:
        with suppress(VideoFeaturesError, CacheMissError), cached_only():
            models += registry.family(feature).list_models()
    return list(dict.fromkeys(models))


def _list_devices() -> list[str]:
    gpu = "mps" if sys.platform == "darwin" else "cuda:0"
    return [gpu, "cpu"] if may_have_gpu() else ["cpu"]


def model_option(help: str) -> Callable[[Callable[..., Any]], Any]:
    """Return the decorator for `--model` in a command that has a FEATURE argument."""
    return click.option(
        "--model",
        "model_name",
        metavar="NAME",
        help=help,
        shell_complete=_complete_model,
    )


complete_recipe = _complete_from(list_recipes)

folder_argument = click.argument("folder", shell_complete=complete_folder)
