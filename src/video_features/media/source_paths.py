"""Looks up the local path of a video, which need not be a file of its own. A plain file costs one `stat`."""

from __future__ import annotations

import os
from pathlib import Path

from .image_folders import is_series_path


def stat_source(path: str | Path) -> os.stat_result:
    """Return the status of a file or folder or, for `walk/img_%05d.jpg`, that of its folder. Raises OSError."""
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


def is_frame_folder(path: Path) -> bool:
    """Return whether a path stands for the images of a folder, or for a series of them."""
    return path.is_dir() or (is_series_path(path) and not path.exists())
