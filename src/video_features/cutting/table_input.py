"""Reads the rows to cut, and finds their videos under `video_root`, also after they were moved.

in the table            video_root    found as
a.mp4                   new           new/a.mp4
/old/disk/cam1/a.mp4    new           new/cam1/a.mp4, or else new/a.mp4
cam1/a.mp4, or a        new           new/2024/cam1/a.mp4, if no other file fits (see `VideoNames`)
"""

from __future__ import annotations

import logging
import os
import re
from collections import Counter
from collections.abc import Collection, Iterable, Sequence
from dataclasses import replace
from functools import cache
from pathlib import Path, PureWindowsPath
from typing import Any

from ..errors import SettingsError, escape_unprintable, pluralize, short_repr
from ..inputs.folder_walk import walk_files
from ..inputs.segment_tables import read_segment_table
from ..inputs.tables.cells import has_media_suffix, path_exists
from ..inputs.tables.path_resolution import VideoRoot
from ..messages import Hint, Message
from ..outputs.readers.video_names import VideoNames, describe_file
from ..outputs.segments import SEGMENT_COLUMNS, SegmentRow
from ..storage.locations import absolute_path, display_location, is_remote
from .clip_folder import JOURNAL_NAME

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


def suggest_video_root(path: str, table: TableInput, video_root: PathLike | None) -> Hint:
    """Return the next step for a source that does not exist."""
    if video_root is not None:
        return Hint(
            "no single file under {} matches; correct the row or {video_root}", display_location(os.fspath(video_root))
        )
    if isinstance(table, str | os.PathLike):
        folder = str(Path(table).parent)
        if _find_longest_tail(path, folder):
            return Hint("it is beside the table, so pass {video_root}", video_root=folder)
    return Hint("give the folder that has the videos with {video_root}", video_root="DIR")


def _read_file(file: str, source_fps: float | None, video_root: PathLike | None) -> Sequence[SegmentRow]:
    location = display_location(file)
    if file and os.path.isdir(file):  # noqa: PTH112  # returns False where Path.is_dir() would raise
        raise SettingsError(
            f"{location}: expected a table, found a folder; name the table's file. "
            "For saved shots, `convert FOLDER --format csv -o DIR` writes one"
        )
    if has_media_suffix(file):
        raise SettingsError(f"{location}: expected a table; list this file in a CSV with {','.join(SEGMENT_COLUMNS)}")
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
        raise SettingsError(
            Message("{video_root} can be a pattern only for a table in a file"), hints=["give a folder"]
        )
    return [replace(row, path=root.join(str(row.path))) for row in rows]


def _find_moved_videos(paths: Collection[str], root: str) -> dict[str, str]:
    """Return `{missing path: its file under root}`, by the rule that matches names with saved videos."""
    names = {path: path.removeprefix(f"{root.rstrip('/')}/") for path in paths if not is_remote(path)}  # as listed
    present = set(filter(path_exists, names))
    tails = {path: _find_longest_tail(path, root) for path in names if path not in present}
    if not tails:
        return {}
    known = [*_list_videos(root), *present]
    known += [tail for tail in tails.values() if tail]  # a tail may be a folder of frames
    files = {str(absolute_path(file)): file for file in known}
    matches = VideoNames(list(map(describe_file, sorted(files)))).match_all(names.values())
    # If relative paths do start at the root, a missing one is not the file of the same name in another subfolder.
    is_prefix = any(Path(path).is_relative_to(root) for path in present)
    moved = {}
    foreign = []  # paths that share only their end with their match
    for path, tail in tails.items():
        match = matches[names[path]]
        candidates = [files[video.path] for video in match.videos]
        if len(candidates) > 1 and tail in candidates:  # root/a.mp4 rather than root/other/a.mp4
            candidates = [str(tail)]
        is_relative = names[path] != path and not PureWindowsPath(names[path]).anchor
        if len(candidates) == 1 and not (match.is_foreign and is_prefix and is_relative):
            moved[path] = candidates[0]
            if match.is_foreign:
                foreign.append(path)
    # A file that would stand for two full paths stands for neither.
    full_paths = [*(path for path in present if names[path] == path), *(moved[path] for path in foreign)]
    claims = Counter(map(os.path.realpath, full_paths))
    for path in foreign:
        if claims[os.path.realpath(moved[path])] > 1:
            del moved[path]
    if moved:
        old, new = map(escape_unprintable, next(iter(moved.items())))
        log.warning("%s found by name under the video root: %s → %s", pluralize(len(moved), "missing video"), old, new)
    return moved


def _list_videos(root: str) -> list[str]:
    """Return the media files below a folder, except for the clips that `cut` has written."""

    @cache
    def has_clips(folder: Path) -> bool:
        return folder != Path(root) and (folder / JOURNAL_NAME).exists()

    files = walk_files(Path(root)) if path_exists(root) else ()
    return [str(file) for file in files if has_media_suffix(file.name) and not has_clips(file.parent)]


def _find_longest_tail(path: str, root: str) -> str | None:
    """Return the file under `root` that shares most of the end of a path, which may come from another system."""
    parts = [part for part in re.split(r"[/\\]|^[A-Za-z]:", path) if part not in ("", ".", "..")]
    for first in range(len(parts)):
        candidate = str(Path(root, *parts[first:]))
        if path_exists(candidate):
            return candidate
    return None
