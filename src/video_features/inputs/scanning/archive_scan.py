"""Lists the inputs in archives.

Listing a sequential archive means decompressing it. So such an archive stays one entry in a run's list of inputs, and
the job that claims the archive lists its members while extracting them.
"""

from __future__ import annotations

import logging
import os
import posixpath
import re
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from functools import cache, partial
from pathlib import Path, PurePosixPath
from typing import TypeVar

from ...errors import MediaError, escape_unprintable, pluralize
from ...media.archives.archive import Archive, open_archive
from ...media.archives.base import Member
from ...media.archives.packed_video import PackedVideo
from ...media.file_kinds import classify_file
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
from .globbing import Glob
from .selection import ARCHIVE, PARQUET_ROWS, PATTERN, Listing, is_certain_input, is_plain_table, select_inputs
from .skip_rules import SkippedEntries

log = logging.getLogger(__name__)

T = TypeVar("T")

LAST_NUMBER = re.compile(r"\d+\D*$")


class ScannedArchive(Video):
    """An archive that a scan has found. It may lack videos, whereas an archive that the user names then fails."""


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
    """Whether an input means all videos of an archive. With an ID or a time range, it is one video of frames."""
    member_path = split_member_path(video.path)
    return member_path is not None and not member_path.name and video.id is None and not video.is_part


def is_unlisted(video: Video) -> bool:
    """Return whether this is an archive whose videos are unknown until it is decompressed."""
    archive = find_sequential_archive(video.path) if is_whole_archive(video) else None
    return archive is not None and not archive.load_cached_listing()


def expand_seekable(video: Video, pattern: str | None) -> Iterable[Video]:
    """Expand a seekable archive, or a folder inside any archive, into videos. Other inputs are returned unchanged."""
    member_path = split_member_path(video.path)
    if member_path is None or video.id is not None or video.is_part:
        return [video]
    if member_path.name:
        return _expand_folder(video.path, member_path.name, pattern) or [video]
    if find_sequential_archive(video.path) is None:
        return expand_archive(video, pattern)
    return [] if isinstance(video, ScannedArchive) and is_plain_table(video.path) else [video]


def _expand_folder(path: str, name: str, pattern: str | None) -> list[Video]:
    """Return the videos of `data.zip/val` or of `data.zip/val/*.mp4`, or [] if the path is a single video."""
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
            selector = None if pattern is None else Glob(pattern, recursive=True)
            scan = _MemberScan(archive, location, selector, name)
        videos = list(map(Video, scan.iter_paths()))
    except (OSError, MediaError):  # identifying the video reports it
        return []
    if videos and archive.damage:
        videos.append(Video(location))  # fails with a description of the damage
    return videos


def list_archive_files(path: str) -> dict[str, Member]:
    """Return the members of an archive, or of a folder inside an archive, keyed by their full paths.

    Raises:
        OSError, MediaError: The archive cannot be read.
    """
    member_path = split_member_path(path)
    assert member_path is not None
    location, folder = member_path
    files = _MemberScan(open_archive(location), location, None, folder).list_files()
    return {get_member_location(location, member): member for member in files.values()}


def expand_listed(videos: Iterable[Video], pattern: str | None) -> list[Video]:
    """Expand the sequential archives whose listings are already known. Nothing is decompressed."""
    expanded: list[Video] = []
    for video in videos:
        if is_whole_archive(video) and find_sequential_archive(video.path) and not is_unlisted(video):
            expanded += expand_archive(video, pattern, warns=False)
        else:
            expanded.append(video)
    return expanded


def expand_archive(video: Video, pattern: str | None = None, *, warns: bool = True) -> Iterator[Video]:
    """Yield the videos of an archive. A damaged archive is then yielded too, so that its task reports the error."""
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
        for path in scan.iter_paths(warns=warns):
            has_videos = True
            yield Video(path, columns=video.columns)
    except (OSError, MediaError) as error:
        log.debug("%s cannot be listed: %s", displayed, error)
        yield Video(location)
        return
    may_be_empty = isinstance(video, ScannedArchive)
    fails = bool(archive.damage) or not (has_videos or may_be_empty)
    if warns and not has_videos:
        if selector is not None:
            log.warning(Message("{}: no member matches {pattern}", displayed, pattern=pattern))
        elif not fails and not scan.has_nested_archives:
            log.warning("%s: skipped, because the archive has no videos", displayed)
    if fails:
        yield Video(location)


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
    """Return a member's full path or, for a Parquet row that refers to an external file, that file's path.

    A relative path is resolved against the Parquet file's folder, unless it exists only in the working directory.
    """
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
        self._unreadable: list[Member] = []
        self._optional: list[Member] = []  # earlier versions of members, and further columns of a Parquet file
        self.has_nested_archives = False
        if archive.has_rows:
            self._rules = PARQUET_ROWS
        elif selector is not None:
            self._rules = PATTERN
        else:
            self._rules = ARCHIVE

    def iter_paths(self, *, warns: bool = True) -> Iterator[str]:
        """Yield the full paths of the inputs.

        During the first pass over a sequential archive, most videos are yielded as soon as they are reached.
        """
        streamed = set[str]()
        if self._archive.is_sequential and not self._archive.load_cached_listing():
            for certain in filter(self._is_certain, self._archive.iter_members()):
                streamed.add(certain.name)
                yield get_member_location(self._location, certain)

        members = self.list_files()
        listing = self._build_listing(members)
        self.has_nested_archives = "archive" in listing.files.values()
        for path in select_inputs(listing, self._rules, warns=warns):
            if path not in listing.files:  # a folder of frames
                yield join_member_path(self._location, "/".join((self._prefix / path).parts))
            elif members[path].name not in streamed:
                yield get_member_location(self._location, members[path])
            elif members[path].replaces:
                self._warn_about_late_version(members[path])
        if warns:
            self._warn_about_unreadable_members()
            self._warn_about_optional_members()

    def _build_listing(self, members: Mapping[PurePosixPath, Member]) -> Listing[PurePosixPath]:
        root = join_member_path(self._location, self._prefix.rstrip("/"))
        files = {path: member.kind or "other" for path, member in members.items() if self._is_candidate(path, member)}
        return Listing(root, files, self._skipped, partial(self._list_frame_folders, members.values()))

    def _list_frame_folders(self, members: Iterable[Member]) -> list[PurePosixPath]:
        listed_folders = {posixpath.dirname(member.name) for member in members}
        folders = [folder for folder in self._archive.frame_folders if folder in listed_folders]
        names = _match_frame_folders(self._archive, folders, self._selector)
        return [PurePosixPath(name).relative_to(self._prefix) for name in names]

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

    def _is_candidate(self, path: PurePosixPath, member: Member) -> bool:
        """Return whether a member matches the pattern. An image in a Parquet row is only a frame of an episode."""
        is_frame = self._archive.has_rows and member.kind == "image"
        return not is_frame and self._matches(path)

    def _is_certain(self, member: Member) -> bool:
        """Return whether a member can be extracted before the rest of the archive has been listed."""
        path = PurePosixPath(member.name)
        if member.problem or member.replaces or member.is_optional or not self._is_candidate(path, member):
            return False
        return is_certain_input(path, member.kind or "other", self._rules) and not self._is_skipped(path)

    def _warn_about_unreadable_members(self) -> None:
        displayed = escape_unprintable(display_location(self._location))
        # Without a suffix, a link may lead to a folder.
        unreadable = [one for one in self._unreadable if one.kind != "other" or not PurePosixPath(one.name).suffix]
        if unreadable:
            count, example = pluralize(len(unreadable), "member"), escape_unprintable(unreadable[0].name)
            text = f"{displayed}: skipped {count}, such as {example}, {unreadable[0].problem}"
            log.warning(to_message(text, hints=[suggest_unpacking(displayed)]))

    def _warn_about_optional_members(self) -> None:
        displayed = escape_unprintable(display_location(self._location))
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


def _match_frame_folders(archive: Archive, folders: list[str], selector: Glob | None) -> Iterator[str]:
    """Yield the folders that match the pattern. A pattern such as `img_%05d.jpg` yields `folder/img_%05d.jpg`."""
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
    """Reorder the items so that each sequential archive can be read in one pass.

    An archive's members move to the position of its first listed member, and are sorted as they are stored.
    Returns `items` itself if nothing has to move.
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
        series = os.path.dirname(location), video.name, LAST_NUMBER.sub("", first)  # noqa: PTH120  # works for URLs
        other, other_first = self._first_frames.setdefault(series, (location, first))
        if other != location and other_first != first:  # frames with the same name belong to different videos
            self._has_warned = True
            text = f"{other} and {location} have different frames of {video.name}, and each is read as a video"
            log.warning(to_message(escape_unprintable(text), hints=["if they are one, unpack them into one folder"]))
