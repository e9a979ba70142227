"""`caption` and `ask` against real llama-server and real Ollama, with SmolVLM2-256M. `make test-servers` runs these."""

import os
import socket
import subprocess
import urllib.request
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from support.programs import SKIP_PREFIX
from support.running import extract_all
from support.waiting import wait_until
from video_features import ServerError, SettingsError, Video
from video_features.cli.demo import packaged_video

FOLDER = Path(os.environ.get("MODEL_SERVERS", ""))
pytestmark = [
    pytest.mark.slow,
    pytest.mark.sweep(reason="the servers need a network namespace of their own, which `make test-servers` creates"),
    pytest.mark.skipif("MODEL_SERVERS" not in os.environ, reason=f"{SKIP_PREFIX}llama-server and ollama"),
]


@contextmanager
def running(command: list[str], port: int, **environment: str) -> Iterator[str]:
    def responds() -> bool:
        assert process.poll() is None, "the server has exited"
        try:
            urllib.request.urlopen(f"{address}/models").close()
        except OSError:
            return False
        return True

    address = f"http://127.0.0.1:{port}/v1"
    with subprocess.Popen(command, cwd=FOLDER, env=os.environ | environment) as process:
        try:
            wait_until(responds)
            yield address
        finally:
            process.terminate()


def find_free_port() -> int:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return listener.getsockname()[1]


@pytest.fixture(scope="module")
def llama_server() -> Iterator[str]:
    port = find_free_port()
    options = f"-m model.gguf --mmproj mmproj.gguf --host 127.0.0.1 --port {port} -fa off --offline"
    with running([str(FOLDER / "llama/bin/llama-server"), *options.split()], port) as address:
        yield address


@pytest.fixture(scope="module")
def ollama(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    """Ollama with a context that holds one frame and not two, as it reserves 768 tokens for each."""
    port, program = find_free_port(), str(FOLDER / "ollama/bin/ollama")
    environment = {
        "HOME": str(tmp_path_factory.mktemp("ollama")),
        "OLLAMA_HOST": f"127.0.0.1:{port}",
        "OLLAMA_NO_CLOUD": "1",
        "OLLAMA_CONTEXT_LENGTH": "1024",
    }
    with running([program, "serve"], port, **environment) as address:
        subprocess.run([program, "create", "smol"], cwd=FOLDER, env=os.environ | environment, check=True)
        yield address


@pytest.mark.parametrize(("server", "model"), [("llama_server", "model.gguf"), ("ollama", "smol:latest")])
def test_bicycle_and_rabbit(server: str, model: str, request: pytest.FixtureRequest, tmp_path: Path) -> None:
    shots = [Video(packaged_video("bikes"), start_seconds=7.5, end_seconds=9.6), packaged_video("bigbuckbunny")]
    questions = {"bicycle": "Is there a bicycle?", "cartoon": "Is this an animated cartoon?"}
    settings = {"stack_size": 1, "max_side": 512, "batch_size": 1, "max_tokens": 30, "questions": questions}

    outcomes = extract_all(shots, "caption,ask", tmp_path, server=request.getfixturevalue(server), **settings)

    assert [outcome.status for outcome in outcomes] == ["done"] * 4, outcomes
    street, street_answers, meadow, meadow_answers = (outcome.features for outcome in outcomes)
    assert street.model_name == model
    assert street_answers.measures["bicycle"][0] > meadow_answers.measures["bicycle"][0]
    assert street_answers.measures["cartoon"][0] < meadow_answers.measures["cartoon"][0]
    assert "bi" in street.texts[0].lower() and street.texts != meadow.texts


def test_llama_server_is_not_asked_under_another_name(llama_server: str, tmp_path: Path) -> None:
    with pytest.raises(SettingsError, match=r"has no model named qwen; the closest that it lists: model\.gguf"):
        extract_all(packaged_video("bikes"), "caption", tmp_path, server=llama_server, model="qwen")


def test_frames_that_ollama_drops(ollama: str, tmp_path: Path) -> None:
    settings = {"server": ollama, "model": "smol", "stack_size": 3, "max_tokens": 5}
    with pytest.raises(ServerError, match=r"drops frames.*OLLAMA_CONTEXT_LENGTH"):
        extract_all(packaged_video("bikes"), "caption", tmp_path, **settings)
    assert not list(tmp_path.rglob("*.npy"))
