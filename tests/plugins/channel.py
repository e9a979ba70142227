"""Channel: the mean of one color channel. Its models are named like those of timm and the Hub."""

from pathlib import Path
from typing import TYPE_CHECKING

import numpy as np
import numpy.typing as npt

from plugins.colour import build_identity
from video_features.media import RGB
from video_features.models.base import FrameModel
from video_features.weights import Weights

if TYPE_CHECKING:
    from torch import nn

CHANNELS = {"red_1": 0, "red_1.as-green": 1, "Org/blue-1.5": 2}


class Channel(FrameModel):
    name = "channel"
    dimension = 1
    weights = dict.fromkeys(CHANNELS, Weights(path=Path(__file__)))

    def transform(self, rgb: RGB) -> npt.NDArray[np.float32]:
        return np.array([rgb[..., CHANNELS[self.model_name]].mean()], np.float32)

    def build_model(self, checkpoint: Path) -> nn.Module:
        return build_identity(checkpoint)
