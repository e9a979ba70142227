"""Collects the outputs of submodules in one forward pass, and pools their tokens."""

from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from contextlib import ExitStack, suppress
from functools import cache, partial
from typing import Any, NamedTuple

import torch
from torch import Tensor, nn
from torch.nn.functional import adaptive_avg_pool2d
from torch.overrides import TorchFunctionMode

from ...errors import SettingsError
from ...messages import Hint
from ...runtimes.base import iter_leaves
from .selection import OutputSelection, Tap, TokenLayout, TracedOutputs


class LayerTokens(NamedTuple):
    """The output of one layer."""

    patches: Tensor  # (B, *grid, D)
    class_token: Tensor | None = None  # (B, D)


def pool_tokens(tokens: LayerTokens, selection: OutputSelection) -> Tensor:
    """Return (B, D) for the pools "mean" and "cls", (B, T, D) for "step", and (B, *grid, D) for "tokens"."""
    patches = tokens.patches
    if selection.pool == "cls" and tokens.class_token is not None:
        return tokens.class_token
    if selection.token_grid is not None:  # pool each frame's patches to side × side
        side = selection.token_grid
        maps = patches.flatten(0, -4).permute(0, 3, 1, 2)  # (B · T, D, h, w)
        pooled = adaptive_avg_pool2d(maps, side).permute(0, 2, 3, 1)  # (B · T, side, side, D)
        return pooled.reshape(*patches.shape[:-3], side, side, -1)
    # Average all axes except the batch, the channels and, for "step", the time.
    averaged_axes = tuple(range(_count_leading_axes(selection), patches.dim() - 1))
    if selection.pool == "tokens" or not averaged_axes:
        return patches
    return patches.mean(averaged_axes)


def pool_layers(layers: Sequence[LayerTokens], selection: OutputSelection) -> Tensor:
    """Pool the selected layers. With the setting `layers`, a layer axis follows the batch axis and any time axis."""
    return _stack_layers([pool_tokens(tokens, selection) for tokens in layers], selection)


def _stack_layers(pooled: Sequence[Tensor], selection: OutputSelection) -> Tensor:
    return pooled[0] if selection.layers is None else torch.stack(list(pooled), _count_leading_axes(selection))


def _count_leading_axes(selection: OutputSelection) -> int:
    return 2 if selection.pool == "step" else 1


def read_tokens(output: Tensor, layout: TokenLayout, selection: OutputSelection) -> LayerTokens:
    """Split a batch's tensor into patches and the class token.

    The patches are reshaped to their grid only if `pool` needs the grid.

    `layout.fold` is the number of batch entries per input, such as the frames of a clip that are encoded separately.
    """
    # Split the batch axis into (B, fold), and then flatten all axes except B and the channels into one axis of tokens.
    by_input = torch.unflatten(output, layout.batch_axis, (-1, layout.fold)).movedim(layout.batch_axis, 0)
    channel_axis = 1 + layout.channel_axis % output.dim()  # the split has added one axis
    tokens = by_input.movedim(channel_axis, -1).flatten(1, -2)  # (B, n, D)
    if not layout.grid:  # a single vector per input
        return LayerTokens(tokens[:, 0])
    if selection.pool == "cls":
        class_tokens = torch.stack([tokens[:, index] for index in layout.class_indices])  # each frame may have one
        return LayerTokens(tokens, class_tokens.mean(0))
    if layout.order is None:  # the patches are already in the order of the grid
        patches = tokens[:, layout.start :]
    elif tokens.shape[1] == len(layout.order) + len(layout.class_tokens) + len(layout.other_tokens):
        order = _copy_to_gpu(tuple(layout.order), tokens.device) if tokens.is_cuda else list(layout.order)
        patches = tokens[:, order]
    else:
        raise SettingsError("the number of tokens changes between inputs", hints=["give the inputs a fixed length"])
    if selection.pool in ("tokens", "step"):
        patches = torch.unflatten(patches, 1, (-1, *layout.grid[1:]))  # the length of audio may vary
    return LayerTokens(patches)


# Cached, because copying in every forward pass would synchronize with the GPU, and is not allowed in a CUDA graph.
@cache
def _copy_to_gpu(indices: tuple[int, ...], device: torch.device) -> Tensor:
    return torch.tensor(indices, device=device)


def list_tensors(value: Any) -> list[Tensor]:
    """Return the tensors in nested lists, tuples and mappings."""
    if isinstance(value, Mapping):
        value = list(value.values())
    if isinstance(value, (list, tuple)):
        return [tensor for item in value for tensor in list_tensors(item)]
    return [value] if isinstance(value, Tensor) else []


def get_largest_tensor(tensors: Sequence[Tensor]) -> Tensor:
    """Return the tensor with the most elements, which is taken as a call's main input rather than a mask or query."""
    return max(tensors, key=Tensor.numel)


def get_first_tensor(output: Any) -> Tensor | None:
    """Return a module's main output: blocks may also return attention weights, in a tuple or a mapping."""
    if isinstance(output, Mapping):
        output = list(output.values())
    if isinstance(output, (list, tuple)) and output:
        return get_first_tensor(output[0])
    return output if isinstance(output, Tensor) else None


def describe_input_size(batch: Any) -> list[list[int]]:
    return [list(tensor.shape[1:]) for tensor in iter_leaves(batch)]


class FunctionInterceptor(TorchFunctionMode):
    """Replaces this thread's calls of PyTorch's functions with `intercept(name, tensor arguments, call)`."""

    def __init__(self, intercept: Callable[[str, Sequence[Tensor], Callable[[], Any]], Any]) -> None:
        super().__init__()
        self._intercept = intercept

    def __torch_function__(self, function: Any, types: Any, args: Any = (), kwargs: Any = None) -> Any:
        call = partial(function, *args, **(kwargs or {}))
        return self._intercept(getattr(function, "__name__", ""), list_tensors([args, kwargs]), call)


class _AllCapturedError(Exception):
    """Ends a forward pass early."""


def capture_tensors[T](
    forward: Callable[[], object],
    model: nn.Module,
    taps: Sequence[Tap],
    convert: Callable[[int, Tensor], T],
    *,
    stops_early: bool = True,
) -> list[T]:
    """Run `forward`, capture the tensor at each of the `taps`, and return `convert(index, tensor)` for each tap.

    A tap is a point in the forward pass: a module's input or output, or the input of the n-th call of a function.

    With `stops_early`, the forward pass is aborted once all tensors are captured.

    Tensors are converted at once, so that only pooled tensors stay in memory. `convert` must not return a view: the
    next module may work in place, as ReLU often does.
    """
    # Compilation cannot be aborted with an exception. The compiler removes the unused layers anyway.
    if torch.compiler.is_compiling():
        stops_early = False
    captured: dict[int, T] = {}
    calls: Counter[str] = Counter()

    def capture(index: int, tensor: Tensor | None) -> None:
        assert tensor is not None
        captured[index] = convert(index, tensor)
        if stops_early and len(captured) == len(taps):
            raise _AllCapturedError

    def on_output(index: int, module: nn.Module, args: Any, output: Any) -> None:
        capture(index, get_first_tensor(output))

    def on_input(index: int, module: nn.Module, args: Any, kwargs: Any) -> None:
        capture(index, get_largest_tensor(list_tensors([args, kwargs])))

    def on_function(name: str, arguments: Sequence[Tensor], call: Callable[[], Any]) -> Any:
        calls[name] += 1
        tap = Tap("function", name, calls[name])
        if tap in taps:
            capture(taps.index(tap), get_largest_tensor(arguments))
        return call()

    with ExitStack() as hooks, suppress(_AllCapturedError):
        for index, tap in enumerate(taps):
            if tap.kind == "output":
                hooks.enter_context(model.get_submodule(tap.name).register_forward_hook(partial(on_output, index)))
            elif tap.kind == "input":
                module = model.get_submodule(tap.name)
                hooks.enter_context(module.register_forward_pre_hook(partial(on_input, index), with_kwargs=True))
        if any(tap.kind == "function" for tap in taps):
            hooks.enter_context(FunctionInterceptor(on_function))
        forward()
    if len(captured) < len(taps):
        raise changing_passes_error()
    return [captured[index] for index in range(len(taps))]


def changing_passes_error() -> SettingsError:
    return SettingsError(
        "the model's operations change between forward passes, so the selected tensor cannot be found again",
        hints=[Hint("give {modules} with a submodule that runs in every pass")],
    )


def _check_whole_batch(tensor: Tensor, layout: TokenLayout, batch: Any, name: str) -> None:
    """Raise SettingsError if a tensor covers only a part of the batch, as in a model that works in chunks."""
    if torch.compiler.is_compiling() or torch.jit.is_tracing():  # type: ignore[attr-defined, no-untyped-call]
        return  # comparing sizes during tracing would hard-code the batch size in the graph
    batch_size = len(next(iter_leaves(batch)))
    if tensor.shape[layout.batch_axis] != batch_size * layout.fold:
        raise SettingsError(
            f"{name} returns the shape {tuple(tensor.shape)}, which does not match a batch of {batch_size}",
            hints=[Hint("if the model splits its batch into chunks, give {batch_size}", batch_size=1)],
        )


class SubmoduleReader(nn.Module):
    """Wraps a model so that it returns pooled intermediate tensors in place of its usual features.

    Args:
        traces: The tensors to capture, for each input size. `SelectionProbe` appends to this list for each new size.
        predicts: Whether to run the whole model, and return its logits too.
    """

    def __init__(
        self, model: nn.Module, traces: Sequence[TracedOutputs], selection: OutputSelection, *, predicts: bool
    ) -> None:
        super().__init__()
        self.model = model
        self._traces = traces
        self._selection = selection
        self._predicts = predicts

    def forward(self, batch: Any) -> tuple[Tensor, Tensor | None]:
        """Run the model, and return the pooled outputs of the selected layers, and the logits if they are requested."""
        # The trace says where in the model to capture each selected tensor (`taps`), and how its tokens are laid out.
        selection, trace = self._selection, self._find_trace(batch)
        logits = None

        def run_model() -> None:
            nonlocal logits
            _, second_output = self.model(batch)
            logits = second_output if self._predicts else None

        def pool(index: int, tensor: Tensor) -> Tensor:
            _check_whole_batch(tensor, trace.layouts[index], batch, trace.names[index])
            return pool_tokens(read_tokens(tensor, trace.layouts[index], selection), selection).clone()

        pooled = capture_tensors(run_model, self.model, trace.taps, pool, stops_early=not self._predicts)
        if not selection.saves_by_name(len(pooled)):
            return _stack_layers(pooled, selection), logits
        # Tensors that are saved as separate arrays may differ in shape. Flatten and join them; they are split later.
        first_axis = _count_leading_axes(selection)
        return torch.cat([tensor.flatten(first_axis) for tensor in pooled], dim=-1), logits

    def _find_trace(self, batch: Any) -> TracedOutputs:
        if len(self._traces) == 1:  # audio is traced once for all lengths
            return self._traces[0]
        input_size = describe_input_size(batch)
        return next(trace for trace in self._traces if trace.input_size == input_size)
