"""The labels of saved videos, and their division into a training split and a held-out split."""

import math
from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path

from ...errors import SettingsError
from ...outputs.readers.base import SavedOutput
from ...outputs.readers.index import OutputIndex
from ...outputs.readers.videos.saved_videos import SavedVideo

TRAIN_SPLIT = "train"
HELD_OUT_SPLITS = ("test", "val", "valid", "validation")  # the first one that exists is evaluated


@dataclass(frozen=True)
class LabeledRange:
    label: str
    start: float = -math.inf
    end: float = math.inf
    is_held_out: bool = False  # evaluated, and never trained on

    @property
    def seconds(self) -> float:
        """Infinite unless both times are given."""
        return self.end - self.start

    @property
    def is_whole_video(self) -> bool:
        return (self.start, self.end) == (-math.inf, math.inf)

    def overlaps(self, other: LabeledRange) -> bool:
        return self.start < other.end and other.start < self.end

    def describe(self) -> str:
        start = max(0, self.start)
        times = f"from {start:g} s to the end" if self.end == math.inf else f"{start:g}–{self.end:g} s"
        return f"{self.label!r} ({'the whole video' if self.is_whole_video else times})"


@dataclass
class LabelRow:
    """A row of a table, or a video in a class folder.

    `videos` is empty if the path has no saved features. The keys of `cells` are case-folded column names.
    """

    path: str
    videos: Sequence[SavedVideo]
    cells: dict[str, str]
    start: float = -math.inf
    end: float = math.inf
    is_held_out: bool = False


@dataclass
class Labels:
    """The labels of the videos that have saved features.

    Attributes:
        groups: The cross-validation group of each file, by path: the path itself, or a value of the group column.
        unmatched: The paths that have no saved features, each with a label.
        excluded: The videos that a source names without a label, or in a split that is not used.
        blank_rows: The rows of tables whose label is empty.
        held_out_sources: Where the held-out labels come from, for the report.
        split_warnings: Warnings about the validation and test rows of tables. They apply only to training.
        clip_folders: The folders of `cut` whose metadata.csv has given labels.
    """

    index: OutputIndex
    ranges: dict[SavedVideo, list[LabeledRange]] = field(default_factory=dict)
    groups: dict[str, str] = field(default_factory=dict)
    unmatched: list[tuple[str, LabeledRange]] = field(default_factory=list)
    excluded: set[SavedVideo] = field(default_factory=set)
    held_out_sources: list[str] = field(default_factory=list)
    warnings: list[str] = field(default_factory=list)
    split_warnings: list[str] = field(default_factory=list)
    blank_rows: list[LabelRow] = field(default_factory=list)
    clip_folders: list[Path] = field(default_factory=list)

    def add(self, video: SavedVideo, labeled: LabeledRange, group: str | None = None) -> None:
        self.ranges.setdefault(video, []).append(labeled)
        group = group or video.path
        previous = self.groups.setdefault(video.path, group)
        if previous != group:
            raise SettingsError(
                f"{video.path} is in the groups {previous!r} and {group!r}, so its frames would be in both the "
                "training and the test set; give all of its rows the same group"
            )

    def get_ranges(self, output: SavedOutput) -> list[LabeledRange]:
        return self.ranges.get(self.index.get_video(output), [])

    def split(self) -> tuple[Labels, Labels]:
        """Return the labels to train on, and the held-out labels."""
        return self._select(is_held_out=False), self._select(is_held_out=True)

    def _select(self, *, is_held_out: bool) -> Labels:
        ranges: dict[SavedVideo, list[LabeledRange]] = {}
        for video, all_ranges in self.ranges.items():
            if kept := [labeled for labeled in all_ranges if labeled.is_held_out == is_held_out]:
                ranges[video] = kept
        unmatched = [(path, labeled) for path, labeled in self.unmatched if labeled.is_held_out == is_held_out]
        return replace(self, ranges=ranges, unmatched=unmatched)

    def __iter__(self) -> Iterator[LabeledRange]:
        return (labeled for ranges in self.ranges.values() for labeled in ranges)


def choose_held_out_split(splits: Collection[str]) -> str | None:
    return next((split for split in HELD_OUT_SPLITS if split in splits), None)


def select_splits(rows: Sequence[LabelRow], splits: Sequence[str]) -> tuple[list[LabelRow], str | None]:
    """Given each row's split, return the rows of the training split and of one held-out split, and its name."""
    pairs = list(zip(rows, splits, strict=True))
    held_out = choose_held_out_split({split for row, split in pairs if row.videos})
    kept = [replace(row, is_held_out=split == held_out) for row, split in pairs if split in (TRAIN_SPLIT, held_out)]
    return kept, held_out
