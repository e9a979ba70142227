"""Limits the host memory held between pipeline stages: frames, preprocessed items and encodings.

A reader's `Backlog` waits until its next frames fit. Ordinary videos never reach the limit; it matters for images of
many megapixels.
"""

import logging
import os
import sys
import threading
from contextlib import suppress
from pathlib import Path
from queue import SimpleQueue

from .._utils.logs import log_and_ignore
from .._utils.process import available_cpus, iter_cgroup_folders, on_fork
from ..settings import RunSettings

log = logging.getLogger(__name__)

# The default limit is a quarter of the RAM, which leaves the rest to the models and to other programs.
DEFAULT_MEMORY_DIVISOR = 4
DEFAULT_CPUS_PER_WORKER = 4.0  # with engine=ray, without a GPU
FALLBACK_BYTES = 8 * 10**9  # if the system does not report its memory


class MemoryReservation:
    """Bytes that count against the budget until `release`, or until this object is garbage-collected."""

    def __init__(self, freed: SimpleQueue[int], size: int) -> None:
        self._size = size
        self._freed: SimpleQueue[int] | None = freed

    def release(self) -> None:
        freed = self._freed
        if freed is not None:
            self._freed = None
            # Use a queue instead of the budget's lock, because `__del__` may run while this thread holds that lock.
            freed.put(self._size)

    def __del__(self) -> None:
        self.release()


class MemoryBudget:
    """Tracks the bytes that a process holds between pipeline stages."""

    def __init__(self, limit: int) -> None:
        self.limit = limit
        self._lock = threading.Lock()
        self._freed: SimpleQueue[int] = SimpleQueue()
        self._used_bytes = 0

    def has_room(self, size: int = 0) -> bool:
        """Return whether `size` more bytes stay within the limit."""
        with self._lock:
            while not self._freed.empty():
                self._used_bytes -= self._freed.get()
            return self._used_bytes + size <= self.limit

    def reserve(self, size: int) -> MemoryReservation:
        """Count bytes that are already in use."""
        with self._lock:
            self._used_bytes += size
        return MemoryReservation(self._freed, size)


_budget: MemoryBudget | None = None
_budget_lock = threading.Lock()


def get_memory_budget() -> MemoryBudget:
    """Return this process's budget. Until `set_memory_limit` is called, it assumes a single process."""
    global _budget
    with _budget_lock:
        if _budget is None:
            _budget = MemoryBudget(default_memory_limit(1))
        return _budget


def _forget_reservations() -> None:
    global _budget, _budget_lock
    _budget_lock = threading.Lock()
    if _budget is not None:
        _budget = MemoryBudget(_budget.limit)


on_fork(in_child=_forget_reservations)


def set_memory_limit(run: RunSettings) -> None:
    """Set this process's memory limit to `run.memory_limit`, or else to an equal share of the default limit."""
    if run.engine == "ray":
        per_worker = run.cpus_per_worker or DEFAULT_CPUS_PER_WORKER
        processes = max(1, int(available_cpus() / per_worker))
    else:
        processes = len(run.device_names)
    get_memory_budget().limit = run.memory_limit or default_memory_limit(processes)


def default_memory_limit(processes: int) -> int:
    """Return the default limit in bytes for each of this many processes on the machine."""
    return max(1, machine_memory() // DEFAULT_MEMORY_DIVISOR // processes)


def machine_memory(root: Path = Path("/")) -> int:
    """Return the machine's memory in bytes, or the cgroup's limit if lower. cgroups are read under `root`."""
    sizes = _cgroup_limits(root)  # inside a container, the physical memory is the host's
    with log_and_ignore((ValueError, OSError), log, "The physical memory is unknown"):
        sizes.append(_physical_memory())
    return min((size for size in sizes if size > 0), default=FALLBACK_BYTES)


def get_peak_host_bytes() -> int:
    """Return the most RAM that this process has held, or 0 on Windows."""
    if sys.platform == "win32":
        return 0
    import resource

    peak = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss
    return peak if sys.platform == "darwin" else 1024 * peak


def _physical_memory() -> int:
    if sys.platform != "win32":  # every run asks, even with nothing to extract, and importing psutil takes 10 ms
        return os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE")
    import psutil

    return int(psutil.virtual_memory().total)


def _cgroup_limits(root: Path) -> list[int]:
    """Return the memory limits of this process's cgroups, v1 and v2."""
    limits = []
    for folder in iter_cgroup_folders("memory", root):
        for name in ("memory.max", "memory.limit_in_bytes"):
            with log_and_ignore((OSError, ValueError), log, "Ignoring %s", folder / name), suppress(FileNotFoundError):
                text = (folder / name).read_text(encoding="ascii").strip()
                if text != "max":  # no limit
                    limits.append(int(text))
    return limits


def format_gigabytes(size: float) -> str:
    """Format bytes in the form that `memory_limit` accepts, such as `1.5GB`."""
    return f"{size / 1e9:.3g}GB" if size >= 1e8 else f"{size / 1e6:.3g}MB"
