"""Formats tables as aligned text for terminals and as HTML for notebooks, and shortens long tables."""

from __future__ import annotations

import html
import os
import shutil
import sys
from collections.abc import Callable, Sequence
from typing import TypeVar

from ..errors import escape_unprintable

COLUMN_GAP = "  "
UNLIMITED_WIDTH = 1_000_000
MIN_COLUMN_WIDTH = 8  # a column that would be truncated further is dropped
MAX_ROWS, ROWS_AT_EACH_END = 60, 5  # as in pandas
ELLIPSIS = "…"

T = TypeVar("T")


def format_table(headers: Sequence[str], rows: Sequence[Sequence[str]], columns: int | None = None) -> list[str]:
    """Return the lines of a table, truncating or dropping columns from the right, but never the first one.

    `columns` is the available width in characters. It defaults to the terminal's, and is unlimited for a file or pipe.
    """
    if columns is None and not sys.stdout.isatty() and "COLUMNS" not in os.environ:
        columns = UNLIMITED_WIDTH
    full_widths = [max(map(len, column)) for column in zip(headers, *rows, strict=True)]
    remaining = (columns or shutil.get_terminal_size().columns) - full_widths[0]
    widths = full_widths[:1]
    for width in full_widths[1:]:
        remaining -= len(COLUMN_GAP)
        if remaining < min(width, MIN_COLUMN_WIDTH):
            break
        widths.append(min(width, remaining))
        remaining -= widths[-1]
    return [COLUMN_GAP.join(map(_fit_cell, row, widths)).rstrip() for row in (headers, *rows)]


def format_full_table(headers: Sequence[str], rows: Sequence[Sequence[str]]) -> str:
    """Return a table of any width, with unprintable characters escaped."""
    escaped = [list(map(escape_unprintable, row)) for row in (headers, *rows)]
    return "\n".join(format_table(escaped[0], escaped[1:], UNLIMITED_WIDTH))


def format_html_table(headers: Sequence[str], rows: Sequence[Sequence[str]]) -> str:
    head = "".join(f"<th>{escape_html(header)}</th>" for header in headers)
    body = ""
    for row in rows:
        cells = "".join(f"<td>{escape_html(cell)}</td>" for cell in row)
        body += f"<tr>{cells}</tr>"
    return f"<table><thead><tr>{head}</tr></thead><tbody>{body}</tbody></table>"


def escape_html(text: str) -> str:
    """Escape text for HTML. Each `$` gets its own element, so that notebooks do not render `$…$` as math."""
    return html.escape(escape_unprintable(text)).replace("$", "<span>$</span>")


def shorten_rows(items: Sequence[T], format_row: Callable[[T], list[str]]) -> list[list[str]]:
    """Format all items or, if there are many, the first and the last ones with a row of ellipses in between."""
    if len(items) <= MAX_ROWS:
        return list(map(format_row, items))
    head = list(map(format_row, items[:ROWS_AT_EACH_END]))
    tail = list(map(format_row, items[-ROWS_AT_EACH_END:]))
    return [*head, [ELLIPSIS] * len(head[0]), *tail]


def _fit_cell(text: str, width: int) -> str:
    return text.ljust(width) if len(text) <= width else f"{text[: width - 1]}…"
