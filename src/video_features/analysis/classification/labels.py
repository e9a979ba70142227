"""Reads labels from a table or from folder names, and finds the saved outputs that they belong to."""

from __future__ import annotations

import math
import os
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from pathlib import PurePosixPath

from ...errors import SettingsError, pluralize
from ...inputs.segment_tables import read_segment_table
from ...inputs.tables.cells import cell_text
from ...outputs.readers.base import SavedOutput
from ...outputs.segments import SegmentTable
from ...settings import unknown_name_message
from ...storage.locations import canonical_location, display_location, parse_location, relative_parent

LabelSource = str | os.PathLike[str] | SegmentTable


@dataclass(frozen=True)
class LabeledRange:
    label: str
    start: float = -math.inf
    end: float = math.inf

    @property
    def seconds(self) -> float:
        """Infinite unless both times are given."""
        return self.end - self.start

    @property
    def is_whole_video(self) -> bool:
        return (self.start, self.end) == (-math.inf, math.inf)

    def describe(self) -> str:
        times = "the whole video" if self.is_whole_video else f"{max(0, self.start):g}–{self.end:g} s"
        return f"{self.label!r} ({times})"


@dataclass
class Labels:
    """The labels of the videos that have saved features, by `SavedOutput.source`.

    Attributes:
        groups: The unit of cross-validation that each video belongs to: the video itself, or a value of a column.
    """

    ranges: dict[str, list[LabeledRange]] = field(default_factory=dict)
    groups: dict[str, str] = field(default_factory=dict)
    warnings: list[str] = field(default_factory=list)

    def add(self, video: str, labeled: LabeledRange, group: str | None = None) -> None:
        self.ranges.setdefault(video, []).append(labeled)
        if (previous := self.groups.setdefault(video, group or video)) != (group or video):
            raise SettingsError(
                f"{video} is in the groups {previous!r} and {group!r}, so its frames would be in both the training "
                "and the test set; give all of its rows the same group"
            )

    def __iter__(self) -> Iterator[LabeledRange]:
        return (labeled for ranges in self.ranges.values() for labeled in ranges)


def read_labels(
    source: LabelSource,
    outputs: Sequence[SavedOutput],
    *,
    label_column: str,
    group_column: str | None,
    video_root: str | os.PathLike[str] | None,
    source_fps: float | None,
) -> Labels:
    """Read a segment table, or the names of a folder's subfolders. Raises SettingsError if no output gets a label."""
    if isinstance(source, SegmentTable):
        return _read_table(source, "labels", outputs, label_column, group_column)
    name = display_location(os.fspath(source))
    if not (name.endswith("/") or os.path.isdir(parse_location(source))):  # noqa: PTH112  # it may be a URL
        table = read_segment_table(source, source_fps, video_root)
        return _read_table(table, name, outputs, label_column, group_column)
    if group_column is not None:
        raise SettingsError(f"--group names a column, and {name} is a folder; use a table with path, label and group")
    return _read_folder_names(source, outputs)


def _read_folder_names(folder: str | os.PathLike[str], outputs: Sequence[SavedOutput]) -> Labels:
    labels, root = Labels(), parse_location(canonical_location(str(parse_location(folder))))
    for video in dict.fromkeys(output.source for output in outputs):
        if (parent := relative_parent(root, video)) not in (None, "."):
            labels.add(video, LabeledRange(PurePosixPath(str(parent)).parts[0]))
    if not labels.ranges:
        raise SettingsError(
            f"{display_location(root)}: none of the extracted videos, such as {outputs[0].source}, is in a subfolder "
            "of it; pass the folder that has one subfolder of videos per class"
        )
    return labels


def _read_table(
    table: SegmentTable, name: str, outputs: Sequence[SavedOutput], label_column: str, group_column: str | None
) -> Labels:
    if not table:
        raise SettingsError(f"{name}: has no rows")
    label_column = _find_column(table, label_column, name, "--label-column")
    group_column = group_column and _find_column(table, group_column, name, "--group")
    labels, finder, unmatched, empty = Labels(), _VideoFinder(outputs), dict[str, None](), 0
    for row in table:
        label, group = (cell_text(row.columns.get(column or "")) for column in (label_column, group_column))
        if not label:
            empty += 1
        elif (video := finder.find(row.path)) is None:
            unmatched[display_location(row.path)] = None
        elif group_column and not group:
            raise SettingsError(f"{name}: a row of {row.path} has no {group_column}; fill it in, or omit --group")
        else:
            start = -math.inf if row.start_seconds is None else row.start_seconds
            end = math.inf if row.end_seconds is None else row.end_seconds
            labels.add(video, LabeledRange(label, start, end), group if group_column else None)
    if not labels.ranges and not unmatched:
        raise SettingsError(f"{name}: the column {label_column} is empty")
    if unmatched:
        missing = f"{name}: no saved features for {pluralize(len(unmatched), 'video')}, such as {next(iter(unmatched))}"
        if not labels.ranges:
            raise SettingsError(f"{missing}; name the videos that were extracted, such as {outputs[0].source}")
        labels.warnings.append(missing)
    if empty:
        labels.warnings.append(f"{name}: ignored {pluralize(empty, 'row')} with an empty {label_column}")
    return labels


def _find_column(table: SegmentTable, column: str, name: str, option: str) -> str:
    matches = [other for other in table.columns if other.casefold() == column.casefold()]
    if not table.columns:
        raise SettingsError(f"{name}: has no column {column!r}; add it")
    if not matches:
        raise SettingsError(f"{name}: {unknown_name_message('column', column, table.columns)} (set with {option})")
    return column if column in matches else matches[0]


class _VideoFinder:
    """Finds a video by its path, or else by the end of its path, so that the files need not be on this machine.

    `/data/day1/a.mp4` is found as `day1/a.mp4`, `a.mp4`, `day1/a` and `a`, and by its output name.
    """

    def __init__(self, outputs: Iterable[SavedOutput]) -> None:
        self._videos = defaultdict[str, set[str]](set)
        for output in outputs:
            path = _to_posix(output.source)
            endings = (
                whole.parts[start:] for whole in (path, path.parent / path.stem) for start in range(len(path.parts))
            )
            for name in (output.name, *(str(PurePosixPath(*parts)) for parts in endings)):
                self._videos[name].add(output.source)

    def find(self, path: str) -> str | None:
        for name in (canonical_location(path), path):
            if videos := self._videos.get(str(_to_posix(display_location(name)))):
                first, *others = sorted(videos)
                if others:
                    raise SettingsError(f"{path} may be {first} or {others[0]}; add its folder to the path")
                return first
        return None


def _to_posix(path: str) -> PurePosixPath:
    return PurePosixPath(path.replace("\\", "/"))
