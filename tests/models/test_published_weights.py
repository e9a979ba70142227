"""Published weights from the Hugging Face Hub: features equal those of the authors' libraries. Needs the internet."""

from __future__ import annotations

import logging
from pathlib import Path
from typing import Any

import av
import huggingface_hub
import numpy as np
import numpy.typing as npt
import pytest
import timm
import torch
from PIL import Image

from support.media_files import tones, write_audio
from video_features import Video, extract
from video_features.weights.connectivity import check_reachable

transformers = pytest.importorskip("transformers")

pytestmark = [pytest.mark.slow, pytest.mark.downloads]
FRAMES = 4
RESNET, DINO, WHISPER = "resnet18.a1_in1k", "facebook/dinov2-small", "openai/whisper-tiny"


@pytest.fixture(scope="module", autouse=True)
def hub() -> None:
    """Download what `test_timm_resnet18` does not, or skip these tests."""
    try:
        check_reachable("https://huggingface.co", with_socks=True)
        for repository in (DINO, WHISPER):
            huggingface_hub.snapshot_download(repository, allow_patterns=["*.json", "*.txt", "model.safetensors"])
    except Exception as error:  # the library raises errors of many types
        pytest.skip(f"needs the Hugging Face Hub ({error})")


@pytest.fixture(scope="module")
def images(bigbuckbunny: Path) -> list[Any]:
    with av.open(str(bigbuckbunny)) as container:
        frames = container.decode(video=0)
        return [Image.fromarray(next(frames).to_ndarray(format="rgb24")) for _ in range(FRAMES)]


def extract_values(source: Path | Video, feature: str, model_name: str) -> npt.NDArray[np.floating[Any]]:
    (outcome,) = extract(source, feature, model_name=model_name, device="cpu")
    assert outcome.features is not None, outcome.reason
    return outcome.features.values[feature]


def largest_error(actual: npt.NDArray[Any], expected: torch.Tensor) -> float:
    assert actual.shape == tuple(expected.shape)
    return float(np.abs(actual - expected.numpy()).max() / expected.abs().max())


def test_timm_resnet18(
    bigbuckbunny: Path,
    images: list[Any],
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    caplog: pytest.LogCaptureFixture,
) -> None:
    monkeypatch.setattr(huggingface_hub.constants, "HF_HUB_CACHE", str(tmp_path))
    with caplog.at_level(logging.INFO, "video_features"):
        actual = extract_values(Video(bigbuckbunny, end_seconds=FRAMES / 25), "timm", RESNET)
    message = f"Downloading model.safetensors of timm/{RESNET} from the Hugging Face Hub (46.8 MB)"
    assert message in caplog.messages
    model = timm.create_model(RESNET, pretrained=True, num_classes=0).eval()
    transform: Any = timm.data.create_transform(**timm.data.resolve_model_data_config(model), is_training=False)
    with torch.inference_mode():
        expected = model(torch.stack([transform(image) for image in images]))
    assert largest_error(actual, expected) < 1e-5


def test_dinov2(bigbuckbunny: Path, images: list[Any]) -> None:
    processor = transformers.AutoImageProcessor.from_pretrained(DINO, backend="pil")
    with torch.inference_mode():
        model = transformers.AutoModel.from_pretrained(DINO).eval()
        expected = model(**processor(images, return_tensors="pt")).last_hidden_state[:, 0]
    actual = extract_values(Video(bigbuckbunny, end_seconds=FRAMES / 25), "hf_image", DINO)
    assert largest_error(actual, expected) < 1e-5


def test_whisper(tmp_path: Path) -> None:
    audio = tones(3.0, 16_000)
    inputs = transformers.AutoFeatureExtractor.from_pretrained(WHISPER)(
        audio[:, 0] / np.float32(32768), sampling_rate=16_000, return_tensors="pt"
    )
    with torch.inference_mode():
        model = transformers.AutoModel.from_pretrained(WHISPER).eval()
        expected = model.get_encoder()(**inputs).last_hidden_state[0]
    actual = extract_values(write_audio(tmp_path / "a.wav", audio, rate=16_000), "hf_audio", WHISPER)
    assert len(actual) == 150, "50 steps per second, and none for the silence that pads the audio to 30 s"
    assert largest_error(actual, expected[:150]) < 1e-5
