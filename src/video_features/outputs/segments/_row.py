"""The rows, header and cells of a segment table. A cell's text is parsed as `pandas.read_csv` would parse it."""

import math
import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any

import numpy as np

from ...media.video_spec import Video, create_listed_video

SEGMENT_COLUMNS = ("path", "start_seconds", "end_seconds")

MISSING_MARKERS = {"", "NA", "N/A", "n/a", "<NA>", "NULL", "null", "None", "NaN", "-NaN", "nan", "-nan"}
MISSING_MARKERS |= {"#N/A", "#N/A N/A", "#NA", "1.#IND", "-1.#IND", "1.#QNAN", "-1.#QNAN"}  # from Excel and Windows
BOOLEANS = {"true": True, "false": False}
INTEGER = re.compile(r"[+-]?[0-9]+")
FLOAT = re.compile(r"[+-]?(([0-9]+(\.[0-9]*)?|\.[0-9]+)(e[+-]?[0-9]+)?|inf|infinity)", re.IGNORECASE | re.ASCII)
INT64_LIMIT = 1 << 63
MAX_NUMBER_LENGTH = 400  # enough for any float64; `int` refuses thousands of digits


@dataclass(frozen=True)
class SegmentRow:
    """A time range of a video, with any further columns. Columns are also attributes, as in `hit.score`.

    Attributes:
        path: The video's path or URL.
        start_seconds: The start of the range. None is the start of the video.
        end_seconds: The end of the range, exclusive. None is the end of the video.
        columns: The further columns, as `{name: value}`.
        fps: The frame rate of the source, if the times are frame timestamps. If `fps` is set, the times are rounded to
            milliseconds when saved as CSV.
        written_as: The original text of cells that were read as numbers, booleans or None, such as `0.10` or `NA`.
            Saving as CSV writes this text.
        is_named_by_id: Whether a column `id` names the row's outputs and clips. `column_map="id="` turns this off.
    """

    path: str
    start_seconds: float | None = None
    end_seconds: float | None = None
    columns: Mapping[str, Any] = field(default_factory=dict, hash=False)
    fps: float | None = field(default=None, repr=False, compare=False)
    written_as: Mapping[str, str] = field(default_factory=dict, repr=False, compare=False)
    is_named_by_id: bool = field(default=True, kw_only=True, repr=False, compare=False)

    def __getattr__(self, name: str) -> Any:
        columns = vars(self).get("columns", {})  # unset during unpickling
        if name not in columns:
            raise AttributeError(f"no column {name!r}; this row has {', '.join([*SEGMENT_COLUMNS, *columns])}")
        return columns[name]

    def get_spellings(self) -> dict[str, str]:
        """Return the original text of cells such as `0.10`, by column. Cells whose value has changed are left out."""
        spellings = self.written_as.items()
        return {name: text for name, text in spellings if parse_cell(text) == self.columns.get(name, text)}

    def to_video(self) -> Video:
        """Return the time range as an input of `extract`, named after the `id` column if there is one."""
        name = self.columns.get("id") if self.is_named_by_id else None
        video_id = None if name in (None, "") else str(name)
        return create_listed_video(
            self.path, self.start_seconds, self.end_seconds, video_id, columns=dict(self.columns) or None
        )


@dataclass(frozen=True)
class Header:
    """The columns of a table.

    Attributes:
        columns: The further columns, as `{name: type}`. A type of None is inferred from the values.
        range_names: The names of the columns for the path, the start time and the end time.
    """

    columns: Mapping[str, type | None]
    range_names: tuple[str, str, str] = SEGMENT_COLUMNS

    @property
    def types(self) -> dict[str, type | None]:
        """All columns, in order."""
        return {**dict(zip(self.range_names, (str, float, float), strict=True)), **self.columns}

    def to_dict(self, row: SegmentRow) -> dict[str, Any]:
        """Return a row's cells as plain Python values, with None for missing cells."""
        values = [row.path, row.start_seconds, row.end_seconds, *map(row.columns.get, self.columns)]
        return dict(zip([*self.range_names, *self.columns], map(_to_builtin, values), strict=True))


def is_missing(value: Any) -> bool:
    """Return whether a cell is None, NaN, blank or a marker such as `NA`."""
    if isinstance(value, str):
        return value.strip() in MISSING_MARKERS
    return value is None or (isinstance(value, float) and math.isnan(value))


def parse_cell(text: str) -> str | float | bool | None:
    """Parse a cell as a number, a boolean or a missing value, or else keep its text.

    Integers over 64 bits stay text.
    """
    stripped = text.strip()
    if stripped in MISSING_MARKERS:
        return None
    if len(stripped) > MAX_NUMBER_LENGTH:
        return text
    if INTEGER.fullmatch(stripped):
        return int(stripped) if -INT64_LIMIT <= int(stripped) < INT64_LIMIT else text
    if FLOAT.fullmatch(stripped):
        return float(stripped)
    return BOOLEANS.get(stripped.lower(), text)


def _to_builtin(value: Any) -> Any:
    if isinstance(value, np.floating):
        value = float(str(value))  # float32 0.1 is 0.1, not 0.10000000149011612
    elif isinstance(value, np.generic | np.ndarray):
        value = value.tolist()
    return None if isinstance(value, float) and not math.isfinite(value) else value
