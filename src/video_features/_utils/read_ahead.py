"""`ReadAhead`: runs an iterator in a thread, so that its consumer can do other work while it blocks."""

from __future__ import annotations

import contextvars
import threading
from collections import deque
from collections.abc import Callable, Iterator
from concurrent.futures import Future, wait
from typing import Generic, TypeVar

from .signals import POLL_SECONDS

T = TypeVar("T")

# Long enough for a camera's next frame, so that the caller can release the camera afterward.
STOP_TIMEOUT_SECONDS = 0.25


class ReadAhead(Generic[T]):
    """Holds at most `limit` items. An exception of the iterator is raised after the items before it."""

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
            has_ended = self._ended.done()
            if self.has_next(POLL_SECONDS):  # on Windows, Ctrl-C does not end a wait
                yield self._pop()
            elif has_ended:
                self._ended.result()
                return

    def has_next(self, timeout_seconds: float) -> bool:
        """Return whether an item is there, or arrives in this time."""
        with self._changed:
            self._changed.wait_for(lambda: self._items or self._ended.done(), timeout_seconds)
            return bool(self._items)

    def stop(self, release: Callable[[], object]) -> None:
        """Stop reading. `release` is called once the iterator is not in use, which is later if it blocks."""
        with self._changed:
            self._is_stopped = True
            self._items.clear()
            self._changed.notify_all()
        if not self._is_started:
            self._ended.set_result(None)
        wait([self._ended], STOP_TIMEOUT_SECONDS)
        self._ended.add_done_callback(lambda _: release())

    def _pop(self) -> T:
        with self._changed:
            if len(self._items) <= self._limit // 2:  # waking the thread for each item would cost more than the item
                self._changed.notify_all()
            return self._items.popleft()

    def _fill(self, iterator: Iterator[T]) -> None:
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
