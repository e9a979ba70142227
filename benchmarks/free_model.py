"""A model that costs nothing, so that a run measures decoding: a frame's embedding is its first pixel."""

from pathlib import Path
from typing import TYPE_CHECKING

import numpy as np
import numpy.typing as npt

from video_features.models.base import FrameModel
from video_features.weights import Weights

if TYPE_CHECKING:
    from torch import nn


class Free(FrameModel):
    name = "free"
    dimension = 3
    weights = Weights(path=Path(__file__))  # every model names a checkpoint, but this model reads none

    @staticmethod
    def transform(rgb: npt.NDArray[np.uint8]) -> npt.NDArray[np.float32]:
        return rgb[0, 0].astype(np.float32)

    def build_model(self, checkpoint: Path) -> nn.Module:
        from torch import nn

        return nn.Flatten()
