"""ASGI middleware for access control and security headers."""

from __future__ import annotations

import hmac

from starlette.datastructures import MutableHeaders
from starlette.requests import HTTPConnection
from starlette.responses import PlainTextResponse, RedirectResponse
from starlette.types import ASGIApp, Message, Receive, Scope, Send

LOOPBACK_HOST_HEADERS = ("127.0.0.1", "localhost", "[::1]")
SECURITY_HEADERS = {
    "Content-Security-Policy": (
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self' blob: data:; media-src 'self'; "
        "connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'"
    ),
    "X-Content-Type-Options": "nosniff",
    "Referrer-Policy": "no-referrer",
    "Cross-Origin-Resource-Policy": "same-origin",
    "Cache-Control": "no-cache",  # the same URL may refer to another video in the next session
}


class AccessGuard:
    """Admits a request if it has the token, either in the URL or in the cookie that such a URL sets.

    A server on the loopback interface has no token. Its requests must have a loopback Host header instead, which
    prevents DNS rebinding. Pages of other sites may not POST, which could keep the server busy cutting clips.
    """

    def __init__(self, app: ASGIApp, token: str | None) -> None:
        self._app, self._token = app, token

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        if scope["type"] != "http":
            await self._app(scope, receive, send)
            return

        async def send_with_headers(message: Message) -> None:
            if message["type"] == "http.response.start":
                MutableHeaders(scope=message).update(SECURITY_HEADERS)
            await send(message)

        await self._select_handler(HTTPConnection(scope))(scope, receive, send_with_headers)

    def _select_handler(self, request: HTTPConnection) -> ASGIApp:
        if request["method"] == "POST" and request.headers.get("sec-fetch-site") in ("cross-site", "same-site"):
            return PlainTextResponse("requests from other sites are refused", status_code=403)
        if self._token is None:
            host = request.headers.get("host", "")
            is_local = (host.rpartition(":")[0] or host) in LOOPBACK_HOST_HEADERS
            return self._app if is_local else PlainTextResponse("unknown host", status_code=403)
        cookie = f"video_features_token_{request['server'][1]}"  # browsers share a host's cookies among its ports
        if hmac.compare_digest(request.query_params.get("token", "").encode(), self._token.encode()):
            response = RedirectResponse("/")
            response.set_cookie(cookie, self._token, httponly=True, samesite="lax")  # the link may come from a chat
            return response
        if hmac.compare_digest(request.cookies.get(cookie, "").encode(), self._token.encode()):
            return self._app
        return PlainTextResponse("open the URL that the command printed, including its token", status_code=403)
