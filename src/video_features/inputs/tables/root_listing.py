"""Finds the videos of a table anywhere below `video_root`, which is listed once.

in the table            found as, if no other file fits
a, a.mp4 or cam1/a      2024/cam1/a.mkv, or the folder of frames 2024/cam1/a
a, from 117 to 127 s    diving/a_000117_000127.mp4 (Kinetics) or a_000117.mp4 (VGGSound)
/old/disk/cam1/a.mp4    cam1/a.mp4, or else a.mp4 (see `VideoNames`)
train/a.mp4             train/00.tar/a.mp4 or train.zip/a.mp4, unless there is such a plain file
"""

import logging
import os
import posixpath
import re
from collections import Counter, defaultdict
from collections.abc import Collection, Hashable, Iterable, Sequence
from functools import cache, cached_property
from pathlib import Path, PureWindowsPath
from typing import NamedTuple
from unicodedata import normalize

from ...errors import MediaError, escape_unprintable, pluralize
from ...media.archives.archive import open_archive
from ...media.file_kinds import AUDIO_SUFFIXES, IMAGE_SUFFIXES, VIDEO_SUFFIXES
from ...media.video_spec import Video
from ...outputs.readers.videos.relation import get_fingerprint
from ...outputs.readers.videos.saved_videos import split_path
from ...outputs.readers.videos.video_names import VideoNames, describe_file
from ...storage.paths.locations import absolute_path, is_remote
from ...storage.paths.member_paths import (
    get_holding_file,
    is_archive,
    list_unpacked_paths,
    split_member_path,
    strip_archive_suffix,
    without_later_parts,
)
from ..scanning.archive_scan import is_unlisted, list_archive_files
from ..scanning.globbing import walk_files
from ..scanning.selection import is_plain_table, may_hold_videos, warn_skipped_containers
from .cells import has_media_suffix, path_exists
from .clip_tables import CUT_JOURNAL_NAME

log = logging.getLogger(__name__)

CLIP_NAMES = (re.compile(r"(.+)_(\d+(?:\.\d+)?)_(\d+(?:\.\d+)?)"), re.compile(r"(.+)_(\d{6})"))
KINETICS_NAME = re.compile(r"(.+)_\d{6}_\d{6}")

# The keys are file stems and, for trimmed clips, also (ID, start, end) or (ID, start).
FilesByKey = dict[Hashable, list[str]]


class RootListing:
    """The videos, audio files and folders of frames below a folder, which is listed on first use."""

    def __init__(self, root: str) -> None:
        self._root = root
        self._has_reported_conflict = False

    def find(self, name: str) -> list[str]:
        """Return the files that best match a relative path or a video ID."""
        return self._find(name, [_get_stem(name)])

    def find_clips(self, name: str, start: float | None, end: float | None) -> list[str]:
        """Return the files that are named after an ID and a time range. Without times, any `ID_START_END` fits."""
        stem = _get_stem(name)
        return self._find(name, [(stem, start, end), (stem, start)])

    def has_namesake(self, path: str) -> bool:
        return _get_stem(path) in self._plain or _get_stem(path) in self._packed

    def _find(self, name: str, keys: Sequence[Hashable]) -> list[str]:
        """Return the files that match `name`. Archives are searched only if no unpacked file matches.

        `keys` are the stems or (ID, start, end) tuples to look up. `_plain` indexes the unpacked files by these keys,
        and `_packed` the members of archives.
        """
        files = self._select(name, _look_up(self._plain, keys))
        if not files:
            any_clip_key = (keys[0], None, None)
            # `find_clips` will find an unpacked `ID_START_END.mp4`, so there is no need to decompress archives.
            if any_clip_key in self._plain:
                return []
            return self._select(name, _look_up(self._packed, keys))
        # Warn once if an archive has a different file of this name. Only archives that are cheap to list are checked.
        if len(files) == 1 and not self._has_reported_conflict:
            members = self._select(name, _look_up(self._cheaply_packed, keys))
            self._warn_if_member_differs(name, files[0], members)
        return files

    def _warn_if_member_differs(self, name: str, file: str, members: list[str]) -> None:
        """Warn if a name matches both an unpacked file and an archive member that has a different size."""
        for member in members:
            unpacked, packed = get_fingerprint(file), get_fingerprint(member)
            if unpacked is not None and packed is not None and unpacked.size_bytes != packed.size_bytes:
                self._has_reported_conflict = True
                text = (
                    f"{name} fits several videos: using {file}, and not {member}; list such videos with their folders"
                )
                log.warning("%s", escape_unprintable(text))
                return

    def _select(self, name: str, files: list[str]) -> list[str]:
        """Narrow down the files that share the stem of a name such as `cam1/a.mp4`, by folder and by suffix."""
        if not files:
            return []
        folders = _split(name)[:-1]
        files = [file for file in files if _is_in_folders(file, folders)]
        files = _select_by_suffix(name, files)
        directly_under_root = [file for file in files if Path(file).parent == Path(self._root, *folders)]
        return directly_under_root or files

    @cached_property
    def _walk(self) -> list[Path]:
        return [] if split_member_path(self._root) else without_later_parts(walk_files(Path(self._root)))

    @cached_property
    def _plain(self) -> FilesByKey:
        """The media files and the folders of frames outside archives, except for clips that `cut` has written."""
        root = Path(self._root)
        has_clips = cache(lambda folder: folder != root and (folder / CUT_JOURNAL_NAME).exists())
        found = set()
        for file in self._walk:
            if _is_media(file.name) and not has_clips(file.parent):
                found.add(str(file))
            elif file.suffix.lower() in IMAGE_SUFFIXES and file.parent != root:
                found.add(str(file.parent))
        return _group_by_key(found)

    @cached_property
    def _archives(self) -> list[str]:
        if split_member_path(self._root):
            return [self._root]
        return [str(file) for file in self._walk if is_archive(str(file))]

    @cached_property
    def _packed(self) -> FilesByKey:
        """The videos inside archives. Listing them may be slow, so this is used only if no unpacked file matches."""
        unsupported = [file for file in self._walk if may_hold_videos(file) and not is_archive(str(file))]
        warn_skipped_containers(self._root, unsupported)
        return _group_by_key(path for archive in self._archives for path in _list_packed_videos(archive, warns=True))

    @cached_property
    def _cheaply_packed(self) -> FilesByKey:
        """The videos in the archives that can be listed without decompressing them."""
        archives = (archive for archive in self._archives if not is_unlisted(Video(archive)))
        return _group_by_key(path for archive in archives for path in _list_packed_videos(archive, warns=False))

    def find_moved(self, paths: Collection[str]) -> dict[str, str]:
        """Given all paths of a table, return {missing path: the file under the root that has its name}."""
        prefix = f"{self._root.rstrip('/')}/"
        names = {path: path.removeprefix(prefix) for path in paths if not is_remote(path)}
        present = set(filter(path_exists, names))
        if len(present) == len(names):
            return {}
        moves = self._match_missing(names, present)
        if any(Path(path).is_relative_to(self._root) for path in present):
            # Other paths of the table exist under the root, so the table's folder names are reliable: do not replace a
            # missing cam1/a.mp4 with cam2/a.mp4. `is_foreign` marks such matches, where only the last components agree.
            moves = [move for move in moves if not (move.is_foreign and move.is_relative)]
        present_outside_root = [path for path in present if not path.startswith(prefix)]
        moves = _drop_contested_moves(moves, present_outside_root)
        _report_moves(moves)
        return {move.path: move.file for move in moves}

    def _match_missing(self, names: dict[str, str], present: set[str]) -> list[_Move]:
        """Pair each missing path with the file under the root that matches it, if there is exactly one such file.

        Args:
            names: {path: the path without the root}, for all local paths of the table.
            present: The paths that exist.
        """
        # A path's "tail" is its longest ending that exists under the root: root/cam1/a.mp4 for /old/cam1/a.mp4.
        tails = {path: find_longest_tail(path, self._root) for path in names if path not in present}
        known_files = [*self._list_candidates(tails.keys()), *present]
        known_files += filter(None, tails.values())  # a tail may be a folder of frames
        by_absolute_path = {str(absolute_path(file)): file for file in known_files}
        videos = [describe_file(path) for path in sorted(by_absolute_path)]
        matches = VideoNames(videos, str(absolute_path(self._root))).match_all(names.values())
        moves = []
        for path, tail in tails.items():
            name = names[path]
            files = [by_absolute_path[video.path] for video in matches[name].videos]
            if tail is not None and tail in files:  # prefer root/a.mp4 to root/other/a.mp4
                files = [tail]
            if len(files) == 1:
                # The table gave a relative path if the root was prepended, unless the rest is a path like C:/a.mp4.
                is_relative = name != path and not PureWindowsPath(name).anchor
                moves.append(_Move(path, files[0], matches[name].is_foreign, is_relative))
        return moves

    def _list_candidates(self, missing_paths: Iterable[str]) -> list[str]:
        """Return the videos under the root. Archives are listed only if a missing path matches no unpacked file."""
        by_key = self._plain
        if any(_get_stem(path) not in self._plain for path in missing_paths):
            by_key = self._packed | self._plain
        stems = [key for key in by_key if isinstance(key, str)]
        return [file for stem in stems for file in by_key[stem]]


class _Move(NamedTuple):
    """A missing path of a table, and the file under the root that matches it."""

    path: str
    file: str
    is_foreign: bool  # the path and the file share only their last components
    is_relative: bool  # the table gives the path relative to the root


def _drop_contested_moves(moves: list[_Move], taken_files: list[str]) -> list[_Move]:
    """Drop inexact matches whose file also matches another path: /x/a.mp4 and /y/a.mp4 cannot both be root/a.mp4."""
    claimed_files = taken_files + [move.file for move in moves if move.is_foreign]
    claims = Counter(map(os.path.realpath, claimed_files))
    return [move for move in moves if not move.is_foreign or claims[os.path.realpath(move.file)] == 1]


def _report_moves(moves: list[_Move]) -> None:
    if moves:
        old, new = escape_unprintable(moves[0].path), escape_unprintable(moves[0].file)
        log.warning("%s found by name under the video root: %s → %s", pluralize(len(moves), "missing video"), old, new)


def _select_by_suffix(name: str, files: list[str]) -> list[str]:
    """Among files with the same stem, return the files whose suffix fits `name` best.

    An identical suffix wins, then the same kind of media (video or audio). If `name` has no suffix, videos win.
    """
    audio = [file for file in files if file.lower().endswith(AUDIO_SUFFIXES)]
    videos = [file for file in files if _is_media(file) and file not in audio]
    if not _is_media(name):
        return videos or files
    file_name = _split(name)[-1]
    exact_matches = [file for file in files if _split(file)[-1] == file_name]
    if exact_matches:
        return exact_matches
    return audio if name.lower().endswith(AUDIO_SUFFIXES) else videos


def _list_packed_videos(archive: str, *, warns: bool) -> set[str]:
    """Return the paths of an archive's videos, audio files and folders of frames."""
    try:
        members = list_archive_files(archive)
        damage = open_archive(get_holding_file(archive)).damage
    except (OSError, MediaError) as error:
        members, damage = {}, f"unreadable ({error})"
    if warns and damage and not is_plain_table(archive):
        log.warning("%s", escape_unprintable(f"{archive}: may have further videos, but is {damage}"))
    if warns:
        warn_skipped_containers(archive, [Path(path) for path in members if members[path].kind == "archive"])
    found = {path for path, member in members.items() if member.kind in ("video", "audio") or _is_media(path)}
    return found | {posixpath.dirname(path) for path, member in members.items() if member.kind == "image"}


def _group_by_key(files: Iterable[str]) -> FilesByKey:
    """Index files by their stems. A file such as `ID_START_END.mp4` is also indexed by its ID and times."""
    by_key = defaultdict[Hashable, list[str]](list)
    for file in sorted(set(files)):
        stem = _get_stem(file)
        by_key[stem].append(file)
        for pattern in CLIP_NAMES:
            if match := pattern.fullmatch(stem):
                video_id, *times = match.groups()
                key = (video_id, *map(float, times))
                by_key[key].append(file)
        if match := KINETICS_NAME.fullmatch(stem):
            by_key[match[1], None, None].append(file)  # for look-ups by ID alone, without times
    return dict(by_key)


def _look_up(files: FilesByKey, keys: Sequence[Hashable]) -> list[str]:
    return next((files[key] for key in keys if key in files), [])


def _is_in_folders(file: str, folders: list[str]) -> bool:
    return any(_split(path)[-len(folders) - 1 : -1] == folders for path in list_unpacked_paths(file))


def find_longest_tail(path: str, root: str) -> str | None:
    """Return the longest ending of `path` that exists under `root`, such as `root/b/c.mp4` for `D:/a/b/c.mp4`."""
    parts = [part for part in re.split(r"[/\\]|^[A-Za-z]:", path) if part not in ("", ".", "..")]
    for first in range(len(parts)):
        candidate = str(Path(root, *parts[first:]))
        if path_exists(candidate):
            return candidate
    return None


def _is_media(name: str) -> bool:
    return name.lower().endswith(VIDEO_SUFFIXES) or has_media_suffix(name)


def _split(path: str) -> list[str]:
    return split_path(normalize("NFC", path))


def _get_stem(path: str) -> str:
    """Return a file name without its media or archive suffix. Other dots are kept, as they may be part of an ID."""
    name = "".join(_split(path)[-1:])
    return posixpath.splitext(name)[0] if _is_media(name) else strip_archive_suffix(name)
