"""Reading checkpoints without executing code, and loading them strictly into models."""
# MERGED checkpoint_formats: Readers for the pickle-based checkpoint formats that execute no code, on any PyTorch version.
#
# PyTorch 1.6 and later   zip: NAME/data.pkl, and NAME/data/KEY for each storage
# TorchScript             the same with a tree of modules in data.pkl, and their source in NAME/code/
# PyTorch before 1.6      five pickles (magic number, version, system, object, storage keys), then for each key the
#                         number of elements as int64, and the elements
# Caffe2                  one pickle of NumPy arrays

from __future__ import annotations

import functools
import io
import pickle
import re
import zipfile
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from types import MappingProxyType
from typing import TYPE_CHECKING, Any

import torch

from .._utils.hints import shell_quote
from .._utils.option_names import preferred_option
from ..errors import WeightsError, one_line_message
from .file_sniffing import sniff_file
from .shards import is_checkpoint_index, tensors_by_shard
from .unpickler import InvalidCheckpointError, PickledObject, StorageRef, to_tensor, unpickle

if TYPE_CHECKING:
    import torch

StateDict = dict[str, "torch.Tensor"]
Aliases = Mapping[str, str]
NO_ALIASES: Aliases = MappingProxyType({})
MAX_SUGGESTIONS = 3  # model variants named in an error

LEGACY_MAGIC_NUMBER = 0x1950A86A20F9469CFC6C
WRAPPER_KEYS = ("state_dict", "model", "module", "model_state")  # DeepSpeed uses `module`
CAFFE2_TRAINING_STATE = re.compile("^lr$|^model_iter$|momentum")
TORCHSCRIPT_CLASSES = "__torch__."
DAMAGED = "damaged, the tensor data does not match its index: download or copy it again"


def read_checkpoint(path: Path) -> StateDict:
    """Read a checkpoint's state dict without executing any code in the file.

    Args:
        path: A `.safetensors` file, a `torch.save` file (of tensors or NumPy arrays), a TorchScript archive, a Caffe2
            pickle, or the index of a sharded checkpoint. A state dict under the key `state_dict`, `model`, `module` or
            `model_state` is unwrapped.

    Raises:
        WeightsError: The file is corrupt or not a checkpoint, a tensor contains NaN or infinity, or a shard does not
            match its index.
    """
    if is_checkpoint_index(path):
        return _read_shards(path)
    import torch

    try:
        if path.suffix == ".safetensors":
            from safetensors.torch import load_file

            loaded: Any = load_file(str(path))
        else:
            loaded = read_pickled_checkpoint(path)
    except Exception as error:  # unpickling may raise errors of any type
        raise unreadable_checkpoint_error(path, error) from error
    if not isinstance(loaded, Mapping) or not all(
        isinstance(name, str) and isinstance(value, torch.Tensor) for name, value in loaded.items()
    ):
        raise WeightsError(f"{path}: expected a checkpoint of named tensors, found {type(loaded).__name__}")
    check_finite(loaded, path)
    return dict(loaded)


def _read_shards(index: Path) -> StateDict:
    state: StateDict = {}
    for shard, expected in tensors_by_shard(index).items():
        tensors = read_checkpoint(shard)
        missing, unexpected = sorted(expected - tensors.keys()), sorted(tensors.keys() - expected)
        if problems := _describe_problems({"missing": missing, "unexpected": unexpected}):
            raise WeightsError(f"{shard}: does not match {index.name}; {problems}; copy or download both again")
        state |= tensors
    return state


def unreadable_checkpoint_error(path: Path, error: Exception) -> WeightsError:
    """Turn a loader's exception into a WeightsError that explains what the file at `path` appears to be."""
    from safetensors import SafetensorError

    from .unpickler import InvalidCheckpointError

    # Other errors come from inside an unpickler. They are cryptic, or recommend the unsafe loader.
    is_helpful = isinstance(error, (InvalidCheckpointError, RuntimeError, OSError, SafetensorError))
    cause = one_line_message(error) if is_helpful else "damaged, or a different kind of file: download or copy it again"
    return WeightsError(f"{path}: not a checkpoint that can be read safely ({sniff_file(path) or cause})")


def check_finite(state: Mapping[str, torch.Tensor], path: Path) -> None:
    """Raise WeightsError, naming `path` and the first bad tensor, if a state dict contains NaN or infinity."""
    if bad := [name for name, tensor in state.items() if not _is_finite(tensor)]:
        raise WeightsError(
            f"{path}: NaN or infinity in {len(bad)} of {len(state)} tensors, first in {bad[0]}; the training diverged, "
            "or the file is damaged: use an earlier checkpoint"
        )


def _is_finite(tensor: torch.Tensor) -> bool:
    import torch

    if not (tensor.is_floating_point() or tensor.is_complex()) or not tensor.numel():
        return True
    if tensor.is_complex():
        tensor = torch.view_as_real(tensor)
    elif tensor.itemsize == 1:  # PyTorch has no float8 reductions
        tensor = tensor.float()
    # One pass without a copy, about 20 times as fast as `torch.isfinite`: NaN makes both extremes NaN.
    return all(bool(torch.isfinite(extreme)) for extreme in torch.aminmax(tensor))


@dataclass(frozen=True)
class ModelVariants:
    """The variants of a model family, so that a loading error can name the one that a checkpoint belongs to.

    Attributes:
        setting: The setting that selects a variant, such as "model_name".
        models: Maps each value of that setting to a function that builds the model.
    """

    setting: str
    models: Mapping[str, Callable[[], torch.nn.Module]]

    def hint(self, state: StateDict, published_name: Callable[[str], str] = str, aliases: Aliases = NO_ALIASES) -> str:
        """Return a message fragment naming the variants that `state` fits, or "". See `load_state_dict_strict`."""
        from .meta_init import init_on_meta

        matches, shapes = [], {name: tensor.to("meta") for name, tensor in state.items()}
        for value, build in self.models.items():
            with suppress(Exception), init_on_meta():  # some models cannot be built on the meta device
                if not _load_matching(build(), shapes, published_name, aliases):
                    matches.append(value)
        if not matches:
            return ""
        names = f"{' or '.join(matches[:MAX_SUGGESTIONS])}{' …' if len(matches) > MAX_SUGGESTIONS else ''}"
        option = f"{preferred_option(self.setting)} {shell_quote(matches[0])}"
        return f", but of {names}: give {self.setting}={matches[0]} ({option})"


def load_state_dict_strict(
    model: torch.nn.Module,
    state: StateDict,
    path: Path,
    *,
    published_name: Callable[[str], str] = str,
    aliases: Aliases = NO_ALIASES,
    others: ModelVariants | None = None,
) -> None:
    """Load a state dict as strictly as PyTorch's `load_state_dict(strict=True)`, with a more helpful error.

    Every key and shape must match, except where a layer accepts its older forms: BatchNorm, for example, loads without
    `num_batches_tracked`.

    Args:
        model: The model to load into.
        state: The tensors, usually from `read_checkpoint`.
        path: The checkpoint file, for error messages.
        published_name: Maps a key of the model to its key in `state`, if they differ.
        aliases: {alias: key} for tensors that `state` contains twice. Aliases must be present but are not loaded.
        others: Other variants of the model. The error names those that `state` fits.

    Raises:
        WeightsError: A key is missing or unexpected, or a shape differs.
    """
    if problems := _load_matching(model, state, published_name, aliases):
        hint = "" if others is None else others.hint(state, published_name, aliases)
        raise WeightsError(f"{path}: not the weights of this model{hint}; {problems}")


def _load_matching(
    model: torch.nn.Module, state: StateDict, published_name: Callable[[str], str], aliases: Aliases
) -> str:
    """Load the tensors that fit, and describe the keys and shapes that do not ("" if all fit)."""
    params = model.state_dict()
    shapes = {published_name(name): tensor.shape for name, tensor in params.items()}
    required_aliases = {alias: shapes[name] for alias, name in aliases.items() if name in shapes and name in state}
    mismatched = {
        name: f"{name} {tuple(state[name].shape)}, expected {tuple(shape)}"
        for name, shape in (shapes | required_aliases).items()
        if name in state and not _fits(state[name].shape, shape)
    }
    renamed = {name: state[key] for name in params if (key := published_name(name)) in state and key not in mismatched}
    unknown = {name: tensor for name, tensor in state.items() if name not in shapes and name not in required_aliases}
    # Layers upgrade or drop keys of their older versions, so PyTorch decides what is missing and unexpected.
    extra = {name: tensor for name, tensor in unknown.items() if name not in params}
    result = model.load_state_dict(extra | renamed, strict=False)
    missing = [name for name in (*map(published_name, result.missing_keys), *required_aliases) if name not in state]
    unexpected = [name for name in unknown if name in params or name in result.unexpected_keys]
    return _describe_problems({"missing": missing, "unexpected": unexpected, "wrong shape": list(mismatched.values())})


def _fits(saved: tuple[int, ...], expected: tuple[int, ...]) -> bool:
    return saved == expected or (saved, expected) == ((1,), ())  # PyTorch before 0.4 had no scalar tensors


def _describe_problems(keys_by_problem: Mapping[str, list[str]]) -> str:
    return "; ".join(
        f"{problem}: {', '.join(keys[:3])}{f' and {len(keys) - 3} more' if len(keys) > 3 else ''}"
        for problem, keys in keys_by_problem.items()
        if keys
    )


def read_pickled_checkpoint(path: Path) -> Any:
    """Return a file's state dict, or whatever else it contains. A corrupt file may raise any exception."""
    with path.open("rb") as file:
        if file.peek(4).startswith(b"PK\3\4"):
            return _read_zip(path)
        first = unpickle(file)
        if first == LEGACY_MAGIC_NUMBER:
            return _read_legacy(file, path.stat().st_size)
    blobs = first.get("blobs", first)
    weights = {name: blob for name, blob in blobs.items() if not CAFFE2_TRAINING_STATE.search(name)}
    return _build_state_dict(weights, _no_storage)


def _no_storage(storage: StorageRef) -> torch.Tensor:
    raise InvalidCheckpointError(DAMAGED)


def _build_state_dict(saved: Any, read_storage: Callable[[StorageRef], torch.Tensor]) -> Any:
    """Unwrap the state dict and build its tensors. Optimizer state is never read."""
    state = _unwrap(saved)
    if isinstance(state, PickledObject):
        return to_tensor(state, read_storage)
    if not isinstance(state, Mapping):
        return state
    read_once = functools.cache(read_storage)  # tied weights share a storage
    return {
        name: to_tensor(value, read_once) if isinstance(value, PickledObject) else value
        for name, value in state.items()
    }


def _unwrap(saved: Any) -> Any:
    for key in WRAPPER_KEYS:
        if isinstance(saved, Mapping) and isinstance(saved.get(key), Mapping):
            saved = saved[key]
    return saved


def _read_legacy(file: io.BufferedReader, file_size: int) -> Any:
    storages: dict[str, StorageRef] = {}
    _version, _system, saved, keys = (unpickle(file, storages) for _ in range(4))
    if sorted(keys) != sorted(storages):
        raise InvalidCheckpointError(DAMAGED)
    expected_size = file.tell() + sum(8 + storage.nbytes for storage in storages.values())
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

    return _build_state_dict(saved, read_storage)


def _read_zip(path: Path) -> Any:
    with zipfile.ZipFile(path) as archive:
        (name,) = (name for name in archive.namelist() if re.fullmatch(r"[^/]*/data\.pkl", name))
        folder = zipfile.Path(archive, name.removesuffix("data.pkl"))
        is_torchscript = (folder / "constants.pkl").exists()
        if not is_torchscript:
            # PyTorch's own safe loader supports more kinds of tensors, but no NumPy arrays or configuration objects.
            with suppress(pickle.UnpicklingError):
                return _unwrap(torch.load(path, map_location="cpu", weights_only=True))
        saved = unpickle(io.BytesIO((folder / "data.pkl").read_bytes()))
        if is_torchscript:
            saved = dict(_module_tensors(saved, folder / "code"))
        return _build_state_dict(saved, lambda storage: _bytes_to_tensor((folder / "data" / storage.key).read_bytes()))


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
    """Return the names of parameters and buffers, as opposed to plain tensors. Old archives lack them: None."""
    package, _, name = module.name.rpartition(".")
    source = code / f"{package.replace('.', '/')}.py"
    header = rf"^class {re.escape(name)}\(Module\):\s+__parameters__ = (.*)\s+__buffers__ = (.*)"
    match = re.search(header, source.read_text(encoding="utf-8"), re.MULTILINE) if source.exists() else None
    return None if match is None else re.findall(r'"([^"]+)"', match[1] + match[2])
