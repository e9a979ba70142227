"""An optional file that a repository lacks is requested only once. An outage does not count as lacking it."""

from pathlib import Path
from typing import ClassVar

import pytest
from click.testing import CliRunner

from support.mocks.model_hub import Hub, serving_hub
from support.mocks.servers import Request
from video_features.cli.main import cli
from video_features.weights.hub_download import download_hub_file, download_if_exists

pytestmark = pytest.mark.slow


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


class FailingHub(Hub):
    """It sends the weights, and then fails for the paths that contain `failing`."""

    failing = ""
    has_sent_weights = False

    def answer(self, request: Request) -> None:
        self.outage = 503 if self.has_sent_weights and self.failing in request.path else None
        super().answer(request)

    def send_file(self, request: Request) -> None:
        self.has_sent_weights |= request.command == "GET"
        super().send_file(request)


@pytest.mark.parametrize("failing", ["/", "/config.json"], ids=["all", "one"])
@pytest.mark.parametrize(("feature", "model"), [("speech", "org/net"), ("timm", "hf-hub:org/net")])
def test_fetch_succeeds_only_with_all_files(
    feature: str, model: str, failing: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("time.sleep", lambda seconds: None)
    commits = {"a" * 40: {"model.safetensors": b"weights", "config.json": b"{}"}}
    command = ["weights", "fetch", feature, "--model", model]
    hub = FailingHub(commits)
    hub.failing = failing
    with serving_hub(hub, tmp_path):
        result = CliRunner().invoke(cli, command)
    assert result.exit_code != 0 and "config.json could not be downloaded" in result.output
    with serving_hub(Hub(commits), tmp_path) as hub:
        assert CliRunner().invoke(cli, command).exit_code == 0 and list(tmp_path.glob("*/snapshots/*/config.json"))
        hub.outage = 503
        assert CliRunner().invoke(cli, command).exit_code == 0


def test_offline_fetch_accepts_a_cache_that_another_program_filled(
    tmp_path: Path, caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    command = ["weights", "fetch", "speech", "--model", "org/net"]
    with serving_hub(Hub({"b" * 40: {"model.safetensors": b"weights", "config.json": b"{}"}}), tmp_path) as hub:
        download_hub_file(hub.repository, "model.safetensors")
        config = download_hub_file(hub.repository, "config.json")
        monkeypatch.setattr("huggingface_hub.constants.HF_HUB_OFFLINE", True)
        result = CliRunner().invoke(cli, command)
        assert result.exit_code == 0 and "tokenizer.json" in caplog.text
        config.unlink()
        result = CliRunner().invoke(cli, command)
        assert result.exit_code != 0 and "config.json could not be downloaded" in result.output
