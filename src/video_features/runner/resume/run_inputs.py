"""`RunInputs`: finds the videos of saved outputs, among a run's inputs or where the outputs have recorded them."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from functools import cached_property

from ...inputs.tasks import ArchiveTasks, Task, iter_tasks
from ...media.identification.fingerprint import may_be_same_content
from ...media.video_spec import Video
from ...outputs.provenance import SourceMetadata
from ...outputs.readers.base import SavedOutput
from ...outputs.readers.videos.name_origins import may_have_default_name
from ...outputs.readers.videos.saved_videos import locate_video
from ...settings import RunSettings
from ...storage.file_versions import is_unchanged
from ...storage.paths.locations import Location, is_redacted, is_remote
from ...storage.paths.member_paths import get_holding_file
from .known_videos import KnownVideos


@dataclass
class _TaskTables:
    by_name: dict[str, Task] = field(default_factory=dict)
    by_size: defaultdict[int | None, list[Task]] = field(default_factory=lambda: defaultdict(list))
    archives: set[str] = field(default_factory=set)  # without random access, so their videos are not listed


@dataclass
class RunInputs:
    """The videos of all shards of a run. They are looked up on disk only when they are needed."""

    videos: Sequence[Video]
    folders: Sequence[Location]
    iter_groups: Callable[[], Iterable[Task | ArchiveTasks]]

    @cached_property
    def _tables(self) -> _TaskTables:
        tables = _TaskTables()
        for group in self.iter_groups():
            if isinstance(group, ArchiveTasks):
                tables.archives.add(Video(group.location).key()[0])
            elif group.identity is not None and group.error is None:
                tables.by_name[group.name] = group
                tables.by_size[group.identity.size_bytes].append(group)
        return tables

    def get_by_name(self, output_name: str) -> Task | None:
        return self._tables.by_name.get(output_name)

    def find_content(self, source: SourceMetadata) -> Iterator[Task]:
        """Yield the inputs with a saved video's content, even if it was moved."""
        return (task for task in self._tables.by_size.get(source.size_bytes, ()) if _has_content(task, source))

    def has_video_of(self, output: SavedOutput, known: KnownVideos) -> bool:
        """Return whether a run with `overwrite` gives the output's video a new output."""
        if output.name in self._tables.by_name:
            return True
        if output.stored_metadata is None:
            return False
        source = output.stored_metadata.source
        if get_holding_file(source.path) in self._tables.archives:
            return True
        # The output of a copy that still exists stays in use.
        is_in_place = locate_video(source, output.local_folder, in_full=False).unchanged_path == source.path
        for task in self.find_content(source):
            if not source.has_segment(task.video.segment):
                continue
            if task.fingerprint.identity.address == source.path:
                return True
            # No run updates the path in a user's backup or under an ID, so it may be from before any move.
            is_deleted_copy = may_have_default_name(output) and known.is_separate_copy(task, source)
            if not is_in_place and not is_deleted_copy:
                return True
        return False


def iter_saved_videos(
    outputs: Iterable[SavedOutput], inputs: RunInputs | None
) -> Iterator[tuple[Task | None, list[SavedOutput]]]:
    """Yield a task for each file with its outputs. The task is None if no known file has the extracted content.

    An archive without random access is read once, so use each task before taking the next.
    """
    by_path = defaultdict[str, list[SavedOutput]](list)
    for output in outputs:
        source = output.entry.to_metadata().source
        path = locate_video(source, output.local_folder, in_full=False).path if source.is_local else source.path
        by_path[path].append(output)
    # Only an input has the credentials of its URL, and the content of an array.
    paths = [path for path, (first, *_) in by_path.items() if _can_be_opened(path, first)]
    for task in iter_tasks(list(map(Video, paths)), RunSettings()):
        waiting = by_path.get(task.video.path, [])
        found = [output for output in waiting if _has_content(task, output.entry.to_metadata().source)]
        if found:
            by_path[task.video.path] = [output for output in waiting if output not in found]
            yield task, found
        if task.packed is not None:
            task.packed.release()
    for output in (output for remaining in by_path.values() for output in remaining):
        moved = None if inputs is None else next(inputs.find_content(output.entry.to_metadata().source), None)
        yield moved, [output]


def _can_be_opened(path: str, output: SavedOutput) -> bool:
    return not is_redacted(path) if is_remote(path) else output.entry.to_metadata().source.is_local


def _has_content(task: Task, source: SourceMetadata) -> bool:
    if task.identity is None or task.error is not None:
        return False
    if not task.is_local:
        return task.identity.address == source.path and task.identity.size_bytes == source.size_bytes
    if is_unchanged(task.identity, source) and task.identity.address == source.path:
        return True
    if source.sample_digest is None:  # legacy metadata
        return is_unchanged(task.identity, source)
    return may_be_same_content(source, task.fingerprint)
