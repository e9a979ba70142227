"""A model that costs nothing, so that a run measures decoding: a second's embedding is its first three samples."""

from pathlib import Path
from typing import TYPE_CHECKING

import numpy as np
import numpy.typing as npt

from video_features.models.base import AudioModel
from video_features.weights import Weights

if TYPE_CHECKING:
    from torch import nn


class Free(AudioModel):
    name = "free"
    dimension = 3
    sample_rate, window_seconds = 16_000, 1
    weights = Weights(path=Path(__file__))  # every model names a checkpoint, but this model reads none

    @staticmethod
    def transform(samples: npt.NDArray[np.float32]) -> npt.NDArray[np.float32]:
        return samples[:3].copy()

    def build_model(self, checkpoint: Path) -> nn.Module:
        from torch import nn

        return nn.Flatten()
