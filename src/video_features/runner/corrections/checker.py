"""Checks a finished output for all known defects of older releases."""

from __future__ import annotations

import logging
import os

from ..._utils.logs import log_and_ignore
from ...extraction import ExtractorCore
from ...inputs.tasks import Task
from ...messages import Message
from ...outputs.readers.caching.catalog_entry import CatalogEntry
from ...results import Features
from .decoding_defects import find_decoding_defect, has_legacy_reading, may_have_decoding_defect
from .known_fixes import list_missing_corrections
from .video_probe import VideoProbe

log = logging.getLogger(__name__)


class DefectChecker:
    """Holds what one run has found out about legacy outputs, so that similar outputs are checked only once."""

    def __init__(self, source_fps: float | None) -> None:
        self._source_fps = source_fps
        self._recomputed_verdicts: dict[str, dict[str, bool]] = {}  # by extractor name; see `VideoProbe`
        self._may_have_defect: dict[tuple[str, str, str, bool], bool] = {}

    def create_probe(self, task: Task, extractor: ExtractorCore) -> VideoProbe:
        verdicts = self._recomputed_verdicts.setdefault(extractor.name, {})
        return VideoProbe(task, extractor, self._source_fps, verdicts)

    def is_legacy(self, entry: CatalogEntry, extractor: ExtractorCore) -> bool:
        """Return whether an output may have a defect of an older release, or lacks a fingerprint of its video."""
        suffix = os.path.splitext(entry.path)[1]  # noqa: PTH122  # a Path is slower
        key = extractor.name, entry.kind_text, suffix, entry.has_duration
        if key not in self._may_have_defect:
            metadata = entry.to_metadata().as_json()
            self._may_have_defect[key] = has_legacy_reading(metadata) or bool(
                list_missing_corrections(extractor, metadata)
            )
        return self._may_have_defect[key] or entry.sample_digest is None


def find_defect(probe: VideoProbe, features: Features) -> str | None:
    """Describe what an older release got wrong in a stored output, or return None."""
    metadata = features.record
    if may_have_decoding_defect(probe.task, metadata):
        defect = find_decoding_defect(probe, metadata)
        if defect:
            return f"an older release read this file incorrectly ({defect})"
    # A correction is a bug fix that is newer than the output. `changes` tests whether it affects this video.
    for correction in list_missing_corrections(probe.extractor, metadata):
        # A check that fails is no evidence of a defect.
        with log_and_ignore(Exception, log, "Cannot check whether %s", correction.defect):
            if correction.changes(probe, features):
                return Message("outdated: an older release computed these features incorrectly ({})", correction.defect)
    return None
