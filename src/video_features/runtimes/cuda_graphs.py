"""Replays forward passes as CUDA graphs, for models whose time goes into launching kernels.

RAFT and I3D have thousands of small kernels. PyTorch launches one after another, and the GPU waits:

    launched one by one     ▏kernel  ▏kernel  ▏kernel
    replayed as a graph     ▏kernel▏kernel▏kernel
"""

import logging
import time
from collections import Counter, OrderedDict
from collections.abc import Callable
from contextlib import suppress
from typing import Any
from weakref import WeakValueDictionary

import torch

from .._utils.capture_lock import exclusive_capture
from ..errors import one_line_message
from .base import iter_leaves, map_leaves
from .devices import is_out_of_memory

log = logging.getLogger(__name__)

ForwardFunction = Callable[[Any], Any]  # a batch of nested tensors → nested tensors
MIN_LAUNCH_FRACTION = 0.7  # a graph pays off if launching takes more than this fraction of a pass
MAX_TIMINGS = 3  # a shape is timed this often before it is rejected, because other threads can distort a timing
MAX_GRAPHS = 8  # per model; each graph holds the memory of its pass
# A new input shape must occur this often before it may evict a graph. A capture costs about this many passes.
PASSES_BEFORE_EVICTION = 4
REPLAY_TOLERANCE = 1e-3  # for verifying a graph: `rtol`, and `atol` as a fraction of the largest output value
NUM_STREAMS = 32  # PyTorch hands out this many streams per GPU, round-robin

_graph_by_stream: WeakValueDictionary[torch.cuda.Stream, torch.cuda.CUDAGraph] = WeakValueDictionary()


def wait_for_gpu() -> None:
    """Sleep until the work in the current stream is done. `torch.cuda.synchronize` would spin instead."""
    done = torch.cuda.Event(blocking=True)  # type: ignore[no-untyped-call]
    done.record()
    done.synchronize()


class CudaGraphRunner:
    """Replays a model's forward passes as CUDA graphs, where that is faster and gives the same values.

    For each input shape, the first pass runs normally, the second pass is timed, and later passes may be replayed.
    At most `MAX_GRAPHS` graphs are kept. A new shape replaces the least recently used graph only after the shape has
    occurred several times while that graph was not used.

    Attributes:
        min_launch_fraction: With 0, passes are captured even if that does not pay off.
        num_replays: How many passes were replayed, not counting the verification of a new graph.
        failure: Why the latest rejected graph is not used, or None.
    """

    def __init__(
        self,
        capture: Callable[[ForwardFunction, Any], ForwardFunction] | None = None,
        synchronize: Callable[[], object] = wait_for_gpu,
    ) -> None:
        self.min_launch_fraction = MIN_LAUNCH_FRACTION
        self.num_replays = 0
        self.failure: str | None = None
        self._capture = capture or capture_cuda_graph
        self._synchronize = synchronize
        self._is_enabled = True
        # The following collections are keyed by a method's name and its input shapes.
        self._eager_passes: Counter[Any] = Counter()  # the number of passes without a graph
        self._timings: Counter[Any] = Counter()  # the number of timed passes
        self._rejected: set[Any] = set()  # a graph does not pay off, or could not be captured
        self._graphs: OrderedDict[Any, ForwardFunction] = OrderedDict()  # the least recently used first

    def run(self, method: str, function: ForwardFunction, batch: Any) -> Any:
        """Return `function(batch)`, from a graph if possible. If GPU memory runs out, disable graphs and retry."""
        if not self._is_enabled:
            return function(batch)
        try:
            return self._run(method, function, batch)
        except RuntimeError as error:
            if not is_out_of_memory(error):
                raise
        self._is_enabled = False
        self._graphs.clear()  # free their memory for this pass
        log.debug("Running a model without CUDA graphs from now on, because GPU memory ran out")
        return function(batch)

    def _run(self, method: str, function: ForwardFunction, batch: Any) -> Any:
        """Replay the graph for this method and input shape. Without a graph, run eagerly, and perhaps capture one.

        Graphs are kept in an LRU cache. If it is full, a new shape has to recur several times before it evicts a graph.
        """
        key = method, tuple((tuple(leaf.shape), leaf.dtype) for leaf in iter_leaves(batch))
        is_full = len(self._graphs) >= MAX_GRAPHS
        if key in self._graphs:
            if is_full and key == next(iter(self._graphs)):  # even the oldest graph is in use, so postpone evictions
                self._eager_passes.clear()
            self._graphs.move_to_end(key)
            self.num_replays += 1
            return self._graphs[key](batch)
        # The first pass selects algorithms, so its timing is not representative.
        required_passes = PASSES_BEFORE_EVICTION if is_full else 1
        if key in self._rejected or self._eager_passes[key] < required_passes:
            self._eager_passes[key] += 1
            return function(batch)
        return self._time_and_capture(key, function, batch)

    def _time_and_capture(self, key: Any, function: ForwardFunction, batch: Any) -> Any:
        """Run a timed pass and return its result. Capture a graph if launching kernels takes most of the time."""
        result, launch_fraction = self._measure_launch(function, batch)
        pays_off = launch_fraction > self.min_launch_fraction
        self._timings[key] += 1
        # Other threads can distort a timing, so measure again on later passes before rejecting this shape.
        if not pays_off and self._timings[key] < MAX_TIMINGS:
            return result
        del self._eager_passes[key], self._timings[key]
        replay = None
        if pays_off:
            if len(self._graphs) >= MAX_GRAPHS:
                self._graphs.popitem(last=False)  # evict the least recently used graph
            replay = self._try_capture(function, batch, result)
        if replay is None:
            self._rejected.add(key)
        else:
            self._graphs[key] = replay
        choice = "a CUDA graph" if key in self._graphs else "no CUDA graph"
        log.debug("Using %s for %s: launching kernels takes %.0f%% of a pass", choice, key, 100 * launch_fraction)
        return result

    def _measure_launch(self, function: ForwardFunction, batch: Any) -> tuple[Any, float]:
        """Return the result of a pass, and the fraction of its time that went into launching kernels."""
        self._synchronize()
        start = time.perf_counter()
        result = function(batch)
        launched = time.perf_counter() - start
        self._synchronize()
        return result, launched / (time.perf_counter() - start)

    def _try_capture(self, function: ForwardFunction, batch: Any, expected: Any) -> ForwardFunction | None:
        """Return a function that replays the pass, or None if capturing fails or does not give `expected`."""
        try:
            with exclusive_capture():
                replay = self._capture(function, batch)
            pairs = zip(iter_leaves(replay(batch)), iter_leaves(expected), strict=True)
            if all(_is_close(replayed, original) for replayed, original in pairs):
                return replay
            self.failure = "a replay gives different values"
        except Exception as error:  # a model that reads a value back from the GPU cannot be captured
            self.failure = one_line_message(error)
        log.info("Running a model without CUDA graphs (%s)", self.failure)
        return None


def _is_close(actual: torch.Tensor, expected: torch.Tensor) -> bool:
    largest = float(expected.abs().max())
    return torch.allclose(actual, expected, rtol=REPLAY_TOLERANCE, atol=REPLAY_TOLERANCE * largest)


def _find_unused_stream() -> torch.cuda.Stream:
    """Return a stream of the current GPU in which no live graph was captured.

    Graphs that were captured in the same stream share a cuBLAS workspace, which is freed when any of them is deleted:
    https://github.com/pytorch/pytorch/issues/193402
    """
    for _ in range(NUM_STREAMS):
        stream = torch.cuda.Stream()  # type: ignore[no-untyped-call]
        if stream not in _graph_by_stream:
            return stream
    raise RuntimeError("every CUDA stream already has a graph")


def capture_cuda_graph(function: ForwardFunction, batch: Any) -> ForwardFunction:
    """Capture a pass as a CUDA graph. Each replay overwrites the tensors that the previous replay has returned.

    See https://docs.pytorch.org/docs/stable/notes/cuda.html#cuda-graphs.
    """
    # Before PyTorch 2.13, a failed capture stays active in the allocator, which then never frees the memory of frames:
    # https://github.com/pytorch/pytorch/pull/180395. This private function ends the capture.
    end_capture = torch._C._cuda_endAllocateToPool
    # Capture with zeros, so that the check with the real batch detects a graph that ignores its inputs.
    inputs = map_leaves(batch, torch.zeros_like)
    side_stream = _find_unused_stream()
    pool = torch.cuda.graph_pool_handle()
    side_stream.wait_stream(torch.cuda.current_stream())
    graph = torch.cuda.CUDAGraph()
    _graph_by_stream[side_stream] = graph
    try:
        with torch.cuda.stream(side_stream):  # after an error, `torch.cuda.graph` would stay in its stream
            # A warm-up pass, which capturing requires.
            function(inputs)
            torch.clear_autocast_cache()  # the casts of the weights must be part of the graph
            # Thread-local, so that a thread of the host program, which we cannot pause, does not get an error.
            with torch.cuda.graph(graph, pool, side_stream, capture_error_mode="thread_local"):
                result = function(inputs)
    except Exception:
        with suppress(RuntimeError):  # newer versions have already ended the capture
            end_capture(torch.cuda.current_device(), pool)
        raise
    torch.clear_autocast_cache()

    def replay(batch: Any) -> Any:
        for static, leaf in zip(iter_leaves(inputs), iter_leaves(batch), strict=True):
            static.copy_(leaf)
        graph.replay()
        return result

    return replay
