"""The update decision: what a run does about one feature of one video, and why.

`WantedOutput.inspect` reads what is saved under the video's output name, and `decide` has the rules as one table.

Settings are compared by their effect on the video (`SettingsCheck`). Before any of this, `FolderGuard` stops a run
whose values would differ in kind from the saved ones or, with `overwrite`, sets those outputs aside.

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
from collections.abc import Callable, Iterable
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
from ...media.identification.fingerprint import Fingerprint
from ...messages import AnyHint, Hint, Message, to_message
from ...outputs.base import BareArrays, ExistingOutput, Sink, SinkResult
from ...outputs.comparison.decoding import OpenVideo
from ...outputs.comparison.differences import lacks_link
from ...outputs.comparison.explain import CONFLICT_HINTS
from ...outputs.file_names import ExtraFiles
from ...outputs.legacy_fingerprints import LegacyFingerprints
from ...outputs.provenance import Provenance
from ...outputs.readers.caching.catalog_entry import CatalogEntry
from ...outputs.readers.videos.relation import Relation, is_identical
from ...outputs.readers.videos.saved_videos import SavedSource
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


@dataclass
class Finding:
    """What is saved under an output name, compared with a run. See `Action` for the attributes of the same name.

    Attributes:
        error: What forbids any change: a read error, a broken link, unknown arrays, or a name that cannot be written.
        difference: The other video, content, settings, weights or table cells of the output, or a bug that affects it.
        output: The output, if it is complete and has no such difference.
        absence: Why there is no `output`, if there is no error, difference or damage either.
        saved: What the output has recorded about its video.
        lacks_link: Whether the metadata lacks the run's `counts_as`, which equates two versions of a user's model.
    """

    error: Exception | None = None
    difference: str | None = None
    damage: str | None = None
    output: SinkResult | None = None
    absence: str = NO_OUTPUTS
    saved: SourceMetadata | None = None
    match: Relation | NameClash | None = None
    lacks_link: bool = False
    lacks_metadata: bool = False
    known_paths: tuple[str, ...] = ()
    displaced_path: str | None = None


def decide(found: Finding, *, overwrite: bool = False) -> Action:
    """Choose the action for one output. Even `overwrite` keeps an output that matches, so that it can resume."""
    keep = partial(Action, output=found.output, match=found.match)
    extract = partial(Action, Verb.EXTRACT, match=found.match, known_paths=found.known_paths)
    match found:
        case Finding(error=Exception() as error):
            return Action.conflict(error, damage=found.damage, lacks_metadata=found.lacks_metadata)
        case Finding(difference=str() as difference) if overwrite:
            reason = Message("overwriting: {}", to_message(difference).cause)
            return extract(reason, displaced_path=found.displaced_path)
        case Finding(difference=str() as difference):
            return Action.conflict(OutputError(difference), match=found.match)
        case Finding(damage=str() as damage):
            return extract(damage, damage=damage)
        case Finding(output=None):
            return extract(found.absence)
        case Finding(lacks_metadata=True):
            return keep(Verb.SKIP, SKIPPED_WITHOUT_METADATA, lacks_metadata=True)
        case Finding(match=Relation.MOVED | Relation.COPY, saved=SourceMetadata(path=old_path)):
            return keep(Verb.UPDATE, f"moved from {old_path}")
        case Finding(match=Relation.TOUCHED):
            return keep(Verb.UPDATE, "same content, new modification time")
        case Finding(lacks_link=True):
            return keep(Verb.UPDATE, ALREADY_EXTRACTED)
        case _:
            return keep(Verb.SKIP, ALREADY_EXTRACTED)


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
        overwrite = self.context.run.overwrite
        actions = {}
        for extractor in self.context.extractors:
            probe = self.defects.create_probe(task, extractor, video)
            found = WantedOutput(
                self.context.sink,
                task.name,
                self.context.provenance[extractor.name],
                source,
                extractor.extras,
                settings=self.settings_checks[extractor.name],
                open_video=video.open,
                probe=probe,
                find_defect=partial(self.defects.find, probe),
                content=task.fingerprint,
                fingerprints=self.fingerprints,
            ).inspect(overwrite=overwrite)
            actions[extractor.name] = decide(found, overwrite=overwrite)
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
        paths = _list_inherited_paths(match, saved, source.path)
        return replace(action, reason="overwriting: its output has other values", match=match, known_paths=paths)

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
                if stored is None:
                    continue
                saved = self.fingerprints.complete(stored.metadata.source)
                if not saved.has_segment(task.video.segment) or _describe_column_conflict(saved, current, task):
                    continue
                if not is_identical(saved, task.fingerprint):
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


def _list_inherited_paths(match: Relation, saved: SourceMetadata, path: str) -> tuple[str, ...]:
    """Return the recorded paths that a recomputed output keeps, because it comes from the same content.

    In a copy of a project, the video is at another `path`, and its content may only be probably the same.
    """
    is_in_copy = match is Relation.UNVERIFIED and saved.path != path
    return tuple(saved.known_paths) if match.has_same_content or is_in_copy else ()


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


@dataclass
class WantedOutput:
    """The output that a run would write under `name`.

    Attributes:
        provenance: The run's settings and weights.
        source: The video as it is now.
        extras: Files that must exist in addition to the features.
        settings: The run's comparison of settings, which remembers its results.
        open_video: Shows whether other decoding settings change the video. Without it, they are assumed to.
        probe: The run's task and extractor. Without it, another tool's arrays always conflict.
        find_defect: Describes what an older release got wrong in an output.
        content: Provides the video's digests, which are needed only if its path or modification time has changed. By
            default, the digests in `source` are used.
        fingerprints: The digests of videos whose outputs an older release saved without digests.
    """

    sink: Sink
    name: str
    provenance: Provenance
    source: SourceMetadata
    extras: ExtraFiles = NO_EXTRAS
    _: KW_ONLY
    settings: SettingsCheck | None = None
    open_video: OpenVideo | None = None
    probe: VideoProbe | None = None
    find_defect: Callable[[Features], str | None] | None = None
    content: Fingerprint | None = None
    fingerprints: LegacyFingerprints | None = None

    def inspect(self, *, overwrite: bool = False) -> Finding:
        """Read what `decide` needs, cheapest first. With `overwrite`, arrays without metadata count as absent."""
        found = Finding()
        settings = self.settings or SettingsCheck(self.provenance, VerdictLog(None))
        try:
            stored = self.sink.find(self.name, self.provenance, self.extras)
            if stored is not None:
                self._inspect_stored(stored, settings, found)
            elif not overwrite and (arrays := self.sink.find_bare_arrays(self.name, self.provenance)):
                found = _inspect_bare_arrays(arrays, self.probe, settings)
        except DamagedError as error:
            found.damage = error.problem
            # A repaired output starts without a history, unless the video may have outputs under another name.
            if all(PurePath(path).stem == self.name for path in found.known_paths):
                found.known_paths = ()
        except OutputError as error:
            found.error = error
        if found.error is None and found.output is None and (overwrite or found.difference is None):
            try:
                self.sink.check_name(self.name, self.provenance, self.extras)
            except OutputError as error:
                found.error = error
        return found

    def _inspect_stored(self, stored: ExistingOutput, settings: SettingsCheck, found: Finding) -> None:
        """Fill in `found`: compare the video, the settings and the table cells, and then check the output's files."""
        saved = stored.metadata.source
        if self.fingerprints is not None:
            saved = self.fingerprints.complete(saved)
        match = compare_sources(saved, self.source, self.content or self.source, stored.local_folder)
        if self.content is not None and self.content.error is not None:  # hashing the video has failed
            found.error = _explain_unreadable(self.content)
            return
        found.saved, found.match = saved, match
        if isinstance(match, Relation):
            found.known_paths = _list_inherited_paths(match, saved, self.source.path)
        found.displaced_path = find_displaced_video(match, saved, self.source, stored.local_folder)

        task = None if self.probe is None else self.probe.task
        has_id = task is not None and task.video.id is not None and not task.video.is_in_memory
        difference = describe_source_conflict(
            match, saved, self.source, has_id=has_id, displaced_path=found.displaced_path
        )
        if difference is None and (conflict := settings.find_conflict(stored.metadata, self.source, self.open_video)):
            difference = settings.explain_with_options(conflict, stored.metadata)
        difference = difference or _describe_column_conflict(saved, self.source, task)
        if difference is not None:
            if stored.is_deleted is not None and stored.is_deleted():
                found.absence = "its main file was deleted"
            else:
                found.difference = difference
            return

        output = stored.open()
        if output is None:
            found.absence = "saved in another format, or without predictions or preview"
        elif self.find_defect is not None and (defect := self.find_defect(output.features)):
            found.difference = to_message(defect, hints=[CONFLICT_HINTS])
        else:
            found.output = output
            found.lacks_link = lacks_link(stored.metadata.provenance, self.provenance)


def _describe_column_conflict(saved: SourceMetadata, source: SourceMetadata, task: Task | None) -> str | None:
    """Return an error message if the cells that a user's model has read from the video's table row have changed."""
    changed = []
    if task is not None:
        changed = list_changed_columns(saved.columns, add_file_cells(task.video.columns, task.fingerprint.identity))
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


def _inspect_bare_arrays(arrays: BareArrays, probe: VideoProbe | None, settings: SettingsCheck) -> Finding:
    """Compare arrays without metadata with the run, which needs a `probe`.

    An interrupted run's arrays (`is_native`) count as absent, unless they contradict this run. The arrays of the
    reference tool, v-iashin/video_features, count as finished if they match this run. Anything else is an error.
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
                    return Finding(error=OutputError(other_inputs), lacks_metadata=True)
            features = arrays.output.load()
            mismatch = find_mismatch(features, probe, is_native=arrays.is_native)
        except VideoFeaturesError as read_error:  # the arrays or the video cannot be read
            if is_access_error(read_error):
                return Finding(error=read_error, lacks_metadata=True)
            error = OutputError(read_error, hints=hints) if isinstance(read_error, OutputError) else read_error
        else:
            if not arrays.is_native:  # the reference tool wrote the arrays
                mismatch = mismatch or find_foreign_setting(probe.extractor)
                if not mismatch:
                    return Finding(output=SinkResult(features, files), lacks_metadata=True)
            error = OutputError(Message("{} ({})", cause, mismatch), hints=hints)
    if arrays.is_native and mismatch is None:
        return Finding(absence="its outputs were not finished")
    return Finding(error=error, lacks_metadata=True)
