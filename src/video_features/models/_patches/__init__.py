"""Settings of image models that can also output their patch tokens."""

from __future__ import annotations

import logging
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any, Literal, NamedTuple

from ...errors import SettingsError
from ...extraction.layers.selection import ModelStructure, OutputSelection, TokenLayout
from ...messages import Message
from ...settings import FrameSettings, ResizeSettings, setting
from ...settings.shared import Group

log = logging.getLogger(__name__)

PatchPool = Literal["mean", "cls", "tokens"]
PATCH_STRUCTURE = ModelStructure(selects_layers=True)


@dataclass(frozen=True, kw_only=True)
class PatchSettings(FrameSettings, ResizeSettings):
    pool: PatchPool | None = setting(
        None,
        "What to save for each frame: the mean of the patch tokens (mean), the class token (cls), or the full patch "
        "grid (tokens).  [default: the model's own pooled output]",
        group=Group.LAYERS,
    )
    layer: int | None = setting(
        None,
        "The layer to take tokens from, starting at 1.  [default: the model's final output]",
        metavar="N",
        group=Group.LAYERS,
    )

    def __post_init__(self) -> None:
        super().__post_init__()
        if self.selection.has_layers and self.pool is None:
            object.__setattr__(self, "pool", "mean")
        has_full_grid = self.reads_patches and self.pool == "tokens" and self.selection.token_grid is None
        if self.crop_size is not None and has_full_grid:
            raise SettingsError(
                Message(
                    "{crop_size}: {pool} needs the model's training resolution", crop_size=self.crop_size, pool="tokens"
                )
            )

    @property
    def selection(self) -> OutputSelection:
        return OutputSelection.from_settings(self)

    @property
    def reads_patches(self) -> bool:
        """Whether patch tokens are read through the library's own API, such as timm's `forward_intermediates`.

        This is False if `pool` is not set, or if `modules` is set, in which case forward hooks read the tokens.
        """
        return self.pool is not None and not self.selection.modules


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
