"""Parquet, with one typed column per column of the table."""

import json
import math
import pickle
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

    types = {name: pa.type_for_alias(ARROW_TYPES[kind]) for name, kind in header.types.items()}
    as_json = set()  # columns of lists or dictionaries that have no type in Parquet, such as `{}` or `[1, "a"]`
    records = (_to_record(row, header) for row in rows)
    num_groups = 0
    with tempfile.TemporaryFile() as spool:
        # First pass: spool each row group, and widen the types to fit it.
        while group := list(islice(records, ROW_GROUP_SIZE)):
            columns = {name: [record.get(name) for record in group] for name in group[0]}
            for name, cells in columns.items():
                try:
                    types[name] = _widen_type(types.get(name, pa.null()), cells)
                except (pa.ArrowException, OverflowError) as error:
                    if not any(isinstance(cell, list | dict) for cell in cells):
                        reason = one_line_message(error)
                        raise SettingsError(
                            f"a Parquet column holds one type ({reason}); save as CSV or JSON"
                        ) from None
                    as_json.add(name)
            pickle.dump(columns, spool)
            num_groups += 1
        # Second pass: read the groups back, and write them with the final types.
        spool.seek(0)
        schema = pa.schema(types | dict.fromkeys(as_json, pa.string()))
        with pq.ParquetWriter(file, schema) as writer:
            for _ in range(num_groups):
                columns = pickle.load(spool)
                for name in as_json:
                    columns[name] = [None if cell is None else json.dumps(cell, default=str) for cell in columns[name]]
                writer.write_table(pa.table(columns, schema=schema))


def _widen_type(known: Any, cells: list[Any]) -> Any:
    """Return an Arrow type that also holds these cells. Raises ArrowException if Parquet has no such type."""
    import pyarrow as pa
    import pyarrow.parquet as pq

    schemas = [pa.schema({"cell": kind}) for kind in (known, pa.array(cells).type)]
    schema = pa.unify_schemas(schemas, promote_options="permissive")
    pq.write_table(schema.empty_table(), pa.BufferOutputStream())  # refuses an empty struct
    return schema.types[0]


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
