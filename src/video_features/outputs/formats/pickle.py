"""Pickled arrays in `.pkl` files, as v-iashin/video_features writes them."""

import io
import pickle
import pickletools
from typing import IO, Any, cast

import numpy as np
import numpy.typing as npt

from ._base import Format

# Everything that a pickled array refers to. NumPy 2 renamed numpy.core to numpy._core.
ALLOWED_GLOBALS = {
    *(("numpy", name) for name in ("ndarray", "dtype")),
    *((f"numpy.{core}.multiarray", name) for core in ("core", "_core") for name in ("_reconstruct", "scalar")),
    *((f"numpy.{core}.numeric", "_frombuffer") for core in ("core", "_core")),
    ("_codecs", "encode"),
}
PROTOCOL = 4  # the oldest protocol that supports objects larger than 4 GB
MIN_SKIPPED_BYTES = 1 << 16


class _ArrayUnpickler(pickle.Unpickler):
    """Accepts only arrays, since any other pickle could run code."""

    def find_class(self, module: str, name: str) -> Any:
        if (module, name) not in ALLOWED_GLOBALS:
            raise pickle.UnpicklingError(f"expected a pickled array, found {module}.{name}, which may run code")
        return super().find_class(module, name)


def load(file: IO[bytes]) -> npt.NDArray[np.generic]:
    array: npt.NDArray[np.generic] = _ArrayUnpickler(file).load()
    if not isinstance(array, (np.ndarray, np.generic, int, float)):
        raise pickle.UnpicklingError(f"expected a pickled array, found {type(array).__name__}")
    return array


class _PortableArray:
    """Unpickles as a plain array in any NumPy version. NumPy 2's own pickles need `numpy._core`, added in 1.26."""

    def __init__(self, array: npt.NDArray[Any]) -> None:
        self._array = np.asarray(array)

    def __reduce__(self) -> tuple[Any, ...]:
        state = self._array.__reduce__()[2]  # shape, dtype and data, which unpickling assigns to an empty array
        return np.ndarray, (0,), state


def dump(array: npt.NDArray[Any], file: IO[bytes]) -> None:
    pickle.dump(_PortableArray(array), file, PROTOCOL)


class _SkippingReader:
    """A file wrapper that lets `pickletools` parse a pickle without reading the array's data.

    A large read only seeks forward, and returns a view of zeros that takes no memory.
    """

    def __init__(self, file: IO[bytes]) -> None:
        self._file = file
        self.readline = file.readline

    def read(self, size: int) -> bytes | memoryview:
        if size < MIN_SKIPPED_BYTES:
            return self._file.read(size)
        self._file.seek(size, io.SEEK_CUR)
        return np.broadcast_to(np.uint8(0), size).data


def probe(file: IO[bytes]) -> None:
    """Raise an error unless the file is a complete sequence of pickle opcodes. Runs none of them."""
    protocol = file.read(2)
    file.seek(0)
    # Before protocol 3, data is stored as text, which the parser has to decode.
    has_bytes = protocol[:1] == pickle.PROTO and protocol[1] >= 3
    reader = cast("IO[bytes]", _SkippingReader(file)) if has_bytes else file
    for _ in pickletools.genops(reader):
        pass
    if file.read(1):
        raise pickle.UnpicklingError("data follows the end of the pickle")


FORMAT = Format(".pkl", dump, load, probe=probe)
