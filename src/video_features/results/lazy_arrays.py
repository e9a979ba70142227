"""`LazyArrays`: a mapping of arrays that are in memory or memory-mapped on access."""

import copy
import io
import math
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from functools import lru_cache
from pathlib import Path
from typing import IO, Any, Literal, NamedTuple

import numpy as np
import numpy.typing as npt

from ..errors import DamagedError, OutputError, describe_os_error, is_access_error, one_line_message
from .memory_maps import map_array

# Arrays below this size are copied instead of staying memory-mapped, because a process may have only so many memory
# maps: about 65,000 on Linux.
MIN_MAPPED_BYTES = 1 << 23
MAX_READ_BYTES = 1 << 18  # for a smaller file, reading it is faster than memory-mapping it


class NpyHeader(NamedTuple):
    shape: tuple[int, ...]
    dtype: np.dtype[Any]
    order: Literal["C", "F"]


@dataclass(frozen=True)
class DeferredArray:
    """A `.npy` file that is downloaded on first access. `fetch` returns its local path."""

    shape: tuple[int, ...]
    fetch: Callable[[], Path]


class LazyArrays(Mapping[str, npt.NDArray[Any]]):
    """Arrays by key, held in memory or stored in `.npy` files.

    A file is memory-mapped read-only on each access, so data is read only when it is used and no file stays open.
    Access raises OutputError if the file was removed, changed or replaced.
    """

    def __init__(self, arrays: Mapping[str, npt.NDArray[Any] | Path | DeferredArray]) -> None:
        self._arrays = {key: array for key, array in arrays.items() if isinstance(array, np.ndarray)}
        self._deferred = {key: array for key, array in arrays.items() if isinstance(array, DeferredArray)}
        self.files = {key: array.absolute() for key, array in arrays.items() if isinstance(array, Path)}
        self._versions = {key: _get_file_version(path) for key, path in self.files.items()}
        self._layouts: dict[Path, dict[str, Any]] = {}  # cached headers: parsing them is most of the cost of mapping
        self._keys = tuple(arrays)
        self._convert: Callable[[npt.NDArray[Any]], Any] | None = None

    @staticmethod
    def wrap(values: Mapping[str, Any]) -> LazyArrays:
        """Return `values` if it is a `LazyArrays` already, or else wrap its arrays."""
        if isinstance(values, LazyArrays):
            return values
        return LazyArrays({key: np.asarray(array) for key, array in values.items()})

    def with_arrays(self, arrays: Mapping[str, npt.NDArray[Any]]) -> LazyArrays:
        """Wrap other arrays so that they are converted on access in the same way, for example to tensors."""
        values = LazyArrays(arrays)
        values._convert = self._convert
        return values

    def with_converter(self, convert: Callable[[npt.NDArray[Any]], Any]) -> LazyArrays:
        """Return a view that applies `convert` on access. Its memory maps are writable, and copy-on-write."""
        values = copy.copy(self)
        values._convert = convert
        return values

    @property
    def bytes_in_memory(self) -> int:
        return sum(array.nbytes for array in self._arrays.values())

    def shape(self, key: str) -> tuple[int, ...]:
        """Return the shape of an array, without fetching its file."""
        if key in self.files:
            if self.files[key] not in self._layouts:
                with self._reading(key) as path:
                    self._get_layout(path)
            return tuple(self._layouts[self.files[key]]["shape"])
        return tuple(self._deferred[key].shape if key in self._deferred else self._get_array(key).shape)

    def read(self, key: str, steps: slice | npt.NDArray[np.intp] = slice(None)) -> npt.NDArray[Any]:
        """Return time steps as a writable NumPy array, without the converter. Writing never changes a file."""
        if self._is_small_file(key):
            return self.view(key)[steps].copy()
        whole = self.with_converter(np.asarray)._get_array(key)  # with a converter, memory maps are copy-on-write
        array = np.asarray(whole)[steps]
        is_small_map = key not in self._arrays and array.nbytes < MIN_MAPPED_BYTES
        return array.copy() if is_small_map or not array.flags.writeable else array

    def view(self, key: str) -> npt.NDArray[Any]:
        """Return an array as NumPy, even if access normally converts it to a tensor. The array may be read-only."""
        if not self._is_small_file(key):
            return self._get_array(key)
        with self._reading(key) as path, path.open("rb", buffering=0) as file:
            return parse_npy(file.read())

    def _is_small_file(self, key: str) -> bool:
        if key not in self.files:
            return False
        size_bytes, _ = self._versions[key]
        return size_bytes < min(MAX_READ_BYTES, MIN_MAPPED_BYTES)

    def __getitem__(self, key: str) -> npt.NDArray[Any]:
        return self.convert(self._get_array(key))

    def convert(self, array: npt.NDArray[Any]) -> npt.NDArray[Any]:
        """Apply the converter, if any. A read-only array is copied first: tensors are always writable."""
        if self._convert is None:
            return array
        return self._convert(array if array.flags.writeable else array.copy())

    def _get_array(self, key: str) -> npt.NDArray[Any]:
        if key in self._arrays:
            return self._arrays[key]
        if key in self._deferred:
            return self._fetch_array(key, self._deferred[key])
        with self._reading(key) as path:
            return self._map(path)

    @contextmanager
    def _reading(self, key: str) -> Iterator[Path]:
        """Yield the path of an array's file. Raises OutputError if the file has changed or cannot be read."""
        path = self.files[key]
        hint = "leave the file unchanged while these features are in use, or load them again"
        try:
            if _get_file_version(path) != self._versions[key]:
                raise OutputError(f"{path}: {key} is read from this file, which was changed or replaced; {hint}")
            yield path
        except OSError as error:
            cause = describe_os_error(error)
            if is_access_error(error):  # nothing suggests that the file has changed
                raise OutputError(f"{path}: {key} cannot be read ({cause})") from error
            raise OutputError(f"{path}: {key} cannot be read from this file ({cause}); {hint}") from error

    def _fetch_array(self, key: str, deferred: DeferredArray) -> npt.NDArray[Any]:
        path = deferred.fetch()
        try:
            view = self._map(path)
        except (OSError, ValueError) as error:
            cause = f"{key} cannot be read ({one_line_message(error)})"
            if is_access_error(error):
                raise OutputError(f"{path.name}: {cause}") from error
            raise DamagedError.at(path.name, cause) from error
        if view.shape != deferred.shape:
            raise DamagedError.at(path.name, f"{key} has shape {view.shape}, expected {deferred.shape}")
        return view

    def _map(self, path: Path) -> npt.NDArray[Any]:
        mode: Literal["r", "c"] = "r" if self._convert is None else "c"
        layout = self._get_layout(path)
        with path.open("rb", buffering=0) as file:
            return map_array(file, mode=mode, **layout)

    def _get_layout(self, path: Path) -> dict[str, Any]:
        """Return the arguments of `map_array`. Raises ValueError if the file is damaged."""
        if path not in self._layouts:
            with path.open("rb", buffering=0) as file:
                try:
                    shape, dtype, order = read_npy_header(file)
                except (ValueError, EOFError) as error:
                    raise ValueError(f"{path.name}: {error}") from error
                offset = file.tell()
                if dtype.hasobject:
                    raise ValueError(f"{path.name}: holds Python objects")
                if file.seek(0, io.SEEK_END) < offset + math.prod(shape) * dtype.itemsize:
                    raise ValueError(f"{path.name}: the file is shorter than its header declares")
            self._layouts[path] = {"dtype": dtype, "offset": offset, "shape": shape, "order": order}
        return self._layouts[path]

    def __contains__(self, key: object) -> bool:
        return key in self._keys

    @property
    def is_remote(self) -> bool:
        """Whether reading an array may download it."""
        return bool(self._deferred)

    def __iter__(self) -> Iterator[str]:
        return iter(self._keys)

    def __len__(self) -> int:
        return len(self._keys)

    def __repr__(self) -> str:
        items = {key: f"{array.dtype} {array.shape}" for key, array in self._arrays.items()}
        items |= {key: f"remote {array.shape}" for key, array in self._deferred.items()}
        items |= {key: str(path) for key, path in self.files.items()}
        return f"LazyArrays({', '.join(f'{key!r}: {items[key]}' for key in self._keys)})"


def parse_npy(content: bytes) -> npt.NDArray[Any]:
    """Return a read-only view of a `.npy` file's content, much faster than `np.load`. Raises ValueError."""
    file = io.BytesIO(content)
    shape, dtype, order = read_npy_header(file)
    return np.frombuffer(content, dtype, math.prod(shape), file.tell()).reshape(shape, order=order)


def read_npy_header(file: IO[bytes]) -> NpyHeader:
    """Read the header of a `.npy` file, and seek to its data. Raises ValueError if it is invalid."""
    is_version_1 = np.lib.format.read_magic(file) == (1, 0)
    length = file.read(2 if is_version_1 else 4)  # the header's length is a uint16, or from version 2 on a uint32
    header = length + file.read(int.from_bytes(length, "little"))
    return _parse_npy_header(header, is_version_1)


@lru_cache(maxsize=4096)  # parsing is slower than reading, and many videos have identical headers
def _parse_npy_header(header: bytes, is_version_1: bool) -> NpyHeader:
    parse = np.lib.format.read_array_header_1_0 if is_version_1 else np.lib.format.read_array_header_2_0
    shape, is_fortran_order, dtype = parse(io.BytesIO(header))
    return NpyHeader(tuple(shape), dtype, "F" if is_fortran_order else "C")


def _get_file_version(path: Path) -> tuple[int, int]:
    stat = path.stat()
    return stat.st_size, stat.st_mtime_ns
