"""Reads a segment table with all of its columns, from any file that `--from-list` accepts."""

from __future__ import annotations

import os
import re
from collections.abc import Callable, Sequence
from typing import Any

from ..outputs.segments import SegmentRow, SegmentTable
from .tables.cells import TextCell
from .tables.path_resolution import decode_cp1252
from .video_lists import iter_annotated_videos

INTEGER = r"-?(0|[1-9]\d{0,17})"  # `007` stays text
CELL_PARSERS: dict[str, Callable[[str], Any]] = {
    INTEGER: int,
    rf"{INTEGER}(\.\d+(e[+-]\d+)?|e[+-]\d+)?": float,
    "True|False": "True".__eq__,
}


def read_segment_table(
    file: str | os.PathLike[str],
    source_fps: float | None = None,
    video_root: str | os.PathLike[str] | None = None,
    *,
    allow_names: bool = False,
) -> SegmentTable:
    """Read a table of time ranges with its further columns: CSV, JSON, Parquet, .xlsx, EDL, subtitles or labels.

    Column names such as `video`, `start` and `duration` are recognized, as by `read_list`. In CSV and .xlsx, a column
    of numbers is read as numbers, with None for empty cells.

    Args:
        file: The path or URL of the table, or `-` for standard input.
        source_fps: The frame rate, for a table that uses frame numbers and has no `fps` column.
        video_root: The folder or URL that contains the videos, or a pattern such as `videos/{youtube_id}.mp4`.
        allow_names: Accept the names or IDs of videos as paths, even if there are no such files.

    Raises:
        SettingsError: The table cannot be read or is ambiguous. The message names the line.
    """
    entries = list(iter_annotated_videos(file, video_root, source_fps, allow_names))
    untyped = [row.cells for _, row in entries if row.separator]
    for name in untyped[0].keys() - {"id"} if untyped else ():
        for cells, value in zip(untyped, parse_column([cells[name] for cells in untyped]), strict=True):
            cells[name] = value
    return SegmentTable(
        SegmentRow(video.path, video.start_seconds, video.end_seconds, row.cells) for video, row in entries
    )


def parse_column(cells: Sequence[str]) -> list[Any]:
    """Convert a column to the first type that fits all of its cells."""
    decimals = {cell for cell in cells if re.fullmatch(r"\d+\.\d+", cell)}
    are_codes = len(set(map(float, decimals))) < len(decimals)  # such as 1.1 and 1.10
    if not are_codes and not any(isinstance(cell, TextCell) for cell in cells):
        for pattern, parse in CELL_PARSERS.items():
            if all(re.fullmatch(pattern, cell, re.ASCII) for cell in cells if cell):
                return [parse(cell) if cell else None for cell in cells]
    return [decode_cp1252(str(cell)) for cell in cells]  # Excel on Windows saves CSV in that encoding
