"""Size limits of lists and tables, which SECURITY.md documents. Input beyond them is slow to inspect, and a mistake."""

import re
from collections.abc import Iterator, Sized
from itertools import count
from typing import IO, Any

from ..._utils.csv_parser import MAX_CELL_CHARACTERS
from ...errors import SettingsError
from .cells import NumberedLines

MAX_LINE_CHARACTERS = MAX_CELL_CHARACTERS  # except in JSON, where a whole dataset may be on one line
MAX_LITERAL_CHARACTERS = 1_000_000  # Python's parser needs over 100 times as much memory
MAX_PATH_CHARACTERS = 16_384  # leaves room for signed URLs
MAX_COLUMNS = 16_384  # as in Excel
MAX_DEPTH = 100  # of lists and objects. Code that formats or copies a cell is recursive.

CONTAINER_TYPES = (list, tuple, dict)
TOO_DEEP = f"nested too deeply: the limit is {MAX_DEPTH} levels"
BLANK_CHARACTERS = "\ufeff \t\r\n"
JSON_START = re.compile(r'\{\s*("|\}|$)|\[\s*(["{\[\]]|$)')  # but not a file named `{a} b` or `[1] a`


def iter_limited_lines(file: IO[str]) -> Iterator[str]:
    """Yield a file's lines, and refuse an overlong line without reading the rest of it."""
    may_be_json = None  # the first line that is neither blank nor a comment decides
    for number in count(1):
        line = file.readline(MAX_LINE_CHARACTERS + 1)
        if not line:
            return
        if may_be_json is None:
            text = line.lstrip(BLANK_CHARACTERS)
            if text and not text.startswith(("#", "//")):
                may_be_json = JSON_START.match(text) is not None
        if len(line) > MAX_LINE_CHARACTERS:
            if not may_be_json or "\0" in line:  # JSON has no NUL, but an unfinished download has
                check_line_length(number, line)
            if not line.endswith(("\n", "\r")):
                line += file.readline()
        yield line


def check_line_length(number: int, line: str) -> None:
    if len(line) > MAX_LINE_CHARACTERS:
        raise SettingsError(
            f"line {number} is too long: the limit is {MAX_LINE_CHARACTERS:,} characters",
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


def is_too_deep(value: Any) -> bool:
    containers = [value] if isinstance(value, CONTAINER_TYPES) else []
    for _ in range(MAX_DEPTH):
        inner = {}  # by identity, because a Python object may contain itself
        for container in containers:
            items = container.values() if isinstance(container, dict) else container
            inner.update({id(item): item for item in items if isinstance(item, CONTAINER_TYPES)})
        containers = list(inner.values())
        if not containers:
            return False
    return True


def check_depth(value: Any) -> None:
    if is_too_deep(value):
        raise SettingsError(f"a cell is {TOO_DEEP}")


def check_column_count(names: Sized) -> None:
    if len(names) > MAX_COLUMNS:
        raise SettingsError(
            f"a row has {len(names):,} columns, and the limit is {MAX_COLUMNS:,}",
            hints=["write one path or row per line, with only the columns that you need"],
        )
