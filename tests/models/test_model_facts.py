"""A model's facts come from its family, and never from a setting or a subclass of the user's."""

from pathlib import Path

import numpy as np
import pytest
import torch

from support.media.media_files import write_video
from video_features import load
from video_features.models import registry
from video_features.models.base import FrameModel
from video_features.models.i3d import I3D
from video_features.models.resnet import ResNet
from video_features.settings import FrameSettings, setting
from video_features.weights import Weights


class Height(FrameModel):
    name, dimension, weights = "height", 1, Weights(path=Path(__file__))

    class Settings(FrameSettings):
        shorter_side: int = setting(24, "The model's own.")
        preview: bool = setting(True, "The model's own.")

    def transform(self, rgb):
        return np.array([rgb.shape[0]], np.float32)

    def build_model(self, checkpoint):
        return torch.nn.Identity()


def test_own_settings_do_not_steer_the_decoder_or_the_outputs(tmp_path):
    video = write_video(tmp_path / "a.mp4", np.zeros((2, 48, 64, 3), np.uint8))
    assert load(Height, device="cpu", runtime="torch").extract(video).embeddings.tolist() == [[48], [48]]


@pytest.mark.parametrize("feature", registry.names())
def test_built_in_family_declares_its_facts(feature):
    assert vars(registry.family(feature))["model_facts"].is_built_in


def test_subclass_inherits_no_measurement():
    class Tuned(ResNet):
        name = "tuned"

    assert ResNet.get_model_facts(ResNet.Settings()).fp16_models == ("resnet50",)
    facts = Tuned.get_model_facts(Tuned.Settings())
    assert (facts.is_built_in, facts.is_cpu_tuned, facts.fp16_models) == (False, False, ())


@pytest.mark.parametrize(
    ("settings", "expected"),
    [
        ({"streams": "rgb"}, True),
        ({"flow_type": "tvl1"}, True),  # computed on the CPU
        ({"flow_type": "raft"}, False),
        ({"streams": "flow", "flow_type": "pwc"}, False),
    ],
)
def test_i3d_prefers_channels_last_unless_it_runs_a_flow_model(settings, expected):
    class Tuned(I3D):
        name = "tuned"

    assert I3D.get_model_facts(I3D.Settings(**settings)).prefers_channels_last is expected
    assert Tuned.get_model_facts(Tuned.Settings(**settings)).prefers_channels_last is None


def test_subclass_keeps_its_own_dimension():
    class Projected(ResNet):
        name = "projected"
        dimension = 128

    assert Projected(Projected.Settings()).dimension == 128
    assert ResNet(ResNet.Settings(model_name="resnet18")).dimension == 512


def test_subclass_may_add_a_model():
    class Wide(ResNet):
        name = "wide"

        @classmethod
        def list_models(cls):
            return ["wide_resnet50_2"]

    assert Wide(Wide.Settings(model_name="wide_resnet50_2")).dimension == 2048


def test_user_declares_a_small_model_in_its_settings():
    class Small(Height):
        class Settings(FrameSettings):
            is_small = True

    assert Small.get_model_facts(Small.Settings()).shares_gpu
    assert not Height.get_model_facts(Height.Settings()).shares_gpu
