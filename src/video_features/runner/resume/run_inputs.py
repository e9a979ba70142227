"""`RunInputs`: finds the videos of saved outputs, among a run's inputs or where the outputs have recorded them."""

import logging
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from functools import cached_property
from pathlib import Path

from ..._utils.logs import log_and_ignore
from ...errors import MediaError
from ...inputs.tasks import ArchiveTasks, Task, iter_tasks
from ...media import identify
from ...media.file_kinds import VIDEO_SUFFIXES
from ...media.video_spec import Video
from ...outputs.readers.base import SavedOutput
from ...outputs.readers.videos.relation import relate
from ...outputs.readers.videos.saved_videos import locate_video
from ...outputs.source_metadata import SourceMetadata
from ...settings import RunSettings
from ...storage.paths.locations import Location, is_redacted, is_remote
from ...storage.paths.member_paths import get_holding_file

log = logging.getLogger(__name__)


@dataclass
class _TaskTables:
    by_name: dict[str, Task] = field(default_factory=dict)
    by_size: defaultdict[int | None, list[Task]] = field(default_factory=lambda: defaultdict(list))
    failing: set[str] = field(default_factory=set)  # the names and paths of the inputs that cannot be identified
    archives: set[str] = field(default_factory=set)  # without random access, so their videos are not listed


@dataclass
class RunInputs:
    """The videos of all shards of a run. They are looked up on disk only when they are needed."""

    videos: Sequence[Video]
    folders: Sequence[Location]
    iter_groups: Callable[[], Iterable[Task | ArchiveTasks]]
    _has_found_url: bool = False

    @cached_property
    def _tables(self) -> _TaskTables:
        tables = _TaskTables()
        for group in self.iter_groups():
            if isinstance(group, ArchiveTasks):
                tables.archives.add(Video(group.location).key()[0])
            elif group.identity is not None and group.error is None:
                tables.by_name[group.name] = group
                tables.by_size[group.identity.size_bytes].append(group)
            else:
                tables.failing.update(filter(None, [group.name, group.video.recorded_key()[0]]))
        return tables

    def get_by_name(self, output_name: str) -> Task | None:
        return self._tables.by_name.get(output_name)

    def find_content(self, source: SourceMetadata) -> Iterator[Task]:
        """Yield the inputs with a saved video's content, even if it was moved."""
        return (task for task in self._tables.by_size.get(source.size_bytes, ()) if _has_content(task, source))

    def leaves_out(self, output: SavedOutput) -> bool:
        """Return whether an output's video may still exist, but would get no new output.

        A video that is deleted, unreadable or on an unmounted disk does not count.
        """
        if output.name in self._tables.by_name or output.name in self._tables.failing:
            return False
        if not output.entry.names_video:  # the reference tool's arrays have only the video's stem
            return output.name in self._stems_beside_inputs
        source = output.metadata.source
        if source.path in self._tables.failing or get_holding_file(source.path) in self._tables.archives:
            return False
        location = locate_video(source, output.local_folder, in_full=False)
        path = location.unchanged_path or location.path
        for task in self.find_content(source):
            if task.fingerprint.identity.address == path and source.has_segment(task.video.segment):
                return False
        if not source.is_local:
            return is_remote(source.path) and self._may_be_online(source.path)  # an array is gone with its process
        return location.unchanged_path is not None or location.relation.may_have_changed

    @cached_property
    def _stems_beside_inputs(self) -> set[str]:
        stems = set[str]()
        for folder in {Path(task.video.path).parent for task in self._tables.by_name.values() if task.is_local}:
            with log_and_ignore(OSError, log, "Cannot list %s", folder):
                stems.update(path.stem for path in folder.iterdir() if path.suffix.lower() in VIDEO_SUFFIXES)
        return stems

    def _may_be_online(self, url: str) -> bool:
        """One URL that answers stops the run, so the others need no request."""
        if not self._has_found_url and not is_redacted(url):
            try:
                identify(url)
            except MediaError:
                return False
        self._has_found_url = True
        return True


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
    return relate(source, task.identity.address, task.fingerprint, in_full=False).has_same_content
