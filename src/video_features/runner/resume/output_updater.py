"""Carries out the actions that need no model: it writes a moved video's new path, or copies an output.

Each action is one atomic write, made while the video is claimed, so a killed process leaves nothing to repair.
"""

import logging
from collections.abc import Iterable
from contextlib import ExitStack
from dataclasses import replace
from functools import partial

from ...errors import OutputError, WriteError, escape_unprintable
from ...inputs.tasks import Task
from ...media.identification.fingerprint import reads_most_of_file
from ...outputs.base import write_copy
from ...outputs.file_names import OutputPaths
from ...outputs.kind_marker import FolderTakenError
from ...outputs.provenance import OutputMetadata
from ...outputs.readers.videos.relation import Relation
from ...outputs.source_metadata import SourceMetadata
from ...results import Outcome
from ...results.vectors import SEGMENTING_FEATURES
from ..run_context import RunContext
from .update_decision import Action, Decision, UpdateDecider, Verb

log = logging.getLogger(__name__)

# New fingerprints are saved in batches of this size, which limits the work that a killed run loses.
MAX_UNSAVED_FINGERPRINTS = 1000


def _needs_sha256(metadata: OutputMetadata) -> bool:
    """Return whether an output covers so much of its video that the whole file, not a sample, should be hashed."""
    source = metadata.source
    seconds = None if source.segment is None else source.length_seconds or 0
    if source.segments and metadata.provenance.settings.get("segments") not in SEGMENTING_FEATURES:
        seconds = sum(end - start for start, end in source.segments)
    return reads_most_of_file(metadata.provenance.settings, source.size_bytes, seconds, source.duration_seconds)


class OutputUpdater:
    """Carries out the UPDATE and COPY actions for the scheduler, which reuse outputs that are already saved."""

    def __init__(self, context: RunContext, decider: UpdateDecider) -> None:
        self._context = context
        self._decider = decider
        self._sink = context.sink
        self._unsaved_fingerprints = 0

    def carry_out(self, decision: Decision) -> dict[str, Outcome]:
        """Carry out the UPDATE and COPY actions, and return the outcomes of all features that need no extraction.

        UPDATE saves the video's current path and fingerprint in an existing output. COPY reuses the output of an
        identical video. The caller must have claimed the task.
        """
        task = decision.task
        outcomes = {}
        for extractor in self._context.extractors:
            name, action = extractor.name, decision.actions[extractor.name]
            try:
                if action.verb is Verb.UPDATE:
                    action = self._update_source(task, name, action)
                if action.verb is Verb.COPY:
                    outcome = self._copy(task, name, action, with_preview=extractor.extras.preview)
                    outcomes[name] = replace(outcome, change=decision.get_change(name))
                else:
                    outcomes |= self._decider.to_outcomes(Decision(task, {name: action}))
            except (OutputError, OSError) as error:
                if isinstance(error, WriteError | FolderTakenError):
                    outcomes[name] = task.failed_outcome(extractor.feature, error, name)
                else:
                    log.warning("%s; extracting %s instead", error, escape_unprintable(task.location))
        if self._context.known is not None:
            # If the video has moved, keep other videos from being matched to its old file.
            self._context.known.note_move(decision.updated_name, decision.origin)
        return outcomes

    def _update_source(self, task: Task, name: str, action: Action) -> Action:
        """Save the video's current path and modification time, and any link between code versions, in the metadata.

        Returns the action with the updated output.
        """
        assert action.output is not None
        metadata = OutputMetadata.from_json(action.output.features.record)
        source = metadata.source
        if action.match is not Relation.SAME:
            source = self._describe_source(task, metadata, source.known_paths)
        self._sink.update_source(task.name, self._context.provenance[name], source)
        updated = self._decider.look_up(task).actions[name]
        return replace(action, output=updated.output) if updated.output is not None else updated

    def _copy(self, task: Task, name: str, action: Action, *, with_preview: bool) -> Outcome:
        """Save a copy of an identical video's output as the output of the task's video, for the extractor `name`."""
        assert action.output is not None
        features = action.output.features
        metadata = OutputMetadata.from_json(features.record)
        source = replace(self._describe_source(task, metadata, task.former_paths), default_name=task.default_name)
        storage = self._decider.verifying_sink.storage
        with ExitStack() as stack:
            preview = None
            if with_preview and storage is not None:
                preview_path = OutputPaths.for_video(action.original_name, metadata.provenance).preview
                preview = stack.enter_context(storage.open(preview_path))
            metadata = metadata.updated(source, self._context.provenance[name])
            write = partial(write_copy, self._sink, task.name, features, metadata, preview)
            written = self._context.write_unless_taken(name, task, write)
        stored = self._sink.to_lazy_features(task.name, written.features)
        feature, reason = metadata.provenance.feature, escape_unprintable(action.reason)
        return Outcome(task.location, feature, "done", reason, stored, written.files, extractor_name=name)

    def _describe_source(self, task: Task, metadata: OutputMetadata, former_paths: Iterable[str]) -> SourceMetadata:
        """Return an output's source metadata, updated with the current path and fingerprint of the task's video."""
        assert task.identity is not None
        identity = task.identity
        sha256 = self._decider.fingerprints.complete(metadata.source).sha256
        if not sha256 and _needs_sha256(metadata):
            sha256 = task.fingerprint.sha256
        return replace(
            metadata.source,
            path=identity.address,
            modified_ns=identity.modified_ns,
            sample_digest=task.fingerprint.sample_digest,
            sha256=sha256,
            former_paths=[path for path in dict.fromkeys(former_paths) if path != identity.address] or None,
        )

    def remember(self, task: Task, outcomes: Iterable[Outcome]) -> None:
        """Record a video's finished outputs so that its copies can reuse them, and fingerprint legacy outputs.

        `_context.known` finds saved outputs by their video's content. A fingerprint is a hash of that content.
        """
        if self._context.known is None or not task.is_local:
            return
        for outcome in outcomes:
            if outcome.status not in ("done", "skipped") or outcome.features is None:
                continue
            metadata = outcome.features.record
            if metadata["source"].get("size_bytes") is None:  # arrays without metadata
                continue
            source = self._decider.fingerprints.complete(SourceMetadata.from_json(metadata["source"]))
            if source.sample_digest is None and outcome.status == "skipped":  # a legacy output without a fingerprint
                source = self._add_fingerprint(task, OutputMetadata.from_json(metadata))
            model_label = self._context.provenance[outcome.extractor_name].model_label
            self._context.known.add(task.name, model_label, source)

    def _add_fingerprint(self, task: Task, metadata: OutputMetadata) -> SourceMetadata:
        fingerprints = self._decider.fingerprints
        sample_digest = task.fingerprint.sample_digest
        sha256 = task.fingerprint.sha256 if _needs_sha256(metadata) else None
        if sample_digest is not None and task.fingerprint.error is None:
            fingerprints.add(metadata.source, sample_digest, sha256)
            self._unsaved_fingerprints += 1
            if self._unsaved_fingerprints % MAX_UNSAVED_FINGERPRINTS == 0:
                self.close()  # only saves the fingerprints; the updater remains usable
        return fingerprints.complete(metadata.source)

    def close(self) -> None:
        """Save the fingerprints that legacy outputs have been given so far."""
        try:
            self._decider.fingerprints.save()
        except WriteError as error:
            log.debug("The next run computes the fingerprints of legacy outputs again: %s", error)
