"""Runs models in PyTorch, with or without torch.compile."""

import logging
import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, nullcontext, suppress
from functools import cache, partial
from typing import Any

import numpy as np
import torch
from torch import Tensor, nn

from .._utils.capture_lock import gpu_work
from ..errors import one_line_message
from ..settings.feature_settings import PRECISIONS
from .base import Array, Placement, Session, map_leaves, stack_arrays, stack_inputs
from .cuda_graphs import CudaGraphRunner
from .devices import is_out_of_memory
from .fallbacks import suggest_plain_pytorch
from .forward_lock import exclusive_forward, retry_on_oom
from .gpu_allocator import configure_allocator, retry_with_spilling
from .graph_safety import find_graph_obstacle
from .thread_pools import limit_torch_threads
from .timing import timed
from .triton_overrides import disable_triton_overrides

log = logging.getLogger(__name__)


# The device types on which PyTorch also preprocesses frames. On a CPU, PIL and NumPy are faster.
PREPROCESSING_DEVICES = ("cuda",)
# Two threads that use such a device at once abort the process: https://github.com/pytorch/pytorch/issues/197805
NOT_THREAD_SAFE = ("mps",)
DTYPES = dict(zip(PRECISIONS, (torch.float32, torch.bfloat16, torch.float16), strict=True))
LAYOUT_ERROR = re.compile(r"view|stride|contiguous")  # matches the RuntimeErrors that a channels-last tensor can cause
CHANNELS_LAST_FORMATS = {4: torch.channels_last, 5: torch.channels_last_3d}


class TorchRuntime:
    """A `Runtime` that runs one forward pass at a time. On the CPU, each pass uses all cores of the process.

    Half precision uses autocast, which casts weights and activations in every call. That slows down a model whose time
    goes into launching kernels. If such a model is accurate without autocast, it sets `runs_in_pure_fp16`, and its
    weights are cast only once.

    On CUDA, `runtime=torch` turns off preprocessing on the GPU, asynchronous copies and the channels-last layout.
    """

    pads = False
    survives_fork = True
    max_rows: int | None = None

    def __init__(self, model: nn.Module, placement: Placement) -> None:
        self._placement = placement
        self._device = torch.device(str(placement.device))
        is_plain = placement.runtime == "torch"
        can_preprocess = self._device.type in PREPROCESSING_DEVICES and not is_plain
        self.preprocessing_device = self._device if can_preprocess else None
        self._is_optimized = self._device.type == "cuda" and not is_plain
        self._explain_errors = suggest_plain_pytorch if self._is_optimized else nullcontext
        self._device_lock = exclusive_forward if self._device.type in NOT_THREAD_SAFE else nullcontext
        self._uses_autocast = placement.precision != "fp32"
        if placement.precision == "fp16" and getattr(model, "runs_in_pure_fp16", False):
            model.half()
            self._uses_autocast = False
        configure_allocator(placement.device)
        disable_triton_overrides(placement.device)
        if self._device.type == "mps":
            # Before PyTorch 2.14, MPS ignores the strides of a convolution's weights, which a checkpoint can set:
            # https://github.com/pytorch/pytorch/issues/192212
            make_contiguous(model)
        self._is_channels_last = self._is_optimized and _gains_from_channels_last(placement)
        with self._device_lock():
            self.model = retry_with_spilling(lambda: model.eval().to(self._device))
        if self._is_channels_last:
            to_channels_last(self.model)
        self.graphs = _create_graph_runner(self.model) if placement.cuda_graphs else None
        self.name = f"torch {torch.__version__} {placement.precision} on {placement.device}"
        if placement.tf32_convolutions:
            self.name += ", TF32 convolutions"

    def prepare(self, size: int) -> None:
        """Do nothing: PyTorch accepts any batch size."""

    def forward(self, rows: Sequence[Any]) -> tuple[Array, Array | None]:
        with self._device_lock(), self._explain_errors():
            features, logits = self._run("forward", rows, self._copy_outputs)
            with timed("network"):  # a GPU computes asynchronously: the copy waits for the result
                return features.wait(), None if logits is None else logits.wait()

    def encode(self, items: Sequence[Array]) -> tuple[list[Any], int]:
        with self._device_lock(), self._explain_errors():
            output = self._run("encode", items, partial(map_leaves, function=Tensor.clone))
        tensors = [output] if isinstance(output, Tensor) else output
        num_bytes = sum(tensor.untyped_storage().nbytes() for tensor in tensors if tensor.device.type == "cpu")
        encodings = list(output) if isinstance(output, Tensor) else list(zip(*output, strict=True))
        return encodings, num_bytes

    @contextmanager
    def session(self) -> Iterator[Session]:
        """Open a session without CUDA graphs, which would copy all inputs, such as a key-value cache, in each call."""
        with self._forward_context(), self._explain_errors():
            yield _TorchSession(self._call_model, self._stack, self._start_copy)

    @contextmanager
    def lend_model(self) -> Iterator[nn.Module]:
        """Yield the model for direct calls, with its weights in their original memory format."""
        with exclusive_forward():
            was_channels_last = self._is_channels_last
            if was_channels_last:
                self._undo_channels_last()
            try:
                yield self.model
            finally:
                if was_channels_last:
                    to_channels_last(self.model)
                    self._is_channels_last = True

    def _stack(self, arrays: Sequence[Any]) -> Tensor:
        with gpu_work():
            return stack_on_device(self._device, arrays, uses_copy_stream=self._is_optimized)

    def _start_copy(self, tensor: Tensor, dtype: torch.dtype = torch.float32) -> HostCopy:
        return HostCopy(tensor, dtype, may_queue=self._is_optimized)

    def _copy_outputs(self, outputs: tuple[Tensor, Tensor | None]) -> tuple[HostCopy, HostCopy | None]:
        features, logits = outputs
        keeps_float64 = getattr(self.model, "keeps_float64", False)  # see `PackedOutputs`
        features_copy = self._start_copy(features, features.dtype if keeps_float64 else torch.float32)
        return features_copy, None if logits is None else self._start_copy(logits)

    def _run[T](self, method: str, inputs: Sequence[Any], copy: Callable[[Any], T]) -> T:
        """Run one pass, and return `copy(outputs)`.

        The copy is made before the next pass can start, because a model may write each result into the same tensor, as
        CUDA graphs and inference engines do.
        """
        # Copy the inputs to the device before taking the lock, so that the copy overlaps with another thread's pass.
        batch = retry_on_oom(lambda: stack_inputs(inputs, self._stack))
        with exclusive_forward():
            try:
                return self._run_batch(method, batch, copy)
            except RuntimeError as error:
                if not self._is_channels_last or not LAYOUT_ERROR.search(str(error)):
                    raise
                log.debug("Retrying without channels-last, which `Tensor.view` may not support: %s", error)
            self._undo_channels_last()
        return self._run(method, inputs, copy)  # stack the inputs again, because the model may have modified the batch

    def _undo_channels_last(self) -> None:
        self._is_channels_last = False
        make_contiguous(self.model)
        if self.graphs is not None:
            self.graphs = CudaGraphRunner()  # captured graphs refer to the old weights

    def _run_batch[T](self, method: str, batch: Any, copy: Callable[[Any], T]) -> T:
        with self._forward_context():
            run = partial(self._call_model, method)
            outputs = run(batch) if self.graphs is None else self.graphs.run(method, run, batch)
            return copy(outputs)

    @contextmanager
    def _forward_context(self) -> Iterator[None]:
        on_device = _use_device(self._device, self._placement)
        with exclusive_forward(), timed("network"), torch.inference_mode(), on_device, self._autocast():
            yield

    def _call_model(self, method: str, batch: Any) -> Any:
        run = getattr(self.model, method) if method != "forward" else self.model
        return run(batch)

    def _autocast(self) -> torch.autocast:
        return torch.autocast(self._device.type, DTYPES[self._placement.precision], enabled=self._uses_autocast)


def _gains_from_channels_last(placement: Placement) -> bool:
    """Without tensor cores, the layout is slower: https://github.com/pytorch/pytorch/issues/44943"""
    if placement.precision != "fp32":
        return True
    if placement.prefers_channels_last is None:
        return placement.tf32
    return placement.prefers_channels_last and (placement.tf32 or placement.tf32_convolutions)


def _create_graph_runner(model: nn.Module) -> CudaGraphRunner | None:
    obstacle = find_graph_obstacle(model)
    if obstacle is not None:
        log.debug("Running a model without CUDA graphs (%s)", obstacle)
        return None
    return CudaGraphRunner()


class _TorchSession:
    def __init__(
        self,
        call_model: Callable[[str, Any], Any],
        stack: Callable[[Sequence[Any]], Tensor],
        start_copy: Callable[[Tensor], HostCopy],
    ) -> None:
        self._call_model = call_model
        self._stack = stack
        self._start_copy = start_copy

    def call(self, method: str, inputs: Sequence[Any]) -> list[Any]:
        batch = [leaf if isinstance(leaf, Tensor | Mapping) else self._stack([leaf])[0] for leaf in inputs]
        return list(self._call_model(method, batch))

    def zeros(self, shape: Sequence[int], like: Any) -> Any:
        return like.new_zeros(shape)

    def to_numpy(self, output: Any) -> Array:
        return self._start_copy(output).wait()


class HostCopy:
    """A tensor's values at the time of construction, on their way to the host.

    From a CUDA device, the copy is only queued if `may_queue`. Later work in the same stream cannot overtake it, and
    `wait` sleeps where `Tensor.cpu` would busy-wait.
    """

    def __init__(self, tensor: Tensor, dtype: torch.dtype, *, may_queue: bool = True) -> None:
        self._arrived: torch.cuda.Event | None = None
        if tensor.device.type != "cuda" or not may_queue:
            self._values: Array = tensor.to("cpu", dtype, copy=True).numpy()
            return
        with torch.cuda.device(tensor.device):
            self._values = tensor.to(dtype).to("cpu", non_blocking=True).numpy()
            self._arrived = torch.cuda.Event(blocking=True)  # type: ignore[no-untyped-call]
            self._arrived.record()

    def wait(self) -> Array:
        if self._arrived is not None:
            with gpu_work():
                self._arrived.synchronize()
                self._arrived = None
                self._values = self._values.copy()  # pinned memory is scarce, and results may be kept for long
        return self._values


def copy_to_host(tensor: Tensor) -> Array:
    """Return a tensor's values as a NumPy array."""
    with gpu_work():
        return HostCopy(tensor, tensor.dtype).wait()


@contextmanager
def _use_device(device: torch.device, placement: Placement) -> Iterator[None]:
    """Make a GPU this thread's current device, or let this thread use the CPU cores of this process."""
    if device.type == "cuda":
        with torch.cuda.device(device), allow_tf32(placement.tf32, convolutions=placement.tf32_convolutions):
            yield
    elif device.type == "cpu":
        with limit_torch_threads():
            yield
    else:
        yield


@contextmanager
def allow_tf32(allowed: bool, *, convolutions: bool = False) -> Iterator[None]:
    """Set PyTorch's TF32 flags, which apply to the whole process, and restore them afterwards.

    With `convolutions`, cuDNN may use TF32 even if matrix products are not `allowed` to.

    PyTorch has two interfaces: the `allow_tf32` flags, and an `fp32_precision` for each operation. Setting a
    flag overwrites the precisions, and reading a flag raises an error if the precisions contradict it. Models and
    torch.compile use both interfaces, so both are set.
    """
    backends: Any = torch.backends
    cudnn_precision = "tf32" if allowed or convolutions else "ieee"
    precisions = {  # {operation on a GPU: its new precision}
        backends.cuda.matmul: "tf32" if allowed else "ieee",
        backends.cudnn.conv: cudnn_precision,
        backends.cudnn.rnn: cudnn_precision,
    }
    operations = [*precisions, backends.mkldnn.matmul]
    saved_precisions = [operation.fp32_precision for operation in operations]
    # With all precisions at "ieee", reading `cudnn.allow_tf32` raises only if the flag is True.
    for operation in operations:
        operation.fp32_precision = "ieee"
    saved_matmul_precision = torch.get_float32_matmul_precision()
    saved_cudnn_tf32 = True
    with suppress(RuntimeError):
        saved_cudnn_tf32 = backends.cudnn.allow_tf32
    backends.cuda.matmul.allow_tf32 = allowed
    backends.cudnn.allow_tf32 = allowed or convolutions
    # `cudnn.allow_tf32 = False` only makes convolutions inherit their precision.
    for operation, precision in precisions.items():
        operation.fp32_precision = precision
    try:
        yield
    finally:
        torch.set_float32_matmul_precision(saved_matmul_precision)
        backends.cudnn.allow_tf32 = saved_cudnn_tf32
        for operation, precision in zip(operations, saved_precisions, strict=True):
            # Prefer "none", which inherits the backend's precision, if that gives the saved value.
            operation.fp32_precision = "none"
            if operation.fp32_precision != precision:
                operation.fp32_precision = precision


def to_channels_last(model: nn.Module) -> nn.Module:
    """Give convolution weights the layout that tensor cores use. Convolutions then convert their inputs to match."""
    for parameter in model.parameters():
        if parameter.dim() in CHANNELS_LAST_FORMATS:
            parameter.data = parameter.data.contiguous(memory_format=CHANNELS_LAST_FORMATS[parameter.dim()])
    return model


def make_contiguous(model: nn.Module) -> None:
    """Give all weights PyTorch's default layout."""
    for parameter in model.parameters():
        # A 1 × 1 kernel counts as contiguous in both layouts, but its strides still select one.
        if parameter.dim() in CHANNELS_LAST_FORMATS or not parameter.is_contiguous():
            parameter.data = parameter.data.clone(memory_format=torch.contiguous_format)


class CompiledTorchRuntime(TorchRuntime):
    """A `Runtime` that uses torch.compile. If compilation fails, it warns and runs the model uncompiled."""

    pads = True
    survives_fork = False

    def __init__(self, model: nn.Module, placement: Placement, model_name: str) -> None:
        super().__init__(model, placement)
        self._model_name = model_name
        self._compiled: dict[str, Callable[[Any], Any]] = {}
        self.name = f"torch.compile, {self.name}"

    def _call_model(self, method: str, batch: Any) -> Any:
        eager = self.model if method == "forward" else getattr(self.model, method)
        if method not in self._compiled:
            self._compiled[method] = torch.compile(eager)
        run = self._compiled[method]
        try:
            return run(batch)
        except Exception as error:  # there is no C++ compiler, or torch.compile does not support the model
            if run is eager or is_out_of_memory(error):
                raise
            result = eager(batch)  # raises if the error is not due to compilation
            reason = one_line_message(error)
            log.warning("%s: torch.compile cannot run the model (%s); running uncompiled", self._model_name, reason)
            self._compiled[method] = eager
            return result


def stack_on_device(device: torch.device, arrays: Sequence[Any], *, uses_copy_stream: bool = True) -> Tensor:
    """Stack arrays or tensors of one shape on a device: n of (…) → (n, …).

    On NVIDIA GPUs, a separate CUDA stream overlaps the copy with computation:

        copy stream       ▏batch 2   ▏batch 3
        compute stream    ▏batch 1   ▏batch 2   ▏batch 3
    """
    if any(issubclass(kind, Tensor) for kind in set(map(type, arrays))):
        return torch.stack([torch.as_tensor(array, device=device) for array in arrays])
    if device.type != "cuda" or not uses_copy_stream:
        return torch.from_numpy(np.require(stack_arrays(arrays), requirements=["C", "W"])).to(device)
    # Without selecting the device, leaving the stream would also allocate memory on the first GPU.
    with torch.cuda.device(device), torch.cuda.stream(_get_copy_stream(device)):
        first = arrays[0]
        pinned = torch.empty((len(arrays), *first.shape), dtype=getattr(torch, first.dtype.name), pin_memory=True)
        np.stack(arrays, out=pinned.numpy())
        moved = pinned.to(device, non_blocking=True)
        # Wait for the copy in this thread. Making the compute stream wait would delay another thread's pass.
        arrived = torch.cuda.Event(blocking=True)  # type: ignore[no-untyped-call]
        arrived.record()
        arrived.synchronize()
    moved.record_stream(torch.cuda.current_stream(device))  # no reuse of the memory until the compute stream is done
    return moved


@cache
def _get_copy_stream(device: torch.device) -> torch.cuda.Stream:
    # PyTorch hands out 32 streams per priority, round-robin. At the default priority, a CUDA graph could get this same
    # stream, and would capture the copies of other threads.
    return torch.cuda.Stream(device, priority=-1)  # type: ignore[no-untyped-call]
