"""Memory-maps arrays without keeping their files open.

A mapping needs no open file, but Python's `mmap` keeps one for each mapping, and so does `np.memmap`. A terminal on
macOS allows only 256 open files, which is fewer than the videos of most datasets.
"""

from __future__ import annotations

import ctypes
import math
import mmap
import os
import sys
from collections.abc import Callable
from functools import cache
from pathlib import Path
from typing import IO, Any, Literal

import numpy as np
import numpy.typing as npt

MAP_FIXED = 0x10  # the same on Linux, macOS and the BSDs; Python does not export it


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
    if sys.platform == "win32":  # keeps a handle, of which a process may have millions
        return mmap.mmap(descriptor, length, access=access, offset=start)
    if sys.version_info >= (3, 13):
        return mmap.mmap(descriptor, length, access=access, offset=start, trackfd=False)
    # Reserve addresses with an anonymous mapping, and map the file over them. Python unmaps them as usual.
    protection = mmap.PROT_READ | mmap.PROT_WRITE if is_writable else mmap.PROT_READ
    mapping = mmap.mmap(-1, length, flags=mmap.MAP_PRIVATE, prot=protection)
    address = np.frombuffer(mapping, np.uint8).ctypes.data
    sharing = mmap.MAP_PRIVATE if is_writable else mmap.MAP_SHARED
    if _load_system_mmap()(address, length, protection, sharing | MAP_FIXED, descriptor, start) != address:
        code = ctypes.get_errno()
        raise OSError(code, os.strerror(code))
    return mapping


@cache
def _load_system_mmap() -> Callable[..., int]:
    function = ctypes.CDLL(None, use_errno=True).mmap
    function.argtypes = [ctypes.c_void_p, ctypes.c_size_t, ctypes.c_int, ctypes.c_int, ctypes.c_int, ctypes.c_int64]
    function.restype = ctypes.c_void_p
    return function
