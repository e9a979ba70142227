"""Applies `check_output` to every feature of a run, for the scheduler and the workers."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from dataclasses import replace
from pathlib import Path

from ...extraction import Extractor
from ...inputs.videos import Task
from ...outputs.base import Sink
from ...outputs.legacy_fingerprints import LegacyFingerprints
from ...results import Outcome
from ...storage.atomic_write import remove_stale_temporaries
from .conflicts import SourceMatch
from .decision import OutputCheck, OutputState, check_output
from .video_probe import VideoProbe

SKIPPED_WITHOUT_METADATA = "outputs exist, without metadata; overwrite (--overwrite) extracts them again"


class ResumeChecker:
    """Finds the features of a video that need no extraction. No model has to be loaded for this.

    Args:
        source_fps: The frame rate given for image folders and arrays.
        on_damage: Called with the location and cause of each damaged output.
    """

    def __init__(
        self,
        extractors: Sequence[Extractor],
        sink: Sink,
        source_fps: float | None,
        *,
        overwrite: bool = False,
        on_damage: Callable[[str], object] = lambda damage: None,
    ) -> None:
        self.extractors = extractors
        self.sink = sink
        self.source_fps = source_fps
        self.provenance = {extractor.name: extractor.provenance() for extractor in extractors}
        self.fingerprints = LegacyFingerprints(sink.storage)
        self._overwrite = overwrite
        self._on_damage = on_damage

    def known_outcomes(self, task: Task, *, with_moved: bool = True) -> dict[str, Outcome]:
        """Return the outcomes, by extractor name, that are settled without extraction: `skipped` and `failed` ones.

        Args:
            with_moved: Include the outputs whose metadata still has the video's old path or modification time.
        """
        if task.error is not None:
            return {
                extractor.name: task.failed_outcome(extractor.feature, task.error, extractor.name)
                for extractor in self.extractors
            }
        outcomes = {}
        for extractor in self.extractors:
            check = self.check(task, extractor)
            outcome = self.to_outcome(task, extractor, check)
            if outcome is not None and (with_moved or check.state is not OutputState.MOVED):
                outcomes[extractor.name] = outcome
        return outcomes

    def is_finished(self, task: Task) -> bool:
        return len(self.known_outcomes(task)) == len(self.extractors)

    def sidecar_paths(self, task: Task) -> list[Path]:
        """Return the local files, one per feature, that mark a video's outputs as complete."""
        storage = self.sink.storage
        if storage is None:
            return []
        names = (self.sink.record(task.name, provenance) for provenance in self.provenance.values())
        paths = (storage.local_path(name) for name in names)
        return [path for path in paths if path is not None]

    def remove_temporary_files(self, tasks: Iterable[Task]) -> None:
        """Clean up after a process that died while it worked on these tasks."""
        remove_stale_temporaries(*(path for task in tasks for path in self.sidecar_paths(task)))

    def check(self, task: Task, extractor: Extractor) -> OutputCheck:
        check = check_output(
            self.sink,
            task.name,
            self.provenance[extractor.name],
            task.source_metadata(self.source_fps),
            extractor.extras,
            overwrite=self._overwrite,
            probe=VideoProbe(task, extractor, self.source_fps),
            content=task.fingerprint,
            fingerprints=self.fingerprints,
        )
        if check.damage is not None:
            self._on_damage(check.damage)
        return check

    def to_outcome(self, task: Task, extractor: Extractor, check: OutputCheck) -> Outcome | None:
        """Return None if the feature has to be extracted."""
        if check.error is not None:
            outcome = task.failed_outcome(extractor.feature, check.error, extractor.name)
            return replace(outcome, change="changed") if check.match is SourceMatch.CHANGED else outcome
        if check.finished is None:
            return None
        reason = SKIPPED_WITHOUT_METADATA if check.lacks_metadata else "already extracted"
        features, files = check.finished.features, check.finished.files
        return Outcome(
            task.location, extractor.feature, "skipped", reason, features, files, extractor_name=extractor.name
        )
