"""Turns videos into tasks: looks up each file, assigns it to a `--shard`, and gives it a unique output name."""

import logging
import os
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from functools import cache, partial
from itertools import chain, count, groupby
from pathlib import PurePosixPath
from typing import NamedTuple
from urllib.parse import unquote

from .._utils.log_once import warn_about_unsupported_libraries
from .._utils.logs import log_and_ignore, log_traceback
from ..errors import (
    MediaError,
    OutputError,
    classify_fault,
    escape_unprintable,
    failure_reason,
)
from ..media import Identity, MediaSource, ReadOptions, identify, open_source
from ..media.archives.packed_video import PackedVideo
from ..media.file_kinds import RAW_STREAM_SUFFIXES
from ..media.identification.fingerprint import Fingerprint
from ..media.identification.identity import get_stem
from ..media.sources.image_folders import is_series_path
from ..media.sources.source_paths import ArchiveMember
from ..media.video_spec import Video, has_empty_range, has_reversed_range
from ..messages import AnyHint, Hint, Message, either, to_message
from ..outputs.file_names import DIGEST_DIGITS, get_colliding_names, is_too_long, shorten_stem
from ..outputs.formats import find_format
from ..outputs.sink_factory import DEFAULT_FORMAT
from ..outputs.source_metadata import SourceMetadata
from ..results import Change, Outcome
from ..settings import RunSettings
from ..settings.column_map import NO_ID_HINT
from ..storage.atomic_write import short_hash
from ..storage.concurrency import map_concurrently
from ..storage.file_versions import is_unchanged
from ..storage.filesystems import get_concurrency
from ..storage.paths.locations import (
    LocalAddresses,
    Location,
    canonical_location,
    display_location,
    is_remote,
    local_address,
    relative_parent,
    to_local_path,
)
from ..storage.paths.member_paths import split_member_path, strip_archive_suffix
from .scanning.archive_scan import (
    SpreadFrameDetector,
    expand_without_repeats,
    find_sequential_archive,
    sort_by_archive,
)
from .session_names import SessionNames

log = logging.getLogger(__name__)

SHORT_NAME_CHARS = 30  # names up to this length fit any file system, and shortening a name keeps this prefix
UNKNOWN_NAME_START = ""


@dataclass(frozen=True, eq=False)
class Task:
    """A video with its output name, or with the error that prevents its extraction.

    Attributes:
        index: The video's position in the input list or, in a sequential archive, a unique negative number.
        name: The output name, `name` or `folder/name`. Empty if `error` is set.
        identity: The file's absolute path, size and modification time. None if `error` is set.
        change: How the video has changed since the previous run, if it has to be processed.
        former_paths: Earlier paths of the video, under which it already has outputs.
        spare_names: Output names to try, in order, if another video has taken `name`.
        has_earlier_id: Whether `name` is an ID that the user gave the video in an earlier run.
    """

    video: Video
    index: int
    name: str
    identity: Identity | None = None
    error: Exception | None = None
    change: Change = ""
    former_paths: tuple[str, ...] = ()
    spare_names: tuple[str, ...] = ()
    # A field, so that hashes which were already computed are sent to the worker along with the task.
    _fingerprint: Fingerprint | None = field(default=None, repr=False)
    has_earlier_id: bool = False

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
    def default_name(self) -> str | None:
        """See `SourceMetadata.default_name`."""
        if not self.is_local:
            return None
        return "" if self.video.id or self.has_earlier_id else self.name

    @property
    def packed(self) -> PackedVideo | None:
        return None if self.identity is None else self.identity.packed

    def identify_again(self) -> Task:
        """Return the task with the file's current size and mtime. The file may have changed while it was queued."""
        if self.identity is None or self.identity.local_path is None:
            return self
        path = self.identity.local_path
        with suppress(OSError, MediaError):  # `identify` below reports the error
            version = path.read_version()
            if self.fingerprint.is_same_file(path, version):
                return self
            # Another file with the same size and mtime has taken its place. `packed` is set for archive members.
            if self.packed is None and is_unchanged(self.identity, version):
                return replace(self, identity=self.identity.with_version(version), former_paths=())
        try:
            return replace(self, identity=identify(self.video.source), former_paths=())
        except MediaError as error:
            return replace(self, error=error)

    def check_unchanged(self) -> None:
        """Raise MediaError if the video has changed since it was identified, or is gone."""
        if self.identity is not None and self.identity.local_path is not None:
            self.fingerprint.check_unchanged(self.identity.local_path)

    @property
    def location(self) -> str:
        return self.video.location

    def open(self, source_fps: float | None) -> MediaSource:
        return open_source(self.video.source, fps=source_fps, identity=self.identity, segment=self.video.segment)

    def open_file(self, source_fps: float | None) -> MediaSource:
        """Open the entire video, whatever the task's time range is."""
        return open_source(self.video.source, fps=source_fps, identity=self.identity)

    def source_metadata(self, source_fps: float | None) -> SourceMetadata:
        assert self.identity is not None
        metadata = SourceMetadata.from_identity(self.identity, self.video.segment, source_fps)
        if source_fps is not None and self.identity.location.lower().endswith(RAW_STREAM_SUFFIXES):
            # Only the stream's header shows whether `source_fps` applies, and so whether saved outputs must match it.
            with log_and_ignore((MediaError, OSError), log, "Cannot check source_fps"), self.open(source_fps) as source:
                track = source.frame_track(ReadOptions())
                if getattr(track, "needs_source_fps", False):
                    metadata = replace(metadata, fps=float(track.fps))
        return metadata

    def failed_outcome(self, feature: str, error: BaseException, extractor_name: str = "") -> Outcome:
        warn_about_unsupported_libraries(error)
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
    """The tasks of an archive without random access, which all go to one job. Iterating decompresses the archive."""

    location: str
    tasks: Iterator[Task]


def iter_tasks(
    videos: Iterable[Video],
    run: RunSettings,
    choose_name: Callable[[Task], Task] | None = None,
    folders: Sequence[Location] = (),
) -> Iterator[Task]:
    """Like `iter_task_groups`, but yield the tasks of archives individually."""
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
    """Yield a task for each video in this run's shard, or one `ArchiveTasks` for an archive without random access.

    `choose_name` may change a task's output name. `folders` are the run's input folders. Symlinks inside these folders
    are not resolved in the video paths that are saved with the outputs.

    If two videos get the same output name, the first video keeps it. The second is dropped if it is the same segment of
    the same file, and gets an error otherwise.

    A lazily read list may have too many names to keep in memory, so its names are checked only with `overwrite` or
    `recursive`. Without this check, the second video fails later, when it finds the first video's outputs.
    """
    shard, num_shards = run.part
    tracks_names = run.writes_files and (run.overwrite or run.recursive or not run.streams_list)
    videos_by_name: dict[str, Video] | None = {} if tracks_names else None
    if isinstance(videos, Sequence):
        videos = sort_by_archive(videos, lambda video: video.path)
    shard_name_prefixes = _list_name_starts(videos, run) if tracks_names else set()

    addresses = LocalAddresses(folders)
    # Archive members have no position in the input list, so they get the unique indices -1, -2, …
    member_indices = count(start=-1, step=-1)
    name_tasks = partial(_name_tasks, choose_name=choose_name, by_name=videos_by_name, detector=SpreadFrameDetector())
    for archive, group in groupby(_assign_shards(videos, num_shards), key=lambda entry: entry.archive):
        if archive is None:
            # Also name the videos of other shards whose names may clash with this shard's, so that all shards agree on
            # which video keeps a name. Those videos are not yielded.
            numbered_videos = _select_videos_to_identify(group, shard, shard_name_prefixes)
            for task in name_tasks(_create_tasks(numbered_videos, run, folders)):
                if task.index % num_shards == shard:
                    yield task
            continue
        archive_inputs = [entry.video for entry in group if entry.shard == shard]
        if archive_inputs:
            members = expand_without_repeats(archive_inputs, run.pattern)
            tasks = (_create_task(next(member_indices), member, run, folders, addresses) for member in members)
            yield ArchiveTasks(archive, name_tasks(tasks))


class _Assignment(NamedTuple):
    position: int
    video: Video
    archive: str | None  # the location of the sequential archive that holds the video
    shard: int


def _assign_shards(videos: Iterable[Video], num_shards: int) -> Iterator[_Assignment]:
    """Assign videos to shards round-robin. All members of a sequential archive go to the same shard."""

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


def _list_name_starts(videos: Iterable[Video], run: RunSettings) -> set[str]:
    """Return the prefixes of this shard's output names, to find clashes with the videos of other shards.

    Returns {UNKNOWN_NAME_START}, which may clash with anything, if there is one shard or the list is read lazily.
    """
    _, num_shards = run.part
    if num_shards == 1 or not isinstance(videos, Sequence):
        return {UNKNOWN_NAME_START}
    return set(map(_get_name_start, select_shard(videos, run)))


def _select_videos_to_identify(
    entries: Iterable[_Assignment], shard: int, name_starts: set[str]
) -> Iterator[tuple[int, Video]]:
    """Yield this shard's videos, and the videos of other shards that may compete with them for an output name."""
    for entry in entries:
        if entry.shard == shard or _may_compete_for_name(entry.video, name_starts):
            yield entry.position, entry.video


def _may_compete_for_name(video: Video, name_starts: set[str]) -> bool:
    if not name_starts:
        return False
    start = _get_name_start(video)
    return start in name_starts or start == UNKNOWN_NAME_START or UNKNOWN_NAME_START in name_starts


def _name_tasks(
    tasks: Iterable[Task],
    choose_name: Callable[[Task], Task] | None,
    by_name: dict[str, Video] | None,
    detector: SpreadFrameDetector,
) -> Iterator[Task]:
    """Give the tasks their final names. `by_name` collects the names in use; a task with a clashing name fails."""
    for task in tasks:
        detector.check(task.packed)  # warns if a folder of frames is split across archives
        if choose_name is not None:
            task = choose_name(task)
        name_owner = task.video
        if by_name is not None and task.error is None:
            name_owner = by_name.setdefault(task.name, task.video)
        if name_owner is not task.video:
            if _is_duplicate(task, name_owner):  # the same video is listed twice
                continue
            task = _with_name_clash(task, name_owner, "its outputs would have the same names as those")
        elif by_name and task.name:
            # Different names can share a file too: both `v` and `v_end` write `v_end_timestamps_ms.npy`.
            clashing = [by_name[name] for name in get_colliding_names(task.name) if name in by_name]
            if clashing:
                task = _with_name_clash(task, clashing[0], "one of its outputs would have the same name as one")
        yield task


def _get_name_start(video: Video) -> str:
    """Return a prefix of a video's output name, without accessing the file. Names that clash have the same prefix.

    Returns `UNKNOWN_NAME_START` if the path does not reveal a prefix.
    """
    path = unquote(video.shown) if ":" in video.path else video.path
    name = video.named(get_stem(os.path.basename(path)))  # noqa: PTH119  # a Path is slower
    return name.partition(".")[0].partition("?")[0].partition("_end")[0][:SHORT_NAME_CHARS].casefold()


def _create_tasks(
    indexed: Iterator[tuple[int, Video]], run: RunSettings, folders: Sequence[Location]
) -> Iterator[Task]:
    """Create a task for each (index, video). If the first video is a URL, the files are looked up concurrently."""
    first = next(indexed, None)
    if first is not None:
        concurrency = get_concurrency(first[1].path)
        items = chain([first], indexed)
        addresses = LocalAddresses(folders)
        session_names = SessionNames(run.output_path)

        def create(item: tuple[int, Video]) -> Task:
            task = _create_task(*item, run, folders, addresses)
            legacy_name = None if task.error is not None else session_names.find(task.video)
            return task if legacy_name is None else replace(task, name=legacy_name)

        yield from map_concurrently(create, items, concurrency)


def _create_task(
    index: int, video: Video, run: RunSettings, folders: Sequence[Location], addresses: LocalAddresses
) -> Task:
    """Identify a video and derive its output name. An error is stored in the task instead of being raised.

    `folders` are the run's input folders. Symlinks inside them are not resolved in the video's saved path.
    """
    if has_empty_range(video):
        return Task(video, index, "", error=explain_empty_range(video))
    try:
        identity = identify(
            video.source, array_name=video.id or "array", get_address=addresses.get, hashes_memory=run.writes_files
        )
        if folders and identity.is_stills and identity.modified_ns is not None:  # perhaps a folder of frames
            identity = replace(identity, address=local_address(to_local_path(video.path), folders))
        name = get_output_name(video, identity, run.input_root)
        may_be_too_long = run.writes_files and len(name) > SHORT_NAME_CHARS
        if may_be_too_long and is_too_long(PurePosixPath(name).name, find_format(run.on_extraction or DEFAULT_FORMAT)):
            name = get_output_name(video, replace(identity, name=shorten_stem(identity.name)), run.input_root)
        return Task(video, index, name, identity)
    except Exception as error:  # any error fails this video only
        return Task(video, index, "", error=error)


def explain_empty_range(video: Video) -> MediaError:
    """Return the error of a table's row that has no usable time range."""
    reason = "its start is after its end" if has_reversed_range(video) else "a time is missing, or both are equal"
    return MediaError(f"{video.shown}: the time range is empty, because {reason}", hints=["correct or remove this row"])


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
    """Return the possible output names of a video in an archive, in order of preference.

    For `shard.tar/clips/a.mp4`, they are `clips/a`, `shard/clips/a` and `shard/clips/a-HASH`. A WebDataset member such
    as `a.left.mp4` first tries its sample key, `a`.
    """
    member = identity.resolved
    assert isinstance(member, ArchiveMember)
    path = PurePosixPath(member.name)
    # A series of images is named after its folder, so that folder must not appear twice.
    folder = path.parent.parent if is_series_path(member.name) else path.parent
    name = (folder / video.named(identity.name)).as_posix()
    qualified = f"{strip_archive_suffix(member.archive_name).lstrip('.') or '_'}/{name}"
    names = [name, qualified, f"{qualified}-{short_hash(identity.address, DIGEST_DIGITS)}"]
    if member.packed.has_key:
        names.insert(0, (folder / video.named(identity.name.partition(".")[0])).as_posix())
    return names


def _is_duplicate(task: Task, other: Video) -> bool:
    """Return True if both videos are the same segment of the same file, possibly reached through different paths.

    URLs that differ in their query count as different videos, because the query may select the video (`watch?v=1`).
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
    """Return a failed task, because the video `first` has taken its output name. `clash` starts the error message."""
    if task.video.is_in_memory:
        error = OutputError(f"{clash} of a previous video", hints=["pass a dictionary of unique names and videos"])
        return Task(task.video, task.index, "", error=error)
    note = " (the URLs differ in their query or credentials)" if first.location == task.location else ""
    if task.video.id is None:
        hints: list[AnyHint] = [
            either(
                "give each video an id (a CSV with the columns path and id)",
                Hint("give their folder with {recursive}", recursive=True),
            )
        ]
    else:
        hints = ["give each row its own id", NO_ID_HINT]
    error = OutputError(f"{clash} of {first.location}, which comes first{note}", hints=hints)
    return Task(task.video, task.index, "", error=error)
