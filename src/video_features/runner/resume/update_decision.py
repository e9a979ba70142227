"""The update decision: what a run does about one feature of one video, and why.

    stored under the video's output name                   action      with `overwrite`
    -----------------------------------------------------  ----------  ----------------
    the same video and settings, files intact              SKIP        SKIP
    the same, but with another path or modification time   UPDATE      UPDATE
    the same, but without the run's `counts_as`            UPDATE      UPDATE
    the same, but files truncated or corrupt               EXTRACT     EXTRACT
    nothing, another format, or an interrupted write       EXTRACT     EXTRACT
    the reference tool's arrays, which match the run       SKIP        EXTRACT
    any output whose main file was deleted                 EXTRACT     EXTRACT
    other content, settings, weights, cells or arrays      CONFLICT    EXTRACT
    an output that a bug of an older release has affected  CONFLICT    EXTRACT
    broken links                                           CONFLICT    EXTRACT
    unknown, because it cannot be read                     CONFLICT    CONFLICT

Settings are compared by their effect on the video (`SettingsCheck`). Before any of this, `FolderGuard` stops a run
whose values would differ in kind from the saved ones or, with `overwrite`, sets those outputs aside.

`counts_as` is the metadata that marks an edited version of a user's model as equivalent to an earlier version. "Cells"
are the values that a model reads from the video's row in an input table.

A video that has outputs under a longer name keeps that name. If its output name belongs to another video, it takes its
next candidate name, if there is any. EXTRACT becomes COPY if an output under another name has the video's SHA-256 and
the run's settings. If a user's model may be random, only the video's own output from before a rename is copied. With a
segment table, no output is ever copied. In a copy of a project, an output belongs to the file at its relative path.
`removals.py` has the rules of `prune`.

Deciding changes nothing. `--dry-run` prints the actions, `status` counts them, and `extract` claims the output, decides
again, and carries them out. These invariants hold:

1. An output's metadata describes the content that was actually decoded. See `VideoProcessor.read`.
2. A denied permission, an I/O error or an empty mount point never makes a file count as missing or damaged.
3. Files are checked again just before an output is replaced or removed. A listing from the run's start is not enough.
4. When in doubt, an output is neither removed nor reused.
5. An unchanged video costs one `stat` per file (see `UnchangedOutputs`). Only other videos need a folder listing.
"""

import logging
from collections.abc import Callable, Iterable, Mapping
from contextlib import closing
from dataclasses import KW_ONLY, dataclass, replace
from enum import Enum
from functools import cached_property, partial
from pathlib import PurePath
from typing import Any

from ...errors import (
    DamagedError,
    MediaError,
    OutputError,
    VideoFeaturesError,
    describe_os_error,
    escape_unprintable,
    is_access_error,
)
from ...extraction import ExtractorCore
from ...inputs.row_columns import FILE_CELLS, add_file_cells, list_changed_columns
from ...inputs.tasks import Task
from ...media.identification.fingerprint import Content, Fingerprint
from ...messages import AnyHint, Hint, Message, to_message
from ...outputs.base import BareArrays, ExistingOutput, Sink, SinkResult
from ...outputs.comparison.decoding import OpenVideo
from ...outputs.comparison.differences import lacks_link
from ...outputs.comparison.explain import CONFLICT_HINTS
from ...outputs.file_names import ExtraFiles
from ...outputs.legacy_fingerprints import LegacyFingerprints
from ...outputs.provenance import Provenance
from ...outputs.readers.caching.catalog_entry import CatalogEntry
from ...outputs.readers.videos.relation import Relation
from ...outputs.readers.videos.saved_videos import (
    SavedSource,
)
from ...outputs.sink_factory import create_sink
from ...outputs.source_metadata import SourceMetadata
from ...outputs.verdict_log import VerdictLog
from ...results import Change, Features, Outcome
from ...settings.reference_config import IGNORE_CLONE_HINT
from ...storage.paths.locations import display_location
from ..corrections import DefectChecker, SharedSource, VideoProbe
from ..run_context import RunContext
from .bare_arrays import describe_other_inputs, find_foreign_setting, find_mismatch
from .conflicts import (
    NameClash,
    compare_sources,
    describe_source_conflict,
    find_displaced_video,
)
from .known_videos import KnownVideos
from .resume_options import RequestedExtractor
from .settings_check import SettingsCheck
from .unchanged_outputs import ALREADY_EXTRACTED, UnchangedOutputs

log = logging.getLogger(__name__)

SKIPPED_WITHOUT_METADATA = Message(
    "outputs exist, without metadata", hints=[Hint("{overwrite} extracts them again", overwrite=True)]
)
NO_OUTPUTS = "no outputs yet"
NO_EXTRAS = ExtraFiles()


class Verb(Enum):
    SKIP = "skip"
    UPDATE = "update the path"
    COPY = "copy"
    EXTRACT = "extract"
    CONFLICT = "fail"


@dataclass(frozen=True)
class Action:
    """What to do about one feature of one video.

    Attributes:
        output: For SKIP and UPDATE, the video's own output. For COPY, the output named `original_name`.
        error: For CONFLICT, why the output must not be written.
        match: The video's relation to the stored output, or whose output that is instead. None if nothing is stored.
        damage: The location and cause of the damage, if any was found.
        lacks_metadata: Whether the action refers to arrays without metadata.
        known_paths: For EXTRACT, the paths that the stored output has recorded for this video, oldest first.
        is_deleted: Whether the action replaces a conflicting output because its main file was deleted.
        displaced_path: If the action overwrites the output of a file that still exists at another path, that path.
    """

    verb: Verb
    reason: str
    output: SinkResult | None = None
    error: Exception | None = None
    match: Relation | NameClash | None = None
    original_name: str = ""
    damage: str | None = None
    lacks_metadata: bool = False
    known_paths: tuple[str, ...] = ()
    is_deleted: bool = False
    displaced_path: str | None = None

    @classmethod
    def conflict(cls, error: Exception, **details: Any) -> Action:
        return cls(Verb.CONFLICT, to_message(error), error=error, **details)

    @property
    def is_moved(self) -> bool:
        return isinstance(self.match, Relation) and self.match.is_at_new_path

    @property
    def is_changed(self) -> bool:
        return isinstance(self.match, Relation) and self.match.may_have_changed

    @property
    def label(self) -> str:
        """The action's name in a dry run. An UPDATE of an unchanged video only edits metadata, and shows as a skip."""
        is_only_linked = self.verb is Verb.UPDATE and self.match is Relation.SAME
        return Verb.SKIP.value if is_only_linked else self.verb.value

    @property
    def writes(self) -> bool:
        return self.verb in (Verb.UPDATE, Verb.COPY, Verb.EXTRACT)


@dataclass(frozen=True)
class Decision:
    """The actions for a video, by extractor name. `task` has the output name that they refer to."""

    task: Task
    actions: dict[str, Action]
    # If the video was moved or renamed, the record of its old file.
    origin: SavedSource | None = None

    @property
    def writes(self) -> bool:
        return any(action.writes for action in self.actions.values())

    @property
    def updated_name(self) -> str | None:
        """The task's output name if any action is an UPDATE, or else None."""
        return self.task.name if self.has(Verb.UPDATE) else None

    def has(self, verb: Verb) -> bool:
        return any(action.verb is verb for action in self.actions.values())

    def has_match(self, match: Relation | NameClash) -> bool:
        return any(action.match is match for action in self.actions.values())

    def get_change(self, name: str) -> Change:
        """Return the `Outcome.change` for the extractor `name`: "new", "moved", "changed" or an empty string."""
        action = self.actions[name]
        if action.verb is Verb.UPDATE:
            return "moved" if action.is_moved else ""
        if action.verb in (Verb.SKIP, Verb.CONFLICT):
            return "changed" if action.is_changed else ""
        if self.origin is not None or any(one.is_moved for one in self.actions.values()):
            return "moved"
        if any(one.is_changed for one in self.actions.values()):
            return "changed"
        has_outputs = self.has_match(Relation.SAME) or self.has_match(Relation.TOUCHED)
        return "" if has_outputs else "new"


class UpdateDecider:
    """Decides whether to skip, update, copy, extract or fail each output of a video, without loading any model."""

    def __init__(self, context: RunContext, *, is_dry_run: bool = False) -> None:
        self.context = context
        self.fingerprints = LegacyFingerprints(context.sink.storage)
        self.verdicts = VerdictLog(context.sink.storage, is_read_only=is_dry_run)
        self.defects = DefectChecker(
            context.run.source_fps, self.verdicts, assume_unchanged=context.run.assume_unchanged
        )
        self.settings_checks = {
            extractor.name: SettingsCheck(
                context.provenance[extractor.name], self.verdicts, self._get_requested(extractor)
            )
            for extractor in context.extractors
        }
        self.unchanged = UnchangedOutputs(context, self.settings_checks, self.defects)
        # The outputs that `overwrite` has moved away, by extractor name and output name.
        self.set_aside: dict[tuple[str, str], CatalogEntry] = {}
        self.returning = set[tuple[str, str]]()  # likewise, the outputs that a dry run would take back

    @property
    def reuses_copies(self) -> bool:
        """Whether a video may get the outputs of an identical video."""
        if self.context.sink.root is None:
            return False
        return any(extractor.is_deterministic for extractor in self.context.extractors)

    def decide(self, task: Task) -> Decision:
        decision = self.avoid_taken_name(self.look_up(task))
        return _keep_former_paths(self._reuse_other_outputs(decision), self.context.known)

    def look_up(self, task: Task) -> Decision:
        """The first step of `decide`: judge by the outputs under the task's name. Any thread may call this."""
        if task.error is not None:
            return Decision(task, dict.fromkeys(self.context.provenance, Action.conflict(task.error)))
        with closing(SharedSource(task, self.context.run.source_fps)) as video:
            return Decision(task, self._decide_by_name(task, video))

    def _decide_by_name(self, task: Task, video: SharedSource) -> dict[str, Action]:
        source = task.source_metadata(self.context.run.source_fps)
        actions = {}
        for extractor in self.context.extractors:
            probe = self.defects.create_probe(task, extractor, video)
            actions[extractor.name] = WantedOutput(
                self.context.sink,
                task.name,
                self.context.provenance[extractor.name],
                source,
                extractor.extras,
                overwrite=self.context.run.overwrite,
                settings=self.settings_checks[extractor.name],
                open_video=video.open,
                probe=probe,
                find_defect=partial(self.defects.find, probe),
                content=task.fingerprint,
                fingerprints=self.fingerprints,
                cells=add_file_cells(task.video.columns, task.fingerprint.identity),
                has_id=task.video.id is not None and not task.video.is_in_memory,
            ).decide()
            if (extractor.name, task.name) in self.returning:
                actions[extractor.name] = Action(Verb.SKIP, "its old output would be taken back")
            old = self.set_aside.get((extractor.name, task.name))
            if old is not None and actions[extractor.name].reason == NO_OUTPUTS:
                actions[extractor.name] = self._continue_set_aside(actions[extractor.name], old, task, source)
        return actions

    def _continue_set_aside(self, action: Action, old: CatalogEntry, task: Task, source: SourceMetadata) -> Action:
        """Give an EXTRACT the history of the video's output that was set aside."""
        saved = self.fingerprints.complete(old.to_metadata().source)
        match = compare_sources(saved, source, task.fingerprint)
        if isinstance(match, NameClash):
            return action
        action = replace(action, reason="overwriting: its output has other values", match=match)
        return _with_known_paths(action, saved, source.path, task.name)

    def _get_requested(self, extractor: ExtractorCore) -> RequestedExtractor:
        prefix = f"{extractor.name}." if len(self.context.extractors) > 1 else ""
        settings = extractor.requested_settings or extractor.settings
        return RequestedExtractor(extractor.name, settings, prefix, self.context.origins)

    def avoid_taken_name(self, decision: Decision) -> Decision:
        """The second step of `decide`: use the name that a video already has, and none that is another video's."""
        task = decision.task
        is_taken = decision.has_match(NameClash.OTHER_VIDEO)
        if is_taken and task.spare_names:
            renamed = replace(task, name=task.spare_names[0], spare_names=task.spare_names[1:])
            return self.avoid_taken_name(self.look_up(renamed))
        # `v/2024/a.mp4`, given by itself, is named `a`. A run on all of `v` may have named it `2024/a`.
        may_replace = self.context.run.overwrite and decision.has(Verb.EXTRACT)
        gets_new_output = decision.has(Verb.EXTRACT) or decision.has_match(Relation.COPY)
        # The users of the reference tool's syntax open their outputs by the video's file name.
        may_save_twice = gets_new_output and not self.context.origins.is_reference_syntax
        if self.context.known is not None and (is_taken or may_replace or may_save_twice):
            name = self.context.known.find_qualified_name(task, only_if_changed=not is_taken and not may_save_twice)
            if name is not None:
                return self.look_up(replace(task, name=name))
        return decision

    def _reuse_other_outputs(self, decision: Decision) -> Decision:
        """The third step of `decide`: replace EXTRACT with COPY if the same content has outputs under another name."""
        if self.context.known is None or not decision.has(Verb.EXTRACT) or not decision.task.is_local:
            return decision
        # `known` indexes the videos of the output folder. `origin` is this video's old file, if it was moved.
        origin = self.context.known.find_origin(decision.task)
        former_paths = () if origin is None else tuple(origin.metadata.known_paths)
        task = replace(decision.task, former_paths=former_paths)
        actions = dict(decision.actions)
        for extractor in self.context.extractors:
            action = actions[extractor.name]
            # With a segment table, identical files may have different segments, so their outputs are not reused.
            if action.verb is Verb.EXTRACT and extractor.table is None:
                model_label = self.context.provenance[extractor.name].model_label
                if extractor.is_deterministic:
                    names = self.context.known.list_names(task, model_label)
                else:  # results may differ between calls: a renamed video keeps its outputs, but a copy is computed
                    names = self.context.known.list_former_names(task, origin, model_label)
                actions[extractor.name] = self._choose_original(task, extractor, names, action)
        return Decision(task, actions, origin)

    def _choose_original(self, task: Task, extractor: ExtractorCore, names: Iterable[str], extract: Action) -> Action:
        """Return a COPY of the first output among `names` that matches the video and the run, or else `extract`."""
        provenance = self.context.provenance[extractor.name]
        current = task.source_metadata(self.context.run.source_fps)
        probe = self.defects.create_probe(task, extractor)
        open_video = partial(task.open_file, self.context.run.source_fps)
        # Returned if nothing can be copied. A settings conflict may replace this action below.
        fallback = extract
        for name in names:
            try:
                stored = self.verifying_sink.find(name, provenance, extractor.extras)
                if stored is None or not self._is_same_input(stored.metadata.source, task):
                    continue
                settings = self.settings_checks[extractor.name]
                conflict = settings.find_conflict(stored.metadata, current, open_video)
                if conflict:
                    # Renaming a video must not hide a settings conflict that it would have had under its old name.
                    if task.former_paths and not self.context.run.overwrite:
                        fallback = Action.conflict(
                            OutputError(settings.explain_with_options(conflict, stored.metadata))
                        )
                    continue
                original = stored.open()
            except OutputError as error:
                log.debug("%s: not copying the outputs named %s: %s", task.location, name, error)
                continue
            if original is not None and not self.defects.find(probe, original.features):
                if task.former_paths:
                    reason = f"moved from {task.former_paths[-1]}"
                else:
                    reason = f"same as {stored.metadata.source.path}"
                return replace(extract, verb=Verb.COPY, reason=reason, output=original, original_name=name)
        return fallback

    def _is_same_input(self, source: SourceMetadata, task: Task) -> bool:
        if list_changed_columns(source.columns, add_file_cells(task.video.columns, task.fingerprint.identity)):
            return False
        sha256 = self.fingerprints.complete(source).sha256
        return sha256 is not None and sha256 == task.fingerprint.sha256 and source.has_segment(task.video.segment)

    @cached_property
    def verifying_sink(self) -> Sink:
        """A sink without cached listings, so it finds what workers have just written.

        It verifies checksums, so that a damaged output is never copied and given a new, valid checksum.
        """
        return create_sink(replace(self.context.run, verify=True))

    def to_outcomes(self, decision: Decision) -> dict[str, Outcome]:
        """Return the outcomes of the SKIP, UPDATE and CONFLICT actions, by extractor name."""
        task, outcomes = decision.task, {}
        for name, action in decision.actions.items():
            feature = self.context.provenance[name].feature
            # A CONFLICT has an error. SKIP and UPDATE have an existing output, and are both reported as skipped.
            if action.error is not None:
                outcome = task.failed_outcome(feature, action.error, name)
            elif action.output is not None and action.verb is not Verb.COPY:
                features, files = action.output.features, action.output.files
                reason = escape_unprintable(action.reason)
                outcome = Outcome(task.location, feature, "skipped", reason, features, files, extractor_name=name)
            else:
                continue
            change = decision.get_change(name)
            outcomes[name] = replace(outcome, change=change) if change else outcome
        return outcomes


def _with_known_paths(action: Action, saved: SourceMetadata, path: str, name: str) -> Action:
    """Add the recorded paths to an action that recomputes the output `name` from the same content.

    In a copy of a project, the video is at another `path`, and its content may only be probably the same.
    """
    if action.verb is not Verb.EXTRACT or not isinstance(action.match, Relation):
        return action
    is_in_copy = action.match is Relation.UNVERIFIED and saved.path != path
    if not action.match.has_same_content and not is_in_copy:
        return action
    # A repaired output starts without a history, unless the video may have outputs under another name.
    if action.damage is not None and all(PurePath(path).stem == name for path in saved.known_paths):
        return action
    return replace(action, known_paths=tuple(saved.known_paths))


def _keep_former_paths(decision: Decision, known: KnownVideos | None) -> Decision:
    """Pass a video's former paths on to the outputs that replace its stored ones.

    Without them, the outputs under a former name would look like those of another video.
    """
    task = decision.task
    recorded = [path for action in decision.actions.values() for path in action.known_paths]
    if not recorded:
        return decision
    # A video that was renamed and then got its old name back has recorded the other name only in another output.
    elsewhere = [] if known is None or not task.is_local else known.list_former_paths(task)
    paths = dict.fromkeys([*recorded, *elsewhere, *task.former_paths])
    paths.pop(task.fingerprint.identity.address, None)
    return replace(decision, task=replace(task, former_paths=tuple(paths)))


def _update_if_unlinked(action: Action, provenance: Provenance) -> Action:
    """Turn a SKIP into an UPDATE if the output's metadata does not yet name the equivalent code version."""
    if not provenance.counts_as or action.verb is not Verb.SKIP or action.output is None or action.lacks_metadata:
        return action
    stored = Provenance.from_json(action.output.features.record)
    return replace(action, verb=Verb.UPDATE) if lacks_link(stored, provenance) else action


@dataclass
class WantedOutput:
    """The output that a run would write under `name`. The table in this module's docstring lists the rules.

    Attributes:
        provenance: The run's settings and weights.
        source: The video as it is now.
        extras: Files that must exist in addition to the features.
        settings: The run's comparison of settings, which remembers its results.
        open_video: Shows whether other decoding settings change the video. Without it, they are assumed to.
        probe: Compares another tool's arrays with the video. Without it, they always conflict.
        find_defect: Describes what an older release got wrong in an output.
        content: Provides the video's digests, which are needed only if its path or modification time has changed. By
            default, the digests in `source` are used.
        fingerprints: The digests of videos whose outputs an older release saved without digests.
        cells: The values in the video's table row, from `add_file_cells`. By default, `source.columns` is compared, if
            it is set.
        has_id: Whether `name` is the video's ID, which changes the hints of a conflict.
    """

    sink: Sink
    name: str
    provenance: Provenance
    source: SourceMetadata
    extras: ExtraFiles = NO_EXTRAS
    _: KW_ONLY
    overwrite: bool = False
    settings: SettingsCheck | None = None
    open_video: OpenVideo | None = None
    probe: VideoProbe | None = None
    find_defect: Callable[[Features], str | None] | None = None
    content: Content | None = None
    fingerprints: LegacyFingerprints | None = None
    cells: Mapping[str, Any] | None = None
    has_id: bool = False

    def decide(self) -> Action:
        """Choose an action by comparing the wanted output with the one that is saved under its name."""
        try:
            return _update_if_unlinked(self._look_up(), self.provenance)
        except OutputError as error:
            return Action.conflict(error)

    @cached_property
    def _settings(self) -> SettingsCheck:
        return self.settings or SettingsCheck(self.provenance, VerdictLog(None))

    def _look_up(self) -> Action:
        """Raises OutputError if the sink cannot be read."""
        try:
            stored = self.sink.find(self.name, self.provenance, self.extras)
            if stored is not None:
                action = self._decide_on_stored(stored)
                return _with_known_paths(action, stored.metadata.source, self.source.path, self.name)
            if not self.overwrite:
                arrays = self.sink.find_bare_arrays(self.name, self.provenance)
                if arrays:
                    return _decide_on_bare_arrays(arrays, self.probe, self._settings)
        except DamagedError as error:
            return self._extract_if_name_is_valid(error.problem, damage=error.problem)
        return self._extract_if_name_is_valid(NO_OUTPUTS)

    def _decide_on_stored(self, stored: ExistingOutput) -> Action:
        """Compare a stored output's video, settings and table cells with the run, and then check its files."""
        saved = stored.metadata.source
        # Legacy metadata lacks the video's digests, which are stored separately.
        if self.fingerprints is not None:
            saved = self.fingerprints.complete(saved)
        match = compare_sources(saved, self.source, self.content or self.source, stored.local_folder)
        # The comparison may have tried to hash the video, and failed to read it.
        if isinstance(self.content, Fingerprint) and self.content.error is not None:
            return Action.conflict(_explain_unreadable(self.content))

        displaced_path = find_displaced_video(match, saved, self.source, stored.local_folder)
        conflict = describe_source_conflict(
            match, saved, self.source, has_id=self.has_id, displaced_path=displaced_path
        )
        if conflict is None:
            other_settings = self._settings.find_conflict(stored.metadata, self.source, self.open_video)
            if other_settings is not None:
                conflict = self._settings.explain_with_options(other_settings, stored.metadata)
        if conflict is None:
            conflict = _describe_column_conflict(saved, self.source, self.cells)
        if conflict is not None:
            return self._resolve_conflict(conflict, stored, match, displaced_path)

        assert isinstance(match, Relation)
        try:
            finished = stored.open()
            if finished:
                return self._decide_on_finished(finished, match, saved)
        except DamagedError as error:
            return self._extract_if_name_is_valid(error.problem, match, damage=error.problem)
        return self._extract_if_name_is_valid("saved in another format, or without predictions or preview", match)

    def _resolve_conflict(
        self, conflict: str, stored: ExistingOutput, match: Relation | NameClash, displaced_path: str | None
    ) -> Action:
        """Choose the action for an output of another video, or with other content, settings or cells."""
        if stored.is_deleted is not None and stored.is_deleted():
            return replace(self._extract_if_name_is_valid("its main file was deleted", match), is_deleted=True)
        if not self.overwrite:
            return Action.conflict(OutputError(conflict), match=match)
        action = self._extract_if_name_is_valid(Message("overwriting: {}", to_message(conflict).cause), match)
        return replace(action, displaced_path=displaced_path)

    def _decide_on_finished(self, finished: SinkResult, match: Relation, saved: SourceMetadata) -> Action:
        """Choose the action for a complete output that matches the video and the run's settings.

        Even with `overwrite`, the output is kept unless an older release computed it incorrectly. An interrupted
        `overwrite` run can therefore resume.
        """
        defect = None if self.find_defect is None else self.find_defect(finished.features)
        if defect and self.overwrite:
            return Action(Verb.EXTRACT, Message("overwriting: {}", defect), match=match)
        if defect:
            return Action.conflict(OutputError(defect, hints=[CONFLICT_HINTS]), match=match)
        if match.is_at_new_path:
            return Action(Verb.UPDATE, f"moved from {saved.path}", finished, match=match)
        if match is Relation.TOUCHED:
            return Action(Verb.UPDATE, "same content, new modification time", finished, match=match)
        return Action(Verb.SKIP, ALREADY_EXTRACTED, finished, match=match)

    def _extract_if_name_is_valid(
        self, reason: str, match: Relation | NameClash | None = None, *, damage: str | None = None
    ) -> Action:
        try:
            self.sink.check_name(self.name, self.provenance, self.extras)
        except OutputError as error:
            return Action.conflict(error, damage=damage)
        return Action(Verb.EXTRACT, reason, match=match, damage=damage)


def _describe_column_conflict(
    saved: SourceMetadata, source: SourceMetadata, cells: Mapping[str, Any] | None
) -> str | None:
    """Return an error message if the table cells that the model has read from the video's row have changed.

    `saved.columns` has hashes of the cells that a user's model read during extraction. `cells` is the current row.
    """
    changed = []
    if cells is not None:
        changed = list_changed_columns(saved.columns, cells)
    # `convert` has no input table, and compares the columns recorded in the original and in the copy.
    elif source.columns not in (None, saved.columns):
        changed = list(source.columns or ())
    if not changed:
        return None
    if FILE_CELLS.intersection(changed):
        return Message("was extracted as {}, and the model reads its path or name", saved.path, hints=[CONFLICT_HINTS])
    return Message("was extracted with other cells in its row ({})", ", ".join(changed), hints=[CONFLICT_HINTS])


def _explain_unreadable(video: Fingerprint) -> Exception:
    assert video.error is not None
    if not isinstance(video.error, OSError):
        return video.error
    cause = describe_os_error(video.error)
    error = MediaError(f"{video.identity.location}: cannot be compared with its outputs ({cause})")
    error.__cause__ = video.error
    return error


def _decide_on_bare_arrays(arrays: BareArrays, probe: VideoProbe | None, settings: SettingsCheck) -> Action:
    """Decide on arrays without metadata, which an interrupted run or the reference tool has written.

    An interrupted run's arrays (`is_native`) are replaced, unless they contradict this run. The reference tool's arrays
    count as finished if they match this run. Anything else is a conflict.

    The reference tool is v-iashin/video_features. `probe` opens the video to compare it with the arrays. Without a
    probe, nothing is compared.
    """
    files = tuple(arrays.output.files)
    cause = f"arrays without metadata have the names of its outputs, such as {display_location(files[0])}"
    hints: list[AnyHint] = ["they are kept", CONFLICT_HINTS, "to extract only this video again, delete its files"]
    if settings.uses_clone:
        hints.append(IGNORE_CLONE_HINT)
    error: VideoFeaturesError = OutputError(cause, hints=hints)
    mismatch = None
    if probe is not None:
        try:
            if not arrays.is_native and find_foreign_setting(probe.extractor) is None:
                other_inputs = describe_other_inputs(settings, probe.extractor, probe.task, probe.source_fps)
                if other_inputs is not None:
                    return Action.conflict(OutputError(other_inputs), lacks_metadata=True)
            features = arrays.output.load()
            mismatch = find_mismatch(features, probe, is_native=arrays.is_native)
        except VideoFeaturesError as read_error:  # the arrays or the video cannot be read
            if is_access_error(read_error):
                return Action.conflict(read_error, lacks_metadata=True)
            error = OutputError(read_error, hints=hints) if isinstance(read_error, OutputError) else read_error
        else:
            if not arrays.is_native:  # the reference tool wrote the arrays
                mismatch = mismatch or find_foreign_setting(probe.extractor)
                if not mismatch:
                    return Action(Verb.SKIP, SKIPPED_WITHOUT_METADATA, SinkResult(features, files), lacks_metadata=True)
            error = OutputError(Message("{} ({})", cause, mismatch), hints=hints)
    if arrays.is_native and mismatch is None:
        return Action(Verb.EXTRACT, "its outputs were not finished")
    return Action.conflict(error, lacks_metadata=True)
