"""Settings of image models that can also output their patch tokens."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Literal

from ...errors import SettingsError
from ...messages import Message
from ...settings import Bounds, FrameSettings, ResizeSettings, setting

PatchPool = Literal["mean", "cls", "tokens"]


@dataclass(frozen=True, kw_only=True)
class PatchSettings(ResizeSettings, FrameSettings):
    pool: PatchPool | None = setting(
        None,
        "Output: the mean of the patch tokens, the class token (cls), or the full patch grid (tokens).  "
        "[default: the model's own pooled output]",
    )
    layer: int | None = setting(
        None,
        Message("With {pool}: the layer to take tokens from, starting at 1.  [default: the model's final output]"),
        metavar="N",
        bounds=Bounds(1, 1000, "no model has more layers"),
    )

    def __post_init__(self) -> None:
        super().__post_init__()
        if self.layer is not None and self.pool is None:
            raise SettingsError(Message("{layer} needs a {pool}: mean, cls, tokens", layer=self.layer))
        if self.crop_size is not None and self.pool == "tokens":
            raise SettingsError(
                Message(
                    "{crop_size}: {pool} needs the model's training resolution", crop_size=self.crop_size, pool="tokens"
                )
            )
