"""Decides whether a video is skipped: whether each of its outputs is done, missing, damaged or conflicting.

    stored under the output's name                        state          with `overwrite`
    ----------------------------------------------------  -------------  --------------------------------
    nothing, or only another format                       MISSING        MISSING
    same video and settings, files intact                 DONE           MISSING if it has a legacy defect
    the same, but the video was moved or touched          MOVED          MISSING if it has a legacy defect
    same video and settings, files truncated or corrupt   DAMAGED        DAMAGED
    another video, other settings or other weights        CONFLICTING    MISSING
    arrays without metadata, from an interrupted run      MISSING        MISSING
    arrays without metadata that match the run            DONE           MISSING
    any other arrays without metadata                     CONFLICTING    MISSING

Sinks only report what is stored. Arrays without metadata, as the reference tool writes them, match a run if their
keys, shapes and frame rate do.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, fields, replace
from enum import Enum, auto
from pathlib import Path
from typing import Any, cast

from ...errors import DamagedError, OutputError, VideoFeaturesError
from ...extraction import Extractor
from ...extraction.stream import count_embeddings
from ...inputs.videos import Task
from ...media.fingerprint import Content
from ...outputs.base import BareArrays, Sink, SinkResult
from ...outputs.file_names import ExtraFiles
from ...outputs.legacy_fingerprints import LegacyFingerprints
from ...outputs.provenance import Provenance, SourceMetadata
from ...results import Features, Outcome
from ...storage.atomic_write import remove_stale_temporaries
from ...storage.locations import display_location
from .conflicts import SourceMatch, compare_sources, describe_settings_conflict, describe_source_conflict
from .legacy_defects import find_legacy_defect
from .video_probe import VideoProbe

SKIPPED_WITHOUT_METADATA = "outputs exist, without metadata; overwrite (--overwrite) extracts them again"

NO_EXTRAS = ExtraFiles()
KEPT_HINT = "they are kept: choose another output_path (-o), or set overwrite (--overwrite) to replace them"

HEADER_TOLERANCE = 0.05  # headers and re-encoded videos may be off by a few frames
REQUESTED_FPS_TOLERANCE = 1e-3
# Settings that show in the file and folder names, the frame rate or the number of embeddings.
VERIFIABLE_SETTINGS = {"model_name", "streams", "extraction_fps", "extraction_total", "stack_size", "step_size"}


class ResumeChecker:
    """Finds the features of a video that need no extraction. No model has to be loaded for this.

    Args:
        source_fps: The frame rate given for image folders and arrays.
        on_damage: Called with the location and cause of each damaged output.
    """

    def __init__(
        self,
        extractors: Sequence[Extractor],
        sink: Sink,
        source_fps: float | None,
        *,
        overwrite: bool = False,
        on_damage: Callable[[str], object] = lambda damage: None,
    ) -> None:
        self.extractors = extractors
        self.sink = sink
        self.source_fps = source_fps
        self.provenance = {extractor.name: extractor.provenance() for extractor in extractors}
        self.fingerprints = LegacyFingerprints(sink.storage)
        self._overwrite = overwrite
        self._on_damage = on_damage

    def known_outcomes(self, task: Task, *, with_moved: bool = True) -> dict[str, Outcome]:
        """Return the outcomes, by extractor name, that are settled without extraction: `skipped` and `failed` ones.

        Args:
            with_moved: Include the outputs whose metadata still has the video's old path or modification time.
        """
        if task.error is not None:
            return {
                extractor.name: task.failed_outcome(extractor.feature, task.error, extractor.name)
                for extractor in self.extractors
            }
        outcomes = {}
        for extractor in self.extractors:
            check = self.check(task, extractor)
            outcome = self.to_outcome(task, extractor, check)
            if outcome is not None and (with_moved or check.state is not OutputState.MOVED):
                outcomes[extractor.name] = outcome
        return outcomes

    def is_finished(self, task: Task) -> bool:
        return len(self.known_outcomes(task)) == len(self.extractors)

    def sidecar_paths(self, task: Task) -> list[Path]:
        """Return the local files, one per feature, that mark a video's outputs as complete."""
        storage = self.sink.storage
        if storage is None:
            return []
        names = (self.sink.record(task.name, provenance) for provenance in self.provenance.values())
        paths = (storage.local_path(name) for name in names)
        return [path for path in paths if path is not None]

    def remove_temporary_files(self, tasks: Iterable[Task]) -> None:
        """Clean up after a process that died while it worked on these tasks."""
        remove_stale_temporaries(*(path for task in tasks for path in self.sidecar_paths(task)))

    def check(self, task: Task, extractor: Extractor) -> OutputCheck:
        check = check_output(
            self.sink,
            task.name,
            self.provenance[extractor.name],
            task.source_metadata(self.source_fps),
            extractor.extras,
            overwrite=self._overwrite,
            probe=VideoProbe(task, extractor, self.source_fps),
            content=task.fingerprint,
            fingerprints=self.fingerprints,
        )
        if check.damage is not None:
            self._on_damage(check.damage)
        return check

    def to_outcome(self, task: Task, extractor: Extractor, check: OutputCheck) -> Outcome | None:
        """Return None if the feature has to be extracted."""
        if check.error is not None:
            outcome = task.failed_outcome(extractor.feature, check.error, extractor.name)
            return replace(outcome, change="changed") if check.match is SourceMatch.CHANGED else outcome
        if check.finished is None:
            return None
        reason = SKIPPED_WITHOUT_METADATA if check.lacks_metadata else "already extracted"
        features, files = check.finished.features, check.finished.files
        return Outcome(
            task.location, extractor.feature, "skipped", reason, features, files, extractor_name=extractor.name
        )


class OutputState(Enum):
    DONE = auto()  # skip the video
    MOVED = auto()  # update the metadata, and skip the video
    MISSING = auto()  # extract it
    DAMAGED = auto()  # report the damage, and extract it again
    CONFLICTING = auto()  # fail it: the name is taken or unusable, or the storage cannot be checked


@dataclass(frozen=True)
class OutputCheck:
    """The result of `check_output`.

    Attributes:
        finished: The finished output. Set only for DONE and MOVED.
        error: Why the output must not be written. Set only for CONFLICTING.
        damage: The location and cause of the damage, if any was found.
        lacks_metadata: Whether the state refers to arrays without metadata.
        match: How the video compares with that of the stored output, if there is one.
    """

    state: OutputState
    finished: SinkResult | None = None
    error: VideoFeaturesError | None = None
    damage: str | None = None
    lacks_metadata: bool = False
    match: SourceMatch | None = None


def check_output(
    sink: Sink,
    name: str,
    provenance: Provenance,
    source: SourceMetadata,
    extras: ExtraFiles = NO_EXTRAS,
    *,
    overwrite: bool = False,
    probe: VideoProbe | None = None,
    content: Content | None = None,
    fingerprints: LegacyFingerprints | None = None,
) -> OutputCheck:
    """Compare what a sink holds under `name` with what a run would write there.

    Args:
        provenance: The run's settings and weights.
        source: The video as it is now.
        extras: Files that must exist in addition to the features.
        probe: Opens the video when the stored files alone cannot settle the question. Without it, another tool's
            arrays always conflict, and legacy outputs are not checked for defects.
        content: Reads the video if its path or time differs from the stored one. By default, `source` has the digests.
        fingerprints: Has the digests that legacy outputs lack.
    """
    damage, match = None, None
    try:
        if getattr(type(sink), "find", Sink.find) is Sink.find:  # the legacy interface, in which the sink decides
            finished = cast(Any, sink).existing(name, provenance, source, extras)
            return _check_finished(finished, probe, overwrite) if finished else OutputCheck(OutputState.MISSING)
        try:
            stored = sink.find(name, provenance, extras)
            if stored is None:
                arrays = None if overwrite else sink.find_bare_arrays(name, provenance)
                if arrays:
                    return _check_bare_arrays(arrays, probe)
            else:
                known = fingerprints.complete(stored.metadata.source) if fingerprints else stored.metadata.source
                match = compare_sources(known, source, content or source)
                conflict = describe_source_conflict(match, known, source, content or source)
                conflict = conflict or describe_settings_conflict(stored.metadata, provenance, source)
                if conflict and not overwrite:
                    return OutputCheck(OutputState.CONFLICTING, error=OutputError(conflict), match=match)
                finished = None if conflict else stored.open()
                if finished:
                    return _check_finished(finished, probe, overwrite, match)
        except DamagedError as error:
            damage = error.problem
        sink.check_name(name, provenance, extras)
    except OutputError as error:
        return OutputCheck(OutputState.CONFLICTING, error=error, damage=damage)
    state = OutputState.MISSING if damage is None else OutputState.DAMAGED
    return OutputCheck(state, damage=damage, match=match)


def _check_finished(
    finished: SinkResult, probe: VideoProbe | None, overwrite: bool, match: SourceMatch = SourceMatch.SAME
) -> OutputCheck:
    """Keep a matching output even with `overwrite`, so that such a run can resume, unless it has a legacy defect."""
    if overwrite and probe and find_legacy_defect(probe, finished.features):
        return OutputCheck(OutputState.MISSING, match=match)
    state = OutputState.DONE if match is SourceMatch.SAME else OutputState.MOVED
    return OutputCheck(state, finished, match=match)


def _check_bare_arrays(arrays: BareArrays, probe: VideoProbe | None) -> OutputCheck:
    """Decide on arrays without metadata, which an interrupted run or the reference tool has written."""
    files = tuple(arrays.output.files)
    message = (
        f"arrays without metadata have the names of its outputs, such as {display_location(files[0])}; {KEPT_HINT}"
    )
    error: VideoFeaturesError = OutputError(message)
    mismatch = None
    if probe is not None:
        try:
            features = arrays.output.load()
            mismatch = _find_array_mismatch(features, probe)
        except VideoFeaturesError as read_error:  # of the arrays or of the video
            error = OutputError(f"{read_error}; {KEPT_HINT}") if isinstance(read_error, OutputError) else read_error
        else:
            if not arrays.is_native:  # the reference tool's
                mismatch = mismatch or _find_unverifiable_setting(probe.extractor)
                if not mismatch:
                    return OutputCheck(OutputState.DONE, SinkResult(features, files), lacks_metadata=True)
            error = OutputError(f"{message} ({mismatch})")
    if arrays.is_native and mismatch is None:
        return OutputCheck(OutputState.MISSING)
    return OutputCheck(OutputState.CONFLICTING, error=error, lacks_metadata=True)


def _find_array_mismatch(stored: Features, probe: VideoProbe) -> str | None:
    """Return how the keys, shapes or frame rate differ, or None. Raises MediaError for an unreadable video."""
    extractor = probe.extractor
    for stream in extractor.streams:
        if stream.key not in stored.values:
            return f"there is no {stream.key}"
        shape = stored.shapes[stream.key][1:]
        if not callable(stream.output_shape) and shape != stream.output_shape:
            return f"the embeddings of {stream.key} have shape {shape}, and this run gives {stream.output_shape}"
    with probe.task.open(probe.source_fps) as source:
        sampler = extractor.sampler(source)
        fps = float(sampler.fps)
        expected = count_embeddings(extractor.streams, sampler, sampler.expected_count())
    tolerance = REQUESTED_FPS_TOLERANCE if getattr(extractor.settings, "extraction_fps", None) else HEADER_TOLERANCE
    if not math.isnan(stored.fps) and not math.isclose(stored.fps, fps, rel_tol=tolerance):
        return f"they are at {stored.fps:.4g} fps, and this run is at {fps:.4g} fps"
    if abs(len(stored) - expected) > max(1, HEADER_TOLERANCE * expected):
        return f"they have {len(stored)} embeddings, and this run gives {expected}"
    return None


def _find_unverifiable_setting(extractor: Extractor) -> str | None:
    """Describe a setting of the run that cannot be confirmed from the arrays alone, or return None."""
    if extractor.predicts:
        return "they have no predictions"
    for field in fields(extractor.settings):
        value = getattr(extractor.settings, field.name)
        if field.metadata["changes_values"] and field.name not in VERIFIABLE_SETTINGS and value != field.default:
            return f"it is unknown whether they were extracted with {field.name}={value}"
    return None
