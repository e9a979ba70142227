"""Measures how many seconds a process spends on each activity, summed over its threads."""

import threading
import time
from collections import defaultdict
from collections.abc import Iterator
from contextlib import contextmanager

from .._utils.process import on_fork

_seconds: defaultdict[str, float] = defaultdict(float)
_lock = threading.Lock()


def _reset_lock() -> None:
    global _lock
    _lock = threading.Lock()


on_fork(in_child=_reset_lock)


@contextmanager
def timed(activity: str) -> Iterator[None]:
    """Add the duration of the `with` block to the total of an activity."""
    started = time.perf_counter()
    try:
        yield
    finally:
        add_timing(activity, time.perf_counter() - started)


def add_timing(activity: str, seconds: float) -> None:
    with _lock:
        _seconds[activity] += seconds


def pop_timings() -> dict[str, float]:
    """Return the seconds spent on each activity since the last call, and reset the totals."""
    with _lock:
        totals = dict(_seconds)
        _seconds.clear()
    return totals
