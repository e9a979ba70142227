"""Extracts the patch tokens that an image model computes before pooling."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Protocol

import torch
from torch import Tensor, nn

from ...errors import SettingsError
from ...extraction.layers.pooling import LayerTokens, pool_layers
from ...extraction.layers.selection import OutputSelection, TokenShape
from ...messages import Hint, Message, either

# The feature map (B, D, h, w) of a layer, and its prefix tokens (B, n, D) if the model has a class token
FeatureMap = tuple[Tensor, Tensor | None]


class FeatureMapReader(Protocol):
    """Calls a model's `forward_intermediates`. As in timm, `indices` is a list, None for all, or 1 for the last."""

    def __call__(
        self, model: Any, images: Tensor, *, indices: list[int] | int | None, norm: bool, stop_early: bool
    ) -> list[FeatureMap]: ...


class PatchEncoder(nn.Module):
    """Images (B, 3, H, W) → the pooled tokens of `layers`, which start at 1, or else of the normalized last layer."""

    def __init__(
        self, model: Any, read_maps: FeatureMapReader, selection: OutputSelection, layers: Sequence[int] | None
    ) -> None:
        super().__init__()
        self.model = model
        self._read_maps = read_maps
        self._selection = selection
        self._layers = layers

    def forward(self, images: Tensor) -> Tensor:
        if self._layers is None:
            maps = self._read_maps(self.model, images, indices=1, norm=True, stop_early=False)
        else:
            indices = sorted(layer - 1 for layer in self._layers)
            ascending = self._read_maps(self.model, images, indices=indices, norm=False, stop_early=True)
            maps = [ascending[indices.index(layer - 1)] for layer in self._layers]
        return pool_layers([_to_tokens(*layer) for layer in maps], self._selection)


def _to_tokens(maps: Tensor, prefix_tokens: Tensor | None) -> LayerTokens:
    return LayerTokens(maps.permute(0, 2, 3, 1), None if prefix_tokens is None else prefix_tokens[:, 0])


def inspect_patches(
    model: Any, read_maps: FeatureMapReader, input_shape: Sequence[int], all_layers: bool
) -> list[dict[str, Any]]:
    """Return the fields of the `TokenShape` of each layer, or only of the final output, for an image (3, H, W)."""
    device = next(model.parameters()).device
    try:
        with device, torch.inference_mode():
            images = torch.zeros(1, *input_shape, device=device)
            layers = read_maps(model, images, indices=None if all_layers else 1, norm=not all_layers, stop_early=False)
    except (AssertionError, AttributeError, TypeError) as error:
        raise SettingsError(
            Message("{pool}: the model does not expose its patch tokens"),
            hints=[either(Hint("leave {pool} out"), Hint("give {modules}"))],
        ) from error
    return [vars(TokenShape(maps.shape[2:], maps.shape[1], prefix is not None)) for maps, prefix in layers]
