"""ResNet's weights come from timm's copy on the Hub if torchvision's file is neither cached nor reachable."""

import hashlib
import json
import shutil
from collections.abc import Callable, Iterator
from dataclasses import dataclass, replace
from pathlib import Path

import numpy as np
import pytest
import safetensors.torch
import timm
import torch

from support.media.media_files import write_video
from support.mocks.model_hub import Hub, serving_hub
from support.mocks.servers import Request, serving
from support.models.trained_models import FRAMES, check_embedding, embed_with_timm
from support.running import check_line
from video_features import stack_features
from video_features.models import resnet
from video_features.weights.copies import RESNET_COPIES, HubCopy
from video_features.weights.resolve import list_sources, resolve_weights

REPOSITORY = "timm/resnet18.tv_in1k"
COMMIT = "1" * 40
EXTRACT = "extract resnet --model resnet18 --device cpu -o out"


@dataclass
class Sources:
    """The two servers. PyTorch's server answers with `original`, or with 403 if that is None."""

    hub: Hub
    files: dict[str, bytes]
    original: bytes | None = None
    requests: list[tuple[str, str]] | None = None

    def answer(self, request: Request) -> None:
        if self.original is None:
            request.send(403)
        else:
            request.send(200, self.original)


@pytest.fixture(scope="module")
def files(synthetic_checkpoint: Callable[[str, str], Path]) -> dict[str, bytes]:
    original = synthetic_checkpoint("resnet", "resnet18")
    tensors = {name: tensor.contiguous() for name, tensor in torch.load(original).items()}
    return {"original": original.read_bytes(), "copy": safetensors.torch.save(tensors)}


@pytest.fixture
def sources(files: dict[str, bytes], tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Sources]:
    """Empty caches, and the synthetic weights of ResNet-18 in place of the published weights."""
    original, copy = (hashlib.sha256(files[name]).hexdigest() for name in ("original", "copy"))
    sources = Sources(Hub({COMMIT: {"model.safetensors": files["copy"]}}, repository=REPOSITORY), files)
    inspect = resnet._inspect_weights
    info = inspect("resnet18")
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("TORCH_HOME", str(tmp_path / "torch"))
    monkeypatch.setitem(RESNET_COPIES, "resnet18", HubCopy(REPOSITORY, COMMIT, copy, len(files["copy"]), original))
    write_video(tmp_path / "a.mp4", FRAMES)
    write_video(tmp_path / "b.mp4", 255 - FRAMES)
    with serving(sources.answer) as (address, sources.requests), serving_hub(sources.hub, tmp_path / "hub"):
        url = f"{address}/resnet18-{original[:8]}.pth"
        monkeypatch.setattr(resnet, "_inspect_weights", lambda name: {**info, "url": url})
        yield sources


def read_weights(video: str) -> dict[str, str]:
    return json.loads(Path(f"out/resnet/resnet18/{video}_resnet.json").read_text())["weights"]["resnet"]


@pytest.mark.slow
def test_outputs_of_both_sources_resume_and_compare(sources: Sources, caplog: pytest.LogCaptureFixture) -> None:
    check_line(f"{EXTRACT} a.mp4")
    assert caplog.text.count(f"using hf-hub:{REPOSITORY}, a copy of http://") == 1
    weights = read_weights("a")
    assert weights["sha256"] == hashlib.sha256(sources.files["copy"]).hexdigest()
    assert weights["source"] == f"hf-hub:{REPOSITORY}@{COMMIT}" and weights["file"].endswith("model.safetensors")

    sources.requests.clear()
    sources.hub.log.clear()
    assert "1 skipped" in check_line(f"{EXTRACT} a.mp4")
    assert sources.requests == [] and sources.hub.log == []

    shutil.rmtree("hub")  # as on another machine, which reaches PyTorch's server
    sources.original = sources.files["original"]
    assert "1 done, 1 skipped" in check_line(f"{EXTRACT} a.mp4 b.mp4")
    assert read_weights("b")["sha256"] == hashlib.sha256(sources.original).hexdigest() and sources.hub.log == []
    assert stack_features("out", "resnet").embeddings.shape == (2, 512)
    assert "b.mp4" in check_line("search out --like a.mp4")


def test_wrong_hash_is_no_reason_to_try_the_copy(sources: Sources) -> None:
    sources.original = b"<html>Please log in</html>"
    assert "is not the published file" in check_line(f"{EXTRACT} a.mp4", exit_code=1)
    assert sources.hub.log == []


def test_copy_is_verified(sources: Sources) -> None:
    sources.hub.commits[COMMIT]["model.safetensors"] = safetensors.torch.save({"other": torch.zeros(1)})
    assert "not the published file: its SHA-256 should be" in check_line(f"{EXTRACT} a.mp4", exit_code=1)


def test_error_names_both_sources(sources: Sources) -> None:
    sources.hub.commits[COMMIT].clear()
    (line,) = check_line("weights fetch resnet --model resnet18", exit_code=1).splitlines()
    assert "HTTP Error 403" in line and f"nor could their copy in {REPOSITORY}" in line


@pytest.mark.slow
def test_weights_commands_know_both_sources(sources: Sources) -> None:
    assert "model.safetensors" in check_line("weights fetch resnet --model resnet18")
    _, original, copy = check_line("weights list resnet --model resnet18").splitlines()
    assert original.split()[:2] == ["resnet18", "no"]
    assert copy.split()[:3] == ["resnet18", "(copy)", "yes"] and copy.endswith(REPOSITORY)
    (listed,) = json.loads(check_line("weights list resnet --model resnet18 --json"))
    assert "as published" in check_line("weights verify resnet --model resnet18")

    Path(listed["mirror"]["path"]).write_bytes(b"damaged")
    assert "damaged" in check_line("weights verify resnet --model resnet18", exit_code=1)
    check_line("weights fetch resnet --model resnet18")
    assert Path(listed["mirror"]["path"]).read_bytes() == sources.files["copy"]


def test_other_checkpoint_does_not_inherit_the_copy() -> None:
    published = resnet.ResNet.published_weights("resnet18")
    assert len(list_sources(published)) == 2
    for changes in ({"sha256": "0" * 8}, {"sha256": ""}, {"path": Path("mine.pth")}):
        assert len(list_sources(replace(published, **changes))) == 1


@pytest.mark.downloads
@pytest.mark.sample(ci=1)
@pytest.mark.parametrize("name", RESNET_COPIES)
def test_pinned_copy_gives_the_features_of_timm(name: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    # A copy in the user's cache would change which weights their next `resnet` run loads.
    monkeypatch.setattr("huggingface_hub.constants.HF_HUB_CACHE", str(tmp_path))
    _, mirror = list_sources(resnet.ResNet.published_weights(name))
    path = resolve_weights(mirror, model=name).path
    model = timm.create_model(f"{name}.tv_in1k")
    model.load_state_dict(safetensors.torch.load_file(path))
    expected = embed_with_timm(model)
    assert np.count_nonzero(expected.detach()) > 100
    check_embedding(expected, "resnet", model=name, weights=path)
