"""Tiny transformers models for the tests of fine-tuning, with an input and the embeddings that transformers gives."""

import wave
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import numpy as np
import pytest
import torch

from support.models.random_checkpoints import SMALL, WAVEFORM, small_vjepa2
from video_features import load

transformers = pytest.importorskip("transformers")

FRAMES = np.random.default_rng(0).integers(0, 256, (8, 32, 32, 3), np.uint8)
SAMPLES = np.random.default_rng(0).normal(0, 3000, 16240).astype(np.int16)  # 100 frames of a spectrogram
SIZES = {"size": {"shortest_edge": 32}, "crop_size": {"height": 32, "width": 32}}
CLIP = {**SMALL, "image_size": 32, "num_frames": 8}
DECODER = {f"decoder_{name}": value for name, value in SMALL.items()}
WHISPER = {"d_model": 24, "encoder_layers": 2, "decoder_layers": 2, "encoder_ffn_dim": 32, "decoder_ffn_dim": 32}
TEXT = {**SMALL, "vocab_size": 30, "bos_token_id": 1, "eos_token_id": 2}


@dataclass(frozen=True)
class Architecture:
    """`classifier` and `pretrained` name classes of transformers. `embed` maps a classifier and its input to (N, D)."""

    feature: str
    pretrained: str
    classifier: str
    make_config: Callable[[], Any]
    make_processor: Callable[[], Any]
    embed: Callable[[Any, torch.Tensor], torch.Tensor]
    settings: dict[str, Any] = field(default_factory=dict)

    def build(self, class_name: str, **options: Any) -> Any:
        """Build a model in which no two tensors are equal, as after training."""
        config = self.make_config()
        config.update(options)
        model = getattr(transformers, class_name)(config).eval()
        for tensor in model.parameters():
            tensor.data += 0.1 * torch.randn_like(tensor)
        return model

    def save(self, folder: str | Path, model: Any) -> str:
        model.save_pretrained(folder)
        self.make_processor().save_pretrained(folder)
        return str(folder)

    def make_input(self) -> torch.Tensor:
        processor = self.make_processor()
        if self.feature == "hf_audio":
            batch = processor(SAMPLES.astype(np.float32) / 2**15, sampling_rate=16000, return_tensors="pt")
            return batch[processor.model_input_names[0]]
        return next(iter(processor(list(FRAMES), return_tensors="pt").values()))

    def extract(self, model: str | Path, **settings: Any) -> Any:
        """Extract `FRAMES`, or `SAMPLES` from a file in the working directory."""
        settings = {"model": str(model), "runtime": "torch", **self.settings, **settings}
        if self.feature != "hf_audio":
            return load(self.feature, fps=30, **settings).extract(FRAMES, source_fps=30)
        with wave.open("noise.wav", "wb") as file:
            file.setparams((1, 2, 16000, 0, "NONE", ""))
            file.writeframes(SAMPLES.tobytes())
        return load(self.feature, **settings).extract("noise.wav")

    def check(self, trained: Any, model: str | Path, **settings: Any) -> None:
        """Assert that the extractor gives the embeddings of the model `trained`."""
        with torch.no_grad():
            expected = self.embed(trained.eval(), self.make_input()).numpy()
        actual = self.extract(model, **settings).embeddings[: len(expected)]
        np.testing.assert_allclose(actual, expected, atol=1e-3 * np.abs(expected).max())


def embed_videomae(model: Any, pixels: torch.Tensor) -> torch.Tensor:
    mean = model.videomae(pixels).last_hidden_state.mean(1)
    return mean if model.fc_norm is None else model.fc_norm(mean)


ARCHITECTURES = {
    "videomae": Architecture(
        "hf_video",
        "VideoMAEForPreTraining",
        "VideoMAEForVideoClassification",
        lambda: transformers.VideoMAEConfig(**CLIP, **DECODER, use_mean_pooling=False),
        lambda: transformers.VideoMAEImageProcessor(**SIZES),
        embed_videomae,
    ),
    "vivit": Architecture(
        "hf_video",
        "VivitModel",
        "VivitForVideoClassification",
        lambda: transformers.VivitConfig(**CLIP),
        lambda: transformers.VivitImageProcessor(**SIZES, offset=False, rescale_factor=1 / 255),
        lambda model, pixels: model.vivit(pixels).last_hidden_state[:, 0],
        {"pool": "cls"},
    ),
    "vjepa2": Architecture(
        "hf_video",
        "VJEPA2Model",
        "VJEPA2ForVideoClassification",
        small_vjepa2,
        lambda: transformers.VJEPA2VideoProcessor(crop_size=32, do_resize=False),
        lambda model, pixels: model.vjepa2(pixels, skip_predictor=True).last_hidden_state.mean(1),
    ),
    "clip": Architecture(
        "hf_image",
        "CLIPModel",
        "CLIPVisionModelWithProjection",
        lambda: transformers.CLIPConfig(text_config=TEXT, vision_config={**SMALL, "image_size": 32, "patch_size": 16}),
        lambda: transformers.CLIPImageProcessor(**SIZES),
        lambda model, pixels: model.visual_projection(model.vision_model(pixels).pooler_output),
    ),
    "whisper": Architecture(
        "hf_audio",
        "WhisperForConditionalGeneration",
        "WhisperForAudioClassification",
        lambda: transformers.WhisperConfig(**WHISPER),
        transformers.WhisperFeatureExtractor,
        lambda model, bands: model.encoder(bands).last_hidden_state[0, :50],
    ),
    "wav2vec2": Architecture(
        "hf_audio",
        "Wav2Vec2ForPreTraining",
        "Wav2Vec2ForSequenceClassification",
        lambda: transformers.Wav2Vec2Config(**WAVEFORM),
        transformers.Wav2Vec2FeatureExtractor,
        lambda model, samples: model.wav2vec2(samples).last_hidden_state[0],
    ),
    "w2v_bert": Architecture(
        "hf_audio",
        "Wav2Vec2BertModel",
        "Wav2Vec2BertForSequenceClassification",
        lambda: transformers.Wav2Vec2BertConfig(**SMALL, vocab_size=8),
        transformers.SeamlessM4TFeatureExtractor,
        lambda model, bands: model.wav2vec2_bert.encoder(model.wav2vec2_bert.feature_projection(bands)[0])[0][0],
    ),
    "ast": Architecture(
        "hf_audio",
        "ASTModel",
        "ASTForAudioClassification",
        lambda: transformers.ASTConfig(**SMALL, max_length=100),
        lambda: transformers.ASTFeatureExtractor(max_length=100),
        lambda model, bands: model.base_model(bands).pooler_output,
    ),
}
