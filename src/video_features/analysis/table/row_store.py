"""Holds the rows of a table on disk, to select them by an SQL condition and to summarize them in bounded memory."""

import logging
import math
import pickle
import sqlite3
import tempfile
from collections.abc import Iterable, Iterator, Mapping
from decimal import Decimal
from itertools import islice
from typing import Any

import numpy as np

from ..._utils.logs import log_and_ignore
from ...errors import OutputError, SettingsError, escape_unprintable, one_line_message, short_repr
from ...inputs.segment_tables import is_missing_cell
from ...messages import Message
from ...outputs.segments import Header, SegmentRow, parse_cell
from ...settings.validation import find_close_names
from ...storage.paths.locations import NOT_UTF8, display_location
from .condition import ColumnContent, TypeChecker, quote_name, reject_python_syntax, requote_names

log = logging.getLogger(__name__)

BATCH_ROWS = 1024
PERCENTILES = {"min": 0, "p5": 5, "p25": 25, "p50": 50, "p75": 75, "p95": 95, "max": 100}
READ_ONLY_ACTIONS = (sqlite3.SQLITE_SELECT, sqlite3.SQLITE_READ, sqlite3.SQLITE_FUNCTION)
MAX_EXACT_INTEGER = 1 << 53  # in a float
SQLITE_INTEGER_LIMIT = 1 << 63


class RowStore:
    """A table's rows in a temporary SQLite database, filtered by an SQL condition.

    Call `fill` once, then read the matching rows or their summary, and finally call `close`.

    Args:
        where: The SQL condition. The constructor raises SettingsError if the condition is invalid. `fill` raises
            SettingsError if the condition uses a text column as a number.
        hints: Advice on how to add each optional column, shown if the condition names a column that is absent.
    """

    def __init__(self, columns: Mapping[str, type | None], where: str | None, hints: Mapping[str, str]) -> None:
        self.num_rows = 0
        self._header = Header(columns)
        self._where = where
        self._hints = hints
        # SQL ignores case, so only the first of `label` and `Label` can be a column.
        self._names = [name for name in self._header.types if name == self._find_column(name)]
        self._user_columns = {name for name, kind in columns.items() if kind is None}
        # The rows are also pickled to this file, because SQLite would lose types such as bool and list.
        self._spool = tempfile.TemporaryFile()  # noqa: SIM115
        self._database = sqlite3.connect("")  # a temporary file
        self._contents = {name: ColumnContent() for name in self._names}
        self._create_table()
        try:
            list(self._select_matches(where or "1"))  # on the empty table, to fail before any row is computed
            reject_python_syntax(where or "")
        except BaseException:
            self.close()
            raise

    def close(self) -> None:
        self._database.close()
        with log_and_ignore(OSError, log, "Cannot close the temporary file"):  # on a full disk, as `fill` has reported
            self._spool.close()

    def _find_column(self, name: str) -> str:
        return next(column for column in self._header.types if column.lower() == name.lower())

    def _create_table(self) -> None:
        fields = (f"{quote_name(name)} {_choose_affinity(content)}" for name, content in self._contents.items())
        self._database.execute("DROP TABLE IF EXISTS segments")
        self._database.execute(f"CREATE TABLE segments ({', '.join(fields)})")

    def fill(self, rows: Iterable[SegmentRow]) -> None:
        """Store the rows and record which of them match the user's SQL condition (`where`).

        The rows go to a temporary file first, because the column types for SQLite are known only after the last row.
        """
        rows = iter(rows)
        try:
            while batch := list(islice(rows, BATCH_ROWS)):
                for row in batch:
                    self.num_rows += 1
                    self._inspect(row)  # records the types of its cells in `_contents`
                pickle.dump(batch, self._spool)
            condition = TypeChecker(self._where or "1", self._contents).rewrite()  # "1" matches every row
            self._create_table()  # the types of the columns are only known now
            insert = f"INSERT INTO segments VALUES ({', '.join('?' * len(self._names))})"
            self._database.executemany(insert, map(self._to_sql_row, self._iter_spooled()))
            self._database.execute("CREATE TABLE matches (number INTEGER PRIMARY KEY)")
            self._database.executemany("INSERT INTO matches VALUES (?)", self._select_matches(condition))
        except (OSError, sqlite3.OperationalError) as error:
            reason = one_line_message(error)
            raise OutputError(f"the table does not fit into {tempfile.gettempdir()} ({reason}); set TMPDIR") from error

    def _to_sql_row(self, row: SegmentRow) -> list[Any]:
        cells = {"path": row.path, "start_seconds": row.start_seconds, "end_seconds": row.end_seconds, **row.columns}
        for name in self._user_columns:
            if is_missing_cell(name, cells.get(name)):
                cells[name] = None
        return [_to_sql(cells.get(name)) for name in self._names]

    def _inspect(self, row: SegmentRow) -> None:
        """Record the types and missing-value markers of the latest row's cells, by column."""
        for (name, content), value in zip(self._contents.items(), self._to_sql_row(row), strict=True):
            if value is None:
                if name in self._user_columns:
                    content.markers.add(row.written_as.get(name) or str(row.columns.get(name) or "").strip())
                continue
            if not content.first_word:  # one non-numeric cell already settles the column's type
                self._record_type(content, value, row)

    def _record_type(self, content: ColumnContent, value: float | str, row: SegmentRow) -> None:
        """Record in a column's `content` which type of value one non-empty cell of `row` has.

        For error messages, `first_text` describes the column's first string, and `first_word` its first string that is
        not a number. The caller stops once `first_word` is set.
        """
        parsed: object = value
        if isinstance(value, str):
            parsed = parse_cell(value)
            cell = f"row {self.num_rows} ({escape_unprintable(display_location(row.path))}) has {short_repr(value)}"
            if not content.first_text:
                content.first_text = cell
            if type(parsed) not in (int, float):
                content.first_word = cell
        else:
            content.has_numbers = True
            content.has_booleans |= isinstance(value, bool)
        content.has_large_integers |= isinstance(parsed, int) and abs(parsed) > MAX_EXACT_INTEGER

    def _select_matches(self, where: str) -> Iterator[tuple[int]]:
        """Yield the numbers of the matching rows, from 1."""
        condition = requote_names(where)
        try:
            self._database.set_authorizer(_allow_reading)  # the user's condition must not modify anything
            try:
                cursor = self._database.execute(f"SELECT _rowid_ FROM segments WHERE (\n{condition}\n)")
            finally:
                self._database.set_authorizer(lambda *_: sqlite3.SQLITE_OK)
            yield from cursor
        except (sqlite3.Error, sqlite3.Warning, ValueError) as error:
            raise SettingsError(
                Message("{where} {}: {}", short_repr(self._where), self._explain_sqlite_error(str(error)))
            ) from None

    def _explain_sqlite_error(self, message: str) -> str:
        if not message.startswith("no such column: "):
            return f"{message}; expected one SQL condition, such as \"seconds > 2 and path like '%.mp4'\""
        name = message.removeprefix("no such column: ")
        close = find_close_names(name, self._names)
        if name.lower() in self._hints:
            advice: str = Message("{}.", self._hints[name.lower()])
        elif close:
            advice = f"did you mean {' or '.join(close)}?"
        else:
            advice = f"if it is a text, write '{name}'."
        return Message("no column {}; {} The columns are {}", name, advice, ", ".join(self._names)).map_text(
            escape_unprintable
        )

    def __iter__(self) -> Iterator[SegmentRow]:
        rows = self._iter_spooled()
        position = 0  # the number of rows consumed
        for (number,) in self._database.execute("SELECT number FROM matches ORDER BY number"):
            num_skipped = number - position - 1  # row numbers start at 1
            yield next(islice(rows, num_skipped, None))
            position = number

    def _iter_spooled(self) -> Iterator[SegmentRow]:
        self._spool.seek(0)
        for _ in range(0, self.num_rows, BATCH_ROWS):
            yield from pickle.load(self._spool)

    def _query(self, columns: str, rest: str = "") -> sqlite3.Cursor:
        return self._database.execute(f"SELECT {columns} FROM segments WHERE _rowid_ IN matches {rest}")

    def count_matches(self) -> dict[str, Any]:
        """Return the number of matching `rows`, of their `videos`, and their total `seconds`."""
        rows, videos, seconds = self._query("count(*), count(DISTINCT path), total(seconds)").fetchone()
        return {"rows": rows, "total_rows": self.num_rows, "videos": videos, "seconds": round(seconds, 3)}

    def compute_percentiles(self, name: str) -> dict[str, Any] | None:
        """Return the `count` and the percentiles of a column's numbers in the matching rows, or None without any."""
        if name not in self._names:
            return None
        is_number = f"AND typeof({quote_name(name)}) IN ('integer', 'real')"
        (count,) = self._query("count(*)", is_number).fetchone()
        if not count:
            return None
        # A percentile lies at a fractional index (rank) of the sorted values. Keep only the two values next to each
        # rank.
        ranks = {key: (count - 1) * percent / 100 for key, percent in PERCENTILES.items()}
        needed_ranks = {*map(math.floor, ranks.values()), *map(math.ceil, ranks.values())}
        ascending = self._query(quote_name(name), f"{is_number} ORDER BY 1")
        values = {}
        position = 0  # the number of values consumed
        for rank in sorted(needed_ranks):
            num_skipped = rank - position
            (values[rank],) = next(islice(ascending, num_skipped, None))
            position = rank + 1
        percentiles = {
            key: round(_interpolate(values[math.floor(rank)], values[math.ceil(rank)], rank % 1), 6)
            for key, rank in ranks.items()
        }
        return {"count": count, **percentiles}

    def count_most_common(self, name: str, limit: int) -> dict[str, int]:
        """Return the most common texts of a column in the matching rows, with their counts."""
        rest = f"AND typeof({quote_name(name)}) = 'text' GROUP BY 1 ORDER BY 2 DESC, 1 LIMIT {limit}"
        return dict(self._query(f"{quote_name(name)}, count(*)", rest)) if name in self._names else {}


def _interpolate(lower: float, upper: float, weight: float) -> float:
    if weight == 0:  # inf * 0 is NaN
        return lower
    return lower * (1 - weight) + upper * weight


def _choose_affinity(content: ColumnContent) -> str:
    """Return a column's SQLite type.

    Numeric columns are REAL where possible, so that `width / height` is not an integer division, and a quoted '2' is
    compared as a number.
    """
    if content.first_text:
        return ""
    return "INTEGER" if content.has_large_integers else "REAL"


def _allow_reading(action: int, *details: str | None) -> int:
    return sqlite3.SQLITE_OK if action in READ_ONLY_ACTIONS else sqlite3.SQLITE_DENY


def _to_sql(value: Any) -> float | str | None:
    if isinstance(value, np.floating | Decimal):
        value = float(str(value))  # float32(0.1) becomes 0.1, as in the saved table, and not 0.10000000149
    elif isinstance(value, np.generic):
        value = value.item()
    if value is None or isinstance(value, float) or (isinstance(value, int) and abs(value) < SQLITE_INTEGER_LIMIT):
        return value
    text = str(value)
    return escape_unprintable(text) if NOT_UTF8.search(text) else text
