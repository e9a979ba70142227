"""Converts features to and from Arrow tables with one row per time step, for the Parquet and Lance formats.

Columns: video, feature, model, index, start_seconds, end_seconds, text (only with `Features.texts`), values (or one
column per output, such as I3D's `rgb` and `flow`), scales such as `clip_scale` (only with `dtype=int8`), fingerprint,
source, padded_frames. A video without time steps has no rows, and appears only in the shard's index.
"""

from collections.abc import Iterable, Iterator, Sequence
from typing import Any

import numpy as np
import numpy.typing as npt
import pyarrow as pa

from ...results import TEXTS_KEY
from ._base import VideoArrays

TEXT_COLUMN = "text"
MAX_TABLE_ROWS = 1 << 16
MAX_TABLE_BYTES = 1 << 23  # reading one video from Parquet reads its entire row group
MAX_TABLE_VIDEOS = 1 << 10  # each video's table takes about 40 KB of memory, however few rows it has


def check_fixed_shapes(shapes: Sequence[tuple[int, ...] | None]) -> None:
    if None in shapes:
        raise ValueError("outputs of varying size, such as optical flow; use the format hdf5 or webdataset")


def iter_arrow_tables(videos: Iterable[VideoArrays], *, as_tensors: bool = False) -> Iterator[pa.Table]:
    """Batch videos into tables that are large enough to read quickly and small enough to fit in memory.

    With `as_tensors`, multidimensional steps become Arrow tensors instead of nested lists.
    """
    batch: list[pa.Table] = []
    num_rows = size_bytes = 0
    for video in videos:
        table = _video_to_table(video, as_tensors)
        batch.append(table)
        num_rows += len(table)
        size_bytes += table.nbytes
        if num_rows >= MAX_TABLE_ROWS or size_bytes >= MAX_TABLE_BYTES or len(batch) == MAX_TABLE_VIDEOS:
            yield pa.concat_tables(batch)
            batch = []
            num_rows = size_bytes = 0
    if batch:
        yield pa.concat_tables(batch)


def _video_to_table(video: VideoArrays, as_tensors: bool) -> pa.Table:
    """Return a table with one row per time step. A video's only feature array gets the column name "values"."""
    count = len(video.start_seconds)

    def repeat(text: str) -> pa.Array:
        return pa.repeat(pa.scalar(text), count)

    values = {key: _array_to_column(array, as_tensors) for key, array in video.values.items()}
    if len(values) == 1:
        values = {"values": next(iter(values.values()))}
    texts = {} if video.texts is None else {TEXT_COLUMN: pa.array(video.texts, pa.string())}
    columns = {
        "video": repeat(video.name),
        "feature": repeat(video.feature),
        "model": repeat(video.model),
        "index": pa.array(np.arange(count, dtype=np.int32)),
        "start_seconds": pa.array(video.start_seconds),
        "end_seconds": pa.array(video.end_seconds),
        **texts,
        **values,
        **{name: pa.array(scale) for name, scale in video.scales.items()},
        "fingerprint": repeat(video.fingerprint),
        "source": repeat(video.source),
        "padded_frames": pa.nulls(count, pa.int64()) if video.padded_frames is None else pa.array(video.padded_frames),
    }
    return pa.table(columns)


def _array_to_column(array: npt.NDArray[Any], as_tensors: bool) -> pa.Array:
    """Convert (N, …) to a column of nested fixed-size lists, or of tensors."""
    rows = np.ascontiguousarray(array)
    if as_tensors and rows.ndim > 2:
        if not len(rows):  # pyarrow refuses to convert an empty array
            return _array_to_column(np.zeros((1, *rows.shape[1:]), rows.dtype), as_tensors)[:0]
        return pa.FixedShapeTensorArray.from_numpy_ndarray(rows)
    column = pa.array(rows.reshape(-1))
    for length in reversed(rows.shape[1:]):
        column = pa.FixedSizeListArray.from_arrays(column, length)
    return column


def table_to_arrays(table: pa.Table, name: str) -> dict[str, npt.NDArray[Any]]:
    """Convert the rows of the video `name` to {column: array}. Raises ValueError if there are other videos' rows."""
    names = set(table["video"].to_pylist())
    if names - {name}:
        raise ValueError(f"expected rows of {name}, found {names}")
    timing = {"start_seconds": table["start_seconds"].to_numpy(), "end_seconds": table["end_seconds"].to_numpy()}
    if len(table) and table["padded_frames"].null_count == 0:
        timing["padded_frames"] = table["padded_frames"].to_numpy()
    non_feature_columns = {"video", "feature", "model", "index", "fingerprint", "source", "padded_frames", *timing}
    arrays = {key: _column_to_array(table[key]) for key in table.column_names if key not in non_feature_columns}
    if TEXT_COLUMN in arrays and pa.types.is_string(table[TEXT_COLUMN].type):  # a model's output may have this name
        arrays[TEXTS_KEY] = arrays.pop(TEXT_COLUMN)
    return arrays | timing


def make_empty_table(schema: pa.Schema) -> pa.Table:
    return pa.Table.from_batches([], schema)  # `schema.empty_table` does not support tensors


def _column_to_array(column: pa.ChunkedArray) -> npt.NDArray[Any]:
    if not len(column) and isinstance(column.type, pa.FixedShapeTensorType):  # pyarrow cannot convert it
        return np.empty((0, *column.type.shape), column.type.value_type.to_pandas_dtype())
    rows = column.combine_chunks()
    if isinstance(rows, pa.ExtensionArray):  # tensors, in Lance and in legacy Parquet shards
        return rows.to_numpy_ndarray()
    shape = [len(rows)]
    while pa.types.is_fixed_size_list(rows.type):
        shape.append(rows.type.list_size)
        rows = rows.flatten()
    return rows.to_numpy(zero_copy_only=False).reshape(shape)
