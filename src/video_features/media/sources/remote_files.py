"""Reads files from HTTP servers and object storage through fsspec, and explains network errors.

Decoders need random access. If a server does not support range requests, the file is first downloaded to a temporary
file.
"""

import logging
import os
import shutil
import socket
import tempfile
from collections.abc import Callable
from contextlib import nullcontext, suppress
from functools import partial
from typing import IO, TYPE_CHECKING, Any, cast

from ..._utils.logs import warn_if_slow
from ...errors import MediaError, VideoFeaturesError, format_exception
from ...storage.filesystems import READ_TIMEOUT_SECONDS, describe_url_error, open_filesystem
from ...storage.http.connection import CERTIFICATE_ADVICE, explain_skipped_proxy, get_proxy, is_certificate_error
from ...storage.http.retries import (
    MAX_RETRY_WAIT_SECONDS,
    RetryableError,
    call_with_retries,
    format_http_status,
    is_retryable_status,
    is_temporary_dns_failure,
    url_host,
)
from ...storage.paths.locations import LIVE_PIPE_ADVICE, LIVE_STREAM_MESSAGE, display_location, is_http_url, is_redacted

if TYPE_CHECKING:
    import aiohttp


log = logging.getLogger(__name__)

RETRY_PAUSES_SECONDS = (1.0, 3.0)  # before the second and third attempt, unless the server sends Retry-After
MAX_COPY_BYTES = 4 << 30  # limit for a temporary download
DISK_RESERVE_BYTES = 256 << 20  # disk space that such a download must leave free
BLOCK_BYTES = 1 << 20
HTML_TYPES = ("text/html", "application/xhtml+xml")
MJPEG_STREAM_TYPE = "multipart/x-mixed-replace"
# MJPEG has no timestamps. Without this option, ffmpeg would assume 25 fps.
MJPEG_STREAM_MESSAGE = LIVE_STREAM_MESSAGE.replace("-i URL", "-use_wallclock_as_timestamps 1 -i URL")


def get_remote_size(url: str) -> int | None:
    """Return the size of a file in bytes. Raises MediaError if it does not exist.

    Returns None if the server reports no size, or asks to retry later with a Retry-After header. This function does not
    wait for such a server; `open_remote` does.
    """
    fs, path = open_filesystem(url, error=MediaError)
    if is_http_url(url):
        try:
            return _with_retries(url, partial(fs.info, path), max_wait=0)["size"]
        except MediaError as error:
            if isinstance(error.__context__, RetryableError) and error.__context__.retry_after is not None:
                return None
            raise
    with _open_object(url, fs, path) as file:
        return getattr(file, "size", None)


def read_remote(url: str, start: int | None = None, end: int | None = None) -> bytes:
    """Return the content of a file, or its bytes from `start` to `end`."""
    fs, path = open_filesystem(url, error=MediaError)
    content: bytes = _with_retries(url, partial(fs.cat_file, path, start=start, end=end))
    has_ignored_range = end is not None and len(content) > end - (start or 0)
    return content[start:end] if has_ignored_range else content


def resolve_redirects(url: str) -> str:
    fs, path = open_filesystem(url, error=MediaError)
    return str(_with_retries(url, partial(fs.info, path)).get("url", url))


def open_remote(url: str, *, reads_ahead: bool = True) -> IO[bytes]:
    """Open a URL for random access. Raises MediaError if that fails.

    Args:
        reads_ahead: If False, each read sends a request for only the bytes that it needs. The caller
            must then read a file of up to `BLOCK_BYTES` in a single call, because support for range
            requests is not checked for such a file.
    """
    if is_redacted(url):
        raise _url_error(url, "the URL had a query or credentials, which are not stored; pass the full URL again")
    fs, path = open_filesystem(url, error=MediaError)
    options = {} if reads_ahead else {"cache_type": "none", "block_size": BLOCK_BYTES}
    if is_http_url(url):
        return cast(IO[bytes], _open_http(url, fs, path, **options))
    return cast(IO[bytes], InterruptibleFile(_open_object(url, fs, path, **options)))


def _url_error(url: str, reason: str) -> MediaError:
    return MediaError(f"{display_location(url)}: {reason}")


def _open_object(url: str, fs: Any, path: str, **options: Any) -> IO[bytes]:
    try:
        return fs.open(path, "rb", **options)
    except Exception as error:  # each fsspec implementation raises its own error types
        raise _url_error(url, f"cannot be opened ({describe_url_error(error, url)})") from None


def _open_http(url: str, fs: Any, path: str, **options: Any) -> Any:
    """Open an HTTP URL for random access. If the server does not support range requests, download the file first."""
    info = _with_retries(url, partial(fs.info, path))
    if info.get("mimetype") == MJPEG_STREAM_TYPE:
        raise _url_error(url, MJPEG_STREAM_MESSAGE)
    size: int | None = info["size"]
    if info.get("mimetype") in HTML_TYPES:
        _check_not_html(url, fs, path, info.get("url", url))
    # fsspec sets "partial" to False if the server declares that it does not support range requests.
    if size and info.get("partial", True):
        file = fs.open(path, "rb", size=size, **options)
        if _supports_ranges(url, file):
            return InterruptibleFile(file, lambda size: _with_retries(url, partial(file.read, size)))
        file.close()
    return _download_to_temp_file(url, fs, path, size)


class InterruptibleFile:
    """Wraps an fsspec file so that Ctrl+C works while FFmpeg reads it.

    A KeyboardInterrupt cannot propagate through FFmpeg, which would continue or treat the file as truncated. So after
    an interrupt, `read` returns no more data, and `close` raises the KeyboardInterrupt.
    """

    def __init__(self, file: Any, read: Callable[[int], bytes] | None = None) -> None:
        self._file = file
        self._read = read or file.read
        self._is_interrupted = False

    def __getattr__(self, name: str) -> Any:
        return getattr(self._file, name)  # Pillow also needs `readline`

    def read(self, size: int = -1) -> bytes:
        try:
            return b"" if self._is_interrupted else self._read(size)
        except KeyboardInterrupt:
            self._is_interrupted = True
            return b""

    def close(self) -> None:
        self._file.close()
        if self._is_interrupted:
            raise KeyboardInterrupt


def _supports_ranges(url: str, file: Any) -> bool:
    """Return True if the server supports range requests, or if the file fits into one block."""
    if file.size <= file.blocksize:
        return True
    file.seek(file.size - 1)
    try:
        return len(_with_retries(url, partial(file.read, 1), reraise=ValueError)) == 1
    except ValueError:  # fsspec: "The HTTP server doesn't appear to support range requests"
        return False
    finally:
        file.seek(0)


def _check_not_html(url: str, fs: Any, path: str, final_url: str) -> None:
    """Raise MediaError for a web page. The content is checked because some servers label any unknown file text/html."""

    def read_head() -> bytes:
        with fs.open(path, "rb", block_size=0, size=1) as stream:  # `block_size=0` streams the response
            return stream.read(512)

    head = _with_retries(url, read_head).lstrip(b"\xef\xbb\xbf \t\r\n")  # skip a UTF-8 BOM and whitespace
    if head.startswith(b"<"):
        location, final = display_location(url), display_location(final_url)
        redirect = "" if final == location else f", from {final}"
        raise MediaError(
            f"{location}: expected video or audio, but the server sent a web page (text/html){redirect}",
            hints=["does the URL need a login, or is it the page that embeds the video?"],
        )


def _download_to_temp_file(url: str, fs: Any, path: str, size: int | None) -> IO[bytes]:
    """Download a file to an anonymous temporary file, which disappears with this process."""
    limit = min(MAX_COPY_BYTES, shutil.disk_usage(tempfile.gettempdir()).free - DISK_RESERVE_BYTES)
    if size is not None and size > limit:
        raise _too_large_error(url, limit)
    log.info(
        "%s: the server does not support range requests; downloading the entire file%s to a temporary file first",
        display_location(url),
        "" if size is None else f" ({size / 1e6:.1f} MB)",
    )
    endless_warning = (
        f"{display_location(url)}: the server declares no length, and there are no results until the download ends. "
        f"If this is a live stream, {LIVE_PIPE_ADVICE}"
    )
    copy = tempfile.TemporaryFile(prefix="video_features-")  # noqa: SIM115  # the caller closes it
    try:
        with nullcontext() if size else warn_if_slow(log, endless_warning):
            _with_retries(url, partial(_copy_response, url, fs, path, copy, limit))
    except BaseException:
        copy.close()
        raise
    copy.seek(0)
    return copy


def _copy_response(url: str, fs: Any, path: str, copy: IO[bytes], limit: int) -> None:
    """Download a file into `copy`, replacing an earlier attempt. Raises MediaError beyond `limit` bytes."""
    copy.seek(0)
    copy.truncate()
    # The dummy size keeps fsspec from sending a request for the real size.
    with fs.open(path, "rb", block_size=0, size=1) as stream:
        if any(name.lower().startswith("icy-") for name in stream.r.headers):  # internet radio
            raise _url_error(url, LIVE_STREAM_MESSAGE)
        while block := stream.read(BLOCK_BYTES):
            if copy.tell() + len(block) > limit:
                raise _too_large_error(url, limit)
            copy.write(block)


def _too_large_error(url: str, limit: int) -> MediaError:
    return MediaError(
        f"{display_location(url)}: the server {url_host(url)} does not support range requests, and the file exceeds "
        f"the {max(limit, 0) / 1e9:.1f} GB limit for a temporary file in {tempfile.gettempdir()}",
        hints=["download the file and pass its path"],
    )


def _with_retries[T](
    url: str,
    request: Callable[[], T],
    *,
    reraise: type[Exception] | tuple[()] = (),
    max_wait: float = MAX_RETRY_WAIT_SECONDS,
) -> T:
    """Run a request, retrying transient failures. Errors other than `reraise` become a MediaError."""

    def attempt() -> T:
        try:
            return request()
        except VideoFeaturesError:
            raise
        except reraise:  # the exception type that the caller handles itself
            raise
        except Exception as error:
            # fsspec wraps many HTTP errors in a FileNotFoundError.
            cause = error.__cause__ if isinstance(error, FileNotFoundError) and error.__cause__ else error
            is_transient, reason = _classify_error(cause, url)
            if is_transient:
                raise RetryableError(reason, getattr(cause, "status", None), getattr(cause, "headers", None)) from None
            raise _url_error(url, reason) from None

    try:
        return call_with_retries(attempt, url, RETRY_PAUSES_SECONDS, max_wait=max_wait)
    except RetryableError as error:
        raise _url_error(url, f"{error}; try again later") from None


def _classify_error(error: BaseException, url: str) -> tuple[bool, str]:
    """Return whether an fsspec or aiohttp error is transient, and its description."""
    import aiohttp

    server = f"the server {url_host(url)}"
    proxy = _describe_proxy(url)
    route = f"{server} through {proxy}" if proxy else server
    if isinstance(error, FileNotFoundError):
        return False, _describe_http_error(404)
    if isinstance(error, aiohttp.ClientResponseError):
        return is_retryable_status(error.status), _describe_response_error(error, url)
    if isinstance(error, TimeoutError) or "Timeout" in type(error).__name__:
        return True, f"no response from {route} within {READ_TIMEOUT_SECONDS:g} s{explain_skipped_proxy(url)}"
    if isinstance(error, aiohttp.ClientConnectorError):
        return is_temporary_dns_failure(error), _describe_connection_error(error, url) + explain_skipped_proxy(url)
    if isinstance(error, (aiohttp.ClientConnectionError, aiohttp.ClientPayloadError, ConnectionError)):
        return True, f"the connection to {route} broke ({format_exception(error)})"
    return False, f"cannot be opened ({format_exception(error)})"


def _describe_response_error(error: aiohttp.ClientResponseError, url: str) -> str:
    """Describe an HTTP error status, which may come from the server or from a proxy."""
    import aiohttp

    proxy = _describe_proxy(url)
    status_text = format_http_status(error.status)
    if proxy and error.status == 407:
        hint = "put USER:PASSWORD@ before its host in the proxy variable, such as HTTPS_PROXY"
        return f"{proxy} requires a login ({status_text}); {hint}"
    if isinstance(error, aiohttp.ClientHttpProxyError):
        return f"{proxy} does not connect to the server {url_host(url)} ({status_text})"
    if proxy and url.lower().startswith("http:"):  # without TLS, the response may come from the proxy itself
        return _describe_http_error(error.status, f"the server, or {proxy},")
    return _describe_http_error(error.status)


def _find_proxy_host(url: str) -> str:
    """Return the proxy's `HOST:PORT`, or "" for a direct connection."""
    with suppress(ValueError):  # an invalid proxy URL, which is the error being described
        proxy = get_proxy(url)
        if proxy is not None:
            return url_host(proxy.geturl())
    return ""


def _describe_proxy(url: str) -> str:
    """Return `the proxy HOST:PORT`, or "" for a direct connection."""
    host = _find_proxy_host(url)
    return f"the proxy {host}" if host else ""


def _describe_connection_error(error: aiohttp.ClientConnectorError, url: str) -> str:
    """Explain why no connection could be opened, and whether the server or a proxy is at fault."""
    server = url_host(url)
    cause = error.os_error
    if is_certificate_error(error):
        return f"the certificate of {server} is not trusted ({format_exception(cause)}); {CERTIFICATE_ADVICE}"
    is_dns_error = isinstance(cause, socket.gaierror) or "DNS" in type(error).__name__
    if is_dns_error and _find_proxy_host(url).startswith(error.host):
        return f"the proxy {error.host} cannot be found ({cause.strerror or format_exception(cause)})"
    if "Proxy" in type(error).__name__:
        if isinstance(cause, ConnectionRefusedError):  # on Windows, `os.strerror` has no text for socket errors
            reason = "Connection refused"
        else:
            reason = os.strerror(cause.errno) if cause.errno else format_exception(cause)
        return f"the proxy {error.host}:{error.port} cannot be reached ({reason})"
    if is_dns_error:
        return f"the host name {server} cannot be resolved; check the name and the DNS server"
    if isinstance(cause, ConnectionRefusedError):
        return f"the server {server} refuses the connection; is it running, and is the port right?"
    return f"the server {server} cannot be reached ({format_exception(error)})"


def _describe_http_error(status: int, server: str = "the server") -> str:
    status_text = format_http_status(status)
    if status in (404, 410):
        return f"no such file on the server ({status_text})"
    if status in (401, 407):
        return (
            f"{server} requires a login ({status_text}); use a signed URL, or put USER:PASSWORD@ before the host in "
            "the URL; neither is stored"
        )
    if status == 403:
        return f"{server} refuses access ({status_text}); is a signature missing or expired?"
    return f"{server} returned {status_text}"
