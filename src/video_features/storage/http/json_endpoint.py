"""Exchanges JSON with exactly one server: no proxy is used, and no redirect is followed."""

import http.client
import io
import socket
import urllib.parse
from collections.abc import Callable, Mapping
from email.message import Message
from typing import Any, NamedTuple

from ..._utils.signals import POLL_SECONDS
from .connection import ssl_context

CONNECT_SECONDS = 10.0
MAX_REPLY_BYTES = 16_000_000


class HttpReply(NamedTuple):
    status: int
    headers: Message
    body: bytes  # at most one byte more than `MAX_REPLY_BYTES`


def send_request(
    url: urllib.parse.SplitResult,
    body: bytes | None,
    headers: Mapping[str, str],
    *,
    send_seconds: float,
    on_wait: Callable[[], None],
) -> HttpReply:
    """POST a JSON body, or GET without one. Raises OSError or `http.client.HTTPException` if the connection fails.

    Args:
        send_seconds: The time limit for sending the body.
        on_wait: Called several times per second until the reply is complete. It ends the wait by raising.
    """
    assert url.hostname is not None
    connection: http.client.HTTPConnection
    if url.scheme == "https":
        port = url.port or http.client.HTTPS_PORT
        connection = http.client.HTTPSConnection(url.hostname, port, timeout=CONNECT_SECONDS, context=ssl_context())
    else:
        connection = http.client.HTTPConnection(url.hostname, url.port or http.client.HTTP_PORT, CONNECT_SECONDS)
    target = urllib.parse.urlunsplit(("", "", url.path, url.query, ""))
    try:
        connection.connect()
        connection.sock.settimeout(send_seconds)
        send_error = None
        try:
            connection.request("GET" if body is None else "POST", target, body, dict(headers))
        except ConnectionError as error:  # a server may refuse a request, and hang up, before it has read the body
            send_error = error
        with http.client.HTTPResponse(_PollingReader(connection.sock, on_wait)) as response:  # type: ignore[arg-type]
            try:
                response.begin()
            except OSError as error:
                raise send_error or error from None
            data = response.read(MAX_REPLY_BYTES + 1)
        if response.length and len(data) <= MAX_REPLY_BYTES:  # `length` counts the bytes that are still due
            raise http.client.IncompleteRead(data, response.length)
        return HttpReply(response.status, response.headers, data)
    finally:
        connection.close()  # this also lets the server cancel an abandoned request


class _PollingReader(io.RawIOBase):
    """Reads from a socket in short waits. A socket's own file cannot be read again after a timeout."""

    def __init__(self, connection: socket.socket, on_wait: Callable[[], None]) -> None:
        connection.settimeout(POLL_SECONDS)
        self._connection = connection
        self._on_wait = on_wait

    def makefile(self, mode: str) -> io.BufferedReader:
        return io.BufferedReader(self)

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        while True:
            self._on_wait()
            try:
                return self._connection.recv_into(buffer)
            except TimeoutError as error:
                if error.errno is not None:  # the system has given up on the connection
                    raise
