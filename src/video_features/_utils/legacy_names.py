"""Decorators that let a current function or dataclass accept the keywords of earlier releases.

A call without such a keyword goes straight to the definition.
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
    """Let a function take released keywords.

    Args:
        renamed: {released keyword: current keyword}.
        removed: {released keyword that has no current one: its default}, for `adapter`.
        adapter: "module:function" in `_compat`, if renaming is not enough. For a call with a released keyword, it gets
            the function and the arguments as they were given.
    """
    defaults = removed or {}
    released = {*renamed, *defaults}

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
            if released.isdisjoint(keywords):
                return function(*arguments, **keywords)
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
    """Let a dataclass and its subclasses take, read and unpickle fields under their released names.

    Args:
        renamed: {released name: current name}.
        defaults: The released defaults of keywords that were removed, or that had another default.
        adapter: "module:function" in `_compat`, which handles the removed keywords. For a call with a released keyword,
            it gets the constructor, the instance and the renamed arguments.
        lists_released_names: Whether `dataclasses.fields`, and so `asdict` and pandas, keep seeing the released names.
    """
    released = {*renamed, *(defaults or {})}
    rename = _rename_listed_fields if lists_released_names else rename_keywords

    def wrap_constructor(owner: Any) -> None:
        original = owner.__init__

        @functools.wraps(original)
        def construct(self: Any, *arguments: Any, **keywords: Any) -> None:
            if released.isdisjoint(keywords):
                original(self, *arguments, **keywords)
            elif adapter is None:
                original(self, *arguments, **rename(keywords, renamed))
            else:
                _import_adapter(adapter)(original, self, *arguments, **rename(keywords, renamed))

        vars(construct)["is_adapted"] = True
        owner.__init__ = construct

    def create(owner: Any, *arguments: Any, **keywords: Any) -> Any:
        # `@dataclass` gives a subclass its own constructor after `__init_subclass__`, so it can only be wrapped here.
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
    """Replace released keywords. They take precedence, as `dataclasses.replace` also passes every current one."""
    current = {name: value for name, value in keywords.items() if name not in renamed}
    for old, new in renamed.items():
        if keywords.get(old) is not None:
            current[new] = keywords[old]
    return current


def add_attribute_aliases(cls: type, renamed: Mapping[str, str]) -> None:
    """Let each released attribute read and write its current one."""
    for old, new in renamed.items():
        setattr(cls, old, _forward_attribute(new))


def _forward_attribute(name: str) -> property:
    return property(lambda self: getattr(self, name), lambda self, value: setattr(self, name, value))


def _list_released_names(cls: Any, renamed: Mapping[str, str]) -> None:
    released_names = {new: old for old, new in renamed.items()}
    fields = list(map(copy.copy, dataclasses.fields(cls)))
    for field in fields:
        field.name = released_names.get(field.name, field.name)
    cls.__dataclass_fields__ = {field.name: field for field in fields}


def _rename_listed_fields(values: Mapping[str, Any], renamed: Mapping[str, str]) -> dict[str, Any]:
    """Here a current name takes precedence, as `dataclasses.replace` also passes every released one."""
    released = {new: values[old] for old, new in renamed.items() if old in values}
    return released | {name: value for name, value in values.items() if name not in renamed}


class _ConstructorSignature:
    """The `__signature__` of a class and of each of its subclasses."""

    def __init__(self, renamed: Mapping[str, str], defaults: Mapping[str, Any]) -> None:
        self._renamed, self._defaults = renamed, defaults

    def __get__(self, instance: object, owner: Any) -> inspect.Signature:
        signature = inspect.signature(functools.partial(owner.__init__, None))
        return extend_signature(signature, self._renamed, self._defaults)


class _SignatureWithAliases(inspect.Signature):
    """Binds the released names too, but is printed without them, so that `help()` agrees with the docstring."""

    current: inspect.Signature | None = None  # None in the result of `replace`

    def __str__(self) -> str:
        return super().__str__() if self.current is None else str(self.current)

    def format(self, **options: Any) -> str:
        """Since Python 3.13, `help()` calls this."""
        signature: Any = super() if self.current is None else self.current
        return str(signature.format(**options))


def extend_signature(
    signature: inspect.Signature, renamed: Mapping[str, str], defaults: Mapping[str, Any]
) -> inspect.Signature:
    """Put each released name in the place of its current one, which follows as a keyword."""
    released = {new: old for old, new in renamed.items()}
    parameters, keywords = {}, {}
    for name, parameter in signature.parameters.items():
        if name in released:
            default = None if parameter.default is Parameter.empty else parameter.default
            keywords[name] = parameter.replace(kind=Parameter.KEYWORD_ONLY, default=default)
            is_keyword = parameter.kind is Parameter.KEYWORD_ONLY
            parameter = (keywords[name] if is_keyword else parameter).replace(name=released[name])
        parameters[parameter.name] = parameter
    keywords |= {name: Parameter(name, Parameter.KEYWORD_ONLY, default=value) for name, value in defaults.items()}
    ordered = sorted((parameters | keywords).values(), key=lambda parameter: parameter.kind)
    extended = _SignatureWithAliases(ordered, return_annotation=signature.return_annotation)
    extended.current = getattr(signature, "current", None) or signature
    return extended
