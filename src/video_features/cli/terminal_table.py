"""Plain-text tables that fit the terminal."""

from __future__ import annotations

import os
import shutil
import sys
from collections.abc import Sequence

COLUMN_GAP = "  "
UNLIMITED_WIDTH = 1_000_000
MIN_COLUMN_WIDTH = 8  # a column that would be truncated further is dropped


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


def _fit_cell(text: str, width: int) -> str:
    return text.ljust(width) if len(text) <= width else f"{text[: width - 1]}…"
