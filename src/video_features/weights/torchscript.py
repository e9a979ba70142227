"""Reads the tensors of a TorchScript archive, without compiling or running its code."""

from __future__ import annotations

import pickle
import zipfile
from collections.abc import Iterator
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import torch

from .checkpoint import StateDict, check_finite, unreadable

STORAGES = {"FloatStorage": torch.float32, "HalfStorage": torch.float16, "LongStorage": torch.int64}


def read_torchscript(path: Path) -> StateDict:
    """Return {name: tensor} of all modules in an archive, named as in a `state_dict`. Raises WeightsError as `read`."""
    try:
        with zipfile.ZipFile(path) as archive:
            (folder,) = zipfile.Path(archive).iterdir()
            state = dict(_tensors(_ModuleUnpickler(folder).load()))
    except Exception as error:  # unpickling may raise errors of any type
        raise unreadable(path, error) from error
    check_finite(state, path)
    return state


def _tensors(module: SimpleNamespace, prefix: str = "") -> Iterator[tuple[str, torch.Tensor]]:
    for name, value in vars(module).items():
        if isinstance(value, torch.Tensor):
            yield prefix + name, value
        elif isinstance(value, SimpleNamespace):
            yield from _tensors(value, f"{prefix}{name}.")


class _ModuleUnpickler(pickle.Unpickler):
    """Unpickles tensors, and modules as their bare attributes. Refuses any other class or function in the file."""

    def __init__(self, folder: zipfile.Path) -> None:
        super().__init__((folder / "data.pkl").open("rb"))
        self._folder = folder

    def find_class(self, module: str, name: str) -> Any:
        if module.partition(".")[0] == "__torch__":  # a class that the code of the archive defines
            return SimpleNamespace
        if module == "torch" and name in STORAGES:
            return STORAGES[name]
        if (module, name) == ("torch._utils", "_rebuild_tensor_v2"):
            return lambda flat, offset, shape, strides, *_: torch.as_strided(flat, shape, strides, offset)
        if module == "torch.jit._pickle" or (module, name) == ("collections", "OrderedDict"):  # typed lists; hooks
            return lambda *_: None
        raise pickle.UnpicklingError(f"{module}.{name} is not allowed in a checkpoint")

    def persistent_load(self, storage: Any) -> torch.Tensor:
        _, dtype, key, *_ = storage
        return torch.frombuffer(bytearray((self._folder / "data" / key).read_bytes()), dtype=dtype)
