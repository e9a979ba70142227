"""What the subtitle formats share: each row is a cue, whose text is the column `text` or `label`."""

import re
from collections.abc import Iterable
from typing import NamedTuple

from ...errors import SettingsError
from ._row import SegmentRow

TEXT_COLUMNS = ("text", "label")
UNPRINTABLE = re.compile(r"[\x00-\x1f\x7f-\x9f\ud800-\udfff]")


class Cue(NamedTuple):
    start_ms: int
    end_ms: int
    text: str  # without empty lines, which would end the cue

    def format_times(self, decimal_mark: str) -> str:
        return f"{_format_time(self.start_ms, decimal_mark)} --> {_format_time(self.end_ms, decimal_mark)}"


def to_cues(rows: Iterable[SegmentRow]) -> list[Cue]:
    """Return the rows that have text, ordered by their start. Raises SettingsError if they cannot be subtitles."""
    rows = list(rows)
    paths = list(dict.fromkeys(row.path for row in rows))
    if len(paths) > 1:
        raise SettingsError(f"subtitles belong to one video, but the rows include {paths[0]} and {paths[1]}; use CSV")
    return sorted((cue for cue in map(_to_cue, rows) if cue.text), key=lambda cue: cue.start_ms)


def _to_cue(row: SegmentRow) -> Cue:
    column = next((name for name in TEXT_COLUMNS if name in row.columns), None)
    if column is None or row.end_seconds is None:
        raise SettingsError(f"{row.path}: subtitles need an end time and a column `text` or `label`; use CSV")
    text = "" if row.columns[column] is None else str(row.columns[column])
    start_ms = max(0, round(1000 * (row.start_seconds or 0)))
    end_ms = max(start_ms + 1, round(1000 * row.end_seconds))
    return Cue(start_ms, end_ms, "\n".join(split_printable_lines(text)))


def split_printable_lines(text: str) -> list[str]:
    """Return the lines of a text that are not blank, with spaces in place of control characters."""
    lines = (UNPRINTABLE.sub(" ", line).strip() for line in text.splitlines())
    return [line for line in lines if line]


def _format_time(milliseconds: int, decimal_mark: str) -> str:
    seconds, milliseconds = divmod(milliseconds, 1000)
    return f"{seconds // 3600:02d}:{seconds // 60 % 60:02d}:{seconds % 60:02d}{decimal_mark}{milliseconds:03d}"
