"""Inspects functions and classes whose annotations are deferred (PEP 649), and whose imports are lazy (PEP 810).

Evaluating an annotation raises NameError if it has a name that is imported only under `TYPE_CHECKING`.
"""

import inspect
import sys
import types
import typing
from collections.abc import Callable
from typing import Any

# GPU benchmarks run a copy of the package on an older Python, in which all annotations are strings.
_AS_STRINGS: dict[str, Any] = {}
_AS_FORWARD_REFS: dict[str, Any] = {}
if sys.version_info >= (3, 14):  # noqa: UP036
    from annotationlib import Format

    _AS_STRINGS = {"annotation_format": Format.STRING}
    _AS_FORWARD_REFS = {"format": Format.FORWARDREF}

_LAZY_IMPORT_TYPE: Any = getattr(types, "LazyImportType", ())  # since Python 3.15


def get_signature(function: Callable[..., Any]) -> inspect.Signature:
    """Like `inspect.signature`, but without evaluating the annotations."""
    return inspect.signature(function, **_AS_STRINGS)


def get_annotations(owner: Any) -> dict[str, Any]:
    """Return a function's or a class's own annotations, with a `ForwardRef` for each undefined name."""
    return inspect.get_annotations(owner, **_AS_FORWARD_REFS)


def evaluate_type_hints(cls: type) -> dict[str, Any]:
    """Like `typing.get_type_hints`, but with a `ForwardRef` for each undefined name."""
    return typing.get_type_hints(cls, **_AS_FORWARD_REFS)


def resolve_lazy_import(value: Any) -> Any:
    """Run the import if `value` is the placeholder that a module's `__dict__` holds until a lazy import's first use."""
    return value.resolve() if isinstance(value, _LAZY_IMPORT_TYPE) else value
