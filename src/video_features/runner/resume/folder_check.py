"""Stops a run before it puts a second kind of value into a model's folder. `outputs.comparability` has the rule."""

from __future__ import annotations

import logging
from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, nullcontext
from dataclasses import dataclass, replace
from fractions import Fraction
from functools import cache, cached_property, partial
from typing import NamedTuple

from ..._utils.logs import log_and_ignore
from ...errors import OutputError, VideoFeaturesError, escape_unprintable, pluralize
from ...extraction import ExtractorCore
from ...inputs.tasks import ArchiveTasks, Task
from ...media import MediaSource
from ...messages import AnyHint, Hint, Message, either, to_message
from ...outputs.code_versions import get_scheme
from ...outputs.comparability import Mixture, find_common_provenance, list_examples
from ...outputs.file_names import get_model_folder
from ...outputs.file_sink import FileSink
from ...outputs.provenance import Provenance, SourceMetadata
from ...outputs.readers.base import CatalogedFeatures, SavedOutput
from ...outputs.readers.index import OutputIndex
from ...outputs.readers.layouts.discovery import list_first_outputs
from ...outputs.readers.layouts.reference_outputs import ReferenceOutput
from ...outputs.readers.layouts.sidecar_outputs import SidecarOutput
from ...outputs.readers.videos.saved_videos import FileState, get_file_state
from ...settings.reference_config import IGNORE_CLONE_HINT, MODEL_DEFAULTS
from ...storage.paths.locations import Location, display_location, is_remote, join_location
from .bare_arrays import describe_other_inputs, find_foreign_setting, find_mismatch, infer_reference_provenance
from .conflicts import CONFLICT_HINTS, OVERWRITE_HINT, add_resume_hint
from .prune_scope import PruneScope
from .resume_options import suggest_resuming
from .run_inputs import RunInputs, iter_saved_videos
from .settings_check import OpenVideo, SettingsCheck
from .update_decision import UpdateDecider, Verb, decide_removals

log = logging.getLogger(__name__)

# A run that has no other reason to list the folder, as with URLs, does so only if one of this many outputs differs.
MAX_SAMPLED_OUTPUTS = 8
# The reference tool's arrays have other settings if the shapes or rates of this many of them do not fit the run.
NUM_COMPARED_ARRAYS = 3
MIN_ANNOUNCED_OUTPUTS = 100  # checking fewer takes no noticeable time
ALL_VIDEOS_HINT = Hint("give all videos of the folder with {overwrite}", overwrite=True)
PRUNE_HINT = Hint("if the video was deleted, {prune} on its folder removes its outputs", prune=True)


@dataclass
class _ModelFolder:
    """An extractor with its saved outputs. `outputs` is empty if they are known to match the run."""

    extractor: ExtractorCore
    settings: SettingsCheck
    outputs: Sequence[SavedOutput] = ()

    @property
    def provenance(self) -> Provenance:
        return self.settings.provenance

    @cached_property
    def saved_kind(self) -> Provenance | Mixture | None:
        """The settings that give all outputs, or None if there are no outputs."""
        with_metadata = [output for output in self.outputs if output.entry.kind_text]
        if with_metadata:
            return find_common_provenance(list_examples(with_metadata))
        return infer_reference_provenance(self.settings, self.extractor) if self.outputs else None


class _Conflict(NamedTuple):
    model: _ModelFolder
    output: SavedOutput
    reason: str
    is_defect: bool = False


class FolderCheck:
    """Compares a run with all saved outputs of its models.

    A run passes despite a difference if it only skips videos, or if it replaces or prunes every output that differs.

    Args:
        inputs: None if the list of videos is streamed, and so cannot be read ahead.
    """

    def __init__(self, decider: UpdateDecider, inputs: RunInputs | None) -> None:
        assert decider.context.known is not None and decider.context.run.output_path is not None
        self._decider = decider
        self._known = decider.context.known
        self._run = decider.context.run
        self._root: Location = decider.context.run.output_path
        self._inputs = inputs
        videos = () if inputs is None else inputs.videos
        self._has_local_videos = any(not video.is_in_memory and not is_remote(video.path) for video in videos)

    def run(self) -> None:
        """Raise OutputError if the run would mix two kinds of value. Nothing is written but the `VerdictLog`."""
        if self._inputs is None and self._run.overwrite:
            return
        try:
            if self._has_local_videos and self._inputs and len(self._inputs.videos) == 1 and self._only_skips():
                return  # without listing the folder
            models = list(map(self._list_model, self._decider.context.extractors))
            conflicts = self._find_conflicts(models) or list(filter(None, map(self._find_reference_conflict, models)))
            if conflicts and not self._only_skips():
                raise self._explain(conflicts, models)
        finally:
            self._decider.verdicts.save()

    def _only_skips(self) -> bool:
        if self._inputs is None:
            return False
        for group in self._inputs.iter_groups():
            if isinstance(group, ArchiveTasks):
                return False
            if group.error is not None or self._decider.unchanged.skip(group) is not None:
                continue
            actions = self._decider.look_up(group).actions.values()
            if any(action.verb not in (Verb.SKIP, Verb.UPDATE) for action in actions):
                return False
        return True

    def _list_model(self, extractor: ExtractorCore) -> _ModelFolder:
        own_check = self._decider.settings_checks[extractor.name]
        provenance = own_check.provenance
        settings = SettingsCheck(
            provenance,
            self._decider.verdicts,
            own_check.requested,
            overwrite=self._run.overwrite,
            of_other_videos=True,
            ignored=() if self._run.show_pred else ("pred_texts",),  # prompts do not affect the embeddings
        )
        model = _ModelFolder(extractor, settings)
        # A run lists the folder anyway for a new local video, which may be a renamed one.
        needs_listing = self._has_local_videos and not self._has_all_remote_sidecars(provenance)
        if needs_listing or self._known.is_listed:
            outputs = _select_outputs(self._known.list_outputs().listing.outputs, provenance)
        else:
            outputs = self._list_folder(provenance, MAX_SAMPLED_OUTPUTS)
        # Both listings may lack the reference tool's arrays. A run with the same settings has checked them already.
        if _has_output_like(outputs, provenance) and all(self._is_settled(output, model) for output in outputs):
            return model
        return replace(model, outputs=self._list_folder(provenance, None) or outputs)

    def _has_all_remote_sidecars(self, provenance: Provenance) -> bool:
        """Return whether the run's cached listing of object storage shows that it neither adds nor replaces a video."""
        sink = self._decider.context.sink
        if self._inputs is None or self._run.overwrite or self._known.is_listed or not is_remote(str(self._root)):
            return False
        if not isinstance(sink, FileSink) or not sink.storage.has_fast_size:
            return False
        with log_and_ignore(OutputError, log, "Cannot list %s", get_model_folder(provenance)):  # the run reports it
            for group in self._inputs.iter_groups():
                if isinstance(group, ArchiveTasks):
                    return False
                if group.error is None and sink.storage.size(sink.get_marker_name(group.name, provenance)) is None:
                    return False
            return True
        return False

    def _list_folder(self, provenance: Provenance, count: int | None) -> list[SavedOutput]:
        folder = get_model_folder(provenance)
        with log_and_ignore(OutputError, log, "Cannot list %s", folder):  # the run reports it
            return _select_outputs(list_first_outputs(self._root, folder, count), provenance)
        return []

    def _is_settled(self, output: SavedOutput, model: _ModelFolder) -> bool:
        """Return whether an output is known to match the run, without opening any file."""
        entry = output.entry
        if not entry.kind_text or not model.settings.accepts(entry):
            return False
        return self._decider.defects.is_known_correct(entry, model.extractor)

    def _list_unsettled(self, model: _ModelFolder) -> list[SavedOutput]:
        """Return the outputs with metadata that may differ from the run, and that would still be used after it."""
        if all(self._is_settled(output, model) for output in model.outputs if output.entry.kind_text):
            return []
        positions = [position for position, output in enumerate(model.outputs) if output.entry.kind_text]
        by_video = defaultdict[tuple[str, str], list[SavedOutput]](list)
        for output in OutputIndex(self._root, model.outputs).listing.iter_current_outputs(positions):
            by_video[output.entry.path, output.entry.segment_key].append(output)
        unsettled = []
        for outputs in by_video.values():
            # Readers use one output per video, so a further one, such as a backup, does no harm.
            if not any(self._is_settled(output, model) or self._is_replaced(output) for output in outputs):
                unsettled += outputs
        # The newest outputs say best how the run differs.
        return sorted(unsettled, key=_get_age)

    def _is_replaced(self, output: SavedOutput) -> bool:
        if self._inputs is None:
            return False
        if self._run.overwrite and self._inputs.has_video_of(output, self._known):
            return True
        return self._run.prune and output.version in self._pruned_versions

    @cached_property
    def _pruned_versions(self) -> set[str]:
        assert self._inputs is not None
        index = self._known.list_outputs()
        removals = decide_removals(index, PruneScope(index, self._inputs.folders, self._run))
        return {output.version for removal in removals for output in removal.outputs}

    def _find_conflicts(self, models: Sequence[_ModelFolder]) -> list[_Conflict]:
        """Return the first output with other settings, or else all outputs with a defect, which `status` can count."""
        model_by_output = {output: model for model in models for output in self._list_unsettled(model)}
        for output, model in model_by_output.items():  # most differences need no video
            reason = model.settings.describe_certain_conflict(output.entry.to_metadata())
            if reason is not None:
                return [_Conflict(model, output, reason)]
        if len(model_by_output) >= MIN_ANNOUNCED_OUTPUTS:
            log.info("Comparing %s with their videos, once", pluralize(len(model_by_output), "saved output"))
        defects = []
        for task, outputs in iter_saved_videos(model_by_output, self._inputs):
            with ExitStack() as stack:
                open_video = None if task is None else _share_source(self._create_opener(task, outputs[0]), stack)
                for output in outputs:
                    model, metadata = model_by_output[output], output.entry.to_metadata()
                    reason = model.settings.describe_conflict(metadata, SourceMetadata(output.entry.path), open_video)
                    if reason is not None:
                        return [_Conflict(model, output, reason)]
                    defect = self._find_defect(output, task, model.extractor)
                    if defect is not None:
                        defects.append(_Conflict(model, output, defect, is_defect=True))
        return defects

    def _create_opener(self, task: Task, output: SavedOutput) -> Callable[[], MediaSource]:
        """Images have no frame rate, and a run on other videos need not give one."""
        is_stills = task.fingerprint.identity.is_stills
        return partial(task.open_file, output.entry.get_source_field("fps") if is_stills else self._run.source_fps)

    def _find_defect(self, output: SavedOutput, task: Task | None, extractor: ExtractorCore) -> str | None:
        checker, source = self._decider.defects, output.entry.to_metadata().source
        if checker.is_known_correct(output.entry, extractor):
            return None
        defect = checker.get_verdict(output.entry)
        if defect is None and task is None:
            defect = "an older release may have computed it incorrectly, and its video cannot be opened to check that"
        elif defect is None and task is not None:
            start, end = (None, None) if source.segment is None else (source.segment.start, source.segment.end)
            video = replace(task.video, start_seconds=_to_seconds(start), end_seconds=_to_seconds(end))
            probe = checker.create_probe(replace(task, video=video), extractor)
            defect = checker.find(probe, CatalogedFeatures(output.load, output.entry))
        return None if defect is None else Message("has a defect: {}", defect, hints=[CONFLICT_HINTS])

    def _find_reference_conflict(self, model: _ModelFolder) -> _Conflict | None:
        """Check the reference tool's arrays. They name no video, so only a run's inputs can show their effects."""
        question = f"arrays {model.provenance.get_fingerprint()}"
        arrays = [output for output in model.outputs if isinstance(output, ReferenceOutput)]
        if arrays:
            matching = self._decider.verdicts.get_answers(question)
            arrays = [output for output in arrays if output.version not in matching and not self._is_replaced(output)]
        if not arrays:
            return None
        foreign = find_foreign_setting(model.extractor)
        if foreign is not None:
            return _Conflict(model, arrays[0], Message("has no metadata, so {}", foreign, hints=[CONFLICT_HINTS]))
        mismatch = self._find_mismatch(model, arrays)
        for output in arrays:
            task = None if self._inputs is None else self._inputs.get_by_name(output.name)
            with log_and_ignore(VideoFeaturesError, log, "Cannot check %s", output.name):  # fails only this video
                reason = describe_other_inputs(model.settings, model.extractor, task, self._run.source_fps)
                if reason is not None:
                    hints = [] if task else ["arrays without metadata are checked only if their video is an input"]
                    return _Conflict(model, output, to_message(reason, hints=hints))
                if task is not None and mismatch is None:
                    self._decider.verdicts.add(question, output.version, True)
        return mismatch

    def _find_mismatch(self, model: _ModelFolder, arrays: Sequence[SavedOutput]) -> _Conflict | None:
        """Return a conflict if the first arrays all have other shapes or rates than the run would give."""
        mismatches = list(self._iter_mismatches(model, arrays))
        if not mismatches or None in mismatches:
            return None
        return mismatches[0]

    def _iter_mismatches(self, model: _ModelFolder, arrays: Sequence[SavedOutput]) -> Iterator[_Conflict | None]:
        if self._inputs is None:
            return
        hints: list[AnyHint] = [CONFLICT_HINTS]
        if model.settings.requested is not None and model.settings.requested.from_clone:
            hints.append(IGNORE_CLONE_HINT)
        with_video = [output for output in arrays if self._inputs.get_by_name(output.name)]
        for output in with_video[:NUM_COMPARED_ARRAYS]:
            task = self._inputs.get_by_name(output.name)
            assert task is not None
            with log_and_ignore(VideoFeaturesError, log, "Cannot check %s", output.name):  # fails only this video
                mismatch = find_mismatch(output.load(), self._decider.defects.create_probe(task, model.extractor))
                reason = Message("has no metadata, and does not match ({})", mismatch, hints=hints)
                yield None if mismatch is None else _Conflict(model, output, reason)

    def _explain(self, conflicts: Sequence[_Conflict], models: Sequence[_ModelFolder]) -> OutputError:
        model, output, reason, is_defect = conflicts[0]
        if not is_defect and output.entry.kind_text and output.provenance.predates_corrections:
            reason = Message("is from an older release, and {}", reason)
        if isinstance(model.saved_kind, Mixture):  # no options would match all outputs
            cause = Message("{}, and the folder already has several kinds of value", to_message(reason).cause)
            message = to_message(cause, hints=[either("choose another output folder", ALL_VIDEOS_HINT)])
        elif is_defect:
            message = to_message(reason)
        else:
            message = add_resume_hint(reason, self._suggest_resuming(models))
        if self._run.overwrite:
            hints = [
                tuple(ALL_VIDEOS_HINT if one == OVERWRITE_HINT else one for one in group) for group in message.hints
            ]
            message = Message("{}, but its video is not among the inputs", message.cause, hints=hints)
        if _is_missing(output):
            message = to_message(message, hints=[PRUNE_HINT])
        folder = display_location(join_location(self._root, get_model_folder(model.provenance)))
        others = f" (like {len(conflicts) - 1} more)" if is_defect and len(conflicts) > 1 else ""
        message = Message(
            "{} holds other values than this run gives: {}{} {}", folder, repr(output.name), others, message
        )
        return OutputError(message.map_text(escape_unprintable))

    def _suggest_resuming(self, models: Sequence[_ModelFolder]) -> Hint | None:
        """Return the options with which every model of the run continues its folder, if there are any."""
        all_options, unchanged = [], []
        for model in models:
            if isinstance(model.saved_kind, Mixture) or self._has_uncheckable_output(model):
                return None
            if model.saved_kind is None:
                if _has_output_like(self._known.list_outputs().listing.outputs, model.provenance):
                    unchanged.append(model.extractor.settings)
                continue
            options = model.settings.find_resume_options(model.saved_kind, keeps_decoding=self._is_decoded_alike(model))
            if options is None:
                return None
            all_options.append(options)
        return suggest_resuming(all_options, unchanged)

    def _has_uncheckable_output(self, model: _ModelFolder) -> bool:
        """Return whether an output may have a defect and has lost its video. It then stops any run."""
        is_known_correct = self._decider.defects.is_known_correct
        with_metadata = (output for output in model.outputs if output.entry.kind_text)
        return any(not is_known_correct(one.entry, model.extractor) and _is_missing(one) for one in with_metadata)

    def _is_decoded_alike(self, model: _ModelFolder) -> bool:
        """Return whether a quick check shows that resuming needs no option that turns the corrections off."""
        if len(model.outputs) >= MIN_ANNOUNCED_OUTPUTS or not all(output.entry.kind_text for output in model.outputs):
            return False
        for task, outputs in iter_saved_videos(model.outputs, self._inputs):
            open_video = None if task is None else self._create_opener(task, outputs[0])
            if not all(model.settings.is_decoded_alike(output.entry.to_metadata(), open_video) for output in outputs):
                return False
        return True


def _select_outputs(outputs: Sequence[SavedOutput], provenance: Provenance) -> list[SavedOutput]:
    """Return a model's finished outputs that have settings, and the arrays that the reference tool has saved of it."""
    folder, label = get_model_folder(provenance), provenance.model_label
    selected = []
    for output in outputs:
        if isinstance(output, ReferenceOutput):
            is_selected = provenance.feature in MODEL_DEFAULTS and output.folder.name == folder
        else:
            is_finished = not isinstance(output, SidecarOutput) or output.is_finished
            is_selected = is_finished and output.entry.names_video and output.entry.kind.provenance.model_label == label
        if is_selected:
            selected.append(output)
    return selected


def _has_output_like(outputs: Sequence[SavedOutput], provenance: Provenance) -> bool:
    """Return whether a run that checked the folder has saved an output with exactly these settings."""
    kinds = {output.entry.kind for output in outputs if output.entry.kind_text}
    saved = [kind.provenance for kind in kinds if not kind.provenance.predates_corrections]
    fingerprint = provenance.get_fingerprint()
    return any(one.feature == provenance.feature and one.get_fingerprint() == fingerprint for one in saved)


def _get_age(output: SavedOutput) -> tuple[bool, int]:
    return output.provenance.predates_corrections, -get_scheme(output.provenance)


def _share_source(open_file: Callable[[], MediaSource], stack: ExitStack) -> OpenVideo:
    """Return a function that opens the video on its first call. It stays open for the checks of all models."""

    @cache
    def open_once() -> MediaSource:
        return stack.enter_context(open_file())

    return lambda: nullcontext(open_once())


def _to_seconds(time: Fraction | None) -> float | None:
    return None if time is None else float(time)


def _is_missing(output: SavedOutput) -> bool:
    if output.stored_metadata is None:
        return False
    source = output.stored_metadata.source
    return source.is_local and get_file_state(source.path, source) is FileState.MISSING
