"""Retries transient failures of HTTP and Hugging Face Hub requests, honoring `Retry-After` and rate limits."""

import logging
import math
import random
import re
import socket
import time
import urllib.parse
from collections.abc import Callable, Mapping, Sequence
from email.message import Message
from email.utils import parsedate_to_datetime
from http import HTTPStatus
from typing import NamedTuple

from ..._utils.signals import POLL_SECONDS, raise_if_stopped
from ...errors import iter_causes, one_line_message
from ..paths.locations import display_location
from .hub_timeouts import cap_hub_timeouts

log = logging.getLogger(__name__)

Headers = Mapping[str, str] | Message

# Must stay below the default `stall_limit_seconds` (600), or a waiting worker would be mistaken for a hung decoder.
MAX_RETRY_WAIT_SECONDS = 300.0
LOGGED_WAIT_SECONDS = 5.0  # only longer waits are logged
JITTER = 0.2  # waits are extended by up to this fraction, so that processes do not all retry at the same moment
HUB_PAUSES_SECONDS = (0.5, 1.0)  # between attempts, unless the Hub sends Retry-After


class Deadline(NamedTuple):
    """Limits retries by time instead of by number. Waits are then not logged, which is left to the caller.

    Attributes:
        seconds: How long to retry after the first failure. A `Retry-After` beyond that ends the retries at once.
        get_answered_at: Returns the `time.monotonic()` of the server's last answer to any request. After HTTP 429,
            `seconds` count from that answer: the server works, and other requests have only used up its quota.
    """

    seconds: float
    get_answered_at: Callable[[], float] = lambda: -math.inf

    def is_missed(self, error: RetryableError, failing_since: float, limited_until: float) -> bool:
        """`failing_since` is the request's first failure, and `limited_until` the end of its last wait for a quota."""
        now = time.monotonic()
        retry_after = error.retry_after or 0.0
        if error.status != HTTPStatus.TOO_MANY_REQUESTS:
            return now + retry_after >= max(failing_since, limited_until) + self.seconds
        unanswered_seconds = now - max(failing_since, self.get_answered_at())
        return unanswered_seconds >= self.seconds or retry_after >= self.seconds


class RetryableError(OSError):
    """A transient request failure. `status` and `retry_after` (in seconds) are None unless the server sent them."""

    has_progressed = False  # whether a download got further than in all earlier attempts

    def __init__(self, reason: str, status: int | None = None, headers: Headers | None = None) -> None:
        super().__init__(reason)
        self.status = status
        self.retry_after = _parse_retry_after(headers or {})


# Per-host state, shared by all requests of this process.
_refused_since: dict[str, float] = {}  # when each host first sent Retry-After since its last successful response
_rate_limited_until: dict[str, float] = {}  # set by HTTP 429 only, because a 503 may concern a single file


def is_retryable_status(status: int) -> bool:
    """Return True for 408, 429, and 5xx except 501."""
    return status in (408, 429) or (status >= 500 and status != 501)


def is_temporary_dns_failure(error: BaseException) -> bool:
    """Return whether the resolver did not respond, as opposed to reporting that the name does not exist."""
    return any(isinstance(cause, socket.gaierror) and cause.errno == socket.EAI_AGAIN for cause in iter_causes(error))


def is_connection_lost(error: BaseException) -> bool:
    """Return whether the server accepted a connection, but closed it before the end of its response."""
    import ssl
    from http.client import BadStatusLine, IncompleteRead

    closed = (ConnectionResetError, ConnectionAbortedError, BrokenPipeError, ssl.SSLEOFError)
    truncated = (BadStatusLine, IncompleteRead)
    # httpx's error is matched by name, because the HTTP client of huggingface_hub depends on its version.
    return any(
        isinstance(cause, closed + truncated) or type(cause).__name__ == "RemoteProtocolError"
        for cause in iter_causes(error)
    )


def format_http_status(status: int) -> str:
    """Return a status with its reason phrase: `404 Not Found`."""
    phrase = HTTPStatus(status).phrase if status in HTTPStatus.__members__.values() else ""
    return f"{status} {phrase}".strip()


def call_with_retries[T](
    request: Callable[[], T],
    url: str,
    pauses: Sequence[float],
    *,
    max_wait: float = MAX_RETRY_WAIT_SECONDS,
    deadline: Deadline | None = None,
) -> T:
    """Call `request`, retrying while it raises RetryableError. The last failure is re-raised.

    Args:
        url: Identifies the host, whose rate limit all requests share.
        pauses: Seconds before each retry. `Retry-After` can extend the pauses and add retries. An attempt that
            has progressed does not count, and the pauses start over.
        max_wait: The longest total wait for `Retry-After`, in seconds. After a host has refused requests for this
            long, its `Retry-After` is ignored until a request succeeds.
        deadline: Retry until then, repeating the last pause.
    """
    host = url_host(url)
    waited = 0.0
    attempts = 0
    failing_since = math.inf
    limited_until = -math.inf
    log_level = logging.WARNING if deadline is None else logging.DEBUG
    while True:
        attempts += 1
        # If any request to this host was rate limited, first wait until that limit ends.
        cooldown = _rate_limited_until.get(host, 0.0) - time.monotonic()
        if 0 < cooldown <= max_wait - waited:
            waited += cooldown
            _wait(cooldown, f"{host}: too many requests", log_level)
        try:
            result = request()
        except RetryableError as error:
            if error.has_progressed:
                attempts, waited = 0, 0.0
                _refused_since.pop(host, None)
                _wait(pauses[0], f"{host}: {error}", log_level)
                continue
            now = time.monotonic()
            retry_after = error.retry_after
            failing_since = min(failing_since, now)
            if deadline is not None and deadline.is_missed(error, failing_since, limited_until):
                raise
            # Time that other requests have already spent waiting for this host also counts toward `max_wait`.
            refused_seconds = 0.0 if retry_after is None else _record_refusal(host, now)
            spent_seconds = max(waited, refused_seconds)
            pause = pauses[min(attempts, len(pauses)) - 1]  # the last pause repeats
            # Honor `Retry-After` while the wait fits in `max_wait`, even if all `pauses` are used up.
            if retry_after is not None and spent_seconds + max(retry_after, pause) <= max_wait:
                pause = max(retry_after, pause)
                if error.status == HTTPStatus.TOO_MANY_REQUESTS:
                    _rate_limited_until[host] = now + retry_after
            elif deadline is None and attempts > len(pauses):
                advice = f"; retry in {retry_after:.0f} s" if retry_after else ""
                error.args = (f"{error}, after {attempts} tries{advice}",)
                raise
            waited += pause
            _wait(pause, f"{host}: {error}", log_level)
            if error.status == HTTPStatus.TOO_MANY_REQUESTS:
                limited_until = time.monotonic()
        else:
            _refused_since.pop(host, None)
            return result


def _record_refusal(host: str, now: float) -> float:
    """Record that a host has sent Retry-After, and return how many seconds it has been refusing requests."""
    since = _refused_since.setdefault(host, now)
    if now - since > 2 * MAX_RETRY_WAIT_SECONDS:  # the host may have recovered while this process was idle
        _refused_since[host] = now
        return 0.0
    return now - since


def url_host(url: str) -> str:
    """Return a URL's `host[:port]`, without credentials."""
    return urllib.parse.urlsplit(display_location(url)).netloc


def call_hub_with_retries[T](
    request: Callable[[], T], pauses: Sequence[float] = HUB_PAUSES_SECONDS, *, is_download: bool = False
) -> T:
    """Call a `huggingface_hub` function through `call_with_retries`.

    With `is_download`, HTTP 408 and 429 are not retried here, because the library's download functions retry them.
    """
    from huggingface_hub import constants
    from huggingface_hub.errors import HfHubHTTPError

    def attempt() -> T:
        """Make the request once, and convert a temporary failure to RetryableError."""
        try:
            return with_pip_certificates(request)
        except HfHubHTTPError as error:
            status = 0 if error.response is None else error.response.status_code
            # The library's download functions have already retried 408 and 429.
            if not is_retryable_status(status) or (is_download and status < 500):
                raise
            reason = f"the Hub returned {format_http_status(status)}"
            raise RetryableError(reason, status, error.response.headers) from error
        except Exception as error:  # the type depends on the library's HTTP client
            if not is_temporary_dns_failure(error) and not is_connection_lost(error):
                raise
            raise RetryableError(one_line_message(error)) from error

    return call_with_retries(attempt, constants.ENDPOINT, pauses, max_wait=max(MAX_RETRY_WAIT_SECONDS, sum(pauses)))


def with_pip_certificates[T](request: Callable[[], T]) -> T:
    """Call a `huggingface_hub` function, and retry with `ssl_context` if it rejects the server's certificate.

    The retry replaces the library's HTTP client for the whole process, so the default client is tried first.
    """
    import huggingface_hub

    from .connection import check_hub_proxies, is_certificate_error, ssl_context

    cap_hub_timeouts()
    check_hub_proxies()
    try:
        return request()
    except Exception as error:
        if not is_certificate_error(error):
            raise
    old_client = huggingface_hub.get_session()
    huggingface_hub.set_client_factory(
        lambda: type(old_client)(
            verify=ssl_context(), event_hooks=old_client.event_hooks, follow_redirects=True, timeout=None
        )
    )
    huggingface_hub.constants.HF_HUB_DISABLE_XET = True  # Xet downloads would bypass the new client
    return request()


def _parse_retry_after(headers: Headers) -> float | None:
    """Return the delay in seconds that the server requests, or None if it is absent or malformed."""
    # In `RateLimit`, `r` is the number of remaining requests, and `t` the seconds until the limit resets.
    if match := re.search(r";r=0;t=(\d+)", headers.get("RateLimit", "")):  # sent by the Hugging Face Hub
        return float(match[1])
    value = headers.get("Retry-After", "").strip()
    if value.isdecimal():
        return float(value)
    try:  # otherwise the value is an HTTP date
        # Prefer the server's clock, which may differ from ours.
        now = parsedate_to_datetime(headers["Date"]).timestamp() if "Date" in headers else time.time()
        return max(0.0, parsedate_to_datetime(value).timestamp() - now)
    except ValueError:
        return None


def _wait(seconds: float, reason: str, log_level: int) -> None:
    """Sleep with jitter, raising KeyboardInterrupt as soon as this thread is canceled."""
    if seconds > LOGGED_WAIT_SECONDS:
        log.log(log_level, "%s; retrying in %.0f s", reason, seconds)
    end = time.monotonic() + seconds * random.uniform(1, 1 + JITTER)
    remaining = end - time.monotonic()
    while remaining > 0:
        raise_if_stopped()
        time.sleep(min(remaining, POLL_SECONDS))
        remaining = end - time.monotonic()
