"""Size limits of lists and tables, which SECURITY.md documents. Input beyond them is slow to inspect, and a mistake."""

from __future__ import annotations

from collections.abc import Sized

from ..._utils.csv_parser import MAX_CELL_CHARACTERS
from ...errors import SettingsError
from .cells import NumberedLines

MAX_LINE_CHARACTERS = MAX_CELL_CHARACTERS  # except in JSON, where a whole dataset may be on one line
MAX_LITERAL_CHARACTERS = 1_000_000  # Python's parser needs over 100 times as much memory
MAX_PATH_CHARACTERS = 16_384  # leaves room for signed URLs
MAX_COLUMNS = 16_384  # as in Excel


def check_line_length(number: int, line: str) -> None:
    if len(line) > MAX_LINE_CHARACTERS:
        raise SettingsError(
            f"line {number} has {len(line):,} characters, and the limit is {MAX_LINE_CHARACTERS:,}",
            hints=["write one path or row per line"],
        )


def limit_line_length(lines: NumberedLines) -> NumberedLines:
    for number, line in lines:
        check_line_length(number, line)
        yield number, line


def check_path_length(path: str) -> None:
    if len(path) > MAX_PATH_CHARACTERS:
        raise SettingsError(
            f"a path has {len(path):,} characters, and the limit is {MAX_PATH_CHARACTERS:,}",
            hints=["write one path per line"],
        )


def check_column_count(names: Sized) -> None:
    if len(names) > MAX_COLUMNS:
        raise SettingsError(
            f"a row has {len(names):,} columns, and the limit is {MAX_COLUMNS:,}",
            hints=["write one path or row per line, with only the columns that you need"],
        )
