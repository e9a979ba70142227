"""Chooses the proxy and the trusted certificate authorities for HTTP(S) connections, as pip does."""

import logging
import os
import re
import sys
import urllib.parse
from contextlib import suppress
from functools import cache
from pathlib import Path
from typing import TYPE_CHECKING

from ...errors import iter_causes

if TYPE_CHECKING:
    import ssl  # slow to import, and most runs read only local files

log = logging.getLogger(__name__)

CA_VARIABLES = ("PIP_CERT", "REQUESTS_CA_BUNDLE", "CURL_CA_BUNDLE", "SSL_CERT_FILE", "SSL_CERT_DIR")
# The CA bundles of Debian, Red Hat and SUSE. Portable Python builds, such as conda's and uv's, may not find them.
LINUX_BUNDLES = (
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem",
    "/etc/ssl/ca-bundle.pem",
)
PROXY_VARIABLES = ("http_proxy", "https_proxy", "all_proxy")  # in any letter case
CERTIFICATE_ADVICE = "if your network has its own certificate authority, set SSL_CERT_FILE to its PEM file"


@cache
def ssl_context() -> ssl.SSLContext:
    """Return a context that trusts the system, certifi, and the files or folders in `CA_VARIABLES`."""
    import ssl

    import certifi

    # `create_default_context` is not used: it rejects the certificates of many corporate proxies.
    if sys.platform == "darwin" or sys.platform == "win32":
        import truststore

        context: ssl.SSLContext = truststore.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    else:  # truststore would reload all certificates for each connection
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.set_default_verify_paths()
    bundles = [certifi.where(), *filter(os.path.isfile, LINUX_BUNDLES)]
    bundles += [os.environ[name] for name in CA_VARIABLES if os.environ.get(name)]
    for bundle in dict.fromkeys(Path(name).expanduser() for name in bundles):
        try:
            if bundle.is_dir():
                context.load_verify_locations(capath=str(bundle))
            else:
                context.load_verify_locations(cafile=str(bundle))
        except OSError as error:
            log.warning("%s: no certificates can be read from it (%s)", bundle, error.strerror)
    return context


def is_certificate_error(error: BaseException) -> bool:
    import ssl

    return any(isinstance(cause, ssl.SSLCertVerificationError) for cause in iter_causes(error))


def get_proxy(url: str, *, with_socks: bool = False) -> urllib.parse.SplitResult | None:
    """Return the proxy for a URL, honoring NO_PROXY. Raises ValueError if the proxy's address is invalid."""
    from urllib.request import proxy_bypass

    server = urllib.parse.urlsplit(url)
    address = get_proxies(with_socks=with_socks).get(server.scheme)
    # Match NO_PROXY against HOST:PORT, without any USER:PASSWORD@.
    if address is None or proxy_bypass(server.netloc.rpartition("@")[2]):
        return None
    with suppress(ValueError):  # the error's message may quote part of the password
        proxy = urllib.parse.urlsplit(address)
        if proxy.hostname and proxy.port != 0:  # `port` raises ValueError if it is not a number
            return proxy
    raise ValueError(
        f"the proxy for {server.scheme} URLs has no valid address: expected http://HOST:PORT, with USER:PASSWORD@ "
        "before HOST if the proxy requires a login, and % escapes for special characters, such as %2F for /"
    )


def get_proxies(*, with_socks: bool = False) -> dict[str, str]:
    """Return {scheme: proxy URL} from HTTP_PROXY, HTTPS_PROXY and ALL_PROXY, or from the system settings.

    SOCKS proxies are skipped by default, because neither aiohttp nor urllib supports them.
    """
    from urllib.request import getproxies  # slow to import

    configured = getproxies()
    usable = {key: address for key, address in configured.items() if with_socks or not is_socks(address)}
    addresses = {scheme: usable.get(scheme) or usable.get("all", "") for scheme in ("http", "https")}
    return {
        scheme: address if "://" in address else f"http://{address}" for scheme, address in addresses.items() if address
    }


def is_socks(address: str) -> bool:
    """Return whether a proxy's URL has a SOCKS scheme. `socks.example.org:3128` is an HTTP proxy."""
    return re.match(r"\s*socks\w*://", address, re.IGNORECASE) is not None


def list_socks_variables() -> list[str]:
    """Return the names of the proxy variables that hold a SOCKS proxy. Their values may hold passwords."""
    return sorted(name for name, value in os.environ.items() if name.lower() in PROXY_VARIABLES and is_socks(value))


def explain_skipped_proxy(url: str) -> str:
    """Return a clause for a connection error if the URL's only proxy is a SOCKS proxy, and otherwise ""."""
    with suppress(ValueError):  # an invalid address, which has its own error
        if get_proxy(url) is None and get_proxy(url, with_socks=True) is not None:
            origin = " and ".join(list_socks_variables()) or "the system settings"
            variable = f"{urllib.parse.urlsplit(url).scheme}_proxy"
            return f"; the SOCKS proxy in {origin} is not supported, so set {variable} to an HTTP proxy"
    return ""


class HubProxyError(OSError):
    """`huggingface_hub` cannot send any request, because of a proxy variable."""


def check_hub_proxies() -> None:
    """Raise HubProxyError if the HTTP client of `huggingface_hub` refuses a SOCKS proxy in the environment.

    The client checks all proxy variables, even those that it would not use. It belongs to the whole process, so it is
    not reconfigured.
    """
    variables = " and ".join(list_socks_variables())
    if not variables:
        return
    from huggingface_hub import get_session

    try:
        get_session()
    except (ValueError, ImportError) as error:  # an unknown scheme, or no `socksio`
        raise HubProxyError(
            f"huggingface_hub cannot use the SOCKS proxy in {variables}; unset {variables} and, if you need a proxy, "
            "set https_proxy to an HTTP proxy. SOCKS needs a socks5:// URL and the package socksio"
        ) from error
