"""Access control: the viewer is served only below a secret path, `/TOKEN/`.

A cookie cannot hold the token, because browsers send a host's cookies to all of its ports, and so to the servers of
other accounts. The viewer's links are relative, and the referrer policy keeps its URL from other sites.
"""

import hmac
import ipaddress
import os
import secrets
from pathlib import Path

from starlette.datastructures import MutableHeaders
from starlette.requests import HTTPConnection
from starlette.responses import PlainTextResponse, RedirectResponse
from starlette.types import ASGIApp, Message, Receive, Scope, Send

SECURITY_HEADERS = {
    "Content-Security-Policy": (
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self' blob: data:; media-src 'self'; "
        "connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'"
    ),
    "X-Content-Type-Options": "nosniff",
    "Referrer-Policy": "no-referrer",
    "Cross-Origin-Resource-Policy": "same-origin",
    "Cache-Control": "no-cache",  # a video may be replaced while the viewer runs
}
WRONG_TOKEN = (
    "This link's access token is missing or outdated. "
    "Open the URL that `video-features view` printed when it was last started."
)
TOKEN_BYTES = 16
CONNECTION_TABLES = (Path("/proc/net/tcp"), Path("/proc/net/tcp6"))
ROOT_UID = 0


class AccessGuard:
    """Passes the requests below `/TOKEN/` to an application.

    Attributes:
        token: The secret of the printed URL. A server has a new one each time it starts.
        launch_code: Stands for the token in the browser's command line, which other accounts can read. `/CODE/`
            redirects to the viewer once, and only for this account. None after its first use.
    """

    def __init__(self, app: ASGIApp) -> None:
        self._app = app
        self.token = secrets.token_hex(TOKEN_BYTES)
        self.launch_code: str | None = None

    def create_launch_code(self) -> str:
        self.launch_code = secrets.token_hex(TOKEN_BYTES)
        return self.launch_code

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        async def send_with_headers(message: Message) -> None:
            if message["type"] == "http.response.start":
                MutableHeaders(scope=message).update(SECURITY_HEADERS)
            await send(message)

        handler = self._select_handler(HTTPConnection(scope))
        await handler({**scope, "root_path": f"/{self.token}"}, receive, send_with_headers)

    def _select_handler(self, request: HTTPConnection) -> ASGIApp:
        """Return the application if the request is admitted, or else a response that redirects or refuses it."""
        secret, slash, _ = request["path"].removeprefix("/").partition("/")
        if _is_equal(secret, self.token):
            return self._app if slash else RedirectResponse(f"/{self.token}/")
        if self.launch_code is not None and _is_equal(secret, self.launch_code):
            self.launch_code = None
            if _is_from_own_account(request):
                return RedirectResponse(f"/{self.token}/")
        return PlainTextResponse(WRONG_TOKEN, status_code=403)


def _is_equal(given: str, secret: str) -> bool:
    return hmac.compare_digest(given.encode(), secret.encode())


def _is_from_own_account(request: HTTPConnection) -> bool:
    """Return whether the client runs on this machine and, as far as the system reports it, as this user or as root."""
    client_host, client_port = request["client"]
    server_host, server_port = request["server"]
    if client_host != server_host and not ipaddress.ip_address(client_host).is_loopback:
        return False
    return all(owner in (os.getuid(), ROOT_UID) for owner in _list_socket_owners(client_port, server_port))


def _list_socket_owners(local_port: int, remote_port: int) -> list[int]:
    """Return the user IDs of the sockets between two ports. Only Linux lists them."""
    owners = []
    for table in filter(Path.exists, CONNECTION_TABLES):
        for line in table.read_text(encoding="ascii").splitlines()[1:]:
            _, local, remote, _, _, _, _, owner, *_ = line.split()
            if local.endswith(f":{local_port:04X}") and remote.endswith(f":{remote_port:04X}"):
                owners.append(int(owner))
    return owners
