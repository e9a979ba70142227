"""Saves a worker's finished videos in a thread, so that the reader does not wait for the disk."""

import threading
from collections import deque
from collections.abc import Callable
from concurrent.futures import Future
from queue import SimpleQueue

from ..._utils.signals import set_stop_condition, wait_for_result

CLOSE_SECONDS = 0.5  # Ctrl-C waits no longer for a slow disk. The scheduler removes the files of an unfinished write


class BackgroundSaver:
    """Calls functions in order. Unlike a `ThreadPoolExecutor`, it lets the program exit while a disk hangs.

    After an error or `close`, `raise_if_stopped` raises in the remaining calls.
    """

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
        """Return how many calls have yet to end. Once a call has failed, this always raises its error."""
        while self._unfinished and self._unfinished[0].done():
            self._unfinished[0].result()
            self._unfinished.popleft()
        return len(self._unfinished)

    def wait(self) -> None:
        while self.count_unfinished():
            wait_for_result(self._unfinished[0])

    def close(self) -> None:
        self._is_closing = True
        self._queue.put(None)
        self._thread.join(CLOSE_SECONDS)

    def _serve(self) -> None:
        set_stop_condition(lambda: self._is_closing)
        for save, future in iter(self._queue.get, None):
            try:
                save()
            except BaseException as error:
                self._is_closing = True  # the parent would take a later video's result for this one's
                future.set_exception(error)
            else:
                future.set_result(None)
            del save  # which holds a video's features
