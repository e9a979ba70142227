"""The connection between the scheduling process and a worker process. It carries messages and the worker's log.

    parent                                     worker
    Channel.send     ------ requests ------>   a reader thread, then WorkerChannel.receive
    Channel.receive  <------ replies -------   WorkerChannel.send, from any thread
    LogRelay         <---- log messages ----   `logging`, from any thread

Log messages never reach the caller of `receive`, so they cannot be mistaken for a reply.
"""

from __future__ import annotations

import logging
import pickle
import threading
import time
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from queue import Empty
from typing import Any

from ..._utils.logs import PACKAGE, get_record_message, route_hub_logs
from ..._utils.message_queue import MessageQueue
from ...messages import LOGGED_BY_PARENT

LOG_HISTORY_SIZE = 1000  # how many recent log messages are checked for repeats


class ChannelClosed(Exception):
    """The process at the other end has closed the connection, or has died."""


@dataclass(frozen=True)
class LogMessage:
    logger: str
    level: int
    message: str


class LogForwarder(logging.Handler):
    """Passes on this package's log messages, and the warnings of other packages."""

    def __init__(self, send: Callable[[LogMessage], object]) -> None:
        super().__init__()
        self._send = send

    def emit(self, record: logging.LogRecord) -> None:
        if getattr(record, LOGGED_BY_PARENT, False):
            return
        if record.name.partition(".")[0] == PACKAGE or record.levelno >= logging.WARNING:
            with suppress(ChannelClosed):  # the worker notices with its next reply
                self._send(LogMessage(record.name, record.levelno, get_record_message(record)))


class LogRelay:
    """Logs the messages of workers in this process, without repeats, as when all workers load one model.

    Args:
        on_step: Called with each message at the level INFO.
    """

    def __init__(self, on_step: Callable[[str], object] = lambda message: None) -> None:
        self._on_step = on_step
        self._history: deque[str] = deque(maxlen=LOG_HISTORY_SIZE)

    def log(self, worker: str, entry: LogMessage) -> None:
        logger = logging.getLogger(entry.logger)
        if entry.level < logging.INFO:  # for a diagnosis, it matters which workers say it
            logger.log(entry.level, "[%s] %s", worker, entry.message)
        elif entry.message not in self._history:
            self._history.append(entry.message)
            logger.log(entry.level, "%s", entry.message)
            if entry.level == logging.INFO:
                self._on_step(entry.message)


class _Sender:
    """Writes each message in one piece, whichever threads send at the same time."""

    def __init__(self, connection: Any) -> None:
        self.connection = connection  # its type differs by platform
        self._lock = threading.RLock()
        self._outbox: deque[bytes] = deque()
        self._is_writing = False
        self._is_broken = False

    def send(self, message: object) -> None:
        """Send a message. Raises ChannelClosed, or the error of pickling, after which the channel still works."""
        frame = pickle.dumps(message)
        with self._lock:
            if self._is_broken:
                raise ChannelClosed
            self._outbox.append(frame)
            if not self._is_writing:  # or else a finalizer is logging in the middle of this thread's own write
                self._write_outbox()

    def _write_outbox(self) -> None:
        self._is_writing = True
        try:
            while self._outbox:
                self.connection.send_bytes(self._outbox.popleft())
        except OSError as error:
            self._is_broken = True
            raise ChannelClosed from error
        except BaseException:  # an interrupt may have left half a message, which nothing can follow
            self._is_broken = True
            raise
        finally:
            self._is_writing = False


class Channel(_Sender):
    """The parent's end. `connection` can be passed to `multiprocessing.connection.wait`."""

    def receive(self, on_log: Callable[[LogMessage], object], timeout: float | None = None) -> Any:
        """Return the next reply, or None after `timeout` seconds. Raises ChannelClosed."""
        deadline = None if timeout is None else time.monotonic() + timeout
        while True:
            remaining = None if deadline is None else max(0.0, deadline - time.monotonic())
            try:
                if not self.connection.poll(remaining):
                    return None
                frame = self.connection.recv_bytes()
            except (EOFError, OSError) as error:
                raise ChannelClosed from error
            message = pickle.loads(frame)
            if not isinstance(message, LogMessage):
                return message
            on_log(message)

    def close(self) -> None:
        self.connection.close()


class WorkerChannel(_Sender):
    """The worker's end.

    A thread reads continuously. Otherwise, a parent that sends a large array and a worker that sends a large result
    would wait for each other forever.
    """

    def __init__(self, connection: Any) -> None:
        super().__init__(connection)
        self._inbox: MessageQueue[bytes] = MessageQueue()  # an empty frame marks the end
        threading.Thread(target=self._read, name="channel", daemon=True).start()

    def forward_logs(self) -> None:
        """Send all that this process logs to the parent."""
        logging.getLogger().handlers = [LogForwarder(self.send)]
        route_hub_logs()

    def receive(self, timeout: float | None = None) -> Any:
        """Return the next request, or None after `timeout` seconds. Raises ChannelClosed."""
        try:
            frame = self._inbox.get(timeout=timeout)
        except Empty:
            return None
        if not frame:
            raise ChannelClosed
        return pickle.loads(frame)

    def _read(self) -> None:
        try:
            with suppress(EOFError, OSError):
                while True:
                    self._inbox.put(self.connection.recv_bytes())
        finally:
            self._inbox.put(b"")
