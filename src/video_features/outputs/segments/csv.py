"""CSV in UTF-8, which is safe to open in a spreadsheet.

A spreadsheet would run `=A1` as a formula, and turn `007` or `1-2` into a number or a date. pandas would read `NA` as a
missing value. Such text gets a leading apostrophe, which our reader removes:

    =A1 → '=A1      007 → '007      '=A1 → ''=A1      'tis → 'tis
"""

import csv
import io
import json
import math
import re
from collections.abc import Iterable, Sequence
from typing import IO, Any

from ._row import SEGMENT_COLUMNS, Header, SegmentRow, is_missing, parse_cell

# Up to this frame rate, a frame's timestamp still identifies the frame after it is rounded down to milliseconds.
MAX_MILLISECOND_FPS = 250
QUOTED_RANGE = re.compile(r'("(?:[^"]|"")*",){3}')  # see `format_csv_row`
FORMULA = re.compile(r"'*[=+\-@\s].*", re.DOTALL)  # leading whitespace may be trimmed
NUMERIC = r"[$€£(.]*\d[\d\s.,:/%)-]*(e[+-]?\d+|[ap]m)?"
MONTH = r"(jan|feb|mar|apr|may|jun|jul|aug|sep|oct|nov|dec)[a-z]{0,6}"
DATE = rf"(?=.*\d)[\d\s./-]*{MONTH}[\d\s.,/-]*"
ERROR = r"#(n/a|name\?|div/0!|null!|num!|ref!|value!)"
VALUE = re.compile(rf"'*({NUMERIC}|{DATE}|{ERROR}|true|false)", re.IGNORECASE)
# A leading + or - is common in ordinary text, such as `- Hello`. Such text counts as a formula only if the rest matches
# one of the next two patterns.
CALL_OR_LINK = r".*([=+*^&|]|\w\s*[(\uff08]|![\w$]).*"
ARITHMETIC = r"(?![\d\s.]*$)(?=.*\d)(\$?[a-z]{1,3}\$?(?=\d)|[\d\s.()/:%-])+"  # of numbers and cells
ACTIVE_FORMULA = re.compile(rf"\s*([=@].*|[+-]({CALL_OR_LINK}|{ARITHMETIC}))", re.DOTALL | re.IGNORECASE)


def write(rows: Iterable[SegmentRow], header: Header, file: IO[bytes]) -> None:
    """Write a segment table as CSV. Text that looks like a number is escaped, except in column names, paths and IDs."""
    text = io.TextIOWrapper(file, "utf-8", "surrogateescape", newline="")  # file names need not be UTF-8
    text.write(format_csv_row([_format_cell(name, is_name=True) for name in header.types]) + "\n")
    for row in rows:
        # The first three items are the path and the times.
        (_, path), (_, start), (_, end), *cells = header.to_dict(row).items()
        times = (_format_seconds(seconds, row.fps) for seconds in (start, end))
        spellings = row.get_spellings()  # the original text of unchanged cells, such as `0.10`
        line = [_format_cell(path, is_name=True), *times]
        for name, value in cells:
            is_id = name == "id" and not is_missing(value)
            line.append(spellings.get(name) or _format_cell(value, is_name=is_id))
        text.write(format_csv_row(line) + "\n")
    text.detach()  # flush, and leave `file` open


def format_csv_row(cells: Sequence[Any]) -> str:
    """Return a row that starts with a path and two times as CSV, without a line ending.

    If a text has several lines, the path and the times are quoted too, which nobody does by hand. Our reader then knows
    that a line which resembles a row belongs to the text, and was not swallowed by a stray quote.
    """
    head, others = cells[: len(SEGMENT_COLUMNS)], cells[len(SEGMENT_COLUMNS) :]
    if any(isinstance(cell, str) and ("\n" in cell or "\r" in cell) for cell in others):
        return f"{_join_cells(head, quotes_all=True)},{_join_cells(others)}"
    return _join_cells(cells)


def _join_cells(cells: Sequence[Any], *, quotes_all: bool = False) -> str:
    text = io.StringIO()
    csv.writer(text, lineterminator="", quoting=csv.QUOTE_ALL if quotes_all else csv.QUOTE_MINIMAL).writerow(cells)
    return text.getvalue()


def is_escaped(cell: str) -> bool:
    """Return whether a cell starts with the apostrophe that marks it as text."""
    return cell.startswith("'") and bool(FORMULA.fullmatch(cell) or _resembles_value(cell))


def escape_formula(text: str) -> str:
    """Prefix an apostrophe only to text that a spreadsheet would run as a formula.

    This minimal escaping is for files that other programs read too, because they do not remove the apostrophe.
    """
    return f"'{text}" if ACTIVE_FORMULA.fullmatch(text) or is_escaped(text) else text


def _resembles_value(text: str) -> bool:
    bare = text.lstrip("'")
    return bool(VALUE.fullmatch(text)) or (bool(bare) and not isinstance(parse_cell(bare), str))


def _format_cell(value: Any, *, is_name: bool) -> Any:
    """Return a cell for CSV, with a leading apostrophe if a spreadsheet would misread its text.

    With `is_name`, text that only looks like a number, such as the ID `007`, is not escaped, because other programs use
    it to look up files.
    """
    if isinstance(value, list | dict):
        value = json.dumps(value, ensure_ascii=False, default=str)
    if not isinstance(value, str):
        return value
    needs_escape = FORMULA.fullmatch(value) or is_escaped(value) or (not is_name and _resembles_value(value))
    return f"'{value}" if needs_escape else value


def _format_seconds(seconds: float | None, fps: float | None) -> str | float | None:
    """Format a frame's timestamp, rounded down. A rounded-up start would make other programs skip that frame."""
    if seconds is None or not fps:
        return seconds
    digits = 3 if fps <= MAX_MILLISECOND_FPS else 6
    ticks = math.floor(round(10**digits * seconds, 6))  # `round` keeps 2.9999999999 from becoming 2
    return f"{ticks / 10**digits:.{digits}f}"
