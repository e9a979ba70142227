"""The folder lock in object storage: one holder at a time, and dead processes do not block it."""

import socket
import threading
from contextlib import AbstractContextManager, ExitStack

import pytest

from support.mocks.s3_server import objects, put, s3
from video_features.storage import open_storage
from video_features.storage.locks import folder_lock

__all__ = ["s3"]
pytestmark = pytest.mark.slow


def try_lock(root: str, folder: str) -> AbstractContextManager[bool]:
    return folder_lock.folder_lock(open_storage(root), folder, 60, blocking=False)


def test_exactly_one_contender_gets_the_lock(s3: str) -> None:
    results, all_have_tried = [], threading.Barrier(3)

    def contend() -> None:
        with try_lock(s3, "several") as acquired:
            results.append(acquired)
            all_have_tried.wait(30)

    threads = [threading.Thread(target=contend) for _ in range(3)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    assert sorted(results) == [False, False, True]
    assert not objects(f"{s3}/several")


def test_lock_is_granted_in_arrival_order(s3: str, monkeypatch: pytest.MonkeyPatch) -> None:
    with ExitStack() as stack:
        results = [stack.enter_context(try_lock(s3, "later")) for _ in range(2)]
    assert results == [True, False]


def test_ticket_of_a_dead_process_is_removed(s3: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(folder_lock, "SETTLE_SECONDS", 0)
    put(f"{s3}/ended/{folder_lock.TICKET_PREFIX}{socket.gethostname()}~{2**22 + 1}~0", b"")
    with try_lock(s3, "ended") as acquired:
        assert acquired
    assert not objects(f"{s3}/ended")
