"""Lists the videos of a run, and turns them into tasks with output names."""

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace
from functools import partial
from itertools import tee

from ...errors import SettingsError
from ...inputs.ignored_columns import IgnoredColumnCheck
from ...inputs.row_columns import UnknownCells
from ...inputs.scanning.archive_scan import (
    expand_archive,
    expand_listed,
    is_unlisted,
    is_whole_archive,
    sort_by_archive,
)
from ...inputs.tasks import ArchiveTasks, Task, iter_task_groups, select_shard
from ...inputs.video_lists import check_distinct_rows
from ...inputs.videos import collect_videos, iter_videos, list_given_folders, list_given_paths
from ...media.file_kinds import VIDEO_SUFFIXES
from ...media.video_spec import Video
from ...messages import Message
from ...models.loading import check_segment_tables, get_label_files, has_several_videos, match_labels_by_stem
from ...outputs.run_log import RunLog
from ...results import Outcome
from ...settings import RunSettings
from ...settings.recipes import Recipe
from ...storage.paths.locations import Location, parse_location
from ...storage.paths.member_paths import get_holding_file
from ..prune import check_can_prune, check_folders_have_videos
from ..request import Request
from ..resume.folder_guard import FolderGuard
from ..resume.known_videos import KnownVideos
from ..resume.output_names import OutputNames
from ..resume.run_inputs import RunInputs
from ..resume.saved_episodes import keep_saved_ranges, list_datasets
from ..resume.update_decision import UpdateDecider
from ..run_context import RunContext


class RunVideos:
    """The videos of a run or, with `retry_failed`, the videos that have failed before.

    Attributes:
        videos: The videos without duplicates, or an iterator if the list is streamed.
        listed: All input videos. Empty if the list is streamed, except with `prune`.
        shard: The videos of this run's shard, or None if the list is streamed.
        total: The number of videos in the shard, if it is known before the run.
        folders: The folders of videos among the inputs.
        datasets: The folders of the LeRobot datasets among the inputs that have been listed so far.
        has_unlisted_members: Whether the inputs include archives whose videos become known only during the run.
        matches_labels_by_stem: Whether each label file applies only to the video with the same stem.
    """

    def __init__(self, request: Request, folders: list[Location], context: RunContext, run_log: RunLog | None) -> None:
        """List the run's videos and count this job's share (`shard`). On Ray, the list is streamed instead."""
        self._request = request
        self._run = request.run
        self._context = context
        self._run_log = run_log
        self.folders = folders
        self.datasets = set[str]()
        self.listed: list[Video] = []
        self.shard: list[Video] | None = None
        self.total: int | None = None
        self.has_unlisted_members = False
        self.matches_labels_by_stem = False
        self.videos: Iterable[Video]
        if self._run.streams_list and not self._run.retry_failed:
            self.videos = self._stream_videos()
        else:
            self.videos = videos = self._list_videos()
            self.shard = expand_listed(select_shard(videos, self._run), self._run.pattern)
            if any(map(is_unlisted, self.shard)):  # an archive whose videos are unknown until it is decompressed
                self.has_unlisted_members = True
            else:
                self.total = len(self.shard)

    def iter_tasks(self, *, warns: bool = True) -> Iterator[Task | ArchiveTasks]:
        return iter_named_tasks(self.videos, self._request, self.folders, self._context.known, warns=warns)

    def create_guard(self, decider: UpdateDecider, recipe: Recipe | None) -> FolderGuard:
        if isinstance(self.videos, list):
            inputs = create_run_inputs(self.videos, self._request, self.folders, self._context.known)
            return FolderGuard(decider, inputs, recipe=recipe)
        return FolderGuard(decider, None, self._read_ahead, recipe)

    def _read_ahead(self) -> RunInputs:
        """Read a streamed list to its end. The run still gets all of its videos."""
        videos = list(self.videos)
        self.videos = iter(videos)
        return create_run_inputs(videos, self._request, self.folders, self._context.known)

    def list_with_members(self) -> list[Video] | None:
        """Return the videos, replacing each archive whose contents are known with its videos. None if streaming."""
        if not isinstance(self.videos, list):
            return None
        return expand_listed(self.videos, self._run.pattern)

    def restore_order(self, outcomes: Iterator[Outcome]) -> Iterator[Outcome]:
        """Yield the outcomes in input order, unless they come from worker processes or a streamed list.

        An archive without random access, such as a .tar.gz, is read in its stored order. If the inputs have a different
        order, nothing is yielded until the last video has finished.
        """
        videos = self.videos
        if self._run.in_processes or not isinstance(videos, list):
            yield from outcomes
            return
        reading_order = sort_by_archive(videos, lambda video: video.path)
        if reading_order is videos:  # nothing had to be reordered
            yield from outcomes
            return
        finished = list(outcomes)
        positions = {video.location: index for index, video in enumerate(expand_listed(videos, self._run.pattern))}
        yield from sorted(finished, key=lambda outcome: positions.get(outcome.location, len(positions)))

    def _stream_videos(self) -> Iterable[Video]:
        run = self._run
        inputs = self._list_videos() if run.prune else self._request.videos
        videos: Iterable[Video] = _reject_arrays(
            iter_videos(inputs, run.pattern, run.output_path, recursive=run.recursive, warns=not run.prune)
        )
        videos = self._watch_episodes(videos)
        if self._request.uses_columns:
            videos = check_distinct_rows(videos)
        if get_label_files(self._context.extractors):
            videos, lookahead = tee(videos)
            self._match_labels(lookahead)
        return videos

    def _list_videos(self) -> list[Video]:
        """Return the videos to process: all inputs or, with `retry_failed`, the failed videos. Updates `folders`."""
        videos = list(self._watch_episodes(collect_request_videos(self._request, self.folders)))
        self.listed = videos
        # A folder of frames is itself one video, so remove it from the folders of videos.
        if self.folders:
            possible_frame_folders = {video.key()[0] for video in videos if not video.path.endswith(VIDEO_SUFFIXES)}
            self.folders = [folder for folder in self.folders if str(folder) not in possible_frame_folders]
        if get_label_files(self._context.extractors):
            self._match_labels(videos)
        check_segment_tables(self._context.extractors, videos)
        if not self._run.retry_failed or self._run_log is None:
            return videos
        failed = self._run_log.list_failed_videos(self._context.provenance.values())
        self.has_unlisted_members = any(map(is_whole_archive, failed))
        return _select_retried(videos, failed, self._run)

    def _watch_episodes(self, videos: Iterable[Video]) -> Iterator[Video]:
        for video in keep_saved_ranges(videos, self._context):
            if video.columns is not None:
                self.datasets |= list_datasets([video])
            yield video

    def _match_labels(self, videos: Iterable[Video]) -> None:
        """With several videos, apply each label file only to the video with the same stem."""
        if has_several_videos(videos):
            self.matches_labels_by_stem = True
            match_labels_by_stem(self._context.extractors)


def _select_retried(given: Sequence[Video], failed: Sequence[Video], run: RunSettings) -> list[Video]:
    """Return the failed videos among the given videos and archives, or all failed videos if none are given."""
    # `UnknownCells` marks that the run log does not store the extra columns of a video list.
    if not given:
        return collect_videos([replace(video, columns=UnknownCells()) for video in failed], run.pattern, warns=False)
    failed_keys = {video.recorded_key() for video in failed}  # (path, start, end, name)
    failed_archives = {video.recorded_key()[0] for video in failed if is_whole_archive(video)}
    files_with_failures = {get_holding_file(path) for path, *_ in failed_keys}
    retried = []
    for video in given:
        key = video.recorded_key()
        file = get_holding_file(key[0])  # the video's own file, or its archive
        if file not in files_with_failures:
            continue
        if key in failed_keys or file in failed_archives:
            retried.append(video)
        else:
            # If this is an archive, retry only its failed members.
            members = expand_archive(video, run.pattern)
            retried += [member for member in members if member.recorded_key() in failed_keys]
    return retried


def resolve_folders(request: Request) -> tuple[Request, list[Location]]:
    """Return the request and its input folders. With `recursive` or `prune`, an input iterator becomes a list.

    With `prune`, also checks that the folders can be pruned.
    """
    run = request.run
    if (run.recursive or run.prune) and isinstance(request.videos, Iterator):
        request = replace(request, videos=list(request.videos))
    folders = list_given_folders(request.videos, recursive=run.recursive)
    if run.prune:
        datasets = list_datasets(request.videos) if isinstance(request.videos, list | tuple) else ()
        check_can_prune(list_given_paths(request.videos), [*folders, *map(parse_location, datasets)])
    return request, folders


def collect_request_videos(request: Request, folders: Sequence[Location]) -> list[Video]:
    """List a request's videos without duplicates.

    Also checks the extra columns of videos that come from a table and, with `prune`, that no input folder is empty.
    """
    run = request.run
    inputs = request.videos
    warns = bool(inputs) if isinstance(inputs, list | tuple) else True  # `retry_failed` needs no inputs
    if request.uses_columns:
        expanded = iter_videos(inputs, run.pattern, run.output_path, recursive=run.recursive, warns=warns)
        inputs, warns = check_distinct_rows(expanded), False
    # No model reads the extra columns. `IgnoredColumnCheck.add` warns if two rows differ only in these columns.
    elif isinstance(inputs, list):
        ignored_columns = IgnoredColumnCheck()
        for video in inputs:
            if isinstance(video, Video):
                ignored_columns.add(video, video.columns)
    videos = collect_videos(inputs, run.pattern, run.output_path, recursive=run.recursive, warns=warns)
    if run.prune:
        check_folders_have_videos(folders, videos)
    return videos


def iter_named_tasks(
    videos: Iterable[Video],
    request: Request,
    folders: Sequence[Location],
    known: KnownVideos | None,
    *,
    warns: bool = True,
) -> Iterator[Task | ArchiveTasks]:
    """Yield a run's tasks, with names that no other video in the output folder has.

    `known` holds the videos that already have outputs. Without it, the tasks keep their default names.
    """
    if known is None:
        return iter_task_groups(videos, request.run, folders=folders)
    is_list = request.list_file is not None or request.is_from_data_frame
    may_qualify = not request.origins.is_reference_syntax
    names = OutputNames(known, request.run, folders, videos, is_list=is_list, may_qualify=may_qualify, warns=warns)
    return iter_task_groups(videos, request.run, names.choose_name, folders)


def create_run_inputs(
    videos: list[Video], request: Request, folders: list[Location], known: KnownVideos | None
) -> RunInputs:
    all_shards = replace(request, run=replace(request.run, shard=None))
    return RunInputs(videos, folders, partial(iter_named_tasks, videos, all_shards, folders, known, warns=False))


def _reject_arrays(videos: Iterable[Video]) -> Iterator[Video]:
    """Pass the videos through, raising SettingsError for an in-memory array, which other machines cannot read."""
    for video in videos:
        if video.is_in_memory:
            raise SettingsError(Message("{}: {engine} takes paths and URLs, not arrays", video.path, engine="ray"))
        yield video
