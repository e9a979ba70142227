"""Finds the PyTorch modules that a `VideoModel`'s `load_model` has loaded, and identifies their weights."""

import hashlib
import inspect
import logging
import sys
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import suppress
from functools import partial
from types import FunctionType, MethodType, ModuleType
from typing import TYPE_CHECKING, Any

from ..._utils.bytecode import iter_instructions
from ..._utils.introspection import get_signature
from ..._utils.logs import log_and_ignore
from ...storage.atomic_write import short_hash

if TYPE_CHECKING:
    from torch import Tensor, nn

log = logging.getLogger(__name__)

MAX_DEPTH = 3  # enough for a tuple with a pipeline of transformers, which holds its model
DEFAULT_SEED = 2**62 + 1  # too large to count as a seed that the user has chosen


def find_modules(model: Any, owner: Any) -> list[nn.Module]:
    """Return the outermost modules in the result of `load_model`, and in the attributes of its `owner`.

    Containers, closures, default arguments and other objects are searched. Our own extractors are not.
    """
    torch_nn = sys.modules.get("torch.nn")
    if torch_nn is None:
        return []
    modules = {}

    def search(value: Any, depth: int) -> None:
        if isinstance(value, torch_nn.Module):
            modules[id(value)] = value
        elif depth < MAX_DEPTH and value is not owner:
            for item in _list_items(value):
                search(item, depth + 1)

    for root in (model, *vars(owner).values()):
        search(root, 0)
    return list(modules.values())


def find_existing_modules(owner: Any) -> list[nn.Module]:
    """Before `owner.load_model` is called, return the modules in the attributes and variables that it can return."""
    function = inspect.unwrap(getattr(owner.load_model, "__func__", owner.load_model))
    values = [value for cls in type(owner).__mro__ for value in vars(cls).values()]
    if isinstance(function, FunctionType):
        values += [function.__globals__.get(name) for name in function.__code__.co_names]
    return find_modules(values, owner)


def _list_items(value: Any) -> Iterable[Any]:
    if isinstance(value, dict):
        return value.values()
    if isinstance(value, list | tuple):
        return value
    if isinstance(value, MethodType):
        return [value.__self__]
    if isinstance(value, FunctionType):
        return [*_iter_closure(value), *(value.__defaults__ or ()), *(value.__kwdefaults__ or {}).values()]
    if isinstance(value, partial):
        return [value.func, *value.args, *value.keywords.values()]
    if isinstance(value, type | ModuleType) or type(value).__module__.startswith("video_features."):
        return ()
    attributes: Mapping[str, Any] = getattr(value, "__dict__", {})
    return attributes.values()


def _iter_closure(function: FunctionType) -> Iterator[Any]:
    for cell in function.__closure__ or ():
        with suppress(ValueError):  # the variable has no value
            yield cell.cell_contents


def set_evaluation_mode(module: nn.Module) -> None:
    """Like `module.eval()`, but also for a module with parts that do not support it."""
    if all(_has_standard_mode_methods(cls) for cls in set(map(type, module.modules()))):
        # A module from `torch.export` keeps the mode in which it was exported.
        with log_and_ignore(NotImplementedError, log, "Cannot change the mode of %s", type(module).__name__):
            module.eval()
            return
    module.training = False
    for child in module.children():
        set_evaluation_mode(child)


def _has_standard_mode_methods(cls: type[nn.Module]) -> bool:
    """`eval` calls each submodule's `train(False)`. Some classes, such as Ultralytics' YOLO, then start to train."""
    return "mode" in get_signature(cls.train).parameters and len(get_signature(cls.eval).parameters) == 1


def may_use_torch(load_model: Callable[..., Any]) -> bool:
    return "torch" in sys.modules or _imports_new_library(load_model)


def get_program_seed() -> int | None:
    import torch

    from ..probing.probe_passes import is_seeded

    return torch.initial_seed() if is_seeded() else None


def call_with_seed[T](load: Callable[[], T], seed: int) -> tuple[T, bool]:
    """Call `load` with PyTorch's generator at `seed`. Return its result, and whether it drew from that seed.

    Afterward, the generator is as it was, unless `load` has seeded it.
    """
    import torch

    generator = torch.default_generator
    program_state = generator.get_state()
    seeded_state = generator.manual_seed(seed).get_state()
    try:
        result = load()
        return result, generator.initial_seed() == seed and not torch.equal(generator.get_state(), seeded_state)
    finally:
        if generator.initial_seed() == seed:
            generator.set_state(program_state)


def _imports_new_library(function: Callable[..., Any]) -> bool:
    """Return whether a function imports a package that may import PyTorch."""
    code = getattr(inspect.unwrap(function), "__code__", None)
    if code is None:
        return False
    packages = {step.argval.partition(".")[0] for step in iter_instructions(code) if step.opname == "IMPORT_NAME"}
    return bool(packages - sys.modules.keys() - sys.stdlib_module_names)


def hash_tensors(modules: Iterable[nn.Module]) -> dict[str, str]:
    """Return `Provenance.loaded_tensors`. Names and order are left out, because wrappers and libraries change them."""
    digests = set()
    dtypes = set()
    for module in modules:
        with log_and_ignore(Exception, log, "Cannot list the tensors of %s", type(module).__name__):
            for name, tensor in module.state_dict().items():
                # It may be no tensor, or one that is sparse, offloaded or not initialized yet.
                with log_and_ignore(Exception, log, "Not hashing %s", name):
                    if tensor.is_floating_point():  # integers are counters and indices, or have a scale that changes
                        digests.add(_hash_tensor(tensor))
                        dtypes.add(str(tensor.dtype).removeprefix("torch."))
    if not digests:
        return {}
    return {" ".join(sorted(dtypes)): short_hash("".join(sorted(digests)), 16)}


def _hash_tensor(tensor: Tensor) -> str:
    import torch

    content = tensor.detach().cpu().contiguous().reshape(-1).view(torch.uint8)
    return hashlib.sha256(content.numpy().data).hexdigest()
