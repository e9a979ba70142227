"""Tracks which columns of a video list a user's model reads, and hashes their values so that a rerun sees changes.

Reads of `video.path` and `video.name` are tracked in the same way, as two pseudo-columns.
"""

import copy
import json
from collections.abc import Iterator, Mapping
from typing import Any

from ..errors import SettingsError
from ..media import Identity
from ..messages import Message
from ..storage.atomic_write import short_hash

ALL_NAMES = ""  # a pseudo-column whose value is the list of all column names
ABSENT = ""  # saved instead of a hash if the row has no such column
CELL_BY_PROPERTY = {"path": "<video.path>", "name": "<video.name>"}  # the names of these pseudo-columns
FILE_CELLS = frozenset(CELL_BY_PROPERTY.values())


class UnknownCells(dict[str, Any]):
    """A placeholder for the unknown table row of a video that `--retry-failed` took from the run log.

    The run log does not store the columns of the original video list.
    """


class RowColumns(Mapping[str, Any]):
    """A read-only row that records which columns are looked up, even if they do not exist."""

    def __init__(self, cells: Mapping[str, Any] | None, *, has_segment_table: bool = False) -> None:
        self._has_segment_table = has_segment_table
        self._cells = {} if cells is None else cells
        self._read_names: set[str] = set()

    def __getitem__(self, name: str) -> Any:
        self._note(name)
        if name in self._cells:
            return copy.deepcopy(self._cells[name])
        if self._has_segment_table:
            raise KeyError(
                f"no column {name}: video.columns does not include the columns of a segment table; "
                "to read them, pass that table as the list of videos instead"
            )
        raise KeyError(f"no column {name}; this video has {', '.join(self._cells) or 'none'}")

    def __iter__(self) -> Iterator[str]:
        self._note(ALL_NAMES)
        return iter(self._cells)

    def __len__(self) -> int:
        self._note(ALL_NAMES)
        return len(self._cells)

    def __repr__(self) -> str:
        return repr(dict(self))

    def __deepcopy__(self, memo: object) -> RowColumns:
        return self  # lookups in a copy would go unnoticed

    def note_file_property(self, name: str) -> None:
        """Record that the model has read the video's "path" or "name"."""
        self._read_names.add(CELL_BY_PROPERTY[name])

    def hash_read_cells(self, identity: Identity) -> dict[str, str]:
        digests = hash_cells(add_file_cells(self._cells, identity))
        return {name: digests.get(name, ABSENT) for name in sorted(self._read_names)}

    def _note(self, name: str) -> None:
        if isinstance(self._cells, UnknownCells):
            cause = Message("{retry_failed} does not have the columns of the failed videos")
            raise SettingsError(cause, hints=["also give the list or the videos again"])
        self._read_names.add(str(name))


def add_file_cells(cells: Mapping[str, Any] | None, identity: Identity) -> dict[str, Any]:
    """Return the cells of a video's row, together with the video's path and name."""
    return {**(cells or {}), CELL_BY_PROPERTY["path"]: identity.address, CELL_BY_PROPERTY["name"]: identity.name}


def hash_cells(cells: Mapping[str, Any] | None) -> dict[str, str]:
    """Return {column: hash of its value}. Only hashes are saved, because the values may be long or private."""
    cells = cells or {}
    values = {**cells, ALL_NAMES: [name for name in cells if name not in FILE_CELLS]}
    return {name: short_hash(json.dumps(value, default=_to_json), 16) for name, value in values.items()}


def list_changed_columns(read: Mapping[str, str] | None, cells: Mapping[str, Any] | None) -> list[str]:
    """Return the columns whose values have changed. `read` holds their saved hashes, and `cells` the current row."""
    if not read:
        return []
    current = hash_cells(cells)
    changed = [name for name, digest in read.items() if current.get(name, ABSENT) != digest]
    return ["the header" if name == ALL_NAMES else name for name in changed]


def _to_json(value: Any) -> Any:
    return value.tolist() if hasattr(value, "tolist") else repr(value)  # the repr of an array is abbreviated
