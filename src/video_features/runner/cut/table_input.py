"""Reads the rows to cut, and finds their videos under `video_root`, also after they were moved.

in the table            video_root    found as
a.mp4                   new           new/a.mp4
/old/disk/cam1/a.mp4    new           new/cam1/a.mp4, or else new/a.mp4
"""

from __future__ import annotations

import logging
import os
import re
from collections import Counter
from collections.abc import Collection, Iterable, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

from ...errors import SettingsError, escape_unprintable, pluralize, short_repr
from ...inputs.segment_tables import read_segment_table
from ...inputs.tables.cells import has_media_suffix, path_exists
from ...inputs.tables.path_resolution import VideoRoot
from ...outputs.segments import SEGMENT_COLUMNS, SegmentRow
from ...storage.locations import display_location, is_remote

log = logging.getLogger(__name__)

PathLike = str | os.PathLike[str]
TableInput = PathLike | SegmentRow | Iterable[SegmentRow]


def read_rows(table: TableInput, source_fps: float | None, video_root: PathLike | None) -> Sequence[SegmentRow]:
    """Return the rows with the paths to open. Raises SettingsError if the table is invalid."""
    root = None if video_root is None else VideoRoot(os.fspath(video_root))
    if isinstance(table, str | os.PathLike):
        rows = _read_file(os.fspath(table), source_fps, video_root)
    else:
        rows = _list_rows(table, root)
    if not rows:
        log.warning("The table has no rows, so there is nothing to cut")
    if root is None or root.fields or is_remote(root.text):
        return rows
    moved = _find_moved_videos(dict.fromkeys(str(row.path) for row in rows), root.text)
    return [replace(row, path=moved.get(str(row.path), row.path)) for row in rows]


def suggest_video_root(path: str, table: TableInput, video_root: PathLike | None) -> str:
    """Return the next step for a source that does not exist."""
    if video_root is not None:
        return (
            f"no single file under {display_location(os.fspath(video_root))} matches; correct the row or --video-root"
        )
    if isinstance(table, str | os.PathLike) and _find_longest_tail(path, folder := str(Path(table).parent)):
        return f"it is beside the table, so pass --video-root {escape_unprintable(folder)}"
    return "give the folder that has the videos with --video-root DIR (video_root=)"


def _read_file(file: str, source_fps: float | None, video_root: PathLike | None) -> Sequence[SegmentRow]:
    shown = display_location(file)
    if file and os.path.isdir(file):  # noqa: PTH112  # returns False where Path.is_dir() would raise
        raise SettingsError(
            f"{shown}: expected a table, found a folder; name the table's file. "
            "For saved shots, `convert FOLDER --to csv -o DIR` writes one"
        )
    if has_media_suffix(file):
        raise SettingsError(f"{shown}: expected a table; list this file in a CSV with {','.join(SEGMENT_COLUMNS)}")
    return read_segment_table(file, source_fps, video_root)


def _list_rows(table: SegmentRow | Iterable[SegmentRow], root: VideoRoot | None) -> Sequence[SegmentRow]:
    rows: list[Any] = list(table) if isinstance(table, Iterable) else [table]
    for row in rows:
        if not isinstance(row, SegmentRow):
            raise SettingsError(
                f"expected the path of a table, or rows such as SegmentRow('a.mp4', 1.5, 4), found {short_repr(row)}"
            )
    if root is None:
        return rows
    if root.fields:
        raise SettingsError("video_root can be a pattern only for a table in a file; give a folder")
    return [replace(row, path=root.join(str(row.path))) for row in rows]


def _find_moved_videos(paths: Collection[str], root: str) -> dict[str, str]:
    """Return `{missing path: its file under root}`. A file that would stand for two paths stands for neither."""
    local = [path for path in paths if not is_remote(path)]
    present = set(filter(path_exists, local))
    # If relative paths do start at the root, a missing one is not the file of the same name in another subfolder.
    is_prefix = any(Path(path).is_relative_to(root) for path in present)
    missing = (path for path in local if path not in present and not (is_prefix and Path(path).is_relative_to(root)))
    found = {path: file for path in missing if (file := _find_longest_tail(path, root))}
    claims = Counter(map(os.path.realpath, [*present, *found.values()]))
    moved = {path: file for path, file in found.items() if claims[os.path.realpath(file)] == 1}
    if moved:
        old, new = map(escape_unprintable, next(iter(moved.items())))
        log.warning("%s found by name under the video root: %s → %s", pluralize(len(moved), "missing video"), old, new)
    return moved


def _find_longest_tail(path: str, root: str) -> str | None:
    """Return the file under `root` that shares most of the end of a path, which may come from another system."""
    parts = [part for part in re.split(r"[/\\]|^[A-Za-z]:", path) if part not in ("", ".", "..")]
    return next(filter(path_exists, (str(Path(root, *parts[first:])) for first in range(len(parts)))), None)
