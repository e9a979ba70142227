"""Traces a forward pass, to find the selected submodules of any model and the layout of their outputs.

A tensor does not say what its axes mean, but the modules that ran before it do:

    patch_embed.proj   Conv2d   (B, 384, 14, 14)   a grid of 14 × 14
    blocks.5.mlp.fc2   Linear   (B, 197, 384)      384 channels, on the last axis
    blocks.5                    (B, 197, 384)      so: one class token, then 14 × 14 patches of 384 channels
"""

from __future__ import annotations

import difflib
import logging
import math
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import ExitStack
from dataclasses import dataclass, replace
from functools import partial
from typing import Any

import torch
from torch import Tensor, nn

from ...errors import SettingsError, one_line_message, short_repr
from ...messages import Hint, Message
from ...runtimes.base import stack_arrays, stack_inputs
from ...runtimes.forward_lock import exclusive_forward
from .pooling import get_first_tensor
from .selection import ModelStructure, ModuleOutput, OutputSelection

log = logging.getLogger(__name__)

CONVOLUTIONS = (nn.Conv1d, nn.Conv2d, nn.Conv3d)
MAX_PREFIX_TOKENS = 9  # a class token and up to eight registers
MAX_LISTED_MODULES = 60


@dataclass(frozen=True)
class _Call:
    """One call of a submodule. See `ModuleOutput`."""

    path: str
    module: nn.Module
    shape: tuple[int, ...]  # of its output, without the batch axis
    batch_axis: int = 0
    fold: int = 1
    forwards_previous: bool = False  # whether it returns the very tensor of the previous call

    @property
    def is_convolution(self) -> bool:
        return isinstance(self.module, CONVOLUTIONS)

    @property
    def has_known_layout(self) -> bool:
        """Subclasses of `LayerNorm` do not count, because some take feature maps."""
        return self.is_convolution or isinstance(self.module, nn.Linear) or type(self.module) is nn.LayerNorm


class ModelTrace:
    """The submodules that a stream's model runs for one example input, in the order in which they return."""

    def __init__(self, model: nn.Module, example: Any, name: str, structure: ModelStructure) -> None:
        self._model = model.eval()
        self._name = name
        self._structure = structure
        self._calls = _trace(model, example, name)
        self._counts = Counter(call.path for call in self._calls)
        paths = {module: path for path, module in model.named_modules()}
        named = _name_submodules(model)
        self._paths = {name: paths[module] for name, module in named.items() if paths[module] in self._counts}

    def select(self, selection: OutputSelection) -> dict[str, ModuleOutput]:
        """Return the selected outputs by name. Raises SettingsError if the model has no such outputs."""
        if selection.modules:
            paths = {name: self._find_module(name) for name in selection.modules}
        elif selection.has_layers:
            blocks = self._find_blocks(selection)
            names = [blocks[number - 1] for number in selection.resolve_layers(len(blocks))]
            paths = {name: self._paths[name] for name in names}
        else:
            paths = self._find_feature_maps(selection)
        outputs = {name: self._describe(path) for name, path in paths.items()}
        if selection.pool == "step":
            self._check_time_steps(outputs)
        return outputs

    def _find_module(self, name: str) -> str:
        """Return the path of the submodule with this name, or else of the only one whose name ends with it."""
        paths = self._paths | {self._structure.published_name(own): path for own, path in self._paths.items()}
        matches = [name] if name in paths else [other for other in paths if other.endswith(f".{name}")]
        if not matches:
            close = difflib.get_close_matches(name, paths, cutoff=0.75)
            hints = [f"the closest names are {', '.join(close)}"] if close else []
            cause = Message("{modules}: {} runs no submodule {}", self._name, short_repr(name))
            raise SettingsError(cause, hints=[*hints, f"choose from {self._list_candidates(name)}"])
        if len({paths[match] for match in matches}) > 1:
            cause = Message("{modules}: {} has several submodules {}", self._name, short_repr(name))
            raise SettingsError(cause, hints=[f"choose from {_join_names(matches)}"])
        path = paths[matches[0]]
        if self._counts[path] > 1:
            cause = Message(
                "{modules}: {} runs {} times in one pass, so it has no single output", name, self._counts[path]
            )
            raise SettingsError(cause, hints=["choose a module before it, or the one that contains it"])
        return path

    def _list_candidates(self, wrong_name: str = "") -> str:
        """List the submodules below the valid start of a name, as many levels deep as a message has room for."""
        names = [name for name, path in self._paths.items() if self._counts[path] == 1]
        parent = ""
        for part in wrong_name.split("."):
            parent += f"{part}."
            names = [name for name in names if name.startswith(parent)] or names
        depths = sorted({name.count(".") for name in names})
        while len(names) > MAX_LISTED_MODULES and len(depths) > 1:
            deepest = depths.pop()
            names = [name for name in names if name.count(".") < deepest]
        return _join_names(names)

    def _find_blocks(self, selection: OutputSelection) -> list[str]:
        """Return the names of a transformer's layers: the only list of blocks of one class with layer normalization."""
        names = {path: name for name, path in self._paths.items() if self._counts[path] == 1}
        stacks = []
        for path, container in self._model.named_modules():
            blocks = [f"{path}.{name}" for name, _ in container.named_children()]
            if _is_block_list(container) and all(block in names for block in blocks):
                stacks.append([names[block] for block in blocks])
        if len(stacks) != 1:
            cause = Message("{}: {} is not a single stack of transformer layers", selection.setting, self._name)
            raise SettingsError(cause, hints=[self._suggest_modules()])
        return stacks[0]

    def _find_feature_maps(self, selection: OutputSelection) -> dict[str, str]:
        declared = self._structure.feature_maps
        if isinstance(declared, str):
            declared = {self._name: declared}
        if declared:
            return {key: self._find_module(name) for key, name in declared.items()}
        if declared is None:
            for call in reversed(self._calls):
                if self._counts[call.path] == 1 and math.prod(self._describe(call.path).grid[-2:]) > 1:
                    return {self._name: call.path}
        cause = Message("{}: {} has no final feature map", selection.setting, self._name)
        raise SettingsError(cause, hints=[self._suggest_modules()])

    def _suggest_modules(self) -> Hint:
        return Hint("give {modules} with some of {}", self._list_candidates())

    def _check_time_steps(self, outputs: dict[str, ModuleOutput]) -> None:
        num_steps = self._calls[-1].shape[0]  # of the whole model
        for name, output in outputs.items():
            if not output.grid or output.grid[0] != num_steps:
                raise SettingsError(
                    f"{name} does not return one output for each time step of {self._name}, so its times are unknown",
                    hints=["choose a later submodule, such as a transformer layer"],
                )

    def _describe(self, path: str) -> ModuleOutput:
        index = [call.path for call in self._calls].index(path)
        calls = self._calls[: index + 1]
        call = calls[-1]
        channels_first = _has_channels_first(calls)
        width, positions = _split_channels(call.shape, channels_first)
        frames = (call.fold,) if call.fold > 1 else ()
        output = ModuleOutput(path, call.batch_axis, call.fold, channels_first, width, (*frames, *positions))
        if len(positions) == 1 and not channels_first:
            for grid, max_prefix in _iter_grids(calls):
                prefix = positions[0] - math.prod(grid)
                if 0 <= prefix <= max_prefix:
                    space_first = self._structure.space_first and len(grid) == 3
                    return replace(output, grid=(*frames, *grid), prefix=prefix, space_first=space_first)
        return output


def _name_submodules(model: Any) -> dict[str, nn.Module]:
    """Return the submodules by their names in the original model, inside wrappers that have `get_wrapped_modules`."""
    if not hasattr(model, "get_wrapped_modules"):
        return {name: module for name, module in model.named_modules() if name}
    named: dict[str, nn.Module] = {}
    for prefix, wrapped in model.get_wrapped_modules().items():
        named |= dict(wrapped.named_modules(prefix=prefix)) if prefix else _name_submodules(wrapped)
    return named


def _join_names(names: Sequence[str]) -> str:
    listed = ", ".join(names[:MAX_LISTED_MODULES])
    return f"{listed} …" if len(names) > MAX_LISTED_MODULES else listed


def _is_block_list(container: nn.Module) -> bool:
    if not isinstance(container, (nn.Sequential, nn.ModuleList)) or len({type(block) for block in container}) != 1:
        return False
    return any(type(child).__name__.endswith(("LayerNorm", "RMSNorm")) for child in container[0].children())


def _split_channels(shape: tuple[int, ...], channels_first: bool) -> tuple[int, tuple[int, ...]]:
    return (shape[0], shape[1:]) if channels_first else (shape[-1], shape[:-1])


def _has_channels_first(calls: Sequence[_Call]) -> bool:
    """Compare the output of the last call with that of the latest layer whose layout is known."""
    call = calls[-1]
    known = [index for index, other in enumerate(calls) if other.has_known_layout]
    if not known:
        return True  # as in the model's input
    layer = calls[known[-1]]
    if all(later.forwards_previous for later in calls[known[-1] + 1 :]):
        return layer.is_convolution
    width, positions = _split_channels(layer.shape, layer.is_convolution)
    as_first = _split_channels(call.shape, channels_first=True)
    as_last = _split_channels(call.shape, channels_first=False)
    if (as_first[1] == positions) != (as_last[1] == positions):
        return as_first[1] == positions
    if (as_first[0] == width) != (as_last[0] == width):
        return as_first[0] == width
    # ConvNeXt's blocks end with a linear layer, but return maps, which may be as high and wide as they are deep.
    is_map = len(call.shape) > 2 and any(isinstance(module, CONVOLUTIONS) for module in call.module.modules())
    return layer.is_convolution or is_map


def _iter_grids(calls: Sequence[_Call]) -> Iterator[tuple[tuple[int, ...], int]]:
    """Yield the grids that a sequence may have, from earlier convolutions, and how many tokens may precede each."""
    fold = calls[-1].fold
    for call in reversed(calls):
        if not call.is_convolution or len(call.shape) < 3:
            continue
        *steps, height, width = call.shape[1:]
        if not steps and call.fold < fold:  # the tokens are split into attention windows
            continue
        if not steps and call.fold > fold:  # the frames were embedded separately
            steps = [call.fold // fold]
        if height * width > 1:
            yield (*steps, height, width), MAX_PREFIX_TOKENS
        while height > 2 and width > 2:  # Swin merges 2 × 2 patches without a convolution
            height, width = math.ceil(height / 2), math.ceil(width / 2)
            yield (*steps, height, width), 0


def _trace(model: nn.Module, example: Any, name: str) -> list[_Call]:
    try:
        return _trace_on(model, example, "meta")  # computes only shapes
    except Exception as error:  # a model that reads values, or creates tensors on the CPU, may raise anything
        log.debug("Tracing %s on the CPU, because the meta device fails: %s", name, one_line_message(error))
    try:
        return _trace_on(model, example, "cpu")
    except (RuntimeError, ValueError) as error:
        raise SettingsError(f"the submodules of {name} cannot be traced ({one_line_message(error)})") from error


def _trace_on(model: nn.Module, example: Any, device: str) -> list[_Call]:
    """Run batches of one and two inputs. Outputs that do not grow, such as position embeddings, are left out."""
    doubled = {call.path: call.shape for call in _record_calls(model, [example, example], device)}
    calls = []
    for call in _record_calls(model, [example], device):
        sizes = zip(call.shape, doubled.get(call.path, ()), strict=False)
        axis = next((axis for axis, (one, two) in enumerate(sizes) if two == 2 * one), None)
        if axis is not None:
            shape = call.shape[:axis] + call.shape[axis + 1 :]
            calls.append(replace(call, shape=shape, batch_axis=axis, fold=call.shape[axis]))
    return calls


def _record_calls(model: nn.Module, inputs: Sequence[Any], device: str) -> list[_Call]:
    """Return the calls of one forward pass. Their shapes still have the batch axis."""
    calls = []
    previous: Tensor | None = None

    def record(path: str, module: nn.Module, arguments: Any, output: Any) -> None:
        nonlocal previous
        tensor = get_first_tensor(output)
        if tensor is not None and tensor.dim() > 1:
            calls.append(_Call(path, module, tuple(tensor.shape), forwards_previous=tensor is previous))
            previous = tensor

    batch = stack_inputs(inputs, lambda arrays: torch.tensor(stack_arrays(arrays)).to(device))
    with exclusive_forward(), torch.no_grad(), ExitStack() as stack:
        for path, module in model.named_modules():
            stack.enter_context(module.register_forward_hook(partial(record, path)))
            for tensors in (module._parameters, module._buffers):  # `Module.to` would discard their values
                originals: dict[str, Any] = {name: tensor for name, tensor in tensors.items() if tensor is not None}
                stack.callback(tensors.update, originals)
                tensors.update({name: tensor.to(device) for name, tensor in originals.items()})
        model(batch)
    return calls
