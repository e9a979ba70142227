"""Unpacking cells that list several labeled time ranges, as in Charades.

id     actions                           id     actions  label  start_seconds  end_seconds
AB12C  c092 0.0 1.5;c147 2.2 4.0    →    AB12C  c092     c092   0.0            1.5
                                         AB12C  c147     c147   2.2            4.0
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Iterator
from itertools import chain

from ...errors import SettingsError, pluralize, short_repr
from .cells import TableRow, cell_value
from .columns import column_role, column_words

PACKED_RANGE = re.compile(r"(\S.*?)\s+(-?\d+(?:\.\d+)?)\s+(-?\d+(?:\.\d+)?)")
PACKED_COLUMN_WORDS = {"action", "actions", "activities", "annotations", "events", "labels", "segments"}


def unpack_ranges(rows: Iterator[TableRow], warn: Callable[[str], None]) -> Iterator[TableRow]:
    """Return one row for each packed range, or the same rows if the table has no such column."""
    head: list[TableRow] = []
    candidates: list[str] = []
    for row in rows:  # a column is recognized by its first value
        if not head and not {"start", "end", "offset"} & set(map(column_role, row.cells)):
            candidates = [name for name in row.cells if column_words(name) & PACKED_COLUMN_WORDS]
        head.append(row)
        for name in candidates:
            if _is_packed(name, cell_value(row.cells.get(name))):
                return _unpack_column(chain(head, rows), name, warn)
        candidates = [name for name in candidates if not cell_value(row.cells.get(name))]
        if not candidates:
            break
    return chain(head, rows)


def _split_ranges(text: str) -> list[str]:
    return [part.strip() for part in text.split(";") if part.strip()]


def _is_packed(column: str, text: str) -> bool:
    """One range of integers, such as `route 6 66`, is more likely a label, except in Charades' own column."""
    parts = _split_ranges(text)
    if not parts or not PACKED_RANGE.fullmatch(parts[0]):
        return False
    return column == "actions" or len(parts) > 1 or "." in text


def _unpack_column(rows: Iterable[TableRow], column: str, warn: Callable[[str], None]) -> Iterator[TableRow]:
    empty_rows, empty_ranges = list[str](), list[str]()
    for row in rows:
        parts = _split_ranges(cell_value(row.cells.get(column)))
        if not parts:
            empty_rows.append(row.place)
        for part in parts:
            if (match := PACKED_RANGE.fullmatch(part)) is None:
                raise SettingsError(
                    f"{row.place}: expected a label, a start and an end in {column!r}, such as c092 11.9 21.2, "
                    f"found {short_repr(part)}; correct or remove it"
                )
            label, start, end = match.groups()
            if float(end) <= float(start):  # the published annotations have a few
                empty_ranges.append(f"{part!r} in {row.place}")
                continue
            cells = {**row.cells, column: label, "start_seconds": start, "end_seconds": end}
            cells.setdefault("label", label)
            yield row._replace(cells=cells)
    if empty_rows:
        warn(f"skipped {pluralize(len(empty_rows), 'row')} with nothing in {column!r}, such as {empty_rows[0]}")
    if empty_ranges:
        count = pluralize(len(empty_ranges), "time range")
        warn(f"skipped {count} whose end is not after the start, such as {empty_ranges[0]}")
