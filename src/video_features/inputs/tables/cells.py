"""Parsing table cells: paths, frame rates, and times such as `62.5`, `1m2.5s`, `01:02.5` or `00:01:02,500`."""

import re
import unicodedata
from collections.abc import Iterator, Mapping
from datetime import time, timedelta
from decimal import Decimal
from fractions import Fraction
from typing import Any, NamedTuple

from ...errors import SettingsError
from ...media.sources.source_paths import source_or_member_exists
from ...media.timeline.frame_ranges import frame_number_to_seconds
from ...media.timeline.timecodes import Timecode
from ...messages import Hint, either
from ...outputs.segments import is_missing, parse_cell
from ...storage.paths.locations import URL_PREFIX

# A cell that ends in one of these extensions is a media path, and not a title or a label. Files with other extensions
# can still be read.
MEDIA_SUFFIX = re.compile(
    r"(?i)\.(3gp|3g2|aac|aif[fc]?|amr|apng|asf|avi|caf|divx|dv|f4v|flac|flv|gif|h26[45]|hevc|m2ts|m2v|m4a|m4v|mka|mkv|mov|mp3|mp4|mpe?g|"
    r"mts|mxf|og[agv]|opus|qt|rm|rmvb|ts|vob|wav|webm|webp|wma|wmv|y4m)$"
)
PATH_PREFIX = re.compile(r"/(?!/\s)|[~\\]|\.{1,2}[/\\]|[A-Za-z]:[/\\]")
PLAIN_NUMBER = re.compile(r"\d+(?:\.\d+)?")
NUMBER = r"\d+(?:[.,]\d*)?|[.,]\d+"
THOUSANDS_GROUPS = re.compile(r"^\d{1,3}(?:([., ])\d{3})+(?!\1)(?=[.,]\d*$)")  # the 1,234 of 1,234.5
CLOCK_TIME = re.compile(rf"(?:(\d+) days?,? )?(?:(\d+):)?(\d+):({NUMBER})", re.IGNORECASE)
TIMECODE = re.compile(r"\d+[:;]\d+[:;]\d+[:;]\d+")  # with `;`, it is drop-frame
WITH_UNIT = rf"({NUMBER}) ?(ms|[hms]|d(?=t))(?:ours?|rs?|in(?:ute)?s?|ec(?:ond)?s?)?[t ]?"
WITH_UNITS = re.compile(rf"p?t?(?:{WITH_UNIT})+", re.IGNORECASE)  # also ISO 8601: PT1M2.5S, P0DT0H1M2.5S
SECONDS_PER_UNIT: dict[str, Decimal | int] = {"d": 86400, "h": 3600, "m": 60, "s": 1, "ms": Decimal("0.001")}
# In a time column, these words mean that the time is missing. Letter case is ignored.
NO_TIME_WORDS = frozenset(("-", "na", "n/a", "<na>", "nan", "nat", "none", "null"))
# Two times in one cell: [1.5, 4], [1.5 4. ] or 00:00:01,500 --> 00:00:04,000.
BRACKETED_TIME = r"['\"]?(-?\d[\d:.]*|-?\.\d+)['\"]?"
DASHED_TIME = r"(\d[\d:.]*(?:,\d+)? ?[a-z]{0,7}|\.\d+)"
TIME_PAIR = re.compile(
    rf"(?i)[\[(]?\s*(?:{BRACKETED_TIME}[,;\s]\s*(?!-){BRACKETED_TIME}|{DASHED_TIME}\s*(?:-+>?|[–—~]|to|bis)\s*{DASHED_TIME})\s*[\])]?"
)
LENIENT_FPS = Decimal(1000)  # so high that the frames field of any timecode is valid
MAX_CONVERTED_DEPTH = 32  # deeper cells come from JSON, which needs no conversion

NumberedLines = Iterator[tuple[int, str]]  # (1-based number, line)


class TextCell(str):
    """A CSV cell that was marked as text, even if it looks like a number."""


class TableRow(NamedTuple):
    """A table row. A line of a plain list is a row with the single column `path`."""

    place: str  # for messages, such as "line 3"
    cells: dict[str, Any]  # by column name; strings, except from JSON and Parquet
    separator: str = ""  # the CSV delimiter
    is_event: bool = False  # an EDL event, whose times are source timecodes
    origin: Timecode | None = None  # the timecode of the video's first frame, if the table declares it
    legacy_range: tuple[float, float] | None = None  # of a LeRobot episode; see `EpisodeCells`
    ignored: frozenset[str] = frozenset()  # the columns that hold neither the video nor times, whatever their names say
    derived_from: Mapping[str, str] = {}  # for the columns that the file itself does not have, where they come from
    lacks_time: bool = False  # for callers that use instants: a time is a marker such as `NA`, so the row is no instant

    def get_candidates(self, without: str | None = None) -> dict[str, Any]:
        """Return the cells whose meaning may be inferred."""
        return {name: cell for name, cell in self.cells.items() if name not in self.ignored and name != without}


def cell_text(cell: Any) -> str:
    """Return a cell as a stripped string. The float 12.0 becomes "12", since spreadsheets store such IDs as floats."""
    if isinstance(cell, float) and cell.is_integer():
        cell = int(cell)
    if cell is None or (isinstance(cell, float) and is_missing(cell)):
        return ""
    return str(to_plain_items(cell)).strip()


def to_plain_items(cell: Any, depth: int = 0) -> Any:
    """Return a list or a dict as JSON would hold it: decimals become numbers, and times text. Other cells are kept."""
    if depth > MAX_CONVERTED_DEPTH:
        return cell
    if isinstance(cell, dict):
        return {key: _to_plain_item(item, depth) for key, item in cell.items()}
    if isinstance(cell, list) and not set(map(type, cell)) <= {int, float, str}:  # embeddings need no conversion
        return [_to_plain_item(item, depth) for item in cell]
    return cell


def _to_plain_item(item: Any, depth: int) -> Any:
    if isinstance(item, Decimal):
        return parse_cell(f"{item:f}")
    if isinstance(item, time | timedelta):
        return str(item)
    return to_plain_items(item, depth + 1)


def cell_value(cell: Any) -> str:
    """Return a time cell as a stripped string, or "" if it marks a missing value, such as `NA` or `-`."""
    text = cell_text(cell)
    return "" if is_missing(text) or text.lower() in NO_TIME_WORDS else text


def parse_time_pair(cell: Any) -> tuple[str, str] | None:
    """Return (start, end) if a cell contains both."""
    match = TIME_PAIR.fullmatch(cell_text(cell))
    return (match[1] or match[3], match[2] or match[4]) if match else None


def has_media_suffix(text: str) -> bool:
    return MEDIA_SUFFIX.search(text) is not None


def looks_like_path(text: str) -> bool:
    return has_media_suffix(text) or bool(URL_PREFIX.match(text) or PATH_PREFIX.match(text))


def path_exists(path: str) -> bool:
    return source_or_member_exists(path)


def parse_cell_seconds(
    cell: Any, unit: str = "", fps: Decimal | None = None, *, commas: bool | None = False
) -> Decimal:
    """Parse a time into seconds. A Decimal is returned so that adding a start and a duration has no rounding error.

    Args:
        unit: The unit of a bare number: "frames" or a key of `SECONDS_PER_UNIT`. Seconds by default.
        fps: The frame rate, needed for frame numbers and for timecodes such as 00:00:02:12.
        commas: Whether the table uses decimal commas. If True, 1.234 is rejected as ambiguous; if False, 1,234 is.
            With None, both are read as decimals.

    Raises:
        ValueError, ArithmeticError: The cell is not a time or a number.
        SettingsError: The cell is ambiguous, or needs `fps`.
    """
    if isinstance(cell, time) and cell.tzinfo is None:  # 00:00:01 to a table library; with a zone, it is a time of day
        cell = timedelta(hours=cell.hour, minutes=cell.minute, seconds=cell.second, microseconds=cell.microsecond)
    if isinstance(cell, timedelta):  # it has its own unit
        return Decimal(cell // timedelta(microseconds=1)) / 1_000_000
    if isinstance(cell, bool) or not isinstance(cell, (int, float, Decimal, str)):
        raise ValueError
    text = str(cell).strip()
    if not commas and unit in ("", "s") and PLAIN_NUMBER.fullmatch(text):  # fast path
        return Decimal(text)
    if fps is None and (unit == "frames" or TIMECODE.fullmatch(text)):
        raise SettingsError(
            "this counts frames, but the frame rate is unknown",
            hints=[either("add an fps column", Hint("give {source_fps}"))],
        )
    return _parse_time_text(text, unit, fps, commas=commas)


def _parse_time_text(text: str, unit: str, fps: Decimal | None, *, commas: bool | None) -> Decimal:
    """Return the seconds of a clock time, a timecode, a time with units, or a bare number in `unit`."""
    text = unicodedata.normalize("NFKC", text)  # converts full-width digits, as in １．５
    text = " ".join(text.replace("\N{MINUS SIGN}", "-").split())
    sign = -1 if text.startswith("-") else 1
    text = text.removeprefix("-")
    if match := CLOCK_TIME.fullmatch(text):
        return _clock_time_to_seconds(match, sign)
    if fps:
        timecode = parse_cell_timecode(text)
        if timecode is not None:
            return sign * _timecode_to_seconds(timecode, fps)
    if WITH_UNITS.fullmatch(text):
        return sign * _parse_time_with_units(text, commas=commas)
    number = sign * _parse_number(text, commas=commas)
    if unit == "frames" and fps:
        return frame_number_to_seconds(number, fps)
    return number * SECONDS_PER_UNIT.get(unit, 1)


def _clock_time_to_seconds(match: re.Match[str], sign: int) -> Decimal:
    """Convert a match of `CLOCK_TIME`. Without hours, the minutes may exceed 59, as in 90:00."""
    days, hours, minutes = (int(part or 0) for part in match.groups()[:3])
    seconds = _parse_number(match[4], commas=None)
    has_hours = match[2] is not None
    if seconds >= 60 or (has_hours and minutes >= 60):
        raise ValueError
    return sign * (((days * 24 + hours) * 60 + minutes) * 60 + seconds)


def _timecode_to_seconds(timecode: Timecode, fps: Decimal) -> Decimal:
    if timecode.frames >= round(fps):
        raise ValueError
    return frame_number_to_seconds(Decimal(timecode.to_frames(round(fps))), fps)


def _parse_time_with_units(text: str, *, commas: bool | None) -> Decimal:
    """Return the seconds of a time such as 1m2.5s."""
    total = Decimal(0)
    for amount, symbol in re.findall(WITH_UNIT, text.lower()):
        total += _parse_number(amount, commas=commas) * SECONDS_PER_UNIT[symbol]
    return total


def parse_cell_timecode(cell: Any) -> Timecode | None:
    """Return the SMPTE timecode in a cell, such as 00:00:02:12; None for anything else, such as 00:00:02.12."""
    text = cell_text(cell)
    return Timecode.parse(text) if TIMECODE.fullmatch(text) else None


def try_parse_time(cell: Any) -> Decimal | None:
    """Parse a cell leniently as a time or a number, and return None if it is neither."""
    try:
        return parse_cell_seconds(cell, fps=LENIENT_FPS, commas=None)
    except ValueError, ArithmeticError:
        return None


def parse_cell_fps(cell: Any) -> Decimal | None:
    """Parse a positive frame rate such as 25, 29,97 or 30000/1001, or return None."""
    try:
        rate = Fraction(cell_text(cell).replace(",", ".").lower().removesuffix("fps"))
    except ValueError, ArithmeticError:
        return None
    return Decimal(rate.numerator) / rate.denominator if rate > 0 else None


def _parse_number(text: str, *, commas: bool | None) -> Decimal:
    """Parse 1.5, 1,5 or 1,234.5. See `parse_cell_seconds` for `commas`, which decides what is ambiguous."""
    thousands_mark = "." if commas else ","
    if commas is not None and re.fullmatch(rf"[1-9]\d{{0,2}}[{thousands_mark}]\d{{3}}", text):
        decimal, integer = text.replace(",", "."), text.replace(thousands_mark, "")
        raise SettingsError(f"it may be {decimal} or {integer}; write it without a {'point' if commas else 'comma'}")
    ungrouped = THOUSANDS_GROUPS.sub(lambda match: re.sub("[., ]", "", match[0]), text)
    number = Decimal(ungrouped.replace(",", "."))
    if not number.is_finite():
        raise ValueError
    return number
