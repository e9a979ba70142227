"""Requests to the Hub work with timeouts that are too long for a socket, which some mirrors ask users to set."""

import os
import subprocess
import sys
from pathlib import Path

import pytest
from huggingface_hub import constants

from support.mocks.dataset_hub import NAME, serve_fake_hub
from support.mocks.model_hub import Hub, serving_hub
from video_features.storage.http.hub_timeouts import TIMEOUT_VARIABLES, cap_hub_timeouts

NEVER = "1500000000"
# The library reads its variables when it is imported, which a user's program may do before or after our first call.
IMPORT_LIBRARY = "from huggingface_hub import get_hf_file_metadata"
DOWNLOAD = """
from video_features.weights.hub_download import download_first_available
print(download_first_available("org/net", ["model.safetensors"]).read_text())
"""
OPEN_MODEL_FILE = """
from video_features.models.custom.model_file import open_model_file
open_model_file("model.py")
"""
MODEL_FILE = """
from huggingface_hub import hf_hub_download
from video_features.models.base import FrameModel

print(open(hf_hub_download("org/net", "model.safetensors")).read())

class Net(FrameModel):
    name = "net"
"""
READ_URL = f"""
from video_features.media.sources.remote_files import read_remote
print(read_remote("hf://datasets/{NAME}/README.md").decode())
"""
READ_CARD = f"""
from video_features.outputs.export.hub_upload import HubDataset
print(HubDataset("{NAME}").read_card())
"""


def run_with_huge_timeouts(code: str, folder: Path) -> str:
    environment = os.environ | dict.fromkeys(TIMEOUT_VARIABLES, NEVER) | {"HF_ENDPOINT": constants.ENDPOINT}
    done = subprocess.run([sys.executable, "-c", code], cwd=folder, env=environment, capture_output=True, text=True)
    assert done.returncode == 0, done.stderr
    return done.stdout.strip()


@pytest.mark.parametrize(
    "code",
    [
        pytest.param(DOWNLOAD, id="weights"),
        pytest.param(IMPORT_LIBRARY + DOWNLOAD, id="weights after the library's import"),
        pytest.param(OPEN_MODEL_FILE, id="model file", marks=pytest.mark.slow),
    ],
)
def test_model_is_downloaded(code: str, tmp_path: Path) -> None:
    (tmp_path / "model.py").write_text(MODEL_FILE)
    with serving_hub(Hub({"a" * 40: {"model.safetensors": b"weights"}}), tmp_path / "hub"):
        assert run_with_huge_timeouts(code, tmp_path) == "weights"


@pytest.mark.slow
@pytest.mark.parametrize("code", [READ_URL, READ_CARD], ids=["url", "card"])
def test_dataset_is_read(code: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with serve_fake_hub(monkeypatch) as hub:
        hub.edit("A card")
        assert run_with_huge_timeouts(IMPORT_LIBRARY + code, tmp_path) == "A card"


@pytest.mark.parametrize("name", TIMEOUT_VARIABLES)
def test_timeout_of_a_day_is_kept(name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv(name, "86400")
    monkeypatch.setattr(constants, name, 86400)
    cap_hub_timeouts()
    assert (os.environ[name], getattr(constants, name)) == ("86400", 86400)
