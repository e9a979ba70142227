"""Reading videos and their segments from lists and tables.

Text files may be UTF-8, UTF-16, or UTF-32 with a byte order mark. A line that is not UTF-8 is treated as a raw file
name, which Linux allows, or as Windows-1252 if a file of that name exists.
"""

from __future__ import annotations

import contextlib
import functools
import logging
import os
import re
import sys
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import replace
from decimal import Decimal
from io import BufferedReader, BytesIO
from itertools import chain, groupby, islice
from pathlib import Path
from typing import Any, NamedTuple

from ..errors import (
    MediaError,
    MissingInputError,
    OutputError,
    SettingsError,
    escape_unprintable,
    pluralize,
    short_repr,
)
from ..media.containers.start_timecode import MediaRange, probe_range
from ..media.timeline.timecodes import Timecode
from ..media.video_spec import Video
from ..messages import Hint, Message, either
from ..outputs.segments import SEGMENT_COLUMNS, is_missing
from ..storage import open_storage
from ..storage.paths.locations import (
    EMPTY_PATH_MESSAGE,
    NOT_UTF8,
    URL_PREFIX,
    display_location,
    is_absolute_anywhere,
    is_remote,
    split_location,
)
from ..storage.text_files import open_as_text
from .ignored_columns import IgnoredColumnCheck
from .row_columns import hash_cells
from .tables.boris import BorisConverter
from .tables.cells import (
    TableRow,
    TextCell,
    cell_text,
    cell_value,
    has_media_suffix,
    looks_like_path,
    parse_cell_fps,
    parse_cell_seconds,
    parse_cell_timecode,
    parse_time_pair,
    path_exists,
)
from .tables.columns import (
    PATH_ROLES,
    VIDEO_PAGE_URL,
    assign_columns,
    check_units,
    column_role,
    column_unit,
    column_words,
    find_nested_column,
    inspect_other_columns,
    is_label_table,
    unpack_ranges,
)
from .tables.label_files import CONVERT_HINT, video_stems
from .tables.lerobot import convert_episodes
from .tables.parquet_videos import read_embedded_rows
from .tables.path_resolution import VideoRoot, decode_cp1252, find_video_by_stem, match_spelling_on_disk
from .tables.precut import PrecutDetector, Verdict, may_be_precut
from .tables.table_readers import read_parquet_rows, read_text_rows, read_workbook_rows

log = logging.getLogger(__name__)

TIME_ROLES = {"start", "end", "length"}
SAMPLE_ROWS = 20  # rows inspected to classify the columns
ASSUMED_DURATION_SECONDS = 12 * 3600  # of a video that declares none: half of the range of timecodes
PRECUT_MESSAGE = Message(
    "some files are already cut: they are as long as their ranges, which pass their ends, so each is read whole",
    hints=[Hint("{precut} states this for all rows", precut=True)],
)
PRECUT_HINT = Hint("if the files are already cut to their rows, {precut} reads them whole", precut=True)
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
        used = {*SEGMENT_COLUMNS, "", *(self.columns.get(role) for role in ("path", "start", "end", "id"))}
        cells = {column: cell for column, cell in self.row.cells.items() if column not in used}
        return {"id": self.video.id, **cells} if "id" in self.columns else cells


class ListedVideos(list[Video]):
    """The videos of a list, with the `video_root` that was searched for them."""

    def __init__(self, videos: Iterable[Video], root: str | None) -> None:
        super().__init__(videos)
        self.root = root


def read_list(
    file: str | os.PathLike[str],
    video_root: str | os.PathLike[str] | None = None,
    source_fps: float | None = None,
    *,
    precut: bool | None = None,
) -> list[Video]:
    """Read videos from a list of paths or a table: CSV with any common delimiter, JSON (Lines), Parquet, .xlsx or EDL.

    A label file (SRT, WebVTT, Audacity, PySceneDetect) provides the segments of the video with the same stem.

    Args:
        file: The path or URL of the list, or `-` for standard input.
        video_root: The folder or URL that contains the videos, or a pattern with column names, such as
            `videos/{youtube_id}.mp4`.
        source_fps: The frame rate, for a table that uses frame numbers and has no `fps` column.
        precut: Whether the files are already cut to their rows, and are read whole. By default, their lengths decide.

    Raises:
        SettingsError: The list cannot be read or is ambiguous. The message names the line.
    """
    return list(iter_list(file, video_root, source_fps, precut=precut))


def iter_list(
    file: str | os.PathLike[str],
    video_root: str | os.PathLike[str] | None = None,
    source_fps: float | None = None,
    *,
    precut: bool | None = None,
    uses_columns: bool | None = None,
) -> Iterator[Video]:
    """Like `read_list`, but yield the videos while the file is being read.

    `uses_columns` is whether a model may read `Video.columns`, if that is known. With False, they are not kept.
    """
    name = os.fspath(file)
    if not name.strip():
        raise SettingsError(Message("{file_with_video_paths}: {}", EMPTY_PATH_MESSAGE))
    where = "standard input" if name == "-" else display_location(name)
    reader = _ListReader(name, video_root, source_fps, precut=precut, uses_columns=bool(uses_columns))
    entries = _read_entries(name, reader, where)
    yield from _without_columns(entries) if uses_columns is False else map(_with_columns, entries)


def _without_columns(entries: Iterable[_Entry]) -> Iterator[Video]:
    check = IgnoredColumnCheck()
    for entry in entries:
        check.add(entry.video, entry.get_other_cells())
        yield entry.video


def _with_columns(entry: _Entry) -> Video:
    cells = entry.get_other_cells()
    decoded = {name: decode_cp1252(str(cell)) if isinstance(cell, str) else cell for name, cell in cells.items()}
    return replace(entry.video, columns=decoded) if decoded else entry.video


def check_distinct_rows(videos: Iterable[Video]) -> Iterator[Video]:
    """Pass the videos through. Raises SettingsError for two rows that share an output, but not their columns."""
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
    file: str | os.PathLike[str],
    video_root: str | os.PathLike[str] | None,
    source_fps: float | None,
    allow_names: bool,
    precut: bool | None = None,
) -> Iterator[tuple[Video, TableRow]]:
    """Yield each row's video, and the row without the cells that hold its path and times."""
    name = os.fspath(file)
    if not name.strip():
        raise SettingsError(f"the segment table: {EMPTY_PATH_MESSAGE}")
    reader = _ListReader(name, video_root, source_fps, allow_names=allow_names, precut=precut)
    for entry in _read_entries(name, reader, display_location(name)):
        yield entry.video, entry.row._replace(cells=entry.get_other_cells())


def read_segments(file: str, source_fps: float | None = None) -> tuple[list[Video], bool]:
    """Return the rows of a `segments` file, and whether it is a label file. Tables with unusable times are rejected."""
    reader = _ListReader(file, None, source_fps, needs_times=True, allow_names=True, precut=False)
    where = Message("{segments}", segments=display_location(file))
    videos = [entry.video for entry in _read_entries(file, reader, where)]
    return videos, reader.is_label_file


def check_any_exists(videos: Sequence[Video], file: str) -> None:
    """Raise one MediaError, instead of one per video, if all paths in a list are relative and none exists."""
    paths = (video.path for video in videos)
    if not videos or any(URL_PREFIX.match(path) or is_absolute_anywhere(path) or path_exists(path) for path in paths):
        return
    first = videos[0].path
    cause = f"{file}: no such file as {first}, nor any other in the list"
    if isinstance(videos, ListedVideos) and videos.root is not None:
        raise MediaError(
            cause, hints=[f"no single file at any depth of {videos.root} fits; compare it with their names"]
        )
    folder = Path(file).expanduser().parent
    root = folder if path_exists(str(folder / first)) else "DIR"
    raise MediaError(
        cause,
        hints=[
            "relative paths start at the working directory",
            Hint("give the folder of the videos with {video_root}", video_root=root),
        ],
    )


def _read_entries(name: str, reader: _ListReader, where: str) -> Iterator[_Entry]:
    """Open a list and yield its entries. Any problem becomes a SettingsError whose message starts with `where`."""
    try:
        rows = read_embedded_rows(name, has_root=reader.has_root)
        if rows is not None:
            yield from reader.iter_entries(rows)
            return
        with _open(name) as opened:
            yield from reader.iter_entries(_read_rows(getattr(opened, "buffer", opened), reader.is_name, reader.fields))
    except (SettingsError, OutputError) as error:
        raise SettingsError(Message("{}: {}", where, error)) from None
    except UnicodeError as error:
        raise SettingsError(
            Message("{}: not valid text ({})", where, error), hints=["save the list as UTF-8"]
        ) from None
    except FileNotFoundError:
        raise MissingInputError(Message("{}: no such file", where)) from None
    except OSError as error:
        raise SettingsError(Message("{}: cannot be read ({})", where, error.strerror or error)) from None


def _open(name: str) -> contextlib.AbstractContextManager[Any]:
    if name == "-":
        return contextlib.nullcontext(sys.stdin)
    if is_remote(name):
        folder, file = split_location(name)
        return BufferedReader(BytesIO(open_storage(folder).read(file)))
    return Path(name).expanduser().open("rb")


def _read_rows(opened: Any, is_name: Callable[[str], bool], fields: Sequence[str]) -> Iterable[TableRow]:
    """Choose the reader by the file's first bytes. `is_name` checks whether a text names an existing file."""
    if not isinstance(opened, BufferedReader):  # sys.stdin was replaced by a text stream
        return read_text_rows(opened, is_name, fields=fields)
    start = opened.peek(8)
    if start.startswith(b"PK\x03\x04"):  # a ZIP archive
        return read_workbook_rows(BytesIO(opened.read()), is_name, fields)
    if start.startswith(b"PAR1\x15"):  # a Thrift field follows the signature
        return read_parquet_rows(opened.read())
    for signature, message in UNSUPPORTED_SIGNATURES.items():
        if start.startswith(signature):
            raise SettingsError(message)
    return read_text_rows(open_as_text(opened), is_name, fields=fields)


class _ListReader:
    """Converts table rows to videos.

    Args:
        needs_times: The rows are only segments of videos given elsewhere.
        allow_names: A video's name or ID is enough, because its file will not be opened.
    """

    def __init__(
        self,
        file: str,
        video_root: str | os.PathLike[str] | None,
        source_fps: float | None,
        *,
        needs_times: bool = False,
        allow_names: bool = False,
        precut: bool | None = None,
        uses_columns: bool = False,
    ) -> None:
        self._file = file
        self._uses_columns = uses_columns
        self._needs_times = needs_times
        self._allow_names = allow_names
        self._seen_roles: set[str] = set()  # time roles that have had a column; JSON objects may differ in their keys
        self._reported_roles: set[str] = set()  # time roles whose absence has been reported
        self._labeled_video = ""  # the video that a label file belongs to
        self._root = None if video_root is None else VideoRoot(os.fspath(video_root))
        self.fields = [] if self._root is None else self._root.fields
        self.has_root = video_root is not None
        self._precut = precut
        self._fps = parse_cell_fps(source_fps)
        if source_fps is not None and self._fps is None:
            raise SettingsError(
                Message("{source_fps} must be a number of frames per second, got {}", short_repr(source_fps))
            )
        self._has_decimal_commas = False
        where = escape_unprintable(file)
        self._warn = functools.cache(lambda text: log.warning(Message("{}: {}", where, text)))  # once each
        self._origins = _TimecodeOrigins(self._warn)
        self._detector = PrecutDetector(display_location(file), float(self._fps) if self._fps else None)

    @property
    def is_label_file(self) -> bool:
        return bool(self._labeled_video)

    def is_name(self, text: str) -> bool:
        """Return whether a line names an existing file or folder, possibly under `video_root`."""
        if text.isdigit() and self._file.lower().endswith(".srt"):  # a subtitle's sequence number
            return False
        with contextlib.suppress(SettingsError):
            return path_exists(text) or path_exists(self._resolve_path({"path": "path"}, {"path": text}))
        return False

    def iter_entries(self, rows: Iterable[TableRow]) -> Iterator[_Entry]:
        """Yield each row with its video."""
        entries = self._follow_moves(self._parse_rows(rows))
        if self._precut is None:
            return self._detect_clips(entries)
        return map(_drop_range, entries) if self._precut else entries

    def _detect_clips(self, entries: Iterator[_Entry]) -> Iterator[_Entry]:
        """Stream the entries, until one needs the entire table to decide whether its file is already cut."""
        detector = self._detector
        waiting: list[_Entry] = []
        for entry in entries:
            path, segment = entry.video.path, entry.video.segment
            detector.add_row(path, segment)
            if waiting or may_be_precut(segment, detector.measure_row(path, segment)):
                waiting.append(entry)
            else:
                yield entry
        unclear = []
        for entry in waiting:
            path, segment = entry.video.path, entry.video.segment
            verdict = detector.judge(path, segment, detector.measure_row(path, segment))
            if verdict is Verdict.CUT:
                self._warn(PRECUT_MESSAGE)
            elif verdict is Verdict.UNCLEAR:
                unclear.append(escape_unprintable(display_location(path)))
            yield _drop_range(entry) if verdict is Verdict.CUT else entry
        detector.save()
        if unclear:
            count = pluralize(len(unclear), "row")
            self._warn(
                Message("the range does not fit the file in {}, as for {}", count, unclear[0], hints=[PRECUT_HINT])
            )

    def _follow_moves(self, entries: Iterator[_Entry]) -> Iterator[_Entry]:
        """Stream the entries, until one needs the entire table to find its video."""
        for entry in entries:
            if self._root is None or not self._root.may_have_moved(entry.video.path):
                yield entry
                continue
            remaining = [entry, *entries]
            moved = self._root.find_moved()
            for video, row, columns in remaining:
                yield _Entry(replace(video, source=moved.get(video.path, video.path)), row, columns)

    def _parse_rows(self, rows: Iterable[TableRow]) -> Iterator[_Entry]:
        """The roles of the columns are inferred from the first rows."""
        if not self.fields:
            rows = convert_episodes(rows, self._file, None if self._root is None else self._root.text)
        boris = BorisConverter(lambda row, column: self._find_path({"path": column}, row.cells), self._warn)
        rows = unpack_ranges(boris.convert(self._skip_repeated_headers(rows)), self._warn)
        for names, group in groupby(rows, key=lambda row: tuple(row.cells)):  # JSON objects may differ in their keys
            sample_size = 1 if len(names) == 1 else SAMPLE_ROWS  # a plain list is streamed without delay
            sample = list(islice(group, sample_size))
            columns = None
            for row in chain(sample, group):
                try:
                    nested = find_nested_column(row.cells)
                    if nested and self._needs_times:
                        raise SettingsError(f"time ranges nested in {nested!r} are not supported; {CONVERT_HINT}")
                    if columns is None:
                        columns = self._assign_columns([row.cells for row in sample])
                        time_columns = [columns[role] for role in TIME_ROLES & columns.keys()]
                        texts = [cell_text(row.cells[name]) for row in sample for name in time_columns]
                        has_commas = any(re.search(r"\d,\d", text) for text in texts)
                        self._has_decimal_commas = row.separator == ";" and has_commas
                    video = self._to_video(columns, row)
                except SettingsError as error:
                    raise SettingsError(Message("{}: {}", row.place, error)) from None
                if nested:  # as in ActivityNet's annotations, whose features cover entire videos
                    self._warn(f"ignoring the time ranges nested in {nested!r}; to use them, {CONVERT_HINT}")
                yield _Entry(video, row, columns)

    def _skip_repeated_headers(self, rows: Iterable[TableRow]) -> Iterator[TableRow]:
        for row in rows:
            if row.separator and all(cell_text(cell) == name for name, cell in row.cells.items()):
                self._warn("skipped rows that repeat the header")
            else:
                yield row

    def _find_labeled_video(self, names: Iterable[str]) -> str:
        """Return the video of a table without a path column: the one with the same stem."""
        stems = video_stems(self._file)
        remedy = ""
        if is_label_table(names):
            if self._needs_times or self.fields:
                return stems[-1]
            if self._root is not None and has_media_suffix(self._root.text) and not Path(self._root.text).is_dir():
                return self._root.text
            folder = str(Path(self._file).expanduser().parent) if self._root is None else self._root.text
            if video := find_video_by_stem(stems, folder):
                return video
            if self._allow_names:
                return stems[-1]
            location = display_location(folder)
            remedy = Message(
                ", and no video {}.* in {}", stems[-1], location, hints=[Hint("give the video as {video_root}")]
            )
        listed = short_repr(", ".join(names))
        expected = "path,start_seconds,end_seconds,id"
        raise SettingsError(
            Message("expected columns such as {}; found none that names videos among {}{}", expected, listed, remedy)
        )

    def _assign_columns(self, rows: list[dict[str, Any]]) -> dict[str, str]:
        """Return {role: column}, warning if more of each video will be read than the user may expect."""
        fields = self.fields
        columns = assign_columns(rows, has_root=self.has_root, fields=fields)
        if "path" not in columns and (not fields or is_label_table(rows[0])):
            self._labeled_video = self._labeled_video or self._find_labeled_video(rows[0])
        path = columns.get("path", "path")
        folder = next((name for name in rows[0] if column_words(name) & {"folder", "dir", "directory"}), None)
        is_bare_name = "path" in columns and column_words(path) != {"path"} and "/" not in cell_text(rows[0][path])
        if folder and is_bare_name and not fields:
            pattern = f"{{{folder}}}/{{{path}}}"
            raise SettingsError(
                f"{folder!r} may be the folder of {path!r}",
                hints=[either(Hint("give {} as {video_root}", pattern), "remove it")],
            )
        if TIME_ROLES & set(map(column_role, fields)) and self._precut is not False:
            self._warn(Message("{video_root} names one file per segment, so each file is read in full"))
            return {role: name for role, name in columns.items() if role in ("path", "id")}
        if "start" in columns and {"end", "length"} & columns.keys():
            return columns
        pair, unknown = inspect_other_columns(rows, columns)
        if "start" in columns and not self._precut:
            hints = [PRECUT_HINT] if self._precut is None else []
            self._warn(
                Message("no end or duration column, so each segment extends to the end of its video", hints=hints)
            )
        if unknown and not pair and not self._uses_columns:
            self._warn(f"ignoring unknown columns: {', '.join(unknown)} (for segments: start_seconds, end_seconds)")
        if pair:
            columns["start"] = columns["end"] = pair
        return columns

    def _to_video(self, columns: dict[str, str], row: TableRow) -> Video:
        path = self._find_path(columns, row.cells)
        name = _read_id(row, columns["id"], path) if "id" in columns else ""
        if not (path + name).isascii():
            original = path + name
            path = match_spelling_on_disk(path)
            name = decode_cp1252(name)
            if NOT_UTF8.search(original) and original != path + name:
                self._warn("not UTF-8, read as Windows-1252")
        try:
            start, end = self._parse_times(columns, row, path)
        except SettingsError as error:
            raise SettingsError(Message("{}: {}", path, error)) from None
        clip = None if self._root is None else self._root.find_clip(path, start, end)
        if clip is not None and self._precut is not False:
            if self._precut is None:
                self._warn("files that are named after their time ranges are already cut, so each is read whole")
            start = end = None
        return Video(clip or path, start, end, name or None)

    def _find_path(self, columns: dict[str, str], cells: dict[str, Any]) -> str:
        path = self._resolve_path(columns, cells)
        return path if self._root is None else self._root.find(path)

    def _resolve_path(self, columns: dict[str, str], cells: dict[str, Any]) -> str:
        """Return the path of a row's video, with `video_root` applied. `columns` is {role: column}."""
        column = columns.get("path", "")
        path = cell_text(cells.get(column)) if column else self._labeled_video
        if self._root is not None and self._root.fields:
            return self._root.fill(lambda field: _get_pattern_cell(field, cells, path))
        if not column:
            return path
        if not path or isinstance(cells[column], (list, dict)):
            raise SettingsError(f"expected a path in the column {column}, found {short_repr(cells[column])}")
        if path == column and len(cells) > 1:
            raise SettingsError(f"{path} is also the name of a column; if this is a list, add the header line `path`")
        if self._root is not None:
            return self._root.join(path)
        if VIDEO_PAGE_URL.match(path):
            raise SettingsError(f"{path} is a web page, not a file; list the paths of the files instead")
        is_name = column_role(column) in ("video_id", "id") and not looks_like_path(path) and not path_exists(path)
        if is_name and not self._allow_names:
            pattern = f"videos/{{{column}}}.mp4"
            hint = Hint(
                "give the location of the files: {video_root}, or a pattern such as {}", pattern, video_root="videos"
            )
            raise SettingsError(f"{path} is the name of a video, not a file", hints=[hint])
        return path

    def _parse_times(self, columns: dict[str, str], row: TableRow, path: str) -> tuple[float | None, float | None]:
        """Return a row's start and end in seconds, each None if absent."""
        cells = {role: row.cells[name] for role, name in columns.items() if role in TIME_ROLES}
        if columns.get("start", "") == columns.get("end") and cell_value(cells["start"]):  # both in one cell
            pair = parse_time_pair(cells["start"])
            if pair is None:
                name, cell = columns["start"], cells["start"]
                raise SettingsError(f"{name} must be a start and an end, such as [1.5, 4], got {cell!r}")
            cells = {"start": pair[0], "end": pair[1]}
        fps = self._fps
        if "fps" in columns:
            fps = parse_cell_fps(row.cells[columns["fps"]]) or fps
        if cell_value(cells.get("end")):
            cells.pop("length", None)
        check_units({columns[role]: cell for role, cell in cells.items() if cell_value(cell)})
        timecodes = {}
        for role in ("start", "end"):
            if timecode := parse_cell_timecode(cells.get(role)):
                timecodes[role] = timecode
        if fps and timecodes:
            cells |= self._origins.to_elapsed(timecodes, path, row, fps)
        times = {role: self._to_seconds(columns[role], cell, fps) for role, cell in cells.items() if cell_value(cell)}
        if "length" in times and "end" not in times and ("start" in times or "end" not in cells):
            times["end"] = times.get("start", Decimal(0)) + times["length"]
        start, end = times.get("start"), times.get("end")
        if "path" not in columns and self.is_label_file and not times:
            raise SettingsError("this row has neither a start nor an end; remove it")
        self._check_missing_times(row, columns, start, end)
        return None if start is None else float(start), None if end is None else float(end)

    def _check_missing_times(
        self, row: TableRow, columns: dict[str, str], start: Decimal | None, end: Decimal | None
    ) -> None:
        """Warn where a missing time makes a segment longer. An empty end is the usual way to say "to the end"."""
        self._seen_roles |= TIME_ROLES & columns.keys()
        if self._needs_times and not self._seen_roles and len(row.cells) > 1:
            raise SettingsError(f"no start or end column among {short_repr(', '.join(row.cells))}; {CONVERT_HINT}")
        for role, time, instead in (("start", start, "start at 0 s"), ("end", end, "extend to the end of the video")):
            if time is None and role in self._seen_roles - self._reported_roles:
                name = columns.get(role, role)
                text = cell_text(row.cells.get(name))
                if text or (role == "start" and (end is not None or self._needs_times)):
                    self._reported_roles.add(role)
                    cause = f"{name} is {text or 'empty'}, perhaps a missing annotation"
                    self._warn(f"{row.place}: {cause}; all such rows {instead}")
        if self._needs_times and not self._seen_roles:
            self._warn("it has no times, so each video is one segment")

    def _to_seconds(self, name: str, cell: Any, fps: Decimal | None) -> Decimal:
        try:
            return parse_cell_seconds(cell, column_unit(name), fps, commas=self._has_decimal_commas)
        except SettingsError as error:
            raise SettingsError(Message("{}={}: {}", name, cell, error)) from None
        except (ValueError, ArithmeticError):
            raise SettingsError(f"{name} must be a time, such as 62.5 or 00:01:02.5, got {short_repr(cell)}") from None


def _drop_range(entry: _Entry) -> _Entry:
    return entry._replace(video=replace(entry.video, start_seconds=None, end_seconds=None))


def _read_id(row: TableRow, column: str, path: str) -> str:
    """Return a row's output name. In CSV, a marker such as `NA` is one only if it is escaped or the video's name."""
    cell = row.cells[column]
    is_marker = row.separator and is_missing(cell) and not isinstance(cell, TextCell)
    return "" if is_marker and cell_text(cell) != Path(path).stem else cell_text(cell)


def _get_pattern_cell(field: str, cells: dict[str, Any], path: str) -> str:
    """Return the cell for a pattern field. {youtube_id} also matches `YouTubeID`, or falls back to the path column."""
    same = [name for name in cells if column_words(name) == column_words(field)]
    if not same and column_role(field) not in PATH_ROLES:
        raise SettingsError(Message("{video_root}: no column {{{}}} among {}", field, short_repr(", ".join(cells))))
    return cell_text(cells[field if field in same else same[0]]) if same else path


class _TimecodeOrigins:
    """Decides whether a row's timecodes count from zero or from its file's start timecode, which it caches."""

    def __init__(self, warn: Callable[[str], None]) -> None:
        self._warn = warn
        self._probe = functools.lru_cache(1024)(self._probe_file)

    def to_elapsed(self, timecodes: dict[str, Timecode], path: str, row: TableRow, fps: Decimal) -> dict[str, str]:
        """Return non-drop timecodes relative to the file's first frame, or {} to keep the row's own."""
        base = max(1, round(fps))  # frames per second of timecode: 30 for 29.97
        origin, seconds = row.origin, None
        if origin is None:
            declared = self._probe(path, row.is_event)
            origin, seconds = declared.timecode, declared.seconds
        if origin is None or any(timecode.frames >= base for timecode in timecodes.values()):
            return {}

        def to_frames(timecode: Timecode) -> int:  # many editors write drop-frame timecodes with colons
            return timecode._replace(is_drop_frame=timecode.is_drop_frame or origin.is_drop_frame).to_frames(base)

        origin_frame = to_frames(origin)
        if not origin_frame and not row.is_event:
            return {}
        has_drop_frame = any(code.is_drop_frame for code in timecodes.values())
        if origin_frame and base % 30 == 0 and has_drop_frame and not origin.is_drop_frame:
            self._warn("the timecodes are drop-frame, but a video's are not; check that the segments are right")
        frames = {}
        for role, timecode in timecodes.items():
            frames[role] = to_frames(timecode) - origin_frame
            if frames[role] < 0:  # the recording has passed midnight
                frames[role] += to_frames(Timecode(hours=24))
        if origin_frame and row.origin is None:
            first = min(map(to_frames, timecodes.values()))
            length = (seconds or ASSUMED_DURATION_SECONDS) * float(fps)
            # An EDL has source timecodes by definition; other tables usually count from zero.
            if first < length and (not row.is_event or min(frames.values()) >= length):
                self._warn("timecodes are read as counting from 00:00:00:00, although a video starts at another one")
                return {}
            if min(frames.values()) >= length:
                return {}  # outside the video either way, which extraction reports
        return {role: str(Timecode.from_frames(number, base)) for role, number in frames.items()}

    def _probe_file(self, path: str, is_event: bool) -> MediaRange:
        try:
            return probe_range(path)
        except MediaError:
            if is_event:
                self._warn("a clip cannot be read at its listed path, so it is assumed to start at 00:00:00:00")
            return MediaRange()
