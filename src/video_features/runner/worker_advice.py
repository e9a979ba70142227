"""Adds or suggests workers if a long run's models mostly wait for the decoder, while cores and memory are free."""

import logging
import math
import time
from collections import Counter
from contextlib import ExitStack
from typing import NamedTuple

from .._utils.process import available_cpus
from ..extraction.extractor import has_built_in_models
from ..messages import Hint, Message
from ..runtimes.devices import HOST_BYTES_PER_PROCESS, Device, get_free_bytes, get_total_bytes, list_exclusive_gpus
from ..runtimes.gpu_lock import try_locking_gpu
from ..runtimes.gpu_utilization import UtilizationMeter
from ..runtimes.memory_budget import machine_memory
from ..settings.run_settings import MAX_DEVICES
from ..settings.vision_language_settings import needs_whole_gpu
from .engines.base import Executor, Observer
from .engines.process_executor import AddedWorkers, ProcessExecutor
from .preparing.prepared_run import PreparedRun

log = logging.getLogger(__name__)

MEASURED_SECONDS = 10.0
MIN_REMAINING_SECONDS = 30.0  # a shorter run is not worth loading the models again
MAX_BUSY_SHARE = 0.5
MAX_WORKERS_PER_GPU = 8
MEMORY_MARGIN = 1.5  # later batches may be larger than the measured ones
CONTEXT_BYTES = 10**9  # a CUDA context and its kernels, which PyTorch does not count
CHOICE_HINT = Hint("{workers} chooses another number")


class _Totals(NamedTuple):
    seconds: float
    model_seconds: float
    cpu_seconds: float
    num_videos: float


class _GpuRoom(NamedTuple):
    num_bytes: int  # that are free, or held by the run's workers
    num_workers: int  # that fit in addition to the running workers


class WorkerAdvice:
    """Measures a run from its first extracted video on, and then adds or suggests workers, at most once.

    Args:
        locks: Keeps the locks of the GPUs that get more workers until the run ends, and then stops measuring.
    """

    def __init__(self, prepared: PreparedRun, observer: Observer, executor: Executor, locks: ExitStack) -> None:
        self._prepared = prepared
        self._observer = observer
        self._processes = executor if isinstance(executor, ProcessExecutor) else None
        self._locks = locks
        self._running = Counter(prepared.devices)  # the number of workers on each device
        self._first: _Totals | None = None
        self._meter: UtilizationMeter | None = None
        self._is_done = prepared.run.engine != "local" or prepared.run.on_extraction == "print"

    def update(self, num_ended: int) -> None:
        if self._is_done or self._observer.has_filled_gpu:
            return
        if self._processes is not None and self._processes.is_loading:  # which would count as time without work
            self._first = None
            return
        now = _Totals(time.monotonic(), self._observer.seconds.get("network", 0), self._observer.cpu_seconds, num_ended)
        if self._first is None:
            self._first = now
            self._restart_meter()
        spent = _Totals(*(after - before for after, before in zip(now, self._first, strict=True)))
        if spent.seconds < MEASURED_SECONDS or not spent.num_videos:
            return
        self._is_done = True
        total = self._prepared.inputs.total
        num_left = math.inf if total is None else total - num_ended
        utilization = None if self._meter is None else self._meter.stop()
        busy_share = spent.model_seconds / spent.seconds / len(self._running) if utilization is None else utilization
        if busy_share > MAX_BUSY_SHARE or num_left * spent.seconds / spent.num_videos < MIN_REMAINING_SECONDS:
            return
        wanted = int(min(self._count_useful_workers(spent, busy_share), num_left)) - self._running.total()
        if wanted > 0:
            cause = Message("The model waits for its inputs {:.0%} of the time", 1 - busy_share)
            self._add_or_suggest(wanted, cause, has_driver_figure=utilization is not None)

    def _restart_meter(self) -> None:
        if self._meter is not None:
            self._meter.stop()
        if all(device.type == "cuda" for device in self._running):
            self._meter = UtilizationMeter(list(self._running))
            self._locks.callback(self._meter.stop)

    def _count_useful_workers(self, spent: _Totals, busy_share: float) -> int:
        """Return how many workers the cores and the RAM allow, and the model can serve."""
        current = self._running.total()
        cores_per_worker = max(1, spent.cpu_seconds / spent.seconds / current)
        # The lower bound keeps each worker's default `memory_limit` at 1 GB or more.
        host_bytes = max(HOST_BYTES_PER_PROCESS, int(MEMORY_MARGIN * self._observer.peak_host_bytes))
        host_bytes = max(host_bytes, self._observer.peak_host_bytes + (self._prepared.run.memory_limit or 0))
        count = min(round(available_cpus() / cores_per_worker), machine_memory() // host_bytes, MAX_DEVICES)
        return min(count, round(current / busy_share)) if busy_share else count

    def _add_or_suggest(self, wanted: int, cause: Message, *, has_driver_figure: bool) -> None:
        rooms = {gpu: self._measure_room(gpu) for gpu in self._running if gpu.type == "cuda"}
        if has_driver_figure and self._processes is not None and self._may_add_workers():
            self._add_workers(self._processes, wanted, rooms, cause)
            return
        if rooms:  # `workers` gives every GPU the same number
            wanted = min(wanted, len(rooms) * min(room.num_workers for room in rooms.values()))
        if wanted:
            hint = Hint("{workers} reads more videos at once", workers=self._running.total() + wanted)
            log.info(Message("{}", cause, hints=[hint]))

    def _may_add_workers(self) -> bool:
        extractors = self._prepared.context.extractors
        streams = [stream for extractor in extractors for stream in extractor.all_streams()]
        # With a smaller share of the GPU, RAFT would switch to tiles, which change its values.
        may_use_tiles = any(stream.estimate_untiled_bytes for stream in streams)
        are_built_in = all(map(has_built_in_models, extractors))
        is_gpu_full = any(needs_whole_gpu(extractor.settings) for extractor in extractors)
        return self._prepared.request.may_add_workers and are_built_in and not may_use_tiles and not is_gpu_full

    def _measure_room(self, gpu: Device) -> _GpuRoom:
        with try_locking_gpu(gpu) as is_ours:
            is_shareable = is_ours and str(gpu) not in list_exclusive_gpus()
        running = self._running[gpu]
        total_bytes, free_bytes = get_total_bytes(gpu), get_free_bytes(gpu)
        # If PyTorch holds nothing, the model may use another library, so count all memory in use as its own.
        peak_bytes = self._observer.peak_gpu_bytes or (total_bytes - free_bytes) // running
        num_bytes = min(total_bytes, free_bytes + running * peak_bytes)
        fitting = min(MAX_WORKERS_PER_GPU, num_bytes // (int(MEMORY_MARGIN * peak_bytes) + CONTEXT_BYTES))
        return _GpuRoom(num_bytes, max(0, fitting - running) if is_shareable else 0)

    def _add_workers(self, processes: ProcessExecutor, wanted: int, rooms: dict[Device, _GpuRoom], cause: str) -> None:
        """Deal up to `wanted` workers over the GPUs that have room."""
        gpus = [gpu for gpu, room in rooms.items() if room.num_workers]
        gpus = [gpu for gpu in gpus if self._locks.enter_context(try_locking_gpu(gpu))]
        dealt = [gpu for turn in range(MAX_WORKERS_PER_GPU) for gpu in gpus if turn < rooms[gpu].num_workers]
        added = dealt[:wanted]
        if not added:
            return
        counts = self._running + Counter(added)
        names = dict(zip(self._prepared.devices, self._prepared.run.device_names, strict=True))
        gpu_bytes = {names[gpu]: rooms[gpu].num_bytes // counts[gpu] - CONTEXT_BYTES for gpu in added}
        log.info(Message("{}, so the run continues with {} workers", cause, counts.total(), hints=[CHOICE_HINT]))
        processes.add_workers(AddedWorkers([names[gpu] for gpu in added], gpu_bytes))
