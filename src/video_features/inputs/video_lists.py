"""Reading videos and their segments from lists and tables.

Text files may be UTF-8, or else UTF-16 or UTF-32 with a byte order mark. Other bytes are accepted only in the name
of an existing file, because Linux allows any bytes there.
"""

import contextlib
import functools
import logging
import os
import sys
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from io import BufferedReader, BytesIO
from itertools import chain, groupby, islice
from pathlib import Path
from typing import Any, NamedTuple

from .._utils.data_frames import is_data_frame
from .._utils.hints import names_unsupported_libraries
from .._utils.log_once import log_once
from ..errors import (
    MediaError,
    MissingInputError,
    OutputError,
    SettingsError,
    describe_os_error,
    escape_unprintable,
    pluralize,
    short_repr,
    shorten,
)
from ..media.sources.lerobot_info import is_dataset
from ..media.video_spec import Video, create_listed_video, has_empty_range, has_reversed_range, is_file_name
from ..messages import Hint, Message, to_message
from ..outputs.segments import SEGMENT_COLUMNS, is_missing
from ..settings.column_map import NO_ID_HINT, ColumnMap, parse_column_map
from ..storage import open_storage
from ..storage.paths.locations import (
    EMPTY_PATH_MESSAGE,
    URL_PREFIX,
    display_location,
    is_absolute_anywhere,
    is_remote,
    split_location,
)
from ..storage.paths.path_lines import parse_path_line
from ..storage.text_files import SAVE_AS_UTF8_HINT, open_as_text
from .ignored_columns import IgnoredColumnCheck
from .row_columns import hash_cells
from .tables.binary_tables import PARQUET_SIGNATURE, WORKBOOK_SIGNATURE, read_parquet_rows
from .tables.boris import BorisConverter
from .tables.cells import TableRow, TextCell, cell_text, looks_like_path, parse_cell_fps, path_exists
from .tables.clip_tables import check_not_own_clip, is_clip_table
from .tables.column_mapping import PATH_KEYS, TIME_KEYS, ColumnError, fit_column_map, format_columns
from .tables.columns import (
    NAMED_COLUMNS,
    PATH_ROLES,
    SAMPLE_ROWS,
    VIDEO_PAGE_URL,
    assign_columns,
    column_role,
    column_words,
    explain_unknown_times,
    find_column,
    find_video_column,
    inspect_other_columns,
    is_label_table,
    unpack_ranges,
)
from .tables.data_frame_rows import TableSource, name_table, read_data_frame_rows
from .tables.label_files import video_stems
from .tables.lerobot import EpisodeCells, EpisodeSelector, convert_episodes, read_episode_tables, to_absolute_location
from .tables.limits import check_path_length, iter_limited_lines
from .tables.nested_ranges import NestedRanges, find_nested_column, match_nested_case, suggest_ranges
from .tables.parquet_videos import read_embedded_rows, reject_embedded_files
from .tables.path_resolution import (
    FRAME_GLOB,
    VideoRoot,
    find_video_by_stem,
    match_spelling_on_disk,
    may_be_video,
    suggest_pattern,
)
from .tables.precut import PrecutDetector, Verdict, may_be_precut
from .tables.row_times import PRECUT_HINT, TIME_ROLES, RowTimeParser, find_missing_time
from .tables.table_readers import read_text_rows, read_workbook_rows
from .tables.table_summary import OUTPUT_NAMES, TableSummary, UsedColumns
from .tables.unread_times import (
    OneRangePerVideo,
    check_no_unread_times,
    find_nested_times,
    require_one_nested_cell,
    require_one_start,
)

log = logging.getLogger(__name__)

ROWS_PER_REVERSED_ROW = 100  # with more reversed rows, the columns may be the wrong ones
MAX_NAMED_ROWS = 10
MAX_QUOTED_CHARACTERS = 300
PRECUT_MESSAGE = Message(
    "some files are already cut: each is as long as its time range, and that range extends past the end of the file, "
    "so each is read whole",
    hints=[Hint("{precut} declares this for all rows", precut=True)],
)
UNSUPPORTED_SIGNATURES = {
    b"\xd0\xcf\x11\xe0": "an old or encrypted Excel workbook: save it as .xlsx or CSV",
    b"\x1f\x8b": "compressed: unpack it with gunzip",
}


class _Entry(NamedTuple):
    video: Video
    row: TableRow
    columns: dict[str, str]  # {role: column}

    def get_other_cells(self) -> dict[str, Any]:
        """Return the row without the cells that hold its path and times."""
        used = {*SEGMENT_COLUMNS, "", *(self.columns.get(role) for role in ("path", "start", "end", "id", "ranges"))}
        cells = {column: cell for column, cell in self.row.cells.items() if column not in used}
        if "label" in self.columns:
            cells["label"] = self.row.cells[self.columns["label"]]
        if "id" in self.columns:
            cells.pop("id", None)  # a mapped column takes its place
            return {"id": self.video.id, **cells}
        return cells


class ListedVideos(list[Video]):
    """The videos of a list, with the `video_root` that was searched for them."""

    def __init__(self, videos: Iterable[Video], root: str | None) -> None:
        super().__init__(videos)
        self.root = root


@names_unsupported_libraries
def read_list(
    file: TableSource,
    video_root: str | os.PathLike[str] | None = None,
    source_fps: float | None = None,
    *,
    precut: bool | None = None,
    column_map: Mapping[str, str] | str | None = None,
) -> list[Video]:
    """Read videos from a list of paths or a table: CSV with any common delimiter, JSON (Lines), Parquet, .xlsx or EDL.

    A label file (SRT, WebVTT, Audacity, PySceneDetect) provides the segments of the video with the same stem. A row
    that does not end after its start, or has a time such as `NA`, causes a warning, and `extract` fails only that row.
    A LeRobot dataset gives one video per episode and camera, among which the `pattern` of `extract` selects. The
    columns that were used are logged at the level INFO.

    Args:
        file: The path or URL of the list or of a LeRobot dataset's folder, or `-` for standard input. A pandas or
            Polars DataFrame, or an Arrow table or reader, is read like its Parquet file in the working directory.
        video_root: The folder or URL that contains the videos, or a pattern with column names, such as
            `videos/{youtube_id}.mp4`.
        source_fps: The frame rate, for a table that uses frame numbers and has no `fps` column.
        precut: Whether each file is already trimmed to its row's time range, and should be read in full. By default,
            this is detected from the files' durations.
        column_map: The table's columns, if they cannot be guessed: `{"path": "video-name", "start_seconds": "t-init"}`,
            or text as for `--column-map`. The keys are `path`, `id`, `label`, `fps`, and times with their unit, such as
            `end_seconds`, `duration_ms` or `start_frame`. Once a time is mapped, no other time is guessed. An empty
            entry, such as `id=` or `{"id": ""}`, says that no column has this meaning. `ranges` names a column of
            lists of time ranges, and each range becomes a row.

    Raises:
        SettingsError: The list cannot be read or is ambiguous. The message names the line.
    """
    return list(iter_list(file, video_root, source_fps, precut=precut, column_map=column_map))


def iter_list(
    file: TableSource,
    video_root: str | os.PathLike[str] | None = None,
    source_fps: float | None = None,
    *,
    precut: bool | None = None,
    uses_columns: bool | None = None,
    column_map: Mapping[str, str] | str | None = None,
    pattern: str | None = None,
    is_streamed: bool = False,
) -> Iterator[Video]:
    """Like `read_list`, but yield the videos while the file is being read.

    `uses_columns` says whether a model reads the table's other columns through `Video.columns`, and is None if that is
    unknown. If it is False, the columns are dropped. `pattern` selects among the videos of a LeRobot dataset, so that
    the other videos are not opened. With `is_streamed`, the columns are logged at the first row, without a count.
    """
    name = name_table(file)
    if not name.strip():
        raise SettingsError(Message("{file_with_video_paths}: {}", EMPTY_PATH_MESSAGE))
    where = "standard input" if name == "-" else display_location(name)
    reader = _ListReader(
        file,
        video_root,
        source_fps,
        precut=precut,
        uses_columns=bool(uses_columns),
        column_map=column_map,
        pattern=pattern,
        used_columns=OUTPUT_NAMES,
    )
    ignored_columns = IgnoredColumnCheck()
    for entry in _read_entries(name, reader, where):
        if is_streamed:
            reader.summary.log(is_complete=False)
        if uses_columns is False:
            ignored_columns.add(entry.video, entry.get_other_cells())  # warns if two rows differ only in these cells
            video = entry.video
        else:  # also if it is unknown, because the caller may pass the videos to a model that reads the columns
            video = _with_columns(entry)
        if reader.dataset is not None or entry.row.legacy_range is not None:
            video = replace(video, columns=EpisodeCells(video.columns or {}, entry.row, reader.dataset))
        yield video


def _with_columns(entry: _Entry) -> Video:
    cells = entry.get_other_cells()
    columns = {name: str(cell) if isinstance(cell, str) else cell for name, cell in cells.items()}  # no `TextCell`
    return replace(entry.video, columns=columns) if columns else entry.video


def check_distinct_rows(videos: Iterable[Video]) -> Iterator[Video]:
    """Yield the videos unchanged. Raises SettingsError if two rows with different cells would share one output."""
    digests: dict[object, int] = {}
    for video in videos:
        if video.columns:
            digest = hash(frozenset(hash_cells(video.columns).items()))
            if digests.setdefault(video.key(), digest) != digest:
                raise SettingsError(
                    f"{video.location}: listed twice with different cells, but both rows would get the same output",
                    hints=["add a column `id` with a unique name for each row"],
                )
        yield video


def iter_annotated_videos(
    file: TableSource,
    video_root: str | os.PathLike[str] | None,
    source_fps: float | None,
    allow_names: bool,
    precut: bool | None = None,
    column_map: Mapping[str, str] | str | None = None,
    named_columns: Collection[str] = (),
    used_columns: UsedColumns | None = None,
    uses_instants: bool = False,
    *,
    refuses_nested_ranges: bool = False,
) -> Iterator[tuple[Video, TableRow]]:
    """Yield each row's video, and the row without the cells that hold its path and times.

    Columns keep their names, except that `True Label` becomes `true_label` if `named_columns` has only that spelling.
    `used_columns` are logged along with the columns of the videos and times. With `refuses_nested_ranges`, a row that
    lists time ranges in a cell never stands for its whole video.
    """
    name = name_table(file)
    if not name.strip():
        raise SettingsError(f"the segment table: {EMPTY_PATH_MESSAGE}")
    reader = _ListReader(
        file,
        video_root,
        source_fps,
        allow_names=allow_names,
        uses_instants=uses_instants,
        precut=precut,
        column_map=column_map,
        named_columns=named_columns,
        used_columns=used_columns,
        refuses_nested_ranges=refuses_nested_ranges,
    )
    named = {column.casefold() for column in named_columns}
    for entry in _read_entries(name, reader, display_location(name)):
        cells = entry.get_other_cells()
        for standard in named.intersection(NAMED_COLUMNS):
            spelling = find_column(tuple(cells), standard)
            if spelling and spelling.casefold() not in named:
                cells = {standard if column == spelling else column: cell for column, cell in cells.items()}
        lacks_time = uses_instants and find_missing_time(entry.row, entry.columns) is not None
        yield entry.video, entry.row._replace(cells=cells, lacks_time=lacks_time)


def read_segments(file: str, source_fps: float | None, column_map: ColumnMap | None) -> tuple[list[Video], bool]:
    """Return the rows of a `--segments` file, and whether the file lacks video names, as subtitles do.

    Raises SettingsError if the time ranges cannot be read.
    """
    # Each feature in each worker reads the file again, so warn only once.
    reader = _ListReader(
        file, None, source_fps, needs_times=True, allow_names=True, precut=False, column_map=column_map, warn=log_once
    )
    where = Message("{segments}", segments=display_location(file))
    videos = [entry.video for entry in _read_entries(file, reader, where)]
    return videos, reader.is_label_file


def check_any_exists(videos: Sequence[Video], file: str) -> None:
    """Raise one MediaError, instead of one per video, if all paths in a list are relative and none exists."""
    paths = (video.path for video in videos)
    if not videos or any(URL_PREFIX.match(path) or is_absolute_anywhere(path) or path_exists(path) for path in paths):
        return
    first = videos[0].path
    cause = f"{file}: no such file as {shorten(first, MAX_QUOTED_CHARACTERS)}, nor any other in the list"
    if isinstance(videos, ListedVideos) and videos.root is not None:
        raise MediaError(
            cause,
            hints=[
                f"no single file at any depth of {videos.root} fits; compare the listed name with the file names there"
            ],
        )
    list_folder = Path(file).expanduser().parent
    is_beside_list = path_exists(str(list_folder / first)) and not is_clip_table(file)
    suggested_root = list_folder if is_beside_list else "DIR"
    raise MediaError(
        cause,
        hints=[
            "relative paths start at the working directory",
            Hint("give the folder of the videos with {video_root}", video_root=suggested_root),
        ],
    )


def _read_entries(name: str, reader: _ListReader, where: str) -> Iterator[_Entry]:
    """Open a list and yield its entries. Any problem becomes a SettingsError whose message starts with `where`."""
    try:
        if reader.frame is not None:
            frame_rows = read_data_frame_rows(reader.frame)
            if "path" not in reader.column_map:
                frame_rows = reject_embedded_files(frame_rows, has_root=reader.has_root)
            yield from reader.iter_entries(frame_rows)
            return
        if reader.dataset is not None:
            yield from reader.iter_entries(read_episode_tables(reader.dataset))
            return
        rows = None if "path" in reader.column_map else read_embedded_rows(name, has_root=reader.has_root)
        if rows is not None:
            yield from reader.iter_entries(rows)
            return
        with _open(name) as opened:
            yield from reader.iter_entries(_read_rows(getattr(opened, "buffer", opened), reader))
    except (SettingsError, OutputError) as error:
        raise SettingsError(Message("{}: {}", where, error)) from None
    except UnicodeError as error:
        raise SettingsError(Message("{}: not valid text ({})", where, error), hints=[SAVE_AS_UTF8_HINT]) from None
    except FileNotFoundError:
        raise MissingInputError(Message("{}: no such file", where)) from None
    except OSError as error:
        raise SettingsError(Message("{}: cannot be read ({})", where, describe_os_error(error))) from None


def _open(name: str) -> contextlib.AbstractContextManager[Any]:
    if name == "-":
        if sys.stdin is None:
            raise SettingsError("this process has no standard input", hints=["give the list as a file"])
        return contextlib.nullcontext(sys.stdin)
    if is_remote(name):
        folder, file = split_location(name)
        return BufferedReader(BytesIO(open_storage(folder).read(file)))
    return Path(name).expanduser().open("rb")


def _read_rows(opened: Any, reader: _ListReader) -> Iterable[TableRow]:
    """Choose the file format by the first bytes."""
    is_name, fields, column_map = reader.is_name, reader.fields, reader.column_map
    if not isinstance(opened, BufferedReader):  # sys.stdin was replaced by a text stream
        return read_text_rows(opened, is_name, fields=fields, column_map=column_map)
    first_bytes = opened.peek(8)
    if first_bytes.startswith(WORKBOOK_SIGNATURE):
        return read_workbook_rows(BytesIO(opened.read()), is_name, fields, column_map)
    if first_bytes.startswith(PARQUET_SIGNATURE):
        return read_parquet_rows(opened.read())
    for signature, message in UNSUPPORTED_SIGNATURES.items():
        if first_bytes.startswith(signature):
            raise SettingsError(message)
    lines = iter_limited_lines(open_as_text(opened, newline=""))
    return read_text_rows(lines, is_name, fields=fields, column_map=column_map)


class _ListReader:
    """Converts table rows to videos.

    Args:
        needs_times: Whether the table is only used for its time ranges, as with `--segments`.
        refuses_nested_ranges: Whether it is an error if a table without known times has nested ranges. Otherwise, its
            videos are read whole, as for ActivityNet's published features.
        allow_names: Whether to accept a video's name or ID in place of a path, because the file will not be opened.
        named_columns: The columns that the command's options name, in any letter case. They are not unknown.
        pattern: Selects among the videos of a LeRobot dataset.
        uses_instants: Whether the caller can use a row whose start equals its end, so that it needs no warning.
    """

    def __init__(
        self,
        source: TableSource,
        video_root: str | os.PathLike[str] | None,
        source_fps: float | None,
        *,
        needs_times: bool = False,
        refuses_nested_ranges: bool = False,
        allow_names: bool = False,
        precut: bool | None = None,
        uses_columns: bool = False,
        column_map: Mapping[str, str] | str | None = None,
        named_columns: Collection[str] = (),
        used_columns: UsedColumns | None = None,
        pattern: str | None = None,
        uses_instants: bool = False,
        warn: Callable[[str], None] = log.warning,
    ) -> None:
        self._file = file = name_table(source)
        self.frame = source if is_data_frame(source) else None
        may_be_folder = self.frame is None and file != "-"
        self.dataset = to_absolute_location(file) if may_be_folder and is_dataset(file) else None  # LeRobot's folder
        self._episode_selector = None if self.dataset is None else EpisodeSelector(pattern)
        self.column_map = parse_column_map(column_map)
        self._uses_columns = uses_columns
        self._needs_times = needs_times
        self._refuses_nested_ranges = refuses_nested_ranges and not precut
        self._allow_names = allow_names
        self._labeled_video = ""  # the video that a label file belongs to
        self._root = None if video_root is None else VideoRoot(os.fspath(video_root))
        self.fields = [] if self._root is None else self._root.fields  # the column names in a `video_root` pattern
        self._named_columns = {name.casefold() for name in (*named_columns, *self.fields)}
        self.has_root = video_root is not None
        self._precut = precut
        self._uses_instants = uses_instants
        fps = parse_cell_fps(source_fps)
        if source_fps is not None and fps is None:
            raise SettingsError(
                Message("{source_fps} must be a number of frames per second, got {}", short_repr(source_fps))
            )
        self._nested: NestedRanges | None = None
        self._reported_nested_columns: set[str] = set()
        self._range_check: OneRangePerVideo | None = None  # for the current columns
        self._first_ranges: dict[str, list[str]] = {}
        self.summary = TableSummary("standard input" if file == "-" else display_location(file), used_columns or {})
        where = escape_unprintable(file)
        # The cache makes each distinct warning appear only once.
        self._warn = functools.cache(lambda text: warn(Message("{}: {}", where, text)))
        self._times = RowTimeParser(fps, self._warn, precut=precut, needs_times=needs_times)
        self._detector = PrecutDetector(display_location(file), float(fps) if fps else None)

    @property
    def is_label_file(self) -> bool:
        return bool(self._labeled_video)

    def is_name(self, text: str) -> bool:
        """Return whether a line names an existing file or folder, possibly under `video_root`."""
        if text.isdigit() and self._file.lower().endswith(".srt"):  # a subtitle's sequence number
            return False
        with contextlib.suppress(SettingsError):
            check_path_length(text)
            return path_exists(text) or path_exists(self._resolve_path({"path": "path"}, {"path": text}))
        return False

    def iter_entries(self, rows: Iterable[TableRow]) -> Iterator[_Entry]:
        """Yield each row with its video."""
        entries = self._follow_moves(_limit_reversed_ranges(self._parse_rows(rows)))
        if not self._allow_names and not self.fields and self.dataset is None:
            entries = self._report_missing_files(entries)
        if self._precut:
            return map(_drop_range, entries)
        if is_clip_table(self._file):
            entries = self._refuse_own_clips(entries)
        entries = self._report_empty_ranges(entries)
        return self._detect_clips(entries) if self._precut is None else entries

    def _refuse_own_clips(self, entries: Iterator[_Entry]) -> Iterator[_Entry]:
        for entry in entries:
            if entry.columns.get("path") == "path":
                check_not_own_clip(self._file, entry.video, entry.row)
            yield entry

    def _report_missing_files(self, entries: Iterator[_Entry]) -> Iterator[_Entry]:
        """Yield the entries unchanged. If none is a video, warn that a pattern can use the table's other columns."""
        entry = None
        for entry in entries:
            yield entry
            if not (self.has_root or FRAME_GLOB.fullmatch(entry.video.path)) or may_be_video(entry.video.path):
                yield from entries
                return
        if entry is not None and entry.get_other_cells():
            hint = suggest_pattern(entry.row.cells, self._root)
            self._warn(Message("no row leads to a video or a folder of frames", hints=[hint]))

    def _report_empty_ranges(self, entries: Iterator[_Entry]) -> Iterator[_Entry]:
        """Yield the entries unchanged, and then warn about those that lack a time or do not end after their start."""
        count, first_place = 0, ""
        reversed_places = []
        missing_places = []
        for entry in entries:
            if has_empty_range(entry.video) and (column := find_missing_time(entry.row, entry.columns)):
                missing_places.append(f"{entry.row.place}, whose {column} is {cell_text(entry.row.cells[column])}")
            elif has_reversed_range(entry.video):
                reversed_places.append(entry.row.place)
            elif has_empty_range(entry.video) and not self._uses_instants:
                count += 1
                first_place = first_place or entry.row.place
            yield entry
        if missing_places:
            rows = pluralize(len(missing_places), "row")
            cause = f"cannot use {rows} with a missing time, such as {missing_places[0]}"
            self._warn(to_message(cause, hints=["to read to the end of a video, leave the end empty"]))
        if count:
            self._warn(f"cannot use {pluralize(count, 'row')} whose start equals the end, such as {first_place}")
        if reversed_places:
            places = "; ".join(reversed_places[:MAX_NAMED_ROWS])
            if len(reversed_places) > MAX_NAMED_ROWS:
                places += "; …"
            self._warn(f"cannot use {pluralize(len(reversed_places), 'row')} whose end is before the start: {places}")

    def _detect_clips(self, entries: Iterator[_Entry]) -> Iterator[_Entry]:
        """Drop the time range of each entry whose file is already cut to that range.

        Entries are streamed up to the first file that may be cut. The decision needs all rows, so the remaining
        entries are buffered.
        """
        detector = self._detector
        buffered: list[_Entry] = []
        for entry in entries:
            may_be_cut = False
            if not has_empty_range(entry.video):
                path, segment = entry.video.path, entry.video.segment
                detector.add_row(path, segment)
                may_be_cut = not buffered and may_be_precut(segment, detector.measure_row(path, segment))
            if buffered or may_be_cut:
                buffered.append(entry)
            else:
                yield entry
        unclear_paths = []
        for entry in buffered:
            if has_empty_range(entry.video):
                yield entry
                continue
            path, segment = entry.video.path, entry.video.segment
            verdict = detector.judge(path, segment, detector.measure_row(path, segment))
            if verdict is Verdict.CUT:
                self._warn(PRECUT_MESSAGE)
            elif verdict is Verdict.UNCLEAR:
                unclear_paths.append(escape_unprintable(display_location(path)))
            elif segment is not None and not segment.start and detector.are_most_files_cut():
                # The other files confirm the unit. This file is cut too, and may be far shorter than its range.
                video = entry.video
                entry = entry._replace(video=Video(video.source, video.start_seconds, video.end_seconds, video.id))
            yield _drop_range(entry) if verdict is Verdict.CUT else entry
        longer_files = detector.list_longer_files()
        if longer_files:
            count = pluralize(len(longer_files), "longer file")
            example = escape_unprintable(display_location(longer_files[0]))
            self._warn(Message("the listed range still applies to {}, such as {}", count, example, hints=[PRECUT_HINT]))
        detector.save()
        if unclear_paths:
            count = pluralize(len(unclear_paths), "row")
            self._warn(
                Message(
                    "the range does not fit the file in {}, as for {}", count, unclear_paths[0], hints=[PRECUT_HINT]
                )
            )

    def _follow_moves(self, entries: Iterator[_Entry]) -> Iterator[_Entry]:
        """Update the paths of videos that are found in another folder under `video_root`.

        Entries are streamed up to the first video that may have moved. The search needs all rows, so the remaining
        entries are buffered.
        """
        for entry in entries:
            if self._root is None or not self._root.may_have_moved(entry.video.path):
                yield entry
                continue
            remaining = [entry, *entries]  # exhausts `entries`, so this is the outer loop's last iteration
            new_paths = self._root.find_moved()
            for video, row, columns in remaining:
                yield _Entry(replace(video, source=new_paths.get(video.path, video.path)), row, columns)

    def _parse_rows(self, rows: Iterable[TableRow]) -> Iterator[_Entry]:
        """Convert rows to entries, after rewriting the tables of LeRobot, BORIS and Charades as plain segments."""
        if not self.fields and "path" not in self.column_map:
            root = None if self._root is None else self._root.text
            rows = convert_episodes(
                rows, self.dataset or self._file, root, self._find_listed_path, self._episode_selector
            )
        boris = BorisConverter(lambda row, column: self._find_path({"path": column}, row.cells), self._warn)
        rows = boris.convert(self._skip_repeated_headers(rows))
        if "ranges" in self.column_map.columns:
            rows = self._expand_ranges(rows)
        if self.column_map:
            self.column_map, rows = fit_column_map(self.column_map, rows, self._warn)
        if not self.column_map.decides_times:
            rows = unpack_ranges(rows, self._warn)
        # JSON objects may differ in their keys.
        for (names, _), group in groupby(rows, key=lambda row: (tuple(row.cells), row.ignored)):
            sample_size = 1 if len(names) == 1 else SAMPLE_ROWS  # a plain list is streamed without delay
            entries = self._parse_group(group, sample_size)
            yield from list(islice(entries, sample_size))  # a streamed list starts no work if its first rows conflict
            yield from entries
        self.summary.log(num_empty=0 if self._nested is None else self._nested.num_empty)
        self._times.warn_about_all_rows()

    def _expand_ranges(self, rows: Iterator[TableRow]) -> Iterator[TableRow]:
        """Return a row for each range in the mapped column. With a shared map, the table may lack that column."""
        ranges_only = replace(self.column_map, entries=(("ranges", self.column_map["ranges"]),))
        fitted, rows = fit_column_map(ranges_only, rows, self._warn)
        if not fitted:
            entries = tuple(entry for entry in self.column_map.entries if entry[0] != "ranges")
            self.column_map = replace(self.column_map, entries=entries)
            return rows
        column_map, rows = match_nested_case(self.column_map, fitted["ranges"], rows)
        self._nested = NestedRanges(column_map, self._find_video_column)
        self.column_map = self._nested.column_map
        return self._nested.expand(rows)

    def _find_video_column(self, rows: list[TableRow]) -> str:
        candidates = [row.get_candidates() for row in rows]
        try:
            return find_video_column(candidates, self.column_map, has_root=self.has_root, fields=self.fields)
        except ColumnError as error:
            raise SettingsError(
                Message("{}: {}", rows[0].place, error.explain(rows[0].cells, self.column_map))
            ) from None

    def _parse_group(self, rows: Iterator[TableRow], sample_size: int) -> Iterator[_Entry]:
        """Convert rows that have the same columns. The columns' roles are inferred from the first rows."""
        sample = list(islice(rows, sample_size))
        columns = None  # {role: column name}, such as {"start": "onset"}
        for row in chain(sample, rows):
            try:
                nested_column = None if self.column_map.decides_times else find_nested_column(row.cells)
                if nested_column and nested_column not in self._reported_nested_columns:
                    self._report_nested_ranges(nested_column, row)
                if columns is None:
                    columns = self._assign_columns([sampled.get_candidates(nested_column) for sampled in sample])
                    self._times.detect_decimal_commas(sample, columns)
                    self._add_to_summary(row, columns)
                if nested_column and self._range_check is None:
                    self._range_check = self._create_nested_check(nested_column, row, columns)
                video = self._to_video(columns, row)
                if self._range_check is not None:
                    self._range_check.check(video.path, row.cells, self._first_ranges)
            except ColumnError as error:
                message = error.explain(row.cells, self.column_map)
                if "path" in error.keys and len(row.cells) > 1 and not self.fields and not self._needs_times:
                    message = to_message(message, hints=[suggest_pattern(row.cells, self._root)])
                raise SettingsError(Message("{}: {}", row.place, message)) from None
            except SettingsError as error:
                raise SettingsError(Message("{}: {}", row.place, error)) from None
            self.summary.num_rows += 1
            yield _Entry(video, row, columns)

    def _report_nested_ranges(self, column: str, row: TableRow) -> None:
        """Warn that whole videos are read, or raise SettingsError if the command needs the ranges."""
        self._reported_nested_columns.add(column)
        if self._needs_times or self._refuses_nested_ranges:
            raise self._explain_nested_ranges(column, row)
        hint = suggest_ranges(column, row.cells[column], self.column_map)
        self._warn(to_message(f"ignoring the time ranges nested in {column!r}", hints=[hint]))

    def _create_nested_check(self, column: str, row: TableRow, columns: dict[str, str]) -> OneRangePerVideo | None:
        if self._precut or self._uses_columns or not TIME_ROLES.isdisjoint(columns):
            return None
        error = self._explain_nested_ranges(column, row)
        return require_one_nested_cell(column, row.cells[column], error, has_ids="id" in columns)

    def _explain_nested_ranges(self, column: str, row: TableRow) -> SettingsError:
        hints = [suggest_ranges(column, row.cells[column], self.column_map)]
        if not self._needs_times:
            without_times = ColumnMap(tuple({**self.column_map, **dict.fromkeys(TIME_KEYS, "")}.items()))
            hints.append(Hint("for whole videos, give {column_map}", column_map=without_times))
        return SettingsError(f"the time ranges are nested in {column!r}", hints=hints)

    def _add_to_summary(self, row: TableRow, columns: dict[str, str]) -> None:
        if list(row.cells) == ["path"]:  # a plain list
            return
        if "path" not in columns or self.fields:
            root = self._root.text if self._root is not None and self.fields else self._labeled_video
            self.summary.add("videos", display_location(root))
            columns = {role: name for role, name in columns.items() if role != "path"}
        self.summary.add_columns(row, columns, has_times=not self._precut)

    def _skip_repeated_headers(self, rows: Iterable[TableRow]) -> Iterator[TableRow]:
        for row in rows:
            if row.separator and all(cell_text(cell) == name for name, cell in row.cells.items()):
                self._warn("skipped rows that repeat the header")
            else:
                yield row

    def _is_label_table(self, names: Collection[str]) -> bool:
        keys = [key for key in self.column_map.mapped_keys if key != "ranges"]
        unmapped = [name for name in names if name not in self.column_map.names]
        return self.column_map.excludes("path") or is_label_table([*keys, *unmapped])

    def _find_labeled_video(self, names: Collection[str]) -> str:
        """For a table without a path column, return the video that is named like the table: talk.mp4 for talk.csv.

        `names` are the table's column names. Raises ColumnError if no video is found.
        """
        stems = video_stems(self._file)  # ["talk.en", "talk"] for talk.en.vtt
        remedy = ""
        # Otherwise, an unknown column may name the videos, so only an existing video shows that there is just one.
        has_only_labels = self._is_label_table(names)
        if has_only_labels or self.column_map.has_times:
            # The bare name is enough if only the table's times are used, or if a `video_root` pattern builds the path.
            if has_only_labels and (self._needs_times or self.fields):
                return stems[-1]
            if self._root is not None and self._root.is_video:
                return self._root.text
            if self.frame is not None:  # it has no file name to find the video by
                hint = Hint("if all rows describe one video, give it as {video_root}")
                raise ColumnError(Message("found no column that names videos", hints=[hint]), PATH_KEYS)
            folder = str(Path(self._file).expanduser().parent) if self._root is None else self._root.text
            if video := find_video_by_stem(stems, folder):
                return video
            if has_only_labels and self._allow_names:  # the video will not be opened
                return stems[-1]
            location = display_location(folder)
            remedy = Message(
                ", and no video {}.* in {}", stems[-1], location, hints=[Hint("give the video as {video_root}")]
            )
        raise ColumnError(Message("found no column that names videos{}", remedy), PATH_KEYS)

    def _assign_columns(self, rows: list[dict[str, Any]]) -> dict[str, str]:
        """Return {role: column name}, such as {"path": "file", "start": "onset"}. Warn if a time column is missing.

        `self.fields` are the column names in a `video_root` pattern. If neither a column nor the pattern names the
        videos, the table describes a single video, which is stored in `_labeled_video`.
        """
        self._range_check = None
        columns = assign_columns(rows, self.column_map, has_root=self.has_root, fields=self.fields)
        if self._has_row_ids(columns.get("path", ""), rows[0]):
            self.column_map = replace(self.column_map, entries=(*self.column_map.entries, ("path", "")))
            columns = assign_columns(rows, self.column_map, has_root=True)
        if "path" in columns:
            if not self.fields and "path" not in self.column_map:
                _check_no_folder_column(rows[0], columns["path"])
        elif not self._labeled_video:
            pattern_names_videos = bool(self.fields) and not self._is_label_table(rows[0])
            if not pattern_names_videos:
                self._labeled_video = self._find_labeled_video(rows[0])

        pattern_has_times = any(
            field in self.column_map.units or column_role(field) in TIME_ROLES for field in self.fields
        )
        if pattern_has_times and self._precut is not False:
            self._warn(Message("{video_root} names one file per segment, so each file is read in full"))
            return {role: name for role, name in columns.items() if role in ("path", "id", "label", "ranges")}
        columns = self._complete_time_columns(rows, columns)
        if self._nested is not None and TIME_ROLES.isdisjoint(columns):
            raise ColumnError(f"the objects in {columns['ranges']!r} have no start or end")
        return columns

    def _has_row_ids(self, path_column: str, cells: dict[str, Any]) -> bool:
        """Return whether a column `id` was taken for the paths, although `video_root` is the video itself."""
        if self._root is None or not self._root.is_video or "path" in self.column_map:
            return False
        return column_role(path_column) == "id" and not looks_like_path(cell_text(cells[path_column]))

    def _complete_time_columns(self, rows: list[dict[str, Any]], columns: dict[str, str]) -> dict[str, str]:
        """If {role: column} lacks a start or an end, look for a column that holds both times, or else warn.

        Raises SettingsError if an unknown column may hold the missing time.
        """
        if "start" in columns and ("end" in columns or "length" in columns):
            return columns
        is_start_settled = "start" in columns or self.column_map.excludes("start")
        is_end_settled = "end" in columns or "length" in columns or self.column_map.excludes("end")
        if is_start_settled and is_end_settled:
            return columns
        if "start" in columns and not self._precut:
            self._range_check = require_one_start(columns["start"], self.column_map)
        if self.column_map.has_times:
            if not is_start_settled and not self._precut:
                self._warn(Message("{column_map} names no start, so each segment starts at 0 s"))
            elif not self._precut:
                self._warn(Message("{column_map} names no end, so each segment extends to the end of its video"))
            return columns
        range_column, unknown_columns = inspect_other_columns(rows, columns)
        if range_column and (self.column_map.excludes("start") or self.column_map.excludes("end")):
            raise ColumnError(f"{range_column!r} holds both a start and an end")
        if range_column:
            return columns | {"start": range_column, "end": range_column}
        unknown_columns = [name for name in unknown_columns if name.casefold() not in self._named_columns]
        has_one_time = "start" in columns or "end" in columns
        if has_one_time and unknown_columns and not self._precut:
            raise explain_unknown_times(rows, columns, unknown_columns, self.column_map)
        if not has_one_time and not self._precut and not self._uses_columns:
            unused = [name for name in rows[0] if name not in columns.values()]
            unused = [name for name in unused if name.casefold() not in self._named_columns]
            self._range_check = check_no_unread_times(rows, unused, unknown_columns, self.column_map)
            if nested := find_nested_times(rows, unused, self.column_map):
                column, error = nested
                if self._refuses_nested_ranges:
                    raise error
                if self._range_check is None:
                    self._range_check = require_one_nested_cell(column, rows[0][column], error, has_ids="id" in columns)
        if "start" in columns and not self._precut:  # files that are already cut need no end
            hints = [PRECUT_HINT] if self._precut is None else []
            self._warn(
                Message("no end or duration column, so each segment extends to the end of its video", hints=hints)
            )
        if unknown_columns and not self._uses_columns:
            hint = Hint(
                "if they are times, name them with {column_map}", column_map="start_seconds=COLUMN,end_seconds=COLUMN"
            )
            listed = shorten(", ".join(name or "(no name)" for name in unknown_columns), MAX_QUOTED_CHARACTERS)
            self._warn(Message("ignoring unknown columns: {}", listed, hints=[hint]))
        return columns

    def _to_video(self, columns: dict[str, str], row: TableRow) -> Video:
        """Build a row's video from its path, times and ID. `columns` is {role: column}."""
        path = self._find_path(columns, row.cells)
        name = _read_id(row, columns["id"], path) if "id" in columns else ""
        path = match_spelling_on_disk(path)
        if name and not is_file_name(name):
            raise SettingsError(
                f"{display_location(path)}: the id is part of file names and cannot be {name!r}", hints=[NO_ID_HINT]
            )
        try:
            start, end = self._times.parse(columns, row, path, self.column_map, is_label_file=self.is_label_file)
        except ColumnError as error:
            raise ColumnError(Message("{}: {}", path, error), error.keys) from None
        except SettingsError as error:
            raise SettingsError(Message("{}: {}", path, error)) from None
        # If the video is missing, `video_root` may have a file cut to this range, such as ID_000117_000127.mp4.
        precut_file = None if self._root is None else self._root.find_clip(path, start, end)
        if precut_file is not None and self._precut is not False:
            if self._precut is None:  # the user has not said whether the files are cut
                self._warn("files that are named after their time ranges are already cut, so each is read whole")
            start = end = None
        return create_listed_video(precut_file or path, start, end, name or None)

    def _find_listed_path(self, path: str) -> str:
        return self._find_path({"path": "path"}, {"path": path})

    def _find_path(self, columns: dict[str, str], cells: dict[str, Any]) -> str:
        path = self._resolve_path(columns, cells)
        return path if self._root is None else self._root.find(path)

    def _resolve_path(self, columns: dict[str, str], cells: dict[str, Any]) -> str:
        """Return the path of a row's video, with `video_root` applied. `columns` is {role: column}."""
        column = columns.get("path", "")
        # A table without a path column, such as talk.srt, describes a single video.
        path = parse_path_line(cell_text(cells.get(column))) if column else self._labeled_video
        check_path_length(path)
        if self._root is not None and self._root.fields:  # a pattern, such as videos/{youtube_id}.mp4
            return self._root.fill(lambda field: _get_pattern_cell(field, cells, path))
        if not column:
            return path
        if not path or isinstance(cells[column], (list, dict)):
            raise ColumnError(f"expected a path in the column {column}, found {short_repr(cells[column])}", PATH_KEYS)
        if path == column and len(cells) > 1:  # a plain list's first line may have been taken for a header
            raise SettingsError(f"{path} is also the name of a column; if this is a list, add the header line `path`")
        if self._root is not None:
            return self._root.join(path)
        self._check_names_file(path, column)
        return path

    def _check_names_file(self, path: str, column: str) -> None:
        """Raise ColumnError if a path cell holds a web page or a bare video ID, which cannot be opened."""
        if VIDEO_PAGE_URL.match(path):
            raise ColumnError(f"{path} is a web page, not a file; list the paths of the files instead", PATH_KEYS)
        is_bare_id = column_role(column) in ("video_id", "id") and not looks_like_path(path) and not path_exists(path)
        if is_bare_id and not self._allow_names:
            pattern = f"videos/{{{column}}}.mp4"
            hint = Hint(
                "give the location of the files: {video_root}, or a pattern such as {}", pattern, video_root="videos"
            )
            raise ColumnError(Message("{} is the name of a video, not a file", path, hints=[hint]), PATH_KEYS)


def _limit_reversed_ranges(entries: Iterator[_Entry]) -> Iterator[_Entry]:
    """Yield the entries. Raises SettingsError if more than one in a hundred ends before it starts.

    Entries are held back while the share is too high, so that a streamed list with swapped columns starts no work.
    """
    held: list[_Entry] = []
    reversed_entries: list[_Entry] = []
    for count, entry in enumerate(entries, 1):
        held.append(entry)
        if has_reversed_range(entry.video):
            reversed_entries.append(entry)
        if len(reversed_entries) * ROWS_PER_REVERSED_ROW <= count:
            yield from held
            held.clear()
    if held:
        video, row, _ = reversed_entries[0]
        found = f"from {video.start_seconds:.10g} s to {video.end_seconds:.10g} s"
        cause = f"{row.place}: {video.shown}: a segment must start at 0 s or later and end after that, found {found}"
        share = f"{len(reversed_entries):,} of {count:,}"
        raise SettingsError(cause, hints=[f"check the columns, or correct such rows ({share})"])


def _check_no_folder_column(cells: dict[str, Any], path_column: str) -> None:
    """Raise ColumnError if a table seems to split its paths into a folder column and a file name column."""
    if column_words(path_column) == {"path"} or "/" in cell_text(cells[path_column]):
        return
    for name in cells:
        if column_words(name) & {"folder", "dir", "directory"}:
            pattern = f"{{{name}}}/{{{path_column}}}"
            is_glob = FRAME_GLOB.fullmatch(cell_text(cells[name]))  # `suggest_pattern` has the advice for it
            hints = [] if is_glob else [Hint("give {} as {video_root} if it is", pattern)]
            raise ColumnError(Message("{!r} may be the folder of {!r}", name, path_column, hints=hints), PATH_KEYS)


def _drop_range(entry: _Entry) -> _Entry:
    return entry._replace(video=Video(entry.video.source, id=entry.video.id))


def _read_id(row: TableRow, column: str, path: str) -> str:
    """Return a row's output name, or "" if it has none. In CSV, `NA` means no name, unless the video is `NA.mp4`."""
    cell = row.cells[column]
    is_marker = row.separator and is_missing(cell) and not isinstance(cell, TextCell)
    return "" if is_marker and cell_text(cell) != Path(path).stem else cell_text(cell)


def _get_pattern_cell(field: str, cells: dict[str, Any], path: str) -> str:
    """Return the value for a field of a `video_root` pattern, such as {youtube_id}.

    The column's name may be spelled differently (`YouTubeID`). If no column matches and the field identifies a video,
    the row's `path` is used.
    """
    if field in cells:
        return cell_text(cells[field])
    for name, cell in cells.items():
        if column_words(name) == column_words(field):
            return cell_text(cell)
    if column_role(field) in PATH_ROLES:
        return path
    raise SettingsError(Message("{video_root}: no column {{{}}} among {}", field, format_columns(cells)))
