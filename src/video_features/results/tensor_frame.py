"""A DataFrame whose cells may be arrays with several axes, such as (layers, D). This module imports pandas."""

from typing import Any

import numpy as np
import pandas as pd


class TensorFrame(pd.DataFrame):  # type: ignore[misc]
    """Writes multidimensional cells to Parquet as nested lists. Arrow itself converts only arrays with one axis."""

    @property
    def _constructor(self) -> type[TensorFrame]:
        """Keeps the class through `concat`, `assign` and filters."""
        return TensorFrame

    def to_parquet(self, *arguments: Any, **options: Any) -> bytes | None:
        nested = pd.DataFrame(self).copy(deep=False)
        for name, column in self.items():
            if column.dtype == object:
                nested[name] = column.map(_to_nested_lists)
        return nested.to_parquet(*arguments, **options)


def _to_nested_lists(cell: object) -> object:
    """Convert an array to nested lists of 1-D arrays. Unlike `tolist`, this keeps the dtype."""
    if isinstance(cell, np.ndarray) and cell.ndim > 1:
        return [_to_nested_lists(part) for part in cell]
    return cell
