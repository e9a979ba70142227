"""The function `table`."""

import os
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import closing, contextmanager
from typing import Literal, NamedTuple, get_args

from ..._utils.data_frames import COLUMN_HINT, is_data_frame, reject_data_frame
from ..._utils.hints import names_unsupported_libraries
from ...errors import SettingsError, short_repr
from ...inputs.segment_tables import build_segment_table
from ...inputs.tables.data_frame_rows import TableSource
from ...inputs.video_lists import iter_annotated_videos
from ...messages import Hint, Message, Setting
from ...outputs.readers.guard_inputs import folder_inputs
from ...outputs.readers.index import load_index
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
from ...storage.paths.locations import parse_location
from ...storage.write_guard import WriteGuard
from ..search.query_model import FeatureInput, open_query_model
from ..unused_options import warn_about_unused
from .columns import list_pairs_files
from .condition import list_names
from .row_store import RowStore
from .saved_videos import SavedRun
from .table_builder import TableBuilder

Per = Literal["video", "shot", "segment", "step"]
PathLike = str | os.PathLike[str]


class OpenTable(NamedTuple):
    """A table's matching rows (on disk) and its column types.

    `guard` keeps the table's input files from being overwritten.
    """

    rows: RowStore
    columns: dict[str, type | None]
    guard: WriteGuard


@names_unsupported_libraries
def table(
    folder: PathLike,
    *,
    per: Per | None = None,
    segments: TableSource | Iterable[SegmentRow] | None = None,
    where: str | None = None,
    text: str | Sequence[str] = (),
    feature: FeatureInput | None = None,
    duplicates: PathLike | None = None,
    output: PathLike | None = None,
    source_fps: float | None = None,
    video_root: PathLike | None = None,
    precut: bool | None = None,
    column_map: Mapping[str, str] | str | None = None,
    progress: bool = False,
) -> SegmentTable:
    """Tabulate saved features: one row per video, shot, segment or time step, for `cut`, pandas or a spreadsheet.

        shots = table("run", per="shot", where="seconds > 2 and object_motion > 0.01")

    Each row has its duration (`seconds`) and the `width`, `height`, `fps` and `source_seconds` of its video. Depending
    on what was extracted, it also has the measures of `quality`, the top `prediction` and its `probability`, the
    `transcript`, `duplicate_group` and `is_duplicate`. Each question of `ask` is a column. So are the texts of
    `caption` or of your own model, under the feature's name. A row per time step ends with the step's saved `text`, if
    its feature has texts. Unknown values are None.

    Args:
        folder: Path or URL of an output folder.
        per: What each row of the table describes. By default, a video, or a segment if `segments` is given.
        segments: A segment table, its file or a DataFrame. Its rows keep their order and their columns.
        where: An SQL condition on the columns, in SQLite's dialect. Only matching rows are kept.
        text: One or more texts. The columns `similarity`, `similarity_2` and so on have the mean cosine similarity of
            the row's embeddings to each of them.
        feature: The feature or model that provides time steps, predictions and embeddings, if the folder has several.
            By default, `quality` provides the time steps. For `text`, pass your own model as in `search`.
        duplicates: The table of pairs from `find_duplicates`. By default, the table in `folder/duplicates`.
        output: Path or URL of a file to save the rows in, in the format of its suffix.
        source_fps: The frame rate, if the file or DataFrame `segments` has frame numbers and no `fps` column.
        video_root: The folder or URL that the paths in the file or DataFrame `segments` are relative to.
        precut: Whether each video file is already cut to its row's time range, so that the whole file is used. By
            default, this is detected from the files' durations.
        column_map: The columns of the file or DataFrame `segments`, if they cannot be guessed. See `read_list`.
        progress: Show a progress bar on a terminal.

    Returns:
        The matching rows.

    Raises:
        SettingsError: An argument is invalid, or needs a feature that was not extracted.
        OutputError: The features cannot be read, or the file cannot be written.
    """
    with open_table(
        folder,
        per=per,
        segments=segments,
        where=where,
        text=text,
        feature=feature,
        duplicates=duplicates,
        output=output,
        source_fps=source_fps,
        video_root=video_root,
        precut=precut,
        column_map=column_map,
        progress=progress,
    ) as (rows, columns, guard):
        return protect_inputs(SegmentTable(rows, columns), guard)


@contextmanager
def open_table(
    folder: PathLike,
    *,
    per: str | None = None,
    segments: TableSource | Iterable[SegmentRow] | None = None,
    where: str | None = None,
    text: str | Sequence[str] = (),
    feature: FeatureInput | None = None,
    duplicates: PathLike | None = None,
    output: PathLike | None = None,
    source_fps: float | None = None,
    video_root: PathLike | None = None,
    precut: bool | None = None,
    column_map: Mapping[str, str] | str | None = None,
    progress: bool = False,
) -> Iterator[OpenTable]:
    """Like `table`, but in bounded memory: the rows stay in temporary files until the block ends."""
    reject_data_frame("duplicates", duplicates)
    reject_data_frame("text", text, COLUMN_HINT)
    # The guard keeps `output` from overwriting an input, including the folder's own table of duplicate pairs.
    default_pairs = list_pairs_files(parse_location(folder))
    guard = WriteGuard(folder_inputs(folder), segments, duplicates, *default_pairs)
    if output is not None:
        check_segment_path(output)
        guard.check(output)
    texts = [text] if isinstance(text, str) else list(text)
    _check_arguments(folder, per, segments, texts, where)
    if isinstance(segments, str | os.PathLike) or is_data_frame(segments):
        named = list_names(where or "")
        entries = iter_annotated_videos(
            segments,
            video_root,
            source_fps,
            allow_names=True,
            precut=precut,
            column_map=column_map,
            named_columns=named,
        )
        segments = build_segment_table(list(entries), column_map)
    else:
        reason = Message("without a file as {segments}")
        warn_about_unused(reason, source_fps=source_fps, video_root=video_root, precut=precut)
        if column_map:
            raise SettingsError(Message("{column_map} needs a file as {segments}"))
        if segments is not None and not isinstance(segments, SegmentTable):
            given_rows = list(segments)
            if any(map(is_data_frame, given_rows)):
                raise SettingsError(Message("{segments} takes one DataFrame"), hints=["concatenate them"])
            segments = SegmentTable(given_rows)
    pairs_file = None if duplicates is None else os.fspath(duplicates)
    selector, query_model = open_query_model(feature, folder)
    run = SavedRun(load_index(folder), selector, where)
    builder = TableBuilder(run, per or "video", segments, texts, selector, pairs_file, query_model)
    with closing(RowStore(builder.columns, where, builder.explain_optional_columns())) as rows:
        rows.fill(builder.iter_rows(progress))
        if output is not None:
            save_segments(rows, output, builder.columns, guard)
        yield OpenTable(rows, builder.columns, guard)


def _check_arguments(
    folder: PathLike, per: str | None, segments: object, texts: Sequence[str], where: str | None
) -> None:
    check_not_empty(Setting("folder"), os.fspath(folder))
    if per not in (None, *get_args(Per)):
        raise SettingsError(unknown_name_message("per", per, get_args(Per)))
    if isinstance(segments, str) and segments == SHOTS:  # valid for `extract`, and therefore a likely mistake here
        raise SettingsError(
            Message("{segments} takes a table"), hints=[Hint("for one row per shot, use {per}", per="shot")]
        )
    if segments is None and per == "segment":
        raise SettingsError(
            Message("{per} needs a table of time ranges", per="segment"),
            hints=[Hint("pass {segments}", segments="FILE")],
        )
    if segments is not None and per not in (None, "segment"):
        raise SettingsError(
            Message("{segments} gives one row per segment, not per {}", per),
            hints=[Hint("omit one of {segments} and {per}")],
        )
    for text in texts:
        if not (isinstance(text, str) and text.strip()):
            raise SettingsError(Message("{text} needs words to compare with, got {}", short_repr(text)))
    if where is not None and not (isinstance(where, str) and where.strip()):
        raise SettingsError(Message('{where} needs a condition, such as "seconds > 2", got {}', short_repr(where)))
