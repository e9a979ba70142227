"""The interfaces `Runtime` and `Session`, their arguments, and helpers for nested batches."""

import importlib
import sys
import threading
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, ExitStack, contextmanager
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Literal, Protocol

import numpy as np
import numpy.typing as npt

from .._utils.garbage_collection import garbage_collection_paused
from .._utils.signals import signals_blocked
from ..settings.feature_settings import Precision
from .devices import Device
from .thread_pools import limit_torch_threads

if TYPE_CHECKING:
    from torch import nn

Array = npt.NDArray[Any]
# Takes a method name and an example batch, and starts converting the method to OpenVINO in another process. Returns an
# event that is set when the process has ended, or None if another conversion has to end first.
StartConversion = Callable[[str, Any], threading.Event | None]


def import_torch() -> None:
    if "torch" not in sys.modules:
        with signals_blocked():  # an interrupt while PyTorch is being imported aborts the process
            importlib.import_module("torch")


@contextmanager
def building_models(*, fixes_cores: bool = True) -> Iterator[None]:
    """Isolate model construction from the caller's PyTorch state.

    Within the block, autocast is off and `limit_torch_threads` applies. Afterward, the random state is restored,
    because initializing layers consumes random numbers. With `fixes_cores=False`, the thread count stays as it is.
    """
    torch = sys.modules.get("torch")
    if torch is None or not hasattr(torch, "get_rng_state"):  # another thread may have only begun to import it
        yield
        return
    with torch.random.fork_rng(devices=[]), limit_torch_threads(fixes_cores=fixes_cores), ExitStack() as stack:
        for device_type in ("cpu", "cuda", "mps"):  # the caller's autocast must not affect the model
            if torch.amp.is_autocast_available(device_type) and torch.is_autocast_enabled(device_type):
                stack.enter_context(torch.autocast(device_type, enabled=False))
        yield


@dataclass(frozen=True)
class Placement:
    """Where and how a model runs.

    Attributes:
        runtime: The `runtime` setting.
        precision: The `precision` setting.
        tf32: Whether a GPU may multiply in TF32, which has a 10-bit mantissa.
        tf32_convolutions: Whether a GPU may at least convolve in TF32, as it does by default in PyTorch.
        cuda_graphs: Whether recurring forward passes may be replayed as CUDA graphs.
        prefers_channels_last: See `ModelFacts`.
    """

    device: Device
    runtime: Literal["auto", "torch", "compile", "openvino"] = "auto"
    precision: Precision = "fp32"
    tf32: bool = False
    cuda_graphs: bool = False
    tf32_convolutions: bool = False
    prefers_channels_last: bool | None = None


@dataclass(frozen=True)
class ModelSpec:
    """A model that is not built yet.

    Attributes:
        model: The model name, for messages.
        build_model: Builds the model. Call it through `build`.
        key: A cache key that covers weights, settings, code and library versions.
        passes_are_long: Whether a video needs few but slow forward passes, as with clip models.
        usual_length: The usual length of the inputs' last axis, if it varies. OpenVINO converts the model once
            for this length, and once for all others.
        estimate_untiled_bytes: For a model that needs less memory in PyTorch if its attribute `uses_tiles` is set.
            Maps the shape of a preprocessed item to the memory that one input needs without tiles.
    """

    model: str
    build_model: Callable[[], nn.Module]
    key: str
    passes_are_long: bool = False
    usual_length: int | None = None
    estimate_untiled_bytes: Callable[[tuple[int, ...]], int] | None = None

    def build(self) -> nn.Module:
        """Build the model on the CPU. Raises WeightsError if the weights do not match it."""
        with garbage_collection_paused():
            import_torch()
            with building_models():
                return self.build_model()


class Runtime(Protocol):
    """A model that is ready to run. Its methods are called from several threads at once.

    The results of `forward` and `encode` belong to the caller: no later pass changes them.

    Attributes:
        name: Library, version, precision and device, for the metadata.
        pads: Whether to pad incomplete batches, because a new batch size is expensive (it may recompile the model).
        max_rows: The batch size beyond which larger batches are no faster, or None.
        survives_fork: Whether a forked process can keep using the runtime on the CPU.
    """

    name: str
    pads: bool
    max_rows: int | None
    survives_fork: bool

    def prepare(self, size: int) -> None:
        """Warm up for this batch size, if that is quick. Called before the first frame arrives."""

    def forward(self, rows: Sequence[Any]) -> tuple[Array, Array | None]:
        """Return float32 features (B, …), and float32 logits (B, classes) or None.

        Args:
            rows: B inputs of the same structure: arrays, encodings, or nested lists of these.
        """

    def encode(self, items: Sequence[Array]) -> tuple[list[Any], int]:
        """Run the model's `encode` method on preprocessed items of one shape.

        Returns:
            One encoding per item, opaque except to `forward`, and the bytes of host memory that they hold.
        """

    def session(self) -> AbstractContextManager[Session]:
        """Open a session, in which the outputs of the model's methods can be the inputs of further calls."""


class Session(Protocol):
    """A series of calls to a model that depend on each other, as in autoregressive decoding.

    Outputs are the runtime's own arrays or tensors, and stay on the device. They can be indexed, assigned to and passed
    to further calls, so a key-value cache is never copied.
    """

    def call(self, method: str, inputs: Sequence[Any]) -> list[Any]:
        """Run a method that maps a list of tensors to a list of tensors. Inputs are NumPy arrays or earlier outputs.

        In PyTorch, an input may also be a mapping, which the method gets as it is.
        """

    def zeros(self, shape: Sequence[int], like: Any) -> Any:
        """Allocate zeros with the dtype and the device of an output."""

    def to_numpy(self, output: Any) -> npt.NDArray[np.float32]:
        """Return an output on the host."""


class NumpySession:
    """The `Session` of a runtime whose outputs are NumPy arrays."""

    def __init__(self, call: Callable[[str, Sequence[Any]], list[Any]]) -> None:
        self._call = call

    def call(self, method: str, inputs: Sequence[Any]) -> list[Any]:
        return self._call(method, inputs)

    def zeros(self, shape: Sequence[int], like: Any) -> Any:
        return np.zeros(shape, like.dtype)

    def to_numpy(self, output: Any) -> npt.NDArray[np.float32]:
        return output


def stack_inputs(rows: Sequence[Any], stack: Callable[[Sequence[Any]], Any]) -> Any:
    """Collate inputs of the same nested structure into one batch, by calling `stack` on corresponding leaves."""
    if isinstance(rows[0], (list, tuple)):
        return [stack_inputs(parts, stack) for parts in zip(*rows, strict=True)]
    return stack(rows)


def stack_arrays(arrays: Sequence[Array]) -> Array:
    """Stack arrays along a new first axis, in C order. A single array is copied only if it is not contiguous."""
    if len(arrays) == 1:
        return np.ascontiguousarray(arrays[0])[None]
    return np.stack(arrays, out=np.empty((len(arrays), *arrays[0].shape), arrays[0].dtype))


def map_leaves(batch: Any, function: Callable[[Any], Any]) -> Any:
    """Apply a function to every leaf of nested lists."""
    if isinstance(batch, (list, tuple)):
        return [map_leaves(element, function) for element in batch]
    return function(batch)


def iter_leaves(batch: Any) -> Iterator[Any]:
    """Yield every leaf of nested lists. None is skipped."""
    if isinstance(batch, (list, tuple)):
        for element in batch:
            yield from iter_leaves(element)
    elif batch is not None:
        yield batch


def retained_bytes(array: Any) -> int:
    """Return the bytes that an array or a tensor keeps alive. A NumPy view keeps its whole base array alive."""
    while isinstance(getattr(array, "base", None), np.ndarray):
        array = array.base
    return int(array.nbytes)
