"""The cache of converted models stays within its limit, and new prompts add no converted model."""

import os

import numpy as np
import open_clip
import pytest
import torch
from click.testing import CliRunner

from support.models.cores import get_runner
from video_features import SettingsError, load
from video_features.cli.main import cli
from video_features.extraction import WithHead
from video_features.runtimes.base import ModelSpec, Placement
from video_features.runtimes.devices import CPU
from video_features.runtimes.model_runner import ModelRunner
from video_features.storage.caches.disk_cache import cache_folder, torch_hub_folder

pytestmark = pytest.mark.parametrize("runtime", ["openvino"], indirect=True)


@pytest.fixture(autouse=True)
def empty_cache(tmp_path, monkeypatch):
    monkeypatch.setenv("TORCH_HOME", str(tmp_path))


def was_converted(name):
    """Run a model of 1 MB, and return whether it had to be built."""
    built = []

    def build():
        built.append(name)
        return WithHead(torch.nn.Linear(500, 500), None)

    for entry in cache_folder().glob("openvino/*/*"):  # file systems count time in coarse steps
        os.utime(entry, (0, entry.stat().st_mtime - 10))
    ModelRunner(ModelSpec(name, build, name), Placement(CPU))(np.ones((1, 500), np.float32))
    return bool(built)


@pytest.mark.slow
def test_the_least_recently_used_model_is_removed(monkeypatch):
    monkeypatch.setenv("VIDEO_FEATURES_CACHE_LIMIT", "2.5MB")
    assert [was_converted(name) for name in "abacab"] == [True, True, False, True, False, True]
    assert len(list(cache_folder().glob("openvino/*"))) == 2


@pytest.mark.slow
def test_a_model_larger_than_the_limit_stays_until_the_next_one(monkeypatch):
    monkeypatch.setenv("VIDEO_FEATURES_CACHE_LIMIT", "1kB")
    assert [was_converted(name) for name in "aaba"] == [True, False, True, True]


def test_an_invalid_limit_is_refused(monkeypatch):
    monkeypatch.setenv("VIDEO_FEATURES_CACHE_LIMIT", "large")
    with pytest.raises(SettingsError, match="VIDEO_FEATURES_CACHE_LIMIT must be"):
        was_converted("a")


def test_the_command_shows_and_clears_the_cache_but_keeps_weights():
    weights = torch_hub_folder() / "checkpoints" / "model.pth"
    weights.parent.mkdir(parents=True)
    weights.touch()
    was_converted("a")
    shown = CliRunner().invoke(cli, ["cache"]).output
    assert str(cache_folder()) in shown and "openvino  1" in shown and "10GB" in shown
    assert CliRunner().invoke(cli, ["cache", "clear"]).output.startswith("Removed 1")
    assert weights.exists() and not any(cache_folder().iterdir()) and was_converted("a")


@pytest.mark.long
@pytest.mark.slow
def test_new_prompts_reuse_the_converted_model_and_cached_prompts_need_no_pytorch(tmp_path, monkeypatch):
    vision = {"layers": 1, "width": 64, "patch_size": 32, "image_size": 64}
    model = open_clip.CLIP(32, vision, {"width": 64, "heads": 1, "layers": 1}, quick_gelu=True).eval()
    torch.save(model.state_dict(), tmp_path / "clip.pt")
    image = torch.randn(1, 3, 64, 64)

    def check(*texts):
        extractor = load("clip", model="custom", weights=tmp_path / "clip.pt", show_pred=True, pred_texts=texts)
        with torch.no_grad():
            expected, _ = model.get_logits(image, open_clip.tokenize(list(texts)))
        np.testing.assert_allclose(get_runner(extractor)(image.numpy())[1], expected, atol=1e-4)

    check("a dog", "a cat")
    check("rain", "snow", "sun")
    assert len(list(cache_folder().glob("openvino/*/*"))) == 2, "the image encoder and the text encoder"
    monkeypatch.delattr("video_features.models.clip.modeling_clip.load_openai")
    check("a dog", "a cat")
