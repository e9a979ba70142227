"""Suggests more workers if a long run's models mostly wait for the decoder, while cores and memory are free."""

from __future__ import annotations

import logging
import time
from typing import NamedTuple

from .._utils.process import available_cpus
from ..messages import Hint, Message
from ..runtimes import devices
from ..runtimes.memory_budget import machine_memory
from ..settings.run_settings import MAX_DEVICES
from ..settings.visual_settings import has_small_footprint
from .engines.base import Observer
from .preparing.prepared_run import PreparedRun

log = logging.getLogger(__name__)

MEASURED_SECONDS = 10.0
MIN_REMAINING_SECONDS = 30.0  # a shorter run is not worth restarting
MAX_BUSY_SHARE = 0.5


class _Totals(NamedTuple):
    seconds: float
    model_seconds: float
    cpu_seconds: float
    num_videos: float


class WorkerAdvice:
    """Measures a run from its first extracted video on, which excludes startup, and then advises at most once."""

    def __init__(self, prepared: PreparedRun, observer: Observer) -> None:
        self._prepared = prepared
        self._observer = observer
        self._first: _Totals | None = None
        self._is_done = prepared.run.engine != "local" or prepared.run.on_extraction == "print"

    def update(self, num_ended: int) -> None:
        if self._is_done or self._observer.has_filled_gpu:
            return
        now = _Totals(time.monotonic(), self._observer.seconds.get("network", 0), self._observer.cpu_seconds, num_ended)
        self._first = self._first or now
        spent = _Totals(*(after - before for after, before in zip(now, self._first, strict=True)))
        if spent.seconds < MEASURED_SECONDS or not spent.num_videos:
            return
        self._is_done = True
        num_left = (self._prepared.inputs.total or 0) - num_ended
        busy_share = spent.model_seconds / spent.seconds / len(set(self._prepared.devices))
        if busy_share > MAX_BUSY_SHARE or num_left * spent.seconds / spent.num_videos < MIN_REMAINING_SECONDS:
            return
        current = len(self._prepared.devices)
        cores_per_worker = max(1, spent.cpu_seconds / spent.seconds / current)
        count = min(round(available_cpus() / cores_per_worker), self._count_fitting_workers(), num_left, MAX_DEVICES)
        if busy_share:
            count = min(count, round(current / busy_share))  # more workers would wait for the model
        if count > current:
            hint = Hint("{workers} reads more videos at once", workers=count)
            log.info(Message("The model waits for its inputs {:.0%} of the time", 1 - busy_share, hints=[hint]))

    def _count_fitting_workers(self) -> int:
        count = machine_memory() // devices.HOST_BYTES_PER_PROCESS
        gpus = {device for device in self._prepared.devices if device.type == "cuda"}
        if not gpus:
            return count
        are_small = all(map(has_small_footprint, self._prepared.request.features.values()))
        needed = devices.BYTES_PER_SMALL_PROCESS if are_small else devices.BYTES_PER_PROCESS
        more_per_gpu = min(map(devices.get_free_bytes, gpus)) // needed
        return min(count, len(self._prepared.devices) + more_per_gpu * len(gpus))
