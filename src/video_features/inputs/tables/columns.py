"""Inferring the role of each table column (path, start, end, …) from its name.

Names are split into words, and a column gets a role only if all of its words are known:

    start_time_ms, startTimeMs, Start time (ms)   →  {start, time, ms}       →  role "start", unit "ms"
    narration_timestamp                           →  {narration, timestamp}  →  no role

A column that lists several labeled time ranges in each cell, as in Charades, is first unpacked into rows:

    id     actions                           id     actions  label  start_seconds  end_seconds
    AB12C  c092 0.0 1.5;c147 2.2 4.0    →    AB12C  c092     c092   0.0            1.5
                                             AB12C  c147     c147   2.2            4.0
"""

from __future__ import annotations

import functools
import re
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from decimal import Decimal
from itertools import chain, permutations
from typing import Any

from ...errors import SettingsError, pluralize, short_repr
from ...outputs.segments import SEGMENT_COLUMNS
from .cells import TableRow, cell_text, cell_value, has_media_suffix, parse_time_pair, try_parse_time


def _words(text: str) -> frozenset[str]:
    return frozenset(text.split())


# The words that give a column a time role, in English, German, French and Spanish.
START_WORDS = _words("start starts begin begins onset from in first t0 tmin tstart ss von beginn début debut inicio")
END_WORDS = _words("end ends stop stops finish to out until till last offset t1 tmax tend bis ende fin")
LENGTH_WORDS = _words("duration dur length len dauer durée duree duración duracion")
TIME_ROLE_WORDS = {"start": START_WORDS, "end": END_WORDS, "length": LENGTH_WORDS}
UNIT_WORDS = {  # in order of preference, for tables that repeat a time in several units; "" is a name without a unit
    "s": _words("s sec secs second seconds"),
    "": frozenset[str](),
    "ms": _words("ms msec msecs millis millisecond milliseconds"),
    "frames": _words("frame frames idx index"),
    "m": _words("min mins minute minutes"),
    "h": _words("h hour hours"),
}
# A table may repeat a time in a finer unit (`start_s` 2.5, `start_ms` 2500), or split it (`start_s` 2, `start_ms` 500).
# It is a repeat if the second value is always at least this many times the first.
MIN_REPEAT_RATIOS = {
    ("s", ""): Decimal("0.9"),  # the same value, less 10% for rounding
    ("s", "ms"): Decimal(900),  # 1000, less 10% for rounding
    ("", "ms"): Decimal(900),
    ("s", "frames"): Decimal(10),  # at least 10 fps
    ("", "frames"): Decimal(2),  # at least 2 fps
}
TIMESTAMP_WORDS = _words("time zeit times timestamp timestamps timecode")
TIME_WORDS = TIMESTAMP_WORDS | _words("ts segment moment interval span window range")
RANGE_WORDS = START_WORDS.union(END_WORDS, TIME_WORDS, *UNIT_WORDS.values())  # may name a (start, end) column
VAGUE_WORDS = _words("in out first last to s second")  # `first_trial` need not be a time
# An unassigned numeric column with one of these words is refused, because ignoring it may drop a time.
CERTAIN_TIME_WORDS = (START_WORDS | END_WORDS | TIMESTAMP_WORDS | UNIT_WORDS["s"]) - VAGUE_WORDS
# Words that leave a time role unchanged, as in `clip_start_time`.
TIME_QUALIFIERS = _words("video clip event action cue t tc point mark of at the").union(
    TIME_WORDS, *UNIT_WORDS.values()
)

VIDEO_WORDS = _words("video videos media movie clip recording")
PATH_ROLE_WORDS = {  # the first match wins: `video_url` is a link
    "link": _words("url link"),
    "video_id": _words("id uid vid yt ytid youtube"),
    "audio": _words("audio wav"),
    "file": _words("path paths file pathname"),
    "video": VIDEO_WORDS,
}
# Words that leave a path role unchanged, as in `original_file_name`.
PATH_QUALIFIERS = _words(
    "name full relative rel absolute abs local original source src input content segment to of the"
)
PATH_ROLES = ("file", "video", "audio", "link", "video_id", "id")  # in order of preference; `id` also names outputs

COMPOUND_WORD = re.compile(  # the first half of `starttime` or `videoid`
    "(start|begin|end|stop|time|frame|video|clip|audio|file|youtube|yt)"
    "(?=(start|end|time|sec|ms|frame|rate|id|path|file|name|url))"
)
TIME_FORMAT_HINT = re.compile(r"\b(h+:)?m+:s+\b([.,:][a-z]+)?")  # as in `Start (hh:mm:ss)`
# Columns of well-known datasets whose numbers are not times, so they are ignored without a warning.
NON_TIME_COLUMN = re.compile(
    r"(?i)unnamed|label|class|categor|id$|index|idx|width|height|size|bytes|count|num|score|conf|split|fold|year|track|"
    r"quality|relevan|rating|valence|arousal|view|like|comment|annotat|lead_time|^frame_timestamp|^(age|lat|lon)|^[xywh]?\d?$"
)
# Columns that describe a segment, and so cannot identify its video.
DESCRIPTION_COLUMN = re.compile(
    r"(?i)^(unnamed.*|index|)$|label|class|categor|text|caption|sentence|word|title|descri|note|comment|annotat|"
    r"action|event|type|speaker|score|conf|prob|scene|shot|chapter"
)
PACKED_COLUMN_WORDS = _words("action actions activities annotations events labels segments")

PACKED_RANGE = re.compile(r"(\S.*?)\s+(-?\d+(?:\.\d+)?)\s+(-?\d+(?:\.\d+)?)")  # label, start, end: c092 0.0 1.5
SEVERAL_NUMBERS = re.compile(r"(?i)(array\()?(?!\[\[)([^a-z]*\d[^a-z]+\d[^a-z]*|\[.*\d.*)")  # 1 2 3, but not [[1, 2]]
# The web page of a video, which cannot be opened as a file.
VIDEO_PAGE_URL = re.compile(
    r"(?i)https?://(www\.|m\.|music\.)?(youtube(-nocookie)?\.com|youtu\.be|(vimeo|dailymotion|bilibili|tiktok)\.com)/"
)
# Time ranges within a cell: [{"start": 1, …}], [{"segment": [1, 2]}] or [[1, 2], [3, 4]].
NESTED_RANGES = re.compile(
    r"""(?i)["'](\w*(start|begin|onset)\w*|segments?|timestamps?)["']\s*:\s*["'\[]*\d|\[\s*[\[(][\d.]+,\s*[\d.]+[\])]"""
)


@functools.cache
def column_words(column: str) -> frozenset[str]:
    """Split a column name into lowercase words."""
    if column == "FullName":  # PowerShell's name for a file's path
        return _words("video")
    camel_case_boundary = r"(?<=[a-z])(?=[A-Z])|(?<=[A-Z])(?=[A-Z][a-z])"
    spaced = re.sub(camel_case_boundary, " ", column.replace("YouTube", "Youtube"))
    spaced = TIME_FORMAT_HINT.sub("", spaced.lower().replace("ss.msec", "sec"))
    without_punctuation = " ".join(re.findall(r"[^\W_]+", spaced))
    return _words(COMPOUND_WORD.sub(r"\1 ", without_punctuation))


@functools.cache
def column_role(column: str) -> str:
    """Return a column's role, or "" if it is uncertain.

    The roles are `PATH_ROLES`; "start", "end", "length" and "offset" of a segment; "when" (a timestamp, or both times
    in one cell); "video_length"; and "fps".
    """
    words = column_words(column)
    if "fps" in words or (words & UNIT_WORDS["frames"] and words & {"rate", "per"}):
        return "fps"
    if column_unit(column) and (words - {"in"}) & (START_WORDS | END_WORDS | LENGTH_WORDS):  # `end in seconds`
        words -= {"in"}
    times = [role for role, keywords in TIME_ROLE_WORDS.items() if words & keywords]
    if len(times) == 1 and words <= START_WORDS | END_WORDS | LENGTH_WORDS | TIME_QUALIFIERS:
        if times == ["length"] and "video" in words:
            return "video_length"
        return "offset" if "offset" in words else times[0]
    if words == {"id"}:
        return "id"
    role = next((role for role, keywords in PATH_ROLE_WORDS.items() if words & keywords), "")
    if role and words <= PATH_QUALIFIERS.union(*PATH_ROLE_WORDS.values()):
        return role
    mentions_time = words & TIME_WORDS or times == ["start", "end"]
    return "when" if mentions_time and words <= START_WORDS | END_WORDS | TIME_QUALIFIERS else ""


@functools.cache
def column_unit(column: str) -> str:
    """Return the time unit in a column's name, as a key of `UNIT_WORDS`."""
    return next((unit for unit, words in UNIT_WORDS.items() if words & column_words(column)), "")


def is_header(cells: Iterable[str], *, is_first: bool) -> bool:
    """Return whether a row is a header. Stricter unless `is_first`: below a title, `Video, part 2` may be a name."""
    named = [cell for cell in cells if cell]
    roles = [column_role(cell) for cell in named if column_role(cell)]
    if not roles or any(has_media_suffix(cell) or try_parse_time(cell) is not None for cell in named):
        return False
    if len(named) == 1:
        return "/" not in named[0] and (is_first or roles[0] == "file")
    return is_first or len(roles) > 1 or "file" in roles or any(map(NON_TIME_COLUMN.search, named))


def assign_columns(rows: Sequence[Mapping[str, Any]], *, has_root: bool, fields: Sequence[str] = ()) -> dict[str, str]:
    """Return {role: column} for whichever of path, start, end, length, fps and id (the output name) are present.

    Args:
        rows: The first rows, whose values help to classify the columns.
        has_root: Whether `video_root` is set. If so, URL columns are treated as provenance and ignored.
        fields: The columns that a `video_root` pattern names.

    Raises:
        SettingsError: A column is ambiguous.
    """
    try:
        return _infer_columns(rows, has_root=has_root, fields=fields)
    except SettingsError:
        if tuple(rows[0])[:3] != SEGMENT_COLUMNS:
            raise
    # In a segment table, the further columns may have any name.
    columns = dict(zip(("path", "start", "end"), SEGMENT_COLUMNS, strict=True))
    return columns | {name: name for name in ("id", "fps") if name in rows[0]}


def _infer_columns(rows: Sequence[Mapping[str, Any]], *, has_root: bool, fields: Sequence[str]) -> dict[str, str]:
    by_role: dict[str, list[str]] = {}
    names = list(rows[0])
    # PySceneDetect repeats each time in seconds as a frame number, which counts from 1.
    if "Scene Number" in names:
        names = [name for name in names if column_unit(name) != "frames"]
    pages = [name for name in names if any(VIDEO_PAGE_URL.match(cell_text(row[name])) for row in rows)]
    if any(column_role(name) in PATH_ROLES for name in names if name not in pages):
        names = [name for name in names if name not in pages]  # they only say where the videos were downloaded from
    for name in sorted(names, key=lambda name: list(UNIT_WORDS).index(column_unit(name))):
        by_role.setdefault(column_role(name), []).append(name)

    def choose_column(role: str) -> str:
        first, *others = by_role.get(role, [""])
        for other in others:
            if not _repeats_time(rows, first, other):
                raise SettingsError(f"{first!r} and {other!r} may both be a segment's {role}; rename or remove one")
        return first

    start, end, length, offset = map(choose_column, ("start", "end", "length", "offset"))
    if offset and not (start and (end or length)):  # it is the end after an `onset`, and the start before a length
        if "onset" not in column_words(start) and (start or end or not length):
            raise _ambiguity_error(offset, "where a segment starts, or where it ends")
        if start:
            end = offset
        else:
            start = offset
    if end and length and not start:
        meanings = f"the length of a segment that ends at {end!r}, or of the entire video"
        raise _ambiguity_error(length, meanings, "video_duration")
    columns = {
        "path": _find_path_column(by_role, rows[0], fields, has_root=has_root),
        "fps": by_role.get("fps", [""])[0],
    }
    columns |= {"start": start, "end": end}
    if start:  # otherwise it is the video's length
        columns["length"] = length
    if column_role(columns["path"]) not in ("video_id", "id"):  # next to a `video_id`, `id` identifies the row
        columns["id"] = choose_column("id")
    return {role: name for role, name in columns.items() if name}


def _repeats_time(rows: Sequence[Mapping[str, Any]], column: str, other: str) -> bool:
    """Return whether `other` has the same times as `column` in a finer unit, rather than their remainders."""
    min_ratio = MIN_REPEAT_RATIOS.get((column_unit(column), column_unit(other)))
    if min_ratio is None:
        return False
    for row in rows:
        time = try_parse_time(row[column]) or 0
        other_time = try_parse_time(row[other]) or 10 * min_ratio  # empty or 0 passes for a repeat of up to 10 s
        if other_time < min_ratio * time:
            return False
    return True


def check_units(cells: Mapping[str, Any]) -> None:
    """Given a segment's {column: cell}, reject a bare number that could be in seconds or in the other time's unit."""
    for name, other in permutations(cells, 2):
        unit = column_unit(other)
        if column_unit(name) or unit in ("", "s") or (unit == "frames" and column_words(name) & TIMESTAMP_WORDS):
            continue
        text = cell_text(cells[name])
        if re.fullmatch(r"[\d.,]*[1-9][\d.,]*", text):  # zero is the same in any unit
            word = {"m": "minutes", "h": "hours"}.get(unit, unit)
            meanings = f"{text} seconds, or {text} {word} like {other!r}"
            raise SettingsError(f"{name!r} may be {meanings}; rename it to {name}_seconds or {name}_{word}")


def find_nested_column(row: Mapping[str, Any]) -> str | None:
    """Return the column that contains a list of time ranges, if the row has no range of its own."""
    containers = (name for name, cell in row.items() if not isinstance(cell, str) or cell.startswith(("[", "{")))
    nested = next((name for name in containers if NESTED_RANGES.search(str(row[name]))), None)
    if nested is None or any(_has_time(name, cell) for name, cell in row.items() if name != nested):
        return None
    return nested


def _has_time(column: str, cell: Any) -> bool:
    role = column_role(column)
    if role in ("start", "end", "offset"):
        return bool(cell_value(cell))
    return role == "when" and parse_time_pair(cell) is not None


def is_label_table(names: Iterable[str]) -> bool:
    """Return whether a table has times, but no column that could identify a video."""
    roles = {name: column_role(name) for name in names}
    others = (name for name, role in roles.items() if not role)
    has_times = set(roles.values()) & {"start", "end", "offset", "when"}
    return bool(has_times) and all(
        DESCRIPTION_COLUMN.search(name) and not column_words(name) & VIDEO_WORDS for name in others
    )


def _find_path_column(
    by_role: Mapping[str, list[str]], row: Mapping[str, Any], fields: Sequence[str], *, has_root: bool
) -> str:
    """Return the column that identifies the videos, or ""."""
    roles = [role for role in PATH_ROLES if role in by_role and not (has_root and role == "link")] or ["link"]
    candidates = by_role.get(roles[0], [])
    texts = {name: cell_text(row[name]) for name in candidates if not isinstance(row[name], (list, dict))}
    if not texts or roles[0] == "id":  # recognize a column such as `name` or `Datei` by its values
        texts = {name: cell_text(cell) for name, cell in row.items() if has_media_suffix(cell_text(cell))} or texts
    longest = max(texts, key=lambda name: len(texts[name]), default="")  # a path rather than the name that it contains
    other = next((name for name, text in texts.items() if text not in texts[longest]), None)
    if other and fields:
        return next((field for field in fields if field in texts), longest)
    if other:
        raise SettingsError(f"{longest!r} and {other!r} name different files; rename or remove one column")
    return longest


def inspect_other_columns(rows: Sequence[Mapping[str, Any]], columns: Mapping[str, str]) -> tuple[str, list[str]]:
    """Look for times in the unassigned columns of a table that lacks a start or an end.

    Returns:
        The column that contains both times, such as 1.5-4 ("" if none), and the unknown numeric columns.

    Raises:
        SettingsError: A column may contain the missing time, so ignoring it would extract too much.
    """
    ranges: list[str] = []
    unknown: list[str] = []
    has_time = "start" in columns or "end" in columns
    for name in rows[0]:
        role, words = column_role(name), column_words(name)
        if role not in ("", "when", "video") or name == columns.get("path") or NON_TIME_COLUMN.search(name):
            continue
        cells = [cell_value(row[name]) for row in rows if cell_value(row[name])]
        pairs = [cell for cell in cells if parse_time_pair(cell)]
        are_times = cells and all(parse_time_pair(cell) or try_parse_time(cell) is not None for cell in cells)
        is_sure = words & CERTAIN_TIME_WORDS or "." in "".join(pairs) or re.search(r"\d:\d\d", " ".join(cells))
        if not has_time and ((pairs and words & RANGE_WORDS) or (role == "when" and not cells)):
            ranges.append(name)
        elif (are_times and is_sure) or (role == "when" and any(map(SEVERAL_NUMBERS.fullmatch, cells))):
            raise _ambiguity_error(name, "where a segment starts or ends, or something else")
        elif are_times:
            unknown.append(name)
    if len(ranges) > 1:
        raise SettingsError(f"{ranges[0]!r} and {ranges[1]!r} may both be a segment's times; rename or remove one")
    range_column = ranges[0] if ranges else ""
    return range_column, unknown


def _ambiguity_error(name: str, meanings: str, new_name: str = "start_seconds or end_seconds") -> SettingsError:
    return SettingsError(f"'{name}' may be {meanings}; rename to {new_name}, or remove")


def unpack_ranges(rows: Iterator[TableRow], warn: Callable[[str], None]) -> Iterator[TableRow]:
    """Return one row for each packed range, or the same rows if the table has no such column."""
    head: list[TableRow] = []
    candidates: list[str] = []
    for row in rows:  # a column is recognized by its first value
        if not head and not {"start", "end", "offset"} & set(map(column_role, row.cells)):
            candidates = [name for name in row.cells if column_words(name) & PACKED_COLUMN_WORDS]
        head.append(row)
        for name in candidates:
            if _is_packed(name, cell_value(row.cells.get(name))):
                return _unpack_column(chain(head, rows), name, warn)
        candidates = [name for name in candidates if not cell_value(row.cells.get(name))]
        if not candidates:
            break
    return chain(head, rows)


def _split_ranges(text: str) -> list[str]:
    return [part.strip() for part in text.split(";") if part.strip()]


def _is_packed(column: str, text: str) -> bool:
    """One range of integers, such as `route 6 66`, is more likely a label, except in Charades' own column."""
    parts = _split_ranges(text)
    if not parts or not PACKED_RANGE.fullmatch(parts[0]):
        return False
    return column == "actions" or len(parts) > 1 or "." in text


def _unpack_column(rows: Iterable[TableRow], column: str, warn: Callable[[str], None]) -> Iterator[TableRow]:
    """Yield a row for each range in a column of cells such as `c092 0.0 1.5;c147 2.2 4.0`."""
    empty_rows: list[str] = []
    empty_ranges: list[str] = []
    for row in rows:
        parts = _split_ranges(cell_value(row.cells.get(column)))
        if not parts:
            empty_rows.append(row.place)
        for part in parts:
            match = PACKED_RANGE.fullmatch(part)
            if match is None:
                raise SettingsError(
                    f"{row.place}: expected a label, a start and an end in {column!r}, such as c092 11.9 21.2, "
                    f"found {short_repr(part)}; correct or remove it"
                )
            label, start, end = match.groups()
            if float(end) <= float(start):  # the published annotations have a few
                empty_ranges.append(f"{part!r} in {row.place}")
                continue
            cells = {**row.cells, column: label, "start_seconds": start, "end_seconds": end}
            cells.setdefault("label", label)
            yield row._replace(cells=cells)
    if empty_rows:
        warn(f"skipped {pluralize(len(empty_rows), 'row')} with nothing in {column!r}, such as {empty_rows[0]}")
    if empty_ranges:
        count = pluralize(len(empty_ranges), "time range")
        warn(f"skipped {count} whose end is not after the start, such as {empty_ranges[0]}")
