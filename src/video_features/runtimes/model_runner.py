"""Selects the runtime for a model, and runs batches in it."""

from __future__ import annotations

import logging
import os
import sys
import threading
from collections.abc import Callable, Iterator, Sequence
from typing import TYPE_CHECKING, Any, TypeVar

import numpy as np

from ..errors import SettingsError
from .base import Array, ModelSpec, Placement, Runtime
from .cache_limit import get_cache_limit
from .devices import has_openvino, is_compiler_inherited, is_openvino_inherited, is_out_of_memory
from .session import Session

if TYPE_CHECKING:
    from torch import nn

log = logging.getLogger(__name__)

T = TypeVar("T")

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
        self._spec, self._placement = spec, placement
        self._runtime = create_runtime(spec, placement)
        self._pid = os.getpid()
        self._fork_locks: dict[int, threading.Lock] = {}  # by process, so that none is inherited while it is held
        self._max_batch_size = sys.maxsize

    @property
    def runtime(self) -> Runtime:
        """The runtime for this process. Raises SettingsError in a forked process if none can run there."""
        if self._pid != os.getpid():
            with self._fork_locks.setdefault(os.getpid(), threading.Lock()):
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

    def __call__(self, inputs: Sequence[Any], size: int | None = None) -> tuple[Array, Array | None]:
        """See `Runtime.forward`. `size` is the full batch size, for runtimes that pad."""
        outputs = [
            (features[:count], None if second is None else self._logits(second[:count]))
            for count, (features, second) in self._run_splitting(self.runtime.forward, inputs, size)
        ]
        return concatenate_outputs(outputs)

    def _logits(self, second_output: Array) -> Array:
        return second_output if self.head is None else self.head(second_output)

    def encode(self, items: Sequence[Array], size: int | None = None) -> tuple[list[Any], int]:
        """See `Runtime.encode`."""
        results: list[Any] = []
        total_bytes = 0
        for count, (encodings, num_bytes) in self._run_splitting(self.runtime.encode, items, size):
            results += encodings[:count]
            total_bytes += num_bytes
        return results, total_bytes

    def generate(
        self, function: Callable[[Session, Sequence[Any]], Sequence[T]], inputs: Sequence[Any], size: int | None = None
    ) -> list[T]:
        """Call `function`, which returns one result per input, in a session. Padding repeats the last input."""

        def run(batch: Sequence[Any]) -> Sequence[T]:
            with self.runtime.session() as session:
                return function(session, batch)

        return [result for count, results in self._run_splitting(run, inputs, size) for result in results[:count]]

    def _run_splitting(
        self, run: Callable[[Sequence[Any]], T], inputs: Sequence[Any], size: int | None
    ) -> Iterator[tuple[int, T]]:
        """Yield the unpadded size and the result of each sub-batch that fits in memory; usually there is one."""
        start = 0
        while start < len(inputs):
            batch = inputs[start : start + self._max_batch_size]
            full_size = len(batch) if size is None or not self.runtime.pads else min(size, self._max_batch_size)
            padded = [*batch, *[batch[-1]] * (full_size - len(batch))]
            try:
                result = run(padded)
            except Exception as error:
                if len(padded) == 1 or not is_out_of_memory(error):
                    raise
                self._max_batch_size = half = (len(padded) + 1) // 2
                log.info("%s: out of GPU memory at batch size %d; using %d", self._spec.model, len(padded), half)
                continue
            yield len(batch), result
            start += len(batch)


def concatenate_outputs(outputs: Sequence[tuple[Array, Array | None]]) -> tuple[Array, Array | None]:
    """Join the (features, logits) of several forward passes."""
    if len(outputs) == 1:
        return outputs[0]
    features, logits = zip(*outputs, strict=True)
    return np.concatenate(features), None if logits[0] is None else np.concatenate(logits)


def create_runtime(spec: ModelSpec, placement: Placement) -> Runtime:
    """Load the model in the requested runtime. Raises WeightsError if the weights do not match it."""
    name = resolve_runtime(placement)
    if name == "openvino":
        from .openvino import OpenVinoRuntime

        return OpenVinoRuntime(spec, placement, lambda model: create_torch_runtime(spec, placement, model))
    if name == "compile" and is_compiler_inherited():
        log.warning(
            "%s: torch.compile does not survive a fork; running uncompiled. To compile, %s", spec.model, SPAWN_ADVICE
        )
        name = "torch"
    return create_torch_runtime(spec, placement, compiled=name == "compile")


def resolve_runtime(placement: Placement) -> str:
    """Return torch, compile or openvino; for `auto`, the fastest installed. Raises SettingsError if it is unusable."""
    device, name, precision = placement.device, placement.runtime, placement.precision
    if name == "auto":
        can_use_openvino = device.type == "cpu" and precision != "fp16" and not is_openvino_inherited()
        name = "openvino" if can_use_openvino and has_openvino() else "torch"
    if name == "openvino":
        if device.type != "cpu":
            raise SettingsError(f"runtime=openvino is for the CPU, and the device is {device}: use device=cpu")
        if precision == "fp16":
            raise SettingsError("runtime=openvino computes in fp32 or bf16; precision=fp16 needs runtime=torch")
        if not has_openvino():
            raise SettingsError('runtime=openvino needs an extra: pip install "video_features[openvino]"')
        if is_openvino_inherited():
            raise SettingsError(
                "runtime=openvino cannot run in a process that was forked after OpenVINO was used: leave out "
                f"runtime, so that the workers use PyTorch, or {SPAWN_ADVICE}"
            )
        if precision == "bf16":
            _check_native_bf16()
        get_cache_limit()  # report an invalid limit before any work is done
    return name


def describe_runtime(placement: Placement) -> str:
    return {"torch": "PyTorch", "compile": "torch.compile", "openvino": "OpenVINO"}[resolve_runtime(placement)]


def _check_native_bf16() -> None:
    from .openvino import cpu_capabilities

    if "BF16" not in cpu_capabilities():
        raise SettingsError(
            "precision=bf16 needs a CPU with bf16 instructions (AVX-512 BF16 or AMX), and this one has none: use "
            "precision=fp32, or runtime=torch, which emulates bf16"
        )


def create_torch_runtime(
    spec: ModelSpec, placement: Placement, model: nn.Module | None = None, *, compiled: bool = False
) -> Runtime:
    model = spec.build() if model is None else model
    from .pytorch import CompiledTorchRuntime, TorchRuntime

    return CompiledTorchRuntime(model, placement, spec.model) if compiled else TorchRuntime(model, placement)
