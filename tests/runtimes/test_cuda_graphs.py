"""When forward passes are replayed as CUDA graphs. test_cuda_stub.py captures real ones, which have no values."""

import weakref
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import Any
from unittest import mock

import pytest
import torch
from torch.utils._python_dispatch import TorchDispatchMode

from video_features._utils import capture_lock
from video_features.runtimes.cuda_graphs import MAX_GRAPHS, CudaGraphRunner, capture_cuda_graph

BATCH = [torch.arange(6.0).reshape(2, 3), torch.ones(2)]


class Clock:
    """A fake `time` module, so that the duration of a pass does not depend on the machine's load."""

    def __init__(self) -> None:
        self._seconds = 0.0

    def perf_counter(self) -> float:
        self._seconds += 1e-6  # as on a real clock, no duration is zero
        return self._seconds

    def sleep(self, seconds: float) -> None:
        self._seconds += seconds


CLOCK = Clock()


@pytest.fixture(autouse=True)
def fake_clock(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("video_features.runtimes.cuda_graphs.time", CLOCK)


class Device:
    """Computes a pass after it was launched: `synchronize` waits for it."""

    def __init__(self, launching: float, computing: float) -> None:
        self.seconds = launching, computing
        self.waiting = 0.0
        self.passes = self.replays = 0
        self.graphs: list[weakref.ref[Any]] = []

    def model(self, batch: Any) -> Any:
        self.passes += 1
        CLOCK.sleep(self.seconds[0])
        self.waiting += self.seconds[1]
        return batch[0] * 2 + batch[1][:, None], None

    def synchronize(self) -> None:
        CLOCK.sleep(self.waiting)
        self.waiting = 0.0

    def capture(self, function: Callable[[Any], Any], batch: Any) -> Callable[[Any], Any]:
        def replay(batch: Any) -> Any:
            self.replays += 1
            return batch[0] * 2 + batch[1][:, None], None

        self.graphs.append(weakref.ref(replay))
        return replay


@pytest.mark.parametrize(("launching", "computing", "replays"), [(0.2, 0.0, True), (0.0, 0.2, False)])
def test_kernels_are_replayed_where_launching_takes_longer(launching: float, computing: float, replays: bool) -> None:
    device = Device(launching, computing)
    graphs = CudaGraphRunner(device.capture, device.synchronize)
    for factor in range(5):
        found, logits = graphs.run("forward", device.model, [BATCH[0] * factor, BATCH[1]])
        assert torch.equal(found, BATCH[0] * factor * 2 + 1) and logits is None
    assert (device.passes, device.replays) == ((2, 4) if replays else (5, 0)), "one replay is compared"


def test_no_capture_while_another_thread_uses_the_gpu(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(capture_lock, "MAX_WAIT_SECONDS", 0)
    device = Device(0.2, 0.0)
    graphs = CudaGraphRunner(device.capture, device.synchronize)
    with ThreadPoolExecutor(1) as inference, capture_lock.gpu_work():  # as a user's `compute` that calls an extractor
        for _ in range(3):
            found, _ = inference.submit(graphs.run, "forward", device.model, BATCH).result()
            assert torch.equal(found, BATCH[0] * 2 + 1)
    assert not device.graphs and graphs.failure == "another thread is using the GPU"


def test_one_long_wait_does_not_rule_out_a_graph() -> None:
    device = Device(0.0, 0.0)
    graphs = CudaGraphRunner(device.capture, device.synchronize)
    for seconds in [(0.0, 0.0), (0.0, 0.05), (0.1, 0.0), (0.1, 0.0)]:
        device.seconds = seconds
        graphs.run("forward", device.model, BATCH)
    assert device.graphs


def test_model_that_cannot_be_captured_runs_eagerly() -> None:
    device = Device(0.05, 0.0)

    def refuse(*_: Any) -> Any:
        raise RuntimeError("operation not permitted when stream is capturing")

    def wrong(*_: Any) -> Any:
        return lambda batch: (torch.zeros(2, 3), None)

    for capture in (refuse, wrong):
        graphs = CudaGraphRunner(capture, device.synchronize)
        for _ in range(4):
            assert torch.equal(graphs.run("forward", device.model, BATCH)[0], BATCH[0] * 2 + 1)


def test_each_shape_has_a_graph_of_its_own() -> None:
    device = Device(0.05, 0.0)
    graphs = CudaGraphRunner(device.capture, device.synchronize)
    for size in (1, 2, 1, 2, 1, 2):
        assert len(graphs.run("forward", device.model, [leaf[:size] for leaf in BATCH])[0]) == size
    assert (device.passes, device.replays) == (4, 4)


def test_only_graphs_count_against_their_limit() -> None:
    device = Device(0.0, 0.0)
    graphs = CudaGraphRunner(device.capture, device.synchronize)
    graphs.min_launch_fraction = 0

    def run(size: int) -> None:
        graphs.run("forward", device.model, [torch.ones(size, 3), torch.ones(size)])

    for size in range(100, 100 + 2 * MAX_GRAPHS):  # each occurs once
        run(size)
    assert not device.graphs
    for size in range(1, 2 * MAX_GRAPHS):
        for _ in range(3):
            run(size)
    assert len(device.graphs) == graphs.num_replays == MAX_GRAPHS


def test_idle_graphs_are_replaced_and_those_in_use_are_kept() -> None:
    device = Device(0.0, 0.0)
    graphs = CudaGraphRunner(device.capture, device.synchronize)
    graphs.min_launch_fraction = 0

    def run_in_turns(sizes: list[int]) -> None:
        for size in sizes * 10:
            graphs.run("forward", device.model, [torch.ones(size, 3), torch.ones(size)])

    run_in_turns(list(range(1, 2 * MAX_GRAPHS)))
    assert len(device.graphs) == MAX_GRAPHS
    run_in_turns([1, 100, 101])
    assert len(device.graphs) == MAX_GRAPHS + 2
    assert [index for index, graph in enumerate(device.graphs) if graph() is None] == [1, 2]


def test_graphs_are_freed_when_a_pass_needs_their_memory() -> None:
    device = Device(0.05, 0.0)
    graphs = CudaGraphRunner(device.capture, device.synchronize)

    def large(batch: Any) -> Any:
        if any(graph() for graph in device.graphs):  # it keeps memory
            raise torch.OutOfMemoryError("CUDA out of memory")
        return device.model(batch)

    for _ in range(3):
        graphs.run("forward", device.model, BATCH)
    assert device.replays == 2
    found, _ = graphs.run("forward", large, [leaf[:1] for leaf in BATCH])
    assert torch.equal(found, BATCH[0][:1] * 2 + 1)
    for _ in range(3):
        graphs.run("forward", device.model, BATCH)
    assert device.replays == 2, "no graph takes the memory again"


class Recording(TorchDispatchMode):
    """A graph on the CPU: it repeats the same operations on the same memory, without the model's Python code."""

    def __init__(self) -> None:
        super().__init__()
        self._operations: list[tuple[Callable[[], Any], Any]] = []

    def __torch_dispatch__(self, function: Any, types: Any, args: Any = (), kwargs: Any = None) -> Any:
        operation = partial(function, *args, **(kwargs or {}))
        self._operations.append((operation, operation()))
        return self._operations[-1][1]

    def replay(self) -> None:
        for operation, result in self._operations:
            result.copy_(operation())


def test_replay_takes_new_inputs(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("Stream", "current_stream", "stream", "graph_pool_handle"):
        monkeypatch.setattr(torch.cuda, name, mock.MagicMock())
    monkeypatch.setattr(torch.cuda, "CUDAGraph", Recording)
    monkeypatch.setattr(torch.cuda, "graph", lambda graph, *given, **options: graph)
    device = Device(0.0, 0.0)
    replay = capture_cuda_graph(device.model, BATCH)
    for factor in range(3):
        found, logits = replay([BATCH[0] * factor, BATCH[1] * factor])
        assert torch.equal(found, (BATCH[0] * 2 + 1) * factor) and logits is None
    assert device.passes == 2, "one to warm up, and one that is captured"
