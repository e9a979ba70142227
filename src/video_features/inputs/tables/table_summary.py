"""Reports in one line which columns of a table were used, so that the user can notice a wrong guess."""

import logging
from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence

from ...errors import escape_unprintable, short_repr
from .cells import TableRow
from .columns import find_column

log = logging.getLogger(__name__)

# {what a command uses besides videos and times: the column's possible names}
UsedColumns = Mapping[str, Sequence[str]]
OUTPUT_NAMES: UsedColumns = {"names": ["id"]}
MAX_ALTERNATIVES = 3  # the objects of a JSON file may differ in their keys


class TableSummary:
    """Collects how a table is read: `a.csv: 9 rows; videos from 'clip', times from 'in' and 'out'`."""

    def __init__(self, location: str, used: UsedColumns) -> None:
        self._location = location
        self._used = used
        self._sources = defaultdict[str, list[str]](list)  # by what they give, such as "times"
        self._is_logged = False
        self.num_rows = 0

    def add(self, noun: str, source: str) -> None:
        if source and source not in self._sources[noun] and len(self._sources[noun]) < MAX_ALTERNATIVES:
            self._sources[noun].append(source)

    def add_columns(self, row: TableRow, columns: Mapping[str, str], *, has_times: bool) -> None:
        """Note the columns of the rows that resemble `row`. `columns` is {role: column}."""
        self.add("videos", _name_columns(row, [columns.get("path")]))
        if has_times:
            self.add("times", _name_columns(row, map(columns.get, ("start", "end" if "end" in columns else "length"))))
        for noun, names in self._used.items():
            found = (columns.get(name) or find_column(tuple(row.cells), name.casefold()) for name in names)
            column = columns.get("id") if noun in OUTPUT_NAMES else next(filter(None, found), None)
            self.add(noun, _name_columns(row, [column]))

    def log(self, *, num_empty: int = 0, is_complete: bool = True) -> None:
        """Log the line, once. A plain list has none. `num_empty` counts the videos whose list of ranges is empty."""
        if self._is_logged or not (self._sources or num_empty):
            return
        self._is_logged = True
        parts = [", ".join(f"{noun} from {' or '.join(names)}" for noun, names in self._sources.items())]
        if is_complete:
            parts.insert(0, f"{self.num_rows:,} row{'' if self.num_rows == 1 else 's'}")
        if num_empty and is_complete:
            parts.append(f"no ranges for {num_empty:,} video{'' if num_empty == 1 else 's'}")
        log.info("%s", escape_unprintable(f"{self._location}: {'; '.join(filter(None, parts))}"))


def log_query_table(file: str, rows: Sequence[TableRow], used: UsedColumns) -> None:
    """Log which columns of a table of queries were used."""
    summary = TableSummary(file, {})
    summary.num_rows = len(rows)
    for noun, names in used.items():
        for name in names:
            if any(row.cells.get(name) for row in rows):
                summary.add(noun, repr(name))
    summary.log()


def _name_columns(row: TableRow, columns: Iterable[str | None]) -> str:
    names = (row.derived_from.get(column, short_repr(column)) for column in columns if column)
    return " and ".join(dict.fromkeys(names))
