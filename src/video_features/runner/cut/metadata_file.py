"""`metadata.csv`: a segment table of the clips in a folder, in the form of Hugging Face's `videofolder`."""

from __future__ import annotations

import csv
import io
import json
import re
from collections.abc import Iterable, Mapping
from typing import Any

from ...outputs.segments import SEGMENT_COLUMNS, parse_cell
from ...outputs.segments.csv import escape_formula

METADATA_NAME = "metadata.csv"
CLIP_COLUMNS = ("file_name", "actual_start_seconds", "actual_end_seconds", "actual_frames")
# `videofolder` would try to open these columns as videos, or replace them with the clip.
RESERVED_COLUMN = re.compile(r"(.*_)?file_names?|video|audio")


def render_metadata(rows: Iterable[tuple[Mapping[str, Any], Mapping[str, Any]]]) -> bytes:
    """Return the file for pairs of (our columns, the table's further columns).

    Unlike in other tables, only formulas are escaped for spreadsheets: a data loader takes the apostrophe for part of
    a caption.
    """
    records = [{**{_rename(name): _format(value) for name, value in cells.items()}, **own} for own, cells in rows]
    names = dict.fromkeys([*SEGMENT_COLUMNS, *CLIP_COLUMNS, *(name for record in records for name in record)])
    writer = csv.DictWriter(text := io.StringIO(), names)
    writer.writeheader()
    writer.writerows(records)
    return text.getvalue().encode(errors="backslashreplace")  # file names need not be UTF-8


def _rename(column: str) -> str:
    return escape_formula(f"{column}_in_table" if RESERVED_COLUMN.fullmatch(column) else column)


def _format(value: Any) -> Any:
    if isinstance(value, str) and isinstance(parse_cell(value), str):  # -1E3 is no formula
        return escape_formula(value)
    return json.dumps(value, ensure_ascii=False) if isinstance(value, list | dict) else value
