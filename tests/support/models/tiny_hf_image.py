"""Tiny random checkpoints of transformers' image encoders."""

from collections.abc import Callable
from functools import cache
from pathlib import Path
from typing import Any

import numpy as np
import numpy.typing as npt
import pytest
import torch

from support.models.random_checkpoints import SMALL, save_random

transformers = pytest.importorskip("transformers")
SIZE = {"height": 32, "width": 32}
VISION = {"image_size": 32, "patch_size": 8, **SMALL}
TEXT = {**SMALL, "vocab_size": 30, "max_position_embeddings": 20}
# {name: (model class, config, processor, number of prefix tokens)}
MODELS: dict[str, tuple[str, Callable[[], Any], Callable[[], Any], int]] = {
    "vit": (
        "ViTForImageClassification",
        lambda: transformers.ViTConfig(num_labels=5, **VISION),
        lambda: transformers.ViTImageProcessor(size=SIZE),
        1,
    ),
    "dinov2": (
        "Dinov2Model",
        lambda: transformers.Dinov2Config(mlp_ratio=2, **VISION),
        lambda: transformers.BitImageProcessor(size=SIZE, crop_size=SIZE),
        1,
    ),
    "dinov3": (
        "DINOv3ViTModel",
        lambda: transformers.DINOv3ViTConfig(num_register_tokens=4, **VISION),
        lambda: transformers.DINOv3ViTImageProcessor(size=SIZE),
        5,
    ),
    "resnet": (
        "ResNetForImageClassification",
        lambda: transformers.ResNetConfig(embedding_size=8, hidden_sizes=[8, 16], depths=[1, 1], num_labels=5),
        lambda: transformers.ConvNextImageProcessor(size={"shortest_edge": 32}, crop_pct=1.0),
        0,
    ),
    "siglip": (
        "SiglipModel",
        lambda: transformers.SiglipConfig(text_config=TEXT, vision_config=VISION),
        lambda: transformers.SiglipImageProcessor(size=SIZE),
        0,
    ),
}


@pytest.fixture(scope="session")
def checkpoint(tmp_path_factory: pytest.TempPathFactory) -> Callable[[str], Path]:
    """The folder of a tiny random checkpoint."""

    @cache
    def make(name: str) -> Path:
        model_class, config, processor, _ = MODELS[name]
        return save_random(tmp_path_factory.mktemp(name), getattr(transformers, model_class)(config()), processor())

    return make


def pixels(folder: Path, frames: npt.NDArray[np.uint8]) -> torch.Tensor:
    processor = transformers.AutoImageProcessor.from_pretrained(folder)
    inputs = processor(list(frames), input_data_format="channels_last", return_tensors="pt")
    return torch.as_tensor(inputs["pixel_values"])
