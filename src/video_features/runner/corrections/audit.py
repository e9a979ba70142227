"""Warns once about finished outputs that an older release got wrong."""

from __future__ import annotations

import logging
from collections.abc import Mapping, Sequence
from dataclasses import replace

from ...errors import escape_unprintable
from ...extraction import ExtractorCore
from ...inputs.tasks import Task
from ...messages import Hint, Message, to_message
from ...outputs.provenance import FIRST_REVISION, RANGE_RULE_VERSION, Provenance
from ...outputs.run_log import LoggedOutcome, RunLog
from ...results import Outcome
from .checker import DefectChecker, find_defect
from .decoding_defects import may_have_decoding_defect
from .known_fixes import list_missing_corrections
from .time_ranges import has_legacy_ranges

log = logging.getLogger(__name__)


class DefectAudit:
    """Checks each legacy output against its video. A `skipped` entry in the run log marks the output as audited."""

    def __init__(
        self,
        checker: DefectChecker,
        extractors: Sequence[ExtractorCore],
        provenance: Mapping[str, Provenance],
        run_log: RunLog | None,
    ) -> None:
        self._checker = checker
        self._provenance = provenance
        self._extractors = {extractor.name: extractor for extractor in extractors}
        self._run_log = run_log
        self._has_warned = False

    def audit(self, task: Task, outcome: Outcome) -> Outcome:
        """Check an older release's output for known defects, and return the outcome, with a warning for any defect."""
        if not self.needs_audit(task, outcome):
            return outcome
        assert outcome.features is not None
        probe = self._checker.create_probe(task, self._extractors[outcome.extractor_name])
        defect = find_defect(probe, outcome.features)
        if defect is None:
            return outcome
        text = to_message(defect, hints=[Hint("set {overwrite} to recompute it", overwrite=True)])
        if not self._has_warned:
            self._has_warned = True
            log.warning(
                Message(
                    "{}: {}", escape_unprintable(task.location), text, hints=["outcomes.jsonl lists all affected files"]
                )
            )
        return replace(outcome, warnings=(text,))

    def needs_audit(self, task: Task, outcome: Outcome) -> bool:
        """Return True for a legacy output that no run has audited yet.

        An audit checks an output that an older release saved for defects that have since been corrected. Each
        correction has a revision number, and the run log records the revision at each audit.
        """
        # Only existing (skipped) outputs are audited, and only if the log of previous audits has been read.
        if self._run_log is None or not self._run_log.has_read or outcome.status != "skipped":
            return False
        if outcome.features is None:
            return False
        metadata = outcome.features.record
        corrections = list_missing_corrections(self._extractors[outcome.extractor_name], metadata)
        may_have_defect = may_have_decoding_defect(task, metadata)
        if not corrections and not may_have_defect:
            return False
        last_audit = self._find_last_audit(task, outcome)
        # An audit by an older release could not detect the defects that were corrected after that release.
        audited_revision = FIRST_REVISION
        if last_audit is not None and last_audit.revision is not None:
            audited_revision = last_audit.revision
        if any(correction.revision > audited_revision for correction in corrections):
            return True
        if not may_have_defect:
            return False
        if last_audit is None:
            return True
        # Audit again if the rule that selects the frames of a time range has changed since the last audit.
        return last_audit.range_rule != RANGE_RULE_VERSION and has_legacy_ranges(metadata)

    def _find_last_audit(self, task: Task, outcome: Outcome) -> LoggedOutcome | None:
        assert self._run_log is not None
        model = self._provenance[outcome.extractor_name].model_name
        logged = self._run_log.get_latest_outcome(outcome.feature, model, task.video)
        if logged is None or logged.status != "skipped":
            return None
        return logged
