"""An ordered, threaded `map` that hides the request latency of object storage."""

from __future__ import annotations

import threading
from collections import deque
from collections.abc import Callable, Generator, Iterable
from concurrent.futures import Future
from queue import SimpleQueue
from typing import TypeVar

from .._utils.signals import set_stop_condition, wait_for_result

T = TypeVar("T")
Item = TypeVar("Item")


def map_concurrently(
    function: Callable[[Item], T], items: Iterable[Item], max_workers: int
) -> Generator[T, None, None]:
    """Yield `function(item)` in order, computed slightly ahead in threads. With one worker, this is a plain `map`.

    After an error, running calls finish first. An interrupt does not wait for them, because a request may hang.
    """
    if max_workers == 1:
        yield from map(function, items)
        return
    stopped = threading.Event()
    calls: SimpleQueue[tuple[Future[T], Item] | None] = SimpleQueue()
    pending = deque[Future[T]]()
    threads: list[threading.Thread] = []

    def work() -> None:
        set_stop_condition(stopped.is_set)
        while not stopped.is_set():
            call = calls.get()
            if call is None:
                return
            future, item = call
            try:
                future.set_result(function(item))
            except BaseException as error:
                future.set_exception(error)

    def stop() -> None:
        stopped.set()
        for _ in threads:
            calls.put(None)

    try:
        for item in items:
            pending.append(Future())
            calls.put((pending[-1], item))
            if len(threads) < max_workers:
                # Not ThreadPoolExecutor: Python joins its threads at exit.
                threads.append(threading.Thread(target=work, daemon=True))
                threads[-1].start()
            while pending and (len(pending) > 2 * max_workers or pending[0].done()):
                yield wait_for_result(pending.popleft())
        while pending:
            yield wait_for_result(pending.popleft())
    except Exception:
        stop()
        for thread in threads:
            thread.join()
        raise
    finally:
        stop()
