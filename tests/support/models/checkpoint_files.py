"""Writes checkpoints in formats that current PyTorch no longer writes.

tests/weights/test_checkpoint_formats.py checks these files against PyTorch's own loaders.
"""

import io
import pickle
import struct
import sys
import zipfile
from collections import OrderedDict
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import torch


class Python2Pickler(pickle._Pickler):
    """Writes text and bytes alike, as Python 2 does."""

    def save_text(self, text: str | bytes) -> None:
        data = text.encode() if isinstance(text, str) else text
        self.write(pickle.BINSTRING + struct.pack("<i", len(data)) + data)
        self.memoize(text)

    dispatch = {**pickle._Pickler.dispatch, str: save_text, bytes: save_text}  # noqa: RUF012


class _Data:
    """The elements of one tensor, which are saved outside the pickle."""

    def __init__(self, tensor: torch.Tensor, key: str) -> None:
        self.kind = getattr(torch, tensor.type().removeprefix("torch.").replace("Tensor", "Storage"))
        self.key, self.size = key, tensor.numel()
        self.content = tensor.detach().reshape(-1).contiguous().view(torch.uint8).numpy().tobytes()


def write_legacy(saved: Any, path: Path) -> Path:
    """Write an object as PyTorch 0.4 to 1.5 did."""
    torch.save(saved, path, _use_new_zipfile_serialization=False)
    return path


def write_pytorch_0_3(state: Mapping[str, torch.Tensor], path: Path, location: str = "cpu") -> Path:
    """Write a state dict as PyTorch 0.3 did on Python 2: `_rebuild_tensor`, and an OrderedDict built from a list."""
    storages: list[_Data] = []

    class Pickler(Python2Pickler):
        def reducer_override(self, value: Any) -> Any:
            if isinstance(value, OrderedDict):
                return OrderedDict, ([list(item) for item in value.items()],)
            if not isinstance(value, torch.Tensor):
                return NotImplemented
            storages.append(_Data(value, str(94_000_000 + len(storages))))
            return torch._utils._rebuild_tensor, (storages[-1], 0, tuple(value.shape), value.contiguous().stride())

        def persistent_id(self, data: Any) -> Any:
            return ("storage", data.kind, data.key, location, data.size, None) if isinstance(data, _Data) else None

    system = {"protocol_version": 1001, "little_endian": True, "type_sizes": {"short": 2, "int": 4, "long": 4}}
    with path.open("wb") as file:
        for part in (torch.serialization.MAGIC_NUMBER, 1001, system, OrderedDict(state)):
            Pickler(file, protocol=2).dump(part)
        Pickler(file, protocol=2).dump([data.key for data in storages])
        for data in storages:
            file.write(struct.pack("<q", data.size) + data.content)
    return path


class _Module(dict):
    """The attributes of a TorchScript module."""


def write_torchscript(state: Mapping[str, torch.Tensor], path: Path, attributes: tuple[str, ...] = ()) -> Path:
    """Write a state dict as a TorchScript archive of nested modules without methods.

    Args:
        attributes: Last parts of the names of tensors that are plain attributes instead of buffers.
    """
    root = _Module()
    for name, tensor in state.items():
        *parents, last = name.split(".")
        module = root
        for parent in parents:
            module = module.setdefault(parent, _Module())
        module[last] = tensor
    storages: list[_Data] = []
    classes: list[str] = []

    def declare(module: _Module) -> None:
        """Append the source of a module's class after those of its submodules."""
        for child in module.values():
            if isinstance(child, _Module):
                declare(child)
        module.name = f"Module{len(classes)}"
        buffers = "".join(f'"{k}", ' for k, v in module.items() if isinstance(v, torch.Tensor) and k not in attributes)
        lines = [f"class {module.name}(Module):", "__parameters__ = []", f"__buffers__ = [{buffers}]"]
        lines += ["__annotations__ = []", "training : bool"]
        for name, child in module.items():
            kind = f"__torch__.{child.name}" if isinstance(child, _Module) else "Tensor"
            lines.append(f'__annotations__["{name}"] = {kind}')
        classes.append("\n  ".join(lines))

    class Pickler(pickle._Pickler):
        def save_module(self, module: _Module) -> None:
            self.write(f"c__torch__\n{module.name}\n".encode() + pickle.EMPTY_TUPLE + pickle.NEWOBJ)
            self.write(pickle.EMPTY_DICT + pickle.MARK)
            for item in {"training": False, **module}.items():
                for part in item:
                    self.save(part)
            self.write(pickle.SETITEMS + pickle.BUILD)

        def reducer_override(self, value: Any) -> Any:
            if not isinstance(value, torch.Tensor):
                return NotImplemented
            storages.append(_Data(value, str(len(storages))))
            layout = (0, tuple(value.shape), value.contiguous().stride())
            return torch._utils._rebuild_tensor_v2, (storages[-1], *layout, False, OrderedDict())

        def persistent_id(self, data: Any) -> Any:
            return ("storage", data.kind, data.key, "cpu", data.size) if isinstance(data, _Data) else None

        dispatch = {**pickle._Pickler.dispatch, _Module: save_module}  # noqa: RUF012

    declare(root)
    pickled = io.BytesIO()
    Pickler(pickled, protocol=2).dump(root)
    members = {f"data/{data.key}": data.content for data in storages}
    members |= {"data.pkl": pickled.getvalue(), "code/__torch__.py": "\n".join(classes) + "\n"}
    members |= {"constants.pkl": pickle.dumps((), protocol=2), "version": "3\n", "byteorder": sys.byteorder}
    with zipfile.ZipFile(path, "w") as archive:
        for name, content in members.items():
            archive.writestr(f"archive/{name}", content)
    return path
