"""`LazyArrays`: a mapping of arrays that are in memory or memory-mapped on access."""

from __future__ import annotations

import copy
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import IO, Any, Literal

import numpy as np
import numpy.typing as npt

from ..errors import DamagedError, OutputError, one_line_message

# A memory map keeps its file open, and a process may open only about 1000 files. Smaller arrays are therefore copied.
MIN_MAPPED_BYTES = 1 << 23
MAPPING_TOO_LONG_ERROR = 8  # Windows: ERROR_NOT_ENOUGH_MEMORY, for a read-only mapping beyond the end of a file


@dataclass(frozen=True)
class DeferredArray:
    """A `.npy` file that is downloaded on first access. `fetch` returns its local path."""

    shape: tuple[int, ...]
    fetch: Callable[[], Path]


class LazyArrays(Mapping[str, npt.NDArray[Any]]):
    """Arrays by key, held in memory or stored in `.npy` files.

    A file is memory-mapped read-only on each access, so data is read only when it is used and no file stays open.
    Access raises OutputError if the file was removed, changed or replaced.

    Attributes:
        aliases: {other key: key}, for arrays in memory. Iteration leaves them out.
    """

    aliases: Mapping[str, str] = {}

    def __init__(self, arrays: Mapping[str, npt.NDArray[Any] | Path | DeferredArray]) -> None:
        self._arrays = {key: array for key, array in arrays.items() if isinstance(array, np.ndarray)}
        self._deferred = {key: array for key, array in arrays.items() if isinstance(array, DeferredArray)}
        self.files = {key: array.absolute() for key, array in arrays.items() if isinstance(array, Path)}
        self._versions = {key: _get_file_version(path) for key, path in self.files.items()}
        self._layouts: dict[Path, dict[str, Any]] = {}  # cached headers: parsing one dominates the cost of mapping
        self._keys = tuple(arrays)
        self._convert: Callable[[npt.NDArray[Any]], Any] | None = None

    @staticmethod
    def wrap(values: Mapping[str, npt.NDArray[Any]]) -> LazyArrays:
        """Return `values` if it is a `LazyArrays` already, or else one with the same arrays."""
        if isinstance(values, LazyArrays):
            return values
        return LazyArrays({key: np.asarray(array) for key, array in values.items()})

    def with_arrays(self, arrays: Mapping[str, npt.NDArray[Any]]) -> LazyArrays:
        """Return other arrays with the same converter."""
        values = LazyArrays(arrays)
        values._convert = self._convert
        values.aliases = {alias: key for alias, key in self.aliases.items() if key in arrays}
        return values

    def with_converter(self, convert: Callable[[npt.NDArray[Any]], Any]) -> LazyArrays:
        """Return a view that applies `convert` on access. Its memory maps are writable, and copy-on-write."""
        values = copy.copy(self)
        values._convert = convert
        return values

    def shape(self, key: str) -> tuple[int, ...]:
        """Return the shape of an array, without fetching its file."""
        return tuple(self._deferred[key].shape if key in self._deferred else self._get_array(key).shape)

    def read(self, key: str, steps: slice | npt.NDArray[np.intp] = slice(None)) -> npt.NDArray[Any]:
        """Return time steps as a writable NumPy array, without the converter. Writing never changes a file."""
        whole = self.with_converter(np.asarray)._get_array(key)  # with a converter, memory maps are copy-on-write
        array = np.asarray(whole)[steps]
        is_small_map = key not in self._arrays and array.nbytes < MIN_MAPPED_BYTES
        return array.copy() if is_small_map or not array.flags.writeable else array

    def __getitem__(self, key: str) -> npt.NDArray[Any]:
        return self.convert(self._get_array(key))

    def convert(self, array: npt.NDArray[Any]) -> npt.NDArray[Any]:
        """Apply the converter, if there is one. A read-only array is copied first: tensors are always writable."""
        if self._convert is None:
            return array
        return self._convert(array if array.flags.writeable else array.copy())

    def _get_array(self, key: str) -> npt.NDArray[Any]:
        key = self.aliases.get(key, key)
        if key in self._arrays:
            return self._arrays[key]
        if key in self._deferred:
            return self._fetch_array(key, self._deferred[key])
        path = self.files[key]
        hint = "leave the file unchanged while these features are in use, or load them again"
        try:
            if _get_file_version(path) != self._versions[key]:
                raise OutputError(f"{path}: {key} is read from this file, which was changed or replaced; {hint}")
            return self._map(path)
        except OSError as error:
            raise OutputError(f"{path}: {key} cannot be read from this file ({error.strerror}); {hint}") from error

    def _fetch_array(self, key: str, deferred: DeferredArray) -> npt.NDArray[Any]:
        path = deferred.fetch()
        try:
            view = self._map(path)
        except (OSError, ValueError) as error:
            raise DamagedError.at(path.name, f"{key} cannot be read ({one_line_message(error)})") from error
        if view.shape != deferred.shape:
            raise DamagedError.at(path.name, f"{key} has shape {view.shape}, expected {deferred.shape}")
        return view

    def _map(self, path: Path) -> npt.NDArray[Any]:
        mode: Literal["r", "c"] = "r" if self._convert is None else "c"
        if path in self._layouts:
            return np.memmap(path, mode=mode, **self._layouts[path])
        try:
            view: npt.NDArray[Any] = load_npy(path, mmap_mode=mode)
        except (ValueError, EOFError) as error:
            raise ValueError(f"{path.name}: {error}") from error
        except OSError as error:
            if getattr(error, "winerror", None) == MAPPING_TOO_LONG_ERROR:
                raise ValueError(f"{path.name}: the file is shorter than its header declares") from error
            raise
        if isinstance(view, np.memmap):
            order = "C" if view.flags.c_contiguous else "F"
            self._layouts[path] = {"dtype": view.dtype, "offset": view.offset, "shape": view.shape, "order": order}
        return view

    def __contains__(self, key: object) -> bool:
        return key in self._keys or key in self.aliases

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


def load_npy(file: Path | IO[bytes], **options: Any) -> Any:
    """Call `np.load` with retries: Python 3.11 raises SystemError if two threads parse a header at the same time."""
    for _ in range(3):
        with suppress(SystemError):
            return np.load(file, **options)
        if not isinstance(file, Path):
            file.seek(0)
    return np.load(file, **options)


def _get_file_version(path: Path) -> tuple[int, int]:
    stat = path.stat()
    return stat.st_size, stat.st_mtime_ns
