"""Reads tables of time ranges: into a `SegmentTable` with all columns, or into a `SegmentFile` for `--segments`.

Columns are typed as by `pandas.read_csv`, except that IDs and file names always keep their spelling:

    score    take    label    video_id
    0.10     007     walk     NA
    1E-3     12      NA       1e5
    NA       NA      3        x

    float    text    text     text, including NA
"""

import logging
import math
import os
import re
from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from decimal import Decimal
from functools import cached_property
from pathlib import PurePath
from typing import Any

from .._utils.hints import names_unsupported_libraries
from ..errors import MediaError, SettingsError, escape_unprintable
from ..media import MediaSource
from ..media.sources.memory_sources import PIPE_LOCATION
from ..media.timeline.segments import Segment
from ..media.video_spec import Video, has_empty_range
from ..messages import Message
from ..outputs.readers.videos.saved_videos import SavedVideo, split_path
from ..outputs.readers.videos.video_names import Match, VideoNames, describe_file, list_stems
from ..outputs.segments import SegmentRow, SegmentTable, is_missing, parse_cell
from ..outputs.stored_texts import CONTENT_DIGEST_DIGITS, ContentDigest, ContentKind
from ..results.vectors import SEGMENTING_FEATURES
from ..settings.column_map import ColumnMap, parse_column_map
from ..storage.atomic_write import short_hash
from ..storage.paths.locations import absolute_path, canonical_location, display_location, get_address, is_remote
from ..storage.paths.member_paths import get_holding_file
from .tables.cells import TableRow, TextCell, cell_text, path_exists, to_plain_items
from .tables.columns import PATH_ROLES, column_role
from .tables.data_frame_rows import TableSource
from .tables.label_files import video_stems
from .tables.precut import PrecutDetector, Verdict, get_duration, may_be_precut
from .tables.table_summary import OUTPUT_NAMES
from .video_lists import iter_annotated_videos, read_segments

log = logging.getLogger(__name__)

ZERO_PADDED = re.compile(r"\s*0\d+\s*")


@names_unsupported_libraries
def read_segment_table(
    file: TableSource,
    source_fps: float | None = None,
    video_root: str | os.PathLike[str] | None = None,
    *,
    allow_names: bool = False,
    precut: bool | None = None,
    column_map: Mapping[str, str] | str | None = None,
) -> SegmentTable:
    """Read a table of time ranges with its further columns: CSV, JSON, Parquet, .xlsx, EDL, subtitles or labels.

    Column names such as `video`, `start` and `duration` are recognized, as by `read_list`. Columns of CSV and .xlsx
    are typed as by pandas, with None for markers such as `NA`, and for empty cells among numbers. IDs such as `007`
    stay text.

    Args:
        file: The path or URL of the table, `-` for standard input, or a DataFrame, as for `read_list`.
        source_fps: The frame rate, for a table that uses frame numbers and has no `fps` column.
        video_root: The folder or URL that contains the videos, or a pattern such as `videos/{youtube_id}.mp4`.
        allow_names: Accept the names or IDs of videos as paths, even if there are no such files.
        precut: Whether each file is already trimmed to its row's time range, and should be read in full. By default,
            this is detected from the files' durations.
        column_map: The columns of the table, if they cannot be guessed. See `read_list`.

    Raises:
        SettingsError: The table cannot be read or is ambiguous. The message names the line.
    """
    entries = iter_annotated_videos(
        file, video_root, source_fps, allow_names, precut, column_map, used_columns=OUTPUT_NAMES
    )
    return build_segment_table(list(entries), column_map)


def build_segment_table(
    entries: Sequence[tuple[Video, TableRow]], column_map: Mapping[str, str] | str | None
) -> SegmentTable:
    """Return the rows of `iter_annotated_videos` as a table with typed columns."""
    is_untyped = any(row.separator for _, row in entries)  # CSV or .xlsx
    records = [row.cells for _, row in entries]
    spellings = type_columns(records, is_untyped=is_untyped)
    has_ids = not parse_column_map(column_map).excludes("id")
    return SegmentTable(
        SegmentRow(
            video.path, video.start_seconds, video.end_seconds, record, written_as=written_as, is_named_by_id=has_ids
        )
        for (video, _), record, written_as in zip(entries, records, spellings, strict=True)
    )


def type_columns(records: list[dict[str, Any]], *, is_untyped: bool) -> list[dict[str, str]]:
    """Convert the cells of all rows to typed values, in place.

    Returns:
        For each row, {column: original text} for the cells whose spelling is lost, such as "0.10", which becomes 0.1.
    """
    spellings: list[dict[str, str]] = [{} for _ in records]
    for name in {name for record in records for name in record} - {"id"}:
        cells: list[Any] = [record.get(name) for record in records]
        if is_untyped:
            values = _type_text_column(name, cells)
        elif Decimal in map(type, cells):  # typed by their text, as in CSV, which also keeps all their digits
            cells = [f"{cell:f}" if isinstance(cell, Decimal) else cell for cell in cells]
            values = _parse_uniform(cells) or cells
        else:
            values = _type_mixed_column(name, cells)
        for record, written_as, cell, value in zip(records, spellings, cells, values, strict=True):
            if name in record:
                record[name] = value
            was_converted = isinstance(cell, str) and not isinstance(value, str)
            if was_converted and cell.strip() != _format_value(value):
                written_as[name] = cell.strip()
    return spellings


def is_missing_cell(column: str, value: Any) -> bool:
    """Return whether a cell has no value. In a column of paths or IDs, `NA` counts as a real name."""
    if isinstance(value, str) and _holds_names(column):
        return not value.strip()
    return is_missing(value)


def parse_names(names: Sequence[str]) -> list[Any]:
    """Convert IDs or class names to numbers or booleans, but only if all keep their spelling ("007" would not)."""
    values = _parse_uniform(names)
    if values is not None and all(cell_text(value) == name for value, name in zip(values, names, strict=True)):
        return values
    return [str(name) if name else None for name in names]


def _holds_names(column: str) -> bool:
    return column_role(column) in PATH_ROLES


def _type_text_column(name: str, cells: Sequence[Any]) -> list[Any]:
    """Convert a CSV or .xlsx column of strings to numbers or booleans if possible. `NA` and the like become None."""
    if _holds_names(name):
        return parse_names(cells)
    values = _parse_uniform(cells)
    if values is not None:
        return values
    return [None if _is_missing_marker(cell) else str(cell) for cell in cells]


def _is_missing_marker(cell: Any) -> bool:
    """Return whether a cell is a marker such as `NA`. An empty cell is not a marker, and stays an empty string."""
    return cell != "" and is_missing(cell) and not isinstance(cell, TextCell)


def _type_mixed_column(name: str, cells: Sequence[Any]) -> list[Any]:
    """Unify a JSON or Parquet column's types. Strings are parsed only if mixed with numbers: `[0.5, "1e-3"]`."""
    cells = [None if isinstance(cell, float) and is_missing(cell) else to_plain_items(cell) for cell in cells]
    types = set(map(type, cells))
    if str in types and types & {int, float, bool} and not _holds_names(name):
        return _parse_uniform(cells) or cells
    return cells


def _parse_uniform(cells: Sequence[Any]) -> list[Any] | None:
    """Return the values of a column of only numbers or only booleans, or None for any other column."""
    values = []
    for cell in cells:
        value = parse_cell(cell) if isinstance(cell, str) else cell
        if isinstance(cell, TextCell) or isinstance(value, str):  # a TextCell is explicitly marked as text
            return None
        values.append(value)
    types = {type(value) for value in values if value is not None}
    if types == {int} and any(isinstance(cell, str) and ZERO_PADDED.fullmatch(cell) for cell in cells):
        return None  # IDs such as 007 stay text
    if types == {int, float}:
        return [None if value is None else float(value) for value in values]
    return values if len(types) <= 1 else None


def _format_value(value: Any) -> str:
    """Return a value as it would be written to a table. None and infinity (which JSON cannot store) become ""."""
    return "" if value in (None, math.inf, -math.inf) else str(value)


class SegmentFile:
    """The time ranges in a table or label file, looked up by video.

    Attributes:
        is_label_file: Whether the file has time ranges but no video names, like a subtitle file.
        fits_any_video: Whether a label file applies to any video, instead of only the video with the same stem.
    """

    def __init__(self, file: str, source_fps: float | None = None, column_map: ColumnMap | None = None) -> None:
        """Read the segments of a table or label file, and index them by video name. Raises SettingsError."""
        try:
            videos, self.is_label_file = read_segments(file, source_fps, column_map)
        except SettingsError as error:
            if is_remote(file) or path_exists(os.path.expanduser(file)):  # noqa: PTH111  # never raises
                raise
            expected = f"{', '.join(SEGMENTING_FEATURES)}, or a table of path, start_seconds and end_seconds"
            raise SettingsError(error, hints=[f"expected {expected}"]) from None  # perhaps a typo, such as `shot`
        empty_rows = [video for video in videos if has_empty_range(video)]
        videos = [video for video in videos if not has_empty_range(video)]
        if not videos:
            raise SettingsError(Message("{segments}: has no segments", segments=file))
        self.fits_any_video = self.is_label_file  # a label file, such as subtitles, names no video
        self._file = file
        self._source_fps = source_fps
        self._segments = defaultdict[str, list[Segment]](list)  # by the video's name in the table
        self._names_by_stem = defaultdict[str, set[str]](set)
        self._names_by_ending = defaultdict[tuple[str, str], set[str]](set)  # by folder name and stem
        for video in videos:
            self._segments[_resolve_name(video.path)].append(video.segment or Segment())
        for video in empty_rows:  # a video that has only such rows is still listed, and gets its own error
            self._segments.setdefault(_resolve_name(video.path), [])
        for name in self._segments:
            for stem in list_stems(name):
                self._names_by_stem[stem].add(name)
                self._names_by_ending[_get_folder_name(name), stem].add(name)
        # Identify the table by a hash of its videos and time ranges, which does not depend on the file's name.
        digest = short_hash(str(sorted(video.location for video in videos)), CONTENT_DIGEST_DIGITS)
        self.name = str(ContentDigest(ContentKind.TABLE, digest))

    def check_unambiguous(self, videos: Iterable[Video]) -> None:
        """Raise SettingsError if a video name in the table matches more than one of `videos`."""
        if self.is_label_file:
            return
        paths = dict.fromkeys(display_location(get_address(video.path)) for video in videos)
        for name, match in self._match(list(map(describe_file, paths))).items():
            try:
                match.check_unambiguous(name)
            except SettingsError as error:
                raise SettingsError(Message("{segments}: {}", error, segments=self._file)) from None

    def _match(self, files: Sequence[SavedVideo]) -> dict[str, Match]:
        """Return {video name in the table: the files that it matches}, for names that share a stem with a file.

        In some datasets, every file is named `video.mp4`, so the names are also narrowed down by folder if possible.
        """
        names = set[str]()
        for file in files:
            stems = {stem for path in (file.path, *file.former_paths) for stem in list_stems(path)}
            folder = _get_folder_name(file.path)
            is_folder_listed = any((folder, stem) in self._names_by_ending for stem in stems)
            for stem in stems:
                if is_folder_listed:
                    names.update(self._names_by_ending.get((folder, stem), ()))
                    names.update(self._names_by_ending.get(("", stem), ()))  # names without a folder
                else:
                    names.update(self._names_by_stem.get(stem, ()))
        return VideoNames(files).match_all(sorted(names))

    def _match_source(self, source: MediaSource) -> dict[str, Match]:
        """Return {video name in the table: its match} for the names that may refer to this source.

        Tries the source's path as given, then its resolved path, and then the table's paths that are symlinks to it.
        """
        address = display_location(source.identity.address)
        # A pipe has no path, so tables refer to it by its output name.
        given_path = source.identity.name if source.location == PIPE_LOCATION else source.location
        matches = self._match([describe_file(address, given_path)])
        resolved_file = describe_file(canonical_location(address))
        if not any(match.videos for match in matches.values()):
            matches = self._match([resolved_file])
        # `is_foreign` means that only the end of the table's path matches the video's path. If there is no better
        # match, prefer a path in the table that is a symlink to the video.
        has_reliable_match = any(match.videos and not match.is_foreign for match in matches.values())
        if has_reliable_match:
            return matches
        symlink_names = self._names_by_target.get(resolved_file.path, [])
        return {name: Match([resolved_file]) for name in symlink_names} or matches

    @cached_property
    def _names_by_target(self) -> dict[str, list[str]]:
        names = defaultdict[str, list[str]](list)
        for name in self._segments:
            if path_exists(name):
                names[canonical_location(name)].append(name)
        return names

    def get_segments(self, source: MediaSource) -> list[Segment]:
        """Return a video's segments. Raises MediaError if the file has none for it, or is ambiguous."""
        if self.is_label_file:
            return self._get_label_segments(source)
        return self._get_table_segments(source)

    def _get_label_segments(self, source: MediaSource) -> list[Segment]:
        """Return all segments of the label file, after checking that it belongs to this video."""
        path = PurePath(source.location)
        stems = video_stems(self._file)
        if self.fits_any_video or path.name in stems or path.stem in stems:
            return [segment for segments in self._segments.values() for segment in segments]
        raise MediaError(
            Message(
                "{}: {segments} names no video, "
                "so in a run of several videos it applies only to the video with the same stem",
                source.location,
                segments=self._file,
            ),
            hints=["give this video alone, or use a table with a path column"],
        )

    def _get_table_segments(self, source: MediaSource) -> list[Segment]:
        """Return the segments of the table's rows for this video. Raises MediaError if there are none."""
        matches = self._match_source(source)
        names = [name for name, match in matches.items() if match.videos]
        # An inexact name is a path in another folder, perhaps on another machine. Only its last components match the
        # video's path.
        inexact_names = [display_location(name) for name in names if matches[name].is_foreign]
        if len(inexact_names) > 1:
            raise MediaError(
                Message(
                    "{}: {} and {} in {segments} may both be this video",
                    source.location,
                    inexact_names[0],
                    inexact_names[1],
                    segments=self._file,
                ),
                hints=["use the video's path in the table, and remove the rows with the other name"],
            )
        if inexact_names:
            log.warning("%s", escape_unprintable(f"{source.location}: using the segments of {inexact_names[0]}"))
        segments = [self._fit_to_clip(name, segment, source) for name in names for segment in self._segments[name]]
        if segments:
            return segments
        if names:
            raise MediaError(
                Message("{}: {segments} has only empty time ranges for it", source.location, segments=self._file),
                hints=["correct its rows, or leave the video out"],
            )
        raise MediaError(
            Message(
                "{}: {segments} has no row with its path, the end of its path or its name",
                source.location,
                segments=self._file,
            ),
            hints=["add a row, or leave the video out"],
        )

    def _fit_to_clip(self, name: str, segment: Segment, source: MediaSource) -> Segment:
        """Return the segment, or the entire video if the file is already cut to that segment."""
        duration = get_duration(source)
        if not may_be_precut(segment, duration):
            return segment
        verdict = self._detector.judge(name, segment, duration)
        if verdict is Verdict.CUT:
            source.warnings.add(
                "already cut: the time range passes the end of the file and is at least as long as the file, "
                "so it is read whole"
            )
            return Segment()
        # A range that starts after the end of the video needs no warning, because reading it raises an error.
        if verdict is Verdict.UNCLEAR and duration is not None and segment.start < duration:
            source.warnings.add(
                "the time range passes the end of the file; if the file is already cut, let the range start at 0"
            )
        return segment

    @cached_property
    def _detector(self) -> PrecutDetector:
        detector = PrecutDetector(display_location(self._file), self._source_fps)
        for name, segments in self._segments.items():
            for segment in segments:
                detector.add_row(name, segment)
        return detector


def _get_folder_name(path: str) -> str:
    parts = split_path(path)
    return parts[-2] if len(parts) > 1 else ""


def _resolve_name(name: str) -> str:
    """Make the path of an existing file absolute, because workers may have another working directory."""
    if is_remote(name):
        return display_location(get_address(name))
    return str(absolute_path(name)) if os.path.isfile(get_holding_file(name)) else name  # noqa: PTH113
