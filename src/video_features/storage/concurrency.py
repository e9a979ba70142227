"""An ordered, threaded `map` that hides the request latency of object storage."""

import threading
from collections import deque
from collections.abc import Callable, Generator, Iterable
from concurrent.futures import Future
from queue import SimpleQueue

from .._utils.signals import set_stop_condition, wait_for_result


def map_concurrently[Item, T](function: Callable[[Item], T], items: Iterable[Item], max_workers: int) -> Generator[T]:
    """Yield `function(item)` in order, computed slightly ahead in threads. With one worker, this is a plain `map`.

    If a call raises, the calls that are still running finish before the error propagates. A KeyboardInterrupt
    propagates at once, because a network request may hang.
    """
    if max_workers == 1:
        yield from map(function, items)
        return
    pool = _DaemonThreadPool(function, max_workers)
    max_pending = 2 * max_workers
    pending = deque[Future[T]]()
    try:
        for item in items:
            pending.append(pool.submit(item))
            while pending and (len(pending) > max_pending or pending[0].done()):
                yield wait_for_result(pending.popleft())
        while pending:
            yield wait_for_result(pending.popleft())
    except Exception:
        pool.stop()
        pool.join()
        raise
    finally:
        pool.stop()


class _DaemonThreadPool[Item, T]:
    """Calls a function in threads. Unlike with ThreadPoolExecutor, Python does not wait for the threads at exit."""

    def __init__(self, function: Callable[[Item], T], max_workers: int) -> None:
        self._function = function
        self._max_workers = max_workers
        self._stopped = threading.Event()
        self._calls: SimpleQueue[tuple[Future[T], Item] | None] = SimpleQueue()  # None ends a thread
        self._threads: list[threading.Thread] = []

    def submit(self, item: Item) -> Future[T]:
        future: Future[T] = Future()
        self._calls.put((future, item))
        if len(self._threads) < self._max_workers:
            thread = threading.Thread(target=self._work, daemon=True)
            self._threads.append(thread)
            thread.start()
        return future

    def stop(self) -> None:
        """Tell each thread to end after its current call."""
        self._stopped.set()
        for _ in self._threads:
            self._calls.put(None)

    def join(self) -> None:
        for thread in self._threads:
            thread.join()

    def _work(self) -> None:
        set_stop_condition(self._stopped.is_set)
        while not self._stopped.is_set():
            call = self._calls.get()
            if call is None:
                return
            future, item = call
            try:
                future.set_result(self._function(item))
            except BaseException as error:
                future.set_exception(error)
