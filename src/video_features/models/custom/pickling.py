"""Pickles a model for a worker process, including its lambdas and any classes defined in a notebook."""

from __future__ import annotations

import io
import pkgutil
import sys
from dataclasses import Field
from types import FunctionType, ModuleType
from typing import Any

import cloudpickle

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
        # A library's closure is pickled by value. Note its globals now, so that the branch above catches them later.
        if isinstance(value, FunctionType) and value.__closure__ and is_library_path(value.__code__.co_filename):
            self._note_globals(value)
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
