"""Reads a DataFrame as the rows that its Parquet file would have, with no other library than the DataFrame's own."""

import datetime
import logging
import os
import sys
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from itertools import chain, islice
from typing import Any

import numpy as np

from ..._utils.data_frames import SAVE_HINT, DataFrame, is_data_frame
from ...errors import SettingsError, one_line_message
from ...messages import Message
from .binary_tables import convert_arrow_column, read_range_index
from .cells import TableRow
from .columns import column_role
from .limits import check_column_count, check_depth

log = logging.getLogger(__name__)

TableSource = str | os.PathLike[str] | DataFrame

DATA_FRAME_NAME = "DataFrame"  # stands for the file's name in messages


def name_table(source: TableSource) -> str:
    """Return the path or URL of a table's file. A DataFrame is named like a file in the working directory."""
    return DATA_FRAME_NAME if is_data_frame(source) else os.fspath(source)


def read_data_frame_rows(frame: Any) -> Iterator[TableRow]:
    """Yield the rows with plain Python values. Raises SettingsError for an unknown library or a repeated column."""
    if _is_instance(frame, "polars", "LazyFrame"):
        frame = frame.collect()
    elif _is_instance(frame, "pyarrow", "RecordBatchReader"):
        frame = _read_all_batches(frame)
    if _is_instance(frame, "pandas", "DataFrame"):
        names, series = _list_pandas_columns(frame)
        columns = [_convert_pandas_column(column) for column in series]
    elif _is_instance(frame, "polars", "DataFrame"):
        names = frame.columns
        columns = [_convert_polars_column(column) for column in frame.get_columns()]
    elif _is_instance(frame, "pyarrow", "Table") or _is_instance(frame, "pyarrow", "RecordBatch"):
        index = read_range_index(frame.schema, frame.num_rows)
        _warn_about_unstored_index(index)
        names = [*frame.schema.names, *index]
        columns = [*map(_convert_pyarrow_column, frame.columns), *map(list, index.values())]
    else:
        found = f"{type(frame).__module__.partition('.')[0]}'s {type(frame).__name__}"
        raise SettingsError(f"expected a table of pandas, Polars or Arrow, found {found}", hints=[SAVE_HINT])
    check_column_count(names)
    for name, count in Counter(names).items():
        if count > 1:
            raise SettingsError(f"two columns are called {name!r}", hints=["rename or remove one"])
    for number, cells in enumerate(zip(*columns, strict=True), 1):
        yield TableRow(f"row {number}", dict(zip(names, cells, strict=True)))


def _read_all_batches(reader: Any) -> Any:
    """Return an Arrow table. A reader that was read before has no rows left, which must not pass for an empty table."""
    pa = sys.modules["pyarrow"]
    try:
        table = reader.read_all()
    except (pa.ArrowException, OSError) as error:  # DuckDB runs the query only now
        raise SettingsError(f"its batches cannot be read ({one_line_message(error)})") from None
    if not table.num_rows:
        hint = "a RecordBatchReader can be read only once; to use it again, pass the table from its read_all()"
        raise SettingsError("the reader is empty, or has been read before", hints=[hint])
    return table


def _warn_about_unstored_index(names: Iterable[str]) -> None:
    """Arrow keeps a RangeIndex as metadata, which `sort_by` and `take` leave in its former order without a trace."""
    for name in filter(column_role, names):
        cause = f"{name!r} is no column but a RangeIndex of pandas, whose values are wrong if the table was reordered"
        log.warning(Message("{}: {}", DATA_FRAME_NAME, cause, hints=["call reset_index() before converting to Arrow"]))


def _is_instance(value: object, library: str, class_name: str) -> bool:
    return isinstance(value, getattr(sys.modules.get(library), class_name, ()))


def _list_pandas_columns(frame: Any) -> tuple[list[str], list[Any]]:
    """Return the names and the columns that `to_parquet` saves, with the index unless it is an unnamed range."""
    names = [_name_column(label) for label in frame.columns]
    columns = [column for _, column in frame.items()]  # not a dict
    for number in range(frame.index.nlevels):
        level = frame.index.get_level_values(number)
        has_own_name = level.name is not None and _name_column(level.name) not in names
        if _is_instance(level, "pandas", "RangeIndex") and not has_own_name:
            continue
        names.append(_name_column(level.name) if has_own_name else f"__index_level_{number}__")
        columns.append(level)
    return names, columns


def _name_column(label: object) -> str:
    if isinstance(label, tuple):  # columns with several levels
        return str(tuple(map(_name_column, label)))
    return label.decode() if isinstance(label, bytes) else str(label)


def _convert_pandas_column(column: Any) -> list[Any]:
    cells = column.tolist()
    check_depth(cells)
    return _unify_types([_to_plain_value(cell) for cell in cells])


def _convert_polars_column(column: Any) -> list[Any]:
    cells: list[Any] = column.to_list()
    if not _is_instance(column.dtype, "polars", "Object"):
        return cells
    check_depth(cells)
    return list(map(_to_plain_value, cells))


def _convert_pyarrow_column(column: Any) -> list[Any]:
    cells: list[Any] = convert_arrow_column(column)
    return list(map(_convert_interval, cells)) if str(column.type) == "month_day_nano_interval" else cells


def _convert_interval(cell: Any) -> Any:
    """Convert DuckDB's INTERVAL to a timedelta, unless it counts months, which have no fixed length."""
    if cell is None or cell.months:
        return cell
    return datetime.timedelta(days=cell.days, microseconds=cell.nanoseconds // 1000)


def _to_plain_value(cell: Any) -> Any:
    """Convert a cell as a round trip through Parquet does. NaN, `NA` and `NaT` become None, and paths strings."""
    if cell is None or type(cell) in (str, int, bool):
        return cell
    if isinstance(cell, float):
        return None if cell != cell else float(cell)  # only NaN differs from itself
    if isinstance(cell, os.PathLike):
        return os.fspath(cell)
    if isinstance(cell, dict):
        return {key: _to_plain_value(value) for key, value in cell.items()}
    if isinstance(cell, list | tuple | set):
        return list(map(_to_plain_value, cell))
    if type(cell).__module__.partition(".")[0] == "pandas":
        return _convert_pandas_value(cell)
    if isinstance(cell, np.ndarray | np.generic):
        if cell.dtype.kind in "mM" and np.datetime_data(cell.dtype.str)[0] == "ns":  # `tolist` would give integers
            cell = cell.astype(f"{cell.dtype.kind}8[us]")
        if cell.dtype.kind in "biuf" and not np.isnan(cell).any():  # a fast path for embeddings
            return cell.tolist()
    return _to_plain_value(cell.tolist()) if hasattr(cell, "tolist") else cell


def _convert_pandas_value(cell: Any) -> Any:
    pandas = sys.modules["pandas"]
    if cell is pandas.NA or cell is pandas.NaT:
        return None
    if isinstance(cell, datetime.datetime | datetime.timedelta):
        timed: Any = cell
        if getattr(cell, "unit", "ns") == "ns":  # Python's own types have no nanoseconds
            return cell
        return timed.to_pydatetime() if isinstance(cell, datetime.datetime) else timed.to_pytimedelta()
    return _to_plain_value(cell.tolist()) if hasattr(cell, "tolist") else str(cell)  # such as a bin of `pandas.cut`


def _unify_types(cells: Sequence[Any]) -> list[Any]:
    """Give a column one type at each depth: integers among floats become floats, and all dicts get the same keys."""
    types = set(map(type, cells)) - {type(None)}
    if types == {int, float}:
        return [None if cell is None else float(cell) for cell in cells]
    if types == {list}:
        items = iter(_unify_types(list(chain.from_iterable(filter(None, cells)))))
        return [None if cell is None else list(islice(items, len(cell))) for cell in cells]
    if types == {dict}:
        keys = dict.fromkeys(chain.from_iterable(filter(None, cells)))
        fields = {key: _unify_types([(cell or {}).get(key) for cell in cells]) for key in keys}
        return [None if cell is None else {key: fields[key][row] for key in keys} for row, cell in enumerate(cells)]
    return list(cells)
