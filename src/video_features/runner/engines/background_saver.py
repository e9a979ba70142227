"""Saves a worker's finished videos in a thread, so that the reader does not wait for the disk."""

from __future__ import annotations

import threading
from collections import deque
from collections.abc import Callable
from concurrent.futures import Future
from queue import SimpleQueue

from ..._utils.signals import raise_if_stopped, set_stop_condition, wait_for_result


class BackgroundSaver:
    """Calls functions in order. Unlike a `ThreadPoolExecutor`, it lets the program exit while a disk hangs."""

    def __init__(self) -> None:
        self._queue: SimpleQueue[tuple[Callable[[], object], Future[None]] | None] = SimpleQueue()
        self._unfinished: deque[Future[None]] = deque()
        self._is_closing = False
        self._thread = threading.Thread(target=self._serve, name="saver", daemon=True)
        self._thread.start()

    def submit(self, save: Callable[[], object]) -> Future[None]:
        future: Future[None] = Future()
        self._unfinished.append(future)
        self._queue.put((save, future))
        return future

    def count_unfinished(self) -> int:
        """Return how many calls have yet to end. Raises the error of a call that has failed."""
        while self._unfinished and self._unfinished[0].done():
            self._unfinished.popleft().result()
        return len(self._unfinished)

    def wait(self) -> None:
        while self._unfinished:
            wait_for_result(self._unfinished.popleft())

    def close(self) -> None:
        """Wait for the call that is running, and skip the others."""
        self._is_closing = True
        self._queue.put(None)
        self._thread.join()

    def _serve(self) -> None:
        set_stop_condition(lambda: self._is_closing)
        for save, future in iter(self._queue.get, None):
            try:
                raise_if_stopped()
                save()
            except BaseException as error:
                self._is_closing = True  # the parent would take a later video's result for this one's
                future.set_exception(error)
            else:
                future.set_result(None)
            del save  # which holds a video's features
