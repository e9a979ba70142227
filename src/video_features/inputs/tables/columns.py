"""Inferring the role of each table column (path, start, end, …) from its name.

Names are split into words, and a column gets a role only if all of its words are known:

    start_time_ms, startTimeMs, Start time (ms)   →  {start, time, ms}       →  role "start", unit "ms"
    narration_timestamp                           →  {narration, timestamp}  →  no role

A column that lists several labeled time ranges in each cell, as in Charades, is first unpacked into rows:

    id     actions                           id     actions  label  start_seconds  end_seconds
    AB12C  c092 0.0 1.5;c147 2.2 4.0    →    AB12C  c092     c092   0.0            1.5
                                             AB12C  c147     c147   2.2            4.0
"""

import functools
import re
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from decimal import Decimal
from itertools import chain, permutations
from typing import Any

from ...errors import SettingsError, pluralize, short_repr
from ...messages import Hint
from ...outputs.segments import SEGMENT_COLUMNS
from ...settings.column_map import KEYS, ColumnMap, Meaning
from .cells import TableRow, cell_text, cell_value, has_media_suffix, looks_like_path, parse_time_pair, try_parse_time
from .column_mapping import PATH_KEYS, TIME_KEYS, ColumnError


def _words(text: str) -> frozenset[str]:
    return frozenset(text.split())


SAMPLE_ROWS = 20  # rows inspected to classify the columns
MAX_PREAMBLE_LINES = 20  # a file with no header or obvious path in this many lines is read as a plain list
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
# Two columns may hold the same time in two units (2.5 s and 2500 ms), or two parts of one time (2 s and 500 ms). This
# maps (unit of column A, unit of column B) to a ratio. The columns hold the same time if B / A is at least that ratio
# in every row.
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
# If a table lacks a start or an end, an unrecognized numeric column with one of these words is an error, because it may
# hold the missing time.
CERTAIN_TIME_WORDS = (START_WORDS | END_WORDS | TIMESTAMP_WORDS | UNIT_WORDS["s"]) - VAGUE_WORDS
# Words that leave a time role unchanged, as in `clip_start_time`.
TIME_QUALIFIERS = _words("video clip event action cue t tc point mark of at the").union(
    TIME_WORDS, *UNIT_WORDS.values()
)
TIME_COLUMN_WORDS = START_WORDS | END_WORDS | LENGTH_WORDS | TIME_QUALIFIERS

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
PATH_COLUMN_WORDS = PATH_QUALIFIERS.union(*PATH_ROLE_WORDS.values())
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
# The names that pandas and Arrow give to columns without a header. Those of `UNNAMED_INDEX` usually hold row numbers.
UNNAMED_INDEX = re.compile(r"|Unnamed: 0(\.\d+)*|__index_level_\d+__")
UNNAMED_COLUMN = re.compile(rf"\d+|Unnamed: \d+|{UNNAMED_INDEX.pattern}")
# Columns that describe a segment, and so cannot identify its video.
DESCRIPTION_COLUMN = re.compile(
    r"(?i)^(unnamed.*|index|)$|label|class|categor|text|caption|sentence|word|title|descri|note|comment|annotat|"
    r"action|event|type|speaker|score|conf|prob|scene|shot|chapter"
)
# The columns besides paths and times that commands know by name.
NAMED_COLUMNS = ("label", "true_label", "text", "split", "subset")
PACKED_COLUMN_WORDS = _words("action actions activities annotations events labels segments")

PACKED_RANGE = re.compile(r"(\S.*?)\s+(-?\d+(?:\.\d+)?)\s+(-?\d+(?:\.\d+)?)")  # label, start, end: c092 0.0 1.5
# 1 2 3, but not [[1, 2]]. The lookahead rules out letters first, so that a long cell causes no backtracking.
SEVERAL_NUMBERS = re.compile(r"(?i)(array\()?(?!\[\[)((?=[^a-z]*\Z)\D*\d[^a-z]+\d[^a-z]*|\[[^\d\n]*\d.*)")
# The web page of a video, which cannot be opened as a file.
VIDEO_PAGE_URL = re.compile(
    r"(?i)https?://(www\.|m\.|music\.)?(youtube(-nocookie)?\.com|youtu\.be|(vimeo|dailymotion|bilibili|tiktok)\.com)/"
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
def find_column(columns: tuple[str, ...], name: str) -> str:
    """Return the column with a lowercase name, or else with its words, as `True Label` for `true_label`, or else ""."""
    matches = [column for column in columns if column.casefold() == name]
    matches += [column for column in columns if column_words(column) == column_words(name)]
    return name if name in columns else next(iter(matches), "")


@functools.cache
def column_role(column: str) -> str:
    """Return a column's role, or "" if it is uncertain.

    The roles are the `PATH_ROLES`, which identify a video, a segment's "start", "end", "length" and "offset", and also
    "video_length" and "fps". The role "when" is for a single timestamp, or for a start and an end in one cell.
    """
    words = column_words(column)
    if "fps" in words or (words & UNIT_WORDS["frames"] and words & {"rate", "per"}):
        return "fps"
    has_other_role_word = (words - {"in"}) & (START_WORDS | END_WORDS | LENGTH_WORDS)
    if column_unit(column) and has_other_role_word:
        words -= {"in"}  # in `end in seconds`, "in" does not mean the start
    for find_role in (_find_time_role, _find_path_role):
        role = find_role(words)
        if role:
            return role
    return "when" if _names_timestamp_or_range(words) else ""


def _list_mentioned_times(words: frozenset[str]) -> list[str]:
    return [role for role, keywords in TIME_ROLE_WORDS.items() if words & keywords]


def _find_time_role(words: frozenset[str]) -> str:
    """Return the time role, such as "start", that the words of a column name indicate, or "" if it is unclear."""
    roles = _list_mentioned_times(words)
    if len(roles) != 1 or not words.issubset(TIME_COLUMN_WORDS):
        return ""
    if roles == ["length"] and "video" in words:
        return "video_length"
    return "offset" if "offset" in words else roles[0]


def _find_path_role(words: frozenset[str]) -> str:
    """Return the role of a column whose words identify a video, or ""."""
    if words == {"id"}:
        return "id"
    if words.issubset(PATH_COLUMN_WORDS):
        for role, keywords in PATH_ROLE_WORDS.items():
            if words & keywords:
                return role
    return ""


def _names_timestamp_or_range(words: frozenset[str]) -> bool:
    if not words.issubset(START_WORDS | END_WORDS | TIME_QUALIFIERS):
        return False
    return bool(words & TIME_WORDS) or _list_mentioned_times(words) == ["start", "end"]


@functools.cache
def column_unit(column: str) -> str:
    """Return the time unit in a column's name, as a key of `UNIT_WORDS`."""
    return next((unit for unit, words in UNIT_WORDS.items() if words & column_words(column)), "")


def is_header(cells: Iterable[str], *, is_first: bool) -> bool:
    """Return whether a row is a header.

    The first line of a file (`is_first`) needs only one known column name. A later line needs more evidence, because
    `Video, part 2` may be a file name in a plain list.
    """
    filled_cells = [cell for cell in cells if cell]
    roles = [column_role(cell) for cell in filled_cells if column_role(cell)]
    if not roles or any(map(looks_like_data, filled_cells)):
        return False
    if len(filled_cells) == 1:
        if "/" in filled_cells[0]:  # a path, such as videos/clip
            return False
        return is_first or roles == ["file"]
    # `NON_TIME_COLUMN` matches other common column names, such as `label` or `split`.
    has_clear_names = len(roles) > 1 or "file" in roles or any(map(NON_TIME_COLUMN.search, filled_cells))
    return is_first or has_clear_names


def looks_like_data(cell: str) -> bool:
    return has_media_suffix(cell) or try_parse_time(cell) is not None


def assign_columns(
    rows: Sequence[Mapping[str, Any]], column_map: ColumnMap, *, has_root: bool, fields: Sequence[str] = ()
) -> dict[str, str]:
    """Return {role: column} for whichever of path, start, end, length, fps and id (the output name) are present.

    Args:
        rows: The first rows, whose values help to classify the columns.
        column_map: The columns that the user has named. Only the other roles are inferred.
        has_root: Whether `video_root` is set. If so, a URL column is used only if no other column
            identifies the videos.
        fields: The columns that a `video_root` pattern names.

    Raises:
        ColumnError: A column is ambiguous.
    """
    try:
        return _infer_columns(rows, column_map, has_root=has_root, fields=fields)
    except ColumnError:
        if tuple(rows[0])[:3] != SEGMENT_COLUMNS:
            raise
    # A table that starts with path, start_seconds and end_seconds is unambiguous, whatever other columns it has.
    columns = {name: name for name in ("path", "id", "fps") if name in rows[0] and not column_map.excludes(name)}
    return columns | _find_standard_times(rows[0], column_map) | column_map.columns


def _infer_columns(
    rows: Sequence[Mapping[str, Any]], column_map: ColumnMap, *, has_root: bool, fields: Sequence[str]
) -> dict[str, str]:
    """Return {role: column}, such as {"path": "video", "start": "start_ms"}. See `assign_columns` for the arguments."""
    mapped = column_map.columns
    by_role: dict[str, list[str]] = {}  # each role's columns, with the preferred unit first
    units = list(UNIT_WORDS)
    for name in sorted(_list_relevant_columns(rows), key=lambda name: units.index(column_unit(name))):
        if name not in column_map.names and not is_excluded(name, rows[0], column_map):
            by_role.setdefault(column_role(name), []).append(name)

    times = _find_standard_times(rows[0], column_map) if column_map.has_times else _choose_time_columns(by_role, rows)
    path = find_video_column(rows, column_map, has_root=has_root, fields=fields)
    columns = {"path": path, "fps": by_role.get("fps", [""])[0], **times, **mapped}
    # If the videos are listed by their IDs, `id` is a row ID or the path, not an output name.
    if "id" not in column_map and column_role(path) not in ("video_id", "id"):
        label = mapped.get("label", "")
        columns["id"] = _choose_column("id", by_role, rows) or (label if column_role(label) == "id" else "")
    return {role: name for role, name in columns.items() if name}


def find_video_column(
    rows: Sequence[Mapping[str, Any]], column_map: ColumnMap, *, has_root: bool, fields: Sequence[str]
) -> str:
    """Return the column that identifies the videos, or "". See `assign_columns` for the arguments.

    A column that is mapped to the ID or the label is used only if no other column is as likely to name the videos.
    """
    if "path" in column_map:
        return column_map["path"]
    shared = [column_map.columns.get(role) for role in ("id", "label")]
    names = [name for name in _list_relevant_columns(rows) if name in shared or name not in column_map.names]
    row = rows[0]
    column = _find_path_column({name: row[name] for name in names if name not in shared}, fields, has_root=has_root)
    try:
        usual = _find_path_column({name: row[name] for name in names}, fields, has_root=has_root)
    except ColumnError:
        if not column:
            raise
        return column
    if column and (usual not in shared or _rank_as_video(column, row) >= _rank_as_video(usual, row)):
        return column
    return usual


def _rank_as_video(column: str, row: Mapping[str, Any]) -> tuple[bool, bool, bool]:
    """Rank a video above its audio, a file name above an ID, and a column that says "video" above any other."""
    role = column_role(column)
    return role != "audio", looks_like_path(cell_text(row[column])), role in PATH_ROLES[:-1]


def is_excluded(column: str, names: Iterable[str], column_map: ColumnMap) -> bool:
    """Return whether an empty entry of the map rules out the time or frame rate that a column's name suggests.

    `names` are all columns of the table. `start_frame=` rules out `first_frame`, but not `start_seconds`.
    """
    role = column_role(column)
    if role == "fps":
        return column_map.excludes(role)
    if role == "offset":
        role = "end" if _has_onset(names) else "start"
    return Meaning(role, column_unit(column) or "s") in column_map.excluded


def _has_onset(names: Iterable[str]) -> bool:
    return any(column_role(name) == "start" and "onset" in column_words(name) for name in names)


def _find_standard_times(row: Mapping[str, Any], column_map: ColumnMap) -> dict[str, str]:
    """Return {role: column} for `start_seconds` and `end_seconds`, which need neither a guess nor a mapping."""
    standard = {"start": "start_seconds"}
    if "length" not in column_map.columns:
        standard["end"] = "end_seconds"
    available = {name for name in row if name not in column_map.names and not is_excluded(name, row, column_map)}
    return {role: name for role, name in standard.items() if name in available}


def _list_relevant_columns(rows: Sequence[Mapping[str, Any]]) -> list[str]:
    """Return the column names, without misleading columns: links to web pages, and PySceneDetect's frame numbers."""
    names = list(rows[0])
    # PySceneDetect writes each time both in seconds and as a 1-based frame number. Use the seconds.
    if "Scene Number" in names:
        names = [name for name in names if column_unit(name) != "frames"]
    # If another column identifies the videos, links to web pages only say where they were downloaded from.
    without_pages = [name for name in names if not _has_page_urls(rows, name)]
    if any(column_role(name) in PATH_ROLES for name in without_pages):
        return without_pages
    return names


def _has_page_urls(rows: Sequence[Mapping[str, Any]], column: str) -> bool:
    return any(VIDEO_PAGE_URL.match(cell_text(row[column])) for row in rows)


def _choose_column(role: str, by_role: Mapping[str, list[str]], rows: Sequence[Mapping[str, Any]]) -> str:
    """Return the preferred column for a role such as "start", or "" if there is none.

    Raises ColumnError if several columns have the role, unless they hold the same times in different units.
    """
    first, *others = by_role.get(role, [""])
    for other in others:
        if not _repeats_time(rows, first, other):
            keys = ["id"] if role == "id" else TIME_KEYS
            raise ColumnError(f"{first!r} and {other!r} may both be a segment's {role}", keys)
    return first


def _choose_time_columns(by_role: Mapping[str, list[str]], rows: Sequence[Mapping[str, Any]]) -> dict[str, str]:
    """Return {role: column} for a segment's start, end and length. A missing column is ""."""
    start, end, length, offset = (_choose_column(role, by_role, rows) for role in ("start", "end", "length", "offset"))
    is_range_complete = start and (end or length)
    if offset and not is_range_complete:
        if _has_onset([start] if start else rows[0]):  # onset, offset. The map may have ruled out the onset.
            end = offset
        elif length and not end:  # offset, duration
            start = offset
        else:
            raise ColumnError(f"{offset!r} may be where a segment starts, or where it ends")
    if length and not start:
        if end:
            meanings = f"the length of a segment that ends at {end!r}, or of the entire video"
            raise ColumnError(f"{length!r} may be {meanings}")
        length = ""  # on its own, the column is the length of the video
    return {"start": start, "end": end, "length": length}


def _repeats_time(rows: Sequence[Mapping[str, Any]], column: str, other: str) -> bool:
    """Return whether two columns hold the same times in different units, such as 2.5 s and 2500 ms.

    Returns False if they may be two parts of one time, such as 2 s and 500 ms.
    """
    # If the times are the same, the number in `other` is at least this many times the number in `column`.
    min_ratio = MIN_REPEAT_RATIOS.get((column_unit(column), column_unit(other)))
    if min_ratio is None:  # there is no rule for this pair of units
        return False
    for row in rows:
        time = try_parse_time(row[column]) or Decimal(0)
        # An empty cell or 0 in `other` is tolerated if the time in `column` is at most 10 s.
        other_time = try_parse_time(row[other]) or 10 * min_ratio
        if abs(other_time) < min_ratio * abs(time):
            return False
    return True


def check_units(cells: Mapping[str, Any]) -> None:
    """Raise ColumnError if a time's unit is ambiguous: next to `end_ms`, `start` may be in seconds or in ms.

    `cells` is {column: cell} for the times of one segment.
    """
    for name, other in permutations(cells, 2):
        other_unit = column_unit(other)
        # There is no doubt if `name` has its own unit, or if `other` is in seconds, which is the default.
        if column_unit(name) or other_unit in ("", "s"):
            continue
        if other_unit == "frames" and column_words(name) & TIMESTAMP_WORDS:  # `start_time` cannot mean frames
            continue
        text = cell_text(cells[name])
        is_nonzero_number = re.fullmatch(r"[\d.,]*[1-9][\d.,]*", text)
        if is_nonzero_number:  # zero is the same in any unit
            unit_name = {"m": "minutes", "h": "hours"}.get(other_unit, other_unit)
            meanings = f"{text} seconds, or {text} {unit_name} like {other!r}"
            raise ColumnError(f"{name!r} may be {meanings}", _list_time_keys(cells, other_unit))


def _list_time_keys(columns: Iterable[str], unit: str) -> list[str]:
    """Return the keys of a `column_map` that declare this unit for a segment's two time columns."""
    has_length = any(column_role(name) == "length" for name in columns)
    roles = ("start", "length" if has_length else "end")
    return [key for key, meaning in KEYS.items() if meaning.role in roles and meaning.unit == unit]


def flatten_known_cells(item: dict[str, Any]) -> dict[str, Any]:
    """Flatten `"segment": {"start": 1.5}` to `"segment start": 1.5`, if that is a recognized column name."""
    flattened: dict[str, Any] = {}
    for name, cell in item.items():
        if isinstance(cell, dict):
            flattened |= {f"{name} {key}": value for key, value in cell.items() if column_role(f"{name} {key}")}
    return flattened


def is_label_table(names: Iterable[str]) -> bool:
    """Return whether a table has times, but no column that could identify a video."""
    roles = {name: column_role(name) for name in names}
    others = (name for name, role in roles.items() if not role)
    has_times = set(roles.values()) & {"start", "end", "offset", "when"}
    return bool(has_times) and all(
        DESCRIPTION_COLUMN.search(name) and not column_words(name) & VIDEO_WORDS for name in others
    )


def _find_path_column(row: Mapping[str, Any], fields: Sequence[str], *, has_root: bool) -> str:
    """Return the column of `row` that identifies the video, or "". `fields` are named by a `video_root` pattern."""
    role = _choose_path_role(set(map(column_role, row)), has_root=has_root)
    names = (name for name in row if column_role(name) == role)
    texts = {name: cell_text(row[name]) for name in names if not isinstance(row[name], (list, dict))}
    if not texts or role == "id":  # recognize a column such as `name` or `Datei` by its values
        file_names = {name: cell_text(cell) for name, cell in row.items() if has_media_suffix(cell_text(cell))}
        if file_names:
            texts = file_names
    if not texts:
        return ""
    return _choose_fullest_path(texts, fields)


def _choose_path_role(roles: Collection[str], *, has_root: bool) -> str:
    """Return the kind of column to take paths from: the first of `PATH_ROLES` that the table has.

    With a `video_root`, a column of URLs is used only if there is no other choice.
    """
    for role in PATH_ROLES:
        if role == "link" and has_root:
            continue
        if role in roles:
            return role
    return "link"


def _choose_fullest_path(texts: dict[str, str], fields: Sequence[str]) -> str:
    """Given {column: path}, return the column whose path contains all the others, as `day1/a.mp4` contains `a.mp4`.

    If the columns name different files, use the column that the `video_root` pattern refers to (`fields`). Without a
    pattern, raise ColumnError.
    """
    longest = max(texts, key=lambda name: len(texts[name]))
    conflicting = next((name for name, text in texts.items() if text not in texts[longest]), None)
    if not conflicting:
        return longest
    if not fields:
        raise ColumnError(f"{longest!r} and {conflicting!r} name different files", PATH_KEYS)
    return next((field for field in fields if field in texts), longest)


def inspect_other_columns(rows: Sequence[Mapping[str, Any]], columns: Mapping[str, str]) -> tuple[str, list[str]]:
    """Look for times in the unassigned columns of a table that lacks a start or an end.

    Returns:
        The column that contains both times, such as 1.5-4 ("" if none), and the unknown numeric columns.

    Raises:
        ColumnError: A column may contain the missing start or end. Ignoring it would make the segments too long.
    """
    ranges: list[str] = []
    unknown: list[str] = []
    has_time = "start" in columns or "end" in columns
    for name in rows[0]:
        is_unnamed = UNNAMED_COLUMN.fullmatch(name)
        if name in columns.values() or not (is_unnamed or may_hold_times(name)):
            continue
        cells = [cell_value(row[name]) for row in rows if cell_value(row[name])]
        if is_unnamed:
            if _all_parse_as_times(cells) and not _holds_row_numbers(name, cells, list(rows[0])):
                unknown.append(name)
        elif not has_time and _holds_ranges(name, cells):
            ranges.append(name)
        elif _clearly_holds_times(name, cells):
            raise ColumnError(
                f"{short_repr(name)} may be where a segment starts or ends, or something else (if so, remove it)"
            )
        elif _all_parse_as_times(cells):
            unknown.append(name)
    if len(ranges) > 1:
        raise ColumnError(f"{ranges[0]!r} and {ranges[1]!r} may both be a segment's times")
    range_column = ranges[0] if ranges else ""
    return range_column, unknown


def explain_unknown_times(
    rows: Sequence[Mapping[str, Any]], columns: Mapping[str, str], unknown: Sequence[str], column_map: ColumnMap
) -> SettingsError:
    """Return the error for a table whose `unknown` numeric columns may complete a time range.

    `columns` is {role: column}. It has either a start or an end.
    """
    known = columns["start"] if "start" in columns else columns["end"]
    keys = {meaning.role: key for key, meaning in KEYS.items() if meaning.unit == (column_unit(known) or "s")}
    start, end = _order_with_neighbor(rows, known, unknown, is_start="start" in columns)
    without_unknown = {keys[role]: columns.get(role, "") for role in ("start", "end")}
    return explain_possible_range({keys["start"]: start, keys["end"]: end}, without_unknown, column_map)


def explain_possible_range(
    if_range: Mapping[str, str], otherwise: Mapping[str, str], column_map: ColumnMap
) -> SettingsError:
    """Return an error with the two ways to extend `column_map`: if the columns are a time range, and if not."""
    hints: list[str | Hint] = [
        Hint("if so, give {column_map}", column_map=ColumnMap(tuple({**column_map, **if_range}.items()))),
        Hint("if not, give {column_map}", column_map=ColumnMap(tuple({**column_map, **otherwise}.items()))),
    ]
    if not all(if_range.values()):  # a map cannot name such a column
        hints[0] = "if so, give each column a name"
    times = [column for key, column in if_range.items() if key != "ranges"]
    names = " and ".join(map(short_repr, dict.fromkeys(times)))
    return SettingsError(f"{names} may be where a segment starts and ends", hints=hints)


def _order_with_neighbor(
    rows: Sequence[Mapping[str, Any]], known: str, unknown: Sequence[str], *, is_start: bool
) -> tuple[str, str]:
    """Return a time column and the nearest unknown column, as (start, end). In `t1,t2`, the usual end comes first."""
    names = list(rows[0])
    position = names.index(known)
    # Of two neighbors, the one on the right wins.
    neighbor = min(reversed(unknown), key=lambda name: abs(names.index(name) - position))
    pairs = [(try_parse_time(row[known]), try_parse_time(row[neighbor])) for row in rows]
    # An empty or negative cell says nothing about the order: it may stand for the end of the video.
    is_later = not any(0 <= other < time for time, other in pairs if time is not None and other is not None)
    return (known, neighbor) if is_start or is_later else (neighbor, known)


def may_hold_times(column: str) -> bool:
    # A column named `clip` has the role "video", but may hold a time range.
    return column_role(column) in ("", "when", "video") and not NON_TIME_COLUMN.search(column)


def _holds_row_numbers(column: str, cells: list[str], names: Sequence[str]) -> bool:
    """Return whether an unnamed column is the index of a DataFrame. In CSV, the index is the first column."""
    if not column and column != names[0]:
        return False
    return UNNAMED_INDEX.fullmatch(column) is not None and all(cell.isdigit() for cell in cells)


def _holds_ranges(column: str, cells: list[str]) -> bool:
    """Return whether a column's cells hold both a start and an end. An empty column is judged by its name."""
    if not cells:
        return column_role(column) == "when"
    return bool(column_words(column) & RANGE_WORDS) and any(map(parse_time_pair, cells))


def _all_parse_as_times(cells: list[str]) -> bool:
    pairs = filter(None, map(parse_time_pair, cells))
    if any(start.startswith("-") for start, _ in pairs):  # more likely coordinates
        return False
    return bool(cells) and all(parse_time_pair(cell) or try_parse_time(cell) is not None for cell in cells)


def _clearly_holds_times(column: str, cells: list[str]) -> bool:
    """Return whether a column's name or notation shows that its numbers are times."""
    if column_role(column) == "when" and any(map(SEVERAL_NUMBERS.fullmatch, cells)):
        return True
    if not _all_parse_as_times(cells):
        return False
    has_time_word = bool(column_words(column) & CERTAIN_TIME_WORDS)
    has_decimal_range = any("." in cell and parse_time_pair(cell) for cell in cells)
    has_clock_time = any(re.search(r"\d:\d\d", cell) for cell in cells)
    return has_time_word or has_decimal_range or has_clock_time


def unpack_ranges(rows: Iterator[TableRow], warn: Callable[[str], None]) -> Iterator[TableRow]:
    """Expand cells such as `c092 0.0 1.5;c147 2.2 4.0` into one row per range. Other tables are left unchanged."""
    first = next(rows, None)
    if first is None:
        return rows
    rows = chain([first], rows)
    has_time_columns = any(column_role(name) in ("start", "end", "offset") for name in first.cells)
    if has_time_columns:
        return rows
    # Read ahead to the first non-empty cell of each candidate column, which shows whether the column lists ranges.
    undecided = [name for name in first.cells if column_words(name) & PACKED_COLUMN_WORDS]
    head: list[TableRow] = []
    for row in rows:
        head.append(row)
        for name in undecided:
            if _is_packed(name, cell_value(row.cells.get(name))):
                return _unpack_column(chain(head, rows), name, warn)
        undecided = [name for name in undecided if not cell_value(row.cells.get(name))]
        if not undecided:
            break
    return chain(head, rows)


def _split_ranges(text: str) -> list[str]:
    return [part.strip() for part in text.split(";") if part.strip()]


def _is_packed(column: str, text: str) -> bool:
    """Return whether a cell lists labeled time ranges.

    A single range of integers, such as `route 6 66`, counts as a plain label, except in Charades' column `actions`.
    """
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
            if float(end) <= float(start):  # Charades' official annotations have a few such ranges
                empty_ranges.append(f"{part!r} in {row.place}")
                continue
            cells = {**row.cells, column: label, "start_seconds": start, "end_seconds": end}
            cells.setdefault("label", label)
            derived_from = dict.fromkeys(cells.keys() - row.cells.keys(), repr(column))
            yield row._replace(cells=cells, derived_from={**row.derived_from, **derived_from})
    if empty_rows:
        warn(f"skipped {pluralize(len(empty_rows), 'row')} with nothing in {column!r}, such as {empty_rows[0]}")
    if empty_ranges:
        count = pluralize(len(empty_ranges), "time range")
        warn(f"skipped {count} whose end is not after the start, such as {empty_ranges[0]}")
