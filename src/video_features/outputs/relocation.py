"""The rule for where a recorded path is now, after a project was moved or copied.

A path keeps its place relative to the output folder, if something is there:

    recorded    /old/out    /old/videos/a.mp4    /old/model.pt
    now         /new/out    /new/videos/a.mp4    /new/model.pt

A sidecar records that place as `relative_path`, and `locate_video` also compares the content. A run records its output
folder. For legacy records, the place is guessed from the folders' names.
"""

import os
from collections.abc import Callable
from functools import cache, partial
from pathlib import Path, PureWindowsPath

from ..errors import is_access_error
from ..media.sources.source_paths import stat_source
from ..storage.paths.locations import Location, absolute_path


class Relocation:
    """Finds the paths that were recorded while the output folder `root` was at `former_root`, which may be unknown."""

    def __init__(self, root: Location, former_root: str | None) -> None:
        self._root = str(absolute_path(root)) if isinstance(root, Path) else None
        self._former_root = former_root
        self._is_folder = cache(os.path.isdir)
        self._find_moved_folders = cache(partial(find_moved_folders, is_folder=self._is_folder))
        is_in_place = former_root is not None and os.path.realpath(former_root) == os.path.realpath(root)
        self._may_have_moved = self._root is not None and not is_in_place

    def locate(self, path: str) -> str:
        """Return the current path of a file or folder. A deleted file is located too, if its folder has moved."""
        if not self._may_have_moved or not Path(path).is_absolute():
            return path
        folder, name = os.path.split(path)
        if self._former_root is None:
            places = (str(moved / name) for moved in self._find_moved_folders(folder, self._root))
            return next(filter(may_exist, places), path)
        try:
            place = os.path.normpath(f"{self._root}/{os.path.relpath(path, self._former_root)}")
        except ValueError:  # on another drive
            return path
        if may_exist(place):
            is_copy = self._is_folder(self._former_root)  # otherwise, the outputs may have moved beside a namesake
            return place if is_copy or not may_exist(path) else path
        has_moved_folder = self._is_folder(Path(place).parent) and not self._is_folder(folder)
        return place if has_moved_folder else path


def find_moved_folders(
    folder: str, output_folder: str | None, is_folder: Callable[[str | Path], bool] = os.path.isdir
) -> list[Path]:
    """Guess where a missing video folder is now, assuming that it was moved together with the output folder.

    For `/old/videos/day1` and outputs in `/new/index`, these are `/new/videos/day1`, `/new/day1` and so on.
    """
    if output_folder is None or is_folder(folder):
        return []
    parts = PureWindowsPath(folder).parts[1:]  # with both separators, and without the root
    candidates = []
    for parent in Path(output_folder).parents:
        candidates.append(parent)
        for start in range(len(parts)):
            # Check the top folder first. Many video folders share it, so this answer is usually cached.
            if is_folder(f"{parent}/{parts[start]}"):
                moved = parent.joinpath(*parts[start:])
                if is_folder(moved):
                    candidates.append(moved)
    if parts:
        candidates.sort(key=lambda moved: moved.name != parts[-1])  # folders with the same name first
    return candidates


def may_exist(path: str) -> bool:
    """Return whether a path exists. If a permission or network error prevents the check, assume that it does."""
    try:
        stat_source(path)
    except (OSError, ValueError) as error:
        return is_access_error(error)
    return True
