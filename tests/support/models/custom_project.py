"""A user's project folder with a model file and eight frames, and helpers that run a model on those frames."""

import sys
from pathlib import Path

import numpy as np
import PIL.Image
import pytest
import torch
from torch import nn

from video_features import OutputError, extract, load

FRAMES = np.random.default_rng(0).integers(0, 256, (8, 16, 16, 3), np.uint8)
PIXELS = torch.tensor(FRAMES).permute(0, 3, 1, 2)
MEANS = FRAMES.mean((1, 2)) / 255
CPU = {"device": "cpu", "runtime": "torch"}
OPTIONS = ["--source-fps", "4", "--device", "cpu", "--runtime", "torch", "-o", "out"]
COLOR = """
from pathlib import Path

from video_features.extraction import ImageTransform
from video_features.models.base import FrameModel
from video_features.weights import Weights

class Color(FrameModel):
    name = "color"
    transform = ImageTransform(resize=(16,), crop=(16, 16))
    weights = Weights(path=Path("color.pth").absolute())

    def build_model(self, checkpoint):
        from torch import nn
        return nn.Sequential(nn.AdaptiveAvgPool2d(1), nn.Flatten())
"""


@pytest.fixture(autouse=True)
def project(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(sys, "path", sys.path.copy())
    Path("color.py").write_text(COLOR)
    Path("color.pth").write_text("unused")
    Path("frames").mkdir()
    for index, frame in enumerate(FRAMES):
        PIL.Image.fromarray(frame).save(f"frames/{index}.png")
    yield
    for name in ("color_net", "color_net.pool"):
        sys.modules.pop(name, None)


def embed(model, **settings):
    return load(model, **CPU | settings).extract(FRAMES, source_fps=4).embeddings


def save(model, **settings):
    (outcome,) = extract("frames", model, source_fps=4, output="out", **CPU | settings)
    return outcome


def try_saving(model, **settings):
    """Return the video's status, or "refused" if the folder holds the values of another model."""
    try:
        return save(model, **settings).status
    except OutputError as error:
        assert "holds other values" in str(error)
        return "refused"


def assert_close(actual, expected):
    expected = expected.detach().numpy() if isinstance(expected, torch.Tensor) else expected
    np.testing.assert_allclose(actual, expected, atol=1e-5)


def run_cell(source):
    """Run code as a notebook does, in a `__main__` from which no other process can import it."""
    namespace = {"__name__": "__main__"}
    exec(source, namespace)
    return namespace


def make_module():
    torch.manual_seed(0)
    return nn.Sequential(nn.Conv2d(3, 4, 3), nn.BatchNorm2d(4), nn.Dropout(), nn.AdaptiveAvgPool2d(1), nn.Flatten())
