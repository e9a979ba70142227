"""Checks a finished output for all known defects of older releases."""

import json
import logging
import os
from functools import lru_cache

from ..._utils.logs import log_and_ignore
from ...extraction import ExtractorCore
from ...inputs.tasks import Task
from ...messages import Message, to_message
from ...outputs.provenance import REVISION, OutputMetadata, Provenance, get_revision
from ...outputs.readers.caching.catalog_entry import CatalogEntry
from ...outputs.verdict_log import VerdictLog, get_video_key
from ...results import Features
from ...storage.atomic_write import short_hash
from .known_fixes import Correction, list_missing_corrections
from .video_probe import SharedSource, VideoProbe

log = logging.getLogger(__name__)

UNACCEPTED = Message("is from before 0.15.0, so its values may be wrong, and was not accepted with {assume_unchanged}")
ACCEPTS_UNCHECKABLE = "accepts outputs from before 0.15.0"  # a question in the `VerdictLog`, about a model


class DefectChecker:
    """Checks each legacy output once, and keeps the result in the output folder's `VerdictLog`.

    Args:
        assume_unchanged: Whether to accept a model's outputs from before 0.15.0, for later runs too.
    """

    def __init__(self, source_fps: float | None, verdicts: VerdictLog, *, assume_unchanged: bool = False) -> None:
        self._source_fps = source_fps
        self._verdicts = verdicts
        self._assume_unchanged = assume_unchanged
        self._may_have_defect: dict[tuple[str, str, str], bool] = {}

    def create_probe(self, task: Task, extractor: ExtractorCore, shared: SharedSource | None = None) -> VideoProbe:
        return VideoProbe(task, extractor, self._source_fps, shared)

    def is_known_correct(self, entry: CatalogEntry, extractor: ExtractorCore) -> bool:
        """Return whether no known defect concerns an output, or its verdict is that it has none. Opens no file."""
        suffix = os.path.splitext(entry.path)[1]  # noqa: PTH122  # a Path is slower
        key = extractor.name, entry.kind_text, suffix
        if key not in self._may_have_defect:
            self._may_have_defect[key] = _may_have_defect(extractor, entry.to_metadata())
        return not self._may_have_defect[key] or self.get_verdict(entry) == ""

    def get_verdict(self, entry: CatalogEntry) -> str | None:
        """Return the defect that a run has found in an output, "" if it has found none, or None if none has checked.

        An output from before 0.15.0 is never checked. Its verdict is UNACCEPTED, or "" once it has been accepted.
        """
        if entry.kind.provenance.is_uncheckable:
            return "" if self._accept_if_asked(entry.kind.provenance) else UNACCEPTED
        answers = self._verdicts.get_answers(_get_question(entry.kind_text))
        answer = answers.get(f"{get_video_key(entry)} {entry.segment_key}")
        return Message.from_json(answer) if answer else answer

    def _accept_if_asked(self, provenance: Provenance) -> bool:
        """Return whether this run or an earlier one has accepted the model's outputs from before 0.15.0."""
        if provenance.model_label in self._verdicts.get_answers(ACCEPTS_UNCHECKABLE):
            return True
        if self._assume_unchanged:
            log.info("Accepting the outputs of %s from releases before 0.15.0", provenance.model_label)
            self._verdicts.add(ACCEPTS_UNCHECKABLE, provenance.model_label, True)
        return self._assume_unchanged

    def find_without_video(self, entry: CatalogEntry, extractor: ExtractorCore) -> str | None:
        """Describe the defect of an output whose video is gone, if it is certain. Otherwise, note it as unchecked."""
        defect = self.get_verdict(entry)
        if defect is not None:
            return defect or None
        for correction in list_missing_corrections(extractor, entry.to_metadata().as_json()):
            if correction.changes is None:
                return _describe_outdated(correction)
        if not self._is_noted_as_unchecked(entry):
            self._verdicts.add(f"unchecked {_get_question(entry.kind_text)}", get_video_key(entry), True)
        return None

    def is_unchecked(self, entry: CatalogEntry) -> bool:
        """Return whether a bug may have affected an output, and no run has been able to check that. Needs no model."""
        if self.get_verdict(entry) is not None:
            return False
        return self._is_noted_as_unchecked(entry) or bool(list_missing_corrections(None, entry.to_metadata().as_json()))

    def _is_noted_as_unchecked(self, entry: CatalogEntry) -> bool:
        return get_video_key(entry) in self._verdicts.get_answers(f"unchecked {_get_question(entry.kind_text)}")

    def find(self, probe: VideoProbe, features: Features) -> str | None:
        """Describe what an older release got wrong in a stored output, or return None."""
        record = features.record
        if get_revision(record.get("versions", {})) >= REVISION:
            return None
        entry = CatalogEntry.from_metadata(0, probe.task.name, OutputMetadata.from_json(record))
        if self.is_known_correct(entry, probe.extractor):
            return None
        defect = self.get_verdict(entry)
        if defect is None:
            defect = _find_defect(probe, features)
            answer = "" if defect is None else to_message(defect).as_json()
            self._verdicts.add(_get_question(entry.kind_text), f"{get_video_key(entry)} {entry.segment_key}", answer)
        return defect or None


def _may_have_defect(extractor: ExtractorCore, metadata: OutputMetadata) -> bool:
    return metadata.provenance.is_uncheckable or bool(list_missing_corrections(extractor, metadata.as_json()))


@lru_cache(maxsize=256)
def _get_question(kind_text: str) -> str:
    """Name the check of one kind of output for the defects that this release knows."""
    provenance = CatalogEntry(0, "", kind_text).kind.provenance
    output = [provenance.feature, provenance.get_fingerprint(), provenance.versions]
    return short_hash(json.dumps([REVISION, output], sort_keys=True), 12)


def _find_defect(probe: VideoProbe, features: Features) -> str | None:
    # A correction is a bug fix that is newer than the output. `changes` tests whether it affects this video.
    for correction in list_missing_corrections(probe.extractor, features.record):
        # A check that fails is no evidence of a defect.
        with log_and_ignore(Exception, log, "Cannot check whether %s", correction.defect):
            if correction.changes is None or correction.changes(probe, features):
                return _describe_outdated(correction)
    return None


def _describe_outdated(correction: Correction) -> Message:
    return Message("outdated: an older release computed these features incorrectly ({})", correction.defect)
