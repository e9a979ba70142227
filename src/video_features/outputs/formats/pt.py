"""One `.pt` file per video: a dictionary of tensors that `torch.load` reads with `weights_only=True`."""

import zipfile
from typing import IO, Any

import numpy as np
import numpy.typing as npt

from ._base import Arrays, BundleFormat


def dump(array: npt.NDArray[Any], file: IO[bytes]) -> None:
    _save(_to_tensor(array), file)


def dump_all(arrays: Arrays, file: IO[bytes]) -> None:
    _save({key: _to_tensor(array) for key, array in arrays.items()}, file)


def load(file: IO[bytes]) -> npt.NDArray[Any]:
    return _to_array(_load(file))


def load_all(file: IO[bytes]) -> dict[str, npt.NDArray[Any]]:
    content = _load(file)
    if not isinstance(content, dict):
        raise ValueError(f"expected a dictionary of tensors, found {type(content).__name__}")
    return {key: _to_array(value) for key, value in content.items()}


def probe(file: IO[bytes]) -> None:
    """Raise an error if the file is truncated. PyTorch is imported only if the file is not a valid ZIP archive."""
    if not zipfile.is_zipfile(file):
        file.seek(0)
        _load(file)


def _to_tensor(array: npt.NDArray[Any]) -> object:
    """Convert an array to a tensor. An array of strings becomes a list, because tensors cannot hold strings."""
    import torch

    if array.dtype.kind == "U":
        return array.tolist()
    return torch.from_numpy(np.require(array, requirements=["C_CONTIGUOUS", "WRITEABLE"]))


def _to_array(value: Any) -> npt.NDArray[Any]:
    return np.array(value, str) if isinstance(value, list) else np.asarray(value)


def _save(content: object, file: IO[bytes]) -> None:
    import torch

    try:
        torch.save(content, file)
    except RuntimeError as error:
        if isinstance(error.__context__, OSError):  # such as a full disk, after which closing the archive fails too
            raise error.__context__ from None
        raise


def _load(file: IO[bytes]) -> object:
    import torch

    return torch.load(file, map_location="cpu", weights_only=True)


FORMAT = BundleFormat(".pt", dump, load, probe=probe, dump_all=dump_all, load_all=load_all)
