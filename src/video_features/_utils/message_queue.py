"""`MessageQueue`: a replacement for `queue.SimpleQueue` with reliable timeouts.

Before Python 3.13, `queue.SimpleQueue.get` blocks until the next item if its timeout expires at the wrong moment; in
3.10, a timeout of 0 is enough. `queue.Queue` is no substitute: a finalizer that puts an item could deadlock it.
"""

from __future__ import annotations

import threading
import time
from collections import deque
from contextlib import suppress
from queue import Empty
from typing import Generic, TypeVar

T = TypeVar("T")


class MessageQueue(Generic[T]):
    """An unbounded first-in, first-out queue. Any thread may use it, and a finalizer may call `put` at any moment."""

    def __init__(self) -> None:
        self._items: deque[T] = deque()
        self._wakeup = threading.Lock()  # unlocked if there may be an item

    def put(self, item: T) -> None:
        self._items.append(item)
        self._wake_one()

    def get(self, timeout: float | None = None) -> T:
        """Remove and return the oldest item. Raises queue.Empty if there is none within `timeout` seconds."""
        deadline = None if timeout is None else time.monotonic() + timeout
        while True:
            with suppress(IndexError):  # empty
                item = self._items.popleft()
                if self._items:  # several items may have arrived for one wakeup
                    self._wake_one()
                return item
            if deadline is None:
                self._wakeup.acquire()
            elif not self._wakeup.acquire(timeout=max(0.0, deadline - time.monotonic())):
                raise Empty

    def _wake_one(self) -> None:
        try:
            self._wakeup.release()
        except RuntimeError:
            # The lock is already unlocked. `suppress` is avoided, as it may be gone when a finalizer runs at exit.
            return
