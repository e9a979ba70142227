"""Downloads from a local server: verification, resuming, locking between processes, and progress."""

import errno
import hashlib
import http.server
import json
import os
import subprocess
import sys
import threading
import urllib.request
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest
from click.testing import CliRunner, Result
from filelock import FileLock

from support.media.media_files import gray_frames, write_video
from support.mocks.model_hub import Hub, serving_hub
from support.mocks.servers import Clock, QuietServer, Request, set_proxies
from support.mocks.terminal import Terminal
from video_features import WeightsError
from video_features.cli.main import cli
from video_features.models import r21d, registry, s3d
from video_features.weights import http_download as downloads
from video_features.weights.resolve import Weights, find_local_weights, resolve_weights, verify_weights

CONTENT = bytes(range(256)) * 4000  # 1 MB
DIGEST = hashlib.sha256(CONTENT).hexdigest()
TRIES = 1 + len(downloads.PAUSES_SECONDS)


class Server:
    """Serve one file at every path and record the Range header and the path of every request.

    Attributes:
        breaks: byte counts after which the next responses are cut off
        early_closes: all that is sent of the next responses, which end before their body
        takes_ranges: whether the server honors Range headers
        statuses: error codes of the next responses
        retry_after: the header of these responses
    """

    def __init__(self) -> None:
        self.content = CONTENT
        self.ranges: list[str | None] = []
        self.paths: list[str] = []
        self.breaks: list[int] = []
        self.early_closes: list[bytes] = []
        self.takes_ranges = True
        self.statuses: list[int] = []
        self.retry_after: str | None = None
        outer = self

        class Handler(http.server.BaseHTTPRequestHandler):
            def do_GET(self) -> None:
                outer.answer(self)

            def log_message(self, *_: object) -> None:
                pass

        self._server = QuietServer(("127.0.0.1", 0), Handler)
        self.url = f"http://127.0.0.1:{self._server.server_address[1]}"
        threading.Thread(target=self._server.serve_forever, args=(0.01,), daemon=True).start()

    def answer(self, request: http.server.BaseHTTPRequestHandler) -> None:
        range_header = request.headers.get("Range")
        self.ranges.append(range_header)
        self.paths.append(request.path)
        if self.early_closes:
            request.wfile.write(self.early_closes.pop(0))
            return
        if self.statuses:
            request.send_response(self.statuses.pop(0))
            if self.retry_after is not None:
                request.send_header("Retry-After", self.retry_after)
            request.end_headers()
            return
        start = int(range_header.removeprefix("bytes=").removesuffix("-")) if range_header and self.takes_ranges else 0
        if start >= len(self.content):
            request.send_error(416)
            return
        body = self.content[start:]
        request.send_response(206 if range_header and self.takes_ranges else 200)
        request.send_header("Content-Length", str(len(body)))
        request.end_headers()
        body = body[: self.breaks.pop(0)] if self.breaks else body
        request.wfile.write(body)

    def close(self) -> None:
        self._server.shutdown()
        self._server.server_close()


@pytest.fixture
def server() -> Iterator[Server]:
    instance = Server()
    yield instance
    instance.close()


@pytest.fixture(autouse=True)
def clock(monkeypatch: pytest.MonkeyPatch) -> Clock:
    return Clock(monkeypatch)


@pytest.fixture(autouse=True)
def cache(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setenv("TORCH_HOME", str(tmp_path / "torch"))
    return tmp_path / "torch" / "hub" / "checkpoints"


def weights(server: Server) -> Weights:
    return Weights(url=f"{server.url}/net-{DIGEST[:8]}.pth", sha256=DIGEST[:8])


def names(folder: Path) -> list[str]:
    return sorted(path.name for path in folder.iterdir() if not path.name.endswith(".lock"))


def test_download_goes_to_the_torch_cache_once(server: Server, cache: Path) -> None:
    assert find_local_weights(weights(server)) is None
    got = resolve_weights(weights(server), model="net")
    assert got.path == cache / f"net-{DIGEST[:8]}.pth" and got.sha256 == DIGEST
    assert got.path.read_bytes() == CONTENT and names(cache) == [got.path.name]
    assert resolve_weights(weights(server), model="net") == got
    assert server.ranges == [None]


def test_dropped_connection_is_resumed(server: Server, caplog: pytest.LogCaptureFixture) -> None:
    server.breaks = [300_000, 500_000]
    with caplog.at_level("INFO"):
        got = resolve_weights(weights(server), model="net")
    assert got.path.read_bytes() == CONTENT
    assert server.ranges == [None, "bytes=300000-", "bytes=800000-"]
    assert f"Downloading {weights(server).url} (1.0 MB)" in caplog.text
    assert "connection lost; resuming from 300000 bytes" in caplog.text


@pytest.mark.parametrize("sent", [b"", b"HTT", b"HTTP/1.1 200 OK\r\nContent-Le"])
def test_connection_that_closes_before_the_body_is_retried(server: Server, sent: bytes) -> None:
    server.early_closes = [sent]
    assert resolve_weights(weights(server), model="net").sha256 == DIGEST


def test_hub_connection_that_closes_early_is_retried(tmp_path: Path) -> None:
    class FlakyHub(Hub):
        has_closed = False

        def answer(self, request: Request) -> None:
            if self.has_closed:
                super().answer(request)
            self.has_closed = True

    with serving_hub(FlakyHub({"a" * 40: {"net.pth": CONTENT}}), tmp_path):
        assert resolve_weights(Weights(repository="org/net", filenames=("net.pth",)), model="net").sha256 == DIGEST


def test_only_attempts_without_progress_count(server: Server) -> None:
    server.breaks = [1000, 0, 0, 0] * TRIES
    assert resolve_weights(weights(server), model="net").sha256 == DIGEST


def test_receiving_the_same_bytes_again_is_no_progress(server: Server) -> None:
    server.breaks, server.takes_ranges = [2000, 1000] * TRIES, False
    with pytest.raises(WeightsError, match="connection lost, after 4 tries"):
        resolve_weights(weights(server), model="net")


def test_partial_download_is_kept_for_the_next_run(server: Server, cache: Path) -> None:
    server.breaks = [1000] + [0] * TRIES
    with pytest.raises(
        WeightsError, match=r"connection lost, after 4 tries; the partial download is kept in .*\.pth\.part"
    ):
        resolve_weights(weights(server), model="net")
    assert [path.stat().st_size for path in cache.glob("*.part")] == [1000]
    assert resolve_weights(weights(server), model="net").sha256 == DIGEST
    assert server.ranges[-1] == "bytes=1000-"


def test_download_restarts_without_range_support(server: Server) -> None:
    server.breaks, server.takes_ranges = [300_000], False
    assert resolve_weights(weights(server), model="net").path.read_bytes() == CONTENT
    assert server.ranges == [None, "bytes=300000-"]


@pytest.mark.parametrize("left", [b"the beginning of something else", CONTENT + b"more", CONTENT])
def test_resumed_download_is_verified(server: Server, cache: Path, left: bytes) -> None:
    cache.mkdir(parents=True)
    (cache / f"net-{DIGEST[:8]}.pth.part").write_bytes(left)
    assert resolve_weights(weights(server), model="net").sha256 == DIGEST
    assert names(cache) == [f"net-{DIGEST[:8]}.pth"]
    assert server.ranges == ([f"bytes={len(left)}-"] if left == CONTENT else [f"bytes={len(left)}-", None])


def test_checksum_mismatch_is_rejected_and_deleted(server: Server, cache: Path) -> None:
    server.content = b"<html>moved</html>"
    expected = rf"net: the download from {server.url}.* is not the published file: .* should begin with {DIGEST[:8]}"
    with pytest.raises(WeightsError, match=expected):
        resolve_weights(weights(server), model="net")
    assert names(cache) == []


def test_5xx_is_retried_but_404_is_not(server: Server) -> None:
    server.statuses = [503, 502]
    assert resolve_weights(weights(server), model="net").sha256 == DIGEST
    assert len(server.ranges) == 3
    server.statuses = [404]
    with pytest.raises(WeightsError, match=r"other: its weights could not be downloaded \(HTTP Error 404"):
        resolve_weights(Weights(url=f"{server.url}/other.pth"), model="other")
    assert len(server.ranges) == 4
    server.statuses = [503] * TRIES
    with pytest.raises(WeightsError) as error:
        resolve_weights(Weights(url=f"{server.url}/busy.pth"), model="busy")
    assert f"(HTTP Error 503: Service Unavailable, after {TRIES} tries)" in str(error.value)  # the whole cause


@pytest.mark.parametrize("status", [429, 503])
def test_retry_after_is_honored(server: Server, clock: Clock, caplog: pytest.LogCaptureFixture, status: int) -> None:
    server.statuses, server.retry_after = [status], "40"
    with caplog.at_level("INFO"):
        assert resolve_weights(weights(server), model="net").sha256 == DIGEST
    assert 40 <= clock.waited <= 48.1
    assert f"{server.url.removeprefix('http://')}: HTTP Error {status}: " in caplog.text
    assert "retrying in 40 s" in caplog.text

    server.statuses, server.retry_after = [status], "86400"
    server.statuses *= TRIES
    with pytest.raises(WeightsError, match=r", after 4 tries; retry in 86400 s\)"):
        resolve_weights(Weights(url=f"{server.url}/other.pth"), model="other")
    assert clock.waited <= 60


def test_opener_that_a_program_has_installed_is_used(server: Server, monkeypatch: pytest.MonkeyPatch) -> None:
    set_proxies(monkeypatch)
    monkeypatch.setattr("urllib.request._opener", None)  # restored after the test
    by_proxy = urllib.request.ProxyHandler({"http": server.url})
    urllib.request.install_opener(urllib.request.build_opener(by_proxy))
    assert resolve_weights(weights(server), model="net").sha256 == DIGEST
    assert server.paths == [weights(server).url], "requests to a proxy carry the full URL"


def test_all_proxy_counts_for_every_download(server: Server, monkeypatch: pytest.MonkeyPatch) -> None:
    set_proxies(monkeypatch, all_proxy=server.url)
    url = f"http://weights.invalid/net-{DIGEST[:8]}.pth"
    assert resolve_weights(Weights(url=url, sha256=DIGEST), model="net").sha256 == DIGEST
    assert server.paths == [url]
    set_proxies(monkeypatch, all_proxy="socks5://127.0.0.1:9", https_proxy="socks5://127.0.0.1:9")
    assert resolve_weights(Weights(url=f"{server.url}/other.pth"), model="other").sha256 == DIGEST


def test_error_promises_no_resume_without_a_checksum(server: Server) -> None:
    server.breaks = [1000] + [0] * TRIES
    with pytest.raises(WeightsError, match="connection lost") as error:
        resolve_weights(Weights(url=f"{server.url}/any.pth"), model="any")
    assert f"(connection lost, after {TRIES} tries)" in str(error.value)  # the whole cause


def test_partial_download_without_a_checksum_is_discarded(server: Server) -> None:
    spec = Weights(url=f"{server.url}/any.pth")
    path = resolve_weights(spec, model="any").path
    path.rename(f"{path}.part").write_bytes(b"the beginning of something else")
    assert resolve_weights(spec, model="any").path.read_bytes() == CONTENT
    assert server.ranges == [None, None]


FETCH = """
import logging, sys
logging.basicConfig(level=logging.INFO)
from video_features.weights.resolve import Weights, resolve_weights
local = resolve_weights(Weights(url=sys.argv[1], sha256=sys.argv[2]), model="net")
print(local.path.read_bytes() == bytes(range(256)) * 4000)
"""


@pytest.mark.slow
def test_process_waits_for_another_that_is_downloading_the_same_file(
    server: Server, cache: Path, tmp_path: Path
) -> None:
    path = cache / f"net-{DIGEST[:8]}.pth"
    cache.mkdir(parents=True)
    command = [sys.executable, "-c", FETCH, weights(server).url, DIGEST]
    environment = {**os.environ, "TORCH_HOME": str(tmp_path / "torch")}
    with FileLock(f"{path}.lock"):  # as a downloading process would hold the lock
        other = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True, env=environment)
        assert other.stderr is not None and "Waiting for another process" in other.stderr.readline()
        path.write_bytes(CONTENT)
    assert other.communicate(timeout=120)[0].strip() == "True"
    assert server.ranges == []


def test_terminal_shows_a_bar(server: Server, monkeypatch: pytest.MonkeyPatch) -> None:
    terminal = Terminal()
    monkeypatch.setattr(sys, "stderr", terminal)
    resolve_weights(weights(server), model="net")
    assert f"net-{DIGEST[:8]}.pth: " in terminal.getvalue() and "/1.02M" in terminal.getvalue()


def test_git_blobs(tmp_path: Path) -> None:
    # Example from the book Pro Git, section Git Objects: echo 'test content' | git hash-object --stdin
    (tmp_path / "a").write_bytes(b"test content\n")
    published = "d670460b4b4aece5915caf5c68d12f560a9fe3e4"
    assert verify_weights(tmp_path / "a", Weights(git_blob=published)) == hashlib.sha256(b"test content\n").hexdigest()
    (tmp_path / "a").write_bytes(b"test contents")
    with pytest.raises(WeightsError, match=rf"a: damaged, .*: its git blob SHA-1 should be {published}, but is"):
        verify_weights(tmp_path / "a", Weights(git_blob=published))


def invoke(*arguments: object) -> Result:
    return CliRunner().invoke(cli, [str(argument) for argument in arguments])


def listed(feature: str, model: str) -> dict[str, Any]:
    (entry,) = json.loads(invoke("weights", "list", feature, "--model", model, "--json").stdout)
    return dict(entry)


@pytest.mark.slow
def test_fetch_then_extract_without_a_network_then_verify(
    server: Server, cache: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, small_r21d: Path
) -> None:
    server.content = small_r21d.read_bytes()
    name = f"r2plus1d_18-{hashlib.sha256(server.content).hexdigest()[:8]}.pth"
    weights = Weights(url=f"{server.url}/{name}", sha256=hashlib.sha256(server.content).hexdigest()[:8])
    monkeypatch.setitem(r21d.R2Plus1D.weights, "r2plus1d_18_16_kinetics", weights)
    assert listed("r21d", "r2plus1d_18_16_kinetics")["path"] is None
    missing = invoke("weights", "verify", "r21d")
    assert missing.exit_code == 1
    assert "no weights of the listed models of r21d are on this machine; download them with `video" in missing.stderr
    fetched = invoke("weights", "fetch", "r21d")
    assert fetched.exit_code == 0 and f"r2plus1d_18_16_kinetics  {cache / name}  sha256 " in fetched.stdout
    assert listed("r21d", "r2plus1d_18_16_kinetics")["path"] == str(cache / name)
    assert "as published" in invoke("weights", "verify", "r21d").stdout

    requests = len(server.ranges)
    assert invoke("weights", "fetch", "r21d").exit_code == 0 and len(server.ranges) == requests
    video = write_video(tmp_path / "a.mp4", gray_frames(16))
    assert invoke("extract", "r21d", video, "--output", tmp_path / "out").exit_code == 0

    damaged = bytearray(server.content)
    damaged[len(damaged) // 2] ^= 1
    (cache / name).write_bytes(damaged)
    verified = invoke("weights", "verify", "r21d")
    assert verified.exit_code == 1 and f"{name}: damaged, or not the published file" in verified.stderr
    refused = invoke("extract", "r21d", video, "--output", tmp_path / "other")
    assert refused.exit_code == 1 and f"{name}: damaged" in refused.stderr
    assert not [path for path in (tmp_path / "other").rglob("*") if path.is_file()]
    assert len(server.ranges) == requests

    again = invoke("weights", "fetch", "r21d")
    assert again.exit_code == 0 and len(server.ranges) == requests + 1
    assert (cache / name).read_bytes() == server.content


def test_fetch_works_for_a_family_without_model_names(
    server: Server, cache: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(s3d.S3D, "published_weights", lambda name: weights(server))
    assert invoke("weights", "fetch", "s3d").stdout.startswith(
        f"s3d  {cache / weights(server).url.rpartition('/')[2]}  "
    )
    assert names(cache) == [f"net-{DIGEST[:8]}.pth"]


def test_labels_are_fetched_with_the_weights(server: Server, cache: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    labels = Weights(url=f"{server.url}/classes.txt", sha256=DIGEST, content="labels")
    monkeypatch.setattr(s3d.S3D, "published_weights", lambda name: replace(weights(server), labels=labels))
    assert invoke("weights", "fetch", "s3d").exit_code == 0
    assert (cache / f"net-{DIGEST[:8]}.pth").is_file() and find_local_weights(labels) is not None


@pytest.mark.parametrize("has_checksum", [False, True])
def test_urls_with_the_same_file_name_are_cached_apart(server: Server, has_checksum: bool) -> None:
    contents = {"a/model.pth": b"first", "b/model.pth": b"second", "b/model.pth?version=2": b"third"}
    for _ in range(2):
        for path, content in contents.items():
            server.content = content
            spec = Weights(url=f"{server.url}/{path}", sha256=hashlib.sha256(content).hexdigest() * has_checksum)
            assert resolve_weights(spec, model="net").path.read_bytes() == content
    assert len(server.paths) == len(contents)


def test_cached_file_of_unknown_origin_is_offered_but_not_used(server: Server, cache: Path) -> None:
    cache.mkdir(parents=True)
    (cache / "model.pth").write_bytes(b"of any model")
    spec, server.statuses = Weights(url=f"{server.url}/model.pth"), [404]
    with pytest.raises(WeightsError, match=r"or copy \S+model\.pth there") as raised:
        resolve_weights(spec, model="net")
    folder = Path(str(raised.value).partition("put it into ")[2].partition(" here")[0])
    folder.mkdir(exist_ok=True)
    (folder / "model.pth").write_bytes(b"copied")
    assert resolve_weights(spec, model="net").path.read_bytes() == b"copied"


@pytest.mark.parametrize("feature", ["i3d", "i3d_resnet50", "pwc", "s3d", "slowfast", "sscd", "synchformer", "vggish"])
def test_built_in_weights_are_found_where_released_versions_cached_them(cache: Path, feature: str) -> None:
    cache.mkdir(parents=True)
    family = registry.family(feature)
    for spec in map(family.published_weights, family.list_models()):
        (path := cache / spec.url.rpartition("/")[2]).touch(exist_ok=False)
        assert find_local_weights(spec) == path


@pytest.mark.parametrize("code", [errno.EACCES, errno.EROFS, errno.ENOSPC, errno.EDQUOT])
def test_an_unwritable_torch_cache_is_named(server: Server, monkeypatch: pytest.MonkeyPatch, code: int) -> None:
    monkeypatch.setattr(downloads, "_write_response", Mock(side_effect=OSError(code, os.strerror(code), "a.part")))
    with pytest.raises(WeightsError) as raised:
        resolve_weights(weights(server), model="net")
    assert str(raised.value).endswith(f"({os.strerror(code)}): set TORCH_HOME to a writable folder with free space")


@pytest.mark.parametrize("variable", ["HF_HOME", "HF_HUB_CACHE"])
@pytest.mark.parametrize(
    "error",
    [OSError(errno.ENOSPC, "No space left on device"), RuntimeError("IO Error: No space left on device (os error 28)")],
)
def test_a_full_hub_cache_is_named(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, variable: str, error: Exception
) -> None:
    hub = Hub({"a" * 40: {"model.safetensors": b"weights"}}, repository="lab/net")
    with serving_hub(hub, tmp_path / "hub"), monkeypatch.context() as patch:
        patch.delenv("HF_HUB_CACHE", raising=False)
        patch.setenv(variable, str(tmp_path / "hub"))
        patch.setattr("huggingface_hub.file_download.http_get", Mock(side_effect=error))
        with pytest.raises(WeightsError, match=rf"\(No space left on device\): set {variable} to [\w ]+$"):
            resolve_weights(Weights(repository="lab/net", filenames=("model.safetensors",)), model="net")
