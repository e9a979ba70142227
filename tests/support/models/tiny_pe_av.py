"""A tiny random checkpoint of PE-AV."""

from pathlib import Path
from typing import Any

import pytest

from support.models.random_checkpoints import SMALL, save_random, save_tokenizer

transformers = pytest.importorskip("transformers")
SIZE = {"height": 32, "width": 32}


def make_config() -> Any:
    tower = {**SMALL, "num_hidden_layers": 1, "head_dim": 12}
    codec = {
        "downsampling_ratios": [2, 8, 10, 12],
        "encoder_hidden_size": 4,
        "codebook_dim": 8,
        "hidden_size": 16,
    }
    vision = {
        "architecture": "vit_pe_core_tiny_patch16_384",
        "num_classes": 12,
        "model_args": {"img_size": 32, "embed_dim": 32, "depth": 1, "num_heads": 2},
    }
    words = {"pad_token_id": 0, "bos_token_id": 1, "cls_token_id": 1, "eos_token_id": 8, "sep_token_id": 8}
    text = {"model_type": "modernbert", **SMALL, "num_hidden_layers": 1, "vocab_size": 30, **words}
    both = {
        **tower,
        "audio_config": {**tower, "dac_config": codec},
        "video_config": {**tower, "vision_config": vision},
    }
    return transformers.PeAudioVideoConfig(text_config=text, audio_video_config=both)


@pytest.fixture(scope="module")
def checkpoint(tmp_path_factory: pytest.TempPathFactory) -> Path:
    folder = save_random(
        tmp_path_factory.mktemp("pe-av"),
        transformers.PeAudioVideoModel(make_config()),
        transformers.PeVideoVideoProcessor(
            do_resize=True, size=SIZE, do_rescale=True, do_normalize=True, image_mean=[0.5] * 3, image_std=[0.5] * 3
        ),
        transformers.PeAudioFeatureExtractor(),
    )
    save_tokenizer(folder)
    return folder
