"""A scriptable HTTP server or proxy, proxy environment variables, and a fake clock."""

import http.server
import ssl
import sys
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any

import pytest

from video_features.storage.http import retries

Answer = Callable[["Request"], None]


class Request(http.server.BaseHTTPRequestHandler):
    """One request. `answer` writes the response; `log` lists the requests so far as (method, path).

    For a proxy, the path is the full URL, and `HOST:PORT` with CONNECT.
    """

    protocol_version = "HTTP/1.1"
    answer: Answer
    log: list[tuple[str, str]]
    body: bytes

    def do_GET(self) -> None:
        self.body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        self.log.append((self.command, self.path))
        self.close_connection = True
        type(self).answer(self)

    do_HEAD = do_POST = do_CONNECT = do_GET

    def log_message(self, *_: object) -> None:
        pass

    def send(self, status: int, body: bytes = b"", **headers: Any) -> None:
        """Send a response with a Content-Length. In header names, `_` stands for `-`."""
        self._start(status, {"Content-Length": len(body), **headers})
        if self.command != "HEAD":
            self.wfile.write(body)

    def send_in_chunks(self, body: bytes, *, is_whole: bool = True) -> None:
        """Send a chunked response, optionally without the terminating chunk."""
        self._start(200, {"Transfer-Encoding": "chunked"})
        if self.command == "GET":
            self.wfile.write(b"%x\r\n%b\r\n" % (len(body), body) + (b"0\r\n\r\n" if is_whole else b""))

    def send_part(self, body: bytes) -> None:
        """Send the requested range, or everything."""
        if "Range" not in self.headers:
            self.send(200, body, Accept_Ranges="bytes")
            return
        start, end = (int(text) for text in self.headers["Range"].removeprefix("bytes=").split("-"))
        part = body[start : end + 1]
        self.send(206, part, Content_Range=f"bytes {start}-{start + len(part) - 1}/{len(body)}")

    def _start(self, status: int, headers: dict[str, Any]) -> None:
        self.send_response(status)
        for name, value in {"Connection": "close", **headers}.items():
            self.send_header(name.replace("_", "-"), str(value))
        self.end_headers()


class QuietServer(http.server.ThreadingHTTPServer):
    """Prints no traceback if a client hangs up, as many tests make it do."""

    request_queue_size = 128

    def handle_error(self, request: Any, client_address: Any) -> None:
        if not isinstance(sys.exc_info()[1], ConnectionError):
            super().handle_error(request, client_address)


@contextmanager
def serving(answer: Answer, tls: ssl.SSLContext | None = None) -> Iterator[tuple[str, list[tuple[str, str]]]]:
    """Serve on this machine, in a thread. Yields `http[s]://127.0.0.1:PORT` and the list of requests."""
    log: list[tuple[str, str]] = []
    handler = type("Handler", (Request,), {"answer": staticmethod(answer), "log": log})
    with QuietServer(("127.0.0.1", 0), handler) as server:
        if tls is not None:
            server.socket = tls.wrap_socket(server.socket, server_side=True)
        thread = threading.Thread(target=server.serve_forever, kwargs={"poll_interval": 0.02}, daemon=True)
        thread.start()
        yield f"{'https' if tls else 'http'}://127.0.0.1:{server.server_address[1]}", log
        server.shutdown()


def set_proxies(monkeypatch: pytest.MonkeyPatch, **variables: str) -> None:
    """Set the environment variables of proxies, such as `https_proxy`, and remove all others."""
    for name in ("http_proxy", "https_proxy", "all_proxy", "no_proxy"):
        monkeypatch.delenv(name, raising=False)
        monkeypatch.delenv(name.upper(), raising=False)
    for name, value in variables.items():
        monkeypatch.setenv(name, value)


class Clock:
    """A fake `time` module for `retries`, which advances only during sleeps. `waited` is their total in seconds."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self.waited = 0.0
        monkeypatch.setattr(retries, "time", self)

    def monotonic(self) -> float:
        return self.waited

    def time(self) -> float:
        return time.time() + self.waited

    def sleep(self, seconds: float) -> None:
        self.waited += seconds
