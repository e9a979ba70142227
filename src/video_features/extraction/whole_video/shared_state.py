"""Decides whether a `VideoModel` can read the next video while it computes the previous video.

    read                        compute                    overlap
    self.processor(frames)      model(inputs)              yes
    self.size                   self.size                  yes, for a constant such as a number or a string
    self.tracker.reset()        self.tracker.update(…)     no
    self.tracker.reset()        model.update(…)            no, if `load_model` has returned the tracker
    TRACKER.reset()             TRACKER.update(…)          no: a global variable counts like an attribute
    return self.buffer          inputs.mean()              no

The attributes that each method uses are found in its bytecode, which also covers branches that have not run yet.
Attributes are compared by name alone, so `x.mean()` counts as a use of `self.mean`. A false match is harmless: `read`
and `compute` then take turns instead of overlapping.
"""

from __future__ import annotations

import dis
import gc
import inspect
import logging
import sys
import sysconfig
from collections.abc import Iterable
from enum import Enum
from functools import cached_property, partial, partialmethod
from numbers import Number
from pathlib import PurePath
from types import BuiltinFunctionType, CodeType, FunctionType, MethodType, ModuleType, NoneType
from typing import Any

import numpy as np

from ..._utils.logs import PACKAGE
from ...settings import FeatureSettings

ENTRY_POINTS = {"load_model", "read", "compute"}
DYNAMIC_LOOKUPS = {"getattr", "setattr", "vars", "__dict__"}  # code with these names may use any attribute
CONSTANT_TYPES = (NoneType, Number, str, bytes, range, slice, PurePath, Enum, np.dtype, FeatureSettings)
STATELESS_GLOBAL_TYPES = (FunctionType, BuiltinFunctionType, np.ufunc, logging.Logger)
METHOD_WRAPPERS = (MethodType, staticmethod, classmethod, property, cached_property, partial, partialmethod)
# These limits keep `list_parts` fast, as it runs for each video. Reaching an attribute may take two levels of depth:
# one for the `__dict__`, and one for the value.
MAX_DEPTH = 6
MAX_PARTS_PER_OBJECT = 100
MAX_PARTS_PER_LEVEL = 1000


class SharedState:
    """Finds the mutable state that the `read` and `compute` methods of a loaded `VideoModel` share.

    Args:
        model: The result of `load_model`.

    Attributes:
        names: The attributes and global variables through which one method may affect the other.
    """

    def __init__(self, owner: object, model: object) -> None:
        self._read = _AttributeUse(owner, "read")
        compute = _AttributeUse(owner, "compute")
        self.names = self._read.names & compute.names & (self._read.assigned | compute.assigned)
        compute_values = [model, *compute.get_mutable_values().values()]
        compute_parts = list_parts(compute_values)
        for name, value in self._read.get_mutable_values().items():
            if _have_common_object([value], compute_parts) or _have_common_object(list_parts([value]), compute_values):
                self.names.add(name)

    def is_reused_by_read(self, parts: Iterable[object]) -> bool:
        """Return whether `read` has returned an object that it also keeps as an attribute, and so may overwrite."""
        return _have_common_object(self._read.get_mutable_values().values(), parts)


class _AttributeUse:
    """Collects the attributes and globals that a method uses, directly or through the user's other functions.

    Attributes:
        assigned: The attributes and global variables among `names` that are assigned or deleted.
    """

    def __init__(self, owner: object, method: str) -> None:
        self.names: set[str] = set()
        self.assigned: set[str] = set()
        self._owner = owner
        self._classes = [cls for cls in type(owner).__mro__[:-1] if cls.__module__.partition(".")[0] != PACKAGE]
        self._ignored = ENTRY_POINTS - {method}  # `file.read()` in `compute` is no call of the model's `read`
        self._visited: set[FunctionType] = set()
        self._globals: list[tuple[dict[str, Any], str]] = []  # the namespace and the name of each global variable
        self._add_name(method)

    def get_mutable_values(self) -> dict[str, object]:
        """Return the current values of the used attributes and global variables, except constants and functions."""
        values = {}
        for name in self.names:
            definitions = self._list_definitions(name)
            if definitions and _is_mutable(definitions[0]):
                values[name] = definitions[0]
        for namespace, name in self._globals:
            value = namespace.get(name)
            if not isinstance(value, STATELESS_GLOBAL_TYPES) and _is_mutable(value):
                values[f"{namespace.get('__name__')}.{name}"] = value
        return values

    def _list_definitions(self, name: str) -> list[object]:
        """Return an attribute's value in the instance and in each class, since `super()` may reach any of them."""
        return [vars(holder)[name] for holder in (self._owner, *self._classes) if name in vars(holder)]

    def _add_name(self, name: str) -> None:
        if name not in self.names and name not in self._ignored:
            self.names.add(name)
            for definition in self._list_definitions(name):
                self._add_callable(definition)

    def _add_callable(self, value: object) -> None:
        """Add the names in a function, or in the functions that a decorator has wrapped. Ignore other values."""
        if isinstance(value, METHOD_WRAPPERS):
            for field in ("__func__", "func", "fget", "fset"):
                self._add_callable(getattr(value, field, None))
        elif isinstance(value, FunctionType):
            self._add_function(value)
        elif callable(value):
            self._add_callable(inspect.getattr_static(value, "__wrapped__", None))

    def _add_function(self, function: FunctionType) -> None:
        if function in self._visited:
            return
        self._visited.add(function)
        for captured in _list_direct_parts(function):
            self._add_callable(captured)
        if self._is_users_code(function.__globals__, function.__code__.co_filename):
            self._add_code(function.__code__, function.__globals__)

    def _is_users_code(self, namespace: dict[str, Any], file: str) -> bool:
        package = namespace.get("__name__", "").partition(".")[0]
        if any(cls.__module__.partition(".")[0] == package for cls in self._classes):
            return True
        is_library = "-packages" in file or file.startswith((sysconfig.get_path("stdlib"), "<frozen"))
        return package != PACKAGE and not is_library

    def _add_code(self, code: CodeType, global_values: dict[str, Any]) -> None:
        """Record the attributes and globals that `code` uses or assigns, and follow the functions that it refers to."""
        for instruction in dis.get_instructions(code):
            if instruction.opname in ("STORE_ATTR", "DELETE_ATTR", "STORE_GLOBAL"):
                self.assigned.add(instruction.argval)
            elif instruction.opname == "LOAD_GLOBAL":
                self._globals.append((global_values, instruction.argval))
        for name in code.co_names:
            self._add_name(name)
            self._add_global(global_values.get(name), code)
        # With `getattr`, `vars` and the like, the code may use any attribute of the model, or any name in a string.
        if DYNAMIC_LOOKUPS.intersection(code.co_names):
            strings = [constant for constant in code.co_consts if isinstance(constant, str)]
            for name in (*vars(self._owner), *strings):
                self._add_name(name)
        for constant in code.co_consts:
            if isinstance(constant, CodeType):  # a nested function or a comprehension
                self._add_code(constant, global_values)

    def _add_global(self, value: object, caller: CodeType) -> None:
        """Scan a global function or module that `caller` uses, as in `helpers.reset(self)` or `helpers.TRACKER`."""
        if isinstance(value, ModuleType):
            namespace = vars(value)
            for name in caller.co_names:
                self._add_callable(namespace.get(name))
            file = namespace.get("__file__")
            if file and self._is_users_code(namespace, file):
                self._globals += [(namespace, name) for name in caller.co_names]
        else:
            self._add_callable(value)


def list_parts(values: Iterable[object]) -> list[object]:
    """Return the mutable objects among the values, their items and their attributes, searching a few levels deep."""
    found: dict[int, object] = {}
    level = list(values)
    for _ in range(MAX_DEPTH):
        next_level = []
        for value in level[:MAX_PARTS_PER_LEVEL]:
            if id(value) not in found and _is_mutable(value):
                found[id(value)] = value
                next_level += _list_direct_parts(value)[:MAX_PARTS_PER_OBJECT]
        level = next_level
    return list(found.values())


def _list_direct_parts(value: object) -> list[object]:
    # Leave out the function's globals, through which almost every object could be reached.
    if isinstance(value, FunctionType):
        return [*gc.get_referents(*value.__closure__ or ()), *(value.__defaults__ or ())]
    if isinstance(value, np.ndarray):
        return [value.base]
    torch = sys.modules.get("torch")
    if torch is not None and isinstance(value, torch.Tensor):
        return [value._base]
    return gc.get_referents(value)


def _is_mutable(value: object) -> bool:
    """Return whether a value may hold state. Classes and modules count as code, and not as state."""
    if isinstance(value, tuple | frozenset):
        return any(map(_is_mutable, value))
    if isinstance(value, FunctionType):
        return any(_is_mutable(part) for part in _list_direct_parts(value) if not inspect.isroutine(part))
    torch = sys.modules.get("torch")
    if torch is not None and isinstance(value, torch.device | torch.dtype):
        return False
    return not isinstance(value, (*CONSTANT_TYPES, type, ModuleType, staticmethod, classmethod, property))


def _have_common_object(first: Iterable[object], second: Iterable[object]) -> bool:
    return not set(map(id, first)).isdisjoint(map(id, second))
