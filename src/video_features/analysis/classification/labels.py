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
from collections import Counter, defaultdict
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path, PurePath, PurePosixPath
from typing import Literal, cast

import numpy as np
import numpy.typing as npt

from ..._utils.logs import log_and_ignore
from ...errors import MissingInputError, SettingsError, pluralize
from ...inputs.scanning.folder_scan import list_tree_quietly
from ...inputs.scanning.globbing import walk_files
from ...inputs.segment_tables import build_segment_table, is_missing_cell
from ...inputs.tables.cells import cell_text, path_exists
from ...inputs.tables.column_mapping import format_columns
from ...inputs.video_lists import iter_annotated_videos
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
from ...settings.column_map import ColumnMap, parse_column_map
from ...storage.paths.locations import (
    Location,
    canonical_location,
    display_location,
    is_system_file,
    parse_location,
    relative_parent,
)
from ..progress import with_progress_bar
from .layer_keys import get_array_key, read_vectors
from .path_pattern import PathPattern, has_name

log = logging.getLogger(__name__)

LabelSource = str | os.PathLike[str] | SegmentTable
Overlap = Literal["refuse", "combine", "shortest"]
Per = Literal["step", "video"]
CoveredStep = tuple[int, tuple["LabeledRange", ...]]

TRAIN_SPLIT = "train"
HELD_OUT_SPLITS = ("test", "val", "valid", "validation")  # the first one that exists is evaluated
# Other spellings in a split column. As the names of folders, `training` and `testing` are classes.
SPLIT_SYNONYMS = {"training": TRAIN_SPLIT, "testing": "test", "valid": "val", "validation": "val"}
SPLIT_COLUMNS = ("split", "subset")
EVALUATION_CELLS = (*HELD_OUT_SPLITS, "testing", "eval", "dev")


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


@dataclass(frozen=True)
class Steps:
    """The embeddings of one output, sorted by `times`. A step's time is its midpoint, or the time of its frame."""

    vectors: Vectors
    starts: Times
    ends: Times
    times: Times


@dataclass(frozen=True)
class Samples:
    """The labeled embeddings of one array of one model.

    `vectors`, `labels`, `groups`, `paths` and `times` (start and end) have one item per sample. `missing` has the
    paths of the labeled videos without embeddings.
    """

    name: str
    feature_set: FeatureSet
    key: str
    vectors: Vectors
    labels: npt.NDArray[np.str_]
    groups: list[str]
    paths: list[str]
    times: Times
    videos: frozenset[str]
    missing: frozenset[str]
    warnings: list[str]


def read_labels(
    sources: LabelSource | Sequence[LabelSource] | None,
    index: OutputIndex,
    *,
    label_column: str,
    group_column: str | None,
    video_root: str | os.PathLike[str] | None,
    precut: bool | None = None,
    column_map: Mapping[str, str] | str | None = None,
    source_fps: float | None,
    test_sources: LabelSource | Sequence[LabelSource] | None = None,
    split_column: str | None = None,
    pattern: PathPattern | None = None,
) -> Labels:
    """Read segment tables, class folders or a pattern's names. Raises SettingsError if no output gets a label."""
    labels = Labels(index)
    main_sources, held_out_sources = list_sources(sources), list_sources(test_sources)
    column_map = parse_column_map(column_map).for_tables(len(main_sources) + len(held_out_sources))
    columns = {"label_column": label_column, "group": group_column, "split_column": split_column}
    # By setting, the columns that every source must have.
    required = {setting: column for setting, column in columns.items() if column and not has_name(pattern, column)}
    read = partial(
        _read_source,
        labels,
        columns=columns,
        required=required,
        video_root=video_root,
        source_fps=source_fps,
        precut=precut,
        column_map=column_map,
    )
    rows = [row for source in main_sources for row in read(source)]
    rows = _mark_held_out(labels, rows, held_out_sources, read, label_column)
    if not main_sources and has_name(pattern, label_column):
        _check_only_labels_required(required)
        rows += _list_other_videos(labels, rows)
    if pattern is not None:
        rows = _apply_pattern(labels, rows, pattern, label_column.casefold())
    if split_column is None:
        labels.warnings += _iter_pooled_source_warnings(main_sources)
        labels.split_warnings += _iter_split_warnings(rows, label_column.casefold())
    else:
        rows = _apply_split_column(labels, rows, split_column, label_column, pattern)
    if held_out_sources and not any(row.videos for row in rows if row.is_held_out):
        cause = Message("none of the labeled videos of {test_labels} has saved features")
        raise SettingsError(cause, hints=["extract them into the same folder as the training videos"])
    for row in rows:
        labeled = LabeledRange(row.cells[label_column.casefold()], row.start, row.end, row.is_held_out)
        if not row.videos:
            labels.unmatched.append((display_location(row.path), labeled))
        for video in row.videos:
            labels.add(video, labeled, row.cells[group_column.casefold()] if group_column else None)
    _check_labels(labels, label_column)
    return labels


def _read_source(
    labels: Labels,
    source: LabelSource,
    *,
    columns: dict[str, str | None],
    required: dict[str, str],
    video_root: str | os.PathLike[str] | None,
    source_fps: float | None,
    precut: bool | None,
    column_map: ColumnMap,
) -> list[LabelRow]:
    """Return the rows of one table or folder of classes. `columns` and `required` are {setting: column}."""
    if isinstance(source, SegmentTable):
        return _read_table(labels, source, "labels", columns, required)
    if not isinstance(source, str | os.PathLike):
        raise SettingsError(f"labels must be a file, a folder or a SegmentTable, got {type(source).__name__}")
    if os.fspath(source).endswith("/") or os.path.isdir(parse_location(source)):  # noqa: PTH112  # or a URL
        _check_only_labels_required(required)
        return _read_class_folders(labels, parse_location(source), required.get("label_column", "label"))
    if column_map.excludes("label") and required.get("label_column") == "label":
        raise SettingsError(
            Message("{column_map} says that no column holds labels"),
            hints=[Hint("name the column with {column_map}", column_map="label=COLUMN")],
        )
    nouns = zip(("labels", "groups", "splits"), columns.values(), strict=True)
    entries = iter_annotated_videos(
        source,
        video_root,
        source_fps,
        allow_names=True,
        precut=precut,
        column_map=column_map,
        named_columns=[column for column in columns.values() if column],
        used_columns={noun: [column] for noun, column in nouns if column},
    )
    table = build_segment_table(list(entries), column_map)
    return _read_table(labels, table, display_location(os.fspath(source)), columns, required)


def _mark_held_out(
    labels: Labels,
    rows: list[LabelRow],
    held_out_sources: Sequence[LabelSource],
    read: Callable[[LabelSource], list[LabelRow]],
    label_column: str,
) -> list[LabelRow]:
    """Return the rows with `is_held_out` set, followed by the rows of `held_out_sources`."""
    if not held_out_sources:  # a video in a test folder stays held out, even if a table labels it too
        held_out = {video for row in rows if row.is_held_out for video in row.videos}
        for row in rows:
            row.is_held_out = row.is_held_out or not held_out.isdisjoint(row.videos)
        return rows
    # A folder with splits gives its training split as `sources`, and its held-out split as `test_sources`.
    rows = [row for row in rows if not row.is_held_out]
    num_blank = len(labels.blank_rows)
    for source_rows in map(read, held_out_sources):
        test_rows = [row for row in source_rows if row.is_held_out] or source_rows
        rows += [replace(row, is_held_out=True) for row in test_rows]
    if len(labels.blank_rows) > num_blank and not any(row.is_held_out for row in rows):
        raise _explain_blank_labels(Message("every row of {test_labels}"), label_column, "test_labels")
    labels.held_out_sources = list(map(_name_source, held_out_sources))
    return rows


def list_sources(sources: LabelSource | Sequence[LabelSource] | None) -> list[LabelSource]:
    if isinstance(sources, list | tuple):
        return list(sources)
    return [] if sources is None else [cast("LabelSource", sources)]


def _name_source(source: LabelSource) -> str:
    return "a table" if isinstance(source, SegmentTable) else display_location(os.fspath(source))


def _check_only_labels_required(required: Mapping[str, str]) -> None:
    """Raise SettingsError if labels that do not come from a table would need further columns."""
    for setting, column in required.items():
        if setting != "label_column":
            cause = Message(
                "{} names a column, but labels from folders or paths have no {!r}", Setting(setting), column
            )
            hint = Hint("mark it as {} in {path_pattern}", f"{{{column}}}")
            raise SettingsError(cause, hints=[either(hint, "use a table with path and label")])


def _list_other_videos(labels: Labels, rows: Sequence[LabelRow]) -> list[LabelRow]:
    """Return a row without cells for each video of the folder's runs that is not in `rows`, even if it has failed."""
    index = labels.index
    listed = labels.excluded.union(video for row in rows for video in row.videos)
    others = [LabelRow(video.path, [video], {}) for video in index.videos if video not in listed]
    known = {video.path for video in index.videos} | {canonical_location(row.path) for row in rows if not row.videos}
    return others + [LabelRow(path, [], {}) for path in index.list_unfinished_paths() if path not in known]


def _apply_pattern(labels: Labels, rows: Sequence[LabelRow], pattern: PathPattern, label_column: str) -> list[LabelRow]:
    """Add the cells that the pattern finds to the rows, and return the rows without those that do not match."""
    kept, mismatches = [], set[str]()
    for row in rows:
        cells = pattern.match(row.path)
        # A video without features may be named by its ID. It stays, to be reported as missing.
        if cells is None and (row.videos or label_column not in row.cells):
            mismatches.add(display_location(row.path))
            continue
        for name, cell in (cells or {}).items():
            if row.cells.setdefault(name, cell) != cell:
                cause = Message(
                    "{}: its {} is {!r}, but {path_pattern} gives {!r}", row.path, name, row.cells[name], cell
                )
                raise SettingsError(cause, hints=["in the pattern, use another name or *"])
        kept.append(row)
    if mismatches:
        count = pluralize(len(mismatches), "video")
        problem = Message("{path_pattern} does not match {}, such as {}", count, min(mismatches))
        # Without the training videos or the held-out videos, the evaluation would follow another protocol.
        if {row.is_held_out for row in kept if row.videos} != {row.is_held_out for row in rows if row.videos}:
            hint = "each part must match a whole folder or file name, with its suffix, in every split"
            raise SettingsError(problem, hints=[hint])
        labels.warnings.append(to_message(problem, hints=["they are treated as unlabeled"]))
    return kept


def _normalize_split(name: str) -> str:
    return SPLIT_SYNONYMS.get(name.casefold(), name.casefold())


def _choose_held_out_split(splits: Collection[str]) -> str | None:
    return next((split for split in HELD_OUT_SPLITS if split in splits), None)


def _select_splits(rows: Sequence[LabelRow], splits: Sequence[str]) -> tuple[list[LabelRow], str | None]:
    """Given each row's split, return the rows of the training split and of one held-out split, and its name."""
    pairs = list(zip(rows, splits, strict=True))
    held_out = _choose_held_out_split({split for row, split in pairs if row.videos})
    kept = [replace(row, is_held_out=split == held_out) for row, split in pairs if split in (TRAIN_SPLIT, held_out)]
    return kept, held_out


def _explain_blank_labels(rows: str, label_column: str, setting: str) -> SettingsError:
    cause = Message("{} has an empty {}, so there is nothing to evaluate", rows, label_column)
    hint = Hint("omit {} to cross-validate, and to predict the unlabeled videos", Setting(setting))
    return SettingsError(cause, hints=[either("fill in the labels", hint)])


def _apply_split_column(
    labels: Labels, rows: Sequence[LabelRow], column: str, label_column: str, pattern: PathPattern | None
) -> list[LabelRow]:
    cells = [row.cells.get(column.casefold(), "") for row in rows]
    kept, held_out = _select_splits(rows, list(map(_normalize_split, cells)))
    if held_out is None:
        splits = set(map(_normalize_split, cells))
        for row in labels.blank_rows:
            from_path = None if pattern is None else pattern.match(row.path)
            cell = (row.cells | (from_path or {})).get(column.casefold(), "")
            if _normalize_split(cell) in set(HELD_OUT_SPLITS) - splits:
                raise _explain_blank_labels(f"every row whose {column} is {cell}", label_column, "split_column")
        values = format_columns(dict.fromkeys(cells))
        if len(splits) > 1 and splits.isdisjoint(["", TRAIN_SPLIT, *EVALUATION_CELLS]):
            hint = Hint("if these are folds, use {group} {folds} instead", group=column, folds=len(set(cells)))
            cause = Message("{split_column} needs train and test or val in {}, whose values are {}", column, values)
            raise SettingsError(cause, hints=[hint])
        raise SettingsError(
            f"no video with saved features has test or val as its {column}, whose values are {values}",
            hints=[either("extract the held-out videos", Hint("list them in {test_labels} instead"))],
        )
    labels.held_out_sources = [f"the rows whose {column} is {held_out}"]
    others = Counter(cell for cell in cells if _normalize_split(cell) not in (TRAIN_SPLIT, held_out))
    if others:
        count = pluralize(others.total(), "row")
        labels.warnings.append(
            f"ignored {count} whose {column} is not train or {held_out}, but {format_columns(others)}"
        )
    return kept


def _iter_pooled_source_warnings(sources: Sequence[LabelSource]) -> Iterator[str]:
    """Yield a warning if tables or folders with names such as `train.csv` and `test.csv` are both trained on."""
    names = {_normalize_split(PurePath(name).stem): name for name in map(_name_source, sources)}
    held_out = _choose_held_out_split(names)
    if TRAIN_SPLIT in names and held_out is not None:
        hint = Hint("to hold {} out, pass it as {test_labels}", held_out, test_labels=names[held_out])
        yield to_message(f"the labels train and {held_out} are pooled", hints=[hint])


def _check_labels(labels: Labels, label_column: str) -> None:
    """Raise SettingsError if no video got a label. Add warnings about unmatched videos and labels without an end."""
    if labels.unmatched:
        paths = {path for path, _ in labels.unmatched}
        missing = f"no saved features for {pluralize(len(paths), 'labeled video')}, such as {min(paths)}"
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
    paths: list[str] = []
    times = [np.zeros((0, 2))]
    used_ranges: set[tuple[str, LabeledRange]] = set()
    outputs = [output for output in feature_set.videos if labels.get_ranges(output) and output.count_measured(key)]
    for output in with_progress_bar(outputs, f"reading {name}", progress):
        video = output.source
        ranges = labels.get_ranges(output)
        if per == "video":
            mean = load_steps(output, key, per)
            step_vectors, starts, ends = mean.vectors, mean.starts, mean.ends
            covering = [(0, tuple(ranges))]  # the video is a single step, which all of its ranges cover
        else:
            features = output.load_measured(key)
            step_vectors, starts, ends = (
                read_vectors(output, features, key),
                features.start_seconds,
                features.end_seconds,
            )
            covering = _find_covering_ranges(features, ranges)
        for _, step_ranges in covering:
            used_ranges.update((video, labeled) for labeled in step_ranges)
        labeled_steps = _label_steps(covering, background, overlap, video)
        steps = [step for step, _ in labeled_steps]
        vectors.append(step_vectors[steps])
        times.append(np.column_stack([starts[steps], ends[steps]]))
        paths += [video] * len(steps)
        sample_labels += [label for _, label in labeled_steps]
        groups += [labels.groups[video]] * len(labeled_steps)

    warnings = list(_iter_unused_range_warnings(name, outputs, labels, used_ranges))
    warnings += feature_set.describe_unmeasured(key)
    videos = frozenset(output.source for output in outputs)
    missing = {video.path for video in labels.ranges} - videos
    warnings += _iter_missing_video_warnings(name, labels, missing)
    return Samples(
        name=name,
        feature_set=feature_set,
        key=key,
        vectors=np.concatenate(vectors),
        labels=np.array(sample_labels, str),
        groups=groups,
        paths=paths,
        times=np.concatenate(times),
        videos=videos,
        missing=frozenset(missing.union(path for path, _ in labels.unmatched)),
        warnings=warnings,
    )


def _iter_missing_video_warnings(name: str, labels: Labels, missing: Collection[str]) -> Iterator[str]:
    """Count the `missing` videos, which only have other outputs, and name the classes that have no video left."""
    if missing:
        yield f"{name}: no embeddings for {pluralize(len(missing), 'labeled video')}, such as {min(missing)}"
    classes = {labeled.label for labeled in labels} | {labeled.label for _, labeled in labels.unmatched}
    kept = {labeled.label for video, ranges in labels.ranges.items() if video.path not in missing for labeled in ranges}
    if kept and classes != kept:
        side = "training" if labels.held_out_sources else "labeled"
        if any(labeled.is_held_out for labeled in labels):
            side = "held-out"
        yield f"{name}: all {side} videos of these classes lack embeddings: {format_columns(sorted(classes - kept))}"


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


def _read_class_folders(labels: Labels, folder: Location, column: str) -> list[LabelRow]:
    """Return the videos in `folder/CLASS/`, or in `folder/train/CLASS/` and `folder/test/CLASS/`.

    The name of a video's class folder becomes its cell in `column`.
    """
    root = parse_location(canonical_location(str(folder)))
    videos = labels.index.videos
    moved = {}
    if isinstance(root, Path):
        moved = _find_links(videos, root) | _find_moved_files(videos, root)
    current_paths = [path for video in videos for path in moved.get(video) or [video.path]]
    has_splits = _has_split_layout([_get_subfolders(root, path) for path in current_paths])
    depth = 2 if has_splits else 1
    class_folders = _find_class_folders(labels, root, moved, depth)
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
    rows = []
    for video, folders in class_folders.items():
        path, *_ = moved.get(video) or [video.path]
        rows.append(LabelRow(path, [video], {column.casefold(): folders[-1]}))
    for path in _list_unextracted(labels.index, root, set(current_paths)):
        folders = _get_subfolders(root, path)
        if len(folders) >= depth:
            rows.append(LabelRow(path, [], {column.casefold(): folders[depth - 1]}))
    return _select_split_folders(labels, root, rows) if has_splits else rows


def _list_unextracted(index: OutputIndex, root: Location, extracted: Collection[str]) -> list[str]:
    """Return the videos that have no saved features: those in a local folder, or else those of the logged runs."""
    if isinstance(root, Path) and root.is_dir():
        # A folder of frames may have been extracted by a template such as `img_%05d.jpg`.
        folders = {os.path.dirname(path) for path in extracted}  # noqa: PTH120  # a Path is slower
        files = list_tree_quietly(root)
        # A scan takes only one kind of input, so add any other kind that was extracted, such as audio or images.
        suffixes = {os.path.splitext(path)[1] for path in extracted} - {file.suffix for file in files}  # noqa: PTH122
        if suffixes:
            suffixes &= {Path(path).suffix for path in extracted if Path(path).is_file()}  # not frames or templates
            files += [file for file in walk_files(root) if file.suffix in suffixes and not is_system_file(file.name)]
        paths = [path for path in map(str, files) if path not in folders]
    else:  # an archive or a URL
        paths = index.list_unfinished_paths()
    return [path for path in paths if path not in extracted and canonical_location(path) not in extracted]


def _has_split_layout(subfolders: Sequence[tuple[str, ...]]) -> bool:
    """Return whether the top folders of these paths are splits with classes inside, as in ("train", "cat")."""
    splits = {TRAIN_SPLIT, *HELD_OUT_SPLITS}
    top_folders = {names[0].lower() for names in subfolders if names}
    has_classes = any(len(names) > 1 and names[0].lower() in splits for names in subfolders)
    # `train` may also be a class, next to `car`. It counts as a split only if there is a test or validation folder too,
    # or no other folder.
    has_both_splits = TRAIN_SPLIT in top_folders and not top_folders.isdisjoint(HELD_OUT_SPLITS)
    return has_classes and (has_both_splits or top_folders <= splits)


def _select_split_folders(labels: Labels, root: Location, rows: Sequence[LabelRow]) -> list[LabelRow]:
    """Return the rows of the training folder and of one held-out folder."""
    splits = [_get_subfolders(root, row.path)[0].lower() for row in rows]
    kept, held_out = _select_splits(rows, splits)
    if held_out is not None:
        labels.held_out_sources.append(f"the folder {held_out}")
    intended = _choose_held_out_split(splits)
    if intended is not None and intended != held_out:
        count = pluralize(splits.count(intended), "video")
        labels.warnings.append(f"no saved features for the {count} in {intended}/CLASS, so that split is not evaluated")
    used_videos = {video for row in kept for video in row.videos}
    labels.excluded.update(video for row in rows for video in row.videos if video not in used_videos)
    used_folders = " or ".join(f"{split}/CLASS" for split in (TRAIN_SPLIT, held_out) if split in splits)
    for video in labels.index.videos:
        if video not in used_videos and _get_subfolders(root, video.path):
            labels.warnings.append(f"videos outside {used_folders}, such as {video.path}, are treated as unlabeled")
            break
    return kept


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


def _read_table(
    labels: Labels, table: SegmentTable, name: str, columns: Mapping[str, str | None], required: Collection[str]
) -> list[LabelRow]:
    """Return the labeled rows of a segment table. `name` identifies the table in messages.

    `columns` has the column that each setting names. Only those of the `required` settings must be in the table.
    """
    if not table:
        raise SettingsError(f"{name}: has no rows")
    own_names = {column.casefold() for column in table.columns}
    found = {
        setting: _find_column(table, column, name, setting)
        for setting, column in columns.items()
        if column and (setting in required or column.casefold() in own_names)
    }
    label_column, group_column = found.get("label_column"), found.get("group")
    used_columns = [*(column for column in table.columns if column.casefold() in SPLIT_COLUMNS), *found.values()]
    videos_by_path = labels.index.match_paths(row.path for row in table)
    rows, unlabeled_cells = [], []
    for row in table:
        if is_empty_range(row.start_seconds, row.end_seconds):  # covers no time step
            continue
        cells = {column.casefold(): _read_cell_as_written(row, column) for column in used_columns}
        if label_column and is_missing_cell(label_column, cells[label_column.casefold()]):
            unlabeled_cells.append(cells[label_column.casefold()])
            labels.excluded.update(videos_by_path[row.path])
            labels.blank_rows.append(LabelRow(row.path, videos_by_path[row.path], cells))
        elif group_column and is_missing_cell(group_column, cells[group_column.casefold()]):
            raise SettingsError(
                f"{name}: a row of {row.path} has no {group_column} "
                f"(the cell is {cells[group_column.casefold()] or 'empty'})",
                hints=[Hint("fill it in, or omit {group}")],
            )
        else:
            start = -math.inf if row.start_seconds is None else row.start_seconds
            end = math.inf if row.end_seconds is None else row.end_seconds
            videos = videos_by_path[row.path]
            path = _choose_path(row.path, videos[0].path) if videos else row.path
            rows.append(LabelRow(path, videos, cells, start, end))
    if label_column and unlabeled_cells:
        labels.warnings.append(_describe_unlabeled_rows(name, label_column, unlabeled_cells))
    return rows


def _choose_path(listed: str, extracted: str) -> str:
    """Return the path for a pattern to match: a listed link's own path, or else the path that was extracted."""
    absolute = os.path.abspath(listed)  # noqa: PTH100  # a Path is slower
    if absolute == extracted or not os.path.lexists(absolute):
        return extracted
    return absolute if os.path.realpath(absolute) == os.path.realpath(extracted) else extracted


def _iter_split_warnings(rows: Sequence[LabelRow], label_column: str) -> Iterator[str]:
    """Yield a warning if a column such as `split` marks any training row for validation or testing."""
    for column in SPLIT_COLUMNS:
        cells = (row.cells.get(column, "") for row in rows if row.videos and not row.is_held_out)
        marked = [cell for cell in cells if cell.casefold() in EVALUATION_CELLS]
        if not marked or column == label_column:
            continue
        cause = (
            f"the column {column!r} holds nothing out, so training includes "
            f"{pluralize(len(marked), 'row')} marked {' or '.join(sorted(set(marked)))}"
        )
        hints = [Hint("move them to a table for {test_labels}")]
        if _choose_held_out_split(set(map(_normalize_split, marked))):  # not for `dev` or `eval`
            hints.insert(0, Hint("hold them out with {split_column}", split_column=column))
        yield to_message(cause, hints=[either(*hints)])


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
