"""Expands a column that lists several time ranges in each cell, which the key `ranges` of a `column_map` names.

With `ranges=timestamps,label=sentences`:

    video  timestamps         sentences             video  start_seconds  end_seconds  sentences
    a      [[0, 2], [3, 5]]   ["Hi.", "Bye."]   →   a      0              2            Hi.
                                                    a      3              5            Bye.
"""

import ast
import json
import re
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import suppress
from dataclasses import replace
from itertools import chain, groupby, islice
from typing import Any

from ...errors import SettingsError, pluralize, short_repr
from ...messages import Hint, Message
from ...settings.column_map import KEYS, ColumnMap, Meaning
from .cells import TableRow, cell_value, parse_time_pair, to_plain_items, try_parse_time
from .column_mapping import MAX_SEARCHED_ROWS
from .columns import PATH_ROLES, SAMPLE_ROWS, column_role, column_unit, flatten_known_cells
from .label_files import CONVERT_HINT
from .limits import MAX_LITERAL_CHARACTERS, check_column_count, is_too_deep

KEYS_BY_MEANING = {meaning: key for key, meaning in KEYS.items()}  # {Meaning("start", "ms"): "start_ms", …}
OUTER_ID = "parent_id"  # a column `id` would give all ranges of a row the same output name
LIST_OF_TEXTS = re.compile(r"""\s*\[\s*(['"]|nan,)""")
# Time ranges within a cell: [{"start": 1, …}], [{"segment": [1, 2]}], [[1, 2], [3, 4]] or [["0:01", "0:02"]].
NESTED_RANGES = re.compile(
    r"""(?i)["'](\w*(start|begin|onset)\w*|segments?|timestamps?)["']\s*:\s*["'\[]*\d"""
    r"""|\[\s*[\[(]["']?[\d:.]+["']?,\s*["']?[\d:.]+["']?[\])]"""
)


class NestedRanges:
    """Turns each item of the mapped list into a row.

    Args:
        find_video_column: Returns the column that names the videos in these rows, or "".

    Attributes:
        column_map: The map for the new rows.
        num_empty: How many of the table's rows so far had no range.
    """

    def __init__(self, column_map: ColumnMap, find_video_column: Callable[[list[TableRow]], str]) -> None:
        self._column = column_map["ranges"]
        self._find_video_column = find_video_column
        unit = column_map.units.get(self._column) or column_unit(self._column) or "s"  # as in `start_ms=COLUMN`
        keys = {role: KEYS_BY_MEANING[Meaning(role, unit)] for role in ("start", "end")}
        keys |= {KEYS[key].role: key for key, name in column_map.items() if name == self._column}
        self._pair_names = [keys["start"], keys.get("length", keys["end"])]
        self._has_plain_pairs = self._pair_names == ["start_seconds", "end_seconds"]
        entries = tuple((key, name) for key, name in column_map.items() if name != self._column or key == "ranges")
        self.column_map = replace(column_map, entries=entries)
        self.num_empty = 0

    def expand(self, rows: Iterable[TableRow]) -> Iterator[TableRow]:
        for _, group in groupby(rows, key=lambda row: (tuple(row.cells), row.ignored)):
            sample = list(islice(group, SAMPLE_ROWS))
            video_column = self._find_video_column(sample)
            for row in chain(sample, group):
                try:
                    yield from self._expand_row(row, video_column)
                except SettingsError as error:
                    raise SettingsError(Message("{}: {}", row.place, error)) from None

    def _expand_row(self, row: TableRow, video_column: str) -> Iterator[TableRow]:
        cell = row.cells.get(self._column)
        items = list_ranges(cell)
        if items is None:
            raise SettingsError(f"expected a list of time ranges in {self._column!r}, found {short_repr(cell)}")
        label_column = self.column_map.columns.get("label", "")
        label = row.cells.get(label_column)
        labels = parse_list(label)
        if labels is None and isinstance(label, str) and LIST_OF_TEXTS.match(label):
            raise SettingsError(f"cannot read the list of labels in {label_column!r}: {short_repr(label)}")
        if labels is not None and len(labels) != len(items):
            counts = f"{pluralize(len(items), 'range')}, but {label_column!r} has {pluralize(len(labels), 'label')}"
            raise SettingsError(f"{self._column!r} has {counts}", hints=["give each range one label"])
        if not items:
            self.num_empty += 1
        outer = self._select_outer_cells(row, video_column)
        ignored = {name for name in outer if name != video_column and column_role(name) != "fps"}
        for index, item in enumerate(items):
            cells = outer.copy()
            if labels is not None:
                cells[label_column] = labels[index]
            fields = self._read_item(item)
            if video_column in fields:  # as with repeated columns in CSV
                if video_column in (self.column_map.columns.get("id"), label_column):
                    raise SettingsError(
                        f"{video_column!r} is both the column of videos and a field of the ranges",
                        hints=[f"to map the field, call it {video_column}_2"],
                    )
                fields[f"{video_column}_2"] = fields.pop(video_column)
            other_videos = {name for name in fields if video_column and column_role(name) in PATH_ROLES[:-1]}
            derived_from = row.derived_from
            if not isinstance(item, dict):
                derived_from = {**derived_from, **dict.fromkeys(fields, repr(self._column))}
            yield row._replace(
                place=f"{row.place}, range {index + 1}",
                cells=cells | fields,
                ignored=frozenset(((ignored - fields.keys()) | other_videos).difference(self.column_map.names)),
                derived_from=derived_from,
            )

    def _select_outer_cells(self, row: TableRow, video_column: str) -> dict[str, Any]:
        """Return the cells that all ranges of a row share. They give neither the times nor the output name."""
        own = {*self.column_map.units, self.column_map.columns.get("id"), "start_seconds", "end_seconds"}
        cells = {name: cell for name, cell in row.cells.items() if name not in own or name == video_column}
        may_name_outputs = "id" not in (video_column, *self.column_map.names) and not self.column_map.excludes("id")
        if "id" in cells and may_name_outputs:
            cells[OUTER_ID] = cells.pop("id")
        return cells

    def _read_item(self, item: Any) -> dict[str, Any]:
        if isinstance(item, dict):
            check_column_count(item)
            fields = {str(name): cell for name, cell in item.items()}
            if not (self._has_plain_pairs or self.column_map.has_times or any(map(column_unit, fields))):
                start, end = self._pair_names
                raise SettingsError(
                    f"{start} and {end} apply to pairs, but {self._column!r} lists objects",
                    hints=[f"map their fields, as in {start}=FIELD,{end}=FIELD"],
                )
            return fields | flatten_known_cells(fields)
        pair = parse_time_pair(item) if isinstance(item, str) else item
        if not isinstance(pair, list | tuple) or len(pair) != 2:
            raise SettingsError(
                f"expected a start and an end, or an object, in {self._column!r}, found {short_repr(item)}"
            )
        return dict(zip(self._pair_names, pair, strict=True))


def match_nested_case(
    column_map: ColumnMap, ranges_column: str, rows: Iterator[TableRow]
) -> tuple[ColumnMap, Iterator[TableRow]]:
    """Return the map in the letter case of the table's columns and of the fields of its ranges, and the same rows.

    `ranges_column` is the table's spelling of the column that the map names for `ranges`.
    """
    other_names = set(column_map.names) - {column_map["ranges"]}
    head = []
    names: set[str] = set()
    for row in islice(rows, MAX_SEARCHED_ROWS):
        head.append(row)
        names.update(row.cells)
        for item in parse_list(row.cells[ranges_column]) or []:
            if isinstance(item, dict):
                names.update(_read_fields(item))
        if names >= other_names:
            break
    matched = column_map.match_case(names)
    entries = []
    for key, column in column_map.items():
        entries.append((key, ranges_column if column == column_map["ranges"] else matched[key]))
    return replace(column_map, entries=tuple(entries)), chain(head, rows)


def _read_fields(item: dict[Any, Any]) -> dict[str, Any]:
    fields = {str(name): cell for name, cell in item.items()}
    return fields | flatten_known_cells(fields)


def parse_list(cell: Any) -> list[Any] | None:
    """Return a list, or the list that a text spells in JSON or as a Python literal. Return None for any other cell."""
    if isinstance(cell, str) and cell.lstrip().startswith(("[", "(")):
        with suppress(ValueError, RecursionError):
            return parse_list(json.loads(cell))
        if len(cell) <= MAX_LITERAL_CHARACTERS:
            with suppress(ValueError, TypeError, SyntaxError, RecursionError, MemoryError):
                cell = ast.literal_eval(cell.strip())  # only parses, and runs no code
    return list(cell) if isinstance(cell, list | tuple) and not is_too_deep(cell) else None


def list_ranges(cell: Any) -> list[Any] | None:
    """Return the items of a cell, or None if it is no list. A single pair or object is one item."""
    if isinstance(cell, dict):
        cell = [cell]
    elif isinstance(cell, str) and cell.lstrip().startswith("{"):
        cell = f"[{cell}]"
    items = parse_list(cell)
    if items is None:
        return None if cell_value(cell) else []
    is_one_pair = len(items) == 2 and all(try_parse_time(item) is not None for item in items)
    return [items] if is_one_pair else items


def find_nested_column(row: Mapping[str, Any]) -> str | None:
    """Return the column that contains a list of time ranges, if the row has no range of its own."""
    containers = (name for name, cell in row.items() if not isinstance(cell, str) or cell.startswith(("[", "{")))
    nested = next((name for name in containers if NESTED_RANGES.search(str(to_plain_items(row[name])))), None)
    if nested is None or any(_has_time(name, cell) for name, cell in row.items() if name != nested):
        return None
    return nested


def suggest_ranges(column: str, cell: Any, column_map: ColumnMap) -> Hint:
    """Return how to read the ranges that `find_nested_column` has found."""
    first = next(iter(list_ranges(cell) or []), None)
    if isinstance(first, dict):
        is_readable = any(_has_time(name, value) for name, value in _read_fields(first).items())
    else:
        is_readable = parse_time_pair(first) is not None
    if not is_readable:  # they are nested more deeply
        return Hint("to use them, {}", CONVERT_HINT)
    return Hint("to use them, give {column_map}", column_map=ColumnMap((*column_map.entries, ("ranges", column))))


def _has_time(column: str, cell: Any) -> bool:
    role = column_role(column)
    if role in ("start", "end", "offset"):
        return bool(cell_value(cell))
    return role == "when" and parse_time_pair(cell) is not None
