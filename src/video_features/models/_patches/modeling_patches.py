"""Extracts the patch tokens that an image model computes before pooling."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import torch
from torch import Tensor, nn

from ...errors import SettingsError
from ...messages import Hint, Message

# (model, images) → feature maps (B, D, h, w), and the prefix tokens (B, n, D) if the model has a class token
FeatureMapReader = Callable[[Any, Tensor], tuple[Tensor, Tensor | None]]


class PatchEncoder(nn.Module):
    """Images (B, 3, H, W) → by `pool`: "tokens" (B, h, w, D), their "mean" (B, D), or the "cls" token (B, D)."""

    def __init__(self, model: Any, read_maps: FeatureMapReader, pool: str) -> None:
        super().__init__()
        self.model = model
        self._read_maps, self._pool = read_maps, pool

    def forward(self, images: Tensor) -> Tensor:
        maps, prefix_tokens = self._read_maps(self.model, images)
        if self._pool == "tokens":
            return maps.permute(0, 2, 3, 1)
        if self._pool == "mean":
            return maps.mean((2, 3))
        if prefix_tokens is None:
            raise SettingsError(
                Message("{pool}: the model has no class token", pool="cls"), hints=["give mean or tokens"]
            )
        return prefix_tokens[:, 0]


def infer_patch_output_shape(encoder: PatchEncoder, input_shape: tuple[int, int, int]) -> tuple[int, ...]:
    """Return the output shape for one image (3, H, W). Raises SettingsError for an unsupported pool or layer."""
    device = next(encoder.parameters()).device
    try:
        with device, torch.inference_mode():
            return tuple(encoder(torch.zeros(1, *input_shape, device=device)).shape[1:])
    except (AssertionError, IndexError) as error:
        raise SettingsError(Message("{layer}: the model has fewer layers")) from error
    except (AttributeError, TypeError) as error:
        raise SettingsError(
            Message("{pool}: the model does not expose its patch tokens"), hints=[Hint("leave {pool} out")]
        ) from error
