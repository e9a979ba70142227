"""Holds the rows of a table on disk, to select them by an SQL condition and to summarize them in bounded memory."""

from __future__ import annotations

import math
import pickle
import re
import sqlite3
import tempfile
from collections.abc import Iterable, Iterator, Mapping
from itertools import islice
from typing import Any

from ...errors import OutputError, SettingsError, escape_unprintable, one_line_message, short_repr
from ...outputs.segments import Header, SegmentRow
from ...settings.choices import find_close_names
from ...storage.locations import NOT_UTF8

BATCH_ROWS = 1024
PERCENTILES = {"min": 0, "p5": 5, "p25": 25, "p50": 50, "p75": 75, "p95": 95, "max": 100}
READ_ONLY_ACTIONS = (sqlite3.SQLITE_SELECT, sqlite3.SQLITE_READ, sqlite3.SQLITE_FUNCTION)
NUMBER_TYPES = (int, float, bool)
QUOTED = re.compile(r"""'[^']*'|`[^`]*`|"((?:[^"]|"")*)\"""")

TOKEN = re.compile(rf"{QUOTED.pattern}|\[.*?]|--[^\n]*|/\*.*?\*/|\w+|->>?|[<>=!]+|\S", re.DOTALL)
COMPARISONS = {"<", "<=", ">", ">=", "=", "==", "!=", "<>"}
SEPARATORS = {"and", "or", ",", "case", "when", "then", "else", "end", "from", "where", "having", "by", "select"}


class RowStore:
    """Call `fill` once, then read the matching rows or their summary, then `close`.

    Args:
        where: The condition. The constructor raises SettingsError if it is invalid.
        hints: For columns that the table could have, how to get them.
    """

    def __init__(self, columns: Mapping[str, type | None], where: str | None, hints: Mapping[str, str]) -> None:
        self.num_rows = 0
        self._header, self._where, self._hints = Header(columns), where, hints
        # SQL ignores case, so only the first of `label` and `Label` can be a column.
        self._names = [name for name in self._header.types if name == self._find_column(name)]
        self._spool = tempfile.TemporaryFile()  # noqa: SIM115  # keeps the types that SQLite lacks
        self._database = sqlite3.connect("")  # a temporary file
        # As REAL, `width / height` is not an integer division, and a quoted number still compares as a number.
        fields = [_quote(name) + " REAL" * (columns.get(name, float) in NUMBER_TYPES) for name in self._names[1:]]
        self._database.execute(f"CREATE TABLE segments (path, {', '.join(fields)})")
        try:
            list(self._select_matches())
            _reject_python_syntax(where or "")
        except BaseException:
            self.close()
            raise

    def close(self) -> None:
        self._database.close()
        self._spool.close()

    def _find_column(self, name: str) -> str:
        return next(column for column in self._header.types if column.lower() == name.lower())

    def fill(self, rows: Iterable[SegmentRow]) -> None:
        insert, rows = f"INSERT INTO segments VALUES ({', '.join('?' * len(self._names))})", iter(rows)
        try:
            while batch := list(islice(rows, BATCH_ROWS)):
                self._database.executemany(insert, map(self._to_record, batch))
                pickle.dump(batch, self._spool)
                self.num_rows += len(batch)
            self._database.execute("CREATE TABLE matches (number INTEGER PRIMARY KEY)")
            self._database.executemany("INSERT INTO matches VALUES (?)", self._select_matches())
        except (OSError, sqlite3.OperationalError) as error:
            reason = one_line_message(error)
            raise OutputError(f"the table does not fit into {tempfile.gettempdir()} ({reason}); set TMPDIR") from error

    def _to_record(self, row: SegmentRow) -> list[Any]:
        cells = {"path": row.path, "start_seconds": row.start_seconds, "end_seconds": row.end_seconds, **row.columns}
        return [_to_sql(cells.get(name)) for name in self._names]

    def _select_matches(self) -> Iterator[tuple[int]]:
        """Yield the numbers of the matching rows, from 1."""
        # SQLite reads an unknown "name" as a string, so a typo would silently match. It never does so for `name`.
        condition = QUOTED.sub(lambda m: m[0] if m[1] is None else _quote(m[1].replace('""', '"')), self._where or "1")
        try:
            self._database.set_authorizer(_allow_reading)
            try:
                cursor = self._database.execute(f"SELECT _rowid_ FROM segments WHERE (\n{condition}\n)")
            finally:
                self._database.set_authorizer(lambda *_: sqlite3.SQLITE_OK)
            yield from cursor
        except (sqlite3.Error, sqlite3.Warning, ValueError) as error:
            raise SettingsError(f"--where {short_repr(self._where)}: {self._explain(str(error))}") from None

    def _explain(self, message: str) -> str:
        if not message.startswith("no such column: "):
            return f"{message}; expected one SQL condition, such as \"seconds > 2 and path like '%.mp4'\""
        name = message.removeprefix("no such column: ")
        if name.lower() in self._hints:
            advice = f"{self._hints[name.lower()]}."
        elif close := find_close_names(name, self._names):
            advice = f"did you mean {' or '.join(close)}?"
        else:
            advice = f"if it is a text, write '{name}'."
        return escape_unprintable(f"no column {name}; {advice} The columns are {', '.join(self._names)}")

    def __iter__(self) -> Iterator[SegmentRow]:
        rows, position = self._iter_spooled(), 0
        for (number,) in self._database.execute("SELECT number FROM matches ORDER BY number"):
            yield next(islice(rows, number - position - 1, None))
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
        is_number = f"AND typeof({_quote(name)}) IN ('integer', 'real')"
        (count,) = self._query("count(*)", is_number).fetchone()
        if not count:
            return None
        ranks = {key: (count - 1) * percent / 100 for key, percent in PERCENTILES.items()}
        cursor, values, position = self._query(_quote(name), f"{is_number} ORDER BY 1"), {}, 0
        for rank in sorted({bound(rank) for rank in ranks.values() for bound in (math.floor, math.ceil)}):
            (values[rank],), position = next(islice(cursor, rank - position, None)), rank + 1
        percentiles = {
            key: round(values[math.floor(rank)] * (1 - rank % 1) + values[math.ceil(rank)] * (rank % 1), 6)
            for key, rank in ranks.items()
        }
        return {"count": count, **percentiles}

    def count_most_common(self, name: str, limit: int) -> dict[str, int]:
        """Return the most common texts of a column in the matching rows, with their counts."""
        rest = f"AND typeof({_quote(name)}) = 'text' GROUP BY 1 ORDER BY 2 DESC, 1 LIMIT {limit}"
        return dict(self._query(f"{_quote(name)}, count(*)", rest)) if name in self._names else {}


def _reject_python_syntax(where: str) -> None:
    """Raise SettingsError for idioms of Python and pandas that are valid SQL, but select other rows.

    SQL reads `0.1 < x < 0.9` as `(0.1 < x) < 0.9`, and `x > 1 & y > 2` as `(x > (1 & y)) > 2`.
    `~(x > 1)` is always true.
    """
    has_comparison = [False]  # for each open parenthesis
    for token in (match[0].lower() for match in TOKEN.finditer(where)):
        if token == "~" or (token in COMPARISONS and has_comparison[-1]):
            raise SettingsError(
                f"--where {short_repr(where)}: chained comparisons, &, | and ~ mean something else in SQL than in "
                'Python; use and, or, not and between, as in "brightness between 0.1 and 0.9 and seconds > 2"'
            )
        if token == "(":
            has_comparison.append(False)
        elif token == ")" and len(has_comparison) > 1:
            has_comparison.pop()
        elif token in COMPARISONS | SEPARATORS:
            has_comparison[-1] = token in COMPARISONS


def _allow_reading(action: int, *details: str | None) -> int:
    return sqlite3.SQLITE_OK if action in READ_ONLY_ACTIONS else sqlite3.SQLITE_DENY


def _quote(name: str) -> str:
    return f"`{name.replace('`', '``')}`"


def _to_sql(value: Any) -> float | str | None:
    if value is None or isinstance(value, float) or (isinstance(value, int) and abs(value) < 1 << 63):
        return value
    text = str(value)
    return escape_unprintable(text) if NOT_UTF8.search(text) else text
