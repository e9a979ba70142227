"""Finds column types that hold the values of all videos in a Parquet or Lance table, and casts the videos to them.

A user's model may return another type for each video. Promotion never changes a value:

    video a         video b       column
    0 (int64)       0.5           float32
    2**24 + 1       0.5           float64, because float32 would round the integer
    True (uint8)    300 (int64)   int64
    no time steps   anything      the type and shape of video b
"""

import math
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any

import numpy as np

from ...errors import OutputError
from ...results import SCALE_SUFFIX, TEXTS_KEY, Features
from ..buffers import Array
from .shard_index import ShardEntry

OTHER_FORMATS = "numpy, pt, safetensors, hdf5 or webdataset"  # in these formats, each video has its own types


@dataclass(frozen=True)
class Column:
    """The type of one array. `has_scale` is true if a second column holds the scales of int8 quantization."""

    dtype: np.dtype[Any]
    step_shape: tuple[int, ...]
    has_scale: bool


@dataclass(frozen=True)
class TableSchema:
    """The types of a shard's feature columns, by array key.

    Columns that every model has, such as times, are omitted.
    """

    columns: Mapping[str, Column]
    has_texts: bool

    @classmethod
    def from_arrays(cls, entry: ShardEntry, arrays: Mapping[str, Array]) -> TableSchema:
        """Return the schema of arrays that were read from a shard. The arrays may be empty."""
        columns = {}
        for key in entry.metadata.shapes:
            # Tables store a model's only array in the column "values".
            array = arrays[key if key in arrays else "values"]
            step_shape = tuple(max(1, size) for size in array.shape[1:])  # Arrow has no lists of the fixed size 0
            columns[key] = Column(array.dtype, step_shape, f"{key}{SCALE_SUFFIX}" in arrays)
        return cls(columns, has_texts=TEXTS_KEY in arrays and TEXTS_KEY not in columns)

    @classmethod
    def promote(cls, schemas: Sequence[TableSchema]) -> TableSchema:
        """Merge schemas that differ only in dtypes, by promoting each column.

        The first schema sets the column order.
        """
        columns = {}
        for key, first in schemas[0].columns.items():
            variants = {schema.columns[key] for schema in schemas}
            dtype = _promote_dtypes({column.dtype for column in variants})
            columns[key] = Column(dtype, first.step_shape, any(column.has_scale for column in variants))
        return cls(columns, schemas[0].has_texts)

    def widen_to_hold(self, videos: Iterable[Features]) -> TableSchema:
        """Return the schema with float64 for each column whose dtype would round an integer in `videos`.

        Raises OutputError if even float64 cannot hold the integer exactly.
        """
        columns = dict(self.columns)
        for features in videos:
            for key, array in features.values.items():
                if _is_exact_in(array, columns[key].dtype):
                    continue
                columns[key] = replace(columns[key], dtype=np.dtype(np.float64))
                if not _is_exact_in(array, columns[key].dtype):
                    raise OutputError(
                        f"{features.source}: {key} has integers that float64 would round, but other videos have floats",
                        hints=[f"return one type for all videos, or convert the folder to {OTHER_FORMATS}"],
                    )
        return replace(self, columns=columns)

    def has_shapes_of(self, entry: ShardEntry) -> bool:
        """Return whether a video can be cast to this schema."""
        sizes = {key: math.prod(shape[1:]) for key, shape in entry.metadata.shapes.items()}
        column_sizes = {key: math.prod(column.step_shape) for key, column in self.columns.items()}
        return not entry.metadata.num_steps or (sizes == column_sizes and entry.has_texts == self.has_texts)

    def cast(self, features: Features) -> Features:
        """Return the features with these columns. Integers in a quantized column get the scale 1."""
        values = {}
        scales = {}
        for key, column in self.columns.items():
            array = features.values[key] if len(features) else np.empty(0)
            values[key] = array.astype(column.dtype, copy=False).reshape(len(features), *column.step_shape)
            if column.has_scale:
                scales[key] = (features.scales or {}).get(key, np.ones(len(features), np.float32))
        texts = list(features.texts or ()) if self.has_texts else None
        return replace(features, values=values, scales=scales or None, texts=texts)


def _promote_dtypes(dtypes: set[np.dtype[Any]]) -> np.dtype[Any]:
    """Return a common dtype. int64 and float32 give float32, unlike in NumPy, because the user chose the float type."""
    if len(dtypes) == 1:
        return next(iter(dtypes))
    floats = [dtype for dtype in dtypes if dtype.kind == "f"]
    return np.result_type(*floats) if floats else np.dtype(np.int64)


def _is_exact_in(array: Array, dtype: np.dtype[Any]) -> bool:
    with np.errstate(over="ignore", invalid="ignore"):
        return np.array_equal(array.astype(dtype).astype(array.dtype), array, equal_nan=True)
