"""The connection between the scheduling process and a worker process. It carries messages and the worker's log.

    parent                                     worker
    Channel.send     ------ requests ------>   a reader thread, then WorkerChannel.receive
    Channel.receive  <------ replies -------   WorkerChannel.send, from any thread
    LogRelay         <---- log messages ----   `logging`, from any thread

Log messages never reach the caller of `receive`, so they cannot be mistaken for a reply.
"""

import logging
import pickle
import threading
import time
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from queue import Empty, SimpleQueue
from typing import Any

from ..._utils.log_once import log_once
from ..._utils.logs import PACKAGE, get_record_message, route_hub_logs
from ..._utils.process import on_fork
from ...messages import LOG_TOPIC, LOGGED_BY_PARENT

LOG_HISTORY_SIZE = 1000  # how many recent log messages are checked for repeats


class ChannelClosed(Exception):
    """The process at the other end has closed the connection, or has died."""


@dataclass(frozen=True)
class LogMessage:
    logger: str
    level: int
    message: str
    topic: str = ""  # see `LOG_TOPIC`


class LogForwarder(logging.Handler):
    """Passes on this package's log messages, and the warnings of other packages."""

    def __init__(self, send: Callable[[LogMessage], object]) -> None:
        super().__init__()
        self._send = send

    def emit(self, record: logging.LogRecord) -> None:
        if getattr(record, LOGGED_BY_PARENT, False):
            return
        if record.name.partition(".")[0] == PACKAGE or record.levelno >= logging.WARNING:
            topic = getattr(record, LOG_TOPIC, "")
            # The worker will detect the closed channel when it sends its next reply.
            with suppress(ChannelClosed):
                self._send(LogMessage(record.name, record.levelno, get_record_message(record), topic))


class LogRelay:
    """Logs workers' messages in the parent process. A message that several workers send is logged only once."""

    def __init__(self) -> None:
        self._history: deque[str] = deque(maxlen=LOG_HISTORY_SIZE)

    def log(self, worker: str, entry: LogMessage) -> None:
        logger = logging.getLogger(entry.logger)
        key = entry.topic or entry.message
        # Debug messages are not deduplicated, because it matters which worker sent them.
        if entry.level < logging.INFO:
            logger.log(entry.level, "[%s] %s", worker, entry.message)
        elif entry.logger == log_once.__module__:  # the parent may have logged it too
            log_once(entry.message)
        elif key not in self._history:
            self._history.append(key)
            logger.log(entry.level, "%s", entry.message)


class _Sender:
    """Sends messages over a connection, without interleaving the bytes of messages from different threads."""

    def __init__(self, connection: Any) -> None:
        self.connection = connection  # its type differs by platform
        self._lock = threading.RLock()
        self._outbox: deque[bytes] = deque()
        self._is_writing = False
        self._is_broken = False

    def send(self, message: object) -> None:
        """Pickle and send a message. Raises ChannelClosed. After a pickling error, the channel is still usable."""
        frame = pickle.dumps(message)
        with self._lock:
            if self._is_broken:
                raise ChannelClosed
            self._outbox.append(frame)
            # A finalizer that logs can call `send` in the middle of this thread's own write. The write loop that is
            # already running then sends the new message.
            if not self._is_writing:
                self._write_outbox()

    def _write_outbox(self) -> None:
        """Send all queued messages. Any failure marks the channel as broken."""
        self._is_writing = True
        try:
            while self._outbox:
                self.connection.send_bytes(self._outbox.popleft())
        except OSError as error:
            self._is_broken = True
            raise ChannelClosed from error
        # An interrupt may have left a partial message in the pipe, so later messages could not be parsed.
        except BaseException:
            self._is_broken = True
            raise
        finally:
            self._is_writing = False


class Channel(_Sender):
    """The parent's end of the channel. Its `connection` can be passed to `multiprocessing.connection.wait`."""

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
    """The worker's end of the channel.

    A thread reads continuously. Otherwise, a parent that sends a large array and a worker that sends a large result
    would wait for each other forever.
    """

    def __init__(self, connection: Any) -> None:
        super().__init__(connection)
        # Pickled requests. Empty bytes mean that the connection was closed.
        self._inbox: SimpleQueue[bytes] = SimpleQueue()
        threading.Thread(target=self._read, name="channel", daemon=True).start()

    def forward_logs(self) -> None:
        """Send this process's log messages to the parent."""
        logging.getLogger().handlers = [LogForwarder(self.send)]
        on_fork(in_child=logging.getLogger().handlers.clear)  # a forked child has no channel, and prints its warnings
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
