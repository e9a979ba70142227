"""The `Stream` of the first release, whose functions take and return tensors instead of NumPy arrays."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

import numpy as np
import torch
from torch import Tensor

from video_features import extraction
from video_features.runtimes.base import map_leaves


def as_it_is(features: Any, preprocessed: Any) -> Any:
    """Return the features unchanged."""
    return features


@dataclass(frozen=True, kw_only=True, eq=False)
class Stream(extraction.Stream):
    """An output of a feature, whose `preprocess`, `collate` and `postprocess` work on tensors.

    `preprocess` receives frames and audio as NumPy arrays. If its input is another stream (`over`), it gets tensors.
    """

    def __post_init__(self) -> None:
        super().__post_init__()
        names = ["collate", "postprocess"]
        if self.over is not None:
            names.insert(0, "preprocess")
        for name in names:
            object.__setattr__(self, name, _with_tensors(getattr(self, name)))


def _with_tensors(function: Callable[..., Any]) -> Callable[..., Any]:
    """Adapt a function of tensors to take and return arrays."""

    def with_arrays(values: Any, *shape: tuple[int, ...]) -> Any:
        return map_leaves(function(map_leaves(values, _as_tensor), *map(torch.Size, shape)), _as_array)

    return with_arrays


def _as_tensor(value: Any) -> Any:
    """Convert a NumPy array to a tensor. Other values, such as tensors on a GPU, are returned unchanged."""
    return torch.from_numpy(np.require(value, requirements="W")) if isinstance(value, np.ndarray) else value


def _as_array(value: Any) -> Any:
    return value.numpy() if isinstance(value, Tensor) and value.device.type == "cpu" else value
