"""Only the printed URL, or the link that `--open` passes to the browser, admits a client."""

import os
import sys
import urllib.request
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import pytest
from click.testing import CliRunner

from support.outputs.viewer_run import address, fetch, run, text_encoder
from video_features.cli.main import cli

__all__ = ["address", "run", "text_encoder"]


def test_every_request_needs_the_token(address: str) -> None:
    origin = f"http://{urlsplit(address).netloc}/"
    for path in ("", "api/run", "media/1", "static/main.js", "0123456789abcdef/", "%C3%A9/api/run"):
        status, content, _ = fetch(origin, path)
        assert status == 403 and content.startswith(b"This link's access token is missing or outdated.")
    status, _, headers = fetch(address, "static/main.js")
    assert status == 200 and headers["referrer-policy"] == "no-referrer"
    assert "set-cookie" not in fetch(address, "")[2], "a browser would send it to all ports"
    with urllib.request.urlopen(address.removesuffix("/")) as response:
        assert response.url == address


def open_twice(run: Path, monkeypatch: pytest.MonkeyPatch) -> tuple[str, str, list[int]]:
    """Run `view --open`. Returns the printed URL, the browser's argument, and the statuses of two visits to that."""
    seen: dict[str, Any] = {}

    def launch(url: str) -> None:
        seen.update(url=url, statuses=[fetch(url, "")[0] for _ in range(2)])
        servers[0].should_exit = True

    def create_server(config: Any) -> Any:
        servers.append(server_class(config))
        return servers[0]

    uvicorn = pytest.importorskip("uvicorn")
    servers: list[Any] = []
    server_class = uvicorn.Server
    monkeypatch.setattr(uvicorn, "Server", create_server)
    monkeypatch.setattr("click.launch", launch)
    monkeypatch.setattr("video_features.viewer.serve.DEFAULT_PORT", 0)
    printed = CliRunner().invoke(cli, ["view", str(run), "--open"]).stdout.split()[0]
    return printed, seen["url"], seen["statuses"]


def test_browser_gets_a_link_that_works_once(run: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    printed, argument, statuses = open_twice(run, monkeypatch)
    assert urlsplit(printed).path not in argument
    assert statuses == [200, 403]


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux lists the owners of sockets")
def test_link_of_the_browser_is_refused_to_another_account(run: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    other_uid = os.getuid() + 1
    monkeypatch.setattr(os, "getuid", lambda: other_uid)
    monkeypatch.setattr("video_features.viewer.access.ROOT_UID", other_uid)
    assert open_twice(run, monkeypatch)[2] == [403, 403]
