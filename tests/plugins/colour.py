"""Colour: the mean of each colour channel of a picture, 0 … 255, and the height and width of the picture."""

from pathlib import Path
from typing import TYPE_CHECKING, Any

import numpy as np
import numpy.typing as npt

from video_features.media import RGB
from video_features.models import registry
from video_features.models.base import FrameModel
from video_features.weights import Weights

if TYPE_CHECKING:
    from pytest import MonkeyPatch
    from torch import nn


def mean_and_size(rgb: RGB) -> npt.NDArray[np.float32]:
    return np.array([*rgb.mean(axis=(0, 1)), *rgb.shape[:2]], np.float32)


def build_identity(checkpoint: Path) -> nn.Module:
    from torch import nn

    from video_features.extraction import WithHead

    return WithHead(nn.Identity(), head=None)


class Colour(FrameModel):
    name = "colour"
    dimension = 5
    transform = mean_and_size
    weights = Weights(path=Path(__file__))

    def build_model(self, checkpoint: Path) -> nn.Module:
        from torch import nn

        return nn.Identity()


def change_stream(monkeypatch: MonkeyPatch, **changes: Any) -> None:
    """Register the family `colour` with these fields of its stream changed."""
    get_fields = Colour.get_stream_fields
    monkeypatch.setattr(Colour, "get_stream_fields", lambda self: {**get_fields(self), **changes})
    if "embedding_shape" in changes:
        monkeypatch.setattr(Colour, "dimension", FrameModel.dimension)  # undeclared
    modules = {**registry._modules(), "colour": __name__}
    monkeypatch.setattr(registry, "_modules", lambda: modules)
