"""The `column_map` setting, which says which columns of a table hold the paths, times and labels."""

import re
from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass, replace
from functools import cached_property
from typing import NamedTuple

from ..errors import SettingsError, short_repr
from ..messages import Hint, Message

COLUMN_MAP_HELP = (
    "Name a table's columns instead of having them guessed, as in path=video-name,start_seconds=t-init,"
    "end_seconds=t-end. Other keys include id, label, fps, duration_seconds, start_ms and start_frame. "
    "ranges=COLUMN reads a list of time ranges in each cell, as one row per range. "
    "An empty entry, such as id=, says that no column has this meaning."
)
NO_ID_HINT = Hint(
    "if the table's id column is not meant to name outputs, read the table with {column_map}", column_map="id="
)
ENTRY_SEPARATOR = re.compile(r",(?=[^,=]*=)")  # any other comma belongs to a column's name


class Meaning(NamedTuple):
    """What a column holds, in the terms of `inputs.tables.columns`."""

    role: str
    unit: str = ""  # only times have one


KEYS = {
    "path": Meaning("path"),
    "id": Meaning("id"),
    "label": Meaning("label"),
    "fps": Meaning("fps"),
    "ranges": Meaning("ranges"),
    "start_seconds": Meaning("start", "s"),
    "end_seconds": Meaning("end", "s"),
    "duration_seconds": Meaning("length", "s"),
    "start_ms": Meaning("start", "ms"),
    "end_ms": Meaning("end", "ms"),
    "duration_ms": Meaning("length", "ms"),
    "start_minutes": Meaning("start", "m"),
    "end_minutes": Meaning("end", "m"),
    "duration_minutes": Meaning("length", "m"),
    "start_hours": Meaning("start", "h"),
    "end_hours": Meaning("end", "h"),
    "duration_hours": Meaning("length", "h"),
    "start_frame": Meaning("start", "frames"),
    "end_frame": Meaning("end", "frames"),
    "duration_frames": Meaning("length", "frames"),
}


@dataclass(frozen=True)
class ColumnMap(Mapping[str, str]):
    """Maps our column names (`KEYS`) to a table's, as in {"start_seconds": "t-init"}. Build it with `parse_column_map`.

    An empty entry, such as {"id": ""}, says that no column has this meaning.

    Attributes:
        is_shared: Whether a command applies the map to several tables, some of which may not need it.
    """

    entries: tuple[tuple[str, str], ...] = ()
    is_shared: bool = False

    def __getitem__(self, key: str) -> str:
        return dict(self.entries)[key]

    def __iter__(self) -> Iterator[str]:
        return (key for key, _ in self.entries)

    def __len__(self) -> int:
        return len(self.entries)

    def __str__(self) -> str:
        return ",".join(f"{key}={column}" for key, column in self.entries)

    @cached_property
    def columns(self) -> dict[str, str]:
        """The mapped columns by role, such as {"start": "t-init"}."""
        return {KEYS[key].role: column for key, column in self.entries if column}

    @cached_property
    def names(self) -> tuple[str, ...]:
        """The names of the mapped columns."""
        return tuple(column for _, column in self.entries if column)

    @property
    def mapped_keys(self) -> list[str]:
        return [key for key, column in self.entries if column]

    @cached_property
    def excluded(self) -> frozenset[Meaning]:
        """The meanings that no column has."""
        return frozenset(KEYS[key] for key, column in self.entries if not column)

    def excludes(self, role: str) -> bool:
        """Return whether the map has an empty entry for a role, such as "id" or "start", in any unit."""
        return any(meaning.role == role for meaning in self.excluded)

    @cached_property
    def units(self) -> dict[str, str]:
        """The unit of each column that is mapped to a time, such as {"t-init": "s"}."""
        return {column: KEYS[key].unit for key, column in self.entries if column and KEYS[key].unit}

    @property
    def has_times(self) -> bool:
        return bool(self.units)

    @property
    def decides_times(self) -> bool:
        """Whether the map names a time or a list of ranges, or says that the table has none."""
        return self.has_times or "ranges" in self or (self.excludes("start") and self.excludes("end"))

    def for_tables(self, num_tables: int) -> ColumnMap:
        return replace(self, is_shared=num_tables > 1)

    def match_case(self, names: Collection[str]) -> ColumnMap:
        """Return the map with its columns spelled as in a table that has the columns `names`.

        A name that the table lacks is replaced if exactly one column differs from it only in letter case, and the map
        does not name that column too.
        """
        spellings = {}
        for column in self.names:
            if column not in names:
                matches = [name for name in names if name.casefold() == column.casefold()]
                if len(matches) == 1 and matches[0] not in self.names:
                    spellings[column] = matches[0]
        if not spellings:
            return self
        return replace(self, entries=tuple((key, spellings.get(column, column)) for key, column in self.entries))


NO_COLUMN_MAP = ColumnMap()


def parse_column_map(value: object) -> ColumnMap:
    """Parse None, a mapping, or text such as `path=video,start_ms=from`. Raises SettingsError."""
    if value is None:
        return NO_COLUMN_MAP
    if isinstance(value, ColumnMap):
        return value
    if isinstance(value, str):
        parts = [entry.partition("=") for entry in ENTRY_SEPARATOR.split(value)]
        if not all(equals_sign for _, equals_sign, _ in parts):
            raise _syntax_error(value)
        entries = [(key.strip(), column.strip()) for key, _, column in parts]
    elif isinstance(value, Mapping):
        entries = [(key, "" if column is None else column) for key, column in value.items()]  # `id:` in YAML
    else:
        raise _syntax_error(value)
    if not all(isinstance(column, str) for _, column in entries):
        raise _syntax_error(value)
    _check_keys(entries)
    return ColumnMap(tuple((str(key), str(column)) for key, column in entries))


def _syntax_error(value: object) -> SettingsError:
    hint = Hint("for example, {column_map}", column_map="path=video-name,start_seconds=t-init,end_seconds=t-end")
    return SettingsError(Message("{column_map} needs a column for each key, got {}", short_repr(value)), hints=[hint])


def _check_keys(entries: list[tuple[str, str]]) -> None:
    """Raise SettingsError for an unknown key, or for two keys that define the same thing."""
    key_by_role: dict[str, str] = {}
    for key, column in entries:
        if key not in KEYS:
            hint = f"the key comes first: {column}={key}" if column in KEYS else f"the keys are {', '.join(KEYS)}"
            raise SettingsError(Message("{column_map}: unknown key {}", short_repr(key)), hints=[hint])
        if not column:
            if any(other == key and other_column for other, other_column in entries):
                raise SettingsError(Message("{column_map}: {} is given twice", key), hints=["remove one"])
            continue
        role = "end" if KEYS[key].role == "length" else KEYS[key].role
        if role in key_by_role:
            cause = Message("{column_map}: {} and {} both define the {}", key_by_role[role], key, role)
            raise SettingsError(cause, hints=["remove one"])
        key_by_role[role] = key
