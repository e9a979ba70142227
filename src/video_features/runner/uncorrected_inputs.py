"""The line about the videos that `extract` would have corrected, for interfaces that reproduce other code."""

import logging
from collections import Counter

from ..errors import pluralize
from ..results import Features

log = logging.getLogger(__name__)


class UncorrectedInputs:
    """Counts videos by what their metadata lists as `uncorrected`. A video's features must be added in a row."""

    def __init__(self) -> None:
        self._counts = Counter[str]()
        self._num_videos = 0
        self._location = ""  # of the latest video
        self._found = set[str]()  # in that video

    def add(self, location: str, features: Features) -> None:
        source = features.record.get("source", {})
        found = set(source.get("uncorrected") or ())
        if source.get("variable_rate") and features.record["settings"].get("frame_step") is None:
            found.add("a variable frame rate")
        if not found:
            return
        if location != self._location:
            self._num_videos += 1
            self._location, self._found = location, set()
        self._counts.update(found - self._found)
        self._found |= found

    def warn(self) -> None:
        if self._num_videos:
            reasons = ", ".join(f"{reason} ({count})" for reason, count in sorted(self._counts.items()))
            log.warning(
                "to match the original code, %s read as stored; `video-features extract` without a recipe would have "
                "corrected %s",
                f"{pluralize(self._num_videos, 'video')} {'was' if self._num_videos == 1 else 'were'}",
                reasons,
            )
