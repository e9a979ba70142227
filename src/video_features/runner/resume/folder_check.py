"""Stops a run before it puts a second kind of value into a model's folder. `outputs.comparability` has the rule."""

from __future__ import annotations

import logging
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import replace
from functools import cached_property, partial
from typing import NamedTuple

from ..._utils.logs import log_and_ignore
from ...errors import FolderConflictError, OutputError, escape_unprintable
from ...extraction import Extractor
from ...inputs.tasks import ArchiveTasks, Task, iter_tasks
from ...media.identification.fingerprint import may_be_same_content
from ...media.video_spec import Video
from ...messages import AnyHint, Hint, Message, either, to_message
from ...outputs.comparability import PER_VIDEO_SETTINGS, Mixture, find_common_provenance
from ...outputs.file_names import get_model_folder
from ...outputs.provenance import OutputMetadata, Provenance, SourceMetadata
from ...outputs.readers.base import CatalogedFeatures, SavedOutput
from ...outputs.readers.caching.catalog_entry import get_segment_key
from ...outputs.readers.index import OutputIndex
from ...outputs.readers.layouts.discovery import list_first_outputs
from ...outputs.readers.layouts.reference_outputs import ReferenceOutput
from ...outputs.readers.layouts.sidecar_outputs import SidecarOutput
from ...outputs.readers.videos.saved_videos import FileState, get_file_state
from ...settings import RunSettings
from ...settings.reference_config import MODEL_DEFAULTS
from ...storage.paths.locations import display_location, is_remote, join_location
from ...storage.paths.member_paths import get_holding_file
from .bare_arrays import describe_reference_metadata, find_foreign_setting
from .conflicts import CONFLICT_HINTS, OVERWRITE_HINT
from .known_videos import list_permitted_outputs
from .settings_check import SettingsCheck
from .update_decision import Decision, UpdateDecider, Verb

log = logging.getLogger(__name__)

# A run that has no other reason to list the folder, as with URLs, does so only if one of this many outputs differs.
MAX_SAMPLED_OUTPUTS = 8
# The reference tool's arrays have other settings if the shapes or rates of this many of them do not fit the run.
NUM_COMPARED_ARRAYS = 3
ALL_VIDEOS_HINT = Hint("give all videos of the folder with {overwrite}", overwrite=True)
PRUNE_HINT = Hint("if the video was deleted, {prune} on its folder removes its outputs", prune=True)

ListTasks = Callable[[], Iterable[Task | ArchiveTasks]]


class _Conflict(NamedTuple):
    output: SavedOutput
    reason: str
    is_gone: bool = False


class _RunInputs:
    """Finds the video of a saved output among the inputs of all shards of a run."""

    def __init__(self, groups: Iterable[Task | ArchiveTasks]) -> None:
        self.by_name: dict[str, Task] = {}
        self._by_size = defaultdict[tuple[int | None, str], list[Task]](list)
        self._archives = set[str]()  # without random access
        for group in groups:
            if isinstance(group, ArchiveTasks):
                self._archives.add(Video(group.location).key()[0])
            elif group.identity is not None and group.error is None:
                self.by_name[group.name] = group
                self._by_size[group.identity.size_bytes, get_segment_key(group.video.segment)].append(group)

    def find(self, source: SourceMetadata) -> Task | None:
        """Return the input with a saved video's content and time range, even if it was moved."""
        tasks = self._by_size.get((source.size_bytes, get_segment_key(source.segment)), [])
        for task in tasks:
            if task.fingerprint.identity.address == source.path and not task.is_local:
                return task
        return next((task for task in tasks if task.is_local and _has_content(task, source)), None)

    def has_video_of(self, output: SavedOutput) -> bool:
        if output.name in self.by_name:
            return True
        source = output.stored_metadata.source if output.stored_metadata else None
        if source is None:
            return False
        return get_holding_file(source.path) in self._archives or self.find(source) is not None


class FolderCheck:
    """Compares a run with all saved outputs of its models, once, when it first does more than skip a video.

    A run with `overwrite` passes if it is going to replace every output that differs.

    Args:
        list_tasks: Lists the videos of all shards. None if the list is streamed, and cannot be read ahead.
    """

    def __init__(self, decider: UpdateDecider, list_tasks: ListTasks | None) -> None:
        self._decider = decider
        self._context = decider.context
        self._run = decider.context.run
        self._list_tasks = list_tasks
        self._has_passed = decider.context.known is None  # nothing is saved

    def check_before(self, decision: Decision) -> None:
        """Raise FolderConflictError if carrying out the run would mix two kinds of value."""
        if self._has_passed or decision.task.error is not None:
            return
        if all(action.verb in (Verb.SKIP, Verb.UPDATE) for action in decision.actions.values()):
            return
        if not (self._run.overwrite and self._list_tasks is None):
            try:
                for extractor in self._context.extractors:
                    self._check_model(extractor, decision)
            finally:
                self._decider.verdicts.save()  # before any worker needs them
        self._has_passed = True

    @cached_property
    def _inputs(self) -> _RunInputs:
        return _RunInputs(() if self._list_tasks is None else self._list_tasks())

    def _check_model(self, extractor: Extractor, decision: Decision) -> None:
        provenance = self._context.provenance[extractor.name]
        check = self._create_check(extractor)
        # A cached listing lacks the reference tool's arrays, so it is not enough once a video had to be opened.
        may_have_arrays = decision.actions[extractor.name].lacks_metadata or self._decider.verdicts.has_news
        outputs = self._list_quickly(provenance, lists_folder=decision.task.is_local)
        if not may_have_arrays and all(self._is_settled(output, extractor, check) for output in outputs):
            return
        assert self._run.output_path is not None
        listed, _ = list_permitted_outputs(self._run, [get_model_folder(provenance)])
        outputs = _select_outputs(listed, provenance)
        index = OutputIndex(self._run.output_path, outputs)
        conflict = next(self._iter_conflicts(index, extractor, check), None)
        if conflict is None:
            conflict = self._find_reference_conflict(outputs, extractor, check)
        if conflict is not None:
            raise self._explain(conflict, extractor, outputs)

    def _create_check(self, extractor: Extractor) -> SettingsCheck:
        provenance = self._context.provenance[extractor.name]
        ignored = [prefix + name for name in PER_VIDEO_SETTINGS for prefix in ("", "shots.", "speech.")]
        if not self._run.show_pred:
            ignored.append("pred_texts")  # prompts do not affect the embeddings
        requested = self._decider.settings_checks[extractor.name].requested
        return SettingsCheck(provenance, self._decider.verdicts, requested, ignored=ignored, of_other_videos=True)

    def _list_quickly(self, provenance: Provenance, *, lists_folder: bool) -> list[SavedOutput]:
        """Return the model's outputs from the run's listing, or else the first few."""
        known = self._context.known
        assert known is not None and self._run.output_path is not None
        outputs = []
        if lists_folder or known.is_listed:
            outputs = _select_outputs(known.list_outputs().listing.outputs, provenance)
        if len(outputs) < MAX_SAMPLED_OUTPUTS and provenance.feature in MODEL_DEFAULTS or not known.is_listed:
            folder = get_model_folder(provenance)
            with log_and_ignore(OutputError, log, "Cannot look for outputs in %s", folder):
                first = list_first_outputs(self._run.output_path, folder, MAX_SAMPLED_OUTPUTS)
                outputs += _select_outputs(first, provenance)
        return outputs

    def _is_settled(self, output: SavedOutput, extractor: Extractor, check: SettingsCheck) -> bool:
        """Return whether an output is known to match the run, without opening any file."""
        entry = output.entry
        return bool(entry.kind_text) and check.accepts(entry) and not self._decider.defects.may_affect(entry, extractor)

    def _iter_conflicts(self, index: OutputIndex, extractor: Extractor, check: SettingsCheck) -> Iterator[_Conflict]:
        settled_videos, positions = set[tuple[str, str]](), []
        for position, output in enumerate(index.listing.outputs):
            if self._is_settled(output, extractor, check):
                settled_videos.add((output.entry.path, output.entry.segment_key))
            elif output.entry.kind_text:
                positions.append(position)
        for output in index.listing.iter_current_outputs(positions):
            if (output.entry.path, output.entry.segment_key) in settled_videos:  # readers use the other output
                continue
            if self._run.overwrite and self._inputs.has_video_of(output):
                continue
            metadata = output.entry.to_metadata()
            task = self._find_video(metadata.source)
            is_gone = task is None and _is_missing(metadata.source)
            if is_gone and self._run.prune:
                continue
            source_fps = self._run.source_fps or metadata.source.fps
            open_video = None if task is None else partial(task.open, source_fps)
            reason = check.describe_conflict(metadata, SourceMetadata(metadata.source.path), open_video)
            if reason is None:
                reason = self._describe_defect(output, task, extractor)
            elif task is None and check.differs_only_in_decoding(metadata):
                message = to_message(reason)
                reason = Message("{}, and its video is not there to check their effect", message)
            if reason is not None:
                yield _Conflict(output, reason, is_gone)

    def _describe_defect(self, output: SavedOutput, task: Task | None, extractor: Extractor) -> str | None:
        defects = self._decider.defects
        if not defects.may_affect(output.entry, extractor):
            return None
        if task is None:
            task = Task(Video(output.entry.path), 0, output.name)
        defect = defects.create_probe(task, extractor).find_defect(CatalogedFeatures(output.load, output.entry))
        return None if defect is None else to_message(defect, hints=[CONFLICT_HINTS])

    def _find_video(self, source: SourceMetadata) -> Task | None:
        """Return a task for the video of a saved output, or None if no known file has its content."""
        if source.is_local or is_remote(source.path):
            segment = source.segment
            start = None if segment is None else float(segment.start)
            end = None if segment is None or segment.end is None else float(segment.end)
            if source.is_local:
                (task,) = iter_tasks([Video(source.path, start_seconds=start, end_seconds=end)], RunSettings())
                if task.error is None and _has_content(task, source):
                    return task
            else:  # only an input has the credentials of its URL
                return self._inputs.find(source) or Task(Video(source.path, start_seconds=start, end_seconds=end), 0, "")
        return self._inputs.find(source)

    def _find_reference_conflict(
        self, outputs: Sequence[SavedOutput], extractor: Extractor, check: SettingsCheck
    ) -> _Conflict | None:
        """Check the reference tool's arrays. They name no video, so only a run's inputs can show their effects."""
        arrays = [output for output in outputs if isinstance(output, ReferenceOutput)]
        if self._run.overwrite:
            arrays = [output for output in arrays if not self._inputs.has_video_of(output)]
        if not arrays:
            return None
        foreign = find_foreign_setting(extractor)
        if foreign is not None:
            return _Conflict(arrays[0], Message("has no metadata, so {}", foreign, hints=[CONFLICT_HINTS]))
        located = []
        for output in arrays:
            task = self._inputs.by_name.get(output.name)
            open_video = None if task is None else partial(task.open, self._run.source_fps)
            metadata = describe_reference_metadata(output, extractor, check)
            reason = check.describe_conflict(metadata, SourceMetadata(output.name), open_video)
            if reason is not None:
                hints = [] if task else ["only the outputs of videos among the inputs can be checked"]
                return _Conflict(output, to_message(reason, hints=hints))
            if task is not None:
                located.append((output, task))
        located = located[:NUM_COMPARED_ARRAYS]
        actions = [self._decider.look_up(task).actions[extractor.name] for _, task in located]
        if actions and all(action.lacks_metadata and action.verb is Verb.CONFLICT for action in actions):
            return _Conflict(located[0][0], Message("does not match: {}", actions[0].reason))
        return None

    def _explain(self, conflict: _Conflict, extractor: Extractor, outputs: Sequence[SavedOutput]) -> FolderConflictError:
        assert self._run.output_path is not None
        reason = to_message(conflict.reason)
        cause = reason.cause
        hints: list[AnyHint] = list(reason.hints)
        with_metadata = [output for output in outputs if output.entry.kind_text]
        if with_metadata and isinstance(find_common_provenance(with_metadata), Mixture):
            # No options would match all outputs.
            cause = Message("{}, and the folder already has several kinds of value", cause)
            hints = [either(ALL_VIDEOS_HINT, "choose another output folder")]
        elif self._run.overwrite:
            cause = Message("{}, and its video is not among the inputs", cause)
            hints = [tuple(ALL_VIDEOS_HINT if one == OVERWRITE_HINT else one for one in group) for group in reason.hints]
        if conflict.is_gone:
            hints.append(PRUNE_HINT)
        folder = join_location(self._run.output_path, get_model_folder(self._context.provenance[extractor.name]))
        message = Message(
            "{}: this run would give other values than the saved ones: the output {!r} {}",
            display_location(folder),
            conflict.output.name,
            cause,
            hints=hints,
        )
        return FolderConflictError(message.map_text(escape_unprintable))


def _select_outputs(outputs: Iterable[SavedOutput], provenance: Provenance) -> list[SavedOutput]:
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


def _has_content(task: Task, source: SourceMetadata) -> bool:
    if source.sample_digest is None:  # legacy metadata
        identity = task.fingerprint.identity
        return (identity.size_bytes, identity.modified_ns) == (source.size_bytes, source.modified_ns)
    return may_be_same_content(source, task.fingerprint)


def _is_missing(source: SourceMetadata) -> bool:
    return source.is_local and get_file_state(source.path, source) is FileState.MISSING
