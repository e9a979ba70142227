"""A model file that returns the mean color, and misbehaves while it is converted to OpenVINO."""

from pathlib import Path

import numpy as np

from support.stress.changing_archive import encode, get_color

NUM_VIDEOS = 4
MODEL = """
import os, time, torch
from video_features.models.base import FrameModel
from video_features.weights import Weights

FOLDER = {folder!r}  # no two tests share a converted model

class Mean(torch.nn.Module):
    def forward(self, frames):
        if torch.compiler.is_compiling():
            {while_converting}
        return frames.mean((1, 2))

class Tiny(FrameModel):
    name, dimension, weights = "tiny", 3, Weights(path=__file__)

    def transform(self, rgb):
        return rgb.astype("float32")

    def build_model(self, checkpoint):
        return Mean()
"""


def write_model_and_videos(folder, *, while_converting):
    model = folder / "tiny.py"
    model.write_text(MODEL.format(folder=str(folder), while_converting=while_converting))
    videos = [folder / f"{number}.avi" for number in range(NUM_VIDEOS)]
    for number, video in enumerate(videos):
        video.write_bytes(encode(number))
    return model, videos


def check_colors(outcomes, runtime):
    assert [(outcome.status, outcome.reason) for outcome in outcomes] == [("done", "")] * NUM_VIDEOS
    for outcome in outcomes:
        color = get_color(int(Path(outcome.location).stem))
        np.testing.assert_allclose(outcome.features.embeddings, [color, color], rtol=1e-6)
        assert outcome.features.record["runtime"]["tiny"].startswith(runtime)
