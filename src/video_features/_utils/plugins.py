"""Discovery of model families and output formats: built-in modules and entry points."""

import importlib.metadata
import logging
import pkgutil
from functools import cache
from types import ModuleType

log = logging.getLogger(__name__)


def find_builtin_modules(package: ModuleType) -> dict[str, str]:
    """Return {name: import path} for the public modules of a package."""
    names = (module.name for module in pkgutil.iter_modules(package.__path__) if not module.name.startswith("_"))
    return {name: f"{package.__name__}.{name}" for name in names}


def with_entry_points(builtin: dict[str, str], group: str) -> dict[str, str]:
    """Add an entry-point group to a {name: import path} mapping.

    A plug-in overrides a built-in of the same name, so a built-in added in a later release cannot displace it.
    """
    plugins = {point.name: point.module for point in importlib.metadata.entry_points(group=group)}
    return builtin | plugins


@cache  # warn only once
def warn_shadowed_builtin(kind: str, name: str, plugin: str) -> None:
    log.warning("the %s %s comes from the installed plug-in %s, which overrides the built-in one", kind, name, plugin)
