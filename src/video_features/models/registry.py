"""Finds the model family of a feature by name.

A family is a file or folder in `video_features.models`, or a module that an installed package registers in the entry
point group `video_features.families`. There is no central list, and a family is imported only when it is needed.
"""

from __future__ import annotations

import ast
import importlib
import importlib.util
from collections.abc import Sequence
from functools import cache
from pathlib import Path
from typing import TYPE_CHECKING, Any, Protocol, cast

from .. import models
from .._utils.plugins import find_builtin_modules, warn_shadowed_builtin, with_entry_points
from .._utils.signals import signals_blocked
from ..errors import SettingsError, missing_dependency_error
from ..settings import unknown_name_message
from ..weights import Weights

if TYPE_CHECKING:
    from ..extraction import Extractor, ModelCard

ENTRY_POINT_GROUP = "video_features.families"
# Besides modules that start with an underscore.
NOT_FAMILIES = ("base", "loading", "lookup", "registry", "segmenting_features")
NOT_INSTALLED = "(not installed)"


class Family(Protocol):
    """A model family: a subclass of `base.ModelFamily`, or a module that defines these four names itself.

    Attributes:
        Settings: The dataclass of the family's settings, each declared with `setting`.
    """

    Settings: type[Any]

    def list_models(self) -> list[str]:
        """Return every value of `model_name` or a similar setting; without one, all models that the family needs."""

    def published_weights(self, model_name: str) -> Weights:
        """Return the published checkpoint of a model, or raise `SettingsError` for an unknown name."""

    def build(self, settings: Any, *, predict: bool) -> Extractor:
        """Build the extractor without loading weights. With `predict`, it also computes class predictions."""


@cache
def _builtin_modules() -> dict[str, str]:
    return {name: module for name, module in find_builtin_modules(models).items() if name not in NOT_FAMILIES}


@cache
def _modules() -> dict[str, str]:
    return with_entry_points(_builtin_modules(), ENTRY_POINT_GROUP)


def names() -> list[str]:
    """Return the names of all features, sorted."""
    return sorted(_modules())


def summary(name: str) -> str:
    """Return the first line of a family's module docstring, for the help. The module is not imported."""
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
    names = features.split(",") if isinstance(features, str) else features
    return list(dict.fromkeys(name.strip() for name in names))


def installed() -> list[str]:
    """Return the names of all features whose module is installed."""
    return [name for name in names() if summary(name) != NOT_INSTALLED]


def family(name: str) -> Family:
    """Import and return the family of a feature.

    Raises:
        SettingsError: The name is unknown, or its module cannot be imported or defines no such family.
    """
    module_name = _module(name)
    if _builtin_modules().get(name, module_name) != module_name:
        warn_shadowed_builtin("feature", name, module_name)
    try:
        with signals_blocked():  # an interrupt while PyTorch is being imported aborts the process
            module = importlib.import_module(module_name)
    except ImportError as error:
        raise missing_dependency_error(name, error) from error
    for member in vars(module).values():
        if isinstance(member, type) and hasattr(member, "build_model") and getattr(member, "name", None) == name:
            return cast(Family, member)
    if not hasattr(module, "build"):
        raise SettingsError(
            f"{module_name} is registered as the feature {name}, but does not define it; "
            f'add a subclass of FrameModel, ClipModel or AudioModel with name = "{name}"'
        )
    return cast(Family, module)


def card(name: str) -> ModelCard | None:
    """Return the model card of a feature, if it has one."""
    found = family(name)
    return getattr(found, "card", None) if isinstance(found, type) else getattr(found, "CARD", None)


def _module(name: str) -> str:
    if name not in _modules():
        raise SettingsError(unknown_name_message("feature", name, names(), see="video-features models"))
    return _modules()[name]


def list_models(feature: str | None = None) -> list[str] | dict[str, list[str]]:
    """List the available models.

    Args:
        feature: A feature name, such as "clip". By default, all features.

    Returns:
        The model names of the feature, or a mapping from each feature to its model names.
    """
    if feature is None:
        return {name: family(name).list_models() for name in installed()}
    return family(feature).list_models()
