"""Runs models in OpenVINO (https://docs.openvino.ai), converted once per input shape and cached on disk.

In fp32, results differ from PyTorch's only by rounding. A cached model runs without importing PyTorch.
"""

import json
import logging
import mmap
import platform
import threading
from collections import OrderedDict
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from functools import cache, partial
from pathlib import Path
from queue import SimpleQueue
from typing import TYPE_CHECKING, Any

import numpy as np
import openvino
import openvino.opset8 as opset
from openvino import properties

from .._utils.garbage_collection import garbage_collection_paused, release_free_memory
from ..errors import one_line_message
from ..messages import Hint, to_message
from ..storage.mounts import is_on_local_disk
from .base import Array, NumpySession, Session, iter_leaves, map_leaves, retained_bytes, stack_arrays, stack_inputs
from .conversion_status import reporting_conversion
from .devices import BF16_FRAMES_PER_BATCH, mark_openvino_used
from .fallbacks import report_fallback
from .openvino_cache import OpenVinoCache
from .thread_pools import get_num_cores, plan_concurrency
from .timing import timed

if TYPE_CHECKING:
    from torch import nn

    from .base import ModelSpec, Placement, Runtime, StartConversion

log = logging.getLogger(__name__)

VERSION = openvino.__version__.partition("-")[0]
IS_X86 = platform.machine() in ("x86_64", "AMD64")
PRECISIONS = {"fp32": openvino.Type.f32, "bf16": openvino.Type.bf16}
# Larger batches are no faster per input, take more memory, and need padding more often.
MAX_BATCH_SIZES = {"fp32": 4, "bf16": BF16_FRAMES_PER_BATCH}
# How many input shapes of each method stay compiled in memory. Each compiled model holds its activations: hundreds of
# megabytes for optical flow, which has one shape per frame size. An evicted model is compiled again from the disk
# cache.
MAX_COMPILED_SHAPES = 4


@dataclass
class _PendingConversion:
    shape: str
    has_ended: threading.Event
    is_compiling: bool = False


class OpenVinoRuntime:
    """A `Runtime` that compiles the model for each method and batch shape.

    `fallback` creates a PyTorch runtime, and receives the model if it is already built. If OpenVINO cannot run the
    model, this runtime warns and uses the PyTorch runtime instead.
    If `start_conversion` is set, PyTorch also runs each new input shape until a background process has converted it.
    """

    start_conversion: StartConversion | None = None
    pads = True
    survives_fork = False
    _compile_lock = threading.Lock()  # shared by all models: each compilation uses all cores

    def __init__(self, spec: ModelSpec, placement: Placement, fallback: Callable[[nn.Module | None], Runtime]) -> None:
        self.name = f"openvino {VERSION} {placement.precision} on cpu"
        self._own_name = self.name  # `name` changes while PyTorch runs the batches
        self._pending: _PendingConversion | None = None
        self.max_rows: int | None = MAX_BATCH_SIZES[placement.precision]  # the largest batch size
        self._spec = spec
        self._precision = placement.precision
        self._cache = OpenVinoCache(spec.key, f"{VERSION} {platform.machine()} {placement.precision}")
        # Build now to fail early on mismatched weights. A cached model's weights were checked at its conversion.
        self._model = None if self._cache.list_shapes() else spec.build()
        self._make_fallback = fallback
        self._has_failed = False
        self._pytorch: Runtime | None = None
        self._pytorch_lock = threading.Lock()
        # Infer requests by shape, the least recently used first. Each serves one thread at a time.
        self._compiled: OrderedDict[str, SimpleQueue[Any]] = OrderedDict()
        self._unsupported_shapes: set[str] = set()
        # Allow one session per infer request. More sessions would only wait, while each holds a key-value cache.
        self._session_slots = threading.Semaphore(self._concurrency()[0])
        mark_openvino_used(self)

    def prepare(self, size: int) -> None:
        """Compile the cached model for this batch size, if the cache has exactly one such input shape."""
        shapes = [shape for shape in self._cache.list_shapes() if _is_forward_shape(shape, size)]
        if len(shapes) != 1:
            return
        shape = shapes[0]
        with self._compile_lock:
            if shape not in self._compiled:
                with reporting_conversion(self._spec.model, is_cached=True):
                    compiled = self._load(shape)
                if compiled is not None:
                    self._compiled[shape] = self._create_requests(compiled)

    def forward(self, rows: Sequence[Any]) -> tuple[Array, Array | None]:
        outputs = self._run("forward", rows)
        if outputs is None:
            return self._get_torch_runtime().forward(rows)
        return outputs[0], outputs[1] if len(outputs) > 1 else None

    def encode(self, items: Sequence[Array]) -> tuple[list[Any], int]:
        outputs = self._run("encode", items)
        if outputs is None:
            encodings, num_bytes = self._get_torch_runtime().encode(items)
            # Return NumPy arrays, because OpenVINO may take over before the encodings are used.
            return map_leaves(encodings, lambda tensor: tensor.float().numpy()), num_bytes
        encodings = list(outputs[0]) if len(outputs) == 1 else list(zip(*outputs, strict=True))
        return encodings, sum(retained_bytes(output) for output in outputs)

    @contextmanager
    def session(self) -> Iterator[Session]:
        with self._session_slots:
            yield NumpySession(self._call)

    def _call(self, method: str, inputs: Sequence[Array]) -> list[Array]:
        outputs = self._infer(method, inputs)
        if outputs is not None:
            return outputs
        with self._get_torch_runtime().session() as session:
            return [session.to_numpy(output) for output in session.call(method, inputs)]

    def _run(self, method: str, inputs: Sequence[Any]) -> list[Array] | None:
        return self._infer(method, stack_inputs(inputs, stack_arrays))

    def _infer(self, method: str, batch: Any) -> list[Array] | None:
        """Return a method's float32 outputs, or None if the OpenVINO model is not ready yet or has failed."""
        leaves = list(iter_leaves(batch))
        idle_requests = self._get_requests(method, batch, leaves)
        if idle_requests is None:
            return None
        request = idle_requests.get()  # waits while other threads use all infer requests
        try:
            with timed("network"):
                return list(request.infer(leaves, share_inputs=True).to_tuple())
        finally:
            # Otherwise the request keeps its inputs, such as an old key-value cache, alive until its next pass.
            request._inputs_data = None
            idle_requests.put(request)

    def _get_requests(self, method: str, batch: Any, leaves: list[Array]) -> SimpleQueue[Any] | None:
        """Return the infer requests for a batch's shape, compiling if needed, or None if PyTorch must run the batch.

        The queue holds OpenVINO's idle `InferRequest` objects. `leaves` are the arrays in the nested `batch`. Also sets
        `name` to the runtime that will run the batch.
        """
        shapes: list[list[Any]] = [[str(leaf.dtype), *leaf.shape] for leaf in leaves]
        is_unusual = self._has_unusual_length(leaves)
        if is_unusual:  # all lengths other than `usual_length` share one compiled model, whose last axis is dynamic
            shapes = [[*shape[:-1], None] for shape in shapes]
        shape_key = json.dumps([method, shapes])
        with self._compile_lock:
            if self._has_failed or shape_key in self._unsupported_shapes:
                return None
            if shape_key not in self._compiled and self._defer_conversion(shape_key, method, batch):
                self.name = self._get_torch_runtime().name
                return None
            self.name = self._own_name
            if shape_key not in self._compiled:
                self._evict(method)
                try:
                    compiled = self._load_or_convert(shape_key, method, batch, leaves)
                    self._compiled[shape_key] = self._create_requests(compiled)
                except Exception as error:  # the converter and the compiler raise many types
                    self._fall_back(shape_key, one_line_message(error), only_this_shape=is_unusual)
                    return None
            self._compiled.move_to_end(shape_key)  # mark as most recently used
            return self._compiled[shape_key]

    def _defer_conversion(self, shape: str, method: str, batch: Any) -> bool:
        """Return whether PyTorch must run this batch, because the OpenVINO model for its shape is not ready yet.

        Also starts the next background step: compiling a finished conversion, or converting this shape. Only one shape
        is converted at a time.
        """
        if self.start_conversion is None:  # no background conversion: the caller converts the model and waits
            return False
        pending = self._pending
        if pending is not None and pending.has_ended.is_set() and not pending.is_compiling:
            pending.is_compiling = True
            threading.Thread(target=self._compile_pending, args=(pending.shape,)).start()
        if self._cache.contains(shape):
            # The shape is converted. Load it now, unless the background thread is responsible for compiling it.
            return pending is not None and pending.shape == shape
        if pending is None:
            self._convert_in_background(shape, method, batch)
        return True

    def _convert_in_background(self, shape: str, method: str, batch: Any) -> None:
        assert self.start_conversion is not None
        try:
            self._cache.check_writable()  # the other process returns its result through the cache
        except OSError as error:
            self._unsupported_shapes.add(shape)
            cause = f"{self._spec.model} stays in PyTorch, because the cache is not writable ({error})"
            log.warning(to_message(cause, hints=["to use OpenVINO, set TORCH_HOME to a writable folder"]))
            return
        has_ended = self.start_conversion(method, batch)
        if has_ended is not None:
            log.info("Converting %s to OpenVINO in a process that may outlive your program", self._spec.model)
            self._pending = _PendingConversion(shape, has_ended)

    def _compile_pending(self, shape: str) -> None:
        compiled = self._load(shape)  # compile outside the lock, so that forward passes can continue
        with self._compile_lock:
            if compiled is None:
                self._unsupported_shapes.add(shape)
                cause = f"{self._spec.model} stays in PyTorch, because its conversion in the background failed"
                hint = Hint("{runtime} converts it in this process", runtime="openvino")
                log.warning(to_message(cause, hints=[hint]))
            else:
                self._evict(json.loads(shape)[0])
                self._compiled[shape] = self._create_requests(compiled)
            self._pending = None

    def convert(self, method: str, batch: Any) -> None:
        """Convert a method for a batch's shape, and save the result in the disk cache."""
        self._get_requests(method, batch, list(iter_leaves(batch)))

    def _evict(self, method: str) -> None:
        """Drop a method's least recently used compiled model if the limit is reached. Running passes are unaffected."""
        shapes = [shape for shape in self._compiled if json.loads(shape)[0] == method]
        if len(shapes) >= MAX_COMPILED_SHAPES:
            del self._compiled[shapes[0]]

    def _has_unusual_length(self, leaves: list[Array]) -> bool:
        lengths = [leaf.shape[-1] for leaf in leaves]
        return self._spec.usual_length is not None and self._spec.usual_length not in lengths

    def _fall_back(self, shape: str, reason: str, *, only_this_shape: bool) -> None:
        inputs = " on short inputs" if only_this_shape else ""
        report_fallback(f"{self._spec.model}: OpenVINO cannot run the model{inputs} ({reason}); using PyTorch")
        if only_this_shape:
            self._unsupported_shapes.add(shape)
            return
        fallback = self._get_torch_runtime()
        self._has_failed = True
        self.name = fallback.name
        self.max_rows = fallback.max_rows

    def _get_torch_runtime(self) -> Runtime:
        with self._pytorch_lock:
            if self._pytorch is None:
                self._pytorch = self._make_fallback(self._model)
            return self._pytorch

    def _load(self, shape: str) -> Any | None:
        return self._cache.load(shape, self._compile_file)

    def _compile_file(self, xml: Path) -> Any:
        """Compile a cached model.

        Compiling copies most weights, so the memory-mapped weights file is paged out afterward to save RAM. A file on
        a network drive is read instead: if another machine evicted it, using the mapping would kill this process.
        """
        with xml.with_suffix(".bin").open("rb") as file:
            if not hasattr(mmap, "MADV_DONTNEED") or not file.read(1):  # Windows, or a model without weights
                return self._compile(_get_core().read_model(xml), self._precision)
            file.seek(0)
            mapping = mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_COPY) if is_on_local_disk(xml) else None
            data = np.fromfile(file, np.uint8) if mapping is None else np.frombuffer(mapping, np.uint8)
        weights = openvino.Tensor(data, shared_memory=True)
        compiled = self._compile(_get_core().read_model(xml.read_bytes(), weights), self._precision)
        compiled.shared_weights = data  # the compiled model still reads the weights that it has not copied
        if mapping is not None:
            mapping.madvise(mmap.MADV_DONTNEED)
        return compiled

    def _load_or_convert(self, shape: str, method: str, batch: Any, leaves: list[Array]) -> Any:
        """Compile the cached model, or else convert it. If another process is converting it, wait for that result."""
        name = self._spec.model
        with reporting_conversion(name, is_cached=True):
            compiled = self._load(shape)
        if compiled is not None:
            return compiled
        with reporting_conversion(name, is_cached=False), self._cache.lock_conversion(shape, name):
            compiled = self._load(shape) if self._cache.contains(shape) else None
            if compiled is None:
                with garbage_collection_paused():
                    compiled = self._convert(shape, method, batch, leaves)
            return compiled

    def _convert(self, shape: str, method: str, batch: Any, leaves: list[Array]) -> Any:
        """Convert, compile, verify and cache the model for this batch.

        `shape` is the cache key for the method and its input shapes. `leaves` are the arrays in the nested `batch`.
        """
        any_length = self._has_unusual_length(leaves)  # if so, the last axis is exported as dynamic
        size_text = "any length" if any_length else "×".join(map(str, max(leaves, key=np.size).shape))
        name = self._spec.model if method == "forward" else f"{self._spec.model} ({method})"
        log.info("Converting %s to OpenVINO for inputs of %s (first run only)", name, size_text)
        if self._model is None:
            self._model = self._spec.build()
        from .openvino_export import export_to_openvino, prevent_unrolled_sampling, run_in_pytorch, verify_export
        from .openvino_linear import rewrite_linear_layers
        from .openvino_winograd import rewrite_convolutions

        model, pytorch_outputs = export_to_openvino(
            self._model, method, batch, leaves, traced_length=self._spec.usual_length if any_length else None
        )
        if IS_X86:  # on ARM, OpenVINO has other kernels
            prevent_unrolled_sampling(model)
            if self._precision == "fp32":
                rewrite_convolutions(model)
                rewrite_linear_layers(model)
        release_free_memory()  # compiling is a first run's peak, and cannot reuse what other threads have freed
        compiled = self._compile(model, "fp32")  # the export is always verified in fp32
        verify_export(model, compiled, leaves, pytorch_outputs, partial(run_in_pytorch, self._model, method, batch))
        self._cache.save(shape, model)
        return compiled if self._precision == "fp32" else self._compile(model, self._precision)

    def _compile(self, model: Any, precision: str) -> Any:
        passes, threads = self._concurrency()
        options = {
            properties.hint.inference_precision: PRECISIONS[precision],
            properties.num_streams: passes,
            properties.inference_num_threads: passes * threads,
            properties.hint.enable_cpu_pinning: False,  # other processes may use some of the cores
        }
        return _get_core().compile_model(model, "CPU", options)

    def _create_requests(self, compiled: Any) -> SimpleQueue[Any]:
        requests: SimpleQueue[Any] = SimpleQueue()
        for _ in range(self._concurrency()[0]):
            request = compiled.create_infer_request()
            request.owner = compiled  # keeps its `shared_weights` alive
            requests.put(request)
        return requests

    def _concurrency(self) -> tuple[int, int]:
        return plan_concurrency(get_num_cores(), are_long=self._spec.passes_are_long)


def _is_forward_shape(shape: str, size: int) -> bool:
    method, leaves = json.loads(shape)  # as written by `_get_requests`
    return method == "forward" and all(batch_size == size for _, batch_size, *_ in leaves)


@cache
def _get_core() -> Any:
    """Return the shared `openvino.Core`, warmed up by running a trivial model.

    The first inference of a process initializes tables in OpenVINO's Python bindings. Two threads that run their first
    inference at the same time deadlock: one holds the guard of a C++ static, the other the GIL (seen in 2026.4).
    """
    core = openvino.Core()
    parameter = opset.parameter([1], openvino.Type.f32)
    core.compile_model(openvino.Model([opset.relu(parameter)], [parameter]), "CPU").create_infer_request().infer(
        [np.zeros(1, np.float32)], share_inputs=True
    )
    return core


@cache
def cpu_capabilities() -> list[str]:
    """Return the types that the CPU supports natively, such as FP32, INT8 and BF16."""
    return openvino.Core().get_property("CPU", "OPTIMIZATION_CAPABILITIES")
