"""Finds the model family of a feature by name.

A family is a file or folder in `video_features.models`, or a module that an installed package registers in the entry
point group `video_features.families`. There is no central list, and a family is imported only when it is needed.
A user's own model needs no lookup: its `CustomFeature` holds the family.
"""

import ast
import importlib
import importlib.util
import sys
from collections.abc import Callable, Iterable, Sequence
from functools import cache
from pathlib import Path
from types import ModuleType
from typing import TYPE_CHECKING, cast, overload

from .. import models
from .._utils.hints import names_unsupported_libraries
from .._utils.introspection import resolve_lazy_import
from .._utils.plugins import find_builtin_modules, warn_shadowed_builtin, with_entry_points
from .._utils.printable import PrintableDict
from .._utils.signals import signals_blocked
from .._utils.text_tables import UNLIMITED_WIDTH, fit_paragraphs, format_table, get_terminal_columns
from ..errors import SettingsError, missing_dependency_error, short_repr
from ..model_info.feature_traits import get_traits
from ..model_info.model_catalog import ENTRIES, TASKS, Entry
from ..settings import unknown_name_message
from .custom.base import CustomFeature, FeatureRef

if TYPE_CHECKING:
    from ..extraction import ModelCard
    from .base import ModelFamily

ENTRY_POINT_GROUP = "video_features.families"
# The public modules of `models` that do not define a family. Private modules are skipped automatically.
NOT_FAMILIES = ("base", "custom", "extractor", "loading", "lookup", "registry")
OVERVIEW_HEADERS = ("NAME", "DIMENSION", "SIZE", "LICENSE", "FEATURE AND MODEL")
NOT_INSTALLED = "(not installed)"
ADD_MODEL_HINT = 'for a model that is not built in, see "Add a model" in the manual'


@cache
def _builtin_modules() -> dict[str, str]:
    return {name: module for name, module in find_builtin_modules(models).items() if name not in NOT_FAMILIES}


@cache
def _modules() -> dict[str, str]:
    return with_entry_points(_builtin_modules(), ENTRY_POINT_GROUP)


def names() -> list[str]:
    """Return the names of all features, sorted."""
    return sorted(_modules())


def is_restorable(name: str) -> bool:
    """Return whether saved outputs of this name belong to an installed family, which may be loaded to search them.

    The built-in `caption` and `ask` have no embeddings, and a user's model may have their names.
    """
    if get_traits(name).prompts_chat_model:
        return _modules()[name] != _builtin_modules()[name]  # a plug-in
    return name in _modules()


def summary(name: FeatureRef) -> str:
    """Return the first line of a family's module docstring, for the help. The module is not imported."""
    if isinstance(name, CustomFeature):
        return f"The model {name}, from {name.file}."
    try:
        spec = importlib.util.find_spec(_modules()[name])
    except ModuleNotFoundError:  # the module's package is not installed
        spec = None
    if spec is None or spec.origin is None:
        return NOT_INSTALLED
    tree = ast.parse(Path(spec.origin).read_text(encoding="utf-8"))
    return (ast.get_docstring(tree) or "").partition("\n")[0]


def split(features: str | Sequence[str]) -> list[str]:
    """Return the feature names in `"clip,r21d"` or `["clip", "r21d"]`, without duplicates."""
    return [str(feature) for feature in list_features(features)]


def list_features(features: FeatureRef | Sequence[FeatureRef]) -> list[FeatureRef]:
    """Like `split`, but a user's own model stays a `CustomFeature`."""
    if isinstance(features, str):
        features = features.split(",")
    unique: dict[str, FeatureRef] = {}
    for item in features if isinstance(features, Iterable) else [features]:
        if not isinstance(item, FeatureRef):
            raise SettingsError(f'expected the name of a feature or model, such as "clip", got {short_repr(item)}')
        feature = item if isinstance(item, CustomFeature) else item.strip()
        if unique.setdefault(str(feature), feature) != feature:
            raise SettingsError(f"two models are named {feature}", hints=["extract them separately, under two names"])
    return list(unique.values())


def installed() -> list[str]:
    """Return the names of all features whose module is installed."""
    return [name for name in names() if summary(name) != NOT_INSTALLED]


def family(name: FeatureRef) -> type[ModelFamily]:
    """Import and return the family of a feature.

    Raises:
        SettingsError: The name is unknown, or its module cannot be imported or defines no such family.
    """
    if isinstance(name, CustomFeature):
        return name.family
    module_name = _get_module_name(name)
    builtin_module = _builtin_modules().get(name)
    if builtin_module is not None and builtin_module != module_name:
        warn_shadowed_builtin("feature", name, module_name)
    try:
        with signals_blocked():  # an interrupt while PyTorch is being imported aborts the process
            module = importlib.import_module(module_name)
    except ImportError as error:
        raise missing_dependency_error(name, error) from error
    return find_family(module, name)


def find_family(module: ModuleType, name: str) -> type[ModelFamily]:
    """Return the class in a module that defines a feature. Raises SettingsError if there is none."""
    for member in map(resolve_lazy_import, list(vars(module).values())):
        if isinstance(member, type) and hasattr(member, "build_model") and getattr(member, "name", None) == name:
            return cast("type[ModelFamily]", member)
    raise SettingsError(
        f"{module.__name__} is registered as the feature {name}, but does not define it; "
        f'add a subclass of FrameModel, ClipModel, AudioModel or VideoModel with name = "{name}"'
    )


def card(name: FeatureRef) -> ModelCard | None:
    """Return the model card of a feature, if it has one."""
    return family(name).card


def _get_module_name(name: str) -> str:
    if name not in _modules():
        message = unknown_name_message("feature", name, names(), see="video-features models")
        raise SettingsError(message, hints=[ADD_MODEL_HINT])
    return _modules()[name]


@overload
def list_models(feature: None = None) -> dict[str, list[str]]: ...
@overload
def list_models(feature: str) -> list[str]: ...
@names_unsupported_libraries
def list_models(feature: str | None = None) -> list[str] | dict[str, list[str]]:
    """List the available models.

    Args:
        feature: A feature name, such as "clip". By default, all features.

    Returns:
        The model names of the feature, or a mapping from each feature to its model names. The mapping prints as the
        table of `video-features models`.
    """
    if feature is None:
        return PrintableDict([(name, family(name).list_models()) for name in installed()], _describe_models)
    return family(feature).list_models()


def format_overview(style_heading: Callable[[str], str] = str) -> str:
    """Return the table of the well-known models by task, followed by the features of plug-ins."""
    available = (get_terminal_columns(sys.stdout) or UNLIMITED_WIDTH) - len("  ")
    cells = list(map(_format_entry, ENTRIES))
    header, *rows = format_table(OVERVIEW_HEADERS, cells, UNLIMITED_WIDTH)
    needed = max(map(len, rows))
    if needed > available:  # a truncated model name would be of no use
        header, *rows = format_table(OVERVIEW_HEADERS[:-1], [row[:-1] for row in cells], available)
    row_by_entry = dict(zip(ENTRIES, rows, strict=True))
    lines = [f"  {header}"]
    for task, entries in TASKS.items():
        lines.append(style_heading(task))
        lines += [f"  {row_by_entry[entry]}" for entry in entries]
    others = sorted(set(names()) - {entry.feature for entry in ENTRIES})
    if others:
        name_width = header.index(OVERVIEW_HEADERS[1]) - 1
        lines.append(style_heading("Other features"))
        for name in others:
            lines.append(fit_paragraphs(f"  {name:{name_width}} {summary(name)}", hanging=name_width + 3))
    if needed > available:
        lines.append(f"A terminal of {needed + len('  ')} columns, or a pipe, also shows each feature and model.")
    return "\n".join(lines)


def _describe_models(by_feature: dict[str, list[str]]) -> str:
    total = sum(map(len, by_feature.values()))
    return f'{format_overview()}\n\nThis dict has all {total:,} models by feature. For one feature: list_models("clip")'


def _format_entry(entry: Entry) -> list[str]:
    if entry.megabytes is None:
        size_text = "?"
    elif entry.megabytes < 1000:
        size_text = f"{entry.megabytes} MB"
    else:
        size_text = f"{entry.megabytes / 1000:.1f} GB"
    license_text = f"{entry.license} (gated)" if entry.is_gated else entry.license
    return [entry.name, entry.describe_dimension(), size_text, license_text, f"{entry.feature} {entry.model}"]
