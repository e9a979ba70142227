"""Warns if much of a run's footage has no embedding, because the ends of its videos do not fill a whole clip."""

from __future__ import annotations

import logging
from collections import defaultdict

from ..messages import Hint, to_message
from ..results import Outcome

log = logging.getLogger(__name__)

LARGE_SHARE = 0.2
MIN_DROPPED_SECONDS = 2.0  # in the whole run; less is not worth a warning


class DroppedTails:
    """Sums, for each extractor, the seconds of video that a run has read, and the seconds that `tail=drop` omits."""

    def __init__(self) -> None:
        self._read: defaultdict[str, float] = defaultdict(float)
        self._dropped: defaultdict[str, float] = defaultdict(float)

    def add(self, outcome: Outcome) -> None:
        if outcome.status == "done":
            name = outcome.extractor_name or outcome.feature
            self._read[name] += outcome.video_seconds
            self._dropped[name] += outcome.video_seconds * outcome.dropped_share

    def warn(self) -> None:
        for name, dropped in self._dropped.items():
            if dropped >= max(MIN_DROPPED_SECONDS, LARGE_SHARE * self._read[name]):
                cause = (
                    f"{name}: {dropped / self._read[name]:.0%} of the footage follows the last full clip of its video "
                    "or segment, and has no embedding"
                )
                hint = Hint("to include that footage, extract with {tail} into a new folder", tail="pad")
                log.warning(to_message(cause, hints=[hint]))
