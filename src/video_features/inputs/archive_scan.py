"""Expands archives into their videos, by the rules of a folder scan.

Listing a sequential archive means decompressing it. So it stays one entry in a run's list, and the job that gets it
expands it while extracting.
"""

from __future__ import annotations

import logging
import os
import posixpath
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import cache
from pathlib import Path, PurePosixPath
from typing import TypeVar

from ..errors import MediaError, escape_unprintable
from ..media.archives.archive import Archive, open_archive
from ..media.archives.base import Member
from ..media.image_folders import AUDIO_SUFFIXES, PREVIEW_SUFFIXES, VIDEO_SUFFIXES
from ..media.source_paths import source_exists
from ..media.video_spec import Video
from ..messages import Message
from ..storage.locations import URL_PREFIX, display_location, is_absolute_anywhere
from ..storage.member_paths import MemberPath, has_archive_suffix, join_member_path, split_member_path
from .folder_walk import Glob
from .skip_rules import INTERMEDIATES, MAYBE_PROXY, SkippedEntries

log = logging.getLogger(__name__)

T = TypeVar("T")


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
    """Expand an archive, unless it is sequential. Any other video stands for itself."""
    if not is_whole_archive(video):
        return [video]
    archive = find_sequential_archive(video.path)
    if archive is None:
        return expand_archive(video, pattern)
    return [] if isinstance(video, ScannedArchive) and _is_metadata(archive) else [video]


def _is_metadata(archive: Archive) -> bool:
    try:
        return not archive.may_have_videos()
    except (OSError, MediaError):  # perhaps for lack of pyarrow; video2dataset writes a table beside each shard
        return source_exists(archive.file.location.removesuffix(".parquet") + ".tar")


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
    selects_archives = pattern is None or Glob(PurePosixPath(pattern).name).matches(PurePosixPath(Path(location).name))
    selector = None if selects_archives or has_archive_suffix(str(pattern)) else Glob(pattern, recursive=True)
    skipped = SkippedEntries(() if selector is None else selector.parts)
    displayed = escape_unprintable(display_location(location))
    has_videos = False
    try:
        for path in _iter_paths(archive, location, selector, skipped):
            has_videos = True
            yield Video(path, columns=video.columns)
    except (OSError, MediaError) as error:
        log.debug("%s cannot be listed: %s", displayed, error)
        yield Video(location)
        return
    if warns:
        skipped.report(location)
    if selector is not None and not has_videos and warns:
        log.warning(Message("{}: no member matches {pattern}", displayed, pattern=pattern))
    if archive.damage or not (has_videos or isinstance(video, ScannedArchive)):
        yield Video(location)
    elif selector is None and not has_videos and warns:
        log.warning("%s: skipped, because the archive has no videos", displayed)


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


def _iter_paths(archive: Archive, location: str, selector: Glob | None, skipped: SkippedEntries) -> Iterator[str]:
    if archive.file.reader_type.has_only_videos:
        for member in archive.iter_members():
            if selector is None or selector.matches(PurePosixPath(member.name)):
                yield get_member_location(location, member)
    else:
        for name in _select_names(archive, selector, skipped):
            yield join_member_path(location, name)


def _select_names(archive: Archive, selector: Glob | None, skipped: SkippedEntries) -> Iterator[str]:
    """Yield the videos, or else the audio files, or else the folders of frames.

    A video is yielded as soon as it is reached, unless a later member could reveal it as a proxy or a partial download.
    """
    videos: list[PurePosixPath] = []
    undecided = set[PurePosixPath]()
    gifs: list[PurePosixPath] = []
    audio: list[str] = []
    names_by_folder = defaultdict[PurePosixPath, list[str]](list)
    for member in archive.iter_members():
        path = PurePosixPath(member.name)
        suffix = path.suffix.lower()
        if skipped.add_path_if_skipped(path):
            continue
        names_by_folder[path.parent].append(path.name)
        if selector is not None and (selector.is_for_folders or not selector.matches(path)):
            continue
        if suffix in VIDEO_SUFFIXES or selector is not None:
            videos.append(path)
            if MAYBE_PROXY.search(member.name.lower()) or INTERMEDIATES.matches(path.name, is_folder=False):
                undecided.add(path)
            else:
                yield member.name
        elif suffix in AUDIO_SUFFIXES:
            audio.append(member.name)
        elif suffix in PREVIEW_SUFFIXES:
            gifs.append(path)
    if undecided:
        for folder, names in names_by_folder.items():
            skipped.note_names(folder, names)
        yield from (str(path) for path in skipped.select_footage(videos) if path in undecided)
    animations = _select_animations(archive, gifs, videos) if gifs and (videos or not audio) else []
    yield from animations
    if videos:
        skipped.add_audio(map(PurePosixPath, audio))
    if not videos and not animations:
        folders = [folder for folder in archive.frame_folders if PurePosixPath(folder) in names_by_folder]
        yield from audio or _select_frame_folders(archive, folders, selector)


def _select_animations(archive: Archive, gifs: list[PurePosixPath], videos: list[PurePosixPath]) -> list[str]:
    """Beside a video of the same name, or beside frames, a GIF is a preview."""
    stems = {path.with_suffix("") for path in videos}
    names = [str(path) for path in gifs if path.with_suffix("") not in stems]
    return [name for name in names if posixpath.dirname(name) not in archive.frame_folders]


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
