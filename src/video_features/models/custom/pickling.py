"""Pickles a model for a worker process, including its lambdas and any classes defined in a notebook."""

import importlib
import io
import pkgutil
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import Field
from types import FunctionType, ModuleType
from typing import Any, ForwardRef

import cloudpickle

from ..._utils.bytecode import iter_instructions
from ..._utils.introspection import get_annotations, resolve_lazy_import
from ...settings import FeatureSettings
from .library_paths import is_library_path


def pickle_model(model: object) -> bytes:
    file = io.BytesIO()
    _ModelPickler(file).dump(model)
    return file.getvalue()


class _ModelPickler(cloudpickle.Pickler):  # type: ignore[misc]
    def __init__(self, file: io.BytesIO) -> None:
        super().__init__(file)
        self._library_globals: dict[int, str] = {}  # {id of a library's global object: "module:name"}

    def reducer_override(self, value: object) -> Any:
        """Pickle the fields of our settings classes, and the globals of libraries, by reference.

        A copied field would look as if the user's class had redeclared the setting, and we would no longer apply it.
        """
        if isinstance(value, Field):
            owner = _find_owner(value)
            if owner is not None:
                return _get_field, (owner, value.name)
        if id(value) in self._library_globals:
            return pkgutil.resolve_name, (self._library_globals[id(value)],)
        if isinstance(value, ForwardRef):  # it holds all globals of its module
            return str, (value.__forward_arg__,)
        if not isinstance(value, FunctionType) or _is_importable(value):
            return super().reducer_override(value)
        _run_lazy_imports(value)
        # Note the globals of a library's closure now, so that the branch above catches them later.
        if value.__closure__ and is_library_path(value.__code__.co_filename):
            self._note_globals(value)
        with _tolerating_undefined_annotations(value):
            return super().reducer_override(value)

    def _note_globals(self, function: FunctionType) -> None:
        """Note the global objects that a library's closure uses, so that they are pickled by reference.

        A closure such as a hook of transformers must share these objects with its library in the worker process.
        """
        module = function.__globals__.get("__name__", "")
        if module == "__main__" or module not in sys.modules:
            return
        for name in function.__globals__.keys() & function.__code__.co_names:
            value = function.__globals__[name]
            if not callable(value) and not isinstance(value, ModuleType):
                self._library_globals[id(value)] = f"{module}:{name}"


def _is_importable(function: FunctionType) -> bool:
    """Return whether a function is pickled as its name, and not with its code and globals."""
    with suppress(ImportError, AttributeError, ValueError):
        is_in_module = function.__module__ != "__main__" and function.__module__ in sys.modules
        return is_in_module and pkgutil.resolve_name(f"{function.__module__}:{function.__qualname__}") is function
    return False


def _run_lazy_imports(function: FunctionType) -> None:
    """Run the lazy imports that a function uses, as calling it would. Their placeholders cannot be pickled."""
    instructions = list(iter_instructions(function.__code__))
    global_names = {item.argval for item in instructions if item.opname in ("LOAD_GLOBAL", "LOAD_NAME")}
    for name in global_names & function.__globals__.keys():
        function.__globals__[name] = resolve_lazy_import(function.__globals__[name])
    # After `lazy import a.b`, the submodule is imported only when it is used, and a worker would get `a` without it.
    names = global_names | {item.argval for item in instructions if item.opname == "LOAD_ATTR"}
    for module in list(getattr(sys, "lazy_modules", ())):
        if "." in module and names.issuperset(module.split(".")):
            with suppress(ImportError):  # `lazy from a import b` lists `a.b`, even if `b` is no module
                importlib.import_module(module)


@contextmanager
def _tolerating_undefined_annotations(function: Any) -> Iterator[None]:
    """Let cloudpickle read `__annotations__`, even if a name in them is imported only under `TYPE_CHECKING`."""
    annotate = getattr(function, "__annotate__", None)
    function.__annotations__ = get_annotations(function)
    try:
        yield
    finally:
        if annotate is not None:
            function.__annotate__ = annotate  # which also resets `__annotations__`


def _find_owner(field: Field[Any]) -> type[FeatureSettings] | None:
    """Return a settings class of this package that holds this same `Field` object, or None."""
    package = __name__.partition(".")[0]
    pending = [FeatureSettings]
    while pending:
        cls = pending.pop(0)
        if cls.__module__.startswith(f"{package}.") and _get_field(cls, field.name) is field:
            return cls
        pending += cls.__subclasses__()
    return None


def _get_field(cls: type[FeatureSettings], name: str) -> Field[Any] | None:
    return cls.__dataclass_fields__.get(name)
