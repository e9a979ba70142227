"""Lists the inputs in archives.

A "sequential" archive, such as a .tar.gz, can only be listed by decompressing all of it. It therefore stays a single
entry in a run's inputs, and the job that takes it discovers its videos while extracting their features.
"""

import logging
import os
import posixpath
import re
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from functools import cache, partial
from pathlib import Path, PurePosixPath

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


LAST_NUMBER = re.compile(r"\d+\D*$")


class ScannedArchive(Video):
    """An archive that was found by scanning a folder.

    Such an archive is skipped if it has no videos. An archive that the user passed explicitly fails instead.
    """


def _open(path: str) -> tuple[Archive, MemberPath] | None:
    member_path = split_member_path(path)
    if member_path is None:
        return None
    try:
        return open_archive(member_path.archive), member_path
    except (OSError, ValueError, MediaError) as error:  # the error is reported later, when the video is opened
        log.debug("%s is not read as an archive: %s", display_location(member_path.archive), error)
        return None


def find_sequential_archive(path: str) -> Archive | None:
    """Return the archive that `path` names or points into, if it has no random access (as in a .tar.gz)."""
    opened = _open(path)
    return opened[0] if opened is not None and opened[0].is_sequential else None


def is_whole_archive(video: Video) -> bool:
    """Return whether an input stands for all videos in an archive.

    An archive that comes with an ID or a time range is instead read as one video, whose frames are its images.
    """
    member_path = split_member_path(video.path)
    return member_path is not None and not member_path.name and video.id is None and not video.is_part


def is_archive_or_folder_in_one(video: Video) -> bool:
    """Return True for `data.zip` and `data.zip/val`, but not for `data.zip/a.mp4` or `data.zip/*.mp4`."""
    member_path = split_member_path(video.path)
    if member_path is None or video.id is not None or video.is_part:
        return False
    return "*" not in member_path.name and classify_file(member_path.name) == "other"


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
    # A sequential archive is expanded later, while it is read. If a folder scan found a Parquet file that has no media
    # columns, drop that file.
    return [] if isinstance(video, ScannedArchive) and is_plain_table(video.path) else [video]


def _expand_folder(path: str, name: str, pattern: str | None) -> list[Video]:
    """Return the videos of `data.zip/val` or of `data.zip/val/*.mp4`, or [] if the path is a single video.

    `name` is the part of `path` inside the archive. `pattern` selects files within the folder.
    """
    is_glob = "*" in name
    # A name of a known file type, such as `a.mp4`, is not a folder, so the archive need not be opened.
    opened = _open(path) if is_glob or classify_file(name) == "other" else None
    if opened is None:
        return []
    archive, (location, _) = opened
    try:
        if archive.get_member(name) is not None:  # a single file
            return []
        if is_glob:
            scan = _MemberScan(archive, location, Glob(name))
        elif pattern is None and archive.has_only_frames(name):  # a folder of frames is a single video
            return []
        else:
            selector = None if pattern is None else Glob(pattern, recursive=True)
            scan = _MemberScan(archive, location, selector, name)
        videos = list(map(Video, scan.iter_paths()))
    except OSError, MediaError:  # the error is reported later, when the video is opened
        return []
    if videos and archive.damage:
        # Add the archive itself as an input. Opening it fails, which reports the damage to the user.
        videos.append(Video(location))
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
    """Replace each compressed archive with its videos if its listing is cached. Nothing is decompressed."""
    expanded: list[Video] = []
    for video in videos:
        if is_whole_archive(video) and find_sequential_archive(video.path) and not is_unlisted(video):
            expanded += expand_archive(video, pattern, warns=False)
        else:
            expanded.append(video)
    return expanded


def expand_archive(video: Video, pattern: str | None = None, *, warns: bool = True) -> Iterator[Video]:
    """Yield the videos in an archive. An input that is not an archive is passed through.

    If the archive is damaged, the archive itself is yielded last. Opening that input fails, which reports the damage.
    """
    opened = _open(video.path) if is_whole_archive(video) else None
    if opened is None:
        yield Video(video.source, columns=video.columns) if isinstance(video, ScannedArchive) else video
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
    may_be_empty = isinstance(video, ScannedArchive)  # found by a folder scan, and not named by the user
    must_report_failure = bool(archive.damage) or not (has_videos or may_be_empty)
    if warns and not has_videos:
        if selector is not None:
            log.warning(Message("{}: no member matches {pattern}", displayed, pattern=pattern))
        elif not must_report_failure and not scan.has_nested_archives:
            log.warning("%s: skipped, because the archive has no videos", displayed)
    if must_report_failure:
        yield Video(location)


def _get_member_selector(pattern: str | None, archive: Archive) -> Glob | None:
    """Return `--pattern` as a glob for an archive's members, or None if it selects archives, like `*.tar`."""
    if pattern is None or has_archive_suffix(pattern):
        return None
    selector = Glob(pattern, recursive=True)
    if not selector.matches(PurePosixPath(Path(display_location(archive.file.location)).as_posix())):
        return selector
    # The pattern matches the archive's own path. A folder pattern such as `*/` then selects its folders of frames.
    return Glob("**/") if selector.is_for_folders and any(archive.frame_folders) else None


def expand_without_repeats(videos: Iterable[Video], pattern: str | None) -> Iterator[Video]:
    """Replace archives with their videos, without repeating a video that was also passed on its own."""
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
    """Finds the inputs in an archive, or in one folder of an archive. Members are keyed relative to that folder."""

    def __init__(self, archive: Archive, location: str, selector: Glob | None, folder: str = "") -> None:
        """Prepare to scan `folder` inside the archive. `selector` is the user's pattern for members, if any."""
        self._archive = archive
        self._location = location
        self._selector = selector
        self._prefix = f"{folder}/" if folder else ""
        self._skipped = SkippedEntries(() if selector is None else selector.parts)
        self._is_skipped_folder = cache(self._skipped.add_folder_if_skipped)
        self._unreadable: list[Member] = []
        # Members that are read only on request: overwritten versions of a file, and extra video columns of a Parquet
        # file.
        self._optional: list[Member] = []
        self.has_nested_archives = False
        # Choose the rules that decide which members are inputs.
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
        already_yielded = set[str]()
        if self._archive.is_sequential and not self._archive.load_cached_listing():
            # Yield the members that are inputs regardless of what the rest of the archive contains.
            for member in filter(self._is_certain, self._archive.iter_members()):
                already_yielded.add(member.name)
                yield get_member_location(self._location, member)

        members = self.list_files()
        listing = self._build_listing(members)
        self.has_nested_archives = "archive" in listing.files.values()
        for path in select_inputs(listing, self._rules, warns=warns):
            if path not in listing.files:  # a folder of frames
                yield join_member_path(self._location, "/".join((self._prefix / path).parts))
            elif members[path].name not in already_yielded:
                yield get_member_location(self._location, members[path])
            elif members[path].replaces:  # an older version of this file was already yielded above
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
        """Return the readable members by relative path, without the members that `skip_rules` excludes.

        Unreadable members, and members that are read only on request, are recorded for later warnings.
        """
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
            self._skipped.note_names(PurePosixPath(folder), names)  # detects unfinished downloads
        return files

    def _is_skipped(self, path: PurePosixPath) -> bool:
        if self._archive.has_rows:
            return False
        if self._is_skipped_folder(path.parent):
            return True
        # The pattern excludes this file anyway, so do not record it for the warning about skipped files.
        if not self._matches(path):
            return is_system_file(path.name)
        return self._skipped.add_if_skipped(path, is_folder=False)

    def _asks_for_column(self, path: PurePosixPath) -> bool:
        """Return whether the user's path or pattern names the Parquet column that this member comes from."""
        is_named = bool(self._prefix) or (self._selector is not None and path.parts[0] in self._selector.parts)
        return self._archive.has_rows and is_named

    def _matches(self, path: PurePosixPath) -> bool:
        return self._selector is None or (not self._selector.is_for_folders and self._selector.matches(path))

    def _is_candidate(self, path: PurePosixPath, member: Member) -> bool:
        """Return whether a member matches the pattern. Images in Parquet rows are frames, never inputs of their own."""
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
        # Report only members that may hold videos. That includes names without a suffix, which may be links to folders.
        unreadable = [
            member for member in self._unreadable if member.kind != "other" or not PurePosixPath(member.name).suffix
        ]
        if unreadable:
            count, example = pluralize(len(unreadable), "member"), escape_unprintable(unreadable[0].name)
            text = f"{displayed}: skipped {count}, such as {example}, {unreadable[0].problem}"
            log.warning(to_message(text, hints=[suggest_unpacking(displayed)]))

    def _warn_about_optional_members(self) -> None:
        """Warn about the skipped members that are read only on request.

        These are overwritten versions of a file or, in a Parquet file (`has_rows`), the videos in further columns.
        """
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
        elif optional and self._selector is None:  # a Parquet file, and the user gave no pattern
            warn_skipped_columns(self._location, self._optional)

    def _warn_about_late_version(self, member: Member) -> None:
        path = escape_unprintable(display_location(get_member_location(self._location, member)))
        hint = Hint("give this path with {overwrite} to extract the last version", overwrite=True)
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


def sort_by_archive[T](items: Sequence[T], get_path: Callable[[T], str]) -> Sequence[T]:
    """Reorder the items so that each sequential archive can be read in one pass.

    The members of an archive are grouped where its first member appears in `items`, in their order within the archive.
    Returns `items` itself if the order does not change.
    """
    first_indices: dict[object, int] = {}
    keys: dict[int, tuple[int, int]] = {}  # {item's index: (index of its archive's first item, position in archive)}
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
    except OSError, MediaError:  # the error is reported later, when the video is opened
        return 0


class SpreadFrameDetector:
    """Warns once if a folder of frames is split across several archives, since each part is read as its own video."""

    def __init__(self) -> None:
        # {(archives' folder, video name, frame name without its number): (first archive seen, its first frame)}.
        self._first_frames: dict[tuple[str, str, str], tuple[str, str]] = {}
        self._has_warned = False

    def check(self, video: PackedVideo | None) -> None:
        """Warn once if another archive in the same folder has other frames of this video."""
        if video is None or not video.is_frames or not video.name or self._has_warned:
            return
        location, first_frame = display_location(video.archive.location), video.members[0].name
        # Identify the video by the archive's folder, its own name, and its frames' name without the number.
        series = os.path.dirname(location), video.name, LAST_NUMBER.sub("", first_frame)  # noqa: PTH120  # works for URLs
        other_location, other_first_frame = self._first_frames.setdefault(series, (location, first_frame))
        # If both archives start with the same frame name, they hold two different videos.
        if other_location != location and other_first_frame != first_frame:
            self._has_warned = True
            text = f"{other_location} and {location} have different frames of {video.name}, and each is read as a video"
            log.warning(
                to_message(escape_unprintable(text), hints=["if they are one video, unpack them into one folder"])
            )
