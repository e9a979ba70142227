"""Reads labels from tables or folder names, and pairs them with saved embeddings.

`results.time_ranges` decides which time steps a label covers, as it does for the rows of `table`:

    labels   |--- walk ---|      |-- eat --|
    steps    |  0  |  1  |  2  |  3  |  4  |  5  |
    samples    walk  walk   –    eat   eat    –      (– is ignored, or background)
"""

from __future__ import annotations

import logging
import math
import os
import re
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path, PurePath, PurePosixPath
from typing import Literal

import numpy as np
import numpy.typing as npt

from ..._utils.logs import log_and_ignore
from ...errors import MissingInputError, SettingsError, pluralize
from ...inputs.scanning.globbing import walk_files
from ...inputs.segment_tables import is_missing_cell, read_segment_table
from ...inputs.tables.cells import cell_text, path_exists
from ...inputs.tables.column_mapping import format_columns
from ...media.timeline.segments import is_empty_range
from ...messages import Hint, Message, Setting, either, to_message
from ...outputs.readers.base import SavedOutput
from ...outputs.readers.feature_set import FeatureSet
from ...outputs.readers.index import OutputIndex
from ...outputs.readers.videos.saved_videos import FileState, SavedVideo, get_file_state, split_path
from ...outputs.segments import SegmentRow, SegmentTable
from ...results import Features
from ...results.time_ranges import TimeRanges, Times, check_timestamps, find_steps, starts_with_frame
from ...results.vectors import Vectors
from ...settings import unknown_name_message
from ...settings.column_map import parse_column_map
from ...storage.paths.locations import Location, canonical_location, display_location, parse_location, relative_parent
from ..progress import with_progress_bar
from .layer_keys import get_array_key, read_vectors

log = logging.getLogger(__name__)

LabelSource = str | os.PathLike[str] | SegmentTable
Overlap = Literal["refuse", "combine", "shortest"]
Per = Literal["step", "video"]
CoveredStep = tuple[int, tuple["LabeledRange", ...]]

TRAIN_SPLIT = "train"
HELD_OUT_SPLITS = ("test", "val", "valid", "validation")  # the first one that exists is evaluated
SPLIT_COLUMNS = ("split", "subset")
EVALUATION_CELLS = (*HELD_OUT_SPLITS, "testing", "eval", "dev")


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
    """The labels of the videos that have saved features.

    Attributes:
        groups: The cross-validation group of each file, by path: the path itself, or a value of the group column.
        unmatched: The paths in tables that have no saved features.
        held_out: The videos of a test or validation folder, which are never trained on.
        split_warnings: Warnings about the validation and test rows of tables. They apply only to training.
    """

    index: OutputIndex
    ranges: dict[SavedVideo, list[LabeledRange]] = field(default_factory=dict)
    groups: dict[str, str] = field(default_factory=dict)
    unmatched: set[str] = field(default_factory=set)
    held_out: set[SavedVideo] = field(default_factory=set)
    warnings: list[str] = field(default_factory=list)
    split_warnings: list[str] = field(default_factory=list)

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
        training = {video: ranges for video, ranges in self.ranges.items() if video not in self.held_out}
        held_out = {video: ranges for video, ranges in self.ranges.items() if video in self.held_out}
        return replace(self, ranges=training), replace(self, ranges=held_out)

    def __iter__(self) -> Iterator[LabeledRange]:
        return (labeled for ranges in self.ranges.values() for labeled in ranges)


@dataclass(frozen=True)
class Steps:
    """The embeddings of one output, sorted by `times`. A step's time is its midpoint, or the time of its frame."""

    vectors: Vectors
    starts: Times
    ends: Times
    times: Times


@dataclass(frozen=True)
class Samples:
    """The labeled embeddings of one array of one model. `vectors`, `labels` and `groups` have one item per sample."""

    name: str
    feature_set: FeatureSet
    key: str
    vectors: Vectors
    labels: npt.NDArray[np.str_]
    groups: list[str]
    videos: frozenset[str]
    warnings: list[str]


def read_labels(
    sources: LabelSource | Sequence[LabelSource],
    index: OutputIndex,
    *,
    label_column: str,
    group_column: str | None,
    video_root: str | os.PathLike[str] | None,
    precut: bool | None = None,
    column_map: Mapping[str, str] | str | None = None,
    source_fps: float | None,
) -> Labels:
    """Read segment tables, or the names of a folder's subfolders. Raises SettingsError if no output gets a label."""
    labels = Labels(index)
    folder_names = set()
    all_sources = sources if isinstance(sources, list | tuple) else [sources]
    column_map = parse_column_map(column_map).for_tables(len(all_sources))
    for source in all_sources:
        if isinstance(source, SegmentTable):
            _add_table(labels, source, "labels", label_column, group_column)
        elif not isinstance(source, str | os.PathLike):
            raise SettingsError(f"labels must be a file, a folder or a SegmentTable, got {type(source).__name__}")
        elif os.fspath(source).endswith("/") or os.path.isdir(parse_location(source)):  # noqa: PTH112  # or a URL
            if group_column is not None:
                raise SettingsError(
                    Message("{group} names a column, but labels from folders have no columns"),
                    hints=["use a table with path and label"],
                )
            _add_folder_names(labels, parse_location(source))
            folder_names.add(PurePath(source).name.lower())
        elif column_map.excludes("label") and label_column == "label":
            raise SettingsError(
                Message("{column_map} says that no column holds labels"),
                hints=[Hint("name the column with {column_map}", column_map="label=COLUMN")],
            )
        else:
            table = read_segment_table(
                source, source_fps, video_root, allow_names=True, precut=precut, column_map=column_map
            )
            _add_table(labels, table, display_location(os.fspath(source)), label_column, group_column)
    # The user has passed both `train/` and `test/` as sources.
    if {TRAIN_SPLIT, HELD_OUT_SPLITS[0]} <= folder_names:
        labels.warnings.append("the folders train and test are pooled; to hold test out, pass only their parent folder")
    _check_labels(labels, label_column)
    return labels


def _check_labels(labels: Labels, label_column: str) -> None:
    """Raise SettingsError if no video got a label. Add warnings about unmatched videos and labels without an end."""
    if labels.unmatched:
        count = pluralize(len(labels.unmatched), "labeled video")
        missing = f"no saved features for {count}, such as {min(labels.unmatched)}"
        if not labels.ranges:
            raise SettingsError(
                f"{missing}; name the videos that were extracted, such as {labels.index.videos[0].path}"
            )
        labels.warnings.append(missing)
    if not labels.ranges:
        raise SettingsError(f"no row has a {label_column}")
    open_ended = [labeled for labeled in labels if labeled.start > 0 and labeled.end == math.inf]
    if open_ended:
        count = pluralize(len(open_ended), "label")
        labels.warnings.append(
            f"{count} without an end, such as {open_ended[0].describe()}; give point events a duration"
        )


def load_steps(output: SavedOutput, key: str, per: Per) -> Steps:
    """Load an output's time steps. With `per="video"`, return a single step: their mean, weighted by duration."""
    features = output.load_measured(key)
    vectors = read_vectors(output, features, key)
    starts, ends = features.start_seconds, features.end_seconds
    if per == "video":
        weights = ends - starts if (ends > starts).all() else None  # legacy outputs have no times
        mean = np.average(vectors, axis=0, weights=weights).astype(np.float32)
        return Steps(mean[None], starts.min(keepdims=True), ends.max(keepdims=True), np.zeros(1))
    check_timestamps(starts, ends, output.source)
    settings = output.metadata.provenance.settings
    is_frame_at_start = settings.get("keyframes") or starts_with_frame(settings)
    times = starts.clip(0) if is_frame_at_start else (starts + ends) / 2
    order = np.argsort(times, kind="stable")
    return Steps(vectors[order], starts[order], ends[order], times[order])


def collect_samples(
    name: str,
    feature_set: FeatureSet,
    key: str,
    labels: Labels,
    *,
    per: Per,
    background: str | None,
    overlap: Overlap,
    progress: bool,
) -> Samples:
    """Load the embeddings of the array or layer `key` that have a label, each with its class and its group.

    Samples of one group stay in the same cross-validation fold. `background` is the class of the time steps that no
    labeled range covers, and `name` identifies the features in messages.
    """
    dim = feature_set.get_embedding_dim(get_array_key(feature_set.videos[0], key))
    vectors = [np.zeros((0, dim), np.float32)]
    sample_labels: list[str] = []
    groups: list[str] = []
    used_ranges: set[tuple[str, LabeledRange]] = set()
    outputs = [output for output in feature_set.videos if labels.get_ranges(output) and output.count_measured(key)]
    for output in with_progress_bar(outputs, f"reading {name}", progress):
        video = output.source
        ranges = labels.get_ranges(output)
        if per == "video":
            step_vectors = load_steps(output, key, per).vectors
            covering = [(0, tuple(ranges))]  # the video is a single step, which all of its ranges cover
        else:
            features = output.load_measured(key)
            step_vectors = read_vectors(output, features, key)
            covering = _find_covering_ranges(features, ranges)
        for _, step_ranges in covering:
            used_ranges.update((video, labeled) for labeled in step_ranges)
        labeled_steps = _label_steps(covering, background, overlap, video)
        vectors.append(step_vectors[[step for step, _ in labeled_steps]])
        sample_labels += [label for _, label in labeled_steps]
        groups += [labels.groups[video]] * len(labeled_steps)

    warnings = list(_iter_unused_range_warnings(name, outputs, labels, used_ranges))
    warnings += feature_set.describe_unmeasured(key)
    videos = frozenset(output.source for output in outputs)
    return Samples(
        name, feature_set, key, np.concatenate(vectors), np.array(sample_labels, str), groups, videos, warnings
    )


def _iter_unused_range_warnings(
    name: str, outputs: Sequence[SavedOutput], labels: Labels, used: set[tuple[str, LabeledRange]]
) -> Iterator[str]:
    """Warn about labeled ranges that cover no time step. `used` has the (path, range) pairs that do cover a step."""
    all_ranges = dict.fromkeys((output.source, labeled) for output in outputs for labeled in labels.get_ranges(output))
    unused = [pair for pair in all_ranges if pair not in used]
    if unused:
        video, labeled = unused[0]
        yield (
            f"{name}: no time step falls in {pluralize(len(unused), 'labeled range')}, such as "
            f"{labeled.describe()} in {video}; "
            "check that the times are seconds, or extract more frames with `extract --fps`"
        )


def _add_folder_names(labels: Labels, folder: Location) -> None:
    """Label the videos in `folder/CLASS/`, or in `folder/train/CLASS/` and `folder/test/CLASS/`."""
    root = parse_location(canonical_location(str(folder)))
    videos = labels.index.videos
    moved = {}
    if isinstance(root, Path):
        moved = _find_links(videos, root) | _find_moved_files(videos, root)
    current_paths = [path for video in videos for path in moved.get(video) or [video.path]]
    has_splits = _has_split_layout([_get_subfolders(root, path) for path in current_paths])
    class_folders = _find_class_folders(labels, root, moved, depth=2 if has_splits else 1)
    if not class_folders and isinstance(root, Path) and not root.exists():
        raise MissingInputError(f"{display_location(folder)}: no such folder")
    if not class_folders:
        raise SettingsError(
            f"{display_location(root)}: none of the extracted videos, such as {videos[0].path}, is in a "
            "subfolder of it",
            hints=[
                either(
                    "pass the folder that has one subfolder of videos per class",
                    Hint("the label files in it as {labels}"),
                )
            ],
        )
    if has_splits:
        _add_splits(labels, root, class_folders)
    else:
        for video, (label,) in class_folders.items():
            labels.add(video, LabeledRange(label))


def _has_split_layout(subfolders: Sequence[tuple[str, ...]]) -> bool:
    """Return whether the top folders of these paths are splits with classes inside, as in ("train", "cat")."""
    splits = {TRAIN_SPLIT, *HELD_OUT_SPLITS}
    top_folders = {names[0].lower() for names in subfolders if names}
    has_classes = any(len(names) > 1 and names[0].lower() in splits for names in subfolders)
    # `train` may also be a class, next to `car`. It counts as a split only if there is a test or validation folder too,
    # or no other folder.
    has_both_splits = TRAIN_SPLIT in top_folders and not top_folders.isdisjoint(HELD_OUT_SPLITS)
    return has_classes and (has_both_splits or top_folders <= splits)


def _add_splits(labels: Labels, root: Location, class_folders: Mapping[SavedVideo, tuple[str, ...]]) -> None:
    """Label the videos of the training split and of one held-out split, given each video's (split, class)."""
    splits = {split.lower() for split, _ in class_folders.values()}
    held_out_split = next((split for split in HELD_OUT_SPLITS if split in splits), None)
    for video, (split, label) in class_folders.items():
        if split.lower() in (TRAIN_SPLIT, held_out_split):
            labels.add(video, LabeledRange(label))
        if split.lower() == held_out_split:
            labels.held_out.add(video)
    used_folders = " or ".join(f"{split}/CLASS" for split in (TRAIN_SPLIT, held_out_split) if split in splits)
    for video in labels.index.videos:
        if video not in labels.ranges and _get_subfolders(root, video.path):
            labels.warnings.append(f"videos outside {used_folders}, such as {video.path}, are treated as unlabeled")
            break


def _find_class_folders(
    labels: Labels, root: Location, moved: Mapping[SavedVideo, list[str]], depth: int
) -> dict[SavedVideo, tuple[str, ...]]:
    """Return the folder names that label each video, and add warnings about moved videos to `labels`.

    For a video at `root/train/cat/a.mp4`, the names are `("train", "cat")` with `depth=2`, and `("train",)` with
    `depth=1`. `moved` has the current paths of each moved or linked video, or an empty list if it was not found.
    """

    def get_class_folder(path: str) -> tuple[str, ...] | None:
        names = _get_subfolders(root, path)
        return names[:depth] if len(names) >= depth else None

    unmoved_paths = {video.path for video in labels.index.videos if video not in moved}
    class_folders = {}
    relabeled, ambiguous, deleted = [], [], []
    for video in labels.index.videos:
        old_folder = get_class_folder(video.path)
        paths = moved.get(video) or [video.path]
        if video in moved and not moved[video] and old_folder is not None:
            deleted.append(video.path)
        elif video in moved and unmoved_paths.issuperset(paths):  # the new path has features of its own
            continue
        folder, *other_folders = {get_class_folder(path) for path in paths}
        if other_folders:
            ambiguous.append(video.path)
        elif folder is not None:
            class_folders[video] = folder
            if old_folder not in (None, folder):
                relabeled.append(video.path)
    for paths, problem in (
        (relabeled, "moved to another class folder, and labeled by the new folder; `extract` updates the paths"),
        (ambiguous, "moved, and now in several class folders, so not labeled"),
        (deleted, "no longer in a class folder, but still labeled by the old folder; `extract --prune` removes them"),
    ):
        if paths:
            labels.warnings.append(f"{pluralize(len(set(paths)), 'video')}, such as {paths[0]}: {problem}")
    return class_folders


def _get_subfolders(root: Location, path: str) -> tuple[str, ...]:
    """Return the names of the folders between `root` and a file: none if it is directly in `root`, or outside it."""
    parent = relative_parent(root, path)
    return () if parent is None else PurePosixPath(str(parent)).parts


def _find_links(videos: Sequence[SavedVideo], root: Path) -> dict[SavedVideo, list[str]]:
    """Return, for each video, the symlinks in the class folders of `root` that point to it.

    Only videos whose own path is outside the class folders, or in a hidden folder such as `.git`, are considered.
    """
    by_target = defaultdict[str, list[SavedVideo]](list)
    for video in videos:
        folders = _get_subfolders(root, video.path)
        if video.sources and (not folders or folders[0].startswith(".")):
            by_target[canonical_location(video.path)].append(video)
    links = defaultdict[SavedVideo, list[str]](list)
    if by_target:
        for file in walk_files(root):
            if file.parent != root:
                for video in by_target.get(canonical_location(str(file)), ()):
                    links[video].append(str(file))
    return links


def _find_moved_files(videos: Sequence[SavedVideo], root: Path) -> dict[SavedVideo, list[str]]:
    """For each video that is no longer at its recorded path, return the files below `root` with the same content.

    A missing video that is not found below `root` gets an empty list.
    """
    gone = [video for video in videos if video.sources and video.sources[0].is_gone]
    if not gone:
        return {}
    by_size = defaultdict[int | None, list[str]](list)
    for file in walk_files(root):
        with log_and_ignore(OSError, log, "Skipping %s", file):
            by_size[file.stat().st_size].append(str(file))
    moved = {}
    for video in gone:
        metadata = video.sources[0].metadata
        candidates = by_size[metadata.size_bytes]
        paths = [path for path in candidates if get_file_state(path, metadata) is FileState.PRESENT]
        if not paths and video.is_missing:  # the folder was moved or copied, and the content cannot be compared
            paths = _find_by_ending(video, root)
        if paths or video.is_missing:
            moved[video] = paths
    return moved


def _find_by_ending(video: SavedVideo, root: Path) -> list[str]:
    """Look for a video below `root` by the end of its old path, such as `cat/a.mp4`. Returns one path or none."""
    parts = split_path(video.path)
    candidates = (root.joinpath(*parts[start:]) for start in range(len(parts) - 1))
    for path in candidates:
        if path.is_relative_to(root) and path_exists(str(path)):
            return [str(path)]
    return []


def _add_table(labels: Labels, table: SegmentTable, name: str, label_column: str, group_column: str | None) -> None:
    """Add the rows of a segment table to `labels`. `name` identifies the table in messages."""
    if not table:
        raise SettingsError(f"{name}: has no rows")
    label_column = _find_column(table, label_column, name, "label_column")
    if group_column:
        group_column = _find_column(table, group_column, name, "group")
    videos_by_path = labels.index.match_paths(row.path for row in table)
    unlabeled_cells = []
    used_rows = []
    for row in table:
        if is_empty_range(row.start_seconds, row.end_seconds):  # covers no time step
            continue
        label = _read_cell_as_written(row, label_column)
        group = _read_cell_as_written(row, group_column or "")
        if is_missing_cell(label_column, label):
            unlabeled_cells.append(label)
        elif group_column and is_missing_cell(group_column, group):
            raise SettingsError(
                f"{name}: a row of {row.path} has no {group_column} (the cell is {group or 'empty'})",
                hints=[Hint("fill it in, or omit {group}")],
            )
        elif not videos_by_path[row.path]:
            labels.unmatched.add(display_location(row.path))
        else:
            used_rows.append(row)
            start = -math.inf if row.start_seconds is None else row.start_seconds
            end = math.inf if row.end_seconds is None else row.end_seconds
            for video in videos_by_path[row.path]:
                labels.add(video, LabeledRange(label, start, end), group if group_column else None)
    if unlabeled_cells:
        labels.warnings.append(_describe_unlabeled_rows(name, label_column, unlabeled_cells))
    for column in table.columns:
        if column.casefold() in SPLIT_COLUMNS and column != label_column:
            labels.split_warnings += _iter_split_warnings(name, column, used_rows)


def _iter_split_warnings(name: str, column: str, rows: Sequence[SegmentRow]) -> Iterator[str]:
    """Yield a warning if the column marks any of the rows for validation or testing."""
    cells = (_read_cell_as_written(row, column) for row in rows)
    marked = [cell for cell in cells if cell.casefold() in EVALUATION_CELLS]
    if not marked:
        return
    cause = (
        f"{name}: the column {column!r} holds nothing out, so training includes "
        f"{pluralize(len(marked), 'row')} marked {' or '.join(sorted(set(marked)))}"
    )
    hint = Hint(
        "to hold rows out, move them to held_out.csv, train with {save_classifier}, "
        "then evaluate with {classifier} and {labels}",
        save_classifier="classifier.safetensors",
        classifier="classifier.safetensors",
        labels="held_out.csv",
    )
    yield to_message(cause, hints=[hint])


def _describe_unlabeled_rows(name: str, label_column: str, cells: Sequence[str]) -> str:
    warning = f"{name}: ignored {pluralize(len(cells), 'row')} with an empty {label_column}"
    if markers := sorted(set(cells) - {""}):
        warning += f" or {', '.join(markers)}, which marks a missing value; if it is a class, rename it"
    return warning


def _read_cell_as_written(row: SegmentRow, column: str) -> str:
    """Return a class or group name as the file spells it, so that 1.1 and 1.10 stay distinct.

    The exception is 1.0, which is read as 1, because pandas may write integer classes as floats.
    """
    spelling = row.get_spellings().get(column)
    if spelling is None or re.fullmatch(r"-?\d+\.0+", spelling):
        return cell_text(row.columns.get(column))
    return spelling


def _find_column(table: SegmentTable, column: str, name: str, setting: str) -> str:
    """Return a column as the table spells it, ignoring case. `name` and `setting` are for the error message."""
    matches = [other for other in table.columns if other.casefold() == column.casefold()]
    if not table.columns:
        raise SettingsError(f"{name}: has no column {column!r}; add it")
    if not matches:
        unknown = unknown_name_message("column", column, table.columns)
        hints: list[str | Hint] = [f"besides paths and times, its columns are {format_columns(table.columns)}"]
        if column == "label":
            hints.append(Hint("{column_map} also names the labels", column_map="label=COLUMN"))
        raise SettingsError(Message("{}: {} (set with {})", name, unknown, Setting(setting)), hints=hints)
    return column if column in matches else matches[0]


def _find_covering_ranges(features: Features, ranges: Sequence[LabeledRange]) -> list[CoveredStep]:
    """Return a (step index, labeled ranges that cover the step) pair for each time step.

    A long step may be split into pieces. Each piece then gets its own pair, with the same step index.
    """
    starts, ends = np.array([(labeled.start, labeled.end) for labeled in ranges], float).T
    lookup = find_steps(features, TimeRanges(starts, ends))
    # For each time step, the labeled ranges that cover it.
    covering: list[list[LabeledRange]] = [[] for _ in lookup.steps]
    for labeled, covered_steps in zip(ranges, lookup.slices(), strict=True):
        for step_ranges in covering[covered_steps]:
            step_ranges.append(labeled)
    return list(zip(lookup.steps.tolist(), map(tuple, covering), strict=True))


def _label_steps(
    covering: Sequence[CoveredStep], background: str | None, overlap: Overlap, video: str
) -> list[tuple[int, str]]:
    """Return (step index, class) pairs. A step that spans two consecutive labels appears once with each class."""
    pairs = []
    for step, ranges in covering:
        if not ranges and background is not None:
            pairs.append((step, background))
        for labeled in ranges:
            simultaneous = [other for other in ranges if other is labeled or other.overlaps(labeled)]
            pairs.append((step, _choose_label(simultaneous, overlap, video)))
    return list(dict.fromkeys(pairs))


def _choose_label(ranges: Sequence[LabeledRange], overlap: Overlap, video: str) -> str:
    """Return the class of a time step that is in all of these ranges. Raises SettingsError if that is ambiguous.

    With `overlap="combine"`, the labels are joined. With "shortest", the shortest range wins, and a tie is ambiguous.
    With "refuse", any two different labels are ambiguous.
    """
    if overlap == "combine":
        return "+".join(sorted({labeled.label for labeled in ranges}))
    shortest, *others = sorted(ranges, key=lambda labeled: labeled.seconds)
    for other in others:
        if other.label != shortest.label and (overlap == "refuse" or other.seconds == shortest.seconds):
            hints = [Hint("use {overlap} for a class of both", overlap="combine")]
            if other.seconds > shortest.seconds:
                hints.append(Hint("{overlap} to prefer the shorter range", overlap="shortest"))
            raise SettingsError(
                f"{video}: the labels {shortest.describe()} and {other.describe()} overlap",
                hints=[either(*hints)],
            )
    return shortest.label
