"""Readers for Parquet files and Excel workbooks."""

import csv
import datetime
import io
import logging
import re
import zipfile
from collections.abc import Collection, Iterable, Iterator
from itertools import chain
from typing import IO, Any

from ...errors import SettingsError, missing_extra_message, one_line_message
from ...messages import Message
from .cells import TableRow, cell_text, has_media_suffix
from .columns import MAX_PREAMBLE_LINES, column_role
from .limits import check_column_count

log = logging.getLogger(__name__)

WORKBOOK_SIGNATURE = b"PK\x03\x04"  # an .xlsx file is a ZIP archive
PARQUET_SIGNATURE = b"PAR1\x15"  # the fifth byte rules out a text that starts with "PAR1"
FORMULA_WITHOUT_VALUE = re.compile(rb"</f>(<v ?/>)?</c>")  # in the XML of an Excel sheet


def read_parquet_rows(content: bytes, *, skipped_prefix: str | None = None) -> Iterator[TableRow]:
    """Yield the rows of a Parquet file, without the columns whose names start with `skipped_prefix`."""
    try:
        import pyarrow as pa
        import pyarrow.parquet as pq
    except ImportError:
        raise SettingsError(missing_extra_message("Parquet", "datasets")) from None
    try:
        table = pq.ParquetFile(pa.BufferReader(content))
        check_column_count(table.schema_arrow.names)
        columns = None
        if skipped_prefix is not None:
            columns = [name for name in table.schema_arrow.names if not name.startswith(skipped_prefix)]
        batches = table.iter_batches(columns=columns)
        index = read_range_index(table.schema_arrow, table.metadata.num_rows)
        for position, cells in enumerate(iter_arrow_rows(batches)):
            cells.update((name, values[position]) for name, values in index.items())
            yield TableRow(f"row {position + 1}", cells)
    except (pa.ArrowException, OSError) as error:
        raise SettingsError(f"a damaged Parquet file ({one_line_message(error)})") from None


def iter_arrow_rows(batches: Iterable[Any]) -> Iterator[dict[str, Any]]:
    for batch in batches:
        columns = [convert_arrow_column(column) for column in batch.columns]
        names = batch.schema.names
        for position in range(batch.num_rows):
            yield {name: column[position] for name, column in zip(names, columns, strict=True)}


def convert_arrow_column(column: Any) -> list[Any]:
    """Return a column's cells. Without pandas, which has the only types for nanoseconds, times have microseconds."""
    try:
        try:
            return list(column.to_pylist())
        except ValueError:
            return list(column.cast(_to_microsecond_type(column.type), safe=False).to_pylist())
    except (ValueError, OverflowError) as error:  # such as a date after the year 9999
        cause = f"a column of the type {column.type} cannot be read ({one_line_message(error)})"
        raise SettingsError(cause, hints=["remove it, or convert it to text"]) from None


def _to_microsecond_type(data_type: Any) -> Any:
    """Return an Arrow type with microseconds in place of nanoseconds, at any depth."""
    import pyarrow as pa

    if pa.types.is_struct(data_type):
        return pa.struct([field.with_type(_to_microsecond_type(field.type)) for field in data_type])
    if pa.types.is_map(data_type):
        return pa.map_(_to_microsecond_type(data_type.key_type), _to_microsecond_type(data_type.item_type))
    if pa.types.is_dictionary(data_type):
        return _to_microsecond_type(data_type.value_type)
    if pa.types.is_fixed_size_list(data_type):
        return pa.list_(_to_microsecond_type(data_type.value_type), data_type.list_size)
    if pa.types.is_list(data_type) or pa.types.is_large_list(data_type):
        return pa.large_list(_to_microsecond_type(data_type.value_type))
    if getattr(data_type, "unit", None) != "ns":
        return data_type
    if pa.types.is_timestamp(data_type):
        return pa.timestamp("us", data_type.tz)
    return pa.duration("us") if pa.types.is_duration(data_type) else pa.time64("us")


def read_range_index(schema: Any, num_rows: int) -> dict[str, range]:
    """Return {name: values} for a named RangeIndex of pandas, which Arrow keeps as metadata instead of a column.

    `set_index` turns evenly spaced integers, such as the starts 0, 2, 4, into a RangeIndex.
    """
    try:
        (index,) = schema.pandas_metadata["index_columns"]
        label, values = index["name"], range(index["start"], index["stop"], index["step"])
    except TypeError, KeyError, ValueError:  # not from pandas, or the index is stored in columns
        return {}
    name = str(label)
    if label is None or name in schema.names:
        return {}
    if len(values) != num_rows:  # pandas drops such an index too
        if column_role(name):
            hint = "call reset_index() before converting the DataFrame"
            log.warning(Message("ignoring the index {!r}, because rows were added or removed", name, hints=[hint]))
        return {}
    return {name: values}


def read_sheet_as_tsv(file: IO[bytes], columns: Collection[str], *, allows_other_case: bool = False) -> Iterable[str]:
    """Return the lines of the sheet that `_choose_sheet` selects."""
    rows = _choose_sheet(_load_sheets(file), columns, allows_other_case=allows_other_case)
    text = io.StringIO()
    csv.writer(text, delimiter="\t", lineterminator="\n").writerows(rows)
    text.seek(0)
    return text


def _load_sheets(file: IO[bytes]) -> dict[str, list[list[str]]]:
    """Return the rows of each sheet of an Excel workbook, by the sheet's title."""
    try:
        import openpyxl

        with zipfile.ZipFile(file) as parts:
            sheet_xmls = [parts.read(name) for name in parts.namelist() if "/worksheets/" in name]
        sheets = openpyxl.load_workbook(file, read_only=True, data_only=True).worksheets
        for sheet in sheets:
            sheet.reset_dimensions()  # some programs declare wrong dimensions
        tables = {sheet.title: [list(map(_excel_cell_text, row)) for row in sheet.rows] for sheet in sheets}
    except ImportError:
        raise SettingsError(f"{missing_extra_message('a workbook', 'xlsx')}; or save as CSV") from None
    except Exception as error:  # a corrupt archive can raise anything
        raise SettingsError(f"not an Excel workbook ({one_line_message(error)}); save it as .xlsx or CSV") from None
    if any(map(FORMULA_WITHOUT_VALUE.search, sheet_xmls)):
        raise SettingsError("formulas without their values; open the workbook in Excel or LibreOffice, and save it")
    return tables


def _choose_sheet(
    sheets: dict[str, list[list[str]]], columns: Collection[str], *, allows_other_case: bool
) -> list[list[str]]:
    """Return the rows of the first sheet that has one of `columns`, or else lists videos, or else is not empty.

    With `allows_other_case`, the columns may differ in letter case if no sheet has an exact name.
    """
    first_cells = {title: set(chain.from_iterable(rows[:MAX_PREAMBLE_LINES])) for title, rows in sheets.items()}
    titles = [title for title, cells in first_cells.items() if not cells.isdisjoint(columns)]
    if not titles and allows_other_case:
        folded = set(map(str.casefold, columns))
        titles = [title for title, cells in first_cells.items() if not folded.isdisjoint(map(str.casefold, cells))]
    if not titles:
        titles = [title for title, cells in first_cells.items() if _lists_videos(cells)]
    if not titles:
        titles = [title for title, rows in sheets.items() if any(chain.from_iterable(rows))]
    if not titles:
        return []
    if len(titles) > 1:
        log.warning("only the sheet %r is read, not %s", titles[0], ", ".join(map(repr, titles[1:])))
    return sheets[titles[0]]


def _lists_videos(first_cells: Iterable[str]) -> bool:
    return any(column_role(cell) or has_media_suffix(cell) for cell in first_cells)


def _excel_cell_text(cell: Any) -> str:
    """Return a cell as a string.

    An ambiguous time gets a note, such as "(of a day?)". This makes parsing the time fail on purpose, with the note in
    the error message.
    """
    text = cell_text(cell.value)
    if isinstance(cell.value, (datetime.time, datetime.timedelta)) and "s" not in cell.number_format.lower():
        return f"{text} (hours and minutes, or minutes and seconds?)"  # Excel reads 1:30 as hours and minutes
    if isinstance(cell.value, float) and cell.value < 1 and cell.number_format == "0":
        return f"{text} (of a day?)"  # this is how pandas writes a timedelta
    return text
