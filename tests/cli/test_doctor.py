"""`video-features doctor` reports the environment, runs models, and fails if one does not work."""

import importlib.metadata
import platform
import re

import pytest
import torch
from click.testing import CliRunner

from support.random_checkpoints import SMALL, save_random
from video_features.cli.main import cli
from video_features.storage.disk_cache import cache_folder

LITE0 = ("timm", "--model-name", "tf_efficientnet_lite0")


def doctor(*arguments):
    return CliRunner().invoke(cli, ["doctor", *map(str, arguments)])


def test_the_report_has_what_a_bug_report_needs():
    result = doctor()
    assert result.exit_code == 0 and "error" not in result.output
    versions = [f"{name} {importlib.metadata.version(name)}" for name in ("torch", "av", "openvino")]
    for fact in (platform.python_version(), *versions, "CPU (", "h264", str(cache_folder())):
        assert fact in result.output


def test_missing_extras_and_broken_parts_are_reported(monkeypatch):
    version = importlib.metadata.version
    monkeypatch.setattr(importlib.metadata, "version", lambda name: version("absent" if name == "ray" else name))
    monkeypatch.delattr("av.codecs_available")
    output = doctor().output
    assert re.search(r"not installed: .*\bray\b", output) and re.search(r"decoders +error: AttributeError", output)
    assert "converted models" in output


@pytest.mark.slow
@pytest.mark.parametrize("runtime", ["openvino"], indirect=True)
def test_a_model_runs_on_a_generated_clip():
    result = doctor(*LITE0, "--device", "cpu")
    assert result.exit_code == 0
    assert re.search(r"timm +ok: tf_efficientnet_lite0 → timm \(\d+, 1280\) with openvino", result.output)


@pytest.mark.slow
def test_the_clip_is_long_enough_for_video_and_audio_models(small_r21d, vggish_weights):
    assert "r21d (1, 512)" in doctor("r21d", "--weights", small_r21d).output
    assert "vggish (1, 128)" in doctor("vggish", "--weights", vggish_weights).output


@pytest.mark.slow
@pytest.mark.parametrize("runtime", ["openvino"], indirect=True)
def test_a_fallback_from_openvino_is_a_failure(monkeypatch, tmp_path):
    monkeypatch.setenv("TORCH_HOME", str(tmp_path))
    monkeypatch.delattr(torch.export, "export")
    result = doctor(*LITE0, "--device", "cpu")
    assert result.exit_code == 1
    assert re.search(r"FAILED: .*tf_efficientnet_lite0: OpenVINO cannot run the model \(.*'export'", result.output)


@pytest.mark.slow
@pytest.mark.parametrize("runtime", ["openvino"], indirect=True)
def test_fallbacks_of_preprocessing_and_tokenizer_are_reported(tmp_path):
    transformers = pytest.importorskip("transformers")
    text = {**SMALL, "vocab_size": 400, "max_position_embeddings": 20}
    config = transformers.SiglipConfig(text_config=text, vision_config={**SMALL, "image_size": 32, "patch_size": 8})
    size, crop = {"shortest_edge": 32, "longest_edge": 64}, {"height": 32, "width": 32}
    processor = transformers.CLIPImageProcessor(size=size, crop_size=crop)
    folder = save_random(tmp_path, transformers.SiglipModel(config), processor)
    (folder / "vocab.json").write_text("{}")
    transformers.ByT5Tokenizer().save_pretrained(folder)  # written in Python, so it cannot be converted
    result = doctor("hf_image", "--model", folder, "--device", "cpu")
    failure = result.output.partition("FAILED")[2]
    assert result.exit_code == 1
    assert "CLIPImageProcessor is not supported (it limits the longer side" in failure
    assert "its tokenizer is not supported (ByT5Tokenizer" in failure


@pytest.mark.slow
def test_the_other_models_are_checked_after_one_has_failed(monkeypatch, tmp_path):
    monkeypatch.setenv("TORCH_HOME", str(tmp_path))
    damaged = tmp_path / "hub" / "checkpoints" / "resnet50-0676ba61.pth"
    damaged.parent.mkdir(parents=True)
    damaged.write_bytes(b"damaged")
    result = doctor("resnet", "shots")
    assert result.exit_code == 1
    assert re.search(r"resnet +FAILED: .*damaged", result.output) and re.search(r"shots +ok: ", result.output)


@pytest.mark.parametrize(
    ("arguments", "message"),
    [(["resnit"], "did you mean resnet"), (["resnet", "clip", "--model-name", "RN50"], "exactly one FEATURE")],
)
def test_usage_errors_come_before_any_work(arguments, message):
    result = doctor(*arguments)
    assert result.exit_code == 2 and message in result.output and "python" not in result.output
