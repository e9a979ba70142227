"""Finds the outputs in a model's folder that have other values than a run would give."""

import logging
import time
from collections.abc import Iterator, Sequence
from contextlib import closing
from dataclasses import dataclass, replace
from fractions import Fraction
from functools import cached_property, partial
from typing import NamedTuple

from ..._utils.logs import log_and_ignore
from ...errors import VideoFeaturesError, pluralize
from ...extraction import ExtractorCore
from ...inputs.tasks import Task
from ...messages import AnyHint, Hint, Message, Setting, either, to_message
from ...outputs.comparison.comparer import Comparer, Conflict
from ...outputs.comparison.differences import diff
from ...outputs.comparison.explain import CONFLICT_HINTS
from ...outputs.comparison.one_kind import Mixture, find_kind
from ...outputs.datasets.dataset_sink import DatasetSink
from ...outputs.provenance import Provenance
from ...outputs.readers.base import CatalogedFeatures, SavedOutput
from ...outputs.readers.layouts.dataset_outputs import DatasetOutput
from ...outputs.readers.layouts.reference_outputs import ReferenceOutput
from ...outputs.readers.videos.relation import relate
from ...outputs.set_aside import has_values
from ...settings.reference_config import IGNORE_CLONE_HINT, MODEL_DEFAULTS
from ..corrections import UNACCEPTED, SharedSource
from .bare_arrays import describe_other_inputs, find_foreign_setting, find_mismatch, infer_reference_provenance
from .missing_namesakes import is_of_missing_namesake
from .run_inputs import RunInputs, iter_saved_videos
from .settings_check import SettingsCheck
from .update_decision import UpdateDecider

log = logging.getLogger(__name__)

# The reference tool's arrays have other settings if the shapes or rates of this many of them do not fit the run.
NUM_COMPARED_ARRAYS = 3
MIN_ANNOUNCED_OUTPUTS = 20  # checking fewer takes no noticeable time
PROGRESS_SECONDS = 5
MAX_QUICKLY_CHECKED = 100  # videos that are opened only to shorten a hint
# With these settings, the reference tool re-encodes a video with a lossy codec, whereas a run only selects frames.
REENCODING_SETTINGS = ("extraction_fps", "extraction_total")
ACCEPTS_REENCODING = "accepts re-encoded arrays"  # a question in the `VerdictLog`
ACCEPT_MIXTURE_HINT = Hint("accept the mixture with {assume_unchanged}", assume_unchanged=True)
UNACCEPTED_REASON = to_message(UNACCEPTED, hints=[either(ACCEPT_MIXTURE_HINT, *CONFLICT_HINTS)])


@dataclass(eq=False)
class ModelFolder:
    """An extractor with everything that its folder holds.

    Attributes:
        settings: Compares an output with the run as one of another video.
    """

    extractor: ExtractorCore
    settings: SettingsCheck
    listed: Sequence[SavedOutput]

    @property
    def provenance(self) -> Provenance:
        return self.settings.provenance

    @cached_property
    def with_metadata(self) -> list[SavedOutput]:
        """The model's outputs that have settings, including those that have lost some of their files."""
        label = self.provenance.model_label
        return [one for one in self.listed if one.entry.names_video and one.entry.kind.provenance.model_label == label]

    @cached_property
    def reference_arrays(self) -> list[SavedOutput]:
        if self.provenance.feature not in MODEL_DEFAULTS:
            return []
        folder = self.settings.model_folder
        in_folder = (one for one in self.listed if isinstance(one, ReferenceOutput) and one.folder.name == folder)
        return [one for one in in_folder if one.feature == self.provenance.feature]  # not the user's `a_labels.npy`

    @property
    def reencoding_setting(self) -> str | None:
        """The run's setting for which the reference tool has re-encoded the videos of `reference_arrays`, if any."""
        return next(filter(self.provenance.settings.get, REENCODING_SETTINGS), None) if self.reference_arrays else None

    @cached_property
    def saved_kind(self) -> Provenance | Mixture | None:
        """The settings that give all outputs, or None if there are no outputs."""
        finished = list(filter(has_values, self.with_metadata))
        if finished:
            return find_kind(finished, self.settings.policy)
        return infer_reference_provenance(self.settings, self.extractor) if self.reference_arrays else None


class DifferingOutput(NamedTuple):
    """An output that must not stay beside the run's outputs.

    Attributes:
        reason: How its settings differ, or else a description of its defect or of arrays without metadata.
    """

    model: ModelFolder
    output: SavedOutput
    reason: Conflict | Message


class FolderSurvey:
    """Compares saved outputs with a run. A video is opened only if nothing else can tell, and then once.

    Args:
        inputs: None if the list of videos is streamed.
    """

    def __init__(self, decider: UpdateDecider, inputs: RunInputs | None) -> None:
        self._decider = decider
        self._run = decider.context.run
        self._inputs = inputs

    def is_settled(self, output: SavedOutput, model: ModelFolder) -> bool:
        """Return whether an output is known to match the run, without opening any file."""
        if not self._choose_check(output, model).accepts(output.entry):
            return False
        return self._decider.defects.is_known_correct(output.entry, model.extractor)

    def find_differing(self, models: Sequence[ModelFolder]) -> list[DifferingOutput]:
        differing = []
        doubtful: dict[SavedOutput, ModelFolder] = {}
        for model in models:
            for output in model.with_metadata:
                if self.is_settled(output, model):
                    continue
                conflict = self._choose_check(output, model).comparer.find_conflict(output.entry)
                if conflict is not None and (conflict.is_proven or not has_values(output)):
                    differing.append(DifferingOutput(model, output, conflict))
                elif has_values(output):
                    doubtful[output] = model
            differing += self._find_differing_arrays(model)
        return [*differing, *self._ask_videos(doubtful)]

    def find_matching(self, model: ModelFolder) -> list[SavedOutput]:
        """Return the outputs that the run would accept in its folder. `model` holds outputs that were set aside."""
        strict = self._decider.settings_checks[model.extractor.name]
        candidates = []
        for output in model.with_metadata:
            if _is_proven_conflict(model.settings, output):
                continue
            task = None if self._inputs is None else self._inputs.get_by_name(output.name)
            if task is None or not (_is_proven_conflict(strict, output) or self._is_of_other_video(output, task)):
                candidates.append(output)
        if not self._run.overwrite:  # which recomputes all arrays without metadata
            candidates += model.reference_arrays
        differing = {one.output for one in self.find_differing([replace(model, listed=candidates)])}
        return [output for output in candidates if output not in differing]

    def _is_of_other_video(self, output: SavedOutput, task: Task) -> bool:
        """Return whether an old output has to leave its name to `task`. It may be all that is left of its video."""
        source = task.source_metadata(None)
        if self._run.overwrite and relate(output.metadata.source, source.path, task.fingerprint).may_have_changed:
            return True
        return is_of_missing_namesake(output, source, task.fingerprint)

    def find_reencoded(self, model: ModelFolder) -> list[DifferingOutput]:
        """Return the reference tool's arrays if it has re-encoded their videos, unless the user has accepted that."""
        setting = model.reencoding_setting
        if setting is None:
            return []
        accepted = self._decider.verdicts.get_answers(ACCEPTS_REENCODING)
        arrays = [output for output in model.reference_arrays if output.version not in accepted]
        if self._run.assume_unchanged:
            for output in arrays:
                self._decider.verdicts.add(ACCEPTS_REENCODING, output.version, True)
            return []
        reason = Message(
            "has no metadata; if it is from v-iashin/video_features, {}",
            describe_reencoding(setting),
            hints=[either(ACCEPT_MIXTURE_HINT, *CONFLICT_HINTS)],
        )
        return [DifferingOutput(model, output, reason) for output in arrays]

    def _choose_check(self, output: SavedOutput, model: ModelFolder) -> SettingsCheck:
        """Return the strict check for an input's own output, unless the decision about that video will apply it."""
        strict = self._decider.settings_checks[model.extractor.name]
        is_left_to_decision = not self._run.overwrite and self._is_in_own_format(output)
        if self._inputs is None or is_left_to_decision or strict.accepts(output.entry):
            return model.settings
        return model.settings if self._inputs.get_by_name(output.name) is None else strict

    def _is_in_own_format(self, output: SavedOutput) -> bool:
        """Return whether the run's sink finds an output. All formats with files per video share the sidecar."""
        sink = self._decider.context.sink
        if isinstance(sink, DatasetSink):
            return isinstance(output, DatasetOutput) and output.dataset.format.name == sink.format.name
        return not output.is_in_dataset

    def _ask_videos(self, doubtful: dict[SavedOutput, ModelFolder]) -> Iterator[DifferingOutput]:
        progress = _Progress(len(doubtful))
        for task, outputs in iter_saved_videos(doubtful, self._inputs):
            if task is None:
                found = [self._judge(output, doubtful[output], None) for output in outputs]
            else:
                # Images have no frame rate, and a run on other videos need not give one.
                is_stills = task.fingerprint.identity.is_stills
                source_fps = outputs[0].entry.get_source_field("fps") if is_stills else self._run.source_fps
                with closing(SharedSource(task, source_fps)) as video:
                    found = [self._judge(output, doubtful[output], video) for output in outputs]
            yield from filter(None, found)
            progress.add(len(outputs))

    def _judge(self, output: SavedOutput, model: ModelFolder, video: SharedSource | None) -> DifferingOutput | None:
        open_video = None if video is None else video.open
        conflict = self._choose_check(output, model).comparer.find_conflict(output.entry, open_video)
        if conflict is not None:
            return DifferingOutput(model, output, conflict)
        defect = self._find_defect(output, video, model.extractor)
        if defect is None:
            return None
        if defect is UNACCEPTED:
            return DifferingOutput(model, output, UNACCEPTED_REASON)
        return DifferingOutput(model, output, Message("has a defect: {}", defect, hints=[CONFLICT_HINTS]))

    def _find_defect(self, output: SavedOutput, video: SharedSource | None, extractor: ExtractorCore) -> str | None:
        checker = self._decider.defects
        if checker.is_known_correct(output.entry, extractor):
            return None
        if video is None:
            return checker.find_without_video(output.entry, extractor)
        segment = output.entry.to_metadata().source.segment
        start, end = (None, None) if segment is None else (segment.start, segment.end)
        in_range = replace(video.task.video, start_seconds=_to_seconds(start), end_seconds=_to_seconds(end))
        probe = checker.create_probe(replace(video.task, video=in_range), extractor, video)
        return checker.find(probe, CatalogedFeatures(output.load, output.entry))

    def _find_differing_arrays(self, model: ModelFolder) -> list[DifferingOutput]:
        """Check the reference tool's arrays. They name no video, so only a run's inputs can show their effects."""
        if not model.reference_arrays:
            return []
        question = f"arrays {model.provenance.get_fingerprint()}"
        matching = self._decider.verdicts.get_answers(question)
        arrays = [output for output in model.reference_arrays if output.version not in matching]
        foreign = find_foreign_setting(model.extractor)
        if foreign is not None:
            reason = Message("has no metadata, so {}", foreign, hints=[CONFLICT_HINTS])
            return [DifferingOutput(model, output, reason) for output in arrays]
        mismatch = self._find_mismatch(model, arrays)
        differing = []
        for output in arrays:
            task = None if self._inputs is None else self._inputs.get_by_name(output.name)
            with log_and_ignore(VideoFeaturesError, log, "Cannot check %s", output.name):  # fails only this video
                other_inputs = describe_other_inputs(model.settings, model.extractor, task, self._run.source_fps)
                if other_inputs is not None:
                    hints = [] if task else ["arrays without metadata are checked only if their video is an input"]
                    differing.append(DifferingOutput(model, output, to_message(other_inputs, hints=hints)))
                elif mismatch is not None:
                    differing.append(DifferingOutput(model, output, mismatch))
                elif task is not None:
                    self._decider.verdicts.add(question, output.version, True)
        return differing

    def _find_mismatch(self, model: ModelFolder, arrays: Sequence[SavedOutput]) -> Message | None:
        """Return a reason if the first arrays all have other shapes or rates than the run would give."""
        if self._inputs is None:
            return None
        tasks = {output: self._inputs.get_by_name(output.name) for output in arrays}
        with_video = [(output, task) for output, task in tasks.items() if task is not None]
        mismatches = []
        for output, task in with_video[:NUM_COMPARED_ARRAYS]:
            with log_and_ignore(VideoFeaturesError, log, "Cannot check %s", output.name):  # fails only this video
                mismatches.append(
                    find_mismatch(output.load(), self._decider.defects.create_probe(task, model.extractor))
                )
        if not mismatches or None in mismatches:
            return None
        hints: list[AnyHint] = [CONFLICT_HINTS]
        if model.settings.uses_clone:
            hints.append(IGNORE_CLONE_HINT)
        return Message("has no metadata, and does not match ({})", mismatches[0], hints=hints)


def describe_reencoding(setting: str) -> Message:
    return Message("its video was re-encoded for {}, which changes the values", Setting(setting))


def _is_proven_conflict(check: SettingsCheck, output: SavedOutput) -> bool:
    conflict = check.comparer.find_conflict(output.entry)
    return conflict is not None and conflict.is_proven


def is_decoded_alike(model: ModelFolder, inputs: RunInputs | None) -> bool:
    """Return whether a quick check shows that resuming needs no option that turns the corrections off."""
    saved = model.saved_kind
    if len(model.with_metadata) > MAX_QUICKLY_CHECKED or model.reference_arrays or not isinstance(saved, Provenance):
        return False
    corrections = {one.name: one.other for one in diff(saved, model.provenance) if one.is_correction}
    resumed = replace(saved, settings=saved.settings | corrections)
    comparer = Comparer(resumed, model.settings.policy, model.settings.verdicts)
    for task, outputs in iter_saved_videos(filter(has_values, model.with_metadata), inputs):
        open_video = None if task is None else partial(task.open_file, outputs[0].entry.get_source_field("fps"))
        if any(comparer.find_conflict(output.entry, open_video) for output in outputs):
            return False
    return True


class _Progress:
    """Logs how many outputs have been compared with their videos."""

    def __init__(self, total: int) -> None:
        self._total = total
        self._count = 0
        self._logged_at = time.monotonic()
        if total >= MIN_ANNOUNCED_OUTPUTS:
            log.info("Comparing %s with their videos, once", pluralize(total, "saved output"))

    def add(self, count: int) -> None:
        self._count += count
        is_announced_end = self._count == self._total >= MIN_ANNOUNCED_OUTPUTS
        if is_announced_end or time.monotonic() - self._logged_at >= PROGRESS_SECONDS:
            self._logged_at = time.monotonic()
            log.info("Compared %d of %s", self._count, pluralize(self._total, "saved output"))


def _to_seconds(time: Fraction | None) -> float | None:
    return None if time is None else float(time)
