"""Keeps the digest of a user's model from changing when a new release adds a field to one of our dataclasses.

The digest includes our dataclasses in two ways. A user's class holds instances, such as an `ImageTransform`. It also
has nested classes that inherit from ours, such as `Settings`. Their generated methods name every inherited field.

`stable_fields.json` lists the fields that are always hashed, and must never be extended. Any newer field is hashed only
if the user has declared it, or has given it a value other than its default. A field that we fill in ourselves opts out
with the metadata `is_hashed`.
"""

from __future__ import annotations

import copy
import dataclasses
import inspect
import json
from functools import cache
from pathlib import Path
from typing import Any

PACKAGE = __name__.partition(".")[0]


def extends_our_dataclass(cls: type) -> bool:
    return any(_is_ours(base) and dataclasses.is_dataclass(base) for base in cls.__mro__)


def get_stable_state(instance: Any) -> dict[str, Any]:
    """Return the attributes to hash. Fields newer than `stable_fields.json` are omitted if at their defaults."""
    attributes = vars(instance)
    state = {name: attributes[name] for name in _list_stable_names(type(instance)) if name in attributes}
    for name, value in attributes.items():
        field = instance.__dataclass_fields__.get(name)
        if field is None or (field.metadata.get("is_hashed", True) and not _is_default(value, field)):
            state[name] = value
    return state


def make_stable_dataclass(cls: Any) -> type:
    """Rebuild a user's dataclass without the inherited fields that are newer than `stable_fields.json`.

    The generated methods of the result, such as `__init__`, are then the same in every release of this package.
    This keeps the hash of a user's model, and so its saved outputs, valid when a release adds a field.
    """
    namespace = {"__module__": cls.__module__, "__qualname__": cls.__qualname__, "__annotations__": {}}
    for name in _list_stable_names(cls):
        # A listed field may since have been renamed with the prefix `vf_`.
        field = cls.__dataclass_fields__.get(name) or cls.__dataclass_fields__[f"vf_{name}"]
        namespace[name] = copy.copy(field)
        namespace["__annotations__"][name] = Any
    if hasattr(cls, "__post_init__"):
        namespace["__post_init__"] = cls.__post_init__
    options = {name: getattr(cls.__dataclass_params__, name) for name in ("eq", "order", "unsafe_hash", "frozen")}
    return dataclasses.dataclass(**options)(type(cls.__name__, (), namespace))


def _list_stable_names(cls: Any) -> list[str]:
    """Return the names of the fields in `stable_fields.json` and of the user's own fields, in inheritance order."""
    names = []
    for base in reversed(cls.__mro__[1:]):
        names += _list_stable_names(base)
    if _is_ours(cls):
        names += _load_table().get(f"{cls.__module__}:{cls.__qualname__}", "").split()
    elif "__dataclass_fields__" in vars(cls):
        field_names = {field.name for field in dataclasses.fields(cls)}
        names += [name for name in inspect.get_annotations(cls) if name in field_names]
    return list(dict.fromkeys(names))


def _is_ours(cls: type) -> bool:
    return cls.__module__.startswith(f"{PACKAGE}.")


def _is_default(value: object, field: dataclasses.Field[Any]) -> bool:
    default = field.default if field.default_factory is dataclasses.MISSING else field.default_factory()
    return type(value) is type(default) and value == default


@cache
def _load_table() -> dict[str, str]:
    return json.loads(Path(__file__).with_suffix(".json").read_text(encoding="utf-8"))
