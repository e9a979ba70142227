"""Published weights from the Hugging Face Hub: features equal those of the authors' libraries. Needs the internet."""

import itertools
import logging
from pathlib import Path
from typing import Any

import av
import huggingface_hub
import numpy as np
import numpy.typing as npt
import open_clip
import pytest
import timm
import torch
from PIL import Image

from support.media.media_files import tones, write_audio
from support.mocks.simulated_precision import simulated_bf16_cpu
from support.models.hub_models import download_or_skip
from video_features import Video, embed_text, extract, load

transformers = pytest.importorskip("transformers")

pytestmark = [pytest.mark.slow, pytest.mark.downloads]
FRAMES = 2
RESNET, DINO, WHISPER = "resnet18.a1_in1k", "facebook/dinov2-small", "openai/whisper-tiny"
CLIP, X_CLIP = "timm/vit_base_patch32_clip_224.openai", "microsoft/xclip-base-patch32"
TEXTS = ["a rabbit in a meadow", "people riding bicycles"]


@pytest.fixture(scope="module", autouse=True)
def hub() -> None:
    download_or_skip(DINO)
    download_or_skip(WHISPER)


@pytest.fixture(scope="module")
def images(bigbuckbunny: Path) -> list[Any]:
    with av.open(str(bigbuckbunny)) as container:
        frames = container.decode(video=0)
        return [Image.fromarray(next(frames).to_ndarray(format="rgb24")) for _ in range(FRAMES)]


def extract_values(source: Path | Video, feature: str, model_name: str) -> npt.NDArray[np.floating[Any]]:
    (outcome,) = extract(source, feature, model=model_name, device="cpu")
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


@pytest.mark.sample(ci=1)
@pytest.mark.parametrize("name", [DINO, "facebook/dinov2-base"])
def test_dinov2(name: str, bigbuckbunny: Path, images: list[Any]) -> None:
    download_or_skip(name)
    processor = transformers.AutoImageProcessor.from_pretrained(name, backend="pil")
    with torch.inference_mode():
        model = transformers.AutoModel.from_pretrained(name).eval()
        expected = model(**processor(images, return_tensors="pt")).last_hidden_state[:, 0]
    actual = extract_values(Video(bigbuckbunny, end_seconds=FRAMES / 25), "hf_image", name)
    assert largest_error(actual, expected) < 1e-5


def test_clip(bigbuckbunny: Path, images: list[Any]) -> None:
    download_or_skip(CLIP)
    model, _, transform = open_clip.create_model_and_transforms("ViT-B-32-quickgelu", pretrained="openai")
    with torch.inference_mode():
        expected = model.eval().encode_image(torch.stack([transform(image) for image in images]))
        expected_texts = model.encode_text(open_clip.tokenize(TEXTS))
    video = Video(bigbuckbunny, end_seconds=FRAMES / 25)
    assert largest_error(extract_values(video, "clip", "ViT-B/32"), expected) < 1e-5
    assert largest_error(embed_text("clip", TEXTS), expected_texts) < 1e-5

    with simulated_bf16_cpu():
        fast = load("clip", fast=True, device="cpu", runtime="torch").extract(video)
    assert fast.record["settings"]["precision"] == "bf16"
    assert torch.cosine_similarity(torch.tensor(fast.embeddings), expected).min() > 0.999


def test_xclip(bigbuckbunny: Path) -> None:
    download_or_skip(X_CLIP)
    with av.open(str(bigbuckbunny)) as container:  # eight frames, far enough apart that their order matters
        frames = itertools.islice(container.decode(video=0), 0, 64, 8)
        clip = np.stack([frame.to_ndarray(format="rgb24") for frame in frames])
    processor = transformers.AutoImageProcessor.from_pretrained(X_CLIP, backend="pil")
    tokens = transformers.AutoTokenizer.from_pretrained(X_CLIP)(TEXTS, padding=True, return_tensors="pt")
    with torch.inference_mode():
        model = transformers.AutoModel.from_pretrained(X_CLIP).eval()
        expected = model.get_video_features(**processor(list(clip), return_tensors="pt")).pooler_output
        expected_texts = model.get_text_features(**tokens).pooler_output
    actual = load("xclip", device="cpu").extract(clip, source_fps=0.8).embeddings
    assert largest_error(actual, expected) < 1e-5
    assert largest_error(embed_text("xclip", TEXTS), expected_texts) < 1e-5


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
