"""Copies a `torch.nn.Module`, so that running the copy neither reads nor changes the original.

`deepcopy` shares functions. In a deep copy, this hook would still fill the original's dictionary, and the copy would
return the stale contents of its own dictionary:

    self.layer.register_forward_hook(lambda layer, inputs, output: self.outputs.update(layer=output))
"""

import copy
import sys
from collections.abc import Callable, Iterable, Iterator
from functools import partial
from types import CellType, FunctionType, MethodType
from typing import Any

from torch import Tensor, nn
from torch.utils.hooks import RemovableHandle

from ..._utils.bytecode import iter_instructions
from .library_paths import is_library_path

Copies = dict[int, Any]  # {id of an original object: its copy}, like the memo of `deepcopy`


def copy_module(module: nn.Module, copy_tensor: Callable[[Tensor], Tensor]) -> nn.Module:
    """Deep-copy a module, using `copy_tensor` for its tensors. Hooks and patched methods then refer to the copy."""
    # Copy the tensors first, so that `deepcopy` reuses these copies. If `deepcopy` copied the tensors, it would double
    # the GPU memory in use, and reject non-leaf tensors, such as the weights of `weight_norm`.
    copies: Copies = {}
    for parameter in module.parameters():
        copies[id(parameter)] = nn.Parameter(copy_tensor(parameter), requires_grad=False)
    for submodule in module.modules():
        for tensor in _iter_tensors(vars(submodule).values()):
            if id(tensor) not in copies:
                copies[id(tensor)] = copy_tensor(tensor)
    copied = copy.deepcopy(module, copies)
    # `deepcopy` does not copy functions, so their closures still refer to the original module.
    for submodule in copied.modules():
        attributes = vars(submodule)
        for table in (attributes, attributes["_forward_hooks"], attributes["_forward_pre_hooks"]):
            for key, value in table.items():
                if isinstance(value, FunctionType | MethodType | partial):
                    table[key] = _rebind(value, copies)
    return copied


def register_in_process(module: nn.Module) -> None:
    """Restore the process-wide state that building a module sets up, but unpickling the module does not."""
    pretrained = getattr(sys.modules.get("transformers.modeling_utils"), "PreTrainedModel", None)
    for submodule in module.modules():
        for hook_id in (*submodule._forward_hooks, *submodule._forward_pre_hooks):
            RemovableHandle.next_id = max(RemovableHandle.next_id, hook_id + 1)  # or a new hook would reuse this ID
        # transformers' constructor registers, per class, which submodules return hidden states. Run it on a throwaway
        # instance for that side effect.
        if pretrained is not None and isinstance(submodule, pretrained):
            pretrained.__init__(object.__new__(type(submodule)), copy.deepcopy(submodule.config))


def _iter_tensors(values: Iterable[object]) -> Iterator[Tensor]:
    for value in values:
        if isinstance(value, Tensor):
            yield value
        elif isinstance(value, dict):
            yield from _iter_tensors(value.values())
        elif isinstance(value, list | tuple):
            yield from _iter_tensors(value)


def _rebind(value: Any, copies: Copies) -> Any:
    """Return a version of `value` that refers to the objects in `copies` instead of their originals.

    Functions, methods, partials and closure cells are rebuilt as needed. A value that refers to no copied object is
    returned unchanged.
    """
    if id(value) in copies:
        return copies[id(value)]
    if isinstance(value, FunctionType):
        copies[id(value)] = value  # a placeholder that ends the recursion if the function refers to itself
        copies[id(value)] = _rebind_function(value, copies)
        return copies[id(value)]
    # Below, `parts` is empty if no part refers to a copied object.
    if isinstance(value, MethodType):
        parts = _rebind_all([value.__func__, value.__self__], copies)
        return MethodType(*parts) if parts else value
    if isinstance(value, partial):
        parts = _rebind_all([value.func, *value.args], copies)
        return partial(parts[0], *parts[1:], **value.keywords) if parts else value
    if isinstance(value, CellType):
        try:
            contents = value.cell_contents
        except ValueError:  # not assigned yet
            return value
        parts = _rebind_all([contents], copies)
        return CellType(*parts) if parts else value
    return value


def _rebind_all(values: Iterable[Any], copies: Copies) -> tuple[Any, ...]:
    """Apply `_rebind` to each value. Return an empty tuple if that changes none of them."""
    pairs = [(value, _rebind(value, copies)) for value in values]
    if all(old is new for old, new in pairs):
        return ()
    return tuple(new for _, new in pairs)


def _rebind_function(function: FunctionType, copies: Copies) -> FunctionType:
    """Return a function whose globals, defaults and closure refer to the copied objects, and not to the originals."""
    code, namespace = function.__code__, function.__globals__
    names = _list_used_globals(function)
    # `_rebind_all` returns an empty tuple if none of the values refers to a copied object.
    used_globals = _rebind_all([namespace[name] for name in names], copies)
    defaults = _rebind_all(function.__defaults__ or (), copies)
    closure = _rebind_all(function.__closure__ or (), copies)
    if not (used_globals or defaults or closure):
        return function
    if used_globals:
        namespace = namespace | dict(zip(names, used_globals, strict=True))
    rebound = FunctionType(code, namespace, None, defaults or function.__defaults__, closure or function.__closure__)
    rebound.__kwdefaults__ = function.__kwdefaults__
    return rebound


def _list_used_globals(function: FunctionType) -> list[str]:
    """Return the names of the globals that a user's function reads. For a library's function, return no names."""
    if is_library_path(function.__code__.co_filename):
        return []
    loaded = (item.argval for item in iter_instructions(function.__code__) if item.opname == "LOAD_GLOBAL")
    return [name for name in loaded if name in function.__globals__]
