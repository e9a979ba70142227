"""Recognizes DataFrames without importing their libraries. Iterating over a DataFrame gives columns, not rows."""

from typing import Any, Protocol, TypeIs

from ..errors import SettingsError
from ..messages import Message, Setting

SAVE_HINT = "save it as a Parquet or CSV file, and pass the file's path"
COLUMN_HINT = "pass one of its columns as a list"


class _Table(Protocol):
    """A pandas DataFrame, a Polars DataFrame or LazyFrame, or an Arrow table or record batch."""

    @property
    def columns(self) -> Any: ...

    def filter(self, *arguments: Any, **keywords: Any) -> Any: ...


class _RecordBatchReader(Protocol):
    def read_next_batch(self) -> Any: ...


DataFrame = _Table | _RecordBatchReader


def is_data_frame(value: object) -> TypeIs[DataFrame]:
    """Return whether a value is a table of any DataFrame library, including those that we cannot read, such as Dask."""
    cls = type(value)  # an instance may compute its properties, or offer its columns as attributes
    if hasattr(cls, "read_next_batch"):  # Arrow's RecordBatchReader, which DuckDB's `arrow()` returns
        return True
    if not hasattr(cls, "columns") or hasattr(cls, "dtype"):  # a single column has a `dtype`
        return False
    return hasattr(cls, "dtypes") or hasattr(cls, "schema")


def reject_data_frame(name: str | Setting, value: object, hint: str = SAVE_HINT) -> None:
    """Raise SettingsError if the argument `name` is a DataFrame."""
    if is_data_frame(value):
        setting = name if isinstance(name, Setting) else Setting(name)
        raise SettingsError(Message("{} cannot be a DataFrame", setting), hints=[hint])
