"""A gated model is marked, and its download error explains how to get access."""

from collections.abc import Iterator
from pathlib import Path

import pytest
from click.testing import CliRunner

from support.mocks.model_hub import Hub, serving_hub
from video_features.cli.main import cli
from video_features.errors import WeightsError
from video_features.weights import Weights
from video_features.weights.resolve import fetch_weights

DINOV3 = "facebook/dinov3-vitb16-pretrain-lvd1689m"
FILES = {"config.json": b"{}", "model.safetensors": b"weights"}
WEIGHTS = Weights(repository=DINOV3, filenames=("model.safetensors",))


@pytest.fixture(autouse=True)
def gated_hub(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    monkeypatch.delenv("HF_TOKEN", raising=False)
    monkeypatch.setattr("huggingface_hub.constants.HF_TOKEN_PATH", str(tmp_path / "token"))
    monkeypatch.setattr("huggingface_hub.constants.HF_HUB_DISABLE_IMPLICIT_TOKEN", False)
    with serving_hub(Hub({"a" * 40: FILES}, repository=DINOV3, accepted_tokens={"hf_accepted"}), tmp_path / "hub"):
        yield


def assert_explains_access(message: str) -> None:
    assert "`hf auth login`" in message and f"https://huggingface.co/{DINOV3} " in message, message
    assert "another machine" not in message


def test_only_gated_models_are_marked() -> None:
    lines = CliRunner().invoke(cli, ["models"]).output.splitlines()
    assert [line.split()[0] for line in lines if "(gated)" in line] == ["dinov3"]
    lines = CliRunner().invoke(cli, ["weights", "list", "hf_image"]).output.splitlines()
    assert [line.split()[0] for line in lines if "(gated)" in line] == [DINOV3]


@pytest.mark.parametrize("token", ["", "hf_without_access"])
@pytest.mark.parametrize("command", ["weights fetch dinov3", f"weights fetch {DINOV3}", "extract dinov3 a.mp4"])
def test_error_names_the_login_and_the_license_page(
    command: str, token: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    pytest.importorskip("transformers")
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("HF_TOKEN", token)
    (tmp_path / "a.mp4").touch()
    result = CliRunner().invoke(cli, command.split())
    assert result.exit_code != 0
    assert_explains_access(result.output)


def test_login_gives_access_and_a_later_file_needs_it_too(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("HF_TOKEN", "hf_accepted")
    assert fetch_weights(WEIGHTS, model="dinov3").path.read_bytes() == b"weights"
    monkeypatch.delenv("HF_TOKEN")
    with_config = Weights(repository=DINOV3, filenames=WEIGHTS.filenames, companions=("config.json",))
    with pytest.raises(WeightsError) as raised:
        fetch_weights(with_config, model="dinov3")
    assert_explains_access(str(raised.value))
