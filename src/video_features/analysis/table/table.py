"""The function `table`."""

from __future__ import annotations

import os
from collections.abc import Iterable, Iterator, Sequence
from contextlib import closing, contextmanager
from typing import Literal, get_args, overload

from ...errors import SettingsError, short_repr
from ...inputs.segment_tables import read_segment_table
from ...outputs.readers.guard_inputs import folder_inputs
from ...outputs.readers.index import open_index
from ...outputs.segments import (
    SegmentRow,
    SegmentTable,
    check_segment_path,
    protect_inputs,
    save_segments,
)
from ...results.vectors import SHOTS
from ...settings import unknown_name_message
from ...settings.parsing import check_not_empty
from ...storage.locations import parse_location
from ...storage.write_guard import WriteGuard
from .columns import list_pairs_files
from .row_store import RowStore
from .saved_videos import SavedRun
from .table_builder import TableBuilder

Per = Literal["video", "shot", "segment", "step"]
PathLike = str | os.PathLike[str]


@overload
def table(
    output_path: PathLike,
    *,
    per: Per | None = ...,
    segments: PathLike | Iterable[SegmentRow] | None = ...,
    where: str | None = ...,
    text: str | Sequence[str] = ...,
    feature: str | None = ...,
    duplicates: PathLike | None = ...,
    save_to: None = ...,
    source_fps: float | None = ...,
    video_root: PathLike | None = ...,
    progress: bool = ...,
) -> SegmentTable: ...
@overload
def table(
    output_path: PathLike,
    *,
    per: Per | None = ...,
    segments: PathLike | Iterable[SegmentRow] | None = ...,
    where: str | None = ...,
    text: str | Sequence[str] = ...,
    feature: str | None = ...,
    duplicates: PathLike | None = ...,
    save_to: PathLike,
    source_fps: float | None = ...,
    video_root: PathLike | None = ...,
    progress: bool = ...,
) -> None: ...
def table(
    output_path: PathLike,
    *,
    per: Per | None = None,
    segments: PathLike | Iterable[SegmentRow] | None = None,
    where: str | None = None,
    text: str | Sequence[str] = (),
    feature: str | None = None,
    duplicates: PathLike | None = None,
    save_to: PathLike | None = None,
    source_fps: float | None = None,
    video_root: PathLike | None = None,
    progress: bool = False,
) -> SegmentTable | None:
    """Tabulate saved features: one row per video, shot, segment or time step, for `cut`, pandas or a spreadsheet.

        shots = table("run", per="shot", where="seconds > 2 and object_motion > 0.01")

    Each row has its duration (`seconds`) and the `width`, `height`, `fps` and `source_seconds` of its video. As far as
    they were extracted, it also has the measures of `quality`, the top `prediction` and its `probability`, the
    `transcript`, `duplicate_group` and `is_duplicate`. Unknown values are None.

    Args:
        output_path: Path or URL of an output folder.
        per: What a row is. By default, a video, or a segment if `segments` is given.
        segments: A segment table or its file. Its rows keep their order and their columns.
        where: An SQL condition on the columns, in SQLite's dialect. Only matching rows are kept.
        text: One or more texts. The columns `similarity`, `similarity_2` and so on have the mean cosine similarity of
            the row's embeddings to each of them.
        feature: The feature or model that provides time steps, predictions and embeddings, if several could. Time
            steps are by default those of `quality`.
        duplicates: The table of pairs from `find_duplicates`. By default, the one in `output_path/duplicates`.
        save_to: Stream the rows into this file or URL, in the format of its suffix, instead of returning them.
        source_fps: The frame rate, if the file `segments` has frame numbers and no `fps` column.
        video_root: The folder or URL that the paths in the file `segments` are relative to.
        progress: Show a progress bar on a terminal.

    Returns:
        The matching rows, or None with `save_to`.

    Raises:
        SettingsError: An argument is invalid, or needs a feature that was not extracted.
        OutputError: The features cannot be read, or the file cannot be written.
    """
    guard = guard_table(output_path, segments, duplicates, save_to)
    builder = prepare_table(output_path, per, segments, text, feature, duplicates, source_fps, video_root)
    with select_rows(builder, where, progress) as rows:
        if save_to is None:
            return protect_inputs(SegmentTable(rows, builder.columns), guard)
        save_segments(rows, save_to, builder.columns, guard)
    return None


def guard_table(
    output_path: PathLike, segments: object, duplicates: PathLike | None, save_to: PathLike | None
) -> WriteGuard:
    """Return the guard of the inputs of `table`, after checking the destination."""
    default_pairs = list_pairs_files(parse_location(output_path))
    guard = WriteGuard(folder_inputs(output_path), segments, duplicates, *default_pairs)
    if save_to is not None:
        check_segment_path(save_to)
        guard.check(save_to)
    return guard


def prepare_table(
    output_path: PathLike,
    per: str | None,
    segments: PathLike | Iterable[SegmentRow] | None,
    text: str | Sequence[str],
    feature: str | None,
    duplicates: PathLike | None,
    source_fps: float | None,
    video_root: PathLike | None,
) -> TableBuilder:
    """Check the arguments of `table`, and list the outputs."""
    check_not_empty("output_path", os.fspath(output_path))
    if per not in (None, *get_args(Per)):
        raise SettingsError(unknown_name_message("per", per, get_args(Per)))
    if segments == SHOTS:  # as for `extract`
        raise SettingsError("--segments takes a table; for one row per shot, use --per shot")
    if segments is None and per == "segment":
        raise SettingsError("--per segment needs a table of time ranges: pass --segments FILE")
    if segments is not None and per not in (None, "segment"):
        raise SettingsError(f"--segments gives one row per segment, not per {per}; omit one of --segments and --per")
    texts = [text] if isinstance(text, str) else list(text)
    if not all(isinstance(one, str) and one.strip() for one in texts):
        raise SettingsError(f"--text needs words to compare with, got {short_repr(text)}")
    if isinstance(segments, str | os.PathLike):
        segments = read_segment_table(segments, source_fps, video_root, allow_names=True)
    elif segments is not None and not isinstance(segments, SegmentTable):
        segments = SegmentTable(segments)
    pairs_file = None if duplicates is None else os.fspath(duplicates)
    return TableBuilder(SavedRun(open_index(output_path)), per or "video", segments, texts, feature, pairs_file)


@contextmanager
def select_rows(builder: TableBuilder, where: str | None, progress: bool) -> Iterator[RowStore]:
    """Compute all rows, after checking the condition."""
    if where is not None and not (isinstance(where, str) and where.strip()):
        raise SettingsError(f'--where needs a condition, such as "seconds > 2", got {short_repr(where)}')
    with closing(RowStore(builder.columns, where, builder.explain_optional_columns())) as store:
        store.fill(builder.iter_rows(progress))
        yield store
