"""Reads the rows to cut, with the paths of their videos under `video_root`."""

import logging
import os
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

from .._utils.data_frames import is_data_frame
from ..errors import SettingsError, short_repr
from ..inputs.segment_tables import build_segment_table
from ..inputs.tables.cells import has_media_suffix
from ..inputs.tables.clip_tables import is_clip_table
from ..inputs.tables.data_frame_rows import TableSource
from ..inputs.tables.path_resolution import VideoRoot
from ..inputs.tables.root_listing import find_longest_tail
from ..inputs.tables.table_summary import OUTPUT_NAMES
from ..inputs.video_lists import iter_annotated_videos
from ..messages import Hint, Message
from ..outputs.segments import SEGMENT_COLUMNS, SegmentRow
from ..storage.paths.locations import display_location

log = logging.getLogger(__name__)

PathLike = str | os.PathLike[str]
TableInput = TableSource | SegmentRow | Iterable[SegmentRow]


def read_rows(
    table: TableInput,
    source_fps: float | None,
    video_root: PathLike | None,
    precut: bool | None = None,
    column_map: Mapping[str, str] | str | None = None,
) -> Sequence[SegmentRow]:
    """Return a table's rows, with their paths resolved against `video_root`. Raises SettingsError if it is invalid.

    `precut` means that each file is already cut to its row's time range, so the row's times are dropped.
    """
    root = None if video_root is None else VideoRoot(os.fspath(video_root))
    if isinstance(table, str | os.PathLike):
        _check_is_table_file(os.fspath(table))
    if isinstance(table, str | os.PathLike) or is_data_frame(table):
        entries = iter_annotated_videos(
            table,
            video_root,
            source_fps,
            allow_names=False,
            precut=precut,
            column_map=column_map,
            used_columns=OUTPUT_NAMES,
            refuses_nested_ranges=True,
        )
        rows: Sequence[SegmentRow] = build_segment_table(list(entries), column_map)
    elif column_map:
        raise SettingsError(Message("{column_map} needs a table in a file"))
    else:
        rows = _list_rows(table, root)
        if precut:
            rows = [replace(row, start_seconds=None, end_seconds=None) for row in rows]
    if not rows:
        log.warning("The table has no rows, so there is nothing to cut")
    return rows


def suggest_video_root(path: str, table: TableInput, video_root: PathLike | None) -> Hint:
    """Return a hint on how to use `--video-root`, for a video that was not found."""
    if video_root is not None:
        return Hint(
            "no single file under {} matches; correct the row or {video_root}", display_location(os.fspath(video_root))
        )
    if isinstance(table, str | os.PathLike) and not is_clip_table(table):
        folder = str(Path(table).parent)
        if find_longest_tail(path, folder):
            return Hint("the video is beside the table, so pass {video_root}", video_root=folder)
    return Hint("give the folder that has the videos with {video_root}", video_root="DIR")


def _check_is_table_file(file: str) -> None:
    location = display_location(file)
    if file and os.path.isdir(file):  # noqa: PTH112  # returns False where Path.is_dir() would raise
        raise SettingsError(
            f"{location}: expected a table, found a folder; name the table's file. "
            "For saved shots, `convert FOLDER --format csv -o DIR` writes one"
        )
    if has_media_suffix(file):
        raise SettingsError(f"{location}: expected a table; list this file in a CSV with {','.join(SEGMENT_COLUMNS)}")


def _list_rows(table: SegmentRow | Iterable[SegmentRow], root: VideoRoot | None) -> Sequence[SegmentRow]:
    """Validate rows that were passed as Python objects, and resolve their paths against the folder `root`."""
    rows: list[Any] = list(table) if isinstance(table, Iterable) else [table]
    for row in rows:
        if not isinstance(row, SegmentRow):
            raise SettingsError(
                f"expected the path of a table, or rows such as SegmentRow('a.mp4', 1.5, 4), found {short_repr(row)}"
            )
    if root is None:
        return rows
    if root.fields:  # placeholders, as in `videos/{youtube_id}.mp4`
        raise SettingsError(
            Message("{video_root} can be a pattern only for a table in a file"), hints=["give a folder"]
        )
    paths = [root.find(root.join(str(row.path))) for row in rows]
    moved = root.find_moved()  # {missing path: a file of the same name in another folder}
    return [replace(row, path=moved.get(path, path)) for row, path in zip(rows, paths, strict=True)]
