"""Looks up the local path of a video, which need not be a file of its own. A plain file costs one `stat`."""

from __future__ import annotations

import os
from pathlib import Path

from ...errors import MediaError
from ...storage.paths.member_paths import split_member_path, stat_archive
from ..archives.archive import open_archive
from .image_folders import is_series_path


def stat_source(path: str | Path) -> os.stat_result:
    """Return the status of a file or folder, of a member's archive, or of a series' folder. Raises OSError.

    An archive is not opened, so a member counts as present for as long as its archive is.
    """
    member = split_member_path(str(path))
    if member is not None:
        return stat_archive(member.archive)
    try:
        return os.stat(path)  # noqa: PTH116  # a Path takes longer than the system call
    except FileNotFoundError:
        if not is_series_path(path):
            raise
    return Path(path).parent.stat()


def source_exists(path: str | Path) -> bool:
    try:
        stat_source(path)
    except (OSError, ValueError):
        return False
    return True


def source_or_member_exists(path: str) -> bool:
    """Like `source_exists`, but look a member up in its archive."""
    if not source_exists(path):
        return False
    member = split_member_path(path)
    try:
        return member is None or not member.name or open_archive(member.archive).has(member.name)
    except (OSError, MediaError):  # unknown, and reported when the video is read
        return True


def is_frame_folder(path: Path) -> bool:
    """Return whether a path stands for the images of a folder, or for a series of them."""
    return path.is_dir() or (is_series_path(path) and not path.exists())
