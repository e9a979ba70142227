"""Memory-maps arrays without keeping their files open.

`np.memmap` keeps a file open for each array. A terminal on macOS allows only 256 open files, which is fewer than the
videos of most datasets.
"""

import math
import mmap
import os
import sys
from pathlib import Path
from typing import IO, Any, Literal

import numpy as np
import numpy.typing as npt


def map_array(
    file: IO[bytes],
    *,
    dtype: npt.DTypeLike,
    offset: int,
    shape: tuple[int, ...],
    order: Literal["C", "F"] = "C",
    mode: Literal["r", "c"] = "r",
) -> npt.NDArray[Any]:
    """Return what `np.memmap` returns for these arguments. The array stays valid after `file` is closed.

    Raises ValueError if the file is too short.
    """
    num_bytes = math.prod(shape) * np.dtype(dtype).itemsize
    if offset + num_bytes > os.fstat(file.fileno()).st_size:
        raise ValueError("the file is shorter than its header declares")
    first_byte = offset if num_bytes else offset - 1  # a mapping cannot be empty, so include some of the header
    start = first_byte - first_byte % mmap.ALLOCATIONGRANULARITY
    mapping = _map_file(file.fileno(), start, offset + num_bytes - start, is_writable=mode == "c")
    array = np.ndarray.__new__(np.memmap, shape, dtype, mapping, offset - start, order=order)
    vars(array).update(_mmap=mapping, offset=offset, mode=mode, filename=Path(file.name).resolve())
    return array


def _map_file(descriptor: int, start: int, length: int, *, is_writable: bool) -> mmap.mmap:
    """Map a range of a file. A writable mapping is copy-on-write."""
    access = mmap.ACCESS_COPY if is_writable else mmap.ACCESS_READ
    if sys.platform != "win32":  # Windows allows millions of handles
        return mmap.mmap(descriptor, length, access=access, offset=start, trackfd=False)
    return mmap.mmap(descriptor, length, access=access, offset=start)
