"""Start the viewer's HTTP server."""

import logging
import os
import socket
import sys
import threading
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing, contextmanager
from dataclasses import dataclass
from os import PathLike
from typing import TYPE_CHECKING

from .._utils.log_once import warn_if_unsupported
from .._utils.signals import POLL_SECONDS, raise_on_interrupt
from ..errors import SettingsError, describe_os_error, missing_extra_message
from ..messages import Hint
from .folder_contents import FolderContents
from .payloads import ViewerApi
from .transcoding import PreviewTranscoder

if TYPE_CHECKING:
    from uvicorn import Server

    from .access import AccessGuard

log = logging.getLogger(__name__)

DEFAULT_PORT = 8642
PORT_ATTEMPTS = 20
INITIAL_OUTPUTS = 200  # listed before serving starts; the rest follow in the background


@dataclass(frozen=True)
class PreparedServer:
    """A server that listens, but does not run yet. `origin` is its URL without a path."""

    origin: str
    guard: AccessGuard
    server: Server
    listener: socket.socket

    @property
    def url(self) -> str:
        return f"{self.origin}/{self.guard.token}/"

    def create_launch_url(self) -> str:
        """Return a URL that opens the viewer once, and that other accounts may see."""
        return f"{self.origin}/{self.guard.create_launch_code()}/"

    def run(self) -> None:
        self.server.run([self.listener])


def serve(
    folder: str | PathLike[str],
    *,
    host: str = "127.0.0.1",
    port: int | None = None,
    announce: Callable[[str], object],
    launch: Callable[[str], object] | None = None,
    segments: Sequence[str | PathLike[str]] = (),
    column_map: str | None = None,
    feature: str | None = None,
) -> None:
    """Serve the viewer until interrupted, and pass its URL to `announce`.

    The URL includes an access token. `launch` gets another URL, which is safe to pass to a browser as an argument.
    The default port is the first free one from 8642. The `segments` files appear on the start page and on the timeline.
    `feature` is as for `search`.

    Raises SettingsError if the `view` extra is missing or the port is taken, and OutputError if the folder cannot be
    listed.
    """
    with prepare_server(
        folder, host=host, port=port, segments=segments, column_map=column_map, feature=feature
    ) as prepared:
        # Outside the main thread, uvicorn installs no signal handlers, so Ctrl-C need not wait for open requests.
        thread = threading.Thread(target=prepared.run, name="server", daemon=True)
        thread.start()
        announce(prepared.url)
        if launch is not None:
            launch(prepared.create_launch_url())
        while thread.is_alive():
            thread.join(POLL_SECONDS)


@contextmanager
def prepare_server(
    folder: str | PathLike[str],
    *,
    host: str = "127.0.0.1",
    port: int | None = None,
    segments: Sequence[str | PathLike[str]] = (),
    column_map: str | None = None,
    feature: str | None = None,
) -> Iterator[PreparedServer]:
    """Yield a server for the arguments of `serve`."""
    try:
        import uvicorn

        from .access import AccessGuard
        from .app import create_app
    except ImportError as error:
        raise SettingsError(f"{missing_extra_message('view', 'view')} ({error})") from None
    warn_if_unsupported("starlette")
    os.environ.setdefault("ARROW_DEFAULT_MEMORY_POOL", "system")  # pyarrow's own pool retains freed memory per thread
    api = ViewerApi(FolderContents(folder, limit=INITIAL_OUTPUTS, feature=feature), segments, column_map)
    if not api.contents.videos:
        log.warning("%s has no saved features yet; they appear once `extract` writes to it", api.contents.index.name)
    raise_on_interrupt()  # so that the previews are cleaned up
    with _listen(host, port) as listener, PreviewTranscoder() as previews, closing(api):
        guard = AccessGuard(create_app(api, previews))
        config = uvicorn.Config(
            guard, log_level="warning", timeout_graceful_shutdown=1, lifespan="off", ws="none", proxy_headers=False
        )
        hostname = host
        if ":" in host:  # IPv6
            hostname = f"[{host}]"
        elif host == "0.0.0.0":
            hostname = socket.gethostname()
        yield PreparedServer(f"http://{hostname}:{listener.getsockname()[1]}", guard, uvicorn.Server(config), listener)


def _listen(host: str, port: int | None) -> socket.socket:
    """Return a socket that listens on `port` or, by default, on the first free port from `DEFAULT_PORT`."""
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    ports = range(DEFAULT_PORT, DEFAULT_PORT + PORT_ATTEMPTS) if port is None else [port]
    for candidate in ports:
        # asyncio sets TCP_NODELAY only if the protocol is explicit; without it, small responses are 40 ms late.
        listener = socket.socket(family, socket.SOCK_STREAM, socket.IPPROTO_TCP)
        if sys.platform != "win32":  # on Windows, this option would share the port with a running viewer
            listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            listener.bind((host, candidate))
            listener.listen()  # a browser that connects early waits until the server runs
            return listener
        except OSError as error:
            listener.close()
            cause = describe_os_error(error)
    raise SettingsError(
        f"cannot listen on {host}:{candidate} ({cause})", hints=[Hint("choose another port with {port}")]
    )
