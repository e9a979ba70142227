"""Buffers that collect a model's output step by step during extraction, in memory or in a growing `.npy` file."""

import math
from contextlib import suppress
from pathlib import Path
from typing import IO, Any, Protocol

import numpy as np
import numpy.typing as npt

from ..errors import WriteError, describe_os_error
from ..media import Frame
from ..results import quantize_int8
from ..storage.atomic_write import create_file

Array = npt.NDArray[Any]


class OutputBuffer(Protocol):
    """Collects one output array, one time step at a time."""

    def append(self, step: Array) -> None:
        """Add the next step. All steps have the same shape. Raises OutputError if it cannot be stored."""

    def finish(self, count: int) -> Array | Path:
        """Return the first `count` ≥ 1 steps, as a (count, …) array or as the path of a complete `.npy` file."""


class MemoryBuffer:
    """Collects steps in memory. `finish` may be called repeatedly, and returns the next steps each time."""

    def __init__(self, dtype: type[np.generic]) -> None:
        self._dtype = dtype
        self._steps: list[Array] = []

    def append(self, step: Array) -> None:
        self._steps.append(step.astype(self._dtype, copy=False))

    def finish(self, count: int) -> Array:
        values = np.empty((count, *self._steps[0].shape), self._dtype)
        for index in range(count):
            values[index] = self._steps[index]
            self._steps[index] = values[index]  # frees the original: two copies may not fit in memory
        del self._steps[:count]
        return values


class NpyFileBuffer:
    """Streams steps to a `.npy` file in constant memory."""

    def __init__(self, path: Path, dtype: type[np.generic]) -> None:
        self.path = path
        self._dtype = np.dtype(dtype)
        self._shape: tuple[int, ...] = ()
        self._file: IO[bytes] | None = None

    def append(self, step: Array) -> None:
        try:
            if self._file is None:
                self._file = create_file(self.path)
                self._shape = step.shape
                self._write_header(self._file, 0)
            self._file.write(np.ascontiguousarray(step, self._dtype).data)
        except OSError as error:
            raise self._write_error(error) from error

    def finish(self, count: int) -> Path:
        assert self._file is not None
        try:
            with self._file as file:
                file.seek(0)
                self._write_header(file, count)
                file.truncate(file.tell() + count * math.prod(self._shape) * self._dtype.itemsize)
        except OSError as error:
            raise self._write_error(error) from error
        return self.path

    def close(self) -> None:
        if self._file is not None:
            with suppress(OSError):  # `append` or `finish` has already reported a full disk
                self._file.close()

    def _write_error(self, error: OSError) -> WriteError:
        return WriteError(f"{self.path.parent}: cannot be written ({describe_os_error(error)})")

    def _write_header(self, file: IO[bytes], count: int) -> None:
        # NumPy pads the header to a fixed length, so `finish` can overwrite it in place with the final count.
        header = {"descr": self._dtype.str, "fortran_order": False, "shape": (count, *self._shape)}
        np.lib.format.write_array_header_1_0(file, header)


class QuantizingBuffer:
    """Quantizes each step to int8 before passing it on to `buffer`, and keeps the `scales`."""

    def __init__(self, buffer: OutputBuffer) -> None:
        self.scales: list[float] = []
        self._buffer = buffer

    def append(self, step: Array) -> None:
        levels, scale = quantize_int8(step)
        self.scales.append(scale)
        self._buffer.append(levels)

    def finish(self, count: int) -> Array | Path:
        return self._buffer.finish(count)

    def take_scales(self, count: int) -> Array:
        """Remove and return the scales of the first `count` steps."""
        scales = np.array(self.scales[:count], np.float32)
        del self.scales[:count]
        return scales


class Staging:
    """Collects one video's arrays until the sink saves them. This base class keeps the arrays in memory.

    Attributes:
        preview: The temporary file of the flow preview, if there is one.
    """

    preview: Path | None = None

    def show(self, frame: Frame) -> None:
        """Pass the model's next input frame to the flow preview, if there is one."""

    def copy_preview(self, file: IO[bytes]) -> None:
        """Stage a copy of an existing flow preview video. This base class ignores the file."""

    def rows(self, key: str, dtype: type[np.generic]) -> OutputBuffer:
        """Return a buffer for the output array `key`, which may be too large for memory."""
        return MemoryBuffer(dtype)

    def close(self) -> None:
        """Remove the staged files that were not published."""

    def __enter__(self) -> Staging:
        return self

    def __exit__(self, *exc_info: object) -> None:
        self.close()
