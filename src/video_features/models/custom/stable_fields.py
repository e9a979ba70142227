"""Shows our dataclasses to the digest of a user's model in a form that does not change when we add a field.

A user's class holds instances of them, such as an `ImageTransform`, and subclasses, such as its `Settings`, whose
generated methods name every inherited field. `stable_fields.json` lists the fields that saved digests cover, and never
grows. Any other field counts only where the user has given it a value or declared it.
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
    """Return the attributes of a dataclass, without later fields that have their defaults."""
    attributes = vars(instance)
    state = {name: attributes[name] for name in _list_stable_names(type(instance)) if name in attributes}
    for name, value in attributes.items():
        field = instance.__dataclass_fields__.get(name)
        if field is None or not _is_default(value, field):
            state[name] = value
    return state


def make_stable_dataclass(cls: Any) -> type:
    """Return a dataclass with the methods that Python would generate for the user's class without our later fields."""
    namespace = {"__module__": cls.__module__, "__qualname__": cls.__qualname__, "__annotations__": {}}
    for name in _list_stable_names(cls):
        field = cls.__dataclass_fields__.get(name) or cls.__dataclass_fields__[f"vf_{name}"]
        namespace[name] = copy.copy(field)
        namespace["__annotations__"][name] = Any
    if hasattr(cls, "__post_init__"):
        namespace["__post_init__"] = cls.__post_init__
    options = {name: getattr(cls.__dataclass_params__, name) for name in ("eq", "order", "unsafe_hash", "frozen")}
    return dataclasses.dataclass(**options)(type(cls.__name__, (), namespace))


def _list_stable_names(cls: Any) -> list[str]:
    """Return our listed fields and all of the user's fields, in the order in which dataclasses inherit them."""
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
