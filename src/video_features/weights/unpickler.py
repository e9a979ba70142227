"""Reads the pickle-based checkpoint formats, without executing arbitrary code from the file.

    PyTorch 1.6 and later   zip: NAME/data.pkl, and NAME/data/KEY for each storage
    TorchScript             the same with a tree of modules in data.pkl, and their source in NAME/code/
    PyTorch before 1.6      five pickles (magic number, version, system, object, storage keys), then for each key the
                            number of elements as int64, and the elements
    Caffe2                  one pickle of NumPy arrays

A zip checkpoint is first tried with `torch.load(weights_only=True)`. All other files, and checkpoints that PyTorch
rejects, are read by this module's unpickler. It records each function call in the pickle as a `PickledObject`, instead
of executing the call:

    torch._utils._rebuild_tensor_v2(storage, 0, (64, 3), (3, 1), …)   in the file
    PickledObject(name="torch._utils._rebuild_tensor_v2", args=(…))    after `unpickle`
    tensor of shape (64, 3)                                            after `to_tensor`, which validates the arguments
"""

import functools
import io
import logging
import math
import pickle
import re
import zipfile
from collections import OrderedDict
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import IO, Any, ClassVar

import numpy as np
import numpy.typing as npt
import torch

from .._utils.logs import log_and_ignore
from .selection import unwrap_state_dict

log = logging.getLogger(__name__)

STORAGE_DTYPES = {
    "DoubleStorage": torch.float64,
    "FloatStorage": torch.float32,
    "HalfStorage": torch.float16,
    "BFloat16Storage": torch.bfloat16,
    "LongStorage": torch.int64,
    "IntStorage": torch.int32,
    "ShortStorage": torch.int16,
    "CharStorage": torch.int8,
    "ByteStorage": torch.uint8,
    "BoolStorage": torch.bool,
    "ComplexFloatStorage": torch.complex64,
    "ComplexDoubleStorage": torch.complex128,
    "UntypedStorage": torch.uint8,
}
# Extension codes bypass `find_class`, and BYTEARRAY8 allocates its declared size before it reads.
UNSUPPORTED_OPCODES = {opcode[0] for opcode in (pickle.EXT1, pickle.EXT2, pickle.EXT4, pickle.BYTEARRAY8)}
MAX_EXPANDED_ELEMENTS = 1 << 24  # limit for tensors larger than their storage, as from `Tensor.expand`

LEGACY_MAGIC_NUMBER = 0x1950A86A20F9469CFC6C
CAFFE2_TRAINING_STATE = re.compile("^lr$|^model_iter$|momentum")
TORCHSCRIPT_CLASSES = "__torch__."
DAMAGED = "damaged, the tensor data does not match its index: download or copy it again"


class InvalidCheckpointError(pickle.UnpicklingError):
    """A file is truncated, inconsistent, or holds something other than weights. The message is meant for users."""


class PickledObject:
    """Records a pickled object or call without executing it.

    Each name in the pickle gets a fresh subclass, so a malicious file cannot modify this class.
    """

    name: ClassVar[str]
    args: tuple[Any, ...]
    entries: dict[Any, Any]  # the items, if the object is a dict subclass
    state: Any = None

    def __new__(cls, /, *args: Any, **kwargs: Any) -> PickledObject:
        # `cls` may be an instance, because a nested class is pickled as the call `getattr(Outer, "Inner")`.
        self = object.__new__(cls if isinstance(cls, type) else type(cls))
        self.args = args
        self.entries = {}
        return self

    def __call__(self, *args: Any) -> PickledObject:
        return type(self)(*args)

    def __setstate__(self, state: Any) -> None:
        self.state = state

    def __setitem__(self, key: Any, value: Any) -> None:
        self.entries[key] = value

    def extend(self, items: Any) -> None:
        """Ignore the items of a list subclass."""

    append = extend


@dataclass(frozen=True)
class StorageRef:
    """A reference to tensor data, which PyTorch saves outside the pickle."""

    key: str  # the name of the data in the file
    dtype: torch.dtype
    size: int  # in elements
    offset: int = 0  # the first element of a storage view, which PyTorch 0.3 and 0.4 could save

    @property
    def nbytes(self) -> int:
        return self.size * self.dtype.itemsize


# Based on the pure-Python unpickler, because the C version can allocate gigabytes when a file is corrupt.
class _Unpickler(pickle._Unpickler):
    dispatch: ClassVar[dict[int, Any]] = {
        opcode: load for opcode, load in pickle._Unpickler.dispatch.items() if opcode not in UNSUPPORTED_OPCODES
    }

    def __init__(self, file: IO[bytes], storages: dict[str, StorageRef]) -> None:
        super().__init__(file, encoding="latin1")  # Python 2 pickled array data as `str`
        self._storages = storages

    def find_class(self, module: str, name: str) -> Any:
        if (module, name) == ("collections", "OrderedDict"):
            return OrderedDict
        if (module, name) == ("_codecs", "encode"):  # bytes in pickle protocol 2
            return lambda text, _: str.encode(text, "latin1")
        return type("PickledObject", (PickledObject,), {"name": f"{module}.{name}"})

    def persistent_load(self, reference: Any) -> Any:
        """Parse a reference to data outside the pickle: ("storage", class, key, device, size[, view])."""
        if reference[0] == "module":  # the class and source code of a pickled `nn.Module`
            return reference[1]
        _, cls, key, _, size, *view = reference
        dtype = STORAGE_DTYPES.get(cls.name.rpartition(".")[2])
        if dtype is None:
            raise _unsupported_error(cls.name)
        self._storages.setdefault(key, StorageRef(key, dtype, size))
        offset = view[0][1] if view and view[0] else 0  # a view is None or (key, offset, size)
        return StorageRef(key, dtype, size, offset)


def unpickle(file: IO[bytes], storages: dict[str, StorageRef] | None = None) -> Any:
    """Read the next pickle in a file, collecting the storages that it references in `storages`."""
    try:
        return _Unpickler(file, {} if storages is None else storages).load()
    except Exception as error:
        if file.read(1):  # the error was not at the end of the file
            raise
        raise InvalidCheckpointError("truncated: download or copy it again") from error


def to_tensor(pickled: PickledObject, read_storage: Callable[[StorageRef], torch.Tensor]) -> torch.Tensor:
    """Build a tensor from a pickled tensor, parameter or NumPy array. `read_storage` returns raw bytes as uint8."""
    function = pickled.name.rpartition(".")[2]
    if function in ("_rebuild_parameter", "_rebuild_parameter_with_state", "Parameter"):
        return to_tensor(pickled.args[0], read_storage)
    if function == "_rebuild_from_type_v2":  # a tensor with attributes: (rebuild function, type, arguments, attributes)
        return to_tensor(pickled.args[0](*pickled.args[2]), read_storage)
    if function == "_reconstruct":  # a NumPy array, whose state is (version, shape, dtype, is_fortran, data)
        return _array_to_tensor(*pickled.state[1:])
    if function not in ("_rebuild_tensor", "_rebuild_tensor_v2", "_rebuild_tensor_v3"):
        raise _unsupported_error(pickled.name)
    storage, offset, shape, strides = pickled.args[:4]
    # Version 3 passes the dtype as its seventh argument, because dtypes such as float8 have no storage class.
    if function == "_rebuild_tensor_v3":
        dtype = vars(torch)[pickled.args[6].name.removeprefix("torch.")]
    else:
        dtype = storage.dtype
    if not math.prod(shape):
        return torch.empty(tuple(shape), dtype=dtype)
    elements = read_storage(storage).view(dtype)
    start = storage.offset + offset
    last = start + sum((length - 1) * stride for length, stride in zip(shape, strides, strict=True))
    is_within_storage = 0 <= start <= last < len(elements)
    is_too_large = math.prod(shape) > max(len(elements), MAX_EXPANDED_ELEMENTS)
    if not is_within_storage or is_too_large:
        raise InvalidCheckpointError("damaged, a tensor does not fit its data: download or copy it again")
    return elements.as_strided(shape, strides, start)


def _array_to_tensor(shape: tuple[int, ...], dtype: PickledObject, is_fortran: bool, data: bytes | str) -> torch.Tensor:
    """Convert a pickled NumPy array to a tensor. NumPy's own unpickling is avoided, as it trusts the file's layout."""
    code = dtype.args[0]
    byte_order = ">" if dtype.state[1] == ">" else "<"
    if code not in ("f2", "f4", "f8"):
        raise _unsupported_error(f"a NumPy array of type {code}")
    if isinstance(data, str):  # pickled by Python 2
        data = data.encode("latin1")
    flat = np.frombuffer(data, byte_order + code).astype(code)
    return torch.from_numpy(flat.reshape(shape, order="F" if is_fortran else "C"))


def _unsupported_error(name: str) -> InvalidCheckpointError:
    return InvalidCheckpointError(f"it holds {name[:100]!r} and not only tensors: save only the state_dict")


def read_pickled_checkpoint(path: Path) -> Any:
    """Return a file's state dict, or whatever else it contains. A corrupt file may raise any exception."""
    with path.open("rb") as file:
        if file.peek(4).startswith(b"PK\3\4"):
            return _read_zip(path)
        first = unpickle(file)
        if first == LEGACY_MAGIC_NUMBER:
            return _read_legacy(file, path)
    blobs = first.get("blobs", first)  # Caffe2
    weights = {name: blob for name, blob in blobs.items() if not CAFFE2_TRAINING_STATE.search(name)}
    return _build_state_dict(weights, path, _no_storage)


def read_pickled_array(path: Path, key: str) -> npt.NDArray[Any]:
    """Return one NumPy array of a dictionary that `torch.save` has written, and ignore the other entries."""
    return to_tensor(read_without_tensors(path)[key], _no_storage).numpy()


def read_without_tensors(path: Path) -> Any:
    """Return what `torch.save` has written, with placeholders for tensors. Other files may raise any exception."""
    if zipfile.is_zipfile(path):
        with zipfile.ZipFile(path) as archive:
            return unpickle(io.BytesIO(archive.read(_find_pickle(archive))))
    with path.open("rb") as file:
        _magic_number, _version, _system, saved = (unpickle(file) for _ in range(4))
    return saved


def _find_pickle(archive: zipfile.ZipFile) -> str:
    (name,) = (name for name in archive.namelist() if re.fullmatch(r"[^/]*/data\.pkl", name))
    return name


def _no_storage(storage: StorageRef) -> torch.Tensor:
    raise InvalidCheckpointError(DAMAGED)


def _build_state_dict(pickled: Any, path: Path, read_storage: Callable[[StorageRef], torch.Tensor]) -> Any:
    """Unwrap the state dict and build its tensors. Optimizer state is never read.

    In `pickled`, each tensor is still a `PickledObject` placeholder. A checkpoint that is a single tensor gives that
    tensor, and any other value that is not a mapping is returned unchanged.
    """
    pickled = _as_plain_dict(pickled)
    if isinstance(pickled, Mapping):
        pickled = {key: _as_plain_dict(value) for key, value in pickled.items()}
    state = unwrap_state_dict(pickled, path, _is_pickled_tensor)
    if isinstance(state, PickledObject):
        return to_tensor(state, read_storage)
    if not isinstance(state, Mapping):
        return state
    read_once = functools.cache(read_storage)  # tied weights share a storage
    tensors = {
        name: to_tensor(value, read_once) if isinstance(value, PickledObject) else value
        for name, value in state.items()
    }
    for key, value in pickled.items():
        if _is_pickled_model(value):
            log.warning("%s: ignoring %s, which is a pickled model; to use it, save its state_dict", path, key)
    return tensors


def _as_plain_dict(value: Any) -> Any:
    return value.entries if isinstance(value, PickledObject) and value.entries else value


def _is_pickled_model(value: Any) -> bool:
    """Return True for a pickled `nn.Module` with submodules. A loss function, for example, has none."""
    return isinstance(value, PickledObject) and isinstance(value.state, dict) and bool(value.state.get("_modules"))


def _is_pickled_tensor(value: Any) -> bool:
    if not isinstance(value, PickledObject) or not value.name.startswith(("torch.", "numpy.")):
        return False
    return value.name.rpartition(".")[2].startswith(("_rebuild_", "_reconstruct", "Parameter"))


def _read_legacy(file: io.BufferedReader, path: Path) -> Any:
    """Read a checkpoint from before PyTorch 1.6. `file` must be positioned after the magic number.

    The pickles are followed by the storages, each of which starts with its element count in 8 bytes.
    """
    storages: dict[str, StorageRef] = {}
    _version, _system, pickled, keys = (unpickle(file, storages) for _ in range(4))
    if sorted(keys) != sorted(storages):
        raise InvalidCheckpointError(DAMAGED)
    expected_size = file.tell() + sum(8 + storage.nbytes for storage in storages.values())
    file_size = path.stat().st_size
    if file_size < expected_size:
        raise InvalidCheckpointError(f"truncated: {file_size} of {expected_size} bytes: download or copy it again")
    positions = {}
    for key in keys:
        if int.from_bytes(file.read(8), "little") != storages[key].size:
            raise InvalidCheckpointError(DAMAGED)
        positions[key] = file.tell()
        file.seek(storages[key].nbytes, io.SEEK_CUR)

    def read_storage(storage: StorageRef) -> torch.Tensor:
        if storage.nbytes != storages[storage.key].nbytes:
            raise InvalidCheckpointError(DAMAGED)
        file.seek(positions[storage.key])
        return _bytes_to_tensor(file.read(storage.nbytes))

    return _build_state_dict(pickled, path, read_storage)


def _read_zip(path: Path) -> Any:
    """Read the format of PyTorch 1.6 and later, or a TorchScript archive."""
    with zipfile.ZipFile(path) as archive:
        folder = zipfile.Path(archive, _find_pickle(archive).removesuffix("data.pkl"))
        is_torchscript = (folder / "constants.pkl").exists()
        if not is_torchscript:
            # PyTorch's own safe loader supports more kinds of tensors, but no NumPy arrays or configuration objects.
            with log_and_ignore(pickle.UnpicklingError, log, "PyTorch's safe loader refuses %s", path):
                return unwrap_state_dict(torch.load(path, map_location="cpu", weights_only=True), path, torch.is_tensor)
        pickled = unpickle(io.BytesIO((folder / "data.pkl").read_bytes()))
        if is_torchscript:
            pickled = dict(_module_tensors(pickled, folder / "code"))
        return _build_state_dict(
            pickled, path, lambda storage: _bytes_to_tensor((folder / "data" / storage.key).read_bytes())
        )


def _bytes_to_tensor(data: bytes) -> torch.Tensor:
    return torch.frombuffer(bytearray(data), dtype=torch.uint8)


def _module_tensors(module: PickledObject, code: zipfile.Path, prefix: str = "") -> Iterator[tuple[str, PickledObject]]:
    """Yield the parameters and buffers of a TorchScript module, named as in its `state_dict`."""
    declared = _declared_tensors(module, code)
    for name, value in module.state.items():
        if not isinstance(value, PickledObject):
            continue
        if value.name.startswith(TORCHSCRIPT_CLASSES):
            yield from _module_tensors(value, code, f"{prefix}{name}.")
        elif value.name.startswith("torch._utils._rebuild") and (declared is None or name in declared):
            yield prefix + name, value


def _declared_tensors(module: PickledObject, code: zipfile.Path) -> list[str] | None:
    """Return the parameter and buffer names in a TorchScript module's source, or None if it does not list them."""
    package, _, name = module.name.rpartition(".")
    source = code / f"{package.replace('.', '/')}.py"
    header = rf"^class {re.escape(name)}\(Module\):\s+__parameters__ = (.*)\s+__buffers__ = (.*)"
    match = re.search(header, source.read_text(encoding="utf-8"), re.MULTILINE) if source.exists() else None
    return None if match is None else re.findall(r'"([^"]+)"', match[1] + match[2])
