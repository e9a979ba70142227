"""`SegmentTable`, a segment table in memory."""

from __future__ import annotations

import os
from collections.abc import Iterable, Sequence
from itertools import chain
from typing import TYPE_CHECKING, Any, overload

from ...storage.write_guard import LazyInputs, WriteGuard
from ._row import SEGMENT_COLUMNS, Header, SegmentRow
from ._writing import save_segments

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

    _inputs: tuple[object, ...] = ()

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
        if isinstance(index, slice):
            return protect_inputs(SegmentTable(self._rows[index], self.columns), *self._inputs)
        return self._rows[index]

    def __eq__(self, other: object) -> bool:
        return isinstance(other, SegmentTable) and self.to_dicts() == other.to_dicts()

    def __repr__(self) -> str:
        return f"SegmentTable(rows={len(self)}, columns={[*SEGMENT_COLUMNS, *self.columns]})"

    def save(self, location: str | os.PathLike[str]) -> None:
        """Write the table atomically to a path or URL, in the format of its suffix.

        CSV, JSON and Parquet keep all columns. EDL and OTIO are timelines for video editors. The table's videos, and
        the inputs of the `search`, `table` or `classify` call that returned it, are never overwritten.

        Raises:
            SettingsError: The suffix is unknown, the format needs an extra, or the file is an input.
            OutputError: The file cannot be written.
        """
        videos = LazyInputs(lambda: (str(row.path) for row in self))
        save_segments(self, location, self.columns, WriteGuard(*self._inputs, videos))

    def to_dicts(self) -> list[dict[str, Any]]:
        """Return one JSON-serializable dict per row."""
        return list(map(Header(dict.fromkeys(self.columns)).to_dict, self))

    def to_pandas(self) -> pd.DataFrame:
        """Return the table as a DataFrame. Raises ImportError if pandas is not installed."""
        import pandas as pd

        return pd.DataFrame(self.to_dicts(), columns=[*SEGMENT_COLUMNS, *self.columns])


def protect_inputs(table: SegmentTable, *inputs: object) -> SegmentTable:
    """Make a table's `save` refuse these inputs of a `WriteGuard`, and return the table."""
    table._inputs = inputs
    return table
