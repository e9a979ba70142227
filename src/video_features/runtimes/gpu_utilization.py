"""Averages the driver's figure for how busy some GPUs are.

A timer around the forward passes is no substitute: it also counts launching kernels, and waiting for the GIL.
"""

import threading
from collections.abc import Generator, Sequence
from statistics import fmean

from .devices import Device
from .nvidia import query_gpus, sample_utilization

SAMPLE_SECONDS = 0.25


class UtilizationMeter:
    """Samples in a thread, from its creation until `stop`. Samples taken when a video ends would be biased."""

    def __init__(self, gpus: Sequence[Device]) -> None:
        known = dict(enumerate(query_gpus()))
        selected = [known.get(gpu.index or 0) for gpu in gpus]
        self._samples: list[float] = []
        self._is_stopping = threading.Event()
        self._thread = threading.Thread(name="utilization", target=self._sample, daemon=True)
        self._sources: list[Generator[float]] = []
        if None not in selected:
            self._sources = [sample_utilization(gpu) for gpu in selected if gpu is not None]
        self._thread.start()

    def stop(self) -> float | None:
        """Return the mean share of the time in which the GPUs were busy, or None if the driver gives no figure."""
        self._is_stopping.set()
        self._thread.join()
        for source in self._sources:
            source.close()
        return fmean(self._samples) if self._samples else None

    def _sample(self) -> None:
        for shares in zip(*self._sources, strict=False):
            self._samples += shares
            if self._is_stopping.wait(SAMPLE_SECONDS):
                return
