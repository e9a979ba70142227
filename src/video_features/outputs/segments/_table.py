"""`SegmentTable`, a segment table in memory."""

from __future__ import annotations

import os
from collections.abc import Iterable, Sequence
from itertools import chain
from typing import TYPE_CHECKING, Any, overload

from ._row import SEGMENT_COLUMNS, Header, SegmentRow
from ._writing import write_segments

if TYPE_CHECKING:
    import pandas as pd


class SegmentTable(Sequence[SegmentRow]):
    """A sequence of time ranges with further columns, such as search hits. `cut` and `extract` accept it.

    Args:
        rows: The rows, which may differ in their columns.
        columns: Further columns that come first, and exist even if no row has them.

    Attributes:
        columns: The names of the columns after `path`, `start_seconds` and `end_seconds`.
    """

    def __init__(self, rows: Iterable[SegmentRow] = (), columns: Iterable[str] = ()) -> None:
        self._rows = list(rows)
        self.columns = tuple(dict.fromkeys(chain(columns, *(row.columns for row in self._rows))))

    def __len__(self) -> int:
        return len(self._rows)

    @overload
    def __getitem__(self, index: int) -> SegmentRow: ...
    @overload
    def __getitem__(self, index: slice) -> SegmentTable: ...
    def __getitem__(self, index: int | slice) -> SegmentRow | SegmentTable:
        return SegmentTable(self._rows[index], self.columns) if isinstance(index, slice) else self._rows[index]

    def __eq__(self, other: object) -> bool:
        return isinstance(other, SegmentTable) and self.to_dicts() == other.to_dicts()

    def __repr__(self) -> str:
        return f"SegmentTable(rows={len(self)}, columns={[*SEGMENT_COLUMNS, *self.columns]})"

    def save(self, location: str | os.PathLike[str]) -> None:
        """Write the table atomically to a path or URL, in the format of its suffix.

        CSV, JSON and Parquet keep all columns. EDL and OTIO are timelines for video editors.

        Raises:
            SettingsError: The suffix is unknown, or the format needs an extra.
            OutputError: The file cannot be written.
        """
        write_segments(self, location, self.columns)

    def to_dicts(self) -> list[dict[str, Any]]:
        """Return one JSON-serializable dict per row."""
        return list(map(Header(dict.fromkeys(self.columns)).to_dict, self))

    def to_pandas(self) -> pd.DataFrame:
        """Return the table as a DataFrame. Raises ImportError if pandas is not installed."""
        import pandas as pd

        return pd.DataFrame(self.to_dicts(), columns=[*SEGMENT_COLUMNS, *self.columns])
