"""Matches glob patterns, walks folders to find their matches, and checks whether a walk would reach a given path."""

import errno
import glob
import logging
import os
import re
from collections.abc import Iterator
from fnmatch import fnmatch
from itertools import takewhile
from pathlib import Path, PurePath
from typing import NamedTuple

from ...errors import SettingsError, describe_os_error, escape_unprintable
from ...media.sources.image_folders import is_series_path
from ...media.sources.image_series import compile_template
from ...media.sources.source_paths import stat_source
from ...messages import Message
from ...storage.paths.locations import Location, absolute_path
from ...storage.paths.member_paths import has_archive_suffix
from .skip_rules import SkippedEntries, find_path_rule, find_rule

log = logging.getLogger(__name__)

ANY_DEPTH = "**"
Positions = frozenset[int]  # the indices of a pattern's parts that the next name may match


class Glob:
    """A glob that is matched one path component at a time. Suffixes ignore case, so `*.mp4` matches `A.MP4`.

    The state of a match is a set of positions in the pattern, because `**` can match any number of folders:

        **/val/*.mp4    at the start {0, 1}    after the folder val {0, 1, 2}    after a.mp4 {3}, which is complete

    Args:
        pattern: By default, all files match.
        recursive: Match at any depth.

    Attributes:
        parts: The pattern's folders and name.
        prefix: The pattern's folders before the first wildcard.
        is_for_folders: Whether the pattern matches only folders, like `*/`.
        series: For a name such as `img_%05d.jpg`, a regular expression for the names of the images.
    """

    def __init__(self, pattern: str | None, *, recursive: bool = False) -> None:
        text = "*" if pattern is None else pattern
        parts = _split_pattern(text)
        self.series = compile_template(parts[-1]) if is_series_path(text) else None
        if self.series is not None and len(parts) == 1:  # each video has its own folder of frames
            recursive = True
        self.parts = (ANY_DEPTH, *parts) if recursive and parts[0] != ANY_DEPTH else parts
        self.prefix = tuple(takewhile(lambda part: not glob.has_magic(part), self.parts[:-1]))
        self.is_for_folders = text.endswith("/") or parts[-1] == ANY_DEPTH
        self._globs = (*self.parts[:-1], re.sub(r"(?<=\.)[A-Za-z0-9]+$", _ignore_case, parts[-1]))
        self.start = self._with_empty_matches({len(self.prefix)})  # the positions once `prefix` has been matched

    def advance(self, positions: Positions, name: str, *, is_folder: bool) -> Positions:
        """Match the next path component, and return the pattern positions reached. An empty set means no match."""
        after = set()
        for position in positions - {len(self.parts)}:
            part = self._globs[position]
            if part == ANY_DEPTH:
                if is_folder:
                    after.add(position)
            elif part == "*" or fnmatch(name, part):
                after.add(position + 1)
        return self._with_empty_matches(after)

    def is_complete(self, positions: Positions) -> bool:
        return len(self.parts) in positions

    def matches(self, path: PurePath) -> bool:
        """Return whether the relative path of a file, or of a folder of frames, matches."""
        if path.parts[: len(self.prefix)] != self.prefix:
            return False
        positions = self.start
        for name in path.parts[len(self.prefix) :]:
            positions = self.advance(positions, name, is_folder=True)
        return self.is_complete(positions)

    def _with_empty_matches(self, positions: set[int]) -> Positions:
        """For each position at a `**`, also add the next position, because `**` may match zero folders."""
        for position, part in enumerate(self.parts):
            if part == ANY_DEPTH and position in positions:
                positions.add(position + 1)
        return frozenset(positions)


def _split_pattern(pattern: str) -> tuple[str, ...]:
    path = PurePath(pattern)
    misuses_any_depth = any(ANY_DEPTH in part and part != ANY_DEPTH for part in path.parts)
    if not path.parts or path.anchor or misuses_any_depth:
        cause = "it must be a relative path, and ** must be a whole path component"
        raise SettingsError(Message("{pattern}: cannot be matched in a folder ({})", cause, pattern=pattern))
    return path.parts


def _ignore_case(suffix: re.Match[str]) -> str:
    return "".join(f"[{letter.lower()}{letter.upper()}]" if letter.isalpha() else letter for letter in suffix[0])


class FolderWalk:
    """Finds a glob's matches below a folder, applying `skip_rules`. Unreadable folders are skipped with a warning.

    Symlinks to folders are followed. With `**` in the pattern, each link target is visited only once.

    Attributes:
        files: The matching files.
        folders: The matching folders.
        other_archives: The archives in the searched folders that the pattern does not match.
        skipped: What the skip rules have left out.
        errors: Why some folders could not be listed.
    """

    def __init__(self, root: Path, pattern: Glob, output_path: Location | None = None, *, warns: bool = True) -> None:
        """Walk `root` immediately, and collect the matches of `pattern` in `files` and `folders`."""
        self._warns = warns
        self.files: list[Path] = []
        self.folders: list[Path] = []
        self.other_archives: list[Path] = []
        self.skipped = SkippedEntries(pattern.parts)
        self.errors: list[OSError] = []
        self._pattern = pattern
        self._outputs = absolute_path(output_path) if isinstance(output_path, Path) else None
        start = root.joinpath(*pattern.prefix)  # the folders before the first wildcard
        self._real_start = Path(os.path.realpath(start))
        self._linked = set[Path]()  # the symlink targets that were already visited
        self._walk(start)

    def _walk(self, start: Path) -> None:
        """Visit the folders depth-first, in alphabetical order."""
        pattern = self._pattern
        pending = [(start, pattern.start)]
        while pending:
            folder, positions = pending.pop()
            if pattern.is_complete(positions) and (folder != start or os.path.isdir(start)):  # noqa: PTH112
                self.folders.append(folder)
            if min(positions) < len(pattern.parts):  # the pattern can still match something inside the folder
                pending += reversed(list(self._visit(folder, positions)))

    def _visit(self, folder: Path, positions: Positions) -> Iterator[tuple[Path, Positions]]:
        """Collect the matching files of a folder, and yield the subfolders to visit.

        `positions` are the indices of the glob's components that an entry of this folder may match. There can be
        several, because `**` matches any number of folders. Each subfolder is yielded with its own positions.
        """
        entries = self._list_entries(folder)
        names = [entry.name for entry in entries]
        self.skipped.note_names(folder, names)
        is_at_last_part = len(self._pattern.parts) - 1 in positions
        if is_at_last_part:
            self._add_series(folder, names)  # numbered images, such as `img_%05d.jpg`
        for entry in entries:
            is_folder = os.path.isdir(entry) if entry.is_symlink() else entry.is_dir()  # noqa: PTH112
            next_positions = self._pattern.advance(positions, entry.name, is_folder=is_folder)
            if is_folder:
                if next_positions and self._enter_folder(folder / entry.name, is_link=entry.is_symlink()):
                    yield folder / entry.name, next_positions
            elif self._pattern.is_complete(next_positions) and not self._pattern.is_for_folders:
                self._add_file(folder / entry.name, is_link=entry.is_symlink())
            elif is_at_last_part and has_archive_suffix(entry.name) and not entry.name.startswith("."):
                self.other_archives.append(folder / entry.name)  # an archive that the pattern does not match

    def _list_entries(self, folder: Path) -> list[os.DirEntry[str]]:
        try:
            return _list_folder(folder)
        except FileNotFoundError, NotADirectoryError:  # just removed, or the pattern names a missing folder
            return []
        except OSError as error:
            self._warn_unreadable(folder, describe_os_error(error))
            self.errors.append(error)
            return []

    def _add_series(self, folder: Path, names: list[str]) -> None:
        """For a pattern such as `img_%05d.jpg`, add `folder/img_%05d.jpg` if the folder has such images."""
        series = self._pattern.series
        if series is not None and any(map(series.fullmatch, names)):
            self.files.append(folder / self._pattern.parts[-1])

    def _add_file(self, path: Path, *, is_link: bool) -> None:
        if self.skipped.add_if_skipped(path, is_folder=False):
            return
        self.files.append(path)
        if is_link and not path.suffix and not os.path.exists(path):  # noqa: PTH110
            self._warn_unreadable(path, "a broken symlink")  # perhaps to a disk that is not mounted

    def _enter_folder(self, path: Path, *, is_link: bool) -> bool:
        """Return whether to visit a subfolder. A folder that a skip rule excludes is added to `skipped`."""
        if absolute_path(path) == self._outputs or self.skipped.add_if_skipped(path, is_folder=True):
            return False
        return not is_link or self._follow_link(path)

    def _warn_unreadable(self, folder: Path, cause: str | None) -> None:
        if self._warns:
            log.warning("%s: skipped, because it cannot be listed (%s)", escape_unprintable(str(folder)), cause)

    def _follow_link(self, link: Path) -> bool:
        """Return whether to follow a symlink to a folder. It is not followed if that would visit a folder twice."""
        if ANY_DEPTH not in self._pattern.parts:
            return True
        target = Path(os.path.realpath(link))
        if target in self._linked or self._real_start.is_relative_to(target):
            return False
        self._linked.add(target)
        if not target.is_relative_to(self._real_start):
            return True
        # The target is inside the scanned folder, so the walk reaches it anyway. Follow the link only if a skip rule
        # excludes a folder on the direct path to the target.
        return any(find_rule(name, is_folder=True) for name in target.relative_to(self._real_start).parts)


def _list_folder(folder: Path) -> list[os.DirEntry[str]]:
    _check_searchable(folder)
    with os.scandir(folder) as entries:
        return sorted(entries, key=lambda entry: entry.name)


def _check_searchable(folder: Path) -> None:
    """Raise OSError for a folder without the `x` permission, which can be listed although its files cannot be read."""
    os.stat(f"{folder}/.")  # noqa: PTH116  # a Path would drop the dot


def walk_files(root: Path) -> list[Path]:
    """Return the files below a folder, without the files and subfolders that the skip rules exclude by name."""
    return FolderWalk(root, Glob(None, recursive=True)).files


class ScanCoverage(NamedTuple):
    """Whether a scan would find a video at some path.

    Attributes:
        is_selected: Whether the path fits the pattern and the depth of the scan, and is not skipped by name.
        unreadable: An unreadable folder or a broken symlink that keeps the scan from reaching the path, if any.
    """

    is_selected: bool
    unreadable: Path | None = None

    @property
    def is_covered(self) -> bool:
        """Whether the scan reaches the path, so that a missing file means that the video was deleted."""
        return self.is_selected and self.unreadable is None


def get_scan_coverage(folder: Path, name: PurePath, pattern: str | None, *, recursive: bool) -> ScanCoverage:
    """Return whether scanning `folder` would find a video at the relative path `name`, if the video existed.

    In the result, `is_selected` is whether the name fits the pattern and no skip rule excludes it. `unreadable` is the
    folder or broken symlink that blocks the way to the video, if any.
    """
    selector = Glob(pattern, recursive=recursive)
    if not selector.matches(name) or find_path_rule(name, selector.parts):
        return ScanCoverage(is_selected=False)
    # Follow the path from `folder` down to the video, and stop at the first part that is deleted or unreadable.
    for depth in range(len(name.parts) + 1):
        path = folder.joinpath(*name.parts[:depth])
        try:
            if depth == len(name.parts):
                stat_source(path)
            else:
                _check_searchable(path)
                os.scandir(path).close()
        except OSError as error:
            is_absent = error.errno in (errno.ENOENT, errno.ENOTDIR) and not os.path.islink(path)  # noqa: PTH114
            is_deleted = is_absent and depth > 0  # a missing input folder may be an unmounted disk
            return ScanCoverage(is_selected=True, unreadable=None if is_deleted else path)
    return ScanCoverage(is_selected=True)
