"""The settings and layers of image models that can also output their patch tokens."""

import logging
from collections.abc import Sequence
from typing import Any, Literal, NamedTuple

from ...errors import SettingsError
from ...extraction.layers.selection import ModelStructure, OutputSelection, TokenLayout
from ...messages import Message
from ...settings import FrameSettings, setting
from ...settings.shared import Group, get_shared

log = logging.getLogger(__name__)

PatchPool = Literal["mean", "cls", "tokens"]
PATCH_STRUCTURE = ModelStructure(selects_layers=True)


def pool_setting(default_output: str = "the model's own pooled output") -> Any:
    return setting(
        None,
        "What to save for each frame: the mean of the patch tokens (mean), the class token (cls), or the full patch "
        f"grid (tokens).  [default: {default_output}]",
        group=Group.LAYERS,
    )


def layer_setting() -> Any:
    return setting(
        None,
        "The layer to take tokens from, starting at 1.  [default: the model's final output]",
        metavar="N",
        group=Group.LAYERS,
    )


def complete_patch_settings(settings: FrameSettings) -> None:
    """For `__post_init__`: make `pool` default to "mean" for layers, and refuse a full grid at another size."""
    selection = OutputSelection.from_settings(settings)
    if selection.has_layers and selection.pool is None:
        object.__setattr__(settings, "pool", "mean")
    crop_size = get_shared(settings, "crop_size")
    has_full_grid = reads_patches(selection) and selection.pool == "tokens" and selection.token_grid is None
    if crop_size is not None and has_full_grid:
        raise SettingsError(
            Message("{crop_size}: {pool} needs the model's training resolution", crop_size=crop_size, pool="tokens")
        )


def reads_patches(selection: OutputSelection) -> bool:
    """Return whether patch tokens are read through the library's own API, such as timm's `forward_intermediates`.

    This is False if `pool` is not set, or if `modules` is set, in which case forward hooks read the tokens.
    """
    return selection.pool is not None and not selection.modules


class PatchSource(NamedTuple):
    """Which layers supply the patch tokens, and how each layer arranges its tokens.

    `layers` is None if the tokens come from the model's final output.
    """

    layers: list[int] | None
    layouts: list[TokenLayout]
    uses_forward_features: bool


def select_patch_layers(
    found: dict[str, Any], selection: OutputSelection, name: str
) -> tuple[PatchSource, tuple[int, ...]]:
    """Return the layers to read patch tokens from, and the shape of one frame's features after pooling.

    `found` is the result of `inspect_patches`.
    """
    layouts = found["layouts"]
    layers = selection.resolve_layers(len(layouts)) if selection.has_layers else None
    selected = [TokenLayout(**layouts[layer - 1]) for layer in layers or [1]]
    return PatchSource(layers, selected, found["uses_forward_features"]), check_pooled_shape(selected, selection, name)


def check_pooled_shape(layouts: Sequence[TokenLayout], selection: OutputSelection, name: str) -> tuple[int, ...]:
    """Return the shape of one time step after pooling. Warn if the pooling relies on an uncertain token layout."""
    shape = selection.get_shape(layouts, name)
    doubt = selection.describe_doubt(layouts, name)
    if doubt is not None:
        log.warning(doubt)
    return shape
