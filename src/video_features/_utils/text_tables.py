"""Formats tables as aligned text for terminals and as HTML for notebooks, and fits text to a terminal's width."""

import html
import os
import shutil
import sys
import textwrap
from collections.abc import Callable, Sequence
from itertools import zip_longest
from typing import TextIO

from ..errors import escape_unprintable

COLUMN_GAP = "  "
UNLIMITED_WIDTH = 1_000_000
MIN_COLUMN_WIDTH = 8  # a column that would be truncated further is dropped
MIN_WRAPPED_WIDTH = 14  # so that numbers and times stay on one line
DEFAULT_COLUMNS = 80
MAX_LABEL_CHARS = 20  # leaves room for a download's bar, sizes, times and speed in 80 columns
MAX_ROWS, ROWS_AT_EACH_END = 60, 5  # as in pandas
ELLIPSIS = "…"


def is_terminal(stream: TextIO | None) -> bool:
    """Like `stream.isatty()`. A standard stream may also be None, closed, or a logger with only `write` and `flush`."""
    try:
        return stream is not None and stream.isatty()
    except AttributeError, OSError, ValueError:
        return False


def get_terminal_columns(stream: TextIO | None) -> int | None:
    """Return the width of the terminal that a stream writes to, or None for a file, a pipe or a width of 0."""
    if stream is None or not is_terminal(stream):
        return None
    try:
        return os.get_terminal_size(stream.fileno()).columns or None
    except AttributeError, OSError, ValueError:  # a console without a file descriptor, such as an IDE's
        return DEFAULT_COLUMNS


def measure_width(text: str) -> int:
    """Return the number of terminal cells that a text takes. A Japanese letter takes two, and an accent none."""
    if text.isascii():
        return len(text)
    import wcwidth  # takes 30 ms

    return wcwidth.width(text)


def format_table(headers: Sequence[str], rows: Sequence[Sequence[str]], columns: int | None = None) -> list[str]:
    """Return the lines of a table, truncating or dropping columns from the right, but never the first one.

    `columns` is the available width in cells. It defaults to the terminal's, and is unlimited for a file or pipe.
    """
    if columns is None and not is_terminal(sys.stdout) and "COLUMNS" not in os.environ:
        columns = UNLIMITED_WIDTH
    full_widths = [max(map(measure_width, column)) for column in zip(headers, *rows, strict=True)]
    remaining = (columns or shutil.get_terminal_size().columns) - full_widths[0]
    widths = full_widths[:1]
    for width in full_widths[1:]:
        remaining -= len(COLUMN_GAP)
        if remaining < min(width, MIN_COLUMN_WIDTH):
            break
        widths.append(min(width, remaining))
        remaining -= widths[-1]
    return [COLUMN_GAP.join(map(_fit_cell, row, widths, strict=False)).rstrip() for row in (headers, *rows)]


def format_full_table(headers: Sequence[str], rows: Sequence[Sequence[str]]) -> str:
    """Return a table with all of its columns, and with unprintable characters escaped.

    To fit a terminal, the widest columns are wrapped, and columns that do not fit even then continue in another block.
    No text is dropped, because two paths may differ anywhere. A file or a pipe gets one line per row.
    """
    table = [list(map(escape_unprintable, row)) for row in (headers, *rows)]
    available = get_terminal_columns(sys.stdout) or UNLIMITED_WIDTH
    full_widths = [max(map(measure_width, column)) for column in zip(*table, strict=True)]
    blocks = []
    for indices in _split_columns(full_widths, available):
        widths = _shrink_widest([full_widths[index] for index in indices], available)
        lines = [line for row in table for line in _wrap_row([row[index] for index in indices], widths)]
        blocks.append("\n".join(lines))
    return "\n\n".join(blocks)


def _measure_row(widths: Sequence[int]) -> int:
    return sum(widths) + len(COLUMN_GAP) * (len(widths) - 1)


def _split_columns(widths: Sequence[int], available: int) -> list[list[int]]:
    """Return the indices of the columns in each block. Every block starts with the first column."""
    blocks = [[0]]
    for index in range(1, len(widths)):
        narrowest = [min(widths[other], MIN_WRAPPED_WIDTH) for other in (*blocks[-1], index)]
        if _measure_row(narrowest) > available and len(blocks[-1]) > 1:
            blocks.append([0])
        blocks[-1].append(index)
    return blocks


def _shrink_widest(widths: list[int], available: int) -> list[int]:
    while _measure_row(widths) > available and max(widths) > MIN_WRAPPED_WIDTH:
        widths[widths.index(max(widths))] -= 1
    return widths


def _wrap_row(cells: Sequence[str], widths: Sequence[int]) -> list[str]:
    lines = zip_longest(*map(_wrap_cell, cells, widths, strict=False), fillvalue="")
    return [COLUMN_GAP.join(map(_pad, line, widths, strict=False)).rstrip() for line in lines]


def _wrap_cell(text: str, width: int) -> list[str]:
    if measure_width(text) <= width:
        return [text]
    import wcwidth

    return wcwidth.wrap(text, width, break_on_hyphens=False)


def _pad(text: str, width: int) -> str:
    return text + " " * (width - measure_width(text))


def fit_paragraphs(text: str, *, hanging: int = 0) -> str:
    """Wrap each line to the terminal's width, and indent its continuation by `hanging`. URLs and paths stay whole."""
    width = get_terminal_columns(sys.stdout) or UNLIMITED_WIDTH
    wrapper = textwrap.TextWrapper(width, "", " " * hanging, break_long_words=False, break_on_hyphens=False)
    paragraphs = []
    for line in text.split("\n"):
        words = line.lstrip(" ")
        wrapper.initial_indent = line.removesuffix(words)
        paragraphs.append(wrapper.fill(words))
    return "\n".join(paragraphs)


def shorten_middle(name: str, max_chars: int) -> str:
    half = (max_chars - 1) // 2
    return name if len(name) <= max_chars else f"{name[:half]}{ELLIPSIS}{name[-half:]}"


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


def shorten_rows[T](items: Sequence[T], format_row: Callable[[T], list[str]]) -> list[list[str]]:
    """Format all items or, if there are many, the first and the last ones with a row of ellipses in between."""
    if len(items) <= MAX_ROWS:
        return list(map(format_row, items))
    head = list(map(format_row, items[:ROWS_AT_EACH_END]))
    tail = list(map(format_row, items[-ROWS_AT_EACH_END:]))
    return [*head, [ELLIPSIS] * len(head[0]), *tail]


def _fit_cell(text: str, width: int) -> str:
    if measure_width(text) <= width:
        return _pad(text, width)
    start = text[: width - 1]
    while measure_width(start) >= width:
        start = start[:-1]
    return _pad(start + ELLIPSIS, width)
