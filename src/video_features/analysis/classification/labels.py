"""Reads labels from tables, class folders or paths, and decides which of them are held out."""

import math
import os
import re
from collections import Counter
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path, PurePath
from typing import cast

from ..._utils.data_frames import is_data_frame
from ...errors import SettingsError, pluralize
from ...inputs.segment_tables import build_segment_table, is_missing_cell
from ...inputs.tables.cells import cell_text
from ...inputs.tables.column_mapping import format_columns
from ...inputs.tables.data_frame_rows import TableSource, name_table
from ...inputs.video_lists import iter_annotated_videos
from ...media.timeline.segments import is_empty_range
from ...messages import Hint, Message, Setting, either, to_message
from ...outputs.readers.index import OutputIndex
from ...outputs.segments import SegmentRow, SegmentTable
from ...settings import unknown_name_message
from ...settings.column_map import ColumnMap, parse_column_map
from ...storage.paths.locations import canonical_location, display_location, parse_location
from .class_folders import read_class_folders
from .cut_clips import CLIP_COLUMN, labels_clips
from .label_set import (
    HELD_OUT_SPLITS,
    TRAIN_SPLIT,
    LabeledRange,
    LabelRow,
    Labels,
    choose_held_out_split,
    select_splits,
)
from .missing_videos import describe_unmatched
from .path_pattern import PathPattern, has_name

LabelSource = TableSource | SegmentTable

# Other spellings in a split column. As the names of folders, `training` and `testing` are classes.
SPLIT_SYNONYMS = {"training": TRAIN_SPLIT, "testing": "test", "valid": "val", "validation": "val"}
SPLIT_COLUMNS = ("split", "subset")
EVALUATION_CELLS = (*HELD_OUT_SPLITS, "testing", "eval", "dev")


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
    if isinstance(source, str | os.PathLike):
        if os.fspath(source).endswith("/") or os.path.isdir(parse_location(source)):  # noqa: PTH112  # or a URL
            _check_only_labels_required(required)
            return read_class_folders(labels, parse_location(source), required.get("label_column", "label"))
    elif not is_data_frame(source):
        found = type(source).__name__
        raise SettingsError(f"labels must be a file, a folder, a DataFrame or a SegmentTable, got {found}")
    if column_map.excludes("label") and required.get("label_column") == "label":
        raise SettingsError(
            Message("{column_map} says that no column holds labels"),
            hints=[Hint("name the column with {column_map}", column_map="label=COLUMN")],
        )
    if isinstance(source, str | os.PathLike) and labels_clips(source, labels.index, column_map, video_root):
        labels.clip_folders.append(Path(source).parent.expanduser().resolve())
        if video_root is None:
            video_root = PurePath(source).parent
        # The table's own times count in the sources. Only times that the user maps along with the clips are used.
        has_clip_times = "path" in column_map and column_map.has_times
        without_times = {} if has_clip_times else {"start_seconds": "", "end_seconds": ""}
        clip_map = {**column_map, "path": CLIP_COLUMN, **without_times, "id": ""}
        column_map = replace(column_map, entries=tuple(clip_map.items()))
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
    return _read_table(labels, table, _name_source(source), columns, required)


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
    return "a table" if isinstance(source, SegmentTable) else display_location(name_table(source))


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


def _explain_blank_labels(rows: str, label_column: str, setting: str) -> SettingsError:
    cause = Message("{} has an empty {}, so there is nothing to evaluate", rows, label_column)
    hint = Hint("omit {} to cross-validate, and to predict the unlabeled videos", Setting(setting))
    return SettingsError(cause, hints=[either("fill in the labels", hint)])


def _apply_split_column(
    labels: Labels, rows: Sequence[LabelRow], column: str, label_column: str, pattern: PathPattern | None
) -> list[LabelRow]:
    cells = [row.cells.get(column.casefold(), "") for row in rows]
    kept, held_out = select_splits(rows, list(map(_normalize_split, cells)))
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
    held_out = choose_held_out_split(names)
    if TRAIN_SPLIT in names and held_out is not None:
        hint = Hint("to hold {} out, pass it as {test_labels}", held_out, test_labels=names[held_out])
        yield to_message(f"the labels train and {held_out} are pooled", hints=[hint])


def _check_labels(labels: Labels, label_column: str) -> None:
    """Raise SettingsError if no video got a label. Add warnings about unmatched videos and labels without an end."""
    if labels.unmatched:
        missing = describe_unmatched(labels)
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
        if choose_held_out_split(set(map(_normalize_split, marked))):  # not for `dev` or `eval`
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
