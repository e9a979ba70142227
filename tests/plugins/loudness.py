"""Loudness: the root mean square of every tenth of a second of sound."""

from pathlib import Path
from typing import TYPE_CHECKING

import numpy as np
import numpy.typing as npt

from plugins.colour import build_identity
from video_features.models.base import AudioModel
from video_features.weights import Weights

if TYPE_CHECKING:
    from torch import nn


class Loudness(AudioModel):
    name = "loudness"
    dimension = 1
    sample_rate = 16_000
    window_seconds = 0.1
    weights = Weights(path=Path(__file__))

    def transform(self, samples: npt.NDArray[np.float32]) -> npt.NDArray[np.float32]:
        return np.array([np.sqrt(np.mean(samples**2))])

    def build_model(self, checkpoint: Path) -> nn.Module:
        return build_identity(checkpoint)
