"""Keeps the side effects of a forward pass from changing the digest of a user's model.

    activations = {}
    layer.register_forward_hook(lambda layer, inputs, output: activations.update(layer=output))

The digest includes `activations`, because the hook uses that dictionary. A test pass shows that the model writes the
key `layer`. Later digests therefore use the state that this key had before the first pass. Changes to other keys still
change the digest.
"""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from types import CellType
from typing import Any

Container = dict[Any, Any] | list[Any] | CellType | type

_ABSENT = object()


@dataclass
class _Overwritten:
    """The entries of a container that a forward pass has written, with the values that they had before."""

    container: Container  # keeps the container alive, so that no other object gets its id
    entries: dict[Any, Any] = field(default_factory=dict)


_overwritten: dict[int, _Overwritten] = {}  # by the container's id


@contextmanager
def noting_writes(containers: Sequence[Container]) -> Iterator[None]:
    """Record which entries of the containers the `with` block changes, so that model digests can ignore them."""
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
    """Return a container's entries by key, index or name, without what forward passes have written.

    The container is a dictionary, list, closure cell or class that a user's model uses, for example in a hook.
    """
    entries = _read_entries(container)
    if id(container) not in _overwritten:
        return entries
    previous_values = _overwritten[id(container)].entries  # _ABSENT for a key that a forward pass has added
    original = {}
    for key, value in (entries | previous_values).items():
        if value is not _ABSENT:
            original[key] = value
        # A forward pass has added this list index or other non-string key. Each later pass will add a new key, as by
        # appending to the list, so ignore all following entries too.
        elif not isinstance(key, str):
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
