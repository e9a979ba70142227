"""Lets a `VideoModel` with `read_ahead` compute one video while the next video is read:

decoding thread    read a | read b    | write a, read c | write b …
compute thread            | compute a | compute b       | compute c …
"""

from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor, wait
from typing import Any

from ..._utils.signals import raise_if_stopped

POLL_SECONDS = 0.2

WaitCallback = Callable[[int | None], object]  # gets the index of the awaited video, and None when the wait has ended


class ComputeThread:
    """A dedicated thread that runs a `VideoModel`'s `compute` calls, one at a time.

    The inference threads cannot do this, because they must stay free for the built-in models that `compute` may call.
    """

    def __init__(self) -> None:
        self._executor = ThreadPoolExecutor(1, "compute")
        self._latest: Future[Any] | None = None
        self._computing_index = 0  # the index of the video that `_latest` computes
        self._reading_index = 0
        self._on_wait: WaitCallback | None = None

    def start_video(self, index: int, on_wait: WaitCallback | None) -> None:
        """Announce the video that is read next. `on_wait` is called if that video is held up by an earlier video."""
        self._reading_index = index
        self._on_wait = on_wait

    @property
    def is_busy(self) -> bool:
        return self._latest is not None and not self._latest.done()

    def submit[Result](self, compute: Callable[[], Result]) -> Future[Result]:
        """Start `compute` once the previous call has ended, so that at most two videos' inputs are in memory."""
        self.wait()
        self._latest = self._executor.submit(compute)
        self._computing_index = self._reading_index
        return self._latest

    def wait(self) -> None:
        if self._latest is None:
            return
        wait([self._latest], POLL_SECONDS)  # a short wait is not worth a report
        if self.is_busy:
            self._report_wait(self._computing_index)
            while self.is_busy:
                raise_if_stopped()
                wait([self._latest], POLL_SECONDS)
            self._report_wait(None)
        self._latest = None

    def _report_wait(self, index: int | None) -> None:
        if self._on_wait is not None and self._computing_index != self._reading_index:
            self._on_wait(index)
