"""Keeps a fixed number of requests in flight, across the videos and the features of a process."""

import heapq
import itertools
import threading
from collections.abc import Callable
from concurrent.futures import Future
from functools import cache
from typing import Any

from ..._utils.process import on_fork
from .clip_chain import ClipLimit

CLIPS_PER_REQUEST = 2  # so that a clip is ready whenever a request ends


class RequestPool:
    """Runs requests in at most `size` threads. They are daemons, so that Ctrl-C does not wait for the server."""

    def __init__(self, size: int) -> None:
        self._size = size
        self._clip_limit = ClipLimit(CLIPS_PER_REQUEST * size)
        self._lock = threading.Lock()
        self._num_threads = 0
        self._numbers = itertools.count()
        self._waiting: list[tuple[bool, int, Future[Any], Callable[[], Any]]] = []  # a heap

    def start_clip[T](self, work: Callable[[], T]) -> Future[T]:
        """Run a clip's work, which waits for its requests, in a thread of its own. Blocks while there is no room."""

        def start() -> Future[T]:
            future: Future[T] = Future()
            threading.Thread(target=_resolve, args=(future, work), name="clip", daemon=True).start()
            return future

        return self._clip_limit.start(start)

    def submit[T](self, request: Callable[[], T], *, is_follow_up: bool = False) -> Future[T]:
        """Queue a request. A follow-up comes before other clips, while the server still has its frames cached."""
        future: Future[T] = Future()
        with self._lock:
            heapq.heappush(self._waiting, (not is_follow_up, next(self._numbers), future, request))
            if self._num_threads < self._size:
                threading.Thread(target=self._serve, name="request", daemon=True).start()
                self._num_threads += 1
        return future

    def _serve(self) -> None:
        while True:
            with self._lock:
                if not self._waiting:
                    self._num_threads -= 1
                    return
                _, _, future, request = heapq.heappop(self._waiting)
            _resolve(future, request)


def _resolve[T](future: Future[T], function: Callable[[], T]) -> None:
    try:
        future.set_result(function())
    except BaseException as error:  # a canceled clip raises KeyboardInterrupt
        future.set_exception(error)


@cache
def get_request_pool(address: str, size: int) -> RequestPool:
    return RequestPool(size)


on_fork(in_child=get_request_pool.cache_clear)
