"""Finds the tensors that `pool`, `layers` or `modules` select in any model, using three forward passes.

1. A pass with one input shows which submodules run, and which tensor enters the final pooling.
2. A pass with two inputs shows which axis of each tensor is the batch axis.
3. Another pass with one input shows which axes of each tensor are channels and positions.
"""

import difflib
import logging
from collections import Counter
from collections.abc import Callable, Sequence
from contextlib import ExitStack
from functools import partial
from typing import Any

from torch import Tensor, nn

from ...errors import SettingsError, format_exception, short_repr
from ...messages import Hint, Message
from .final_pooling import CallCounter, FeatureMap, PoolingFinder
from .positions import PositionTracker
from .selection import RESERVED_KEYS, GuessedMap, ModelStructure, OutputSelection, Tap, TokenLayout, TracedOutputs
from .token_pooling import capture_tensors, changing_passes_error, describe_input_size, get_first_tensor

log = logging.getLogger(__name__)

MAX_LISTED_MODULES = 60
MAX_MODULES_IN_WARNING = 24


class ModelTrace:
    """Finds the selected tensors in a model by running it. `make_batch(0, 1)` must batch the test inputs 0 and 1."""

    def __init__(self, model: nn.Module, make_batch: Callable[..., Any], name: str, structure: ModelStructure) -> None:
        self._model = model
        self._make_batch = make_batch
        self._name = name
        self._structure = structure
        self._counts: Counter[str] = Counter()  # the calls of each submodule, by its path in the model
        # For each submodule that runs: {its name in the original model: its path in our wrapped model}.
        self._paths: dict[str, str] = {}
        self._shapes: dict[str, Sequence[int]] = {}  # the shape of each submodule's output, by path
        self._output_shape: Sequence[int] = ()

    def select(self, selection: OutputSelection) -> TracedOutputs:
        """Find where the selected tensors are, and their layouts. Raises SettingsError if the model has none.

        A tap is a point in the forward pass at which a tensor is captured. If the settings or the model family name
        submodules, their outputs are tapped. Otherwise, the feature map that enters the final pooling is tapped.
        """
        names_submodules = selection.modules or selection.has_layers or self._structure.feature_maps is not None
        maps = self._record_calls(finds_maps=not names_submodules)
        map_tap = self._choose_tap(maps[0]) if maps else None
        taps = {}
        guess = None
        if names_submodules:
            taps = {name: Tap("output", path) for name, path in self._find_named(selection).items()}
        elif map_tap is not None:
            taps = {self._name: map_tap}
            guess = self._describe_guess(map_tap, maps)
        if not taps:
            cause = Message("{}: {} has no final feature map", selection.setting, self._name)
            raise SettingsError(cause, hints=[self._suggest_modules()])
        layouts = self._find_layouts(list(taps.values()), maps)
        if selection.pool == "step":
            self._check_time_steps(dict(zip(taps, layouts, strict=True)))
        input_size = describe_input_size(self._make_batch(0))
        return TracedOutputs(input_size, list(taps), list(taps.values()), layouts, guess)

    def _describe_guess(self, tap: Tap, maps: Sequence[FeatureMap]) -> GuessedMap | None:
        """Describe the chosen feature map, `maps[0]`, for a warning. Returns None if the choice was not a guess."""
        chosen = maps[0]
        # A tap is a point at which a tensor can be captured. Maps that share a tap are the same tensor.
        other_maps = [found for found in maps if self._choose_tap(found) not in chosen.taps]
        if chosen.is_declared and not other_maps:  # timm or transformers defines this map as the final features
            return None
        module = self._name_source(chosen)  # None if no selectable submodule returns the map
        other_modules = [name for name in map(self._name_source, other_maps) if name is not None]
        return GuessedMap(
            place=self._describe_tap(tap) if module is None else f"the output of {module}",
            shape=list(chosen.shape if module is None else self._shapes[self._paths[module]]),
            module=module,
            other_modules=list(dict.fromkeys(other_modules)),
            candidates=self._list_candidates(limit=MAX_MODULES_IN_WARNING),
            is_ambiguous=bool(other_maps) or not chosen.is_certain,
        )

    def _name_source(self, found: FeatureMap) -> str | None:
        """Return a value of `modules` that selects the map, if a submodule returns it."""
        names = {self._paths[name]: name for name in self._list_selectable()}
        return next((names[tap.name] for tap in found.taps if tap.kind == "output" and tap.name in names), None)

    def _describe_tap(self, tap: Tap) -> str:
        if tap.kind == "function":
            return f"the argument of `{tap.name}`"
        name = next((name for name, path in self._paths.items() if path == tap.name), "the model")
        return f"the {tap.kind} of {name}"

    def _list_selectable(self) -> list[str]:
        return [name for name, path in self._paths.items() if self._counts[path] == 1 and name not in RESERVED_KEYS]

    def _record_calls(self, *, finds_maps: bool) -> list[FeatureMap]:
        """Run the model on one input, and record each submodule's number of calls, output shape and path.

        With `finds_maps`, returns the feature maps that the model pools into its output. Otherwise, returns [].
        """

        def record(path: str, module: nn.Module, arguments: Any, output: Any) -> None:
            tensor = get_first_tensor(output)
            if tensor is not None and tensor.dim() > 1:
                self._counts[path] += 1
                self._shapes[path] = tensor.shape
                self._output_shape = tensor.shape  # overwritten until the last hook, which is the whole model's

        model, batch = self._model, self._make_batch(0)
        # Skip TorchScript modules, recognized by their attribute `_c`, because they support no hooks.
        modules = {path: module for path, module in model.named_modules() if not hasattr(module, "_c")}
        maps = []
        with ExitStack() as hooks:
            for path, module in modules.items():
                hooks.enter_context(module.register_forward_hook(partial(record, path)))
            if finds_maps:
                maps = PoolingFinder(model, batch).find_maps(modules, _unwrap(model))
            else:
                model(batch)
        called_paths = {module: path for path, module in modules.items() if path in self._counts}
        # Map each submodule's name in the original model to its path in our wrapped model.
        self._paths = {
            name: called_paths[module] for name, module in _name_submodules(model).items() if module in called_paths
        }
        return maps

    def _find_layouts(self, taps: Sequence[Tap], maps: Sequence[FeatureMap]) -> list[TokenLayout]:
        """Find the batch, channel and position axes of the tensor at each tap (a capture point in the model).

        The model runs on two inputs and then on one input. The batch axis is the axis whose size doubles with two
        inputs. `maps[0]` is the pooled feature map from the first pass; it is needed only for a tap on a function call.
        """
        model = self._model
        pair_shapes: Sequence[Sequence[int]] = [()] * len(taps)
        try:
            pair_shapes = capture_tensors(
                partial(model, self._make_batch(0, 1)), model, taps, lambda _, tensor: tensor.shape
            )
        except Exception as error:  # raised by the user's model, which will get batches of one
            log.debug("%s fails on a batch of two inputs: %s", self._name, format_exception(error))
        batch = self._make_batch(0)
        tracker = CallCounter(model, batch)

        def find_layout(index: int, tensor: Tensor) -> TokenLayout:
            tap = taps[index]
            if tap.kind == "function" and tracker.tracked_calls[tap.name] + 1 != maps[0].tracked_call:
                raise changing_passes_error()  # the function's Nth call is not the same call as in the first pass
            if tensor.shape == pair_shapes[index] and not tracker.is_tracked(tensor):
                cause = Message("{modules}: an output of {} does not depend on the input", self._name)
                raise SettingsError(cause, hints=["choose a later submodule"])
            sizes = zip(tensor.shape, pair_shapes[index], strict=False)
            batch_axis = next((axis for axis, (single, pair) in enumerate(sizes) if pair == 2 * single), 0)
            return tracker.find_layout(tensor, batch_axis)

        with tracker.tracking():
            return capture_tensors(partial(model, batch), model, taps, find_layout)

    def _choose_tap(self, found: FeatureMap) -> Tap | None:
        return next((tap for tap in found.taps if tap.kind == "function" or self._counts[tap.name] == 1), None)

    def _find_named(self, selection: OutputSelection) -> dict[str, str]:
        """Return {name: path} for the submodules that are selected by the settings or the family."""
        if selection.modules:
            return {name: self._find_module(name) for name in selection.modules}
        if selection.has_layers:
            blocks = self._find_blocks(selection)
            names = [blocks[number - 1] for number in selection.resolve_layers(len(blocks))]
            return {name: self._paths[name] for name in names}
        declared = self._structure.feature_maps or {}
        if isinstance(declared, str):
            declared = {self._name: declared}
        return {key: self._find_module(name) for key, name in declared.items()}

    def _find_module(self, name: str) -> str:
        """Return the path of the submodule with this name, or else of the only submodule with this suffix."""
        # Accept both our name for a submodule and its name in the published checkpoint.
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
            raise SettingsError(cause, hints=["choose a module before it, or its parent module"])
        return path

    def _list_candidates(self, wrong_name: str = "", *, limit: int = MAX_LISTED_MODULES) -> str:
        """Return submodule names to suggest, dropping the deepest levels while there are more than `limit` names.

        If `wrong_name` starts with a valid path, as "encoder.typo" does, only the submodules below it are listed.
        """
        names = self._list_selectable()
        parent = ""
        for part in wrong_name.split("."):
            parent += f"{part}."
            names = [name for name in names if name.startswith(parent)] or names
        depths = sorted({name.count(".") for name in names})
        while len(names) > limit and len(depths) > 1:
            deepest = depths.pop()
            names = [name for name in names if name.count(".") < deepest]
        return _join_names(names)

    def _find_blocks(self, selection: OutputSelection) -> list[str]:
        """Return the names of a transformer's layers.

        The layers are recognized as a list of modules that have one class and contain a layer normalization. Raises
        SettingsError unless the model has exactly one such list.
        """
        # Consider only the submodules that run exactly once per forward pass.
        name_by_path = {path: name for name, path in self._paths.items() if self._counts[path] == 1}
        stacks = []
        for path, container in self._model.named_modules():
            block_paths = [f"{path}.{name}" for name, _ in container.named_children()]
            if _is_block_list(container) and all(block in name_by_path for block in block_paths):
                stacks.append([name_by_path[block] for block in block_paths])
        if len(stacks) != 1:
            cause = Message("{}: {} is not a single stack of transformer layers", selection.setting, self._name)
            raise SettingsError(cause, hints=[self._suggest_modules()])
        return stacks[0]

    def _suggest_modules(self) -> Hint:
        return Hint("give {modules} with some of {}", self._list_candidates())

    def _check_time_steps(self, outputs: dict[str, TokenLayout]) -> None:
        num_steps = self._output_shape[1]
        for name, output in outputs.items():
            if not output.grid or output.grid[0] != num_steps:
                raise SettingsError(
                    f"{name} does not return one output for each time step of {self._name}, so its times are unknown",
                    hints=["choose a later submodule, such as a transformer layer"],
                )


def find_layouts(model: nn.Module, batch: Tensor, compute: Callable[[Tensor], Sequence[Tensor]]) -> list[TokenLayout]:
    """Call `compute` on a batch of one input, and return the `TokenLayout` of each tensor that it returns."""
    tracker = PositionTracker(model, batch)
    with tracker.tracking():
        outputs = compute(batch)
    return [tracker.find_layout(output) for output in outputs]


def _unwrap(model: Any) -> nn.Module:
    """Return the original model inside our wrappers."""
    wrapped = model.get_wrapped_modules().get("") if hasattr(model, "get_wrapped_modules") else None
    return model if wrapped is None else _unwrap(wrapped)


def _name_submodules(model: Any) -> dict[str, nn.Module]:
    """Return the submodules by their names in the original model, without the prefixes that our wrappers add."""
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
