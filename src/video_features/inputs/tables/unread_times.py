"""Refuses tables whose rows would stand for more of a video than they mean.

st, duration              a range, by the names
label_start, label_end    a range, by the names
a = 0.4, b = 1.2          may be a range, because the second number is greater
a = 3.8, b = 0.6          no range
aspect_ratio, resolution  no range, by the names
season = 1, episode = 2   whole numbers: may be a range only if they differ between the rows of one video
bmi = 21.5, duration = 4  the same for any numbers, if the names do not look like times
start                     lacks its end, if it differs between the rows of one video
"""

from collections.abc import Collection, Mapping, Sequence
from itertools import pairwise
from string import digits
from typing import Any

from ...errors import SettingsError
from ...messages import Hint
from ...settings.column_map import ColumnMap, Meaning
from .cells import cell_value, parse_time_pair, try_parse_time
from .columns import (
    END_WORDS,
    RANGE_WORDS,
    START_WORDS,
    UNNAMED_COLUMN,
    VAGUE_WORDS,
    column_role,
    column_unit,
    column_words,
    explain_possible_range,
    may_hold_times,
)
from .nested_ranges import KEYS_BY_MEANING, list_ranges

type Rows = Sequence[Mapping[str, Any]]

WITHOUT_TIMES = {"start_seconds": "", "end_seconds": ""}
LIKELY_START_WORDS = (START_WORDS - VAGUE_WORDS) | {"st", "beg", "bgn"}
LIKELY_END_WORDS = (END_WORDS - VAGUE_WORDS) | {"ed", "et"}
POSITION_WORDS = RANGE_WORDS | LIKELY_START_WORDS | LIKELY_END_WORDS | {"t", "pos", "position"}
MEASURE_WORDS = {
    *("mos", "dmos", "mean", "avg", "std", "stdev", "stddev", "variance", "ratio", "resolution", "bitrate", "rate"),
    *("aesthetic", "motion", "flow", "sharpness", "blur", "brightness", "contrast", "similarity", "psnr", "ssim"),
}


class OneRangePerVideo:
    """For columns that are safe to read as they are only if each video has a single value in them."""

    def __init__(self, columns: Collection[str], error: SettingsError) -> None:
        self._columns = columns
        self._error = error

    def check(self, path: str, cells: Mapping[str, Any], seen: dict[str, list[str]]) -> None:
        """Raise the error if `seen`, which maps each video to its first values, has other values for this video."""
        values = [cell_value(cells[name]) for name in self._columns]
        if seen.setdefault(path, values) != values:
            raise self._error


def require_one_start(column: str, column_map: ColumnMap) -> OneRangePerVideo:
    """Return the check for a table that has starts, but no ends."""
    to_end = {**column_map, "end_seconds": ""}
    if not column_map.has_times:
        to_end = {**_build_entries(start=column), **to_end}
    hints: list[str | Hint] = [
        "add a column with the ends",
        Hint(
            "if each row extends to the end of its video, give {column_map}",
            column_map=ColumnMap(tuple(to_end.items())),
        ),
    ]
    return OneRangePerVideo([column], SettingsError("several rows of this video have a start, but no end", hints=hints))


def check_no_unread_times(
    rows: Rows, names: Sequence[str], unknown: Collection[str], column_map: ColumnMap
) -> OneRangePerVideo | None:
    """Raise SettingsError if columns are likely a time range. If that depends on further rows, return their check.

    Args:
        names: The columns that have no other purpose.
        unknown: The unknown columns that hold only numbers or ranges.
    """
    times = _find_range(rows, names, unknown)
    if not times:
        return None
    error = explain_possible_range(times, WITHOUT_TIMES, column_map)
    columns = list(times.values())
    cells = [cell_value(row[name]) for row in rows for name in columns]
    has_only_integers = all(cell.isdigit() for cell in cells if cell)
    bounds = list(filter(_is_named_as_bound, columns))
    is_named_as_range = len(bounds) == 2 or any(map(may_hold_times, bounds))  # but not `start_year` alone
    has_pairs = any(map(parse_time_pair, cells))
    if is_named_as_range or has_pairs or (not has_only_integers and any(map(_looks_like_time_name, columns))):
        raise error
    return OneRangePerVideo(columns, error)


def find_nested_times(rows: Rows, names: Sequence[str], column_map: ColumnMap) -> tuple[str, SettingsError] | None:
    """Return the first of the columns `names` whose objects may hold a time range, and the error that says so."""
    for name in names:
        objects = [item for row in rows for item in list_ranges(row[name]) or [] if isinstance(item, dict)]
        fields = [field for field in objects[0] if isinstance(field, str)] if objects else []
        if times := _find_range(objects, fields, unknown=()):
            return name, explain_possible_range({"ranges": name, **times}, WITHOUT_TIMES, column_map)
    return None


def require_one_nested_cell(column: str, cell: Any, error: SettingsError, *, has_ids: bool) -> OneRangePerVideo | None:
    """Return the check for rows that may each be a part of a video: they have their own names, or a single object.

    Otherwise a row lists the annotations of a whole video, as in ActivityNet, and its output is named after the video.
    """
    is_object = isinstance(cell, dict) or cell_value(cell).startswith("{")
    return OneRangePerVideo([column], error) if has_ids or is_object else None


def _find_range(rows: Rows, names: Sequence[str], unknown: Collection[str]) -> dict[str, str]:
    """Return the entries of a `column_map` for the most likely range among the columns `names`, if there is one."""
    names = [name for name in names if not column_words(name) & MEASURE_WORDS or _is_named_as_bound(name)]
    for name in names:
        if name in unknown and any(parse_time_pair(row[name]) for row in rows):
            return _build_entries(start=name, end=name)

    numeric = [name for name in names if _is_mostly_numeric(rows, name)]
    starts = [name for name in numeric if column_words(name) & LIKELY_START_WORDS]
    ends = [name for name in numeric if column_words(name) & LIKELY_END_WORDS and name not in starts]
    lengths = [name for name in numeric if column_role(name) == "length"]
    others = [name for name in numeric if name in unknown or _has_unknown_name(name)]
    others = [name for name in others if name not in starts + ends]
    if starts and lengths and not ends:
        return _build_entries(start=starts[0], length=lengths[0])
    if starts or ends:
        bounds = {"start": starts or others, "end": ends or others}
        return _build_entries(**{role: found[0] for role, found in bounds.items() if found})

    for first, second in pairwise(name for name in numeric if name in others + lengths):
        if first in lengths:  # a start comes before its duration
            continue
        if second in lengths:
            return _build_entries(start=first, length=second)
        if _is_mostly_ascending(rows, first, second):
            return _build_entries(start=first, end=second)
    return {}


def _looks_like_time_name(name: str) -> bool:
    """Return whether a name suggests a point in time, as `pos` does, or nothing at all, as `a`, `t2` and `3` do."""
    words = column_words(name)
    is_symbol = all(len(word.rstrip(digits)) <= 1 for word in words) or UNNAMED_COLUMN.fullmatch(name) is not None
    return is_symbol or (column_role(name) != "length" and not words.isdisjoint(POSITION_WORDS))


def _has_unknown_name(name: str) -> bool:
    return may_hold_times(name) and not UNNAMED_COLUMN.fullmatch(name)


def _is_named_as_bound(name: str) -> bool:
    return bool(column_words(name) & (LIKELY_START_WORDS | LIKELY_END_WORDS))


def _is_mostly_numeric(rows: Rows, name: str) -> bool:
    cells = filter(None, (cell_value(row.get(name)) for row in rows))
    return _is_at_least_half([try_parse_time(cell) is not None for cell in cells])


def _is_mostly_ascending(rows: Rows, first: str, second: str) -> bool:
    """Annotations may have a few reversed ranges, and a missing or negative end for the end of the video."""
    votes = []
    for row in rows:
        start, end = try_parse_time(row.get(first)), try_parse_time(row.get(second))
        if start is not None and end is not None:
            votes.append(end < 0 <= start or start < end)
    return _is_at_least_half(votes)


def _is_at_least_half(votes: Sequence[bool]) -> bool:
    return any(votes) and 2 * sum(votes) >= len(votes)


def _build_entries(**columns: str) -> dict[str, str]:
    """Convert {role: column} to {key of a `column_map`: column}."""
    return {KEYS_BY_MEANING[Meaning(role, column_unit(name) or "s")]: name for role, name in columns.items()}
