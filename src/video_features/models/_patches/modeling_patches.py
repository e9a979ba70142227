"""Extracts the patch tokens that an image model computes before pooling."""

from collections.abc import Sequence
from typing import Any, Protocol

import torch
from torch import Tensor, nn

from ...errors import SettingsError, one_line_message
from ...extraction.layers.selection import OutputSelection, TokenLayout
from ...extraction.layers.token_pooling import LayerTokens, list_tensors, pool_layers, read_tokens
from ...extraction.layers.tracing import find_layouts
from ...messages import Hint, Message, either
from . import PatchSource

# The feature map (B, D, h, w) of a layer, and its prefix tokens (B, n, D) if the model has a class token
FeatureMap = tuple[Tensor, Tensor | None]


class FeatureMapReader(Protocol):
    """Calls a model's `forward_intermediates`. As in timm, `indices` is a list, None for all, or 1 for the last."""

    def __call__(
        self, model: Any, images: Tensor, *, indices: list[int] | int | None, norm: bool, stop_early: bool
    ) -> list[FeatureMap]: ...


class PatchEncoder(nn.Module):
    """Maps images (B, 3, H, W) to the pooled tokens of the selected layers, or of the final feature map."""

    def __init__(
        self, model: Any, read_maps: FeatureMapReader, selection: OutputSelection, source: PatchSource
    ) -> None:
        super().__init__()
        self.model = model
        self._read_maps = read_maps
        self._selection = selection
        self._layers, self._layouts, self._uses_forward_features = source

    def forward(self, images: Tensor) -> Tensor:
        if self._uses_forward_features:
            tokens = read_tokens(_get_forward_features(self.model)(images), self._layouts[0], self._selection)
            return pool_layers([tokens], self._selection)
        if self._layers is None:
            maps = self._read_maps(self.model, images, indices=1, norm=True, stop_early=False)
        else:
            # The library returns layers in ascending order. Put them back into the order that the user gave.
            indices = sorted(layer - 1 for layer in self._layers)
            ascending = self._read_maps(self.model, images, indices=indices, norm=False, stop_early=True)
            maps = [ascending[indices.index(layer - 1)] for layer in self._layers]
        return pool_layers([_to_tokens(*layer) for layer in maps], self._selection)


def _get_forward_features(model: Any) -> Any:
    """Return timm's `forward_features`, or None for other models. open_clip holds a timm model as `trunk`.

    `forward_features` is preferred to `forward_intermediates`, because some models have more layers between their last
    intermediate stage and their final feature map.
    """
    return getattr(getattr(model, "trunk", model), "forward_features", None)


def _to_tokens(maps: Tensor, prefix_tokens: Tensor | None) -> LayerTokens:
    return LayerTokens(maps.permute(0, 2, 3, 1), None if prefix_tokens is None else prefix_tokens[:, 0])


def inspect_patches(
    model: Any, read_maps: FeatureMapReader, input_shape: Sequence[int], all_layers: bool
) -> dict[str, Any]:
    """Run the model on a blank image of shape `input_shape`, (3, H, W), to find how its tokens are arranged.

    In the result, "layouts" has the fields of a `TokenLayout` for every layer if `all_layers` is true, and otherwise
    for the final output only. "uses_forward_features" is whether timm's `forward_features` supplies the tokens.
    """
    device = next(model.parameters()).device
    images = torch.zeros(1, *input_shape, device=device)
    forward_features = _get_forward_features(model)
    try:
        with device, torch.no_grad():
            if forward_features is not None and not all_layers:
                layouts = find_layouts(model, images, lambda batch: list_tensors(forward_features(batch)))
                if len(layouts) == 1 and len(layouts[0].grid) == 2:  # some models return only their class token
                    return {"layouts": [vars(layouts[0])], "uses_forward_features": True}
            # As in timm's `forward_intermediates`, `indices=1` selects the last layer. Each layer gives its maps
            # (1, D, h, w), and its prefix tokens, of which the first is the class token.
            layers = read_maps(model, images, indices=None if all_layers else 1, norm=not all_layers, stop_early=False)
    except (AssertionError, AttributeError, TypeError, RuntimeError) as error:
        raise SettingsError(
            Message("{pool}: the model does not expose its patch tokens ({})", one_line_message(error)),
            hints=[either(Hint("leave {pool} out"), Hint("give {modules}"))],
        ) from error
    layouts = [
        TokenLayout(maps.shape[2:], maps.shape[1], class_tokens=[] if prefix is None else [0])
        for maps, prefix in layers
    ]
    return {"layouts": [vars(layout) for layout in layouts], "uses_forward_features": False}
