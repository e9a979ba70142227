"""Times decoding and the model by themselves. The slower of the two bounds the speed of an extraction."""

import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from video_features import Extractor
from video_features.media import iter_samples, open_source
from video_features.media.timeline.segments import make_segment
from video_features.models.extractor import get_core
from video_features.runtimes.base import iter_leaves
from video_features.runtimes.thread_pools import get_thread_pools

# A model or its `encode` method, and the arguments of one call: the batch, and the size of a full batch.
Call = tuple[Callable[..., Any], tuple[Any, ...]]


class _WatchedRunner:
    """Wraps a `ModelRunner` and reports each call."""

    def __init__(self, runner: Any, report: Callable[[Call], object]) -> None:
        self._runner = runner
        self._report = report

    def __call__(self, *args: Any) -> Any:
        self._report((self._runner, args))
        return self._runner(*args)

    def select_for(self, item_shape: tuple[int, ...]) -> _WatchedRunner:
        runner = self._runner.select_for(item_shape)
        return self if runner is self._runner else _WatchedRunner(runner, self._report)

    def run_or_tile(self, item_shape: tuple[int, ...], *args: Any) -> Any:
        return self.select_for(item_shape)(*args)

    def encode(self, *args: Any) -> Any:
        self._report((self._runner.encode, args))
        return self._runner.encode(*args)

    def __getattr__(self, name: str) -> Any:
        return getattr(self._runner, name)


@contextmanager
def watch_batches(extractor: Extractor, report: Callable[[Call], object]) -> Iterator[None]:
    """Inside the block, report each batch of the extractor's models. `report` is called from several threads."""
    core = get_core(extractor)
    hosts = [(host, host.runner) for host in map(core.get_host, core.all_streams())]
    for host, model in hosts:
        host.runner = _WatchedRunner(model, report)  # type: ignore[assignment]
    try:
        yield
    finally:
        for host, model in hosts:
            host.runner = model


class Workload:
    """Counts model inputs. It keeps only one of each shape, since all those of a long run would not fit in memory."""

    def __init__(self) -> None:
        self._by_shape: dict[object, tuple[Call, list[int]]] = {}  # a full batch, and the size of each actual batch

    def add(self, call: Call) -> None:
        run, (inputs, size) = call
        key = run, *(leaf.shape for leaf in iter_leaves(inputs[0]))
        _, sizes = self._by_shape.setdefault(key, ((run, ([inputs[0]] * size, size)), []))
        sizes.append(len(inputs))

    def seconds(self, passes: int) -> float:
        """Return the time that the models need for all inputs in full batches, from timing `passes` of each shape."""
        total = 0.0
        for full_batch, sizes in self._by_shape.values():
            _, (_, size) = full_batch
            total += time_model([full_batch] * passes) / (passes * size) * sum(sizes)
        return total


def time_model(batches: list[Call]) -> float:
    """Return the seconds to run these batches, with as many at once as in an extraction."""
    started = time.perf_counter()
    for _ in get_thread_pools().inference.map(lambda call: call[0](*call[1]), batches):
        pass
    return time.perf_counter() - started


def time_decoding(extractor: Extractor, path: Path, end_seconds: float) -> float:
    """Return the seconds to decode the extractor's track up to `end_seconds`."""
    started = time.perf_counter()
    with open_source(path, segment=make_segment(None, end_seconds)) as source:
        for sample in iter_samples(source, get_core(extractor).track(source)):
            if sample.end_seconds >= end_seconds:
                break
    return time.perf_counter() - started
