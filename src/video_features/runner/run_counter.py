"""Counts the outcomes of a run, and formats its summary for the command and for Python."""

import time
from collections import Counter
from collections.abc import Iterator, Mapping
from typing import Any

from .._utils.hints import render
from ..errors import escape_unprintable, failure_category, pluralize
from ..messages import Message, to_message
from ..results import NOT_APPLICABLE, Outcome, format_realtime_factor
from ..storage.paths.locations import Location, display_location

STATUSES = ("done", "skipped", "failed")  # always reported, even if the count is 0
CHANGES = ("new", "moved", "changed")


def format_duration(seconds: float) -> str:
    """Format a duration as `4.7 s`, `12 min 30 s` or `3 h 20 min`."""
    if seconds < 59.95:  # more would be rounded to 60.0 s
        return f"{seconds:.1f} s"
    minutes, whole_seconds = divmod(round(seconds), 60)
    if minutes < 60:
        return f"{minutes} min {whole_seconds} s"
    return f"{minutes // 60} h {minutes % 60} min"


class RunCounter:
    """Accumulates the outcomes of a run.

    Args:
        videos: The number of videos, if known.
        features: The number of features per video.
        began: The start of the run, from `time.monotonic()`.
        root: The output folder, if files are written.
    """

    def __init__(self, videos: int | None, features: int, began: float, root: Location | None) -> None:
        self._total = None if videos is None else videos * features  # the expected number of outcomes
        self._num_features = features
        self._began = began
        self._root = root
        self.statuses: Counter[str] = Counter()
        self._failures: Counter[str] = Counter()  # by cause
        self._examples: dict[str, tuple[str, str]] = {}  # for each cause, the location and reason of one failed video
        self._changes: Counter[str] = Counter()  # the number of videos that are new, moved, changed and so on
        self._latest_change = ""  # the change already counted for the current video
        self._num_steps = 0
        self._video_seconds = 0.0
        # The seconds already counted for the current video: the longest duration that any of its features reports.
        self._latest_seconds = 0.0

    def add(self, outcome: Outcome) -> None:
        """Count the outcome of one feature of one video.

        A video's outcomes arrive consecutively. Its duration and its change ("new", "moved" or "changed") count only
        once, so `_latest_seconds` and `_latest_change` hold what was already counted for the current video.
        """
        is_next_video = self.statuses.total() % self._num_features == 0
        if is_next_video:
            self._latest_seconds = 0.0
            self._latest_change = ""
        if outcome.change and not self._latest_change:
            self._latest_change = outcome.change
            self._changes[outcome.change] += 1
        self.statuses[outcome.status] += 1
        self._video_seconds += max(0.0, outcome.video_seconds - self._latest_seconds)
        self._latest_seconds = max(self._latest_seconds, outcome.video_seconds)
        if outcome.status == "done" and outcome.features is not None:
            self._num_steps += len(outcome.features)
        if outcome.status == "failed":
            category = failure_category(outcome.reason, outcome.location)
            self._failures[category] += 1
            self._examples.setdefault(category, (outcome.location, outcome.reason))

    def finish(self, missing: int | None = None, pruned: int = 0) -> None:
        """Mark the run as complete, and correct the total, which may have included duplicate inputs."""
        self._total = self.statuses.total()
        self._changes["pruned"] = pruned
        if missing is not None:
            self._changes["missing"] = missing

    @property
    def has_news(self) -> bool:
        """Whether the summary has information that the lines printed for each outcome do not already show."""
        if not self.is_single:
            return True
        if self.statuses["skipped"]:  # a skipped video's line does not show the output folder
            return True
        return bool(self._changes["missing"] or self._changes["pruned"])

    @property
    def num_pruned(self) -> int:
        return self._changes["pruned"]

    @property
    def has_failures(self) -> bool:
        return self.statuses["failed"] > 0

    @property
    def has_outcomes(self) -> bool:
        return bool(self.statuses)

    @property
    def is_single(self) -> bool:
        """Whether the run has exactly one video and one feature."""
        return self._total == 1

    def as_json(self) -> dict[str, Any]:
        elapsed = time.monotonic() - self._began
        ended = self.statuses.total()
        return {
            **{status: self.statuses[status] for status in STATUSES},
            "not_applicable": self.statuses[NOT_APPLICABLE],
            **{change: self._changes[change] for change in (*CHANGES, "pruned")},
            "missing": self._changes.get("missing"),  # None if they were not counted
            "left": None if self._total is None else max(0, self._total - ended),
            "rows": self._num_steps,
            "video_seconds": round(self._video_seconds, 3),
            "elapsed_seconds": round(elapsed, 3),
            "videos_per_second": round(ended / self._num_features / elapsed, 4),
            "hours_of_video_per_hour": round(self._video_seconds / elapsed, 4),
            "failures": {render(category): count for category, count in self._failures.most_common()},
        }

    def counts(self) -> str:
        statuses = (*STATUSES, NOT_APPLICABLE) if self.statuses[NOT_APPLICABLE] else STATUSES
        return ", ".join(f"{self.statuses[status]} {status}" for status in statuses)

    def lines(self, *, with_hints: bool = False) -> Iterator[str]:
        """Yield the final summary: a line with the counts, speed and output folder, then the `details`."""
        counts = self.describe_counts()
        where = f", in {escape_unprintable(display_location(self._root))}" if self._root is not None else ""
        if self.statuses["done"]:
            yield f"{counts}: {self.describe_work()}{where}"
        elif self.num_pruned:
            yield f"{counts}: removed the outputs of {pluralize(self.num_pruned, 'video')}{where}"
        elif self.statuses["skipped"]:
            yield f"{counts}: nothing new{where}"
        else:
            yield counts
        yield from self.details(with_hints=with_hints)

    def describe_counts(self) -> str:
        if self._num_features > 1:
            return f"{self.counts()} ({self._num_features} features of each video)"
        return self.counts()

    def describe_work(self) -> str:
        """Return `15 time steps from 15.3 s of video in 4.0 s (×3.8 real time)`."""
        elapsed = max(time.monotonic() - self._began, 1e-3)  # Windows' clock is coarse
        steps = pluralize(self._num_steps, "time step")
        video = f" from {format_duration(self._video_seconds)} of video" if self._video_seconds else ""
        speed = f" ({format_realtime_factor(self._video_seconds, elapsed)})" if self._video_seconds else ""
        return f"{steps}{video} in {format_duration(elapsed)}{speed}"

    def details(self, *, with_hints: bool = False) -> Iterator[str]:
        """Yield the changes of the videos, and the failures by cause.

        Use `with_hints` if the user has not seen each failed video's own message, which has the hints.
        """
        # List how many videos are new, moved or changed, except in a first run, where all are new.
        is_first_run = self._changes.total() == self._changes["new"] and not self.statuses["skipped"]
        if self._root is not None and self._changes.total() and not is_first_run:
            yield describe_changes(self._changes)
        for category, count in self._failures.most_common():
            location, reason = self._examples[category]
            yield escape_unprintable(f"{count:8} failed: {render(to_message(category).cause)} (e.g. {location})")
            if with_hints:
                for hint in to_message(reason).hints:
                    yield escape_unprintable(f"{'':9}{render(Message('', hints=[hint]))}")


def describe_changes(counts: Mapping[str, int]) -> str:
    """Return `videos: 2 new, 1 moved, 0 changed, 0 missing`."""
    changes = list(CHANGES)
    # Some runs do not count missing videos.
    if "missing" in counts:
        changes.append("missing")
    if counts["pruned"]:
        changes.append("pruned")
    text = ", ".join(f"{counts[change]} {change}" for change in changes)

    return f"videos: {text}"
