"""The segment table, in which shots, search hits, sentences and labels are exchanged, and its file formats.

Each public module is one format, named after its file suffix, with a function `write(rows, header, file)`. A format
that needs an optional library names it and its extra in `REQUIRES`. `inputs/segment_tables.py` reads the files.
"""

from ._cues import split_printable_lines
from ._row import SEGMENT_COLUMNS, Header, SegmentRow, is_missing, parse_cell
from ._table import (
    SegmentTable,
    check_segment_path,
    format_path,
    list_segment_formats,
    protect_inputs,
    render_segments,
    save_segments,
    write_segments,
)

__all__ = [
    "SEGMENT_COLUMNS",
    "Header",
    "SegmentRow",
    "SegmentTable",
    "check_segment_path",
    "format_path",
    "is_missing",
    "list_segment_formats",
    "parse_cell",
    "protect_inputs",
    "render_segments",
    "save_segments",
    "split_printable_lines",
    "write_segments",
]
