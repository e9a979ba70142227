"""Keeps what a forward pass leaves outside of a model from counting as a change of that model.

    activations = {}
    layer.register_forward_hook(lambda layer, inputs, output: activations.update(layer=output))

The digest covers `activations`, since the hook uses it. The probe shows that a pass writes its key `layer`, so from
then on, digests see that key as it was before the first pass. Other keys still count.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from types import CellType
from typing import Any

Container = dict[Any, Any] | list[Any] | CellType | type

_ABSENT = object()


@dataclass
class _Overwritten:
    """The entries of a container that a pass writes, with their earlier values."""

    container: Container  # held, so that its id is not used again
    entries: dict[Any, Any] = field(default_factory=dict)


_overwritten: dict[int, _Overwritten] = {}  # by the container's id


@contextmanager
def noting_writes(containers: Sequence[Container]) -> Iterator[None]:
    """Note which entries the block changes, for `read_original_entries`."""
    copies = [_read_entries(container) for container in containers]
    try:
        yield
    finally:
        for container, before in zip(containers, copies, strict=True):
            after = _read_entries(container)
            for key in before | after:
                if before.get(key, _ABSENT) is not after.get(key, _ABSENT):
                    noted = _overwritten.setdefault(id(container), _Overwritten(container))
                    noted.entries.setdefault(key, before.get(key, _ABSENT))


def read_original_entries(container: Container) -> dict[Any, Any]:
    """Return a container's entries by key, index or name, without what forward passes have written."""
    entries = _read_entries(container)
    if id(container) not in _overwritten:
        return entries
    earlier = _overwritten[id(container)].entries
    original = {}
    for key, value in (entries | earlier).items():
        if value is not _ABSENT:
            original[key] = value
        elif not isinstance(key, str):  # a pass appended this index or module, so all later entries are from passes
            break
    return original


def _read_entries(container: Container) -> dict[Any, Any]:
    if isinstance(container, dict):
        return dict(container.items())
    if isinstance(container, list):
        return dict(enumerate(container))
    if isinstance(container, type):
        return dict(vars(container))
    try:
        return {"value": container.cell_contents}
    except ValueError:  # not assigned yet
        return {}
