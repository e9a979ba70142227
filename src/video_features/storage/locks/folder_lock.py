"""An inter-process lock on a folder that also works in object storage.

Object storage has no locks, so each process writes an empty "ticket" file, waits, and lists all tickets. The oldest
ticket of a live process wins, with ties broken by name:

    .turn-hostA~41~9c…          12:00:03   holds the lock
    .turn-hostA~41~9c…~alive    12:05:03   its heartbeat
    .turn-hostB~77~e2…          12:06:10   does not get the lock
"""

import logging
import os
import posixpath
import socket
import threading
import time
import uuid
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import datetime
from typing import NamedTuple

from ..._utils.logs import log_and_ignore
from ...errors import OutputError
from ..base import PACKING_LOCK_NAME, Storage
from .claims import hold_claim
from .leases import is_process_dead

log = logging.getLogger(__name__)

TICKET_PREFIX, HEARTBEAT_SUFFIX = ".turn-", "~alive"
SETTLE_SECONDS = 2.0  # object timestamps have a resolution of one second
HEARTBEAT_SECONDS = 300.0
STALE_SECONDS = 1800.0  # a ticket expires after this long without a heartbeat


class _TicketName(NamedTuple):
    """The file name of a ticket, which names the process that has written it."""

    host: str
    pid: int
    token: str

    def __str__(self) -> str:
        return f"{TICKET_PREFIX}{self.host}~{self.pid}~{self.token}"

    @classmethod
    def parse(cls, name: str) -> _TicketName:
        host, pid, token = name.removeprefix(TICKET_PREFIX).split("~")
        return cls(host, int(pid), token)


@contextmanager
def folder_lock(storage: Storage, folder: str, lease_seconds: float, *, blocking: bool) -> Iterator[bool]:
    """Lock a folder for the duration of the block, and yield whether that succeeded.

    `lease_seconds` and `blocking` apply only to local folders. In object storage, this yields False instead of waiting
    for another process to release the lock.
    """
    root = storage.local_path("")
    if root is not None:
        with hold_claim(root, root / folder / PACKING_LOCK_NAME, lease_seconds, blocking=blocking) as acquired:
            yield acquired
        return
    # In object storage, each process writes a ticket file, and the process with the oldest ticket holds the lock.
    ticket = f"{folder}/{_TicketName(socket.gethostname(), os.getpid(), uuid.uuid4().hex)}"
    released = threading.Event()
    heartbeat = threading.Thread(target=_send_heartbeats, args=[storage, ticket, released], daemon=True)
    try:
        storage.write(ticket, b"")
        heartbeat.start()
        time.sleep(SETTLE_SECONDS)  # timestamps are coarse, so wait for any tickets that get the same time
        _, oldest_ticket = min(_live_tickets(storage, folder), default=(None, ""))
        yield oldest_ticket == ticket
    finally:
        released.set()
        if heartbeat.is_alive():
            heartbeat.join()
        _remove(storage, ticket)


def _remove(storage: Storage, ticket: str) -> None:
    with log_and_ignore(OutputError, log, "Cannot remove %s", ticket):  # it will expire
        storage.remove([ticket, ticket + HEARTBEAT_SUFFIX])


def _send_heartbeats(storage: Storage, ticket: str, released: threading.Event) -> None:
    while not released.wait(HEARTBEAT_SECONDS):
        with log_and_ignore(OutputError, log, "Missed a heartbeat of %s", ticket):  # the next one may succeed
            storage.write(ticket + HEARTBEAT_SUFFIX, b"")


def _live_tickets(storage: Storage, folder: str) -> Iterator[tuple[datetime, str]]:
    """Yield (creation time, name) for the tickets of live processes, and remove the stale ones.

    A ticket is a file with which a process asks for the folder's lock. The process shows that it is alive by rewriting
    a heartbeat file next to its ticket.

    The newest timestamp serves as the server's current time, because this process has just written its ticket.
    """
    stats = storage.stat_files(folder, recursive=False)
    times = {name: stat.modified for name, stat in stats.items() if posixpath.basename(name).startswith(TICKET_PREFIX)}
    for name, created in times.items():
        if name.endswith(HEARTBEAT_SUFFIX):
            continue
        last_heartbeat = times.get(name + HEARTBEAT_SUFFIX, created)
        if _is_stale(name, last_heartbeat, now=max(times.values())):
            _remove(storage, name)
        else:
            yield created, name


def _is_stale(ticket: str, last_heartbeat: datetime, now: datetime) -> bool:
    host, pid, _ = _TicketName.parse(posixpath.basename(ticket))
    seconds = (now - last_heartbeat).total_seconds()
    return seconds > STALE_SECONDS or is_process_dead(host, pid)
