"""`Session`: a series of calls to a model that depend on each other, as in autoregressive decoding."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any, Protocol

import numpy as np
import numpy.typing as npt


class Session(Protocol):
    """Calls methods of a model, whose outputs stay on the device.

    Outputs are the runtime's own arrays or tensors. They can be indexed, assigned to and passed to further calls, so a
    key-value cache is never copied.
    """

    def call(self, method: str, inputs: Sequence[Any]) -> list[Any]:
        """Run a method that maps a list of tensors to a list of tensors. Inputs are NumPy arrays or earlier outputs."""

    def zeros(self, shape: Sequence[int], like: Any) -> Any:
        """Allocate zeros with the dtype and the device of an output."""

    def to_numpy(self, output: Any) -> npt.NDArray[np.float32]:
        """Return an output on the host."""


class NumpySession:
    """The `Session` of a runtime whose outputs are NumPy arrays."""

    def __init__(self, call: Callable[[str, Sequence[Any]], list[Any]]) -> None:
        self._call = call

    def call(self, method: str, inputs: Sequence[Any]) -> list[Any]:
        return self._call(method, inputs)

    def zeros(self, shape: Sequence[int], like: Any) -> Any:
        return np.zeros(shape, like.dtype)

    def to_numpy(self, output: Any) -> npt.NDArray[np.float32]:
        return output
