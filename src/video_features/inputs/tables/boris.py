"""Converts exports of BORIS, a tool for annotating behavior, to time ranges within each video file.

BORIS measures time from the start of an "observation", which plays several files in a row. An event may span files:

    observation   0       2                  8
    files         |-a.mp4-|------b.mp4-------|
    event              1.5===3        →  a.mp4 1.5–2 and b.mp4 0–1

The columns that describe the video files depend on the version of BORIS:

    7             `Media file` is the file in which an event starts, and `Total length` covers all files
    early 8       `Source` is `player #1: a.mp4; b.mp4; `
    later 8, 9    `Source` is `player #1:a.mp4;b.mp4|player #2:c.mp4`, and `Media duration (s)` is `2.000;6.000|8.000`
    late 8, 9     `Time offset (s)` has been added to all times
"""

import re
from collections import defaultdict
from collections.abc import Callable, Iterator
from decimal import Decimal
from itertools import chain, islice
from pathlib import PureWindowsPath
from typing import NamedTuple

from ...errors import MediaError, SettingsError, pluralize
from ...media.open_source import open_source
from .cells import TableRow, cell_text, cell_value, try_parse_time
from .columns import column_words

OBSERVATION, START, STOP, DURATION = "Observation id", "Start (s)", "Stop (s)", "Duration (s)"
OTHER_COLUMNS = ("Source", "Media file", "Media file name", "Total length", "Media duration (s)", "Time offset (s)")
# R and spreadsheets change the column names, as in `Start..s.` or `observation_id`, so match the names by their words.
COLUMNS_BY_WORDS = {column_words(name): name for name in (OBSERVATION, START, STOP, DURATION, *OTHER_COLUMNS)}
FIRST_PLAYER = re.compile(r"player #1:(.*?)(?:\|?player #\d.*)?", re.DOTALL)
LENGTH_TOLERANCE_SECONDS = Decimal("0.5")  # players disagree on a file's duration by a few frames
UNLIMITED = Decimal("Infinity")


class _File(NamedTuple):
    name: str
    start: Decimal  # seconds since the start of the observation
    end: Decimal


class BorisConverter:
    """Rewrites the rows of a BORIS export. The rows of any other table are left unchanged.

    Args:
        resolve_path: Given a row and the name of its file column, returns the path of that file.
    """

    def __init__(self, resolve_path: Callable[[TableRow, str], str], warn: Callable[[str], None]) -> None:
        self._resolve_path = resolve_path
        self._warn = warn

    def convert(self, rows: Iterator[TableRow]) -> Iterator[TableRow]:
        """If the table is an export of the annotation tool BORIS, make its times relative to each video file.

        Other tables pass through unchanged.
        """
        head = list(islice(rows, 1))
        names = {name for row in head for name in row.cells}
        is_tabular_export = {"Time", "Behavior"} <= names and names & {OBSERVATION, "Media file path"}
        if is_tabular_export:
            raise SettingsError("BORIS's tabular events have separate start and stop rows; export aggregated events")
        # The table may spell its columns differently. Rename them to BORIS's names, convert, and rename them back.
        to_boris_name = {name: COLUMNS_BY_WORDS.get(column_words(name), name) for name in names}
        to_table_name = {new: name for name, new in to_boris_name.items()}
        is_boris = OBSERVATION in names or "Media duration (s)" in to_table_name or "Total length" in to_table_name
        if not (is_boris and {OBSERVATION, START, STOP} <= to_table_name.keys()):
            return chain(head, rows)
        events = self._convert_events([_rename(row, to_boris_name) for row in chain(head, rows)])
        return (_rename(row, to_table_name) for row in events)

    def _convert_events(self, rows: list[TableRow]) -> Iterator[TableRow]:
        """Yield the events with times relative to their video files. Events without a duration are skipped."""
        observations = defaultdict[str, list[TableRow]](list)
        for row in rows:
            observations[cell_text(row.cells.get(OBSERVATION))].append(row)
        # An observation is one annotation session. Its playlist lists the files that were played back to back.
        playlists = {name: self._find_playlist(events) for name, events in observations.items()}
        num_point_events = 0
        for row in rows:
            start, stop = _get_time(row, START), _get_time(row, STOP)
            playlist = playlists[cell_text(row.cells.get(OBSERVATION))]
            if start is not None and start == stop:
                num_point_events += 1
            elif playlist:
                yield from _split_event(row, playlist)
            else:
                yield row
        if num_point_events:
            self._warn(f"skipped {pluralize(num_point_events, 'point event')}; to use one, give it a later {STOP!r}")

    def _find_playlist(self, events: list[TableRow]) -> list[_File]:
        """Return the video files of a BORIS observation in playing order, or [] if it was annotated without video."""
        row = events[0]
        player = FIRST_PLAYER.fullmatch(cell_text(row.cells.get("Source")))
        durations = self._list_player_files(row, player[1]) if player else self._list_event_files(events)
        playlist = []
        start = _get_time(row, "Time offset (s)") or Decimal(0)
        for name, length in durations:
            playlist.append(_File(name, start, start + length))
            start += length
        return playlist

    def _list_player_files(self, row: TableRow, source: str) -> list[tuple[str, Decimal]]:
        """Return (name, duration) for the files in a `source` such as `a.mp4;b.mp4`, which BORIS 8 and 9 export.

        The duration is `UNLIMITED` where it is not needed because no other file follows.
        """
        names = [name.strip() for name in source.split(";") if name.strip()]
        if not names:
            return []
        lengths = _read_declared_durations(row)
        if len(lengths) == 1:  # there is a single file, so any semicolon belongs to its name
            names = [source.strip()]
        if len(names) == 1 or self._are_joined(row, names):  # joined: the user has concatenated the files
            return [(names[0], UNLIMITED)]
        if len(lengths) != len(names):
            lengths = [*self._measure_files(row, names[:-1]), UNLIMITED]
        return list(zip(names, lengths, strict=True))

    def _list_event_files(self, events: list[TableRow]) -> list[tuple[str, Decimal]]:
        """Return (name, duration) for the files in which events start. BORIS 7 exports no other file names."""
        names = _list_named_files(events)
        if not names:
            return []
        if self._are_joined(events[0], names):
            return [(names[0], UNLIMITED)]
        return list(zip(names, self._measure_named_files(events[0], names), strict=True))

    def _are_joined(self, row: TableRow, names: list[str]) -> bool:
        """Return whether the user has concatenated the files, so that all names resolve to the same path."""
        return len(names) > 1 and len({self._locate(row, name) for name in names}) == 1

    def _measure_named_files(self, row: TableRow, names: list[str]) -> list[Decimal]:
        """Return the durations of the files in which an observation has events.

        The durations must add up to the observation's total length, or SettingsError is raised: a further file without
        events would shift the times by an unknown amount. If the observation has only one file, its duration is
        `UNLIMITED`.
        """
        total = _get_time(row, "Total length")
        if len(names) == 1:
            if total is None:
                return [UNLIMITED]
            length = self._probe_duration(row, names[0])
            if length is None:
                self._warn("a video cannot be read, so its BORIS observation is assumed to have no earlier files")
            # If the file fills the whole observation, no other file can precede it.
            if length is None or length > total - LENGTH_TOLERANCE_SECONDS:
                return [UNLIMITED]
        if total is None:
            raise _unknown_times_error(row, "it has several files, but no 'Source' or 'Total length'")
        lengths = self._measure_files(row, names)
        if abs(total - sum(lengths)) > LENGTH_TOLERANCE_SECONDS:
            raise _unknown_times_error(row, f"it lasts {total} s, but the files with events last {sum(lengths)} s")
        return lengths

    def _measure_files(self, row: TableRow, names: list[str]) -> list[Decimal]:
        lengths = []
        for name in names:
            length = self._probe_duration(row, name)
            if length is None:
                raise _unknown_times_error(row, f"the duration of {self._locate(row, name)} cannot be read")
            lengths.append(length)
        return lengths

    def _probe_duration(self, row: TableRow, name: str) -> Decimal | None:
        """Return a file's duration in seconds, or None. If the path cannot be opened, also try the bare file name."""
        from ...media.containers.media_file import MediaFile  # imports the FFmpeg libraries

        for candidate in dict.fromkeys((name, PureWindowsPath(name).name)):
            try:
                with open_source(self._locate(row, candidate), fps=1) as source:
                    seconds = source.container.end_seconds if isinstance(source, MediaFile) else None
            except MediaError:
                continue
            return None if seconds is None else Decimal(f"{float(seconds):.3f}")
        return None

    def _locate(self, row: TableRow, name: str) -> str:
        """Resolve a file name to a path, using the row's other cells to fill in a `video_root` pattern."""
        column = _get_file_column(row)
        return self._resolve_path(row._replace(cells={**row.cells, column: name}), column)


def _rename(row: TableRow, names: dict[str, str]) -> TableRow:
    return row._replace(cells={names.get(name, name): cell for name, cell in row.cells.items()})


def _get_file_column(row: TableRow) -> str:
    return "Media file" if "Media file" in row.cells else "Media file name"


def _get_time(row: TableRow, column: str) -> Decimal | None:
    return try_parse_time(row.cells.get(column))


def _read_declared_durations(row: TableRow) -> list[Decimal]:
    """Return the durations of the first player's files, or [] if any duration is missing."""
    first_player = cell_text(row.cells.get("Media duration (s)")).partition("|")[0]
    durations = []
    for text in first_player.split(";"):
        duration = try_parse_time(text)
        if duration is None:
            return []
        durations.append(duration)
    return durations


def _list_named_files(events: list[TableRow]) -> list[str]:
    """Return the files in which events start, in the order of the observation."""
    ordered = sorted(events, key=lambda row: _get_time(row, START) or 0)
    names = dict.fromkeys(cell_value(row.cells.get(_get_file_column(row))) for row in ordered)
    return [name for name in names if name not in ("", "LIVE", "Not found")]


def _split_event(row: TableRow, playlist: list[_File]) -> Iterator[TableRow]:
    """Yield a row for each video file that a BORIS event overlaps, with times relative to that file.

    BORIS plays the files of `playlist` back to back, and counts an event's times from the start of the playlist.
    """
    column = _get_file_column(row)
    if len(playlist) == 1 and playlist[0].start == 0:  # the times already count from the start of the file
        name = cell_text(row.cells.get(column))
        if name in ("", "Not found"):
            name = playlist[0].name
        yield row._replace(cells={**row.cells, column: name})
        return
    start, stop = _get_time(row, START), _get_time(row, STOP)
    if start is None or stop is None or stop < start:
        raise SettingsError(f"{row.place}: expected a time in {START!r} and a later one in {STOP!r}; correct the row")
    files = [file for file in playlist if start < file.end and stop > file.start]
    if not files:
        raise SettingsError(
            f"{row.place}: {start}–{stop} s is outside the files of its BORIS observation; correct or remove the row"
        )
    for file in files:
        start_in_file = max(start, file.start) - file.start
        stop_in_file = min(stop, file.end) - file.start
        times = {START: start_in_file, STOP: stop_in_file, DURATION: stop_in_file - start_in_file}
        as_cell = str if row.separator else float  # the cells of CSV are strings
        cells = {name: as_cell(time) for name, time in times.items() if name in row.cells}
        yield row._replace(cells={**row.cells, **cells, column: file.name})


def _unknown_times_error(row: TableRow, reason: str) -> SettingsError:
    return SettingsError(
        f"{row.place}: BORIS counts time from the start of the observation {cell_text(row.cells.get(OBSERVATION))!r}, "
        f"and where its files start is unknown: {reason}; export it again with BORIS 9, or rename the column "
        f"{OBSERVATION!r} to 'session' if the times already count from the start of each file"
    )
