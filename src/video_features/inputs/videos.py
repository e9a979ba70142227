"""Expands paths, folders and glob patterns into videos, and turns videos into tasks with unique output names."""

from __future__ import annotations

import logging
import os
import re
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from functools import cache, partial
from itertools import chain, count, groupby
from pathlib import Path, PurePosixPath
from typing import NamedTuple
from urllib.parse import unquote

import numpy as np

from .._utils.logs import log_traceback
from ..errors import (
    MediaError,
    OutputError,
    SettingsError,
    classify_fault,
    escape_unprintable,
    failure_reason,
    short_repr,
)
from ..media import Identity, MediaSource, Source, as_source, identify, open_source
from ..media.archives.packed_video import PackedVideo
from ..media.file_kinds import classify_file
from ..media.identification.fingerprint import Fingerprint
from ..media.identification.identity import Frames, get_stem
from ..media.sources.image_folders import AUDIO_SUFFIXES, VIDEO_SUFFIXES, is_series_path
from ..media.sources.memory_sources import MemoryVideo
from ..media.sources.source_paths import source_or_member_exists
from ..media.video_spec import EXPECTED_SOURCE, Video
from ..messages import Hint, Message, either, to_message
from ..outputs.file_names import DIGEST_DIGITS, get_colliding_names, is_too_long, shorten_stem
from ..outputs.formats import find_format
from ..outputs.provenance import SourceMetadata
from ..outputs.segments import SegmentRow
from ..outputs.sink_factory import DEFAULT_FORMAT
from ..results import Change, Outcome
from ..settings import RunSettings
from ..storage.atomic_write import short_hash
from ..storage.concurrency import map_concurrently
from ..storage.file_versions import is_unchanged
from ..storage.filesystems import get_concurrency, glob_urls
from ..storage.paths.locations import (
    EMPTY_PATH_MESSAGE,
    URL_PREFIX,
    LocalAddresses,
    Location,
    absolute_path,
    canonical_location,
    display_location,
    is_glob,
    is_http_url,
    is_remote,
    local_address,
    relative_parent,
    to_local_path,
)
from ..storage.paths.member_paths import has_archive_suffix, list_later_parts, split_member_path, strip_archive_suffix
from .scanning.archive_scan import (
    ScannedArchive,
    SpreadFrameDetector,
    expand_seekable,
    expand_without_repeats,
    find_sequential_archive,
    sort_by_archive,
)
from .scanning.folder_scan import expand_path
from .scanning.selection import report_left_out
from .scanning.skip_rules import SkippedEntries

log = logging.getLogger(__name__)

BRACE_RANGE = re.compile(r"\{(\d+)\.\.(\d+)\}")
MAX_BRACE_RANGE = 1_000_000
SHORT_NAME_CHARS = 30  # a name this short fits in any file system, and a shortened name keeps as many characters

VideoInputs = Source | Frames | Video | Iterable[Source | Frames | Video | SegmentRow] | Mapping[str, Source | Frames]


@dataclass(frozen=True, eq=False)
class Task:
    """A video with its output name, or with the error that prevents its extraction.

    Attributes:
        index: The video's position in the input list or, in a sequential archive, a unique negative number.
        name: The output name, `name` or `folder/name`. Empty if `error` is set.
        identity: None if `error` is set.
        change: What has happened to the video since the output folder last saw it, if it needs work.
        former_paths: Where the video was when it got outputs under another name.
        spare_names: The names to try, in order, if `name` turns out to be another video's.
    """

    video: Video
    index: int
    name: str
    identity: Identity | None = None
    error: Exception | None = None
    change: Change = ""
    former_paths: tuple[str, ...] = ()
    spare_names: tuple[str, ...] = ()
    _fingerprint: Fingerprint | None = field(default=None, repr=False)  # its digests travel to the worker

    def __post_init__(self) -> None:
        is_current = self._fingerprint is not None and self._fingerprint.identity is self.identity
        if self.identity is not None and not is_current:
            object.__setattr__(self, "_fingerprint", Fingerprint(self.identity))

    @property
    def fingerprint(self) -> Fingerprint:
        assert self._fingerprint is not None
        return self._fingerprint

    @property
    def is_local(self) -> bool:
        """Whether the video is a file or a folder, as opposed to a URL, an array or something that was not found."""
        return self.identity is not None and self.identity.modified_ns is not None

    @property
    def packed(self) -> PackedVideo | None:
        return None if self.identity is None else self.identity.packed

    def identify_again(self) -> Task:
        """Return the task for the file that is at the video's path now. It may have changed in the queue."""
        if self.identity is None or not self.is_local:
            return self
        path = to_local_path(self.video.path)
        with suppress(OSError, MediaError):  # `identify` explains it
            version = self.identity.read_version(path)
            if self.fingerprint.is_same_file(path, version):
                return self
            if self.packed is None and is_unchanged(self.identity, version):
                return replace(self, identity=self.identity.with_version(version), former_paths=())
        try:
            return replace(self, identity=identify(self.video.source), former_paths=())
        except MediaError as error:
            return replace(self, error=error)

    def check_unchanged(self) -> None:
        """Raise MediaError if the video has changed since it was identified, or is gone."""
        if self.is_local:
            self.fingerprint.check_unchanged(to_local_path(self.video.path))

    @property
    def location(self) -> str:
        return self.video.location

    def open(self, source_fps: float | None) -> MediaSource:
        return open_source(self.video.source, fps=source_fps, identity=self.identity, segment=self.video.segment)

    def source_metadata(self, source_fps: float | None) -> SourceMetadata:
        assert self.identity is not None
        return SourceMetadata.from_identity(self.identity, self.video.segment, source_fps)

    def failed_outcome(self, feature: str, error: BaseException, extractor_name: str = "") -> Outcome:
        reason = failure_reason(error, self.video.shown)
        if self.video.is_part:  # name the segment, not only the file
            rest = to_message(reason).without_prefix(escape_unprintable(self.video.shown))
            reason = Message("{}{}", escape_unprintable(self.location), rest)
        log_traceback(log, f"{self.location}: {extractor_name or feature} failed", error)
        return Outcome(
            self.location,
            feature,
            "failed",
            reason,
            error=type(error).__name__,
            extractor_name=extractor_name,
            fault=classify_fault(error),
        )


class ArchiveTasks(NamedTuple):
    """The tasks of a sequential archive, which one job takes whole. The archive is read as they are consumed."""

    location: str
    tasks: Iterator[Task]


def collect_videos(
    paths: VideoInputs, pattern: str | None = None, output_path: Location | None = None, *, recursive: bool = False
) -> list[Video]:
    """Return the videos of `iter_videos` without duplicates."""
    if isinstance(paths, (str, os.PathLike)) or (isinstance(paths, (list, tuple)) and len(paths) == 1):
        return list(iter_videos(paths, pattern, output_path, recursive=recursive))  # a scan finds each path once
    videos: dict[tuple[object, ...], Video] = {}
    for video in iter_videos(paths, pattern, output_path, recursive=recursive):
        videos.setdefault(video.key(), video)
    return list(videos.values())


def iter_videos(
    paths: VideoInputs, pattern: str | None = None, output_path: Location | None = None, *, recursive: bool = False
) -> Iterator[Video]:
    """Lazily expand the `paths` of `extract` into videos. See `expand_path` for the other arguments.

    Raises:
        SettingsError: No file in a folder matches `pattern`, or a URL glob matches nothing.
    """
    inputs = as_source(paths)
    if isinstance(inputs, Mapping):
        yield from (Video(source, id=name) for name, source in inputs.items())
    elif isinstance(inputs, np.ndarray | MemoryVideo):
        yield _name_in_memory(Video(inputs), "array")
    elif not isinstance(inputs, (Video, os.PathLike, Iterable)):
        raise SettingsError(f"expected {EXPECTED_SOURCE}, or several, found {short_repr(inputs)}")
    else:
        items = [inputs] if isinstance(inputs, (str, os.PathLike, Video)) else inputs
        later_parts = set[str]()  # of split archives: a glob matches them too
        for index, item in enumerate(items):
            found = []
            for video in _expand_input(item, index, pattern, output_path, recursive):
                path = video.path
                if path not in later_parts:
                    later_parts.update(list_later_parts(path))
                    found.append(video)
            if len(found) == 1 and isinstance(found[0], ScannedArchive):
                found = [Video(found[0].source)]
            has_videos = False
            for video in chain.from_iterable(expand_seekable(one, pattern) for one in found):
                has_videos = True
                yield video
            if found and not has_videos:  # only archives of other files: the first fails with that cause
                yield Video(found[0].source)


def _name_in_memory(video: Video, default: str) -> Video:
    return replace(video, id=getattr(video.source, "name", "") or default) if video.is_in_memory else video


def _to_scanned_video(path: str | Path) -> Video:
    return ScannedArchive(path) if has_archive_suffix(str(path)) else Video(path)


def _expand_input(
    item: Source | Video | SegmentRow, index: int, pattern: str | None, output_path: Location | None, recursive: bool
) -> list[Video]:
    if isinstance(item, Video):
        return [item]
    if isinstance(item, SegmentRow):
        return [item.to_video()]
    if not isinstance(item, (str, os.PathLike)):
        return [_name_in_memory(Video(item), f"array_{index}")]
    if isinstance(item, str) and not item.strip():
        raise SettingsError(EMPTY_PATH_MESSAGE)
    location = os.fspath(item)
    if "{" in location and BRACE_RANGE.search(location) and not source_or_member_exists(location):
        paths = _expand_brace_range(location)
        return [video for path in paths for video in _expand_input(path, index, pattern, output_path, recursive)]
    if is_glob(location):
        return _glob_remote(location)
    if recursive and _is_remote_folder(location):
        videos = _glob_remote(f"{location.rstrip('/')}/**/{pattern or '*'}")
        selected = [video for video in videos if pattern or video.path.lower().endswith(VIDEO_SUFFIXES)]
        selected = selected or [video for video in videos if isinstance(video, ScannedArchive)]
        kinds = {PurePosixPath(video.path): classify_file(video.path) for video in videos}
        report_left_out(location, kinds, [PurePosixPath(video.path) for video in selected])
        return selected
    files = None if URL_PREFIX.match(location) else expand_path(Path(item), pattern, output_path, recursive=recursive)
    return [Video(item)] if files is None else list(map(_to_scanned_video, files))


def _expand_brace_range(location: str) -> list[str]:
    """Expand the first range as a shell does: `{08..10}.tar` is `08.tar`, `09.tar` and `10.tar`."""
    before, first, last, after = BRACE_RANGE.split(location, maxsplit=1)
    if not 0 <= int(last) - int(first) < MAX_BRACE_RANGE:
        raise SettingsError(f"{display_location(location)}: expected an ascending range of at most {MAX_BRACE_RANGE:,}")
    return [f"{before}{number:0{len(first)}d}{after}" for number in range(int(first), int(last) + 1)]


def _glob_remote(url_pattern: str) -> list[Video]:
    """Return the footage among the matching URLs. It is recognized by its names, without a request per file."""
    folder = url_pattern.partition("*")[0].rpartition("/")[0]
    depth = len(PurePosixPath(folder).parts)
    skipped = SkippedEntries(PurePosixPath(url_pattern).parts[depth:])
    urls = {}
    names_by_folder = defaultdict[PurePosixPath, list[str]](list)
    for url in glob_urls(url_pattern, error=SettingsError):
        path = PurePosixPath(*PurePosixPath(url).parts[depth:])
        names_by_folder[path.parent].append(path.name)
        if not skipped.add_path_if_skipped(path):
            urls[path] = url
    for parent, names in names_by_folder.items():
        skipped.note_names(parent, names)
    footage = skipped.select_footage(list(urls))
    skipped.report(folder)
    return [_to_scanned_video(urls[path]) for path in footage]


def _is_remote_folder(location: str) -> bool:
    is_listable = is_remote(location) and not is_http_url(location) and not is_glob(location)
    return is_listable and (location.endswith("/") or not PurePosixPath(location).suffix)


def list_given_paths(paths: VideoInputs) -> list[str]:
    """Return the inputs that are plain paths or URLs. An iterator is not consumed, and gives none."""
    items = paths if isinstance(paths, (list, tuple)) else [paths]
    return [os.fspath(item) for item in items if isinstance(item, (str, os.PathLike))]


def list_given_folders(paths: VideoInputs, *, recursive: bool) -> list[Location]:
    """Return the folders among the inputs, as absolute paths or, if they are searched recursively, as URLs."""
    folders: list[Location] = []
    for path in list_given_paths(paths):
        if recursive and _is_remote_folder(path):
            folders.append(path.rstrip("/"))
        elif not path.lower().endswith((*VIDEO_SUFFIXES, *AUDIO_SUFFIXES)) and os.path.isdir(path):  # noqa: PTH112
            folders.append(absolute_path(path))
    return list(dict.fromkeys(folders))


def iter_tasks(
    videos: Iterable[Video],
    run: RunSettings,
    choose_name: Callable[[Task], Task] | None = None,
    folders: Sequence[Location] = (),
) -> Iterator[Task]:
    """Yield the tasks of `iter_task_groups` one by one."""
    return flatten_tasks(iter_task_groups(videos, run, choose_name, folders))


def flatten_tasks(groups: Iterable[Task | ArchiveTasks]) -> Iterator[Task]:
    for group in groups:
        yield from group.tasks if isinstance(group, ArchiveTasks) else [group]


def iter_task_groups(
    videos: Iterable[Video],
    run: RunSettings,
    choose_name: Callable[[Task], Task] | None = None,
    folders: Sequence[Location] = (),
) -> Iterator[Task | ArchiveTasks]:
    """Yield a task for each video in this run's shard. `choose_name` may give each another output name.

    `folders` are those among the run's inputs. A link to a folder inside them stays part of its videos' addresses.

    When two videos get the same output name, the first keeps it. The second is dropped if it is the same segment of the
    same file, and gets an error otherwise.

    A streamed list may be too long to hold all names in memory, so its names are compared only with `overwrite`.
    Otherwise the scheduler runs tasks of the same name one after another, and the second conflicts with the first's
    outputs.
    """
    shard, num_shards = run.part
    tracks_names = run.writes_files and (run.overwrite or run.recursive or not run.streams_list)
    by_name: dict[str, Video] | None = {} if tracks_names else None
    starts = {""}  # of the output names in this shard; "" stands for any
    if isinstance(videos, Sequence):
        videos = sort_by_archive(videos, lambda video: video.path)
        if tracks_names and num_shards > 1:
            starts = set(map(_get_name_start, select_shard(videos, run)))

    def is_needed(entry: _Assignment) -> bool:
        """The files of other shards are never touched, unless they may compete for an output name."""
        if entry.shard == shard or not tracks_names:
            return entry.shard == shard
        start = _get_name_start(entry.video)
        return not start or start in starts or "" in starts

    addresses = LocalAddresses(folders)
    member_indices = count(-1, -1)
    name_tasks = partial(_name_tasks, choose_name=choose_name, by_name=by_name, detector=SpreadFrameDetector())
    for archive, group in groupby(_assign_shards(videos, num_shards), key=lambda entry: entry.archive):
        if archive is None:
            indexed = ((entry.position, entry.video) for entry in group if is_needed(entry))
            for task in name_tasks(_create_tasks(indexed, run, folders)):
                if task.index % num_shards == shard:
                    yield task
            continue
        given = [entry.video for entry in group if entry.shard == shard]
        if given:
            members = expand_without_repeats(given, run.pattern)
            tasks = (_create_task(next(member_indices), member, run, folders, addresses) for member in members)
            yield ArchiveTasks(archive, name_tasks(tasks))


class _Assignment(NamedTuple):
    position: int
    video: Video
    archive: str | None  # if it is sequential
    shard: int


def _assign_shards(videos: Iterable[Video], num_shards: int) -> Iterator[_Assignment]:
    """Deal out the videos in turn, and likewise the sequential archives, each as a whole."""

    @cache  # for a URL, each call is a request
    def locate_if_sequential(path: str) -> str | None:
        archive = find_sequential_archive(path)
        return None if archive is None else archive.file.location

    archive_numbers: dict[str, int] = {}
    for position, video in enumerate(videos):
        member = split_member_path(video.path)
        location = None if member is None else locate_if_sequential(member.archive)
        number = position if location is None else archive_numbers.setdefault(location, len(archive_numbers))
        yield _Assignment(position, video, location, number % num_shards)


def select_shard(videos: Sequence[Video], run: RunSettings) -> Sequence[Video]:
    shard, num_shards = run.part
    if num_shards == 1:
        return videos
    entries = _assign_shards(sort_by_archive(videos, lambda video: video.path), num_shards)
    return [entry.video for entry in entries if entry.shard == shard]


def _name_tasks(
    tasks: Iterable[Task],
    choose_name: Callable[[Task], Task] | None,
    by_name: dict[str, Video] | None,
    detector: SpreadFrameDetector,
) -> Iterator[Task]:
    """Give the tasks their final names, and compare them with those in `by_name`, to which they are added."""
    for task in tasks:
        detector.check(task.packed)
        if choose_name is not None:
            task = choose_name(task)
        first = task.video
        if by_name is not None and task.error is None:
            first = by_name.setdefault(task.name, task.video)
        if first is not task.video:
            if _is_duplicate(task, first):
                continue
            task = _with_name_clash(task, first, "its outputs would have the same names as those")
        elif by_name and task.name:
            clashing = [by_name[name] for name in get_colliding_names(task.name) if name in by_name]
            if clashing:
                task = _with_name_clash(task, clashing[0], "one of its outputs would have the same name as one")
        yield task


def _get_name_start(video: Video) -> str:
    """Return what all output names that a video may get, or collide with, start with. "" if that is unknown."""
    path = unquote(video.shown) if ":" in video.path else video.path
    name = video.named(get_stem(os.path.basename(path)))  # noqa: PTH119  # a Path is slower
    return name.partition(".")[0].partition("?")[0].partition("_end")[0][:SHORT_NAME_CHARS].casefold()


def _create_tasks(
    indexed: Iterator[tuple[int, Video]], run: RunSettings, folders: Sequence[Location]
) -> Iterator[Task]:
    """Identify the videos, concurrently if the list starts with a URL."""
    first = next(indexed, None)
    if first is not None:
        concurrency = get_concurrency(first[1].path)
        items = chain([first], indexed)
        addresses = LocalAddresses(folders)
        yield from map_concurrently(lambda item: _create_task(*item, run, folders, addresses), items, concurrency)


def _create_task(
    index: int, video: Video, run: RunSettings, folders: Sequence[Location], addresses: LocalAddresses
) -> Task:
    try:
        identity = identify(video.source, array_name=video.id or "array", get_address=addresses.get)
        if folders and identity.is_stills and identity.modified_ns is not None:  # perhaps a folder of frames
            identity = replace(identity, address=local_address(to_local_path(video.path), folders))
        name = get_output_name(video, identity, run.input_root)
        may_be_too_long = run.writes_files and len(name) > SHORT_NAME_CHARS
        if may_be_too_long and is_too_long(PurePosixPath(name).name, find_format(run.on_extraction or DEFAULT_FORMAT)):
            name = get_output_name(video, replace(identity, name=shorten_stem(identity.name)), run.input_root)
        return Task(video, index, name, identity)
    except Exception as error:  # any error fails this video only
        return Task(video, index, "", error=error)


def get_output_name(video: Video, identity: Identity, input_root: Location | None) -> str:
    """Return a video's output name. Raises MediaError if the video is not below `input_root`."""
    name = video.named(identity.name)
    if input_root is None:
        return name if identity.packed is None or video.id else list_member_names(video, identity)[0]
    folder = None if video.is_in_memory else relative_parent(input_root, video.path)
    if folder is None:
        root = display_location(input_root)
        raise MediaError(
            Message("{}: not below {input_root}, as {layout} requires", video.shown, input_root=root, layout="mirror")
        )
    return PurePosixPath(folder, name).as_posix()


def list_member_names(video: Video, identity: Identity) -> list[str]:
    """Return the output names to try for `shard.tar/clips/a.mp4`: as if unpacked in place, and then in a folder.

    These are `clips/a` and `shard/clips/a`. The key of a WebDataset sample comes before them.
    """
    member = split_member_path(identity.address)
    assert member is not None and identity.packed is not None
    path = PurePosixPath(member.name)
    folder = path.parent.parent if is_series_path(member.name) else path.parent
    name = (folder / video.named(identity.name)).as_posix()
    qualified = f"{strip_archive_suffix(Path(member.archive).name).lstrip('.') or '_'}/{name}"
    names = [name, qualified, f"{qualified}-{short_hash(identity.address, DIGEST_DIGITS)}"]
    if identity.packed.has_key:
        names.insert(0, (folder / video.named(identity.name.partition(".")[0])).as_posix())
    return names


def _is_duplicate(task: Task, other: Video) -> bool:
    """Return True if both are the same segment of the same file, possibly reached through different paths.

    URLs with different queries count as different: they may be one video signed twice, but also two (`watch?v=1`).
    """
    assert task.identity is not None
    path, *segment = task.video.key()
    other_path, *other_segment = other.key()
    if segment != other_segment:
        return False
    if is_remote(path) or is_remote(other_path):
        return path.partition("#")[0] == other_path.partition("#")[0]
    other_address = identify(other.source, array_name=other.path).address
    return canonical_location(other_address) == canonical_location(task.identity.address)


def _with_name_clash(task: Task, first: Video, clash: str) -> Task:
    if task.video.is_in_memory:
        error = OutputError(f"{clash} of a previous video", hints=["pass a dictionary of unique names and videos"])
        return Task(task.video, task.index, "", error=error)
    note = " (the URLs differ in their query or credentials)" if first.location == task.location else ""
    error = OutputError(
        f"{clash} of {first.location}, which comes first{note}",
        hints=[
            either(
                "give each video an id (a CSV with the columns path and id)",
                Hint("give their folder with {recursive}", recursive=True),
            )
        ],
    )
    return Task(task.video, task.index, "", error=error)
