"""Resumable, verified HTTP downloads. If several processes need the same file, only the first one downloads it."""

import logging
import ssl
import sys
import time
import urllib.error
import urllib.request
from collections.abc import Callable
from http import HTTPStatus
from http.client import HTTPException
from pathlib import Path
from typing import Any

from tqdm import tqdm

from .._utils.text_tables import MAX_LABEL_CHARS, is_terminal, shorten_middle
from ..errors import WeightsError
from ..storage.atomic_write import atomic_replace, remove_file
from ..storage.http.connection import get_proxies, is_certificate_error, is_socks, ssl_context
from ..storage.http.retries import (
    RetryableError,
    call_with_retries,
    is_connection_lost,
    is_retryable_status,
    is_temporary_dns_failure,
)
from ..storage.links import replace_link
from ..storage.locks.file_lock import file_lock
from ..storage.paths.locations import display_location

log = logging.getLogger(__name__)

PAUSES_SECONDS = (1.0, 2.0, 4.0)  # between attempts, unless the server sends Retry-After
READ_TIMEOUT_SECONDS = 60.0
BLOCK_BYTES = 1 << 18
LOG_INTERVAL_SECONDS = 30.0  # for progress messages when there is no terminal for a progress bar
NETWORK_ERRORS = (urllib.error.URLError, HTTPException, ConnectionError, TimeoutError, ssl.SSLError)


def download_url(url: str, path: Path, *, check: Callable[[Path], object], resume: bool) -> None:
    """Download `url` to `path`, which appears only once the file is complete and has passed `check`.

    Args:
        check: Raises WeightsError if the downloaded file is not the expected one.
        resume: Whether to resume a previous run's partial download. Only safe if `check` verifies the content.

    Raises:
        OSError: The server is unreachable, returns an error, or keeps dropping the connection.
    """
    path.parent.mkdir(parents=True, exist_ok=True)
    lock = path.with_name(f"{path.name}.lock")
    message = "Waiting for another process that is downloading %s (lock: %s)"
    with file_lock(lock, on_wait=lambda: log.info(message, path, lock)):
        if path.is_file():
            log.debug("Another process has downloaded %s", path)
            return
        part = path.with_name(f"{path.name}.part")
        if not resume:
            remove_file(part)
        # The partial file may be from a different version, so if the check fails, start over once.
        attempts = 2 if _get_size(part) > 0 else 1
        for attempt in range(1, attempts + 1):
            _fetch(url, part, will_resume=resume)
            try:
                check(part)
                break
            except WeightsError:
                remove_file(part)
                if attempt == attempts:
                    raise
        atomic_replace(part, path)


def _fetch(url: str, part: Path, *, will_resume: bool) -> None:
    """Append to `part` with range requests until it has the length that the server reports."""
    failure = ""
    largest_size = _get_size(part)  # `part` shrinks if the server ignores ranges

    def fetch_rest() -> None:
        """Try once to download the remaining bytes. If another attempt may help, raise RetryableError."""
        nonlocal failure, largest_size
        if failure:  # the previous attempt's error message
            log.info("%s: %s; resuming from %d bytes", display_location(url), failure, _get_size(part))
        try:
            is_complete = _fetch_rest(url, part)
            if is_complete:
                return
            retryable = RetryableError("connection lost")
        except urllib.error.HTTPError as error:
            if not is_retryable_status(error.code):
                raise
            retryable = RetryableError(str(error), error.code, error.headers)
        except NETWORK_ERRORS as error:
            has_reached_server = largest_size > 0 or _get_size(part) > 0 or is_connection_lost(error)
            if not has_reached_server and not is_temporary_dns_failure(error):  # offline, or a wrong URL
                raise
            retryable = RetryableError(str(error))
        if _get_size(part) > largest_size:
            largest_size = _get_size(part)
            retryable.has_progressed = True
        failure = str(retryable)
        raise retryable

    try:
        call_with_retries(fetch_rest, url, PAUSES_SECONDS)
    except RetryableError as error:
        if will_resume and _get_size(part):
            raise OSError(f"{error}; the partial download is kept in {part}, and the next run resumes it") from error
        raise OSError(str(error)) from error


def _get_size(part: Path) -> int:
    return part.stat().st_size if part.exists() else 0


def _open(request: urllib.request.Request, timeout: float) -> Any:
    """Like `urlopen`, but honors ALL_PROXY, skips SOCKS proxies, and trusts the same certificates as pip."""
    proxies = urllib.request.getproxies()
    # Prefer plain `urlopen` where it works: the application may have installed an opener, such as for authentication.
    if "all" not in proxies and not any(map(is_socks, proxies.values())):
        try:
            return urllib.request.urlopen(request, timeout=timeout)
        except urllib.error.URLError as error:
            if not is_certificate_error(error):
                raise
    handlers = urllib.request.ProxyHandler(get_proxies()), urllib.request.HTTPSHandler(context=ssl_context())
    fresh = urllib.request.Request(request.full_url, headers=request.headers)  # proxy handlers modify requests
    return urllib.request.build_opener(*handlers).open(fresh, timeout=timeout)


def _fetch_rest(url: str, part: Path) -> bool:
    """Send one request and append the response to `part`. Return whether `part` is complete."""
    offset = _get_size(part)
    request = urllib.request.Request(url, headers={"User-Agent": "video_features"})
    if offset:
        request.add_header("Range", f"bytes={offset}-")
    try:
        response = _open(request, timeout=READ_TIMEOUT_SECONDS)
    except urllib.error.HTTPError as error:
        if error.code != HTTPStatus.REQUESTED_RANGE_NOT_SATISFIABLE:
            raise
        # The server has no bytes after `offset`, so `part` is complete or too long. The caller verifies it.
        error.close()
        return True
    with response:
        if response.status != HTTPStatus.PARTIAL_CONTENT:
            offset = 0  # the server ignored the range and sends the file from the start
        length = response.headers.get("Content-Length")
        total = None if length is None else offset + int(length)
        log.info("Downloading %s%s", display_location(url), "" if total is None else f" ({total / 1e6:.1f} MB)")
        _write_response(response, part, offset, total)
        if total is None:  # a response that is cut off within its headers has neither a length nor a body
            return _get_size(part) > offset
        return _get_size(part) == total


def _write_response(response: Any, part: Path, offset: int, total: int | None) -> None:
    """Write a response to `part` from `offset` on. Show a progress bar or, without a terminal, log the progress."""
    replace_link(part)
    with (
        part.open("ab" if offset else "wb") as file,
        tqdm(
            total=total,
            initial=offset,
            unit="B",
            unit_scale=True,
            desc=shorten_middle(part.stem, MAX_LABEL_CHARS),
            leave=False,
            dynamic_ncols=True,
            disable=not is_terminal(sys.stderr),
        ) as bar,
    ):
        logged_at = time.monotonic()
        while block := response.read1(BLOCK_BYTES):  # `read` would lose a partial block on a reset
            file.write(block)
            bar.update(len(block))
            if bar.disable and time.monotonic() - logged_at > LOG_INTERVAL_SECONDS:
                logged_at = time.monotonic()
                of_total = "" if total is None else f" of {total / 1e6:.1f}"
                log.info("Downloading %s: %.1f%s MB so far", part.stem, file.tell() / 1e6, of_total)
