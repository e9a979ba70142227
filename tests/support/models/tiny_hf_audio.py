"""Tiny random checkpoints of transformers' audio encoders."""

from collections.abc import Callable
from functools import cache
from pathlib import Path
from typing import Any

import pytest

from support.models.random_checkpoints import SMALL, WAVEFORM, save_random, small_wavlm

transformers = pytest.importorskip("transformers")
# transformers warns about the default spectrogram of its own AST.
IGNORE_EMPTY_MEL_FILTER = pytest.mark.filterwarnings("ignore:At least one mel filter has all zero values:UserWarning")
TEXT = {**SMALL, "vocab_size": 50, "max_position_embeddings": 20, "projection_dim": 16}


def clap() -> Any:
    audio = transformers.ClapAudioConfig(
        patch_embeds_hidden_size=8,
        depths=[1, 1, 1, 1],
        num_attention_heads=[2, 2, 2, 2],
        hidden_size=64,
        num_mel_bins=64,
        projection_dim=16,
        num_classes=2,
    )
    return transformers.ClapConfig(text_config=TEXT, audio_config=audio.to_dict(), projection_dim=16)


# {name: (model class, config, feature extractor)}
MODELS: dict[str, tuple[str, Callable[[], Any], Callable[[], Any]]] = {
    "clap": ("ClapModel", clap, lambda: transformers.ClapFeatureExtractor(truncation="rand_trunc")),
    "ast": (
        "ASTForAudioClassification",
        lambda: transformers.ASTConfig(num_labels=5, **SMALL),
        lambda: transformers.ASTFeatureExtractor(),
    ),
    "wavlm": (
        "WavLMModel",
        small_wavlm,
        lambda: transformers.Wav2Vec2FeatureExtractor(do_normalize=False),
    ),
    "hubert": (
        "HubertModel",
        lambda: transformers.HubertConfig(feat_extract_norm="layer", do_stable_layer_norm=True, **WAVEFORM),
        lambda: transformers.Wav2Vec2FeatureExtractor(),
    ),
    "wav2vec2": (
        "Wav2Vec2ForPreTraining",
        lambda: transformers.Wav2Vec2Config(
            codevector_dim=8, proj_codevector_dim=8, num_codevectors_per_group=4, **WAVEFORM
        ),
        lambda: transformers.Wav2Vec2FeatureExtractor(),
    ),
    "whisper": (
        "WhisperForConditionalGeneration",
        lambda: transformers.WhisperConfig(
            d_model=24,
            encoder_layers=2,
            decoder_layers=1,
            encoder_attention_heads=2,
            decoder_attention_heads=2,
            encoder_ffn_dim=32,
            decoder_ffn_dim=32,
            vocab_size=50,
            pad_token_id=0,
            bos_token_id=1,
            eos_token_id=2,
            decoder_start_token_id=1,
            max_target_positions=8,
        ),
        lambda: transformers.WhisperFeatureExtractor(),
    ),
}


@pytest.fixture(scope="session")
def checkpoint(tmp_path_factory: pytest.TempPathFactory) -> Callable[[str], Path]:
    """The folder of a tiny random checkpoint."""

    @cache
    def make(name: str) -> Path:
        model_class, config, processor = MODELS[name]
        return save_random(tmp_path_factory.mktemp(name), getattr(transformers, model_class)(config()), processor())

    return make
