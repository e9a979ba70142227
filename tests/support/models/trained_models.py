"""Small models that stand for fine-tuned ones, and their embeddings as timm computes them."""

import logging
from collections.abc import Mapping
from typing import Any

import numpy as np
import PIL.Image
import pytest
import timm
import torch

from video_features import load

FRAMES = np.random.default_rng(0).integers(0, 256, (1, 12, 16, 3), np.uint8).repeat(8, 1).repeat(8, 2)
IMAGE = PIL.Image.fromarray(FRAMES[0])


def perturb(model: Any) -> Any:
    """Make the norm layers of a new model differ from each other, as after training."""
    for tensor in model.state_dict().values():
        if tensor.is_floating_point() and tensor.ndim == 1:
            tensor.add_(0.2 * torch.rand_like(tensor))
    return model.eval().requires_grad_(False)


def prefixed(prefix: str, state: Mapping[str, Any]) -> dict[str, Any]:
    return {prefix + name: tensor for name, tensor in state.items()}


def embed_with_timm(model: Any, side: int | None = None, image: PIL.Image.Image = IMAGE) -> torch.Tensor:
    transform = timm.data.create_transform(**timm.data.resolve_data_config({"img_size": side}, model=model))
    return model.eval().forward_head(model.forward_features(transform(image)[None]), pre_logits=True)


def assert_close(actual: Any, expected: torch.Tensor) -> None:
    np.testing.assert_allclose(actual, expected.detach(), rtol=0, atol=1e-4 * expected.abs().max().item())


def check_embedding(expected: torch.Tensor, feature: str, **settings: Any) -> None:
    assert_close(load(feature, device="cpu", **settings).extract(FRAMES, source_fps=1).embeddings, expected)


def list_warnings(caplog: pytest.LogCaptureFixture) -> list[str]:
    ours = [record for record in caplog.records if record.name.startswith("video_features")]
    return [record.getMessage() for record in ours if record.levelno >= logging.WARNING]
