"""`PredictedFolder`: simulates in memory how a run would change its output folder, for a dry run."""

import logging
from collections import defaultdict
from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass, replace

from ...errors import OutputError
from ...extraction import ExtractorCore
from ...extraction.extractor import has_local_weights
from ...inputs.tasks import Task
from ...outputs.base import NullSink
from ...outputs.file_names import ExtraFiles, get_model_folder
from ...outputs.formats import DatasetFormat, Format, find_format
from ...outputs.kind_marker import create_markers
from ...outputs.provenance import OutputMetadata, Provenance, WeightsMetadata
from ...outputs.readers.base import PREDICTIONS, PREVIEW, SavedOutput
from ...outputs.readers.index import OutputIndex
from ...outputs.set_aside import list_replaced_folders
from ...outputs.sink_factory import DEFAULT_FORMAT, create_sink
from ...outputs.source_metadata import SourceMetadata
from ...results import Features
from ...settings import RunSettings
from ...settings.origins import SettingOrigins
from ...settings.parsing import get_model_name
from ...storage import open_storage
from ...storage.paths.locations import Location
from ..run_context import RunContext
from .known_videos import KnownVideos, list_permitted_outputs
from .update_decision import Action, Decision, UpdateDecider, Verb
from .version_links import link_code_versions

log = logging.getLogger(__name__)


class PredictedFolder:
    """The listing of a run's output folder, to which decisions are applied in memory.

    Attributes:
        has_outputs: Whether the real folder has any outputs, if only ones that were set aside.
        decider: Makes the same decisions as the real run. Weights that are not downloaded yet are assumed to match the
            weights of the saved outputs.
    """

    def __init__(
        self,
        extractors: Sequence[ExtractorCore],
        run: RunSettings,
        model_folders: Sequence[str],
        origins: SettingOrigins,
    ) -> None:
        """List the saved outputs, and set up the same `UpdateDecider` as a real run would, without writing anything."""
        self._run = run
        # Keyed by (output name, model label).
        self._by_name = defaultdict[tuple[str, str], list[SavedOutput]](list)
        self._saved: dict[str, Provenance] = {}  # by the model's label
        has_folder = run.writes_files and run.output_path is not None
        saved_outputs: list[SavedOutput] = []
        sidecar_error = None
        if has_folder:
            saved_outputs, sidecar_error = list_permitted_outputs(run, model_folders, with_unfinished=True)
        for output in saved_outputs:
            self._by_name[output.name, output.model_label].append(output)
            if output.stored_metadata is not None:
                self._saved.setdefault(output.model_label, output.stored_metadata.provenance)
        self.has_outputs = bool(self._by_name)
        if has_folder and run.output_path is not None and not self.has_outputs:
            self.has_outputs = bool(list_replaced_folders(open_storage(run.output_path)))
        sink = create_sink(run, cache_listings=True) if self.has_outputs else NullSink()
        known_videos = KnownVideos(run, model_folders, self.open_index(), sidecar_error) if has_folder else None
        # Record in each user-defined model which earlier versions of its code count as the same model.
        link_code_versions(extractors, sink, run, self._get_weights, is_dry_run=True)
        provenance = {extractor.name: extractor.provenance(self._get_weights) for extractor in extractors}
        self.context = RunContext(extractors, sink, run, known_videos, provenance, origins, create_markers(provenance))
        self.decider = UpdateDecider(self.context, is_dry_run=True)
        for extractor in extractors:
            current = provenance[extractor.name]
            saved = self._saved.get(current.model_label)
            if saved and ((saved.loaded_tensors and not current.loaded_tensors) or not has_local_weights(extractor)):
                log.warning(
                    "%s: a dry run cannot compare these weights with the saved ones; a run does", extractor.name
                )

    def _get_weights(self, extractor: ExtractorCore) -> dict[str, WeightsMetadata]:
        label = f"{extractor.feature} {get_model_name(extractor.settings) or ''}".rstrip()
        if self.has_outputs and has_local_weights(extractor):
            return extractor.describe_weights()
        return self._saved[label].weights if label in self._saved else {}

    def open_index(self) -> OutputIndex:
        assert self._run.output_path is not None
        return OutputIndex(self._run.output_path, [output for named in self._by_name.values() for output in named])

    def apply(self, decision: Decision, names: Collection[str]) -> None:
        """Simulate the decision's actions for the extractors in `names`."""
        if not self.has_outputs or self.context.known is None:
            return
        for extractor in self.context.extractors:
            if extractor.name in names:
                self._write(decision.task, extractor, decision.actions[extractor.name])
        self.context.known.note_move(decision.updated_name, decision.origin)

    def _write(self, task: Task, extractor: ExtractorCore, action: Action) -> None:
        """Simulate an action for a dry run: add its output to the listing, and remove the outputs that it replaces."""
        format = find_format(self._run.on_extraction or DEFAULT_FORMAT)
        provenance = self.context.provenance[extractor.name]
        outputs = self._by_name[task.name, provenance.model_label]
        contents = _list_contents(format, extractor.extras)  # the kinds of files: features, predictions, preview
        for replaced in [output for output in outputs if _is_replaced_by(output, format)]:
            outputs.remove(replaced)
            if action.verb is Verb.UPDATE:  # an update keeps the existing files
                contents |= replaced.contents
        source = replace(task.source_metadata(self._run.source_fps), default_name=task.default_name)
        former_paths = task.former_paths
        if action.output is not None:  # the action reuses or updates a saved output
            saved = SourceMetadata.from_json(action.output.features.record["source"])
            source = replace(source, segments=saved.segments, sha256=saved.sha256)
            if action.verb is Verb.UPDATE:
                former_paths = tuple(saved.known_paths)
                source = replace(source, default_name=saved.default_name)
        old_paths = [path for path in former_paths if path != source.path]
        source = replace(source, sample_digest=task.fingerprint.sample_digest, former_paths=old_paths or None)
        assert self._run.output_path is not None
        metadata = OutputMetadata(provenance, source, {})
        outputs.append(_PredictedOutput(task.name, metadata, self._run.output_path, format, contents))

    def set_aside(self, outputs: Iterable[SavedOutput]) -> None:
        """Remove outputs of another listing of the folder, unless a simulated write has replaced them."""
        for output in outputs:
            named = self._by_name[output.name, output.model_label]
            named[:] = [one for one in named if one.entry.details != output.entry.details]

    def remove(self, outputs: Iterable[SavedOutput]) -> None:
        for output in outputs:
            self._by_name[output.name, output.model_label].remove(output)


def _is_replaced_by(output: SavedOutput, format: Format | DatasetFormat) -> bool:
    """Return whether writing in `format` would replace an existing output of the same video and model.

    Per-video array formats replace each other, because they share one sidecar file. A dataset format, such as Parquet,
    replaces only outputs in that same format.
    """
    if isinstance(format, DatasetFormat):
        return output.suffix == format.suffix
    return not output.is_in_dataset


def _list_contents(format: Format | DatasetFormat, extras: ExtraFiles) -> set[str]:
    contents = {format.suffix}
    if extras.predictions:
        contents.add(PREDICTIONS)
    if extras.preview:
        contents.add(PREVIEW)
    return contents


@dataclass(eq=False)
class _PredictedOutput(SavedOutput):
    _name: str
    _metadata: OutputMetadata
    _root: Location
    _format: Format | DatasetFormat
    _contents: set[str]

    @property
    def name(self) -> str:
        return self._name

    @property
    def feature(self) -> str:
        return self._metadata.provenance.feature

    @property
    def files(self) -> list[Location]:
        folder = get_model_folder(self._metadata.provenance)
        return [open_storage(self._root).location(f"{folder}/{self._name}{self._format.suffix}")]

    @property
    def version(self) -> str:
        return f"predicted {self.model_label} {self._name}"

    @property
    def stored_metadata(self) -> OutputMetadata:
        return self._metadata

    @property
    def is_in_dataset(self) -> bool:
        return isinstance(self._format, DatasetFormat)

    @property
    def contents(self) -> set[str]:
        return self._contents

    def load(self, *, verify: bool = False) -> Features:
        raise OutputError(f"{self._name}: a dry run computes no features")
