"""Parquet, with one typed column per column of the table."""

from __future__ import annotations

import math
import tempfile
from collections.abc import Iterable
from itertools import islice
from typing import IO, Any

from ...errors import SettingsError, escape_unprintable, one_line_message
from ...storage.paths.locations import NOT_UTF8
from ._row import Header, SegmentRow

REQUIRES = {"pyarrow": "datasets"}
ARROW_TYPES: dict[type | None, str] = {str: "string", float: "float64", int: "int64", bool: "bool", None: "null"}
ROW_GROUP_SIZE = 1 << 15


def write(rows: Iterable[SegmentRow], header: Header, file: IO[bytes]) -> None:
    """Write the rows through a temporary file, because a column's type is known only after all rows are seen."""
    import pyarrow as pa
    import pyarrow.parquet as pq

    schema = pa.schema({name: pa.type_for_alias(ARROW_TYPES[kind]) for name, kind in header.types.items()})
    records = (_to_record(row, header) for row in rows)
    group_sizes_bytes = []
    with tempfile.TemporaryFile() as spool:
        # First pass: spool each row group as a Parquet file of its own, and widen the schema to fit it.
        while group := list(islice(records, ROW_GROUP_SIZE)):
            try:
                table = pa.Table.from_pylist(group)
                schema = pa.unify_schemas([schema, table.schema], promote_options="permissive")
            except (pa.ArrowException, OverflowError) as error:
                reason = one_line_message(error)
                raise SettingsError(f"a Parquet column holds one type ({reason}); save as CSV or JSON") from None
            buffer = pa.BufferOutputStream()
            pq.write_table(table, buffer)
            group_sizes_bytes.append(spool.write(buffer.getvalue()))
        # Second pass: read the groups back, and cast them to the final schema.
        spool.seek(0)
        with pq.ParquetWriter(file, schema) as writer:
            for size in group_sizes_bytes:
                writer.write_table(pq.ParquetFile(pa.BufferReader(spool.read(size))).read().cast(schema))


def _to_record(row: SegmentRow, header: Header) -> dict[str, Any]:
    """Return a row's cells for Parquet: keep infinite floats, and escape file names that are not valid UTF-8."""
    record = header.to_dict(row)
    for name, value in row.columns.items():
        if name in record and isinstance(value, float) and math.isinf(value):
            record[name] = value
    return {
        name: escape_unprintable(value) if isinstance(value, str) and NOT_UTF8.search(value) else value
        for name, value in record.items()
    }
