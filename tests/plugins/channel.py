"""Channel: the mean of one color channel. Its models are named like those of timm and the Hub."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path

import numpy as np

from plugins import colour
from video_features.extraction import Extractor, Stream
from video_features.settings import FrameSettings, setting
from video_features.weights import Weights

CHANNELS = {"red_1": 0, "red_1.as-green": 1, "Org/blue-1.5": 2}


@dataclass(frozen=True, kw_only=True)
class Settings(FrameSettings):
    model_name: str = setting("red_1", help="The channel.")


def list_models() -> list[str]:
    return list(CHANNELS)


def build(settings: Settings, *, predict: bool) -> Extractor:
    index = CHANNELS[settings.model_name]
    stream = Stream(
        key="channel",
        model=settings.model_name,
        weights=Weights(path=Path(__file__)),
        build_network=colour.network,
        row_shape=(1,),
        preprocess=lambda rgb: np.array([rgb[..., index].mean()], np.float32),
    )
    return Extractor(feature="channel", settings=settings, streams=[stream])
