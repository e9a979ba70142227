"""Replays forward passes as CUDA graphs, for models whose time goes into launching kernels.

RAFT and I3D have thousands of small kernels. PyTorch launches one after another, and the GPU waits:

    launched one by one     ▏kernel  ▏kernel  ▏kernel
    replayed as a graph     ▏kernel▏kernel▏kernel
"""

from __future__ import annotations

import logging
import time
from collections.abc import Callable
from contextlib import suppress
from typing import Any

import torch

from ..errors import one_line_message
from .base import iter_leaves, map_leaves
from .devices import is_out_of_memory

log = logging.getLogger(__name__)

ForwardFunction = Callable[[Any], Any]  # a batch of nested tensors → nested tensors
MIN_LAUNCH_FRACTION = 0.7  # a graph pays off if launching takes more than this fraction of a pass
MAX_GRAPHS = 8  # per model; each graph holds the memory of its pass
REPLAY_TOLERANCE = 1e-3  # relative to each value, plus the same fraction of the largest one


class CudaGraphRunner:
    """Per input shape: runs the first pass, times the second, and replays later ones if that is faster and correct.

    Attributes:
        min_launch_fraction: With 0, passes are captured even if that does not pay off.
        num_replays: How many passes were replayed, not counting the verification of a new graph.
        failure: Why the latest rejected graph is not used, or None.
    """

    def __init__(
        self,
        capture: Callable[[ForwardFunction, Any], ForwardFunction] | None = None,
        synchronize: Callable[[], object] = torch.cuda.synchronize,
    ) -> None:
        self.min_launch_fraction = MIN_LAUNCH_FRACTION
        self.num_replays = 0
        self.failure: str | None = None
        self._capture = capture or capture_cuda_graph
        self._synchronize = synchronize
        self._max_graphs = MAX_GRAPHS
        # These hold keys: a method and its input shapes.
        self._seen: set[Any] = set()
        self._timed: set[Any] = set()
        self._graphs: dict[Any, ForwardFunction] = {}

    def run(self, method: str, function: ForwardFunction, batch: Any) -> Any:
        """Return `function(batch)`, perhaps from a graph. If memory runs out, give up graphs for good."""
        try:
            return self._run(method, function, batch)
        except RuntimeError as error:
            if not self._max_graphs or not is_out_of_memory(error):
                raise
        self._max_graphs = 0
        self._graphs = {}  # free their memory for this pass
        log.debug("Running a model without CUDA graphs from now on, because GPU memory ran out")
        return function(batch)

    def _run(self, method: str, function: ForwardFunction, batch: Any) -> Any:
        key = method, tuple((tuple(leaf.shape), leaf.dtype) for leaf in iter_leaves(batch))
        if key in self._graphs:
            self.num_replays += 1
            return self._graphs[key](batch)
        if key in self._timed or len(self._graphs) >= self._max_graphs:
            return function(batch)
        if key not in self._seen:  # the first pass selects algorithms, so its timing is not representative
            self._seen.add(key)
            return function(batch)
        result, fraction = self._measure_launch(function, batch)
        self._timed.add(key)
        if fraction > self.min_launch_fraction:
            replay = self._try_capture(function, batch, result)
            if replay is not None:
                self._graphs[key] = replay
        choice = "a CUDA graph" if key in self._graphs else "no CUDA graph"
        log.debug("Using %s for %s: launching kernels takes %.0f%% of a pass", choice, key, 100 * fraction)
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


def capture_cuda_graph(function: ForwardFunction, batch: Any) -> ForwardFunction:
    """Capture a pass as a CUDA graph. See https://docs.pytorch.org/docs/stable/notes/cuda.html#cuda-graphs."""
    # Before 2.13, PyTorch keeps capturing after an error, and then never frees the memory of frames:
    # https://github.com/pytorch/pytorch/pull/180395. Before 2.8, it cannot be stopped, and this raises AttributeError.
    end_capture = torch._C._cuda_endAllocateToPool
    inputs = map_leaves(batch, torch.zeros_like)  # not the values that the replay is verified with
    # By default, PyTorch would capture in a stream of the first GPU that it captured on.
    side = torch.cuda.Stream()  # type: ignore[no-untyped-call]
    pool = torch.cuda.graph_pool_handle()
    side.wait_stream(torch.cuda.current_stream())
    graph = torch.cuda.CUDAGraph()
    try:
        with torch.cuda.stream(side):  # after an error, `torch.cuda.graph` would stay in its stream
            function(inputs)
            torch.clear_autocast_cache()  # the casts of the weights must be part of the graph
            # Thread-local, because other threads preprocess frames meanwhile.
            with torch.cuda.graph(graph, pool, side, capture_error_mode="thread_local"):
                result = function(inputs)
    except Exception:
        with suppress(RuntimeError):  # newer versions have already ended it
            end_capture(torch.cuda.current_device(), pool)
        raise
    torch.clear_autocast_cache()

    def replay(batch: Any) -> Any:
        for static, leaf in zip(iter_leaves(inputs), iter_leaves(batch), strict=True):
            static.copy_(leaf)
        graph.replay()
        return map_leaves(result, lambda leaf: None if leaf is None else leaf.clone())  # the next replay overwrites it

    return replay
