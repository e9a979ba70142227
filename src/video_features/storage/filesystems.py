"""Opening and listing URLs with fsspec."""

import inspect
import logging
import re
from typing import Any

from .._installation import suggest_extra
from .._utils.logs import log_and_ignore
from ..errors import VideoFeaturesError, format_exception, missing_extra_message, one_line_message
from .http.hub_timeouts import cap_hub_timeouts
from .paths.locations import display_location, is_http_url, is_remote

log = logging.getLogger(__name__)

CONNECT_TIMEOUT_SECONDS, READ_TIMEOUT_SECONDS = 15.0, 60.0
OBJECT_STORAGE_CONCURRENCY, HTTP_CONCURRENCY = 16, 4


def get_concurrency(location: str) -> int:
    """Return a suitable number of parallel requests for a path or URL."""
    if not is_remote(location):
        return 1
    return HTTP_CONCURRENCY if is_http_url(location) else OBJECT_STORAGE_CONCURRENCY


def open_filesystem(url: str, *, error: type[VideoFeaturesError]) -> tuple[Any, str]:
    """Return the fsspec file system for a URL, and the path within that file system. Failures raise `error`."""
    try:
        import fsspec
    except ImportError:
        raise error(missing_extra_message(f"{display_location(url)}: a URL", "remote")) from None
    # Schemes are case-insensitive, but fsspec rejects `HTTP://`.
    url = re.sub(r"^\w+:", lambda scheme: scheme[0].lower(), url)
    cap_hub_timeouts()  # for hf://
    try:
        options = {}
        if is_http_url(url):
            options = _http_options()
            url = re.sub(r"\s", "%20", url)
        elif inner_http := re.search(r"::(https?)://", url):
            options = {inner_http[1]: _http_options()}
        is_chained = "://" in url.partition("::")[2]  # as in `zip://a.mp4::s3://bucket/b.zip`
        if is_chained or "::" not in url:
            opened: tuple[Any, str] = fsspec.url_to_fs(url, **options)
            return opened
        scheme = url.partition("://")[0]  # `url_to_fs` would mistake `::` in a file name for a chain
        cls = fsspec.get_filesystem_class(scheme)
        return fsspec.filesystem(scheme, **cls._get_kwargs_from_urls(url), **options), cls._strip_protocol(url)
    except ImportError as cause:
        raise error(
            f"{display_location(url)}: this kind of URL needs a package that is not installed "
            f"({one_line_message(cause)}); for s3 and https, {suggest_extra('remote')}"
        ) from None
    except Exception as cause:  # each fsspec backend raises its own error types
        raise error(f"{display_location(url)}: cannot be reached ({describe_url_error(cause, url)})") from None


def describe_url_error(error: BaseException, url: str) -> str:
    """Format an error without the URL's credentials, which some backends quote in their messages."""
    credentials = re.match(r"\w+://([^/]*:[^/]*@)", url)
    text = format_exception(error).replace(credentials[1], "") if credentials else format_exception(error)
    if isinstance(error, FileNotFoundError | PermissionError) and not is_http_url(url):  # the server has responded
        return text
    return text + _explain_socks_proxy(url)


def _explain_socks_proxy(url: str) -> str:
    """Return a clause for an error message if a SOCKS proxy may have caused the error, and otherwise ""."""
    from .http.connection import explain_skipped_proxy, list_socks_variables

    if is_http_url(url):
        return explain_skipped_proxy(url)
    variables = list_socks_variables()
    if not url.lower().startswith("hf:"):  # the clients of object storage ignore ALL_PROXY
        variables = [name for name in variables if name.lower() != "all_proxy"]
    if not variables:
        return ""
    return f"; the cause may be the SOCKS proxy in {' and '.join(variables)}: unset it, or name an HTTP proxy"


def _http_options() -> dict[str, Any]:
    """Return the options for fsspec's HTTP file system: timeouts, proxies, certificates and retries."""
    import aiohttp
    from fsspec.implementations.http import HTTPFileSystem
    from yarl import URL as ParsedURL

    from .http.connection import get_proxy, ssl_context  # imports `ssl`, which local runs do not need

    class Request(aiohttp.ClientRequest):
        """Applies our proxy rules and pip's certificates to every request, including redirects.

        aiohttp's own `trust_env` is not used, because it ignores ALL_PROXY and sends passwords from `~/.netrc`. An
        unexpected password can make a server reject a signed URL.
        """

        def __init__(self, method: str, url: ParsedURL, **options: Any) -> None:
            proxy = get_proxy(str(url))
            options["proxy"] = None if proxy is None else ParsedURL(proxy.geturl())
            if url.scheme == "https" and options.get("ssl") in (True, None):  # unless fsspec is configured otherwise
                options["ssl"] = ssl_context()
            super().__init__(method, url, **options)

    limits = {"sock_connect": CONNECT_TIMEOUT_SECONDS, "sock_read": READ_TIMEOUT_SECONDS}
    # The default total timeout would abort long downloads after 5 minutes.
    timeout = aiohttp.ClientTimeout(total=None, **limits)
    options: dict[str, Any] = {"timeout": timeout, "client_kwargs": {"request_class": Request}}
    if "retries" in inspect.signature(HTTPFileSystem.__init__).parameters:  # since fsspec 2027.1
        options["retries"] = 0  # fsspec's retries would multiply ours, and log the URL with its secrets
    return options


def find_files(
    folder: str, *, error: type[VideoFeaturesError], max_depth: int | None = None, name_start: str = ""
) -> dict[str, str]:
    """Return {relative path: URL} for the files below a URL, sorted. Raises `error` if listing fails.

    Args:
        max_depth: 1 lists no subfolder.
        name_start: How the wanted paths start. Services that can filter by it leave out the others.
    """
    filesystem, root = open_filesystem(folder, error=error)
    try:
        filesystem.invalidate_cache()
        listed = _find(filesystem, root, max_depth, name_start)
    except FileNotFoundError:
        return {}
    except Exception as cause:
        raise error(f"{display_location(folder)}: cannot be listed ({describe_url_error(cause, folder)})") from None
    scheme = folder.partition("://")[0]  # keep the user's spelling: a backend may have several schemes
    prefix = f"{root.rstrip('/')}/" if root else ""
    # Consoles create an empty object `folder/` for a folder.
    names = sorted(name for name in listed if name.startswith(prefix) and not name.endswith("/"))
    return {
        name.removeprefix(prefix): f"{scheme}://{filesystem.unstrip_protocol(name).partition('://')[2]}"
        for name in names
    }


def _find(filesystem: Any, root: str, max_depth: int | None, name_start: str) -> list[str]:
    if name_start and "prefix" in inspect.signature(filesystem.find).parameters:  # S3, Google Cloud and Azure
        return list(filesystem.find(root, maxdepth=max_depth, prefix=name_start))
    return list(filesystem.find(root, maxdepth=max_depth))


def has_files_below(url: str) -> bool:
    """Return whether a URL is a folder in object storage. False if that cannot be determined."""
    with log_and_ignore(Exception, log, "Taking %s for a file", display_location(url)):  # each backend has its own
        filesystem, path = open_filesystem(url, error=VideoFeaturesError)
        return bool(filesystem.isdir(path))
    return False
