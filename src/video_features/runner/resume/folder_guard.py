"""`FolderGuard`: keeps one kind of value in each model's folder, at every moment of a run.

before the run        compare all outputs with the run, and refuse if any differ
with `overwrite`      set those outputs aside instead, after their values have left the recipes' files
before any write      write the `KindMarker`, so that a job with another kind stops, and compare again
then                  take back the old outputs that match the run. From then on, it is an ordinary run
after each video      delete the old output that it has superseded
"""

import logging
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from functools import cached_property
from itertools import product

from ..._utils.logs import log_and_ignore
from ...errors import FolderConflictError, OutputError, escape_unprintable, pluralize
from ...extraction import ExtractorCore
from ...extraction.stream import list_outputs
from ...inputs.tasks import ArchiveTasks
from ...messages import Message
from ...outputs.comparison.comparer import Conflict
from ...outputs.comparison.policies import ADD_TO_FOLDER
from ...outputs.datasets.dataset_sink import DatasetSink
from ...outputs.file_sink import FileSink
from ...outputs.kind_marker import KindMarker
from ...outputs.readers.base import SavedOutput
from ...outputs.readers.layouts.discovery import list_first_outputs, list_subfolder_outputs
from ...outputs.readers.layouts.reference_outputs import NATIVE_ONLY_KEYS
from ...outputs.set_aside import (
    Leftovers,
    ReplacedOutputs,
    has_values,
    list_leftovers,
    list_replaced_folders,
    lock_model_folder,
    select_arrays,
    select_returnable,
    set_aside,
)
from ...outputs.source_metadata import SourceMetadata
from ...results import Outcome
from ...settings.recipes import Recipe
from ...settings.shared import Effect
from ...storage.paths.locations import display_location, is_remote
from ..recipe_withdrawal import withdraw_from_recipes
from .folder_refusal import explain_refusal
from .folder_survey import DifferingOutput, FolderSurvey, ModelFolder, describe_reencoding
from .missing_namesakes import iter_missing_namesakes
from .run_inputs import RunInputs
from .settings_check import SettingsCheck
from .update_decision import UpdateDecider, Verb

log = logging.getLogger(__name__)

# A rerun that adds nothing to a folder in object storage reads only this many sidecars in advance.
MAX_SAMPLED_OUTPUTS = 8
TIME_KEYS = ("timestamps_ms", "fps", *NATIVE_ONLY_KEYS)


@dataclass(frozen=True)
class _Findings:
    models: list[ModelFolder]
    differing: list[DifferingOutput]
    leftovers: dict[ModelFolder, Leftovers]

    @property
    def is_mixing(self) -> bool:
        """Whether new outputs would lie beside other values. An output without its main array is redone as it is."""
        return any(has_values(one.output) for one in self.differing) or any(self.leftovers.values())


def _add_reencoding(differing: DifferingOutput) -> DifferingOutput:
    """Name both reasons of an output at once, so that a refusal does not lead to another."""
    setting = differing.model.reencoding_setting
    assert setting is not None and not isinstance(differing.reason, Conflict)
    reason = Message("{}; also, {}", differing.reason.cause, describe_reencoding(setting), hints=differing.reason.hints)
    return differing._replace(reason=reason)


class FolderGuard:
    """Compares a run with all saved outputs of its models, in every format.

    Args:
        inputs: None if the list of videos is streamed.
        read_ahead: Reads a streamed list to its end. It is called only if `overwrite` may have outputs to set aside.
        recipe: The recipe whose files the run writes.
    """

    def __init__(
        self,
        decider: UpdateDecider,
        inputs: RunInputs | None,
        read_ahead: Callable[[], RunInputs] | None = None,
        recipe: Recipe | None = None,
    ) -> None:
        context = decider.context
        assert context.known is not None and context.sink.storage is not None
        self._decider = decider
        self._context = context
        self._known = context.known
        self._storage = context.sink.storage
        self._run = context.run
        self._inputs = inputs
        self._read_ahead = read_ahead
        self._recipe = recipe
        self._has_saved = False
        self._has_taken_back = False
        self._seen_markers: dict[KindMarker, bytes | None] | None = None  # as they were when the folder was compared
        self._pending: _Findings | None = None  # what `overwrite` sets aside
        self._has_entered = False
        self._replaced_markers: dict[KindMarker, bytes | None] = {}
        self._own_folders = set[tuple[str, str]]()  # the dated folder and the model's folder of what was set aside
        self._has_begun_to_set_aside = False
        # For each model whose outputs were set aside: the names of the outputs that are still in its folder.
        self._names_left_in_place: dict[ModelFolder, set[str]] = {}

    def check(self) -> None:
        """Raise OutputError if the run would mix two kinds of value. Nothing is written but the `VerdictLog`."""
        is_single_video = self._has_local_videos and self._inputs is not None and len(self._inputs.videos) == 1
        if is_single_video and not self._run.overwrite and self._only_skips():
            return  # without listing the folder
        if self._has_all_remote_sidecars() and self._is_sample_settled():
            return
        markers = self._read_markers()
        try:
            findings = self._survey(is_first=True)
            if findings.is_mixing and self._run.overwrite and self._read_ahead is not None:
                self._get_inputs()
            self._refuse_unless_replaceable(findings)
        except OutputError:
            if self._only_skips():
                return
            raise
        self._seen_markers = markers
        if self._run.overwrite and (findings.differing or findings.is_mixing):
            self._pending = findings
            for model, output, _ in findings.differing:
                if output.entry.names_video:
                    self._decider.set_aside[model.extractor.name, output.name] = output.entry

    @property
    def has_set_aside(self) -> bool:
        return bool(self._own_folders)

    def list_pending(self) -> list[SavedOutput]:
        """Return the outputs that `overwrite` will set aside."""
        return [] if self._pending is None else [one.output for one in self._pending.differing]

    def list_returning(self) -> list[tuple[str, SavedOutput]]:
        """Return the old outputs that `start` will take back, each with the name of its extractor."""
        returning: list[tuple[str, SavedOutput]] = []
        leaving = {(output.name, output.entry.details) for output in self.list_pending()}
        for extractor in self._context.extractors:
            matching = [output for outputs in self._find_matching(extractor).values() for output in outputs]
            if matching:
                listed = self._list_model_folder(extractor)
                staying = (output for output in listed if (output.name, output.entry.details) not in leaving)
                returning += ((extractor.name, output) for output in select_returnable(matching, staying))
        return returning

    def start(self) -> None:
        """Set the differing outputs aside, and take the matching ones back. Call this before the first decision."""
        for name, folders in self._replaced.items():
            for replaced in reversed(folders):
                if not is_remote(str(self._storage.root)):  # there, it costs a request, and waits for `finish`
                    replaced.add_missing_suffixes()
                for output in replaced.outputs:  # a new output records where its video was before
                    if output.entry.names_video:
                        self._decider.set_aside.setdefault((name, output.name), output.entry)
        returning = [output for _, output in self.list_returning()]
        if self._pending is None and not returning:
            return
        try:
            self.enter()
        except FolderConflictError:
            if self._pending is None and self._only_skips():
                return
            raise
        if returning:
            self._take_back()
        if not all(output.entry.names_video for output in returning):  # their videos may have been re-encoded
            self.check()

    def _find_matching(self, extractor: ExtractorCore) -> dict[ReplacedOutputs, list[SavedOutput]]:
        """Return the old outputs that have the run's values, the latest first.

        Nothing shows the settings of arrays without metadata. They return only to undo the latest `overwrite`.
        """
        matching = {}
        folders = [replaced for replaced in self._replaced[extractor.name] if replaced.outputs]
        for replaced in reversed(folders):
            survey = FolderSurvey(self._decider, self._get_inputs() if self._run.overwrite else self._inputs)
            model = self._create_model(extractor, replaced.outputs)
            outputs = survey.find_matching(model)
            with_metadata = [output for output in outputs if output.entry.names_video]
            if outputs != with_metadata:
                is_old_command = replaced is folders[-1] and len(with_metadata) == len(model.with_metadata)
                if not is_old_command or any(one.entry.names_video for one in self._list_model_folder(extractor)):
                    outputs = with_metadata
            if outputs:
                matching[replaced] = outputs
        return matching

    def _take_back(self) -> None:
        self._replaced_markers = {}  # the folder has this kind now, whatever becomes of the run
        for extractor in self._context.extractors:
            marker = self._context.markers[extractor.name]
            for replaced, outputs in self._find_matching(extractor).items():
                with lock_model_folder(self._storage, marker.model_folder, self._run.claim_seconds):
                    if marker.is_taken(self._storage):
                        raise marker.explain_taken(self._storage)
                    count = replaced.take_back(outputs)
                if count:
                    folder = escape_unprintable(display_location(replaced.location))
                    log.info("Took back %s from %s", pluralize(count, "output"), folder)
            if isinstance(self._context.sink, DatasetSink):
                self._context.sink.get_dataset(self._context.provenance[extractor.name]).refresh()
        self._known.refresh()
        self._has_taken_back = True

    def _list_model_folder(self, extractor: ExtractorCore) -> list[SavedOutput]:
        folder = self._context.markers[extractor.name].model_folder
        return list_subfolder_outputs(self._storage.root, folder, with_unfinished=True)

    def enter(self) -> None:
        """Make the models' folders this run's. Call this before writing values. Raises OutputError."""
        if self._has_entered:
            return
        markers = self._read_markers()
        others = {marker: kind for marker, kind in markers.items() if kind != marker.kind}
        if self._pending is not None and markers == self._seen_markers:
            self._clear(self._pending)
        elif markers != self._seen_markers or any(others.values()):  # another job may have saved outputs meanwhile
            self._clear(self._survey())
        self._replaced_markers = others
        for marker in others:
            self._storage.write(marker.name, marker.kind)
        if others:  # a job with another kind may have saved an output before it saw the marker
            try:
                self._clear(self._survey())
            except OutputError:
                self.leave()
                raise
        self._has_entered, self._pending = True, None

    def leave(self) -> None:
        """Put the markers back as they were, after this run has failed without saving anything."""
        markers, self._replaced_markers = self._replaced_markers, {}
        with log_and_ignore(OutputError, log, "Cannot restore the markers"):
            for marker, previous in markers.items():
                if marker.is_taken(self._storage):
                    continue
                if previous is None:
                    self._storage.remove([marker.name])
                else:
                    self._storage.write(marker.name, previous)

    def _read_markers(self) -> dict[KindMarker, bytes | None]:
        return {marker: marker.read(self._storage) for marker in self._context.markers.values()}

    def _clear(self, findings: _Findings) -> None:
        self._refuse_unless_replaceable(findings)
        if not self._run.overwrite:
            return
        for model in findings.models:
            outputs = [one.output for one in findings.differing if one.model is model]
            if outputs or findings.leftovers[model]:
                self._set_aside(model, outputs, findings.leftovers[model])

    def _set_aside(self, model: ModelFolder, outputs: Sequence[SavedOutput], leftovers: Leftovers) -> None:
        marker, sink = self._context.markers[model.extractor.name], self._context.sink
        names = {*(output.name for output in outputs), *leftovers}
        with (
            withdraw_from_recipes({marker.model_folder: names}, self._run, self._recipe),
            lock_model_folder(self._storage, marker.model_folder, self._run.claim_seconds),
        ):
            if marker.read(self._storage) == marker.kind:  # another job of this kind may be writing these files
                leftovers = {}
            self._has_begun_to_set_aside = True
            folder = set_aside(self._storage, marker.model_folder, outputs, leftovers)
        if isinstance(sink, DatasetSink):
            sink.get_dataset(model.provenance).refresh()
        self._own_folders.add((folder, marker.model_folder))
        self._names_left_in_place[model] = {output.name for output in model.listed} - names
        vars(self).pop("_replaced", None)
        count = pluralize(len(outputs) + len(leftovers), "old output")
        log.info(
            "Moved %s to %s, until their videos have new ones or their settings return",
            count,
            escape_unprintable(display_location(self._storage.location(folder))),
        )

    def _refuse_unless_replaceable(self, findings: _Findings) -> None:
        if not findings.is_mixing:
            return
        outside = []
        if self._inputs is not None:
            outputs = filter(has_values, (one.output for one in findings.differing))
            outside = [output for output in outputs if self._inputs.leaves_out(output)]
        if outside or not self._run.overwrite or self._inputs is None:
            differing = [one for one in findings.differing if has_values(one.output)]
            raise explain_refusal(
                self._storage, findings.models, differing, findings.leftovers, outside, self._inputs, self._run
            )

    def _survey(self, *, is_first: bool = False) -> _Findings:
        survey = FolderSurvey(self._decider, self._inputs)
        try:
            models = [self._list_model(extractor, survey, is_first=is_first) for extractor in self._context.extractors]
            differing = survey.find_differing(models)
            reencoded = {one.output: one for model in models for one in survey.find_reencoded(model)}
            differing = [_add_reencoding(one) if reencoded.pop(one.output, None) else one for one in differing]
            differing += reencoded.values()
            if self._run.overwrite:
                differing += self._find_missing_namesakes(models, {one.output for one in differing})
        finally:
            self._decider.verdicts.save()
        leftovers = {model: self._list_leftovers(model, differing) for model in models}
        return _Findings(models, differing, leftovers)

    def _find_missing_namesakes(self, models: Sequence[ModelFolder], found: set[SavedOutput]) -> list[DifferingOutput]:
        reason = Message("belongs to a missing video, whose name another video takes")
        namesakes = []
        for model in models:
            outputs = (output for output in model.with_metadata if has_values(output) and output not in found)
            for output in iter_missing_namesakes(outputs, self._get_inputs, self._decider):
                namesakes.append(DifferingOutput(model, output, reason))
        return namesakes

    def _get_inputs(self) -> RunInputs:
        if self._inputs is None:
            assert self._read_ahead is not None
            self._inputs = self._read_ahead()
        return self._inputs

    def _create_model(self, extractor: ExtractorCore, outputs: Sequence[SavedOutput]) -> ModelFolder:
        own = self._decider.settings_checks[extractor.name]
        policy = ADD_TO_FOLDER - {Effect.PREDICTIONS} if self._run.show_pred else ADD_TO_FOLDER
        settings = SettingsCheck(own.provenance, self._decider.verdicts, own.requested, policy)
        return ModelFolder(extractor, settings, outputs)

    def _list_model(self, extractor: ExtractorCore, survey: FolderSurvey, *, is_first: bool) -> ModelFolder:
        # A run lists the folder anyway for a new local video, which may be a renamed one.
        if is_first and self._has_local_videos:
            model = self._create_model(extractor, self._known.list_outputs().listing.outputs)
            if self._is_checked_and_settled(model, survey):
                return model
        return self._create_model(extractor, self._list_model_folder(extractor))

    def _is_checked_and_settled(self, model: ModelFolder, survey: FolderSurvey) -> bool:
        """Return whether a cached or partial listing suffices, although it may lack the reference tool's arrays.

        A run that has saved an output of the same kind has checked those arrays.
        """
        marker = self._context.markers[model.extractor.name]
        kinds = {output.entry.kind for output in model.with_metadata}
        saved = (kind.provenance for kind in kinds if not kind.provenance.predates_corrections)
        if marker not in map(KindMarker.from_provenance, saved):
            return False
        return all(survey.is_settled(output, model) for output in model.with_metadata)

    def _list_leftovers(self, model: ModelFolder, differing: Sequence[DifferingOutput]) -> Leftovers:
        """Return the arrays without a sidecar, if the latest run in the folder has had other settings."""
        marker = self._context.markers[model.extractor.name]
        kind = marker.read(self._storage)
        has_other_outputs = any(one.model is model for one in differing)
        if kind == marker.kind or (kind is None and not has_other_outputs):
            return {}
        outputs = self._list_model_folder(model.extractor)
        leftovers = list_leftovers(self._storage, marker.model_folder, model.provenance.feature, outputs)
        if marker.read(self._storage) == marker.kind:  # another job of this kind has begun to write
            return {}
        keys = {*TIME_KEYS, model.provenance.feature, *(stream.key for stream in list_outputs(model.extractor.streams))}
        keys.update(key for output in model.with_metadata for key in output.entry.kind.arrays)
        return select_arrays(leftovers, keys)

    @cached_property
    def _has_local_videos(self) -> bool:
        videos = () if self._inputs is None else self._inputs.videos
        return any(not video.is_in_memory and not is_remote(video.path) for video in videos)

    def _only_skips(self) -> bool:
        if self._inputs is None:
            return False
        try:
            for group in self._inputs.iter_groups():
                if isinstance(group, ArchiveTasks):
                    return False
                if group.error is not None or self._decider.unchanged.skip(group) is not None:
                    continue
                actions = self._decider.look_up(group).actions.values()
                if any(action.verb not in (Verb.SKIP, Verb.UPDATE) for action in actions):
                    return False
            return True
        finally:
            self._decider.verdicts.save()

    def _has_all_remote_sidecars(self) -> bool:
        """Return whether the run's cached listing of object storage shows that it neither adds nor replaces a video."""
        sink = self._context.sink
        if self._inputs is None or self._run.overwrite or self._known.is_listed or not is_remote(str(sink.root)):
            return False
        if not isinstance(sink, FileSink) or not self._storage.has_fast_size:
            return False
        for group in self._inputs.iter_groups():
            if isinstance(group, ArchiveTasks):
                return False
            sidecars = (sink.get_marker_name(group.name, one) for one in self._context.provenance.values())
            if group.error is None and None in map(self._storage.size, sidecars):
                return False
        return True

    def _is_sample_settled(self) -> bool:
        survey = FolderSurvey(self._decider, self._inputs)
        for extractor in self._context.extractors:
            folder = self._context.markers[extractor.name].model_folder
            model = self._create_model(extractor, list_first_outputs(self._storage.root, folder, MAX_SAMPLED_OUTPUTS))
            if not self._is_checked_and_settled(model, survey):
                return False
        return True

    @cached_property
    def _replaced(self) -> dict[str, list[ReplacedOutputs]]:
        """What this run and earlier ones have set aside, by extractor name."""
        folders = []
        with log_and_ignore(OutputError, log, "Cannot look for old outputs"):
            folders = list_replaced_folders(self._storage)
        replaced: dict[str, list[ReplacedOutputs]] = {name: [] for name in self._context.markers}
        for (name, marker), folder in product(self._context.markers.items(), folders):
            is_own = (folder, marker.model_folder) in self._own_folders
            replaced[name].append(ReplacedOutputs(self._storage, folder, marker.model_folder, is_own=is_own))
        return replaced

    def note_outcome(self, outcome: Outcome) -> None:
        """Delete the old outputs of a video that is finished."""
        if outcome.status not in ("done", "skipped") or outcome.features is None:
            return
        self._has_saved = self._has_saved or outcome.status == "done"
        for replaced in self._replaced[outcome.extractor_name]:
            source = outcome.features.record["source"]
            if "size_bytes" in source:  # unlike arrays without metadata
                replaced.remove_superseded(outcome.features.name, SourceMetadata.from_json(source))

    def finish(self) -> None:
        for replaced in self._iter_replaced():
            if self._has_entered and is_remote(str(self._storage.root)):
                replaced.add_missing_suffixes()
            replaced.finish(self._run.claim_seconds)

    def report_way_back(self) -> None:
        """Say how to undo a run that has set outputs aside, and has ended without saving any."""
        if not self._has_begun_to_set_aside or self._has_saved or self._has_taken_back:
            return
        with log_and_ignore((OutputError, OSError), log, "Cannot check whether the run has saved an output"):
            if not self._has_unreported_output():
                hint = "to restore the folder, run the previous command again"
                log.warning(Message("this run has saved nothing, and the old outputs are only set aside", hints=[hint]))

    def _has_unreported_output(self) -> bool:
        """Return whether an interrupt came just after an output was saved, or between two of its files."""
        for model, old_names in self._names_left_in_place.items():
            folder = self._context.markers[model.extractor.name].model_folder
            outputs = self._list_model_folder(model.extractor)
            names = {output.name for output in outputs if has_values(output)}
            names.update(list_leftovers(self._storage, folder, model.provenance.feature, outputs))
            if not names <= old_names:
                return True
        return False

    def report_kept(self, *, is_alone: bool) -> None:
        """Name the folders in which old outputs remain. Other jobs may still supersede them, unless `is_alone`."""
        for replaced in self._iter_replaced():
            count = replaced.count_finished()
            if count:
                message = Message(
                    "{} keeps {} whose video has no new one",
                    escape_unprintable(display_location(replaced.location)),
                    pluralize(count, "old output"),
                    hints=["`load_features` opens that folder, and a run with the old settings takes its outputs back"],
                )
                log.log(logging.WARNING if self._run.overwrite and is_alone else logging.INFO, message)

    def _iter_replaced(self) -> Iterable[ReplacedOutputs]:
        return (replaced for by_folder in self._replaced.values() for replaced in by_folder)
