"""The first line of the update decision, for the videos that make up nearly all of a rerun: nothing has changed.

The catalog has their metadata, so they cost one `stat` per file. Any doubt leaves a video to `decide_by_name`.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from ...extraction import Extractor
from ...inputs.videos import Task
from ...outputs.base import Sink
from ...outputs.datasets.dataset_sink import DatasetSink
from ...outputs.file_names import ExtraFiles
from ...outputs.file_sink import FileSink
from ...outputs.provenance import Provenance, SourceMetadata
from ...outputs.readers.catalog_entry import CatalogEntry
from ...results import Outcome
from ...settings import RunSettings
from .conflicts import describe_settings_conflict
from .known_videos import KnownVideos, describes_task
from .legacy_defects import has_legacy_reading, list_missing_corrections

ALREADY_EXTRACTED = "already extracted"


class UnchangedOutputs:
    """Recognizes the videos that a run skips. See `UpdateDecider` for the arguments."""

    def __init__(
        self,
        extractors: Sequence[Extractor],
        sink: Sink,
        run: RunSettings,
        known: KnownVideos | None,
        provenance: Mapping[str, Provenance],
    ) -> None:
        self._extractors = extractors
        self._known = known
        self._provenance = provenance
        has_extras = any(extractor.extras != ExtraFiles() for extractor in extractors)
        is_plain_run = not (run.verify or has_extras or run.source_fps is not None)
        self._sink = sink if is_plain_run and isinstance(sink, FileSink | DatasetSink) else None
        self._fitting_kinds: dict[tuple[str, str], bool] = {}  # by extractor name and `kind_text`

    def skip(self, task: Task) -> list[Outcome] | None:
        """Return a video's outcomes if all its outputs are intact, current, and of its file as it is now."""
        if self._sink is None or task.error is not None or not task.is_local:
            return None
        outcomes = []
        for extractor in self._extractors:
            found = self._sink.find_intact(task.name, self._provenance[extractor.name])
            if found is None:
                return None
            entry, output = found
            if not describes_task(entry, task) or not self._fits(entry, extractor):
                return None
            if self._known is not None:
                self._known.add_unless_listed(entry)
            features = output.features.with_name(task.name, extractor.name)
            outcome = Outcome(
                task.location,
                extractor.feature,
                "skipped",
                ALREADY_EXTRACTED,
                features,
                output.files,
                extractor_name=extractor.name,
            )
            outcomes.append(outcome)
        return outcomes

    def _fits(self, entry: CatalogEntry, extractor: Extractor) -> bool:
        """Return whether an output has the run's settings, and needs neither a fingerprint nor a legacy audit."""
        key = extractor.name, entry.kind_text
        if key not in self._fitting_kinds:
            metadata = entry.to_metadata()
            record = metadata.as_json()
            is_legacy = has_legacy_reading(record) or list_missing_corrections(extractor, record)
            self._fitting_kinds[key] = not is_legacy and has_settings(entry, self._provenance[extractor.name])
        return self._fitting_kinds[key] and entry.sample_digest is not None


def has_settings(entry: CatalogEntry, provenance: Provenance) -> bool:
    """The answer is the same for all entries of a kind."""
    return not describe_settings_conflict(entry.to_metadata(), provenance, SourceMetadata(entry.path))
