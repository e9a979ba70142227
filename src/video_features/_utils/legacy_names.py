"""Decorators that let a current function or dataclass accept the keywords of earlier releases.

A call that uses no legacy keyword is passed to the decorated function unchanged.
"""

from __future__ import annotations

import copy
import dataclasses
import functools
import importlib
import inspect
from collections.abc import Callable, Mapping
from inspect import Parameter
from typing import Any, TypeVar, cast

from .hints import names_keywords_as_written

Function = TypeVar("Function", bound=Callable[..., Any])
Class = TypeVar("Class", bound=type)


def legacy_keywords(
    renamed: Mapping[str, str], *, removed: Mapping[str, Any] | None = None, adapter: str | None = None
) -> Callable[[Function], Function]:
    """Let a function accept legacy keywords, which earlier releases had and which were since renamed or removed.

    Args:
        renamed: {legacy keyword: current keyword}.
        removed: {removed keyword: its default}. `adapter` must handle these keywords.
        adapter: A function in `_compat`, as "module:function", for when renaming is not enough. It handles every call
            that uses a legacy keyword, and receives the decorated function followed by the unchanged arguments.
    """
    defaults = removed or {}
    legacy_names = {*renamed, *defaults}

    def decorate(function: Function) -> Function:
        def call_renamed(*arguments: Any, **keywords: Any) -> Any:
            if adapter is not None:
                return _import_adapter(adapter)(function, *arguments, **keywords)
            for old, new in renamed.items():
                if old in keywords and new in keywords:
                    raise TypeError(f"{function.__name__}() got both {new} and {old}, its former name")
            return function(*arguments, **rename_keywords(keywords, renamed))

        @functools.wraps(function)
        def call(*arguments: Any, **keywords: Any) -> Any:
            if legacy_names.isdisjoint(keywords):
                return function(*arguments, **keywords)
            # The wrapper makes error messages use the caller's spelling of each keyword.
            return names_keywords_as_written(call_renamed, renamed)(*arguments, **keywords)

        vars(call)["__signature__"] = extend_signature(inspect.signature(function), renamed, defaults)
        return cast(Function, call)

    return decorate


def legacy_fields(
    renamed: Mapping[str, str],
    *,
    defaults: Mapping[str, Any] | None = None,
    adapter: str | None = None,
    lists_released_names: bool = False,
) -> Callable[[Class], Class]:
    """Let a dataclass and its subclasses accept legacy field names: as keywords, as attributes and in pickles.

    Args:
        renamed: {legacy name: current name}.
        defaults: {keyword: its default in earlier releases}, for keywords that were removed or whose default changed.
        adapter: A function in `_compat`, as "module:function", that handles removed keywords. If a call uses a legacy
            keyword, the adapter receives the constructor, the instance and the renamed arguments.
        lists_released_names: Whether `dataclasses.fields` reports the legacy names. This keeps the keys of `asdict` and
            the columns of a pandas DataFrame unchanged.
    """
    legacy_names = {*renamed, *(defaults or {})}
    rename = _rename_listed_fields if lists_released_names else rename_keywords

    def wrap_constructor(owner: Any) -> None:
        # Replace the `__init__` of the class `owner` with a version that also accepts the legacy keywords.
        original = owner.__init__

        @functools.wraps(original)
        def construct(self: Any, *arguments: Any, **keywords: Any) -> None:
            if legacy_names.isdisjoint(keywords):
                original(self, *arguments, **keywords)
            elif adapter is None:
                original(self, *arguments, **rename(keywords, renamed))
            else:
                _import_adapter(adapter)(original, self, *arguments, **rename(keywords, renamed))

        vars(construct)["is_adapted"] = True  # so that it is not wrapped twice
        owner.__init__ = construct

    def create(owner: Any, *arguments: Any, **keywords: Any) -> Any:
        # `@dataclass` generates a subclass's `__init__` after `__init_subclass__` has run. That constructor is
        # therefore wrapped here, in `__new__`, when the first instance is created.
        is_generated = "__dataclass_fields__" in vars(owner)
        if is_generated and not hasattr(owner.__init__, "is_adapted"):
            wrap_constructor(owner)
        return object.__new__(owner)

    def restore(self: object, state: Mapping[str, Any]) -> None:
        vars(self).update(rename(state, renamed))

    def decorate(cls: Any) -> Any:
        wrap_constructor(cls)
        cls.__new__ = staticmethod(create)
        cls.__signature__ = _ConstructorSignature(renamed, defaults or {})
        cls.__setstate__ = restore
        add_attribute_aliases(cls, renamed)
        if lists_released_names:
            _list_released_names(cls, renamed)
        return cls

    return decorate


def _import_adapter(adapter: str) -> Any:
    module, _, function = adapter.partition(":")
    return getattr(importlib.import_module(f"video_features._compat.{module}"), function)


def rename_keywords(keywords: Mapping[str, Any], renamed: Mapping[str, str]) -> dict[str, Any]:
    """Rename legacy keywords to their current names.

    If both names are present, the legacy keyword wins, because `dataclasses.replace` adds every current field to the
    keywords that the user passed.
    """
    current = {name: value for name, value in keywords.items() if name not in renamed}
    for old, new in renamed.items():
        if keywords.get(old) is not None:
            current[new] = keywords[old]
    return current


def add_attribute_aliases(cls: type, renamed: Mapping[str, str]) -> None:
    """Add a property for each legacy name in `renamed`, which reads and writes the current attribute."""
    for old, new in renamed.items():
        setattr(cls, old, _forward_attribute(new))


def _forward_attribute(name: str) -> property:
    return property(lambda self: getattr(self, name), lambda self, value: setattr(self, name, value))


def _list_released_names(cls: Any, renamed: Mapping[str, str]) -> None:
    """Make `dataclasses.fields(cls)` report renamed fields under their legacy names."""
    released_names = {new: old for old, new in renamed.items()}
    fields = list(map(copy.copy, dataclasses.fields(cls)))
    for field in fields:
        field.name = released_names.get(field.name, field.name)
    cls.__dataclass_fields__ = {field.name: field for field in fields}


def _rename_listed_fields(values: Mapping[str, Any], renamed: Mapping[str, str]) -> dict[str, Any]:
    """Rename legacy keywords for a dataclass whose `fields` are reported under their legacy names.

    If both names are present, the current keyword wins, because `dataclasses.replace` adds every legacy field.
    """
    released = {new: values[old] for old, new in renamed.items() if old in values}
    return released | {name: value for name, value in values.items() if name not in renamed}


class _ConstructorSignature:
    """A descriptor for `__signature__` that adds the legacy keywords to the constructor of a class or subclass."""

    def __init__(self, renamed: Mapping[str, str], defaults: Mapping[str, Any]) -> None:
        self._renamed, self._defaults = renamed, defaults

    def __get__(self, instance: object, owner: Any) -> inspect.Signature:
        signature = inspect.signature(functools.partial(owner.__init__, None))
        return extend_signature(signature, self._renamed, self._defaults)


class _SignatureWithAliases(inspect.Signature):
    """A signature that accepts legacy names but prints without them, so that `help()` agrees with the docstring."""

    current: inspect.Signature | None = None  # the signature to print; None in a copy made by `replace`

    def __str__(self) -> str:
        return super().__str__() if self.current is None else str(self.current)

    def format(self, **options: Any) -> str:
        """Since Python 3.13, `help()` calls this."""
        signature: Any = super() if self.current is None else self.current
        return str(signature.format(**options))


def extend_signature(
    signature: inspect.Signature, renamed: Mapping[str, str], defaults: Mapping[str, Any]
) -> inspect.Signature:
    """Return a signature that also accepts legacy names: `(new)` becomes `(old, *, new=None)`.

    Each entry of `defaults` is added as a keyword-only parameter.
    """
    legacy_names = {new: old for old, new in renamed.items()}
    parameters, added_keywords = {}, {}
    for name, parameter in signature.parameters.items():
        if name in legacy_names:
            default = None if parameter.default is Parameter.empty else parameter.default
            added_keywords[name] = parameter.replace(kind=Parameter.KEYWORD_ONLY, default=default)
            if parameter.kind is Parameter.KEYWORD_ONLY:  # either name may be passed, so neither is required
                parameter = parameter.replace(default=default)
            parameter = parameter.replace(name=legacy_names[name])
        parameters[parameter.name] = parameter
    for name, value in defaults.items():
        added_keywords[name] = Parameter(name, Parameter.KEYWORD_ONLY, default=value)
    ordered = sorted((parameters | added_keywords).values(), key=lambda parameter: parameter.kind)
    extended = _SignatureWithAliases(ordered, return_annotation=signature.return_annotation)
    # Keep the signature without legacy names, even if `signature` has been extended before.
    extended.current = getattr(signature, "current", None) or signature
    return extended
