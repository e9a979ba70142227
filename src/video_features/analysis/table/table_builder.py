"""Decides on the rows and columns of a table, and computes the rows one video at a time."""

import logging
from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import replace
from typing import Any

import numpy as np

from ...errors import SettingsError, escape_unprintable, pluralize
from ...media.timeline.segments import is_empty_range
from ...messages import Hint, Message, name_choices, shell_quote
from ...model_info.feature_traits import get_traits
from ...outputs.readers.index import OutputIndex
from ...outputs.readers.replaced_videos import ReplacedVideos
from ...outputs.readers.videos.saved_videos import SavedVideo
from ...outputs.segments import SegmentRow, SegmentTable
from ...results.quality_measures import MEASURE_UNITS, QUALITY
from ...results.selectors import name_models
from ...results.time_ranges import TimeRanges
from ...results.vectors import SHOTS, SPEECH
from ...storage.paths.locations import display_location
from ..progress import with_progress_bar
from ..search.query_model import QueryModel
from .columns import (
    ColumnGroup,
    DuplicateColumns,
    PredictionColumns,
    QualityColumns,
    SimilarityColumns,
    SourceColumns,
    TextColumn,
    TranscriptColumn,
    find_measure_columns,
    find_model_text_columns,
    find_number_columns,
    find_pairs_file,
    find_prediction_columns,
    find_text_column,
)
from .range_matching import choose_ranges
from .saved_videos import LoadedVideo, SavedRun

log = logging.getLogger(__name__)

GIVEN_PREFIX = "given_"  # added to a user's column if a computed column has the same name


class TableBuilder:
    """Computes the rows of a table. See `table` for the arguments.

    Attributes:
        columns: The type of each column after the path and the times. It is None for the columns of `segments`.
    """

    def __init__(
        self,
        run: SavedRun,
        per: str,
        segments: SegmentTable | None,
        texts: Sequence[str],
        feature: str | None,
        pairs_file: str | None,
        query_model: QueryModel | None,
    ) -> None:
        """Decide the table's rows and columns. The columns of the user's `segments` table come first."""
        if not run.find_labels(feature):
            choices = name_choices("feature", name_models(run.by_label))
            raise SettingsError(f"{run.name} has no feature {feature!r}", hints=[Hint("use {}", choices)])
        self._run = run
        self._segments = segments
        self._rows_label = self._choose_rows_label(per, feature)
        pairs_file = pairs_file or find_pairs_file(run.index.root)
        self._groups = list(self._choose_groups(texts, feature, pairs_file, query_model))
        user_columns = segments.columns if segments is not None else ()
        # Each of these groups takes only the names that are still free.
        self._groups += find_number_columns(run, self._get_computed_types())
        if self._rows_label is not None:
            self._groups += find_text_column(run, self._rows_label, self._get_computed_types())
        self._groups += find_model_text_columns(run, feature, [*self._get_computed_types(), *user_columns])
        self._groups += find_measure_columns(run, feature, self._get_computed_types())
        self._groups.sort(key=lambda group: isinstance(group, TextColumn))  # a time step's `text` ends its row
        computed_types = self._get_computed_types()
        # Rename the user's columns whose names collide with a computed column.
        self._user_column_names = _rename_taken(user_columns, list(computed_types))
        # The type of each column by name, or None for the user's columns.
        self.columns: dict[str, type | None] = {**dict.fromkeys(self._user_column_names.values()), **computed_types}

    def _get_computed_types(self) -> dict[str, type]:
        return {name: kind for group in self._groups for name, kind in group.types.items()}

    def _choose_rows_label(self, per: str, feature: str | None) -> str | None:
        """Return the label of the feature that gives one row per time step, or None for rows per video or segment.

        A label names a feature and its model, such as `clip ViT-B/32`. `per` is what a row of the table stands for.
        """
        run = self._run
        if per == "shot":
            if SHOTS not in run.by_label:
                raise SettingsError(f"{run.name} has no shots; {run.suggest_extraction(SHOTS)}")
            label = SHOTS
        elif per == "step":
            # Unless the user has chosen a feature, prefer the time steps of the quality measures.
            labels = [QUALITY] if feature is None and QUALITY in run.by_label else run.find_labels(feature)
            if labels != [SHOTS]:  # shots serve as time steps only if nothing else is selected
                labels = [label for label in labels if not get_traits(label).finds_shots]
            label = run.choose_label(run.narrow_labels(labels, feature), "time steps")
        else:
            return None
        run.warn_if_incomplete(label, "they get no rows")
        return label

    def _choose_groups(
        self, texts: Sequence[str], feature: str | None, pairs_file: str | None, query_model: QueryModel | None
    ) -> Iterator[ColumnGroup]:
        """Yield a group of columns for each kind of saved feature. Warns if some videos lack the feature."""
        run = self._run
        yield SourceColumns()
        if QUALITY in run.by_label:
            run.check_one_kind(QUALITY)
            run.warn_about_columns(QUALITY, MEASURE_UNITS, "their measures are empty")
            yield QualityColumns()
        yield from find_prediction_columns(run, feature)
        if labels := run.find_labels(SPEECH):
            label = run.choose_label(run.narrow_labels(labels, feature), "transcripts")
            run.warn_about_columns(label, ["transcript"], "their transcripts are empty")
            yield TranscriptColumn(label)
        if pairs_file is not None:
            yield DuplicateColumns(run.index, pairs_file)
        if texts:
            # `feature` selects the model for the texts only if that feature has embeddings to compare them with.
            if not any(output.has_embeddings for label in run.find_labels(feature) for output in run.by_label[label]):
                feature = query_model = None
            similarity = SimilarityColumns(run, texts, feature, query_model)
            run.check_one_kind(similarity.label)
            run.warn_if_incomplete(similarity.label, "their similarity is empty")
            yield similarity

    def explain_optional_columns(self) -> dict[str, str]:
        """Return hints by column name, for when `where` uses a column that this table does not have."""
        run = self._run
        duplicates_command = f"video-features duplicates {shell_quote(run.name)} --threshold COSINE"
        has_predictions = any(isinstance(group, PredictionColumns) for group in self._groups)
        prediction_hint = "prefix it with the feature" if has_predictions else "it needs `extract --show-pred`"
        return {
            **dict.fromkeys(MEASURE_UNITS, run.suggest_extraction(QUALITY)),
            **dict.fromkeys(("duplicate_group", "is_duplicate"), f"first run `{duplicates_command}`"),
            **dict.fromkeys(("prediction", "probability"), prediction_hint),
            "transcript": run.suggest_extraction(SPEECH),
            "similarity": Message("it needs {text}"),
            "similarity_2": Message("it needs a second {text}"),
            "duration": "use seconds for the row, or source_seconds for its video",
        }

    def iter_rows(self, progress: bool) -> Iterator[SegmentRow]:
        """Yield one row per given segment, per video, or per time step of the feature `_rows_label`."""
        self._run.index.warn_about_unfinished(self._run.reported_labels)
        self._run.index.warn_about_missing()
        replaced = ReplacedVideos(self._run.index, expects_all=True)
        if self._segments is not None:
            yield from self._annotate_segments(self._segments, replaced, progress)
        else:
            for saved in with_progress_bar(self._run.index.videos, "Videos", progress):
                video = _open_unless_replaced(saved, replaced)
                if video is None:
                    continue
                if self._rows_label is None:
                    yield from self._iter_video_row(video)
                else:
                    yield from self._iter_step_rows(video, self._rows_label)
        replaced.warn("left out")

    def _iter_video_row(self, video: LoadedVideo) -> Iterator[SegmentRow]:
        segment = video.saved_video.segment
        start = float(segment.start) if segment else None
        end = float(segment.end) if segment and segment.end else None
        return self._annotate(video, [SegmentRow(video.saved_video.path, start, end)])

    def _iter_step_rows(self, video: LoadedVideo, label: str) -> Iterator[SegmentRow]:
        """Yield a row for each time step of the feature `label`, which may be `shots`."""
        features = video.get(label)
        if features is None:  # this feature was not extracted for this video
            return
        are_shots = get_traits(label).finds_shots
        steps_of = None if are_shots else features
        ranges = TimeRanges(features.start_seconds.clip(0), features.end_seconds, steps_of, are_shots)
        times = zip(ranges.starts.tolist(), ranges.ends.tolist(), strict=True)
        for (start, end), cells in zip(times, self._compute_cells(video, ranges), strict=True):
            if are_shots:
                yield SegmentRow(video.saved_video.path, start, end, cells, features.fps)
            else:
                yield SegmentRow(video.saved_video.path, round(start, 6), round(end, 6), cells)

    def _annotate_segments(self, segments: SegmentTable, replaced: ReplacedVideos, progress: bool) -> list[SegmentRow]:
        """Add the computed columns to the user's rows.

        Rows are processed by video, but returned in their given order.
        """
        rows = [_rename_columns(row, self._user_column_names) for row in segments]
        left_out = set[int]()
        for saved, numbers in with_progress_bar(_assign_rows(self._run.index, rows).items(), "Videos", progress):
            video = _open_unless_replaced(saved, replaced)
            if video is None:
                left_out.update(numbers)
                continue
            annotated = self._annotate(video, [rows[number] for number in numbers])
            for number, row in zip(numbers, annotated, strict=True):
                rows[number] = row
        kept = (row for number, row in enumerate(rows) if number not in left_out)
        return [replace(row, columns=dict.fromkeys(self.columns) | dict(row.columns)) for row in kept]

    def _annotate(self, video: LoadedVideo, rows: Sequence[SegmentRow]) -> Iterator[SegmentRow]:
        """Add the computed columns to rows of one video. Time beyond the end of the video is ignored."""
        last = video.end_seconds
        starts = np.array([row.start_seconds or 0 for row in rows], float)
        ends = np.array([min(row.end_seconds or last, last) for row in rows], float).clip(min=starts)
        for row, cells in zip(rows, self._compute_cells(video, TimeRanges(starts, ends)), strict=True):
            if is_empty_range(row.start_seconds, row.end_seconds):  # covers no time step, so its added cells stay empty
                yield replace(row, path=video.saved_video.path)
            else:
                yield replace(row, path=video.saved_video.path, columns={**row.columns, **cells})

    def _compute_cells(self, video: LoadedVideo, ranges: TimeRanges) -> Iterator[dict[str, Any]]:
        columns: dict[str, Sequence[Any]] = {}
        for group in self._groups:
            columns.update(dict.fromkeys(group.types, [None] * len(ranges.starts)))
            columns.update(group.compute(video, ranges))
        return (dict(zip(columns, cells, strict=True)) for cells in zip(*columns.values(), strict=True))


def _open_unless_replaced(video: SavedVideo, replaced: ReplacedVideos) -> LoadedVideo | None:
    """Return a video with the outputs that describe its file, or None if all of them describe former content."""
    current = {label: output for label, output in video.outputs.items() if not replaced.includes(output)}
    if not current:
        return None
    return LoadedVideo(video if len(current) == len(video.outputs) else replace(video, outputs=current))


def _rename_columns(row: SegmentRow, names: dict[str, str]) -> SegmentRow:
    columns = {names[name]: cell for name, cell in row.columns.items()}
    return replace(row, columns=columns, written_as={names[name]: text for name, text in row.get_spellings().items()})


def _rename_taken(user_columns: Sequence[str], computed: Sequence[str]) -> dict[str, str]:
    """Map each of the user's columns to its name in the result. A name that clashes gets `GIVEN_PREFIX`."""
    names = {name: name for name in user_columns}
    renamed = [name for name in user_columns if name.lower() in map(str.lower, computed)]
    for name in renamed:
        while names[name] in user_columns:
            names[name] = GIVEN_PREFIX + names[name]
    if renamed:
        log.warning(
            "%s: computed again; the input table's own values are kept as %sNAME", ", ".join(renamed), GIVEN_PREFIX
        )
    return names


def _assign_rows(index: OutputIndex, rows: Sequence[SegmentRow]) -> dict[SavedVideo, list[int]]:
    """Return the indices of the rows of each video. Warns about rows without features."""
    videos = index.match_paths(row.path for row in rows)
    numbers_by_path = defaultdict[str, list[int]](list)
    for number, row in enumerate(rows):
        numbers_by_path[row.path].append(number)
    matched: dict[SavedVideo, list[int]] = defaultdict(list)
    for path, numbers in numbers_by_path.items():
        candidates = videos[path]  # several if time ranges of the video were extracted separately
        if candidates:
            choices = choose_ranges([video.segment for video in candidates], [rows[number] for number in numbers])
            for number, choice in zip(numbers, choices, strict=True):
                matched[candidates[choice]].append(number)
    unmatched = [row.path for row in rows if not videos[row.path]]
    if unmatched:
        example = escape_unprintable(display_location(unmatched[0]))
        if not matched:
            raise SettingsError(
                f"{index.name} has none of the table's videos, such as {example}, but paths such as "
                f"{index.videos[0].path}",
                hints=[Hint("correct the paths or {video_root}")],
            )
        count = pluralize(len(unmatched), "row")
        log.warning("%s has no features for %s, such as %s: the added cells are empty", index.name, count, example)
    return matched
