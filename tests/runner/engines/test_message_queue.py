"""The queue between threads: timeouts hold, and no item waits while a reader sleeps."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor
from queue import Empty

import pytest

from video_features._utils.message_queue import MessageQueue


@pytest.mark.parametrize("timeout", [0, 1e-9])
def test_a_timeout_that_expires_at_once_does_not_block(timeout: float) -> None:
    """Here, `queue.SimpleQueue` blocks in Python 3.10, and with the second timeout also in 3.11 and 3.12."""
    messages = MessageQueue[int]()

    def poll() -> None:
        for number in range(1000):
            messages.put(number)
            assert messages.get(timeout) == number
            with pytest.raises(Empty):
                messages.get(timeout)

    with ThreadPoolExecutor(1) as pool:
        try:
            pool.submit(poll).result(timeout=60)
        finally:
            messages.put(-1)  # ends a blocked call


def test_a_burst_of_items_wakes_every_reader() -> None:
    messages = MessageQueue[int]()
    with ThreadPoolExecutor(4) as pool:
        for _ in range(100):
            readers = [pool.submit(messages.get, 60) for _ in range(4)]
            for number in range(4):
                messages.put(number)
            assert sorted(reader.result() for reader in readers) == [0, 1, 2, 3]
