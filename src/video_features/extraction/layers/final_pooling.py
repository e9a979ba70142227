"""Finds the last feature map of a model: the tensor that enters the pooling from which its output is computed.

A function counts as pooling if its result has fewer spatial or temporal axes than its argument:

    x.mean((2, 3)), x[:, 0], x.flatten(1)    the map is x
    attention, a weighted sum, GeM           the map is the input of the submodule that does this

Unless the model's library declares its feature map, the result is a guess, because the pooled tensor may hold class
scores instead of features.
"""

from collections import Counter
from collections.abc import Mapping, Sequence
from contextlib import ExitStack
from dataclasses import dataclass, field, replace
from functools import partial
from typing import Any
from weakref import WeakKeyDictionary

import torch
from torch import Tensor, nn

from .positions import PositionTracker, count_long_axes
from .selection import Tap
from .token_pooling import get_first_tensor, get_largest_tensor, list_tensors

# A submodule that contains any of these layers computes features, and does not only pool.
FEATURE_LAYERS = (nn.Conv1d, nn.Conv2d, nn.Conv3d, nn.RNNBase, nn.ModuleList, nn.TransformerEncoderLayer)
# If one of these functions precedes a mean, it is unclear whether it is an activation or part of GeM pooling.
POWER_FUNCTIONS = ("pow", "square")


@dataclass(frozen=True)
class FeatureMap:
    """A tensor that is pooled.

    Attributes:
        taps: The places where the tensor can be read, the best place first.
        shape: The shape of the tensor for a batch of one input.
        is_declared: Whether timm or transformers defines the tensor as a model's final features.
        is_certain: False if the tensor may be an intermediate result of the pooling.
        step: How many PyTorch functions had been called when the tensor was pooled. Used to sort the feature maps.
        tracked_call: Which call of the pooling function this is, among the calls that depend on the input.
    """

    taps: tuple[Tap, ...]
    shape: tuple[int, ...]
    is_declared: bool = False
    is_certain: bool = True
    step: int = 0
    tracked_call: int = 0


@dataclass
class _History:
    """Records how the values in a tensor's storage were computed. Views of the same storage share the record.

    Attributes:
        pooled_maps: The feature maps that were pooled to compute the values.
        is_just_pooled: Whether the values are the direct result of a pooling.
        is_power: Whether the values are the direct result of one of `POWER_FUNCTIONS`.
        is_declared: Whether the values are the result of timm's `forward_features`.
    """

    pooled_maps: frozenset[FeatureMap] = frozenset()
    is_just_pooled: bool = False
    is_power: bool = False
    is_declared: bool = False
    returned_by: dict[str, torch.Size] = field(default_factory=dict)  # submodules, with the shape of their output


class CallCounter(PositionTracker):  # type: ignore[no-untyped-call]
    """A `PositionTracker` that also counts each function's calls on tensors that depend on the model's input."""

    def __init__(self, model: nn.Module, batch: Any) -> None:
        super().__init__(model, batch)
        self.tracked_calls: Counter[str] = Counter()

    def on_function(self, name: str, arguments: Sequence[Tensor], result: Any) -> None:
        if any(map(self.is_tracked, arguments)):
            self.tracked_calls[name] += 1


class PoolingFinder(CallCounter):  # type: ignore[no-untyped-call]
    """Watches a forward pass to find the feature maps that are pooled into the model's outputs."""

    def __init__(self, model: nn.Module, batch: Any) -> None:
        super().__init__(model, batch)
        self._run_model = partial(model, batch)
        self._histories: WeakKeyDictionary[Any, _History] = WeakKeyDictionary()
        self._function_calls: Counter[str] = Counter()
        self._timm_maps: dict[nn.Module, FeatureMap] = {}

    def find_maps(self, modules: dict[str, nn.Module], original: nn.Module) -> list[FeatureMap]:
        """Run the model, and return the feature maps that its outputs were pooled from, the best candidate first.

        The best candidate is the last feature map that contributes to the first output.

        `original` is the model without our wrappers.
        """
        with ExitStack() as stack:
            for path, module in modules.items():
                # Hook every submodule. Also wrap timm's `forward_head`, whose argument is the final feature map.
                stack.enter_context(module.register_forward_hook(partial(self._on_module, path), with_kwargs=True))
                if hasattr(type(module), "forward_head") and "forward_head" not in vars(module):
                    vars(module)["forward_head"] = partial(self._on_timm_head, module, module.forward_head)
                    stack.callback(vars(module).pop, "forward_head")
            with self.tracking():
                features, _ = self._run_model()
        # Prefer the map that timm itself passes to the head, if there is a place (a tap) where it can be captured.
        if original in self._timm_maps and self._timm_maps[original].taps:
            return [self._timm_maps[original]]
        first_output = get_first_tensor(features)
        maps = [] if first_output is None else self._list_maps(first_output, Tap("output", ""))
        if not maps:
            return []
        # transformers declares its final feature map by this name.
        if isinstance(features, Mapping) and features.get("last_hidden_state") is first_output:
            return [replace(maps[0], is_declared=True)]
        for output in list_tensors(features):
            if output is not first_output and self.is_tracked(output):
                maps += self._list_maps(output)
        return maps

    def _list_maps(self, output: Tensor, *own_taps: Tap) -> list[FeatureMap]:
        """Return the feature maps that were pooled into `output`, or `output` itself if it is not pooled.

        An output can combine several maps, as in a model with two streams. The map that was pooled last comes first.
        """
        history = self._get_history(output)
        if self._count_position_axes(output):
            return [FeatureMap((*own_taps, *self._list_sources(output)), output.shape, history.is_declared)]
        return sorted(history.pooled_maps, key=lambda found: found.step, reverse=True)

    def on_write(self, result: Tensor, operands: Sequence[Tensor]) -> None:
        maps = frozenset(found for operand in operands for found in self._get_history(operand).pooled_maps)
        self._histories[result.untyped_storage()] = _History(maps)

    def on_function(self, name: str, arguments: Sequence[Tensor], result: Any) -> None:
        """If the function pools its argument, record in the result's history which feature map was pooled."""
        super().on_function(name, arguments, result)
        self._function_calls[name] += 1
        operands = list(filter(self.is_tracked, arguments))
        output = get_first_tensor(result)
        if not operands or output is None:
            return
        if name.strip("_") in POWER_FUNCTIONS:
            self._get_history(output).is_power = True
        argument = get_largest_tensor(operands)
        if not self._is_pooling(argument, output):
            return
        source = self._get_history(argument)
        maps = source.pooled_maps
        # Space and time may be pooled one after the other, with a classifier of 1 × 1 convolutions between them.
        continues_pooling = bool(maps) and (source.is_just_pooled or argument.shape[-2:] == (1, 1))
        if not continues_pooling:
            maps = frozenset([self._describe_map(name, arguments, operands)])
        history = self._get_history(output)
        history.pooled_maps = maps
        # A view, such as x[:, 0], shares its history with the feature map, which must not be marked as pooled.
        if output.untyped_storage() is not argument.untyped_storage():
            history.is_just_pooled = True

    def _describe_map(self, function: str, arguments: Sequence[Tensor], operands: Sequence[Tensor]) -> FeatureMap:
        """Describe the feature map that `function` has pooled. `operands` are its input-dependent `arguments`."""
        feature_map = get_largest_tensor(operands)
        # In weighted pooling, such as attention or GeM, the operand may be an intermediate result instead of the map.
        is_weighted = len(operands) > 1 or function == "sum" or self._get_history(feature_map).is_power
        is_certain = not is_weighted and self.find_layout(feature_map).unknown is None
        taps = self._list_sources(feature_map)
        # The map can be captured at the function call only if it is the largest argument, which is what a `Tap` reads.
        if feature_map is get_largest_tensor(arguments):
            taps += (Tap("function", function, self._function_calls[function]),)
        return FeatureMap(
            taps,
            feature_map.shape,
            is_declared=self._get_history(feature_map).is_declared,
            is_certain=is_certain,
            step=self._function_calls.total(),
            tracked_call=self.tracked_calls[function],
        )

    def _on_module(self, path: str, module: nn.Module, args: Any, kwargs: Any, result: Any) -> None:
        """Record that a submodule has returned a tensor. If it is a pooling layer, its input is the feature map."""
        with self.paused():
            output = get_first_tensor(result)
            if output is None or not self.is_tracked(output):
                return
            # The history lists the modules that returned the tensor, and the feature maps that were pooled into it.
            history = self._get_history(output)
            history.returned_by[path] = output.shape
            arguments = list_tensors([args, kwargs])
            if not arguments or not history.pooled_maps:
                return
            argument = get_largest_tensor(arguments)
            latest_map = max(history.pooled_maps, key=lambda found: found.step)
            is_leaf = not list(module.children())
            only_pools = not any(isinstance(layer, FEATURE_LAYERS) for layer in module.modules())
            is_pooling_layer = is_leaf or (only_pools and not latest_map.is_certain)
            was_pooled_inside = latest_map not in self._get_history(argument).pooled_maps
            if was_pooled_inside and is_pooling_layer and self._is_pooling(argument, output):
                # Use the module's input as the feature map, instead of the tensor that was found inside the module.
                # Taps are the places where a hook can capture the map.
                taps = (*self._list_sources(argument), Tap("input", path))
                is_declared = self._get_history(argument).is_declared
                history.pooled_maps = frozenset([FeatureMap(taps, argument.shape, is_declared, step=latest_map.step)])

    def _on_timm_head(self, model: nn.Module, forward_head: Any, features: Any, *args: Any, **kwargs: Any) -> Any:
        """Wrap a timm model's `forward_head`, and record its argument as the model's final feature map."""
        with self.paused():
            if isinstance(features, Tensor) and self._count_position_axes(features):
                self._get_history(features).is_declared = True
                self._timm_maps[model] = FeatureMap(self._list_sources(features), features.shape, is_declared=True)
        return forward_head(features, *args, **kwargs)

    def _get_history(self, tensor: Tensor) -> _History:
        return self._histories.setdefault(tensor.untyped_storage(), _History())

    def _list_sources(self, tensor: Tensor) -> tuple[Tap, ...]:
        """Return a `Tap` for each submodule that has returned this tensor, possibly reshaped or with extra tokens."""
        taps = []
        for path, shape in self._get_history(tensor).returned_by.items():
            has_more_tokens = len(shape) == 3 and shape[-1] == tensor.shape[-1] and shape.numel() > tensor.numel()
            if has_more_tokens or (shape.numel() == tensor.numel() and count_long_axes(shape) > 1):
                taps.append(Tap("output", path))
        return tuple(taps)

    def _is_pooling(self, argument: Tensor, output: Tensor) -> bool:
        may_pool = output.numel() < argument.numel() or count_long_axes(output.shape) < count_long_axes(argument.shape)
        return may_pool and self._count_position_axes(output) < self._count_position_axes(argument)

    def _count_position_axes(self, tensor: Tensor) -> int:
        """Return how many spatial and temporal axes a tensor has: 0 for a single vector, and otherwise at least 1."""
        if count_long_axes(tensor.shape) < 2:
            return 0
        labels = self.get_labels(tensor)
        positions = self._list_positions(labels[:, 0] if tensor.dim() == 2 else labels)
        num_varying_axes = sum(int(values.min() < values.max()) for values in self._to_coordinates(positions))
        return max(1, num_varying_axes)
