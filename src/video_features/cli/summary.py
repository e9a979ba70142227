"""The summary of a run: counts, throughput and failure reasons."""

from __future__ import annotations

import re
import time
from collections import Counter
from collections.abc import Iterator, Mapping
from typing import Any

from ..errors import escape_unprintable, failure_category, pluralize
from ..results import NOT_APPLICABLE, Outcome, format_realtime_factor
from ..storage.locations import Location, display_location

STATUSES = ("done", "skipped", "failed")  # always reported, even if the count is 0
CHANGES = ("new", "moved", "changed")


class RunSummary:
    """Accumulates the outcomes of a run.

    Args:
        videos: The number of videos, if known.
        features: The number of features per video.
        began: The start of the run, from `time.monotonic()`.
        root: The output folder, if files are written.
    """

    def __init__(self, videos: int | None, features: int, began: float, root: Location | None) -> None:
        self._total = None if videos is None else videos * features
        self._features = features
        self._began = began
        self._root = root
        self._counts: Counter[str] = Counter()
        self._failures: Counter[str] = Counter()
        self._examples: dict[str, str] = {}
        self._changes: Counter[str] = Counter()  # videos, not outcomes
        self._latest_change = ""
        self._rows = 0
        self._video_seconds = 0.0
        self._latest_seconds = 0.0  # already counted for the current video; its features may report different lengths

    def add(self, outcome: Outcome) -> None:
        if self._counts.total() % self._features == 0:
            self._latest_seconds, self._latest_change = 0.0, ""
        if outcome.change and not self._latest_change:
            self._latest_change = outcome.change
            self._changes[outcome.change] += 1
        self._counts[outcome.status] += 1
        self._video_seconds += max(0.0, outcome.video_seconds - self._latest_seconds)
        self._latest_seconds = max(self._latest_seconds, outcome.video_seconds)
        if outcome.status == "done" and outcome.features is not None:
            self._rows += len(outcome.features)
        if outcome.status == "failed":
            category = failure_category(outcome.reason, outcome.location)
            self._failures[category] += 1
            self._examples.setdefault(category, outcome.location)

    def finish(self, missing: int | None = None, pruned: int = 0) -> None:
        """Mark the run as complete. Inputs without an outcome were duplicates."""
        self._total = self._counts.total()
        self._changes["pruned"] = pruned
        if missing is not None:
            self._changes["missing"] = missing

    @property
    def has_news(self) -> bool:
        """Whether the summary says more than the line of a single outcome."""
        return not self.is_single or bool(self._changes["missing"] or self._changes["pruned"])

    @property
    def has_failures(self) -> bool:
        return self._counts["failed"] > 0

    @property
    def has_outcomes(self) -> bool:
        return bool(self._counts)

    @property
    def is_single(self) -> bool:
        """Whether the run has exactly one video and one feature."""
        return self._total == 1

    def as_json(self) -> dict[str, Any]:
        elapsed = time.monotonic() - self._began
        ended = self._counts.total()
        return {
            **{status: self._counts[status] for status in STATUSES},
            "not_applicable": self._counts[NOT_APPLICABLE],
            **{change: self._changes[change] for change in (*CHANGES, "pruned")},
            "missing": self._changes.get("missing"),  # None if they were not counted
            "left": None if self._total is None else max(0, self._total - ended),
            "rows": self._rows,
            "video_seconds": round(self._video_seconds, 3),
            "elapsed_seconds": round(elapsed, 3),
            "videos_per_second": round(ended / self._features / elapsed, 4),
            "hours_of_video_per_hour": round(self._video_seconds / elapsed, 4),
            "failures": dict(self._failures.most_common()),
        }

    def counts(self) -> str:
        statuses = (*STATUSES, NOT_APPLICABLE) if self._counts[NOT_APPLICABLE] else STATUSES
        return ", ".join(f"{self._counts[status]} {status}" for status in statuses)

    def left(self) -> str:
        if self._total is None:
            return "an unknown number left"
        return f"{self.as_json()['left']} of {self._total} left"

    def lines(self) -> Iterator[str]:
        """Yield the final summary: a line with the counts, speed and output folder, then the failures by cause."""
        each = f" ({self._features} features of each video)" if self._features > 1 else ""
        where = f", in {escape_unprintable(display_location(self._root))}" if self._root is not None else ""
        if self._counts["done"]:
            elapsed = time.monotonic() - self._began
            steps, video = pluralize(self._rows, "time step"), format_duration(self._video_seconds)
            speed = f" ({format_realtime_factor(self._video_seconds, elapsed)})" if self._video_seconds else ""
            yield f"{self.counts()}{each}: {steps} from {video} of video in {format_duration(elapsed)}{speed}{where}"
        elif self._counts["skipped"]:
            yield f"{self.counts()}{each}: nothing new{where}"
        else:
            yield f"{self.counts()}{each}"
        is_first_run = self._changes.total() == self._changes["new"] and not self._counts["skipped"]
        if self._root is not None and self._changes.total() and not is_first_run:
            yield describe_changes(self._changes)
        for category, count in self._failures.most_common():
            cause = re.split(r"; (?![^()]*\))", category)[0]  # drop the advice, which was printed with each video
            yield escape_unprintable(f"{count:8} failed: {cause} (e.g. {self._examples[category]})")


def describe_changes(counts: Mapping[str, int]) -> str:
    """Return `videos: 2 new, 1 moved, 0 changed, 0 missing`."""
    changes = [*CHANGES, *(["missing"] if "missing" in counts else []), *(["pruned"] if counts["pruned"] else [])]
    text = ", ".join(f"{counts[change]} {change}" for change in changes)
    note = "; the outputs of missing videos are kept until `extract --prune` is run on their folder"
    return f"videos: {text}{note if counts['missing'] else ''}"


def format_duration(seconds: float) -> str:
    """Format a duration as `4.7 s`, `12 min 30 s` or `3 h 20 min`."""
    if seconds < 59.95:
        return f"{seconds:.1f} s"
    minutes, whole_seconds = divmod(round(seconds), 60)
    if minutes < 60:
        return f"{minutes} min {whole_seconds} s"
    return f"{minutes // 60} h {minutes % 60} min"
