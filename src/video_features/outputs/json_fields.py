"""Builds the dataclasses of saved metadata from JSON, and checks the types of their values."""

import inspect
from collections.abc import Mapping
from functools import cache
from types import NoneType, UnionType
from typing import Any, get_args, get_origin, get_type_hints

# {annotation: the types that JSON may give for it}. Values with other annotations are not checked.
JSON_TYPES = {str: str, int: int, float: int | float, list: list, dict: dict, NoneType: NoneType}


def build_from_json[T](cls: type[T], data: Mapping[str, Any]) -> T:
    """Build a dataclass from JSON, ignoring keys of other versions. Raises ValueError for a value of the wrong type."""
    field_types = _get_field_types(cls)  # type: ignore[arg-type]  # classes are hashable
    values = {name: value for name, value in data.items() if name in field_types}
    for name, value in values.items():
        if not isinstance(value, field_types[name]):
            expected = inspect.formatannotation(get_type_hints(cls)[name])
            raise ValueError(f"{name} is {type(value).__name__}, expected {expected}")
    return cls(**values)


@cache
def _get_field_types(cls: type) -> dict[str, tuple[Any, ...]]:
    """Return the types that each field allows: `dict[str, int] | None` → dict, NoneType."""
    field_types = {}
    for name, hint in get_type_hints(cls).items():
        members = get_args(hint) if get_origin(hint) is UnionType else (hint,)
        field_types[name] = tuple(JSON_TYPES.get(get_origin(member) or member, object) for member in members)
    return field_types
