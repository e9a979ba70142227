"""Finds the videos of a table anywhere below `video_root`, which is listed once.

in the table            found as, if no other file fits
a, a.mp4 or cam1/a      2024/cam1/a.mkv, or the folder of frames 2024/cam1/a
a, from 117 to 127 s    diving/a_000117_000127.mp4 (Kinetics) or a_000117.mp4 (VGGSound)
/old/disk/cam1/a.mp4    cam1/a.mp4, or else a.mp4 (see `VideoNames`)
"""

from __future__ import annotations

import logging
import os
import posixpath
import re
from collections import Counter, defaultdict
from collections.abc import Collection
from functools import cache, cached_property
from pathlib import Path, PureWindowsPath
from unicodedata import normalize

from ...errors import escape_unprintable, pluralize
from ...media.image_folders import AUDIO_SUFFIXES, IMAGE_SUFFIXES, VIDEO_SUFFIXES
from ...outputs.readers.saved_videos import split_path
from ...outputs.readers.video_names import VideoNames, describe_file
from ...storage.locations import absolute_path, is_remote
from ...storage.member_paths import has_archive_suffix, strip_archive_suffix
from ..archive_scan import ScannedArchive, expand_archive
from ..folder_walk import walk_files
from .cells import has_media_suffix, path_exists

log = logging.getLogger(__name__)

CUT_JOURNAL_NAME = ".cut.jsonl"  # marks a folder of clips that `cut` has written
CLIP_NAMES = (re.compile(r"(.+)_(\d+(?:\.\d+)?)_(\d+(?:\.\d+)?)"), re.compile(r"(.+)_(\d{6})"))
KINETICS_NAME = re.compile(r"(.+)_\d{6}_\d{6}")


class RootListing:
    """The videos, audio files and folders of frames below a folder, which is listed on first use."""

    def __init__(self, root: str) -> None:
        self._root = root

    def find(self, name: str) -> list[str]:
        """Return the best matches of a relative path or an ID."""
        return self._select(name, self._by_stem.get(_get_stem(name), []))

    def find_clips(self, name: str, start: float | None, end: float | None) -> list[str]:
        """Return the files that are named after an ID and a time range. Without times, any of Kinetics' names fits."""
        stem = _get_stem(name)
        return self._select(name, self._by_range.get((stem, start, end)) or self._by_range.get((stem, start), []))

    def has_namesake(self, path: str) -> bool:
        return _get_stem(path) in self._by_stem

    def _select(self, name: str, files: list[str]) -> list[str]:
        """Keep the files in the name's folders. Prefer its own suffix, then videos, then the root's own level."""
        if not files:
            return []
        *folders, file_name = _split(name)
        files = [file for file in files if _split(file)[-len(folders) - 1 : -1] == folders]
        audio = [file for file in files if file.lower().endswith(AUDIO_SUFFIXES)]
        videos = [file for file in files if _is_media(file) and file not in audio]
        if _is_media(name):
            same_kind = audio if name.lower().endswith(AUDIO_SUFFIXES) else videos
            files = [file for file in files if _split(file)[-1] == file_name] or same_kind
        else:
            files = videos or files
        return [file for file in files if Path(file).parent == Path(self._root, *folders)] or files

    @cached_property
    def _files(self) -> list[str]:
        root = Path(self._root)
        has_clips = cache(lambda folder: folder != root and (folder / CUT_JOURNAL_NAME).exists())
        found = set()
        archives = [root] if has_archive_suffix(root.name) and root.is_file() else []
        for file in walk_files(root):
            if _is_media(file.name) and not has_clips(file.parent):
                found.add(str(file))
            elif file.suffix.lower() in IMAGE_SUFFIXES and file.parent != root:
                found.add(str(file.parent))
            elif has_archive_suffix(file.name):
                archives.append(file)
        if not any(map(_is_media, found)):  # as in a scan
            unpacked = set(map(_get_stem, found))
            for archive in archives:
                videos = expand_archive(ScannedArchive(archive), warns=False)
                found.update(video.path for video in videos if _get_stem(video.path) not in unpacked)
        return sorted(found)

    @cached_property
    def _by_stem(self) -> dict[str, list[str]]:
        files = defaultdict[str, list[str]](list)
        for file in self._files:
            files[_get_stem(file)].append(file)
        return files

    @cached_property
    def _by_range(self) -> dict[tuple[object, ...], list[str]]:
        clips = defaultdict[tuple[object, ...], list[str]](list)
        for stem, files in self._by_stem.items():
            for pattern in CLIP_NAMES:
                if match := pattern.fullmatch(stem):
                    video_id, *times = match.groups()
                    key = (video_id, *map(float, times))
                    clips[key] += files
            if match := KINETICS_NAME.fullmatch(stem):
                clips[match[1], None, None] += files
        return clips

    def find_moved(self, paths: Collection[str]) -> dict[str, str]:
        """Return `{missing path: its file under root}`, by the rule that matches names with saved videos."""
        root = self._root
        names = {path: path.removeprefix(f"{root.rstrip('/')}/") for path in paths if not is_remote(path)}
        present = set(filter(path_exists, names))
        tails = {path: find_longest_tail(path, root) for path in names if path not in present}
        if not tails:
            return {}
        known = [*self._files, *present]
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
            log.warning(
                "%s found by name under the video root: %s → %s", pluralize(len(moved), "missing video"), old, new
            )
        return moved


def find_longest_tail(path: str, root: str) -> str | None:
    """Return the file under `root` that shares most of the end of a path, which may come from another system."""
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
    """An ID may contain dots, so only the suffix of a media file or an archive is removed."""
    name = "".join(_split(path)[-1:])
    return posixpath.splitext(name)[0] if _is_media(name) else strip_archive_suffix(name)
