"""Tiny random checkpoints of transformers' video encoders."""

from collections.abc import Callable
from functools import cache
from pathlib import Path
from typing import Any

import pytest

from support.models.random_checkpoints import SMALL, save_random, small_vjepa2

transformers = pytest.importorskip("transformers")
IMAGENET = {"image_mean": [0.485, 0.456, 0.406], "image_std": [0.229, 0.224, 0.225]}
CROP = {"size": {"shortest_edge": 36}, "crop_size": {"height": 32, "width": 32}}
# {name: (model class, config, processor, frames per time step)}
MODELS: dict[str, tuple[str, Any, Any, int]] = {
    "vjepa2": (
        "VJEPA2Model",
        small_vjepa2,
        lambda: transformers.VJEPA2VideoProcessor(crop_size=32),
        2,
    ),
    "videomae": (
        "VideoMAEForPreTraining",
        lambda: transformers.VideoMAEConfig(
            image_size=32, num_frames=8, **SMALL, **{f"decoder_{name}": value for name, value in SMALL.items()}
        ),
        lambda: transformers.VideoMAEVideoProcessor(**CROP, **IMAGENET),
        2,
    ),
    "videomae_classifier": (
        "VideoMAEForVideoClassification",
        lambda: transformers.VideoMAEConfig(image_size=32, num_frames=8, num_labels=5, **SMALL),
        lambda: transformers.VideoMAEVideoProcessor(**CROP, **IMAGENET),
        2,
    ),
    "timesformer": (
        "TimesformerForVideoClassification",
        lambda: transformers.TimesformerConfig(image_size=32, num_frames=8, num_labels=5, **SMALL),
        lambda: transformers.VideoMAEVideoProcessor(**CROP, **IMAGENET),
        1,
    ),
    "vivit": (
        "VivitForVideoClassification",
        lambda: transformers.VivitConfig(image_size=32, num_frames=8, num_labels=5, **SMALL),
        lambda: transformers.VivitVideoProcessor(**CROP),
        2,
    ),
}
TEXT = {**SMALL, "vocab_size": 30, "max_position_embeddings": 20}
# Models whose clip embeddings are aligned with text.
MODELS_WITH_TEXT: dict[str, tuple[str, Any, Any]] = {
    "xclip": (
        "XCLIPModel",
        lambda: transformers.XCLIPConfig(
            text_config={**TEXT, "bos_token_id": 1, "eos_token_id": 2},
            vision_config={
                **SMALL,
                "image_size": 32,
                "patch_size": 16,
                "num_frames": 8,
                "mit_hidden_size": 16,
                "mit_intermediate_size": 32,
                "mit_num_attention_heads": 2,
            },
            projection_dim=16,
        ),
        lambda: transformers.VideoMAEImageProcessor(**CROP),
    ),
    "videoprism": (
        "VideoPrismClipModel",
        lambda: transformers.VideoPrismConfig(
            text_config={**TEXT, "max_position_embeddings": 64},
            vision_config={
                **{name: value for name, value in SMALL.items() if name != "num_hidden_layers"},
                "image_size": 36,
                "num_frames": 8,
                "num_spatial_layers": 1,
                "num_temporal_layers": 1,
                "num_auxiliary_layers": 1,
            },
        ),
        lambda: transformers.LlavaOnevisionVideoProcessor(size={"height": 36, "width": 36}, do_normalize=False),
    ),
}


@pytest.fixture(scope="session")
def checkpoint(tmp_path_factory: pytest.TempPathFactory) -> Callable[[str], Path]:
    """The folder of a tiny random checkpoint."""

    @cache
    def make(name: str) -> Path:
        model_class, config, processor, *_ = {**MODELS, **MODELS_WITH_TEXT}[name]
        return save_random(tmp_path_factory.mktemp(name), getattr(transformers, model_class)(config()), processor())

    return make
