"""An optional file that a repository lacks is requested only once."""

from __future__ import annotations

from pathlib import Path
from typing import ClassVar

import pytest

from support.model_hub import Hub, serving_hub
from support.servers import Request
from video_features.weights.hub_download import download_hub_file, download_if_exists


class Mirror(Hub):
    """Like many mirrors, it does not name the commit in a 404 response."""

    missing_headers: ClassVar[dict[str, str]] = {"X_Error_Code": "EntryNotFound"}

    def answer(self, request: Request) -> None:
        if request.path.endswith("/merges.txt"):
            self.log.append((request.command, request.path))
            request.send(404, **self.missing_headers)
        else:
            super().answer(request)


class PlainMirror(Mirror):
    """Its 404 response has no error code either."""

    missing_headers: ClassVar[dict[str, str]] = {}


@pytest.mark.parametrize("server", [Hub, Mirror, PlainMirror])
def test_missing_file_is_requested_once(server: type[Hub], tmp_path: Path) -> None:
    with serving_hub(server({"a" * 40: {"config.json": b"{}"}}), tmp_path) as hub:
        snapshot = download_hub_file(hub.repository, "config.json").parent
        assert download_if_exists(hub.repository, "merges.txt", snapshot) is None
        assert any("merges.txt" in request for request in hub.asked())
        assert download_if_exists(hub.repository, "merges.txt", snapshot) is None
        assert not hub.asked()
