"""Pickles a model for a worker process, with its lambdas and the classes of a notebook."""

from __future__ import annotations

import io
from dataclasses import Field
from typing import Any

import cloudpickle

from ...settings import FeatureSettings


def pickle_model(model: object) -> bytes:
    file = io.BytesIO()
    _ModelPickler(file).dump(model)
    return file.getvalue()


class _ModelPickler(cloudpickle.Pickler):  # type: ignore[misc]
    def reducer_override(self, value: object) -> Any:
        """Pickle our own settings by reference. A copy would count as redeclared by the plug-in, and have no effect."""
        if isinstance(value, Field):
            owner = _find_owner(value)
            if owner is not None:
                return _get_field, (owner, value.name)
        return super().reducer_override(value)


def _find_owner(field: Field[Any]) -> type[FeatureSettings] | None:
    """Return a settings class of this package that has this very field."""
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
