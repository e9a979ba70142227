"""What the parts of a run share: its settings, its extractors and the place of its outputs."""

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

from ..extraction import ExtractorCore
from ..inputs.tasks import Task
from ..outputs.base import Sink, SinkResult
from ..outputs.kind_marker import KindMarker, create_markers
from ..outputs.provenance import Provenance
from ..settings import RunSettings
from ..settings.origins import SettingOrigins
from ..storage.atomic_write import remove_stale_temporaries
from .resume.known_videos import KnownVideos


@dataclass(frozen=True)
class RunContext:
    """The objects of one run in one process. Each worker process builds its own context.

    Attributes:
        known: The other videos in the output folder. Without it, only the outputs under a video's name count.
        provenance: The settings and weights of each extractor, by name.
        markers: The kind of value of each extractor, by name. Workers get them from the process that starts the run.
    """

    extractors: Sequence[ExtractorCore]
    sink: Sink
    run: RunSettings
    known: KnownVideos | None
    provenance: Mapping[str, Provenance]
    origins: SettingOrigins
    markers: Mapping[str, KindMarker]

    @classmethod
    def from_extractors(
        cls,
        extractors: Sequence[ExtractorCore],
        sink: Sink,
        run: RunSettings,
        origins: SettingOrigins,
        known: KnownVideos | None = None,
    ) -> RunContext:
        """Take the provenance from the extractors, which requires their checkpoint files."""
        provenance = {extractor.name: extractor.provenance() for extractor in extractors}
        return cls(extractors, sink, run, known, provenance, origins, create_markers(provenance))

    def write_unless_taken(self, name: str, task: Task, write: Callable[[], SinkResult]) -> SinkResult:
        """Save a task's output for the extractor `name`. Raises FolderTakenError if another kind has its folder."""
        storage, marker = self.sink.storage, self.markers[name]
        if storage is None:
            return write()
        if marker.is_taken(storage):
            raise marker.explain_taken(storage)
        written = write()
        if marker.is_taken(storage):  # the other job may not have seen this output
            self.sink.retract(task.name, self.provenance[name])
            raise marker.explain_taken(storage)
        return written

    def list_sidecar_paths(self, task: Task) -> list[Path]:
        """Return the local files, one per feature, that mark a video's outputs as complete."""
        storage = self.sink.storage
        if storage is None:
            return []
        names = (self.sink.get_marker_name(task.name, provenance) for provenance in self.provenance.values())
        paths = (storage.local_path(name) for name in names)
        return [path for path in paths if path is not None]

    def remove_temporary_files(self, tasks: Iterable[Task]) -> None:
        """Clean up after a process that died while it worked on these tasks."""
        remove_stale_temporaries(*(path for task in tasks for path in self.list_sidecar_paths(task)))
