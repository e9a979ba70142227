"""A connectivity check, so that an offline machine gets one clear error instead of a series of retries."""

import logging
import queue
import socket
import time
import urllib.parse
from contextlib import suppress
from queue import SimpleQueue
from threading import Thread
from typing import Any

from .._utils.signals import POLL_SECONDS, raise_if_stopped
from ..storage.http.connection import explain_skipped_proxy, get_proxy
from ..storage.http.retries import is_temporary_dns_failure

log = logging.getLogger(__name__)

PATIENCE_SECONDS = 3.0  # after this, log that we are waiting, or give up if the download is optional
CONNECT_SECONDS = 15.0  # same as pip
LOOKUP_PAUSES_SECONDS = (0.5, 1.0)  # between DNS lookups
LOOKUP_RETRY_SECONDS = 25.0  # no retries after this: a lookup takes 30 s if no name server responds
PORTS = {"http": 80, "https": 443, "socks4": 1080, "socks5": 1080, "socks5h": 1080}

Results = SimpleQueue[OSError | None]  # None means success


def check_reachable(url: str, *, with_socks: bool = False, is_optional: bool = False) -> None:
    """Raise OSError unless a TCP connection to the URL's host, or to its proxy, can be opened.

    A DNS lookup may take as long as the system's resolver allows, and is retried after a temporary failure.

    Args:
        with_socks: Whether the library that will download supports SOCKS proxies.
        is_optional: Whether the caller can do without the server. If so, try once, for at most `PATIENCE_SECONDS`.
    """
    proxy = get_proxy(url, with_socks=with_socks)
    target = proxy or urllib.parse.urlsplit(url)
    host = target.hostname or ""
    port = target.port or PORTS.get(target.scheme, 443)
    label = f"{host}:{port}" if target.port else host
    if proxy:
        label = f"the proxy {label}"
    pauses = () if is_optional else LOOKUP_PAUSES_SECONDS
    result = Results()
    # A daemon thread, because DNS lookups cannot be interrupted.
    Thread(target=lambda: result.put(_connect(host, port, label, pauses)), daemon=True).start()
    try:
        failure = result.get(timeout=PATIENCE_SECONDS)
    except queue.Empty:
        if is_optional:
            raise TimeoutError(f"no network: no response from {label} within {PATIENCE_SECONDS:g} s") from None
        log.info("Waiting for a connection to %s", label)
        failure = _wait_for(result)
    if failure is not None:
        raise failure if proxy else OSError(f"{failure}{explain_skipped_proxy(url)}")


def _wait_for(result: Results) -> OSError | None:
    while True:
        raise_if_stopped()
        with suppress(queue.Empty):
            return result.get(timeout=POLL_SECONDS)


def _resolve(host: str, port: int, pauses: tuple[float, ...]) -> list[Any]:
    """Look up a host's addresses, retrying temporary DNS failures after each of the pauses (seconds)."""
    deadline = time.monotonic() + LOOKUP_RETRY_SECONDS
    for pause in pauses:
        try:
            return socket.getaddrinfo(host, port, type=socket.SOCK_STREAM)
        except socket.gaierror as error:
            if not is_temporary_dns_failure(error) or time.monotonic() > deadline:
                raise
        time.sleep(pause)
    return socket.getaddrinfo(host, port, type=socket.SOCK_STREAM)


def _connect(host: str, port: int, label: str, pauses: tuple[float, ...]) -> OSError | None:
    """Return None as soon as one of the host's addresses accepts a connection, or else the error.

    `label` names the host in messages. `pauses` are the seconds to wait before each retry of the DNS lookup.
    """
    try:
        addresses = {entry[4] for entry in _resolve(host, port, pauses)}  # the sockaddr of each `getaddrinfo` entry
    except (OSError, UnicodeError) as error:
        return OSError(f"no network: {label} cannot be found ({getattr(error, 'strerror', None) or error})")
    results = Results()  # a queue, into which each thread puts its error, or None for success
    for address in addresses:  # in parallel, because often only one of IPv4 and IPv6 works
        Thread(target=_open, args=(str(address[0]), port, results), daemon=True).start()
    failures = []
    for _ in addresses:
        failure = results.get()
        if failure is None:
            return None
        failures.append(failure)
    return OSError(f"no network: {label} cannot be reached ({failures[0].strerror or failures[0]})")


def _open(host: str, port: int, results: Results) -> None:
    try:
        socket.create_connection((host, port), timeout=CONNECT_SECONDS).close()
        results.put(None)
    except OSError as error:
        results.put(error)
