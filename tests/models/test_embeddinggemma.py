"""EmbeddingGemma 2: embeddings of a tiny random model equal those that transformers computes."""

from pathlib import Path
from typing import Any

import numpy as np
import PIL.Image
import pytest
import torch

from support.media.media_files import tones, write_audio
from support.models.pooling import check_pooled_norm
from support.models.tiny_embeddinggemma import checkpoint
from video_features import SettingsError, embed_text, extract, load, search
from video_features.media import iter_samples, open_source

__all__ = ["checkpoint"]

transformers = pytest.importorskip("transformers")

pytestmark = pytest.mark.slow
RATE = 16_000


@pytest.fixture(scope="module")
def video(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """1.6 s: 40 frames, and audio that differs at every moment."""
    frames = np.random.default_rng(0).integers(0, 256, (40, 6, 10, 3), np.uint8).repeat(8, 1).repeat(8, 2)
    return write_audio(tmp_path_factory.mktemp("video") / "a.mkv", tones(1.6, RATE), rate=RATE, pictures=frames)


def library_embedding(folder: Path, width: int | None = None, **inputs: Any) -> Any:
    """The model card's recipe: the mean of the last hidden states, truncated and normalized."""
    model, processor = (auto.from_pretrained(folder) for auto in (transformers.AutoModel, transformers.AutoProcessor))
    with torch.inference_mode():
        states = model(**processor(**inputs, return_tensors="pt")).last_hidden_state
    return torch.nn.functional.normalize(states.mean(1)[:, :width])[0].numpy()


@pytest.mark.parametrize(
    ("size", "tokens"), [((48, 80), None), ((301, 97), 70), ((120, 120), 280), ((2, 300), 70), ((300, 2), 70)]
)
def test_frames_match_library(checkpoint: Path, size: tuple[int, int], tokens: int | None) -> None:
    rgb = np.random.default_rng(0).integers(0, 256, (*size, 3), np.uint8)
    extractor = load("embeddinggemma", model=str(checkpoint), image_tokens=tokens, device="cpu")
    options = {} if tokens is None else {"max_soft_tokens": tokens}
    expected = library_embedding(checkpoint, images=PIL.Image.fromarray(rgb), **options)
    assert np.abs(extractor.extract(rgb[None], source_fps=1).embeddings - expected).max() < 1e-5


@pytest.mark.sample(ci=1)
@pytest.mark.parametrize("modality", ["video", "audio", "both"])
def test_clips_match_library(checkpoint: Path, video: Path, modality: str) -> None:
    settings: dict[str, Any] = {"modality": modality, "fps": 25, "stack_size": 5, "step_size": 15}
    features = load("embeddinggemma", model=str(checkpoint), device="cpu", **settings).extract(video)
    assert np.allclose(features.start_seconds, [0, 0.6, 1.2]) and np.allclose(features.end_seconds, [0.2, 0.8, 1.4])
    with open_source(video) as source:
        frames = np.stack([frame.rgb for frame in iter_samples(source, source.video)])
    inputs: dict[str, Any] = {"text": {"video": "<|video|>", "audio": "<|audio|>"}.get(modality, "<|video|><|audio|>")}
    if modality != "audio":
        inputs |= {"videos": frames[15:20], "do_sample_frames": False}
    if modality != "video":
        inputs["audio"] = [tones(1.6, RATE)[9600:12800, 0] / np.float32(32768)]
    assert np.abs(features.embeddings[1] - library_embedding(checkpoint, **inputs)).max() < 1e-5


def test_audio_shorter_than_a_clip_is_embedded_at_its_own_length(checkpoint: Path, video: Path) -> None:
    features = load("embeddinggemma", model=str(checkpoint), modality="audio", device="cpu").extract(video)
    expected = library_embedding(checkpoint, audio=[tones(1.6, RATE)[:, 0] / np.float32(32768)])
    assert np.abs(features.embeddings - expected).max() < 1e-5


@pytest.mark.parametrize("width", [None, 128])
def test_texts_are_embedded_as_search_queries(checkpoint: Path, width: int | None) -> None:
    texts = ["a dog jumps", "rain"]
    expected = [library_embedding(checkpoint, width, text=f"task: search result | query: {text}") for text in texts]
    actual = embed_text("embeddinggemma", texts, model=str(checkpoint), truncate_dim=width)
    assert np.abs(actual - expected).max() < 1e-5


@pytest.mark.parametrize("selection", [{}, {"keyframes": True, "min_change": 0.04}])
def test_saved_frames_are_searchable(checkpoint: Path, video: Path, tmp_path: Path, selection: dict[str, Any]) -> None:
    settings: dict[str, Any] = {"model": str(checkpoint), "truncate_dim": 128, "device": "cpu", **selection}
    (outcome,) = extract(video, "embeddinggemma", output=tmp_path / "out", **settings)
    assert outcome.features is not None, outcome.reason
    query = library_embedding(checkpoint, 128, text="task: search result | query: rain")
    assert search(tmp_path / "out", "rain")[0].score == pytest.approx(
        max(outcome.features.embeddings @ query), abs=1e-3
    )


@pytest.mark.parametrize(
    ("settings", "message"),
    [
        ({"precision": "fp16"}, "overflow fp16; use bf16 or fp32"),
        ({"stack_size": 4}, 'stack_size does not apply to modality="frames"'),
        ({"modality": "video", "keyframes": True}, 'keyframes does not apply to modality="video"'),
        ({"modality": "audio", "image_tokens": 70}, 'image_tokens does not apply to modality="audio"'),
        ({"modality": "audio", "stack_size": 31}, "lasts 31 s, but the model takes 0.04 to 30 s"),
        ({"modality": "both", "fps": 3}, "does not divide the audio sample rate"),
        ({"modality": "video", "image_tokens": 1120}, "11222 tokens, but the model's context has 8192"),
    ],
)
def test_unsupported_settings_are_refused(checkpoint: Path, settings: dict[str, Any], message: str) -> None:
    with pytest.raises(SettingsError, match=message):
        load("embeddinggemma", model=str(checkpoint), device="cpu", **settings)


def test_pooling_keeps_unit_length(checkpoint: Path, video: Path, tmp_path: Path) -> None:
    check_pooled_norm("embeddinggemma", video, 1, tmp_path, model=str(checkpoint), fps=2)
