"""A model's own setting keeps its option if a shared setting has the same name."""

from pathlib import Path

import numpy as np
import pytest

from support.media.media_files import write_video
from support.running import check_line
from support.warning_lists import get_warnings
from video_features import load_features

MODEL = """
from pathlib import Path
from video_features.models.base import FrameModel
from video_features.settings import FrameSettings, setting
from video_features.weights import Weights

class Mine(FrameModel):
    name, dimension, weights = "mine", 3, Weights(path=Path(__file__))

    class Settings(FrameSettings):
        {declaration}

    def transform(self, rgb):
        return rgb[0, 0].astype("float32")

    def build_model(self, checkpoint):
        from torch import nn
        return nn.Flatten()
"""


@pytest.mark.sample(quick=3)
@pytest.mark.usefixtures("installed_families")
@pytest.mark.parametrize("features", ["colour,mine.py", "mine.py,colour"])
@pytest.mark.parametrize(
    ("declaration", "option", "value"),
    [
        ("normalize: bool = setting(True, 'Own.')", "--no-normalize", False),
        ("normalize: str = setting('none', 'Own.')", "--normalize l1", "l1"),
        ("weights_by_order: int = setting(0, 'Own.')", "--weights-by-order 2", 2),
        ("channel_order: str = setting('chw', 'Own.')", "--channel-order hwc", "hwc"),
    ],
)
def test_own_setting_defines_the_option(features, declaration, option, value, tmp_path, monkeypatch, caplog):
    monkeypatch.chdir(tmp_path)
    write_video(Path("a.avi"), np.full((1, 16, 16, 3), (30, 40, 0), np.uint8), codec="rawvideo", pix_fmt="bgr24")
    Path("mine.py").write_text(MODEL.format(declaration=declaration))
    check_line(f"extract {features} a.avi -o out {option}")
    assert load_features("out", feature="mine").record["settings"][declaration.partition(":")[0]] == value
    assert load_features("out", feature="colour").embeddings[0, :3].tolist() == [30, 40, 0]
    assert get_warnings(caplog) == []
