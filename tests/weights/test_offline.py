"""Offline: a one-line error within seconds that names the missing file and the next step, and no leftovers."""

import http.server
import socket
import threading
import time
from collections.abc import Iterator
from pathlib import Path

import huggingface_hub
import huggingface_hub.constants
import numpy as np
import pytest
from click.testing import CliRunner, Result
from huggingface_hub import close_session

from support.media.media_files import gray_frames, write_video
from support.mocks.servers import Clock, QuietServer, Request, serving, set_proxies
from support.platforms import IS_WINDOWS
from video_features import MediaError
from video_features.cli.main import cli
from video_features.models import registry
from video_features.runner.preparing.checks import check_inputs_before_download
from video_features.weights import connectivity, hub_download
from video_features.weights.connectivity import check_reachable
from video_features.weights.resolve import fetch_command

LAION = "ViT-B-32/laion2b_s34b_b79k"
MODELS = {  # {feature and model: what is looked for, the folder of the cache}
    ("resnet", "resnet18"): ("resnet18-f37072fd.pth", "torch/hub/checkpoints"),
    ("r21d", "r2plus1d_18_16_kinetics"): ("r2plus1d_18-91a641e6.pth", "torch/hub/checkpoints"),
    ("timm", "resnet18.a1_in1k"): (
        "model.safetensors or pytorch_model.bin of timm/resnet18.a1_in1k",
        "hub/models--timm--",
    ),
    ("clip", LAION): ("of laion/CLIP-ViT-B-32-laion2B-s34B-b79K", "hub/models--laion--"),
}


@pytest.fixture(autouse=True)
def offline(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    """Empty caches, and a port that nobody listens to as the proxy for every server."""
    monkeypatch.setenv("TORCH_HOME", str(tmp_path / "torch"))
    monkeypatch.setattr(huggingface_hub.constants, "HF_HUB_CACHE", str(tmp_path / "hub"))
    use_proxy(monkeypatch, f"http://127.0.0.1:{free_port()}")
    yield
    close_session()  # the next test may have another proxy


def use_proxy(monkeypatch: pytest.MonkeyPatch, url: str) -> None:
    set_proxies(monkeypatch, https_proxy=url)
    monkeypatch.setattr("urllib.request._opener", None)  # it would keep the proxies of an earlier test
    close_session()


def free_port() -> int:
    with socket.socket() as opened:
        opened.bind(("127.0.0.1", 0))
        return int(opened.getsockname()[1])


@pytest.fixture
def busy() -> Iterator[str]:
    """A proxy, and a web server, that answers every request with 503."""

    class Busy(http.server.BaseHTTPRequestHandler):
        def do_CONNECT(self) -> None:
            self.send_error(503)

        do_HEAD = do_GET = do_CONNECT

        def log_message(self, *_: object) -> None:
            pass

    with QuietServer(("127.0.0.1", 0), Busy) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        yield f"http://127.0.0.1:{server.server_address[1]}"
        server.shutdown()


def invoke(*arguments: object) -> Result:
    return CliRunner().invoke(cli, [str(argument) for argument in arguments])


def files(folder: Path) -> list[Path]:
    """Everything in the folder except the disk cache."""
    return [path for path in folder.rglob("*") if "video_features" not in path.parts and not path.match("torch/hub")]


@pytest.mark.parametrize(
    ("command", "feature", "model"),
    [
        *(("extract", *key) for key in MODELS if key[0] in ("resnet", "clip")),
        *(("fetch", *key) for key in MODELS if key[0] in ("r21d", "timm")),
    ],
)
def test_offline_error_names_the_file_and_the_next_step(tmp_path: Path, command: str, feature: str, model: str) -> None:
    video, output = write_video(tmp_path / "a.mp4", gray_frames(2)), tmp_path / "new" / "out"
    words = ["extract", feature, video] if command == "extract" else ["weights", "fetch", feature]
    result = invoke(*words, "--model", model, *(["--output", output] if command == "extract" else []))
    assert result.exit_code == 1 and result.stdout == ""
    (line,) = result.stderr.splitlines()
    looked_for, folder = MODELS[feature, model]
    expected = [
        *(f"{model}: ", "could not be downloaded (no network: the proxy 127.0.0.1:"),
        *("cannot be reached (Connection refused))", "; on another machine, ", looked_for, str(tmp_path / folder)),
    ]
    assert all(words in line for words in expected), line
    assert ("nor could their copy in timm/" in line) == (feature == "resnet")
    assert ("give --weights PATH" in line) == (command == "extract")
    assert [path for path in files(tmp_path) if path not in (video, tmp_path / "torch")] == []


def test_one_failed_run_names_the_commands_for_all_weights(tmp_path: Path) -> None:
    result = invoke("extract", "i3d,vggish", write_video(tmp_path / "a.mp4", gray_frames(2)))
    assert result.exit_code == 1
    assert [result.stderr.count(f"`video-features weights fetch {name}`") for name in ("i3d", "vggish")] == [1, 1]


def test_fetch_command_is_shell_quoted() -> None:
    assert fetch_command("clip", "ViT-L/14@336px") == "video-features weights fetch clip --model ViT-L/14@336px"
    assert fetch_command("other", "a b").endswith('--model "a b"' if IS_WINDOWS else "--model 'a b'")
    assert fetch_command("i3d", None) == "video-features weights fetch i3d"


def test_missing_labels_are_reported(tmp_path: Path) -> None:
    result = invoke("extract", "videomae_v2", write_video(tmp_path / "a.mp4", gray_frames(16)), "--show-pred")
    assert result.exit_code == 1
    assert "Kinetics-710: its labels could not be downloaded" in result.stderr


def test_existing_output_folder_is_kept(tmp_path: Path) -> None:
    video, output = write_video(tmp_path / "a.mp4", gray_frames(2)), tmp_path / "out"
    output.mkdir()
    assert invoke("extract", "r21d", video, "--output", output).exit_code == 1
    assert output.is_dir()


@pytest.mark.parametrize(("feature", "model"), [("timm", "resnet18.a1_in1k"), ("resnet", "resnet18")])
def test_blocking_proxy_is_not_retried(
    busy: str,
    monkeypatch: pytest.MonkeyPatch,
    caplog: pytest.LogCaptureFixture,
    tmp_path: Path,
    feature: str,
    model: str,
) -> None:
    use_proxy(monkeypatch, busy)
    result = invoke("weights", "fetch", feature, "--model", model)
    assert caplog.messages == []  # the Hub's library logs every try
    (line,) = result.stderr.splitlines()
    assert "503" in line and "on another machine, " in line
    assert not (tmp_path / "hub").exists()


def test_hf_hub_offline_makes_no_requests(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(huggingface_hub.constants, "HF_HUB_OFFLINE", True)
    monkeypatch.setattr("video_features.weights.hub_download.check_reachable", None)
    (line,) = invoke("weights", "fetch", "timm", "--model", "resnet18.a1_in1k").stderr.splitlines()
    assert "could not be downloaded (HF_HUB_OFFLINE is set)" in line


def test_busy_hub_is_retried_a_limited_number_of_times(
    busy: str, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    monkeypatch.delenv("https_proxy")
    monkeypatch.setattr(huggingface_hub.constants, "ENDPOINT", busy)
    monkeypatch.setattr(huggingface_hub, "hf_hub_url", lambda name, filename, revision: f"{busy}/{name}/{filename}")
    clock = Clock(monkeypatch)
    (line,) = invoke("weights", "fetch", "timm", "--model", "resnet18.a1_in1k").stderr.splitlines()
    assert "503" in line and "after 3 tries" in line and 1.5 <= clock.waited <= 2 and not (tmp_path / "hub").exists()


@pytest.mark.parametrize(("retry_after", "waited"), [("40", 40), ("3600", 1.5)])
def test_hub_retry_after_is_honored(
    retry_after: str, waited: float, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    clock = Clock(monkeypatch)

    def answer(request: Request) -> None:
        request.send(404) if clock.waited >= 40 else request.send(429, Retry_After=retry_after)

    with serving(answer) as (url, _):
        set_proxies(monkeypatch)
        monkeypatch.setattr(huggingface_hub.constants, "ENDPOINT", url)
        monkeypatch.setattr(huggingface_hub, "hf_hub_url", lambda repository, filename, revision: f"{url}/{filename}")
        (line,) = invoke("weights", "fetch", "timm", "--model", "resnet18.a1_in1k").stderr.splitlines()
    assert waited <= clock.waited <= 1.2 * waited + 0.3
    assert ("after 3 tries; retry in 3600 s" in line) == (waited < 40)


def test_listening_server_is_reachable(busy: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("https_proxy")
    check_reachable(f"{busy}/file")


@pytest.mark.usefixtures("unknown_hosts")
def test_unknown_host_is_unreachable(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("https_proxy")
    with pytest.raises(OSError, match=r"^no network: hub\.invalid cannot be found \(.+\)$"):
        check_reachable("https://hub.invalid/file")


def test_proxy_is_not_used_for_the_servers_in_no_proxy(busy: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("http_proxy", f"http://127.0.0.1:{free_port()}")
    with pytest.raises(OSError, match="the proxy 127"):
        check_reachable(busy)
    monkeypatch.setenv("no_proxy", "127.0.0.1")
    check_reachable(busy)


@pytest.mark.parametrize("hangs", ["getaddrinfo", "create_connection"])
def test_optional_download_does_not_wait_for_a_hung_resolver_or_firewall(
    monkeypatch: pytest.MonkeyPatch, hangs: str
) -> None:
    monkeypatch.delenv("https_proxy")
    released = threading.Event()
    monkeypatch.setattr(connectivity, "PATIENCE_SECONDS", 0.05)

    def hang(*arguments: object, **options: object) -> None:
        released.wait(60)
        raise OSError("released")

    monkeypatch.setattr(socket, hangs, hang)
    if hangs == "create_connection":
        monkeypatch.setattr(socket, "getaddrinfo", lambda *_, **options: [(0, 0, 0, "", ("127.0.0.1", 443))])
    began = time.monotonic()
    with pytest.raises(TimeoutError, match=r"^no network: no response from weights\.invalid within 0\.05 s$"):
        check_reachable("https://weights.invalid/net.pth", is_optional=True)
    assert time.monotonic() - began < 30
    released.set()


def test_one_reachable_address_is_enough(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("https_proxy")

    def connected(address: tuple[str, int], timeout: float) -> socket.socket:
        if address[0] == "::1":
            raise ConnectionRefusedError("refused")
        return socket.socket()

    addresses = [(0, 0, 0, "", ("::1", 443, 0, 0)), (0, 0, 0, "", ("127.0.0.1", 443))]
    monkeypatch.setattr(socket, "getaddrinfo", lambda *_, **options: addresses)
    monkeypatch.setattr(socket, "create_connection", connected)
    check_reachable("https://weights.invalid/net.pth")


@pytest.mark.parametrize("is_listening", [True, False])
def test_unresponsive_hub_is_probed_once_for_companion_files(
    is_listening: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    snapshot = tmp_path / "hub" / "models--a--b" / "snapshots" / "0123"
    snapshot.mkdir(parents=True)
    (snapshot / "config.json").write_text("{}")
    monkeypatch.setattr(hub_download, "PROBE_TIMEOUT_SECONDS", 0.1)
    with socket.create_server(("127.0.0.1", 0)) as server:  # connections open, but nobody answers
        monkeypatch.setattr(huggingface_hub.constants, "ENDPOINT", f"http://127.0.0.1:{server.getsockname()[1]}")
        if not is_listening:
            server.close()
        assert hub_download.download_if_exists("a/b", "config.json", snapshot) == snapshot / "config.json"
        assert hub_download.download_if_exists("a/b", "processor_config.json", snapshot) is None
        monkeypatch.setattr(hub_download, "check_reachable", None)  # it is not probed again
        assert hub_download.download_if_exists("a/b", "preprocessor_config.json", snapshot) is None
    assert caplog.messages == []


def test_nothing_is_downloaded_for_videos_that_do_not_exist(tmp_path: Path) -> None:
    extractors = [registry.family("r21d").build(registry.family("r21d").Settings(), predict=False)]
    missing, video = [tmp_path / "a.mp4", "b.mp4"], write_video(tmp_path / "c.mp4", gray_frames(2))
    run = invoke("extract", "r21d", *missing, "--output", tmp_path / "out")
    assert run.exit_code == 1 and f"{missing[0]}: no such file" in run.stderr and "weights" not in run.stderr
    assert not (tmp_path / "out").exists()
    with pytest.raises(MediaError, match=r"a\.mp4: no such file"):
        check_inputs_before_download(missing, extractors)
    for others in (
        [*missing, video],
        ["https://127.0.0.1/a.mp4"],
        [],
        iter(missing),
        np.zeros((1, 8, 8, 3), np.uint8),
    ):
        check_inputs_before_download(others, extractors)
    weights = tmp_path / "torch" / "hub" / "checkpoints" / "r2plus1d_18-91a641e6.pth"
    weights.parent.mkdir(parents=True)
    weights.touch()
    check_inputs_before_download(missing, extractors)  # each video then reports its own error
