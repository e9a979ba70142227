"""Checks a `column_map` against a table, and suggests one where the columns cannot be guessed."""

from collections.abc import Callable, Collection, Iterator, Sequence
from itertools import chain, islice

from ...errors import SettingsError, short_repr, shorten
from ...messages import Hint, Message, to_message
from ...settings.column_map import KEYS, NO_ID_HINT, ColumnMap
from .cells import TableRow

PATH_KEYS = ("path",)
TIME_KEYS = ("start_seconds", "end_seconds")
MAX_SHOWN_COLUMNS = 40
MAX_SHOWN_CHARACTERS = 40  # per column
MAX_SEARCHED_ROWS = 1000  # JSON objects may omit keys, so the first row need not have every mapped column


class ColumnError(SettingsError):
    """A column is missing or ambiguous. `keys` are the keys of a `column_map` that would settle it."""

    def __init__(self, cause: str, keys: Sequence[str] = TIME_KEYS) -> None:
        super().__init__(cause)
        self.keys = keys

    def explain(self, names: Collection[str], column_map: ColumnMap) -> Message:
        """Return the message with the table's column `names`, and an example that extends the user's `column_map`."""
        example = dict(column_map) | dict.fromkeys(self.keys, "COLUMN")
        hint = Hint("name the right ones with {column_map}", column_map=ColumnMap(tuple(example.items())))
        hints: list[str | Hint] = [f"the table's columns are {format_columns(names)}", hint]
        if list(self.keys) == ["id"]:
            hints.append(NO_ID_HINT)
        return to_message(self, hints=hints)


def format_columns(names: Collection[str]) -> str:
    shown = ", ".join(repr(shorten(name, MAX_SHOWN_CHARACTERS)) for name in islice(names, MAX_SHOWN_COLUMNS))
    num_hidden = len(names) - MAX_SHOWN_COLUMNS
    return f"{shown} and {num_hidden:,} more" if num_hidden > 0 else shown


def fit_column_map(
    column_map: ColumnMap, rows: Iterator[TableRow], warn: Callable[[str], None]
) -> tuple[ColumnMap, Iterator[TableRow]]:
    """Return the part of the map that applies to this table, and the rows, each with a cell in every mapped column.

    The returned map has the table's letter case. Raises SettingsError if the table lacks a mapped column, unless that
    entry may be meant for another table.
    """
    head = []
    names: dict[str, None] = {}  # an ordered set
    for row in islice(rows, MAX_SEARCHED_ROWS):
        head.append(row)
        names |= dict.fromkeys(row.cells)
        if row.separator or names.keys() >= set(column_map.names):
            break
    if not head:
        return column_map, rows
    column_map = column_map.match_case(names)
    if column_map.is_shared:
        column_map = _drop_absent_columns(column_map, names, warn)
    missing = {key: column for key, column in column_map.items() if column and column not in names}
    if missing:
        cause = f"no column {format_columns(missing.values())}"
        if "ranges" in column_map and "ranges" not in missing:
            cause += "; with ranges=, the ID and the times must be fields of the ranges"
        if _is_plain_list(names):
            cause += f", and it was read as a list of paths that starts with {short_repr(head[0].cells['path'])}"
        raise SettingsError(ColumnError(cause, list(missing)).explain(names, column_map))
    return column_map, (_add_empty_cells(row, column_map.names) for row in chain(head, rows))


def _is_plain_list(names: Collection[str]) -> bool:
    return list(names) == ["path"]


def _drop_absent_columns(column_map: ColumnMap, names: Collection[str], warn: Callable[[str], None]) -> ColumnMap:
    """Remove the entries for other tables. Times stay or go together, since half of a range would be a wrong range."""
    has_mapped_time = any(column in names for column in column_map.units)
    kept: list[tuple[str, str]] = []
    absent = []
    for key, column in column_map.items():
        if not column:
            if not _is_plain_list(names):
                kept.append((key, column))
        elif column in names or (has_mapped_time and KEYS[key].unit):
            kept.append((key, column))
        else:
            absent.append(column)
    if absent and not _is_plain_list(names):
        warn(Message("no column {}, so that part of {column_map} is not applied to it", format_columns(absent)))
    return ColumnMap(tuple(kept))


def _add_empty_cells(row: TableRow, columns: Collection[str]) -> TableRow:
    return row._replace(cells=row.cells | {column: None for column in columns if column not in row.cells})
