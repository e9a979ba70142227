"""Reads labels from a table or from folder names, and finds the saved outputs that they belong to."""

from __future__ import annotations

import math
import os
import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from pathlib import Path, PurePosixPath

from ...errors import SettingsError, pluralize
from ...inputs.segment_tables import is_missing_cell, read_segment_table
from ...inputs.tables.cells import cell_text, path_exists
from ...outputs.readers.base import SavedOutput
from ...outputs.segments import SegmentRow, SegmentTable
from ...settings import unknown_name_message
from ...storage.locations import Location, canonical_location, display_location, parse_location, relative_parent
from .video_finder import VideoFinder, to_posix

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

    def overlaps(self, other: LabeledRange) -> bool:
        return self.start < other.end and other.start < self.end

    def describe(self) -> str:
        start = max(0, self.start)
        times = f"from {start:g} s to the end" if self.end == math.inf else f"{start:g}–{self.end:g} s"
        return f"{self.label!r} ({'the whole video' if self.is_whole_video else times})"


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
    sources: LabelSource | Sequence[LabelSource],
    outputs: Sequence[SavedOutput],
    *,
    label_column: str,
    group_column: str | None,
    video_root: str | os.PathLike[str] | None,
    source_fps: float | None,
) -> Labels:
    """Read segment tables, or the names of a folder's subfolders. Raises SettingsError if no output gets a label."""
    labels, finder = Labels(), VideoFinder(outputs)
    for source in sources if isinstance(sources, list | tuple) else [sources]:
        if isinstance(source, SegmentTable):
            _add_table(labels, source, "labels", finder, label_column, group_column)
        elif not isinstance(source, str | os.PathLike):
            raise SettingsError(f"labels must be a file, a folder or a SegmentTable, got {type(source).__name__}")
        elif os.fspath(source).endswith("/") or os.path.isdir(parse_location(source)):  # noqa: PTH112  # or a URL
            if group_column is not None:
                raise SettingsError("--group names a column, and folders have none; use a table with path and label")
            _add_folder_names(labels, parse_location(source), outputs)
        else:
            table = read_segment_table(source, source_fps, video_root, allow_names=True)
            _add_table(labels, table, display_location(os.fspath(source)), finder, label_column, group_column)
    if finder.unmatched:
        count = pluralize(len(finder.unmatched), "labeled video")
        missing = f"no saved features for {count}, such as {min(finder.unmatched)}"
        if not labels.ranges:
            raise SettingsError(f"{missing}; name the videos that were extracted, such as {outputs[0].source}")
        labels.warnings.append(missing)
    if not labels.ranges:
        raise SettingsError(f"no row has a {label_column}")
    if finder.moved:
        video, path = min(finder.moved.items())
        count = pluralize(len(finder.moved), "labeled video")
        labels.warnings.append(f"found {count} in another folder, such as {path} at {video}")
    if open_ended := [labeled for labeled in labels if labeled.start > 0 and labeled.end == math.inf]:
        count = pluralize(len(open_ended), "label")
        labels.warnings.append(
            f"{count} without an end, such as {open_ended[0].describe()}; give point events a duration"
        )
    return labels


def _add_folder_names(labels: Labels, folder: Location, outputs: Sequence[SavedOutput]) -> None:
    root = parse_location(canonical_location(str(folder)))
    found = {output.source: label for output in outputs if (label := _find_class_folder(root, output.source))}
    if not found:
        raise SettingsError(
            f"{display_location(root)}: none of the extracted videos, such as {outputs[0].source}, is in a subfolder "
            "of it; pass the folder that has one subfolder of videos per class, or label files as --labels DIR/*"
        )
    for video, label in found.items():
        labels.add(video, LabeledRange(label))


def _find_class_folder(root: Location, video: str) -> str | None:
    if (parent := relative_parent(root, video)) is not None:
        return None if parent == "." else PurePosixPath(parent).parts[0]
    if not isinstance(root, Path) or path_exists(video):
        return None
    parts = to_posix(video).parts  # the folder may have been moved since the extraction
    return next((parts[k] for k in range(1, len(parts) - 1) if root.joinpath(*parts[k:]).exists()), None)


def _add_table(
    labels: Labels, table: SegmentTable, name: str, finder: VideoFinder, label_column: str, group_column: str | None
) -> None:
    if not table:
        raise SettingsError(f"{name}: has no rows")
    label_column = _find_column(table, label_column, name, "--label-column")
    group_column = group_column and _find_column(table, group_column, name, "--group")
    missing = []
    for row in table:
        label, group = _get_name(row, label_column), _get_name(row, group_column or "")
        if is_missing_cell(label_column, label):
            missing.append(label)
        elif group_column and is_missing_cell(group_column, group):
            raise SettingsError(
                f"{name}: a row of {row.path} has no {group_column} (the cell is {group or 'empty'}); "
                "fill it in, or omit --group"
            )
        elif (video := finder.find(row.path)) is not None:
            start = -math.inf if row.start_seconds is None else row.start_seconds
            end = math.inf if row.end_seconds is None else row.end_seconds
            labels.add(video, LabeledRange(label, start, end), group if group_column else None)
    if missing:
        warning = f"{name}: ignored {pluralize(len(missing), 'row')} with an empty {label_column}"
        if markers := sorted(set(missing) - {""}):
            warning += f" or {', '.join(markers)}, which marks a missing value; if it is a class, rename it"
        labels.warnings.append(warning)


def _get_name(row: SegmentRow, column: str) -> str:
    """Return a class or a group as it was written: 1.1 and 1.10 differ, but pandas writes the class 1 as 1.0."""
    spelling = row.get_spellings().get(column)
    if spelling is None or re.fullmatch(r"-?\d+\.0+", spelling):
        return cell_text(row.columns.get(column))
    return spelling


def _find_column(table: SegmentTable, column: str, name: str, option: str) -> str:
    matches = [other for other in table.columns if other.casefold() == column.casefold()]
    if not table.columns:
        raise SettingsError(f"{name}: has no column {column!r}; add it")
    if not matches:
        raise SettingsError(f"{name}: {unknown_name_message('column', column, table.columns)} (set with {option})")
    return column if column in matches else matches[0]
