"""The PyTorch modules that a `VideoModel`'s `load_model` has loaded."""

from __future__ import annotations

import logging
import sys
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from functools import partial
from types import FunctionType, MethodType, ModuleType
from typing import TYPE_CHECKING, Any

from ..._utils.logs import log_and_ignore

if TYPE_CHECKING:
    from torch import nn

log = logging.getLogger(__name__)

MAX_DEPTH = 3  # enough for a tuple with a pipeline of transformers, which holds its model


def find_modules(model: Any, owner: Any) -> dict[str, nn.Module]:
    """Return the outermost modules in `load_model`'s result and in its `owner`'s attributes, by paths like `model.0`.

    Containers, closures and other objects are searched. Our own extractors are not.
    """
    torch_nn = sys.modules.get("torch.nn")
    if torch_nn is None:
        return {}
    modules = {}
    visited = {id(owner)}

    def search(path: str, value: Any, depth: int) -> None:
        if id(value) in visited:
            return
        if isinstance(value, torch_nn.Module):
            visited.add(id(value))
            modules[path] = value
        elif depth < MAX_DEPTH:
            for key, item in _list_items(value):
                search(f"{path}.{key}", item, depth + 1)

    search("model", model, 0)
    for name, attribute in vars(owner).items():
        search(f"self.{name}", attribute, 0)
    return modules


def _list_items(value: Any) -> Iterable[tuple[Any, Any]]:
    if isinstance(value, dict):
        return value.items()
    if isinstance(value, list | tuple):
        return enumerate(value)
    if isinstance(value, MethodType):
        return [("__self__", value.__self__)]
    if isinstance(value, FunctionType):
        return _iter_closure(value)
    if isinstance(value, partial):
        return [("func", value.func), *enumerate(value.args), *value.keywords.items()]
    if isinstance(value, type | ModuleType) or type(value).__module__.startswith("video_features."):
        return ()
    attributes: Mapping[str, Any] = getattr(value, "__dict__", {})
    return attributes.items()


def _iter_closure(function: FunctionType) -> Iterator[tuple[str, Any]]:
    for name, cell in zip(function.__code__.co_freevars, function.__closure__ or (), strict=True):
        with suppress(ValueError):  # the variable has no value
            yield name, cell.cell_contents


def set_evaluation_mode(module: nn.Module) -> None:
    # A module from `torch.export` keeps the mode in which it was exported.
    with log_and_ignore(NotImplementedError, log, "Cannot change the mode of %s", type(module).__name__):
        module.eval()
