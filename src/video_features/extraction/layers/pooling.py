"""Collects the outputs of submodules in one forward pass, and pools their tokens."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from contextlib import ExitStack, suppress
from functools import partial
from typing import Any, NamedTuple

import torch
from torch import Tensor, nn
from torch.nn.functional import adaptive_avg_pool2d

from .selection import ModuleOutput, OutputSelection


class LayerTokens(NamedTuple):
    """The output of one layer."""

    patches: Tensor  # (B, *grid, D)
    class_token: Tensor | None = None  # (B, D)


def pool_tokens(tokens: LayerTokens, selection: OutputSelection) -> Tensor:
    """Return (B, D) for the pools "mean" and "cls", (B, T, D) for "step", and (B, *grid, D) for "tokens"."""
    patches = tokens.patches
    if selection.pool == "cls" and tokens.class_token is not None:
        return tokens.class_token
    if selection.token_grid is not None:
        side = selection.token_grid
        maps = patches.flatten(0, -4).permute(0, 3, 1, 2)  # (B · T, D, h, w)
        return adaptive_avg_pool2d(maps, side).permute(0, 2, 3, 1).reshape(*patches.shape[:-3], side, side, -1)
    averaged_axes = tuple(range(_count_leading_axes(selection), patches.dim() - 1))
    if selection.pool == "tokens" or not averaged_axes:
        return patches
    return patches.mean(averaged_axes)


def pool_layers(layers: Sequence[LayerTokens], selection: OutputSelection) -> Tensor:
    """Pool the selected layers. With the setting `layers`, they get an axis after those of the batch and the steps."""
    return _stack_layers([pool_tokens(tokens, selection) for tokens in layers], selection)


def _stack_layers(pooled: Sequence[Tensor], selection: OutputSelection) -> Tensor:
    return pooled[0] if selection.layers is None else torch.stack(list(pooled), _count_leading_axes(selection))


def _count_leading_axes(selection: OutputSelection) -> int:
    return 2 if selection.pool == "step" else 1


def unflatten_patches(patches: Tensor, grid: Sequence[int], *, space_first: bool) -> Tensor:
    """(B, …, D) → (B, *grid, D). With `space_first`, the patches are in the order (h, w, T)."""
    if not space_first:
        return patches.reshape(patches.shape[0], *grid, -1)
    steps, height, width = grid
    return patches.reshape(patches.shape[0], height, width, steps, -1).permute(0, 3, 1, 2, 4)


def get_first_tensor(output: Any) -> Tensor | None:
    """Return a module's main output: blocks may also return attention weights, in a tuple or a mapping."""
    if isinstance(output, Mapping):
        output = list(output.values())
    if isinstance(output, (list, tuple)) and output:
        return get_first_tensor(output[0])
    return output if isinstance(output, Tensor) else None


class _AllCapturedError(Exception):
    """Ends a forward pass early."""


def capture_outputs(
    forward: Callable[[], object],
    modules: Sequence[nn.Module],
    convert: Callable[[int, Tensor], Tensor] = lambda index, output: output,
    *,
    stops_early: bool = True,
) -> list[Tensor]:
    """Call `forward` until all `modules` have run, and return `convert(index, output)` for each.

    Outputs are converted at once, so that only pooled ones stay in memory.
    """
    if torch.compiler.is_compiling():  # a trace cannot be interrupted, but compilers drop what no output depends on
        stops_early = False
    captured: dict[int, Tensor] = {}

    def capture(index: int, module: nn.Module, inputs: Any, output: Any) -> None:
        tensor = get_first_tensor(output)
        assert tensor is not None
        captured[index] = convert(index, tensor).clone()  # the next module may work in place, as ReLU often does
        if stops_early and len(captured) == len(modules):
            raise _AllCapturedError

    with ExitStack() as hooks, suppress(_AllCapturedError):
        for index, module in enumerate(modules):
            hooks.enter_context(module.register_forward_hook(partial(capture, index)))
        forward()
    return [captured[index] for index in range(len(modules))]


class SubmoduleReader(nn.Module):
    """Replaces the features of a stream's model with the pooled outputs of its submodules.

    Args:
        packs: Whether to flatten and concatenate them, for `Stream.parts`.
        predicts: Whether to run the whole model, and return its logits too.
    """

    def __init__(
        self,
        model: nn.Module,
        outputs: Sequence[ModuleOutput],
        selection: OutputSelection,
        *,
        packs: bool,
        predicts: bool,
    ) -> None:
        super().__init__()
        self.model = model
        self._outputs = outputs
        self._selection = selection
        self._packs = packs
        self._predicts = predicts

    def forward(self, batch: Any) -> tuple[Tensor, Tensor | None]:
        logits = None

        def run_model() -> None:
            nonlocal logits
            _, second_output = self.model(batch)
            logits = second_output if self._predicts else None

        modules = [self.model.get_submodule(output.path) for output in self._outputs]
        pooled = capture_outputs(run_model, modules, self._pool, stops_early=not self._predicts)
        if not self._packs:
            return _stack_layers(pooled, self._selection), logits
        first_axis = _count_leading_axes(self._selection)
        return torch.cat([tensor.flatten(first_axis) for tensor in pooled], dim=-1), logits

    def _pool(self, index: int, output: Tensor) -> Tensor:
        return pool_tokens(_read_tokens(output, self._outputs[index]), self._selection)


def _read_tokens(output: Tensor, layout: ModuleOutput) -> LayerTokens:
    if layout.batch_axis:
        output = output.movedim(layout.batch_axis, 0)
    if layout.channels_first:
        output = output.movedim(1, -1)
    if layout.fold > 1:
        output = output.reshape(-1, layout.fold, *output.shape[1:])
    if layout.prefix is None:
        return LayerTokens(output)
    patches = unflatten_patches(output[..., layout.prefix :, :], layout.grid, space_first=layout.space_first)
    if layout.prefix == 0:
        return LayerTokens(patches)
    class_token = output[..., 0, :]
    return LayerTokens(patches, class_token.mean(1) if layout.fold > 1 else class_token)
