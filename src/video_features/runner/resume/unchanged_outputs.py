"""The fast path of the update decision for unchanged videos, which make up nearly all of a rerun.

The output folder's catalog caches the metadata of saved outputs, so checking an unchanged video costs one `stat` call
per file. All other videos go through `WantedOutput`.
"""

from collections.abc import Mapping

from ...inputs.row_columns import add_file_cells, list_changed_columns
from ...inputs.tasks import Task
from ...outputs.comparison.differences import lacks_link
from ...outputs.datasets.dataset_sink import DatasetSink
from ...outputs.file_names import ExtraFiles
from ...outputs.file_sink import FileSink
from ...outputs.readers.caching.catalog_entry import CatalogEntry
from ...results import Outcome
from ...settings import RunSettings
from ..corrections import DefectChecker
from ..run_context import RunContext
from .known_videos import describes_task
from .settings_check import SettingsCheck

ALREADY_EXTRACTED = "already extracted"


def _has_other_cells(entry: CatalogEntry, task: Task) -> bool:
    """Return whether the values that the model read from the video's table row have changed since the extraction."""
    if "columns" not in entry.kind.source_fields:
        return False
    cells = add_file_cells(task.video.columns, task.fingerprint.identity)
    return bool(list_changed_columns(entry.to_metadata().source.columns, cells))


class FinishedOutputCheck:
    """Checks whether a saved output has a run's model and settings, using only its cached catalog entry."""

    def __init__(self, settings: SettingsCheck, extras: ExtraFiles, run: RunSettings) -> None:
        self.is_applicable = not run.verify and extras == ExtraFiles() and run.source_fps is None
        self._settings = settings
        self._model_label = settings.provenance.model_label

    def accepts(self, entry: CatalogEntry) -> bool:
        is_same_model = entry.kind.provenance.model_label == self._model_label
        return self.is_applicable and is_same_model and self._settings.accepts(entry)


class UnchangedOutputs:
    """Recognizes the videos that a run skips."""

    def __init__(self, context: RunContext, checks: Mapping[str, SettingsCheck], defects: DefectChecker) -> None:
        self._extractors = context.extractors
        self._known = context.known
        self._provenance = context.provenance
        self._rules = {
            extractor.name: FinishedOutputCheck(checks[extractor.name], extractor.extras, context.run)
            for extractor in context.extractors
        }
        # The fast path reads only cached metadata, which is not enough with `verify`, `source_fps` or extra files.
        # Setting `_sink` to None disables the fast path.
        is_plain_run = all(rule.is_applicable for rule in self._rules.values())
        self._sink = context.sink if is_plain_run and isinstance(context.sink, FileSink | DatasetSink) else None
        self._defects = defects

    def skip(self, task: Task) -> list[Outcome] | None:
        """Return "skipped" outcomes if the video is unchanged and all its outputs are up to date, or else None."""
        # `_sink` is None if the run's settings or output format rule out this fast path.
        if self._sink is None or task.error is not None or not task.is_local:
            return None
        outcomes = []
        for extractor in self._extractors:
            provenance = self._provenance[extractor.name]
            found = self._sink.find_intact(task.name, provenance)
            if found is None:
                return None
            entry, output = found
            # The video or the settings have changed.
            if not describes_task(entry, task) or not self._rules[extractor.name].accepts(entry):
                return None
            # An older release has saved the output without a fingerprint of its video, or perhaps with a defect.
            if entry.sample_digest is None or not self._defects.is_known_correct(entry, extractor):
                return None
            if _has_other_cells(entry, task):
                return None
            # The output's metadata must first be updated to name the equivalent version of the model's code.
            if provenance.counts_as and lacks_link(entry.kind.provenance, provenance):
                return None
            if self._known is not None:
                self._known.add_unless_listed(entry)  # another process may have written it since the listing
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
