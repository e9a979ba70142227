"""Reads the start and the end of each row of a table, in seconds."""

import datetime
import re
from collections.abc import Callable, Iterable
from decimal import Decimal
from typing import Any

from ...errors import SettingsError, pluralize, short_repr
from ...messages import Hint, Message
from ...settings.column_map import ColumnMap
from .cells import (
    TableRow,
    cell_text,
    cell_value,
    parse_cell_fps,
    parse_cell_seconds,
    parse_cell_timecode,
    parse_time_pair,
    try_parse_time,
)
from .column_mapping import ColumnError
from .columns import check_units, column_unit
from .label_files import CONVERT_HINT
from .timecode_origins import TimecodeOrigins

TIME_ROLES = {"start", "end", "length"}
NO_TIME = Decimal(-1)  # tables of clips, such as those of PHOENIX-2014T, list this start and end
PRECUT_HINT = Hint("if the files are already cut to their time ranges, {precut} reads them whole", precut=True)


class RowTimeParser:
    """Parses the times of one table's rows, and warns about missing or negative times.

    Args:
        fps: The frame rate for rows that have none of their own.
        needs_times: Whether the table is only used for its time ranges, as with `--segments`.
    """

    def __init__(
        self, fps: Decimal | None, warn: Callable[[str], None], *, precut: bool | None, needs_times: bool
    ) -> None:
        self._fps = fps
        self._warn = warn
        self._precut = precut
        self._needs_times = needs_times
        # The time roles ("start", "end", "length") found in the rows so far. JSON rows may differ in their keys.
        self._seen_roles: set[str] = set()
        self._has_reported_empty_start = False
        self._has_decimal_commas = False
        self._negative_starts: list[Decimal] = []
        self._clock_times = _ClockTimeCheck()
        self._origins = TimecodeOrigins(warn)

    def detect_decimal_commas(self, sample: list[TableRow], columns: dict[str, str]) -> None:
        """Decide from the first rows with these columns whether a comma in a time is a decimal point."""
        self._has_decimal_commas = _uses_decimal_commas(sample, columns)

    def warn_about_all_rows(self) -> None:
        """Log the warnings that need the entire table."""
        if not self._precut:
            self._clock_times.warn_if_ambiguous(self._warn)
        if self._negative_starts and not self._precut:
            count, lowest = pluralize(len(self._negative_starts), "range"), float(min(self._negative_starts))
            self._warn(f"reading {count} with a negative start from 0 s; the lowest start is {lowest:g} s")

    def parse(
        self, columns: dict[str, str], row: TableRow, path: str, column_map: ColumnMap, *, is_label_file: bool
    ) -> tuple[float | None, float | None]:
        """Return a row's start and end in seconds, each None if absent.

        `columns` maps roles to column names, as in {"start": "onset"}.
        """
        cells = _get_time_cells(row, columns)
        if self._precut and NO_TIME in map(try_parse_time, cells.values()):
            return None, None
        self._clock_times.add(cells.values())
        fps = self._fps
        if "fps" in columns:
            fps = parse_cell_fps(row.cells[columns["fps"]]) or self._fps
        times = self._convert_times(cells, columns, row, path, fps, column_map) if cells else {}
        # A label file lists the segments of one video, so a row without times means nothing.
        if "path" not in columns and is_label_file and not times and not find_missing_time(row, columns):
            raise SettingsError("this row has neither a start nor an end; remove it")
        start, end = times.get("start"), times.get("end")
        if start == end == NO_TIME and self._precut is None:
            raise SettingsError("the start and the end are -1", hints=[PRECUT_HINT])
        if "length" in times:
            if start is not None:
                end = start + times["length"]
            elif "end" not in columns:  # if both the start and the end are empty, the row means the entire video
                end = times["length"]
        if None in (start, end) and find_missing_time(row, columns):
            # An empty range fails this row alone, also after the table is saved.
            known = max(Decimal(0), times.get("start", times.get("end", Decimal(0))))
            return float(known), float(known)
        self._check_missing_times(row, columns, start, end)
        ends_after_zero = start != NO_TIME if end is None else end > 0
        if start is not None and start < 0 and ends_after_zero:
            self._negative_starts.append(start)
            start = Decimal(0)
        return _to_float(start), _to_float(end)

    def _convert_times(
        self,
        cells: dict[str, Any],
        columns: dict[str, str],
        row: TableRow,
        path: str,
        fps: Decimal | None,
        column_map: ColumnMap,
    ) -> dict[str, Decimal]:
        """Convert {role: cell} to {role: seconds from the start of the video at `path`}."""
        if not column_map.has_times:
            check_units({columns[role]: cell for role, cell in cells.items()})
        timecodes = {}
        for role in ("start", "end"):
            if timecode := parse_cell_timecode(cells.get(role)):
                timecodes[role] = timecode
        if fps and timecodes:
            cells = cells | self._origins.to_elapsed(timecodes, path, row, fps)
        return {role: self._to_seconds(columns[role], cell, fps, column_map) for role, cell in cells.items()}

    def _check_missing_times(
        self, row: TableRow, columns: dict[str, str], start: Decimal | None, end: Decimal | None
    ) -> None:
        """Warn if a row's empty start may be a mistake. An empty end is fine: it means the video's end.

        `columns` maps roles, such as "start", to column names. An empty start is reported once, and only if some row
        has had a column for it.
        """
        self._seen_roles |= TIME_ROLES & columns.keys()
        if self._needs_times and not self._seen_roles:
            if len(row.cells) > 1:  # a table, not a plain list of paths
                raise ColumnError(f"no start or end column; if there is none, {CONVERT_HINT}")
            self._warn("it has no times, so each video is one segment")
        lacks_start = start is None and "start" in self._seen_roles and (end is not None or self._needs_times)
        if lacks_start and not self._has_reported_empty_start:
            self._has_reported_empty_start = True
            name = columns.get("start", "start")
            self._warn(f"{row.place}: {name} is empty, perhaps a missing annotation; all such rows start at 0 s")

    def _to_seconds(self, name: str, cell: Any, fps: Decimal | None, column_map: ColumnMap) -> Decimal:
        unit = column_map.units.get(name) or column_unit(name)
        try:
            return parse_cell_seconds(cell, unit, fps, commas=self._has_decimal_commas)
        except SettingsError as error:
            raise SettingsError(Message("{}={}: {}", name, cell, error)) from None
        except ValueError, ArithmeticError:
            error_type = SettingsError if column_map.has_times else ColumnError  # the guess may be wrong
            raise error_type(f"{name} must be a time, such as 62.5 or 00:01:02.5, got {short_repr(cell)}") from None


class _ClockTimeCheck:
    """Detects minutes and seconds, such as 01:02, that Excel or a table library has read as hours and minutes."""

    def __init__(self) -> None:
        self._latest = datetime.time()
        self._has_seconds = False

    def add(self, cells: Iterable[Any]) -> None:
        for cell in cells:
            if isinstance(cell, datetime.time) and cell.tzinfo is None:
                self._latest = max(self._latest, cell)
                self._has_seconds |= bool(cell.second or cell.microsecond)

    def warn_if_ambiguous(self, warn: Callable[[str], None]) -> None:
        if self._latest > datetime.time() and not self._has_seconds:
            cause = f"all times are whole minutes, such as {self._latest}, and are read as hours, minutes and seconds"
            hint = f"if {self._latest:%H:%M} was meant as minutes and seconds, load the time columns as text"
            warn(Message("{}", cause, hints=[hint]))


def _uses_decimal_commas(rows: list[TableRow], columns: dict[str, str]) -> bool:
    """Detect the CSV of European spreadsheets, which has semicolons between cells and times such as 1,5."""
    if rows[0].separator != ";":
        return False
    time_columns = [name for role, name in columns.items() if role in TIME_ROLES]
    return any(re.search(r"\d,\d", cell_text(row.cells[name])) for row in rows for name in time_columns)


def find_missing_time(row: TableRow, columns: dict[str, str]) -> str | None:
    """Return the column in which a row has a marker such as `NA` in place of a time that it needs."""
    has_value = {role: bool(cell_value(row.cells[name])) for role, name in columns.items() if role in TIME_ROLES}
    has_end = has_value.get("end") or has_value.get("length")
    for role in has_value:
        is_marker = not has_value[role] and cell_text(row.cells[columns[role]])
        if is_marker and (role == "start" or not has_end):
            return columns[role]
    return None


def _get_time_cells(row: TableRow, columns: dict[str, str]) -> dict[str, Any]:
    """Return {role: cell} for the times that a row has. If the row has an end, its length is left out."""
    cells = {}
    for role, name in columns.items():
        if role in TIME_ROLES and cell_value(row.cells[name]):
            cells[role] = row.cells[name]
    if "start" in cells and columns["start"] == columns.get("end"):  # one cell holds both times
        name, cell = columns["start"], cells["start"]
        pair = parse_time_pair(cell)
        if pair is None:
            raise SettingsError(f"{name} must be a start and an end, such as [1.5, 4], got {short_repr(cell)}")
        return {"start": pair[0], "end": pair[1]}
    if "end" in cells:
        cells.pop("length", None)
    return cells


def _to_float(seconds: Decimal | None) -> float | None:
    return None if seconds is None else float(seconds)
