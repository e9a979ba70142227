"""Each kind of download works with an unreliable resolver, and with the certificates that pip would trust."""

import hashlib
import socket
import ssl
import threading
from collections.abc import Callable, Iterator
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import certifi
import huggingface_hub
import pytest
import trustme
from huggingface_hub import constants
from huggingface_hub.utils._http import default_client_factory

from support.mocks.servers import Clock, Request, serving, set_proxies
from support.platforms import IS_WINE
from video_features import VideoFeaturesError, load
from video_features.media.sources.remote_files import read_remote
from video_features.storage.http import connection
from video_features.weights import Weights, connectivity, hub_download
from video_features.weights.resolve import resolve_weights

BODY = b"the content of a file"
COMMIT = "0123" * 10


def answer(request: Request) -> None:
    request.send(200, BODY, X_Repo_Commit=COMMIT, ETag=f'"{hashlib.sha256(BODY).hexdigest()}"')


@pytest.fixture(autouse=True)
def new_machine(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    set_proxies(monkeypatch)
    for name in ("PIP_CERT", "REQUESTS_CA_BUNDLE", "CURL_CA_BUNDLE", "SSL_CERT_FILE", "SSL_CERT_DIR"):
        monkeypatch.delenv(name, raising=False)
    monkeypatch.setenv("TORCH_HOME", str(tmp_path / "torch"))
    monkeypatch.setattr("urllib.request._opener", None)
    monkeypatch.setattr(constants, "HF_HUB_CACHE", str(tmp_path / "hub"))
    monkeypatch.setattr(constants, "HF_HUB_OFFLINE", False)
    monkeypatch.setattr(constants, "HF_HUB_DISABLE_XET", False)
    monkeypatch.setattr(connectivity, "LOOKUP_PAUSES_SECONDS", (0, 0))
    Clock(monkeypatch)
    connection.ssl_context.cache_clear()
    huggingface_hub.close_session()
    yield
    connection.ssl_context.cache_clear()
    huggingface_hub.set_client_factory(default_client_factory)


@pytest.fixture(params=["weights", "hub", "hub companion", "video"])
def download(request: pytest.FixtureRequest, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Callable[[str], bytes]:
    """Download a file from a server on this machine, which is given by name so that it needs a lookup."""

    def from_server(address: str) -> bytes:
        server = address.replace("127.0.0.1", "localhost")
        if request.param == "video":
            return read_remote(f"{server}/a.mp4")
        if request.param == "weights":
            return resolve_weights(Weights(url=f"{server}/net.pth"), model="net", setting=None).path.read_bytes()
        monkeypatch.setattr(constants, "ENDPOINT", server)
        template = server + "/{repo_id}/resolve/{revision}/{filename}"
        monkeypatch.setattr(constants, "HUGGINGFACE_CO_URL_TEMPLATE", template)
        if request.param == "hub":
            return resolve_weights(
                Weights(repository="a/b", filenames=("net.bin",)), model="a/b", setting=None
            ).path.read_bytes()
        snapshot = tmp_path / "hub" / "models--a--b" / "snapshots" / COMMIT
        snapshot.mkdir(parents=True)
        (snapshot / "config.json").write_text("{}")
        found = hub_download.download_if_exists("a/b", "preprocessor_config.json", snapshot)
        return b"" if found is None else found.read_bytes()

    return from_server


def resolve_with(monkeypatch: pytest.MonkeyPatch, before_lookup: Callable[[int], object]) -> list[str]:
    """Call a function with the number of each name lookup, which then finds this machine. Returns the names."""
    real, names = socket.getaddrinfo, []

    def lookup(host: str, *arguments: Any, **options: Any) -> Any:
        if host == "localhost":
            names.append(host)
            before_lookup(len(names))
        return real("127.0.0.1", *arguments, **options)

    monkeypatch.setattr(socket, "getaddrinfo", lookup)
    return names


@pytest.mark.parametrize("lost", [1, 2, 3])
def test_lost_dns_packet_is_retried(
    download: Callable[[str], bytes], monkeypatch: pytest.MonkeyPatch, lost: int
) -> None:
    def lose(number: int) -> None:
        if number == lost:
            raise socket.gaierror(socket.EAI_AGAIN, "Temporary failure in name resolution")

    with serving(answer) as (url, _):
        resolve_with(monkeypatch, lose)
        assert download(url) == BODY


def test_slow_resolver_is_waited_for(download: Callable[[str], bytes], monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(connectivity, "PATIENCE_SECONDS", 0.001)
    with serving(answer) as (url, _):
        resolve_with(monkeypatch, lambda number: threading.Event().wait(0.05))
        assert download(url) == BODY


@pytest.mark.parametrize(
    ("code", "is_optional", "lookups"),
    [(socket.EAI_AGAIN, False, 3), (socket.EAI_NONAME, False, 1), (socket.EAI_AGAIN, True, 1)],
)
def test_offline_machine_gives_up(monkeypatch: pytest.MonkeyPatch, code: int, is_optional: bool, lookups: int) -> None:
    def fail(number: int) -> None:
        raise socket.gaierror(code, "no answer")

    names = resolve_with(monkeypatch, fail)
    with pytest.raises(OSError, match=r"^no network: localhost cannot be found \(no answer\)$"):
        connectivity.check_reachable("https://localhost/net.pth", is_optional=is_optional)
    assert len(names) == lookups


@pytest.mark.slow
@pytest.mark.parametrize(("cached", "lookups"), [([], 3), (["preprocessor_config.json"], 1)])
def test_hub_is_waited_for_only_if_a_needed_file_is_missing(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, cached: list[str], lookups: int
) -> None:
    pytest.importorskip("transformers")
    repository = tmp_path / "hub" / "models--a--b"
    for name, text in {
        "refs/main": COMMIT,
        **{f"snapshots/{COMMIT}/{n}": "{}" for n in ("config.json", *cached)},
    }.items():
        (repository / name).parent.mkdir(parents=True, exist_ok=True)
        (repository / name).write_text(text)
    monkeypatch.setattr(constants, "ENDPOINT", "https://localhost")

    def fail(number: int) -> None:
        raise socket.gaierror(socket.EAI_AGAIN, "no answer")

    names = resolve_with(monkeypatch, fail)
    with pytest.raises(VideoFeaturesError):  # the configuration is empty
        load("hf_image", model="a/b")
    assert len(names) == lookups


@pytest.fixture
def authority(tmp_path: Path) -> tuple[trustme.CA, Path]:
    """A private certificate authority, and its PEM file."""
    created = trustme.CA()
    created.cert_pem.write_to_path(tmp_path / "ca.pem")
    return created, tmp_path / "ca.pem"


def server_context(authority: trustme.CA, host: str = "localhost") -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    authority.issue_cert(host).configure_cert(context)
    return context


@pytest.mark.slow
@pytest.mark.sample(ci=4)
@pytest.mark.parametrize(
    "source", ["PIP_CERT", "REQUESTS_CA_BUNDLE", "CURL_CA_BUNDLE", "SSL_CERT_FILE", "system", "truststore"]
)
def test_certificates_of_pip_are_trusted(
    download: Callable[[str], bytes], authority: tuple[trustme.CA, Path], monkeypatch: pytest.MonkeyPatch, source: str
) -> None:
    if source == "system":
        monkeypatch.setattr(connection, "LINUX_BUNDLES", [str(authority[1])])
    elif source == "truststore":  # as on macOS and Windows
        pytest.importorskip("truststore")
        monkeypatch.setattr(connection, "sys", SimpleNamespace(platform="darwin"))
        monkeypatch.setenv("PIP_CERT", str(authority[1]))
    else:
        monkeypatch.setenv(source, str(authority[1]))
    with serving(answer, server_context(authority[0])) as (url, _):
        assert download(url) == BODY


@pytest.mark.sample(quick=1, ci=1)
def test_certifi_is_trusted_if_python_has_no_certificates(
    download: Callable[[str], bytes], authority: tuple[trustme.CA, Path], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(certifi, "where", lambda: str(authority[1]))
    with serving(answer, server_context(authority[0])) as (url, _):
        assert download(url) == BODY


@pytest.mark.sample(quick=2, ci=2)
@pytest.mark.parametrize("download", ["weights", "hub", "video"], indirect=True)
@pytest.mark.parametrize("fault", ["unknown authority", "other host"])
@pytest.mark.skipif(IS_WINE, reason="Wine's certificate store accepts any certificate")
def test_wrong_certificate_is_rejected(
    download: Callable[[str], bytes], authority: tuple[trustme.CA, Path], monkeypatch: pytest.MonkeyPatch, fault: str
) -> None:
    monkeypatch.setenv("PIP_CERT", str(authority[1]))
    context = server_context(authority[0], "other.invalid") if fault == "other host" else server_context(trustme.CA())
    with serving(answer, context) as (url, requests), pytest.raises(VideoFeaturesError, match="set SSL_CERT_FILE"):
        download(url)
    assert requests == []


def test_unreadable_bundle_is_reported(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setenv("PIP_CERT", str(tmp_path / "missing.pem"))
    assert connection.ssl_context().verify_mode == ssl.CERT_REQUIRED
    assert "missing.pem: no certificates can be read" in caplog.text
