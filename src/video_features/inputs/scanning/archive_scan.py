"""Expands archives into their videos, by the rules of a folder scan.

Listing a sequential archive means decompressing it. So it stays one entry in a run's list, and the job that gets it
expands it while extracting.
"""

from __future__ import annotations

import logging
import os
import posixpath
import re
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from functools import cache
from pathlib import Path, PurePosixPath
from typing import TypeVar

from ...errors import MediaError, escape_unprintable, pluralize
from ...media.archives.archive import Archive, open_archive
from ...media.archives.base import Member
from ...media.archives.packed_video import PackedVideo
from ...media.file_kinds import PREVIEW_SUFFIXES, FileKind, classify_file
from ...media.sources.source_paths import source_exists
from ...media.video_spec import Video
from ...messages import Hint, Message, to_message
from ...storage.paths.locations import URL_PREFIX, display_location, is_absolute_anywhere, is_system_file
from ...storage.paths.member_paths import (
    MemberPath,
    has_archive_suffix,
    join_member_path,
    split_member_path,
    suggest_unpacking,
)
from .folder_walk import Glob
from .selection import is_plain_table, report_left_out, select_media
from .skip_rules import INTERMEDIATES, MAYBE_PROXY, PREVIEWS, SkippedEntries

log = logging.getLogger(__name__)

T = TypeVar("T")

LAST_NUMBER = re.compile(r"\d+\D*$")


class ScannedArchive(Video):
    """An archive that a scan has found. Unlike one that is given by itself, it need not have videos."""


def _open(path: str) -> tuple[Archive, MemberPath] | None:
    member_path = split_member_path(path)
    if member_path is None:
        return None
    try:
        return open_archive(member_path.archive), member_path
    except (OSError, ValueError, MediaError) as error:  # identifying the video reports it
        log.debug("%s is not read as an archive: %s", display_location(member_path.archive), error)
        return None


def find_sequential_archive(path: str) -> Archive | None:
    """Return the sequential archive that a path names, or leads into."""
    opened = _open(path)
    return opened[0] if opened is not None and opened[0].is_sequential else None


def is_whole_archive(video: Video) -> bool:
    """An archive with an ID or a time range is one video, of frames."""
    member_path = split_member_path(video.path)
    return member_path is not None and not member_path.name and video.id is None and not video.is_part


def is_unlisted(video: Video) -> bool:
    """Return whether this is an archive whose videos are unknown until it is decompressed."""
    archive = find_sequential_archive(video.path) if is_whole_archive(video) else None
    return archive is not None and not archive.is_listed


def expand_seekable(video: Video, pattern: str | None) -> Iterable[Video]:
    """Expand an archive, unless it is sequential, or a folder in one. Any other video stands for itself."""
    member_path = split_member_path(video.path)
    if member_path is None or video.id is not None or video.is_part:
        return [video]
    if member_path.name:
        return _expand_folder(video.path, member_path.name, pattern) or [video]
    if find_sequential_archive(video.path) is None:
        return expand_archive(video, pattern)
    return [] if isinstance(video, ScannedArchive) and is_plain_table(video.path) else [video]


def _expand_folder(path: str, name: str, pattern: str | None) -> list[Video]:
    """Return the videos of `data.zip/val` or of `data.zip/val/*.mp4`, and [] for one video."""
    is_glob = "*" in name
    opened = _open(path) if is_glob or classify_file(name) == "other" else None
    if opened is None:
        return []
    archive, (location, _) = opened
    try:
        if archive.get_member(name) is not None:
            return []
        if is_glob:
            scan = _MemberScan(archive, location, Glob(name))
        elif pattern is None and archive.has_only_frames(name):
            return []
        else:
            scan = _MemberScan(archive, location, None if pattern is None else Glob(pattern, recursive=True), name)
        videos = list(map(Video, scan.iter_paths()))
    except (OSError, MediaError):  # identifying the video reports it
        return []
    scan.report()
    return [*videos, Video(location)] if videos and archive.damage else videos


def list_archive_files(path: str) -> dict[str, Member]:
    """Return the members of an archive, or of a folder in one, by their paths, like `walk_files` for a folder.

    Raises:
        OSError, MediaError: The archive cannot be read.
    """
    member_path = split_member_path(path)
    assert member_path is not None
    location, folder = member_path
    files = _MemberScan(open_archive(location), location, None, folder).list_files()
    return {get_member_location(location, member): member for member in files.values()}


def expand_listed(videos: Iterable[Video], pattern: str | None) -> list[Video]:
    """Expand the sequential archives, as far as that takes no decompressing."""
    expanded: list[Video] = []
    for video in videos:
        if is_whole_archive(video) and find_sequential_archive(video.path) and not is_unlisted(video):
            expanded += expand_archive(video, pattern, warns=False)
        else:
            expanded.append(video)
    return expanded


def expand_archive(video: Video, pattern: str | None = None, *, warns: bool = True) -> Iterator[Video]:
    """Yield the videos of an archive. If it is damaged or unreadable, the archive follows, to fail with the cause."""
    opened = _open(video.path) if is_whole_archive(video) else None
    if opened is None:
        yield Video(video.source, video.start_seconds, video.end_seconds, video.id, columns=video.columns)
        return
    archive, (location, _) = opened
    displayed = escape_unprintable(display_location(location))
    has_videos = False
    try:
        selector = _get_member_selector(pattern, archive)
        scan = _MemberScan(archive, location, selector)
        for path in scan.iter_paths():
            has_videos = True
            yield Video(path, columns=video.columns)
    except (OSError, MediaError) as error:
        log.debug("%s cannot be listed: %s", displayed, error)
        yield Video(location)
        return
    if warns:
        scan.report()
    if selector is not None and not has_videos and warns:
        log.warning(Message("{}: no member matches {pattern}", displayed, pattern=pattern))
    if archive.damage or not (has_videos or isinstance(video, ScannedArchive)):
        yield Video(location)
    elif selector is None and not has_videos and warns and not scan.has_nested_archives:
        log.warning("%s: skipped, because the archive has no videos", displayed)


def _get_member_selector(pattern: str | None, archive: Archive) -> Glob | None:
    """Return the pattern for the members, or None if it is meant for the archive itself."""
    if pattern is None or has_archive_suffix(pattern):
        return None
    selector = Glob(pattern, recursive=True)
    if not selector.matches(PurePosixPath(Path(display_location(archive.file.location)).as_posix())):
        return selector
    return Glob("**/") if selector.is_for_folders and any(archive.frame_folders) else None


def expand_without_repeats(videos: Iterable[Video], pattern: str | None) -> Iterator[Video]:
    """Expand the archives among some videos. A member that is also given by itself is yielded once."""
    seen = set()
    for video in videos:
        for member in expand_archive(video, pattern):
            key = member.key()
            if key not in seen:
                seen.add(key)
                yield member


def get_member_location(archive: str, member: Member) -> str:
    """A row's relative path starts at the folder of its Parquet file, unless only the working directory has it."""
    target = member.target
    if target is None:
        return join_member_path(archive, member.name)
    if URL_PREFIX.match(target) or is_absolute_anywhere(target):
        return target
    beside = os.path.join(os.path.dirname(display_location(archive)), target)  # noqa: PTH118, PTH120  # also a URL
    return target if source_exists(target) and not source_exists(beside) else beside


class _MemberScan:
    """One scan of an archive, or of a folder in it. Its paths are relative to that folder."""

    def __init__(self, archive: Archive, location: str, selector: Glob | None, folder: str = "") -> None:
        self._archive = archive
        self._location = location
        self._selector = selector
        self._prefix = f"{folder}/" if folder else ""
        self._skipped = SkippedEntries(() if selector is None else selector.parts)
        self._is_skipped_folder = cache(self._skipped.add_folder_if_skipped)
        self._kinds: dict[PurePosixPath, FileKind] = {}
        self._inputs: list[PurePosixPath] = []
        self._unreadable: list[Member] = []
        self._optional: list[Member] = []

    @property
    def has_nested_archives(self) -> bool:
        return "archive" in self._kinds.values()

    def iter_paths(self) -> Iterator[str]:
        """Yield the videos, or else the audio files, or else the folders of frames.

        While a sequential archive is first read, a video is yielded as soon as it is reached, if it is certain.
        """
        streamed = set[str]()
        if self._archive.is_sequential and not self._archive.is_listed:
            for member in filter(self._is_certain, self._archive.iter_members()):
                streamed.add(member.name)
                yield get_member_location(self._location, member)
        files = self.list_files()
        self._inputs = self._select_files(files)
        for member in (files[path] for path in self._inputs):
            if member.name not in streamed:
                yield get_member_location(self._location, member)
            elif member.replaces:
                self._warn_about_late_version(member)
        if not self._inputs:
            folders = {posixpath.dirname(member.name) for member in files.values()}
            candidates = [folder for folder in self._archive.frame_folders if folder in folders]
            for name in _select_frame_folders(self._archive, candidates, self._selector):
                self._inputs.append(PurePosixPath(name).relative_to(self._prefix))
                yield join_member_path(self._location, name)

    def list_files(self) -> dict[PurePosixPath, Member]:
        """Return the readable members that are not skipped by their names."""
        files = {}
        names_by_folder = defaultdict[str, list[str]](list)
        for member in self._archive.list_members():
            if not member.name.startswith(self._prefix):
                continue
            name = member.name.removeprefix(self._prefix)
            path = PurePosixPath(name)
            names_by_folder[posixpath.dirname(name)].append(path.name)
            if self._is_skipped(path):
                continue
            if member.problem:
                self._unreadable.append(member)
            elif member.is_optional and not self._asks_for_column(path):
                self._optional.append(member)
            else:
                files[path] = member
        for folder, names in names_by_folder.items():
            self._skipped.note_names(PurePosixPath(folder), names)
        return files

    def _is_skipped(self, path: PurePosixPath) -> bool:
        if self._archive.has_rows:
            return False
        if self._is_skipped_folder(path.parent):
            return True
        if not self._matches(path):  # not worth a warning
            return is_system_file(path.name)
        return self._skipped.add_if_skipped(path, is_folder=False)

    def _asks_for_column(self, path: PurePosixPath) -> bool:
        is_named = bool(self._prefix) or (self._selector is not None and path.parts[0] in self._selector.parts)
        return self._archive.has_rows and is_named

    def _matches(self, path: PurePosixPath) -> bool:
        return self._selector is None or (not self._selector.is_for_folders and self._selector.matches(path))

    def _is_certain(self, member: Member) -> bool:
        """Return True for an input that no later member can reveal as a proxy, a preview or a partial download."""
        path = PurePosixPath(member.name)
        if member.problem or member.replaces or member.is_optional or not self._matches(path):
            return False
        if self._archive.has_rows:
            return member.kind != "image"
        if self._selector is None and (member.kind != "video" or path.suffix.lower() in PREVIEW_SUFFIXES):
            return False
        is_suspect = MAYBE_PROXY.search(member.name.lower()) or INTERMEDIATES.matches(path.name, is_folder=False)
        return not is_suspect and member.kind != "text" and not self._is_skipped(path)

    def _select_files(self, files: Mapping[PurePosixPath, Member]) -> list[PurePosixPath]:
        kinds = {path: member.kind or "other" for path, member in files.items() if self._matches(path)}
        if self._archive.has_rows:
            return [path for path, kind in kinds.items() if kind != "image"]
        if self._selector is not None:  # a pattern takes files of any kind for videos
            return select_media(
                {path: "text" if kind == "text" else "video" for path, kind in kinds.items()}, self._skipped
            )
        previews = _find_previews(kinds)
        self._skipped.add(PREVIEWS, previews)
        self._kinds = {path: kind for path, kind in kinds.items() if path not in previews}
        return select_media(self._kinds, self._skipped)

    def report(self) -> None:
        """Warn about what the scan has left out."""
        root = join_member_path(self._location, self._prefix.rstrip("/"))
        self._skipped.report(root)
        report_left_out(root, self._kinds, self._inputs)
        displayed = escape_unprintable(display_location(self._location))
        # Without a suffix, a link may lead to a folder.
        unreadable = [one for one in self._unreadable if one.kind != "other" or not PurePosixPath(one.name).suffix]
        if unreadable:
            count, example = pluralize(len(unreadable), "member"), escape_unprintable(unreadable[0].name)
            text = f"{displayed}: skipped {count}, such as {example}, {unreadable[0].problem}"
            log.warning(to_message(text, hints=[suggest_unpacking(displayed)]))
        optional = [member.name for member in self._optional if member.kind != "other"]
        if optional and not self._archive.has_rows:
            count, example = pluralize(len(optional), "earlier version"), escape_unprintable(optional[0])
            log.warning(
                "%s: skipped %s of its members; to read one, give its path, such as %s/%s",
                displayed,
                count,
                displayed,
                example,
            )
        elif optional and self._selector is None:
            warn_skipped_columns(self._location, self._optional)

    def _warn_about_late_version(self, member: Member) -> None:
        path = escape_unprintable(display_location(get_member_location(self._location, member)))
        hint = Hint("give this path with {overwrite} to extract the last one", overwrite=True)
        log.warning(to_message(f"{path}: its first version was read before a later one was found", hints=[hint]))


def warn_skipped_columns(location: str, members: Sequence[Member]) -> None:
    columns = list(dict.fromkeys(posixpath.dirname(member.name) for member in members))
    displayed = display_location(location)
    text = f"{displayed}: skipped {pluralize(len(members), 'video')} in further columns ({', '.join(columns)})"
    hint = f"give {displayed}/{columns[0]} as an input"
    log.warning(to_message(escape_unprintable(text), hints=[hint]))


def _find_previews(files: Mapping[PurePosixPath, FileKind]) -> set[PurePosixPath]:
    """Return the GIFs beside a video of the same name, beside images, or in an archive of audio files."""
    videos = {path for path, kind in files.items() if kind == "video"}
    gifs = {path for path in videos if path.suffix.lower() in PREVIEW_SUFFIXES}
    if not gifs or (gifs == videos and "audio" in files.values()):
        return gifs
    stems = {path.with_suffix("") for path in videos - gifs}
    image_folders = {path.parent for path, kind in files.items() if kind == "image"}
    return {path for path in gifs if path.with_suffix("") in stems or path.parent in image_folders}


def _select_frame_folders(archive: Archive, folders: list[str], selector: Glob | None) -> Iterator[str]:
    for folder in folders:
        name = folder
        if selector is not None and selector.series is not None:
            file_names = (posixpath.basename(member.name) for member in archive.frame_folders[folder])
            if not any(map(selector.series.fullmatch, file_names)):
                continue
            name = posixpath.join(folder, selector.parts[-1])
        if selector is None or selector.matches(PurePosixPath(name)):
            yield name


def sort_by_archive(items: Sequence[T], get_path: Callable[[T], str]) -> Sequence[T]:
    """Gather the members of each sequential archive at the first of them, in their stored order.

    Returns `items` itself if they are in that order.
    """
    first_indices: dict[object, int] = {}
    keys: dict[int, tuple[int, int]] = {}
    find_archive = cache(find_sequential_archive)  # for a URL, each call is a request
    for index, item in enumerate(items):
        member = split_member_path(get_path(item))
        if member is None:
            continue
        archive = find_archive(member.archive)
        if archive is not None:
            keys[index] = first_indices.setdefault(archive.file, index), _get_position(archive, member.name)
    if not keys:
        return items
    order = sorted(range(len(items)), key=lambda index: keys.get(index, (index, 0)))
    return items if order == sorted(order) else [items[index] for index in order]


def _get_position(archive: Archive, name: str) -> int:
    if not name:
        return -1  # the archive itself precedes its members
    try:
        return min(member.position for member in archive.find_video(name, name).members)
    except (OSError, MediaError):  # identifying the video reports it
        return 0


class SpreadFrameDetector:
    """Warns once if the frames of one folder are spread over several archives, which unpacking would join."""

    def __init__(self) -> None:
        self._first_frames: dict[tuple[str, str, str], tuple[str, str]] = {}  # by series: an archive and a member
        self._has_warned = False

    def check(self, video: PackedVideo | None) -> None:
        if video is None or not video.is_frames or not video.name or self._has_warned:
            return
        location, first = display_location(video.archive.location), video.members[0].name
        series = os.path.dirname(location), video.name, LAST_NUMBER.sub("", first)  # noqa: PTH120  # also of a URL
        other, other_first = self._first_frames.setdefault(series, (location, first))
        if other != location and other_first != first:  # equal names are those of two videos
            self._has_warned = True
            text = f"{other} and {location} have different frames of {video.name}, and each is read as a video"
            log.warning(to_message(escape_unprintable(text), hints=["if they are one, unpack them into one folder"]))
