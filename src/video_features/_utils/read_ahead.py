"""`ReadAhead`: runs an iterator in a thread, so that the consumer can do other work while the iterator blocks."""

import contextvars
import threading
from collections import deque
from collections.abc import Callable, Iterator
from concurrent.futures import Future, wait

from .signals import POLL_SECONDS

# How long `stop` waits for the thread. This is long enough for a blocked read from a camera to return its next frame.
STOP_TIMEOUT_SECONDS = 0.25


class ReadAhead[T]:
    """Prefetches up to `limit` items. If the iterator raises, the consumer gets all earlier items before the error."""

    def __init__(self, limit: int) -> None:
        self._limit = limit
        self._items: deque[T] = deque()
        self._changed = threading.Condition()
        self._is_started = False
        self._is_stopped = False
        self._ended: Future[None] = Future()

    def read(self, iterator: Iterator[T]) -> Iterator[T]:
        """Start the thread, and yield the iterator's items."""
        self._is_started = True
        run = contextvars.copy_context().run
        threading.Thread(target=run, args=(self._fill, iterator), name="read-ahead", daemon=True).start()
        while True:
            # Check this before waiting, so that an item that arrives just before the end is not lost.
            has_ended = self._ended.done()
            if self.has_next(POLL_SECONDS):  # poll, because Ctrl-C does not interrupt a wait on Windows
                yield self._pop()
            elif has_ended:
                self._ended.result()  # raises the iterator's exception, if any
                return

    def has_next(self, timeout_seconds: float) -> bool:
        """Wait up to `timeout_seconds` for an item, and return whether one is available."""
        with self._changed:
            self._changed.wait_for(lambda: self._items or self._ended.done(), timeout_seconds)
            return bool(self._items)

    def stop(self, release: Callable[[], object]) -> None:
        """Stop reading, and call `release` when the thread has finished with the iterator.

        If the iterator is blocked, this method returns first, and the thread calls `release` later.
        """
        with self._changed:
            self._is_stopped = True
            self._items.clear()
            self._changed.notify_all()
        if not self._is_started:  # there is no thread that would complete `_ended`
            self._ended.set_result(None)
        wait([self._ended], STOP_TIMEOUT_SECONDS)
        self._ended.add_done_callback(lambda _: release())  # runs at once if the thread has ended

    def _pop(self) -> T:
        with self._changed:
            # Wake the thread only when the buffer is half empty, because a wakeup for every item is slow.
            if len(self._items) <= self._limit // 2:
                self._changed.notify_all()
            return self._items.popleft()

    def _fill(self, iterator: Iterator[T]) -> None:
        """Move items into the buffer, in the background thread. Complete `_ended` when the iterator ends or raises."""
        try:
            for item in iterator:
                with self._changed:
                    self._items.append(item)
                    self._changed.notify_all()
                    self._changed.wait_for(lambda: self._is_stopped or len(self._items) < self._limit)
                if self._is_stopped:
                    break
        except BaseException as error:
            self._ended.set_exception(error)
        else:
            self._ended.set_result(None)
        with self._changed:
            self._changed.notify_all()
