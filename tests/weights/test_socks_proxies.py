"""A SOCKS proxy in the environment is skipped, or else the error names its variable."""

import importlib.util
import os
import socket
from collections.abc import Iterator
from pathlib import Path

import huggingface_hub
import pytest

from support.mocks.servers import set_proxies
from video_features import MediaError, WeightsError, open_video
from video_features.storage.http.connection import get_proxies
from video_features.weights.resolve import Weights, resolve_weights

SPELLINGS = [
    ("ALL_PROXY", "socks://{}/"),
    ("all_proxy", "socks4://{}"),
    ("HTTP_PROXY", "SOCKS5://user:secret@{}"),
    ("http_proxy", "socks5h://{}/"),
]


@pytest.fixture
def closed_address(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[str]:
    """The address of a local port that refuses connections."""
    monkeypatch.setenv("TORCH_HOME", str(tmp_path))
    with socket.socket() as reserved:
        reserved.bind(("127.0.0.1", 0))
        yield f"127.0.0.1:{reserved.getsockname()[1]}"


@pytest.mark.parametrize(("name", "value"), [*SPELLINGS, ("HTTPS_PROXY", "socks://{}")])
def test_hub_error_names_the_variable(
    name: str, value: str, closed_address: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    if not hasattr(huggingface_hub, "close_session") or importlib.util.find_spec("socksio"):
        pytest.skip("this client of the Hub accepts SOCKS proxies")
    set_proxies(monkeypatch, **{name: value.format(closed_address)})
    monkeypatch.setattr("huggingface_hub.constants.ENDPOINT", f"http://{closed_address}")
    monkeypatch.setattr("huggingface_hub.constants.HF_HUB_OFFLINE", False)
    huggingface_hub.close_session()
    environment = dict(os.environ)
    with pytest.raises(WeightsError, match=f"(?i)SOCKS proxy in {name}; unset {name}") as error:
        resolve_weights(Weights(repository="lab/net", filenames=("model.safetensors",)), model="net")
    assert "secret" not in str(error.value)
    assert dict(os.environ) == environment


@pytest.mark.parametrize(("name", "value"), SPELLINGS)
def test_failed_direct_connection_names_the_variable(
    name: str, value: str, closed_address: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    set_proxies(monkeypatch, **{name: value.format(closed_address)})
    with pytest.raises(WeightsError, match=f"(?i)SOCKS proxy in {name}"):
        resolve_weights(Weights(url=f"http://{closed_address}/net.pth"), model="net")
    with pytest.raises(MediaError, match=f"(?i)SOCKS proxy in {name}"):
        open_video(f"http://{closed_address}/a.mp4")


def test_http_proxy_is_used_beside_a_socks_proxy(monkeypatch: pytest.MonkeyPatch) -> None:
    set_proxies(monkeypatch, https_proxy="socks://127.0.0.1:1080/", all_proxy="socks.invalid:3128")
    assert get_proxies() == {"http": "http://socks.invalid:3128", "https": "http://socks.invalid:3128"}
