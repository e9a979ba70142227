"""`SegmentTable`, and the functions that write segment tables in the format of a file's suffix."""

import copy
import io
import os
import pkgutil
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from importlib import import_module
from itertools import chain, islice
from pathlib import Path, PurePath
from types import ModuleType
from typing import TYPE_CHECKING, Any, Self, overload

from ..._utils.data_frames import reject_data_frame
from ..._utils.text_tables import ELLIPSIS, format_full_table, format_html_table, shorten_rows
from ...errors import SettingsError, missing_extra_message, pluralize
from ...storage.paths.locations import display_location, parse_location, split_location
from ...storage.write_guard import LazyInputs, WriteGuard
from ._row import SEGMENT_COLUMNS, Header, SegmentRow

if TYPE_CHECKING:
    import pandas as pd


MAX_CELL_LENGTH = 50  # when printed, as in pandas

Columns = Sequence[str] | Mapping[str, type | None]


class SegmentTable[Row: SegmentRow = SegmentRow](Sequence[Row]):
    """A sequence of time ranges with further columns, such as search hits. `cut` and `extract` accept it.

    Args:
        rows: The rows, which may differ in their columns.
        columns: Names of columns to place right after `path`, `start_seconds` and `end_seconds`. The table has these
            columns even if no row does.

    Attributes:
        columns: The names of the columns after `path`, `start_seconds` and `end_seconds`.
    """

    _inputs: tuple[object, ...] = ()

    def __init__(self, rows: Iterable[Row] = (), columns: Iterable[str] = ()) -> None:
        reject_data_frame("rows", rows, "pass it to read_segment_table instead")
        self._rows = list(rows)
        self.columns = tuple(dict.fromkeys(chain(columns, *(row.columns for row in self._rows))))

    def __len__(self) -> int:
        return len(self._rows)

    @overload
    def __getitem__(self, index: int) -> Row: ...
    @overload
    def __getitem__(self, index: slice) -> Self: ...
    def __getitem__(self, index: int | slice) -> Row | Self:
        if isinstance(index, slice):
            part = copy.copy(self)
            part._rows = self._rows[index]
            return part
        return self._rows[index]

    def __eq__(self, other: object) -> bool:
        return isinstance(other, SegmentTable) and self.to_dicts() == other.to_dicts()

    def __repr__(self) -> str:
        return f"{format_full_table(*self._tabulate())}\n[{pluralize(len(self), 'row')}]"

    def _repr_html_(self) -> str:
        return f"{format_html_table(*self._tabulate())}<p>{pluralize(len(self), 'row')}</p>"

    def _tabulate(self) -> tuple[list[str], list[list[str]]]:
        """Return the headers and the cells to display."""

        def format_row(row: SegmentRow) -> list[str]:
            values = [row.start_seconds, row.end_seconds, *map(row.columns.get, self.columns)]
            return [format_path(row.path), *map(_format_cell, values)]

        return [*SEGMENT_COLUMNS, *map(str, self.columns)], shorten_rows(self._rows, format_row)

    def save(self, location: str | os.PathLike[str]) -> None:
        """Write the table atomically to a path or URL, in the format of its suffix.

        CSV, JSON and Parquet keep all columns. EDL and OTIO are timelines for video editors. The table's videos, and
        the inputs of the `search`, `table` or `classify` call that returned it, are never overwritten.

        Raises:
            SettingsError: The suffix is unknown, the format needs an extra, or the file is an input.
            OutputError: The file cannot be written, or you have edited it since it was saved.
        """
        videos = LazyInputs(lambda: (str(row.path) for row in self))
        save_segments(self, location, self.columns, WriteGuard(*self._inputs, videos))

    def to_dicts(self) -> list[dict[str, Any]]:
        """Return one JSON-serializable dict per row."""
        return list(map(Header(dict.fromkeys(self.columns)).to_dict, self))

    def to_pandas(self) -> "pd.DataFrame":
        """Return the table as a DataFrame. Raises ImportError if pandas is not installed."""
        import pandas as pd

        return pd.DataFrame(self.to_dicts(), columns=[*SEGMENT_COLUMNS, *self.columns])


def format_path(location: str) -> str:
    """Return a URL without its secrets, or a path, which is relative if it is below the working directory."""
    path = display_location(location)
    with suppress(ValueError):
        return str(Path(path).relative_to(Path.cwd()))
    return path


def protect_inputs[Row: SegmentRow](table: SegmentTable[Row], *inputs: object) -> SegmentTable[Row]:
    """Keep `table.save` from overwriting the files in `inputs`, and return the table."""
    table._inputs = inputs
    return table


def list_segment_formats() -> list[str]:
    modules = pkgutil.iter_modules([str(Path(__file__).parent)])
    return [module.name for module in modules if not module.name.startswith("_")]


def check_segment_path(location: str | os.PathLike[str]) -> None:
    """Raise SettingsError unless the suffix selects a usable format. Call this before any expensive work."""
    _load_format(_get_format(location))


def save_segments(
    rows: Iterable[SegmentRow], location: str | os.PathLike[str], columns: Columns, guard: WriteGuard
) -> None:
    """Stream rows into a file or URL that the user has named, in the format of its suffix."""
    format = _get_format(location)
    with guard.write(location) as temporary:
        write_segments(rows, temporary, columns, format=format)


def write_segments(
    rows: Iterable[SegmentRow],
    path: Path,
    columns: Columns = (),
    *,
    format: str | None = None,
    range_names: tuple[str, str, str] = SEGMENT_COLUMNS,
) -> None:
    """Stream rows into a new file, such as the temporary file of a guarded write.

    Args:
        columns: The further columns, optionally with their types. By default, the first row's columns.
        format: By default, the suffix of the path.
        range_names: The names of the columns for the path, the start time and the end time.
    """
    writer = _load_format(format or _get_format(path))
    with path.open("xb") as file:
        writer.write(*_with_header(rows, columns, range_names), file)


def render_segments(rows: Iterable[SegmentRow], format: str, columns: Columns = ()) -> bytes:
    """Return what `write_segments` would write into a file with the suffix `format`."""
    if format not in list_segment_formats():
        raise SettingsError(f"{format}: expected one of {', '.join(list_segment_formats())}")
    file = io.BytesIO()
    _load_format(format).write(*_with_header(rows, columns, SEGMENT_COLUMNS), file)
    return file.getvalue()


def _format_cell(value: object) -> str:
    if value is None:
        return ""
    if isinstance(value, float):
        return f"{value:.3g}" if 0 < abs(value) < 0.1 else str(round(value, 3))
    text = str(value)
    return text if len(text) <= MAX_CELL_LENGTH else text[: MAX_CELL_LENGTH - 1] + ELLIPSIS


def _with_header(
    rows: Iterable[SegmentRow], columns: Columns, range_names: tuple[str, str, str]
) -> tuple[Iterable[SegmentRow], Header]:
    """Return the rows, unconsumed, and their header. Without `columns`, the header has the first row's columns."""
    rest = iter(rows)
    first = list(islice(rest, 1))
    if not columns and first:
        columns = list(first[0].columns)
    types = columns if isinstance(columns, Mapping) else dict.fromkeys(columns)
    return chain(first, rest), Header(types, range_names)


def _get_format(location: str | os.PathLike[str]) -> str:
    parsed = parse_location(location)
    format = PurePath(split_location(parsed)[1]).suffix.lower().removeprefix(".")
    if format not in list_segment_formats():
        suffixes = ", ".join(f".{name}" for name in list_segment_formats())
        raise SettingsError(f"{display_location(parsed)}: the suffix chooses the table's format; use one of {suffixes}")
    return format


def _load_format(format: str) -> ModuleType:
    module = import_module(f".{format}", __package__)
    for library, extra in getattr(module, "REQUIRES", {}).items():
        try:
            import_module(library)
        except ImportError:
            raise SettingsError(missing_extra_message(format, extra, library)) from None
    return module
