"""Selects the runtime for a model, and runs batches in it."""

import logging
import os
import sys
import threading
from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, Any

import numpy as np

from .._installation import explain_unsupported
from .._utils.capture_lock import gpu_work
from .._utils.log_once import warn_if_unsupported
from ..errors import SettingsError, attach_hint, missing_extra_message
from ..messages import Hint, Message, Setting, either
from .base import Array, ModelSpec, Placement, Runtime, Session, StartConversion
from .cache_limit import get_cache_limit
from .conversion_status import is_openvino_disabled
from .devices import (
    NVML_ASSERTION,
    Device,
    get_total_bytes,
    has_openvino,
    is_allocation_failure,
    is_compiler_inherited,
    is_openvino_inherited,
    is_out_of_memory,
)
from .gpu_allocator import retry_with_spilling
from .memory_budget import get_memory_budget
from .nvidia import query_gpus

if TYPE_CHECKING:
    from torch import nn

log = logging.getLogger(__name__)


SPAWN_ADVICE = (
    'start the workers with "spawn": DataLoader(…, multiprocessing_context="spawn"), '
    'multiprocessing.get_context("spawn").Pool(), or for datasets, multiprocess.set_start_method("spawn")'
)


class ModelRunner:
    """Runs a model in the requested runtime. If a batch exceeds GPU memory, the batch size is halved from then on.

    With `head`, the model's second output is an embedding, from which `head` computes the logits.
    """

    def __init__(self, spec: ModelSpec, placement: Placement, head: Callable[[Array], Array] | None = None) -> None:
        self.head = head
        self.device = placement.device
        self.precision = placement.precision
        self.tf32 = placement.tf32 or placement.tf32_convolutions  # whether any operation may use TF32
        self._spec, self._placement = spec, placement
        self._pid = os.getpid()
        # One lock per process ID, because a lock that is inherited through a fork may be held forever.
        self._locks: dict[int, threading.Lock] = {}
        self._max_batch_size = sys.maxsize
        self._tiled_runner: ModelRunner | None = None
        self._oversized_shapes: set[tuple[int, ...]] = set()  # of the items that need tiles
        self._runtime = create_runtime(spec, placement)
        tf32 = "on" if self.tf32 else "off"
        log.debug("%s runs in %s (runtime=%s, TF32 %s)", spec.model, self._runtime.name, placement.runtime, tf32)

    @property
    def _lock(self) -> threading.Lock:
        return self._locks.setdefault(os.getpid(), threading.Lock())

    @property
    def runtime(self) -> Runtime:
        """The runtime for this process. Raises SettingsError in a forked process if none can run there."""
        if self._pid != os.getpid():
            with self._lock:
                if self._pid != os.getpid():
                    self._recover_from_fork()
        return self._runtime

    @runtime.setter
    def runtime(self, runtime: Runtime) -> None:
        self._runtime = runtime

    def _recover_from_fork(self) -> None:
        if self.device.type != "cpu":
            raise SettingsError(
                f"{self._spec.model} was loaded on {self.device}, which a forked process cannot use: load it with "
                f'device="cpu", or {SPAWN_ADVICE}'
            )
        if not self._runtime.survives_fork:
            self._runtime = create_runtime(self._spec, self._placement)
        self._pid = os.getpid()

    def defer_conversions(self, start_conversion: StartConversion | None) -> None:
        """Set the function that converts the model to OpenVINO in the background, while PyTorch runs the batches.

        With None, a batch waits until the model has been converted.
        """
        if hasattr(self._runtime, "start_conversion"):
            self._runtime.start_conversion = start_conversion

    def select_for(self, item_shape: tuple[int, ...]) -> ModelRunner:
        """Return this runner or, if an input would not fit in memory, a runner that computes it in tiles."""
        if self._spec.estimate_untiled_bytes is None:
            return self
        limit = get_memory_budget().limit
        if self.device.type == "cuda":
            limit = get_total_bytes(self.device) or sys.maxsize  # an unusable GPU is reported by the forward pass
        if self._spec.estimate_untiled_bytes(item_shape) <= limit and item_shape not in self._oversized_shapes:
            return self
        self._oversized_shapes.add(item_shape)  # `encode` and `forward` must agree, even if the limit is raised
        with gpu_work(), self._lock:
            if self._tiled_runner is None:
                self._tiled_runner = _create_tiled_runner(self._spec, self._placement)
            return self._tiled_runner

    def run_or_tile(self, item_shape: tuple[int, ...], inputs: Sequence[Any], size: int) -> tuple[Array, Array | None]:
        """Run a batch. If even one input runs out of memory and the model supports tiles, use tiles from then on."""
        runner = self.select_for(item_shape)
        try:
            return runner(inputs, size)
        except Exception as error:
            if runner._spec.estimate_untiled_bytes is None or not is_allocation_failure(error):
                raise
        self._oversized_shapes.add(item_shape)
        return self.select_for(item_shape)(inputs, size)

    def __call__(self, inputs: Sequence[Any], size: int | None = None) -> tuple[Array, Array | None]:
        """See `Runtime.forward`. `size` is the full batch size, for runtimes that pad."""
        runtime = self.runtime
        outputs = []
        for count, (features, second_output) in self._run_splitting(runtime, runtime.forward, inputs, size):
            logits = None if second_output is None else self._logits(second_output[:count])
            outputs.append((features[:count], logits))
        return concatenate_outputs(outputs)

    def _logits(self, second_output: Array) -> Array:
        return second_output if self.head is None else self.head(second_output)

    def encode(self, items: Sequence[Array], size: int | None = None) -> tuple[list[Any], int]:
        """See `Runtime.encode`."""
        results: list[Any] = []
        total_bytes = 0
        runtime = self.runtime
        for count, (encodings, num_bytes) in self._run_splitting(runtime, runtime.encode, items, size):
            results += encodings[:count]
            total_bytes += num_bytes
        return results, total_bytes

    def generate[T](
        self, function: Callable[[Session, Sequence[Any]], Sequence[T]], inputs: Sequence[Any], size: int | None = None
    ) -> list[T]:
        """Call `function`, which returns one result per input, in a session. Padding repeats the last input."""
        runtime = self.runtime

        def run(batch: Sequence[Any]) -> Sequence[T]:
            with runtime.session() as session:
                return function(session, batch)

        batches = self._run_splitting(runtime, run, inputs, size)
        return [result for count, results in batches for result in results[:count]]

    def _run_splitting[T](
        self, runtime: Runtime, run: Callable[[Sequence[Any]], T], inputs: Sequence[Any], size: int | None
    ) -> Iterator[tuple[int, T]]:
        """Run the inputs, halving the batch size while memory runs out. Yield each batch's unpadded size and result.

        If the runtime needs a fixed batch size, a short batch is padded to `size` by repeating its last input.
        """
        can_tile = self._spec.estimate_untiled_bytes is not None and run == runtime.forward
        start = 0
        while start < len(inputs):
            batch = inputs[start : start + self._max_batch_size]
            padded = list(batch)
            if size is not None and runtime.pads:
                num_missing = min(size, self._max_batch_size) - len(batch)
                padded += [batch[-1]] * num_missing
            try:
                # Without a smaller batch or tiles, the last resort is to let the driver use system RAM.
                result = run(padded) if len(padded) > 1 or can_tile else retry_with_spilling(partial(run, padded))
            except Exception as error:
                if len(padded) == 1 and NVML_ASSERTION.search(str(error)):
                    attach_hint(error, "this means that the GPU is out of memory")
                if len(padded) == 1 or not is_out_of_memory(error):
                    raise
                half = (len(padded) + 1) // 2
                if half < self._max_batch_size:  # another thread may have halved it already
                    self._max_batch_size = half
                    log.info("%s: out of GPU memory at batch size %d; using %d", self._spec.model, len(padded), half)
                continue
            yield len(batch), result
            start += len(batch)


def _create_tiled_runner(spec: ModelSpec, placement: Placement) -> ModelRunner:
    """Load a second copy of a model, which uses tiles and takes one input at a time."""

    def build_model() -> nn.Module:
        model: Any = spec.build_model()
        model.uses_tiles = True
        return model

    log.info("Loading %s with PyTorch to compute large frames in tiles, which need less memory", spec.model)
    # The tiles depend on the input's values, so they can be neither converted to OpenVINO nor captured in a graph.
    runtime = "torch" if placement.device.type == "cpu" else placement.runtime
    tiled_spec = ModelSpec(f"{spec.model} (tiled)", build_model, spec.key)
    runner = ModelRunner(tiled_spec, replace(placement, runtime=runtime, cuda_graphs=False))
    runner._max_batch_size = 1
    return runner


def concatenate_outputs(outputs: Sequence[tuple[Array, Array | None]]) -> tuple[Array, Array | None]:
    """Join the (features, logits) of several forward passes."""
    if len(outputs) == 1:
        return outputs[0]
    features, logits = zip(*outputs, strict=True)
    return np.concatenate(features), None if logits[0] is None else np.concatenate(logits)


def create_runtime(spec: ModelSpec, placement: Placement) -> Runtime:
    """Create the requested runtime. Raises WeightsError if the weights do not match."""
    name = resolve_runtime(placement, warns=True)
    if name == "openvino":
        from .openvino import OpenVinoRuntime

        return OpenVinoRuntime(spec, placement, partial(create_torch_runtime, spec, placement))
    if name == "compile" and is_compiler_inherited():
        log.warning(
            "%s: torch.compile does not survive a fork; running uncompiled. To compile, %s", spec.model, SPAWN_ADVICE
        )
        name = "torch"
    return create_torch_runtime(spec, placement, compiled=name == "compile")


def resolve_runtime(placement: Placement, *, warns: bool = False) -> str:
    """Return "torch", "compile" or "openvino". Raises SettingsError if OpenVINO is selected but cannot be used.

    `auto` selects OpenVINO, if a supported version is installed, for fp32 and bf16 on the CPU, unless a parent process
    used OpenVINO before forking. Otherwise it selects PyTorch.
    """
    device, name, precision = placement.device, placement.runtime, placement.precision
    if name in ("auto", "openvino") and is_openvino_disabled():
        return "torch"
    if name == "auto":
        can_use_openvino = device.type == "cpu" and precision != "fp16" and not is_openvino_inherited()
        name = "openvino" if can_use_openvino and has_openvino() else "torch"
        if name == "openvino" and explain_unsupported("openvino"):
            if warns:  # only when a model is loaded: some features use no runtime
                warn_if_unsupported("openvino", "using PyTorch instead of OpenVINO")
            name = "torch"
    if name == "openvino":
        _check_openvino_is_usable(device, precision)
        get_cache_limit()  # report an invalid limit before any work is done
    return name


def _check_openvino_is_usable(device: Device, precision: str) -> None:
    """Raise SettingsError if OpenVINO cannot run on this device, at this precision, or in this process."""
    if device.type != "cpu":
        raise SettingsError(
            Message("{runtime} is for the CPU, and the device is {}", device, runtime="openvino"),
            hints=[Hint("use {device}", device="cpu")],
        )
    if precision == "fp16":
        raise SettingsError(
            Message("{runtime} computes in fp32 or bf16", runtime="openvino"),
            hints=[Hint("{precision} needs {runtime}", precision="fp16", runtime="torch")],
        )
    if not has_openvino():
        raise SettingsError(missing_extra_message(Setting("runtime", "openvino"), "openvino"))
    if is_openvino_inherited():
        raise SettingsError(
            Message("{runtime} cannot run in a process that was forked after OpenVINO was used", runtime="openvino"),
            hints=[either(Hint("leave out {runtime}, so that the workers use PyTorch"), SPAWN_ADVICE)],
        )
    if precision == "bf16" and not has_native_bf16(device):
        raise SettingsError(
            Message(
                "{precision} needs a CPU with bf16 instructions (AVX-512 BF16 or AMX), and this one has none",
                precision="bf16",
            ),
            hints=[
                either(
                    Hint("use {precision}", precision="fp32"),
                    Hint("{runtime}, which emulates bf16", runtime="torch"),
                )
            ],
        )


def describe_runtime(placement: Placement) -> str:
    return {"torch": "PyTorch", "compile": "torch.compile", "openvino": "OpenVINO"}[resolve_runtime(placement)]


def list_native_formats(device: Device) -> tuple[str, ...]:
    """Return which of fp16, bf16 and tf32 a device is known to have hardware for."""
    if device.type == "cuda":
        gpus, index = query_gpus(), device.index or 0
        return gpus[index].tensor_core_formats if index < len(gpus) else ()
    return ("bf16",) if not explain_unsupported("openvino") and has_native_bf16(device) else ()


def has_native_bf16(device: Device) -> bool:
    """Return whether a device is a CPU with bf16 instructions. The check requires OpenVINO."""
    if device.type != "cpu" or not has_openvino() or is_openvino_inherited():
        return False
    from .openvino import cpu_capabilities

    return "BF16" in cpu_capabilities()


def _build_for(device: Device, spec: ModelSpec) -> nn.Module:
    """Build a model with `device` as the current CUDA device, so that `.cuda()` in user code selects that GPU."""
    if device.type != "cuda":
        return spec.build()
    import torch

    with torch.cuda.device(device.index):
        return spec.build()


def create_torch_runtime(
    spec: ModelSpec, placement: Placement, model: nn.Module | None = None, *, compiled: bool = False
) -> Runtime:
    if model is None:
        model = _build_for(placement.device, spec)
    from .pytorch import CompiledTorchRuntime, TorchRuntime

    return CompiledTorchRuntime(model, placement, spec.model) if compiled else TorchRuntime(model, placement)
