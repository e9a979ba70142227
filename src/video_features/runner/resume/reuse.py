"""Brings an output folder up to date with videos that were moved, renamed, touched or copied, without a model.

    the video's output name has            what happens
    -------------------------------------  -------------------------------------------------------------------
    the same content, at another path      the metadata gets the new path; no array is computed
    nothing, but another name has it       that output is copied. It stays, and counts as a former name if its
                                           video is gone

Each step is one atomic write under the video's claim, so a kill leaves nothing to repair.
"""

from __future__ import annotations

import logging
import math
from collections.abc import Collection, Iterable
from contextlib import ExitStack, suppress
from dataclasses import replace
from functools import cached_property

import numpy as np

from ...errors import DamagedError, OutputError, WriteError, escape_unprintable
from ...extraction import Extractor
from ...inputs.videos import Task
from ...media.fingerprint import is_same_content, reads_most_of_file
from ...outputs.base import Sink, copy_features, write_copy
from ...outputs.file_names import OutputPaths
from ...outputs.provenance import OutputMetadata, SourceMetadata
from ...outputs.sink_factory import create_sink
from ...results import Change, Features, Outcome
from ...results.vectors import SEGMENTING_FEATURES
from ...settings import RunSettings
from .checker import OutputCheck, OutputState, ResumeChecker, check_output
from .conflicts import SourceMatch, describe_settings_conflict
from .known_videos import KnownVideos
from .video_probe import VideoProbe

log = logging.getLogger(__name__)

# When names are swapped or shifted, `overwrite` replaces outputs that a later video of the run can still use.
MAX_REPLACED_BYTES = 256 * 2**20
MAX_UNSAVED_FINGERPRINTS = 1000  # the most that a killed run has to recompute
FLOAT32_BYTES = 4


def _needs_sha256(metadata: OutputMetadata) -> bool:
    """Return whether an output covers so much of its video that the whole file, not a sample, should be hashed."""
    source = metadata.source
    seconds = None if source.segment is None else source.length_seconds or 0
    if source.segments and metadata.provenance.settings.get("segments") not in SEGMENTING_FEATURES:
        seconds = sum(end - start for start, end in source.segments)
    return reads_most_of_file(metadata.provenance.settings, source.size_bytes, seconds, source.duration_seconds)


class OutputReuser:
    """Settles the features of a video that the output folder already has in some form. The scheduler calls it."""

    def __init__(self, checker: ResumeChecker, known: KnownVideos, run: RunSettings) -> None:
        self._checker = checker
        self._known = known
        self._run = run
        self._replaced: dict[tuple[str, str], Features] = {}  # by output name and extractor name
        self._replaced_bytes = 0
        self.has_local_videos = False
        self._unsaved_fingerprints = 0

    @cached_property
    def _reading_sink(self) -> Sink:
        """Sees what workers have just written. It verifies, so that a copy's checksum never vouches for damage."""
        return create_sink(replace(self._run, verify=True))

    def reuse(self, task: Task, names: Collection[str]) -> tuple[Task, dict[str, Outcome]]:
        """Update or copy outputs for the extractors with these names. The caller must hold the task's claim.

        Returns:
            The task with its `change` and `former_paths`, and the outcomes of the features that need no model now.
        """
        extractors = [extractor for extractor in self._checker.extractors if extractor.name in names]
        checks = {extractor.name: self._checker.check(task, extractor) for extractor in extractors}
        matches = {check.match for check in checks.values()}
        if SourceMatch.MOVED in matches:
            self._known.note_move(task)
        if any(check.finished is None for check in checks.values()) and task.fingerprint.sample_digest is not None:
            task = replace(task, former_paths=tuple(self._known.find_origin(task)))
        task = replace(task, change=classify_change(matches, has_origin=bool(task.former_paths)))
        outcomes = {}
        for extractor in extractors:
            try:
                outcome = self._reuse_feature(task, extractor, checks[extractor.name])
            except WriteError as error:
                outcome = task.failed_outcome(extractor.feature, error, extractor.name)
            if outcome is not None:
                outcomes[extractor.name] = outcome
        return task, outcomes

    def _reuse_feature(self, task: Task, extractor: Extractor, check: OutputCheck) -> Outcome | None:
        """Update or copy one output. Returns None if the feature has to be extracted."""
        if check.state is OutputState.MOVED:
            return self._update_source(task, extractor, check)
        if check.state in (OutputState.DONE, OutputState.CONFLICTING):  # another process was faster
            return self._checker.to_outcome(task, extractor, check)
        if task.fingerprint.sample_digest is None:
            return None
        if extractor.table is not None:  # a table gives each path its own segments
            return None
        if check.match in (SourceMatch.CHANGED, SourceMatch.OTHER_VIDEO):
            self._keep_replaced(task, extractor)
        for name in self._known.list_names(task, self._checker.provenance[extractor.name].model_label):
            try:
                features = self._load_original(name, task, extractor)
                if features is not None:
                    return self._write_copy(name, features, task, extractor)
            except WriteError:
                raise
            except (OutputError, OSError):  # damaged, or just removed
                continue
        return self._refuse_other_settings(task, extractor)

    def _refuse_other_settings(self, task: Task, extractor: Extractor) -> Outcome | None:
        """Fail a renamed video whose outputs have other settings, as it would fail under its old name."""
        if self._run.overwrite or not task.former_paths:
            return None
        provenance = extractor.provenance()
        source = task.source_metadata(self._checker.source_fps)
        for name in self._known.list_names(task, provenance.model_label):
            with suppress(OutputError):
                stored = self._reading_sink.find(name, provenance, extractor.extras)
                conflict = describe_settings_conflict(stored.metadata, provenance, source) if stored else None
                if conflict:
                    check = OutputCheck(OutputState.CONFLICTING, error=OutputError(conflict))
                    return self._checker.to_outcome(task, extractor, check)
        return None

    def _update_source(self, task: Task, extractor: Extractor, check: OutputCheck) -> Outcome | None:
        """Write the video's new path and time into its output's metadata. Returns None if the output is damaged."""
        assert check.finished is not None
        metadata = OutputMetadata.from_json(check.finished.features.record)
        old = metadata.source
        source = self._describe_source(task, metadata, [*(old.former_paths or ()), old.path])
        try:
            self._checker.sink.update_source(task.name, metadata.provenance, source)
        except DamagedError as error:
            log.warning("%s", error)
            return None
        outcome = self._checker.to_outcome(task, extractor, self._checker.check(task, extractor))
        if outcome is None or outcome.status != "skipped":
            return outcome
        if check.match is SourceMatch.TOUCHED:
            return replace(outcome, reason="same content, new modification time")
        return replace(outcome, reason=f"moved from {escape_unprintable(old.path)}", change="moved")

    def _describe_source(self, task: Task, metadata: OutputMetadata, former_paths: Iterable[str]) -> SourceMetadata:
        """Return the source of an output with the same content as a task's video, as it is now."""
        assert task.identity is not None
        identity = task.identity
        sha256 = self._checker.fingerprints.complete(metadata.source).sha256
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

    def _load_original(self, name: str, task: Task, extractor: Extractor) -> Features | None:
        """Return the features under another name, if they are what the run would compute for a task."""
        features = self._replaced.get((name, extractor.name))
        if features is None or not self._has_content(features, task):
            features = self._open_features(name, task, extractor)
        return features if features is not None and self._has_content(features, task) else None

    def _has_content(self, features: Features, task: Task) -> bool:
        source = self._checker.fingerprints.complete(SourceMetadata.from_json(features.record["source"]))
        return is_same_content(source, task.fingerprint)

    def _open_features(self, name: str, task: Task, extractor: Extractor) -> Features | None:
        """Open the output under a name if it has the run's settings and no known defect, whatever its video."""
        provenance = self._checker.provenance[extractor.name]
        source_fps = self._checker.source_fps
        stored = self._reading_sink.find(name, provenance, extractor.extras)
        if stored is None:
            return None
        source = replace(stored.metadata.source, segment=task.video.segment, fps=task.source_metadata(source_fps).fps)
        probe = VideoProbe(task, extractor, source_fps)
        check = check_output(
            self._reading_sink, name, provenance, source, extractor.extras, overwrite=True, probe=probe
        )
        return None if check.finished is None else check.finished.features

    def _keep_replaced(self, task: Task, extractor: Extractor) -> None:
        """Keep the output that a task will overwrite in memory, since a later video may have its content."""
        if extractor.extras.preview or self._replaced_bytes >= MAX_REPLACED_BYTES:
            return
        with suppress(OutputError, OSError):
            features = self._open_features(task.name, task, extractor)
            if features is None:
                return
            size = FLOAT32_BYTES * sum(math.prod(shape) for shape in features.shapes.values())
            if self._replaced_bytes + size <= MAX_REPLACED_BYTES:
                values = {key: np.array(array) for key, array in features.values.items()}  # not memory-mapped
                self._replaced[task.name, extractor.name] = copy_features(features, values=values)
                self._replaced_bytes += size

    def _write_copy(self, original_name: str, features: Features, task: Task, extractor: Extractor) -> Outcome:
        """Write the features of `original_name`, and its preview, under the task's output name."""
        sink = self._checker.sink
        metadata = OutputMetadata.from_json(features.record)
        source = self._describe_source(task, metadata, task.former_paths)
        with ExitStack() as stack:
            preview = None
            if extractor.extras.preview and self._reading_sink.storage is not None:
                preview_path = OutputPaths.for_video(original_name, metadata.provenance).preview
                preview = stack.enter_context(self._reading_sink.storage.open(preview_path))
            written = write_copy(sink, task.name, features, replace(metadata, source=source), preview)
        reason = f"moved from {task.former_paths[-1]}" if task.former_paths else f"same as {metadata.source.path}"
        stored = sink.stored(task.name, written.features)
        return Outcome(
            task.location,
            extractor.feature,
            "done",
            escape_unprintable(reason),
            stored,
            written.files,
            change=task.change,
            extractor_name=extractor.name,
        )

    def remember(self, task: Task, outcomes: Iterable[Outcome]) -> None:
        """Note a video's finished outputs for its copies, and give those of older releases a fingerprint."""
        if task.identity is None or task.identity.modified_ns is None:
            return
        self.has_local_videos = True
        for outcome in outcomes:
            if outcome.status not in ("done", "skipped") or outcome.features is None:
                continue
            metadata = outcome.features.record
            if metadata["source"].get("size_bytes") is None:  # arrays without metadata
                continue
            source = self._checker.fingerprints.complete(SourceMetadata.from_json(metadata["source"]))
            if source.sample_digest is None:
                source = self._add_fingerprint(task, OutputMetadata.from_json(metadata))
            self._known.add(task.name, self._checker.provenance[outcome.extractor_name].model_label, source)

    def _add_fingerprint(self, task: Task, metadata: OutputMetadata) -> SourceMetadata:
        fingerprints = self._checker.fingerprints
        sample_digest = task.fingerprint.sample_digest
        if sample_digest is not None:
            sha256 = task.fingerprint.sha256 if _needs_sha256(metadata) else None
            fingerprints.add(metadata.source, sample_digest, sha256)
            self._unsaved_fingerprints += 1
            if self._unsaved_fingerprints % MAX_UNSAVED_FINGERPRINTS == 0:
                self.close()
        return fingerprints.complete(metadata.source)

    def close(self) -> None:
        """Save the fingerprints that legacy outputs have been given so far."""
        with suppress(WriteError):  # the next run computes them again
            self._checker.fingerprints.save()


def classify_change(matches: Collection[SourceMatch | None], *, has_origin: bool) -> Change:
    """Return what happened to a video that needs work, given how it compares with the outputs under its name."""
    if has_origin or SourceMatch.MOVED in matches:
        return "moved"
    return "changed" if SourceMatch.CHANGED in matches else "new"
