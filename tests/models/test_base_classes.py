"""Models that subclass FrameModel, ClipModel or AudioModel. Expected values follow from arithmetic on the inputs."""

import pickle
import re
import wave
from pathlib import Path

import numpy as np
import pytest
import torch
from torch import nn

from video_features import SettingsError, extract, list_models, load, plan
from video_features.extraction import ImageTransform, WithHead
from video_features.models import registry
from video_features.models.base import AudioModel, ClipModel, FrameModel
from video_features.settings import CropSettings, FrameSettings, setting
from video_features.weights import Weights

NO_WEIGHTS = Weights(path=Path(__file__))
# Frame k is red 10·k, green 100 and blue 200.
FRAMES = np.stack([np.full((8, 12, 3), (10 * k, 100, 200), np.uint8) for k in range(10)])


class MeanColor(FrameModel):
    name = "mean_color"
    dimension = 3
    transform = ImageTransform(resize=(4,), crop=(4, 4))
    weights = {"plain": NO_WEIGHTS, "doubled": NO_WEIGHTS}  # noqa: RUF012

    class Settings(CropSettings, FrameSettings):
        offset: float = setting(0.0, "Added to every value.")

    def build_model(self, checkpoint):
        scale = nn.Linear(3, 3)
        scale.weight.data = torch.eye(3) * (2 if self.model_name == "doubled" else 1)
        scale.bias.data.fill_(self.settings.offset)
        return WithHead(nn.Sequential(nn.AdaptiveAvgPool2d(1), nn.Flatten(), scale), nn.Identity())

    def get_labels(self):
        return ["red", "green", "blue"]


class ClipColor(ClipModel):
    name = "clip_color"
    dimension = 3
    clip_length = 4
    transform = ImageTransform(resize=(4, 4))
    weights = NO_WEIGHTS

    def build_model(self, checkpoint):
        return nn.Sequential(nn.AdaptiveAvgPool3d(1), nn.Flatten())


class Peak(AudioModel):
    name = "peak"
    dimension = 1
    sample_rate = 8000
    window_seconds = 0.5
    hop_seconds = 0.25
    weights = NO_WEIGHTS

    def build_model(self, checkpoint):
        return nn.AdaptiveMaxPool1d(1)


@pytest.fixture(autouse=True)
def registered(monkeypatch):
    names = ("mean_color", "clip_color", "peak", "misspelled")
    monkeypatch.setattr(registry, "_modules", lambda: dict.fromkeys(names, __name__))


def test_frame_model_gets_rgb_frames_and_its_settings():
    extractor = load("mean_color", model="doubled", offset=1, show_pred=True, device="cpu")
    features = extractor.extract(FRAMES, source_fps=10)
    np.testing.assert_allclose(features.values["mean_color"], FRAMES[:, 0, 0] / 255 * 2 + 1, atol=1e-5)
    assert features.predictions["mean_color"][0].classes[0].label == "blue"


def test_crop_settings_apply_to_the_transform():
    features = load("mean_color", crops=5, device="cpu").extract(FRAMES, source_fps=10)
    assert features.shapes == {"mean_color": (10, 5, 3)}


def test_mapping_of_weights_lists_the_models():
    assert list_models("mean_color") == ["plain", "doubled"] and MeanColor.Settings().model_name == "plain"
    assert list_models("peak") == ["peak"]
    with pytest.raises(SettingsError, match="did you mean doubled"):
        load("mean_color", model="dobled")


def test_clip_length_is_the_default_size_and_step(tmp_path):
    options = {"source_fps": 10, "device": "cpu", "output": tmp_path}
    (outcome,) = extract(FRAMES, "clip_color", **options)
    np.testing.assert_allclose(outcome.features.values["clip_color"][:, 0] * 255, [15, 55], atol=1e-3)
    np.testing.assert_allclose(outcome.features.end_seconds, [0.4, 0.8])
    (again,) = extract(FRAMES, "clip_color", stack_size=4, **options)
    assert again.status == "skipped"


def test_audio_model_gets_overlapping_windows(tmp_path):
    samples = np.repeat([1000, 2000, 3000, 4000, 5000], 2000).astype("<i2")[:-1]  # one sample short of 4 windows
    with wave.open(str(tmp_path / "steps.wav"), "wb") as file:
        file.setparams((1, 2, 8000, 0, "NONE", ""))
        file.writeframes(samples.tobytes())
    features = load("peak", device="cpu").extract(tmp_path / "steps.wav")
    np.testing.assert_allclose(features.values["peak"][:, 0] * 32768, [2000, 3000, 4000], atol=0.5)
    np.testing.assert_allclose([features.start_seconds, features.end_seconds], [[0, 0.25, 0.5], [0.5, 0.75, 1]])
    (planned,) = plan(tmp_path / "steps.wav", "peak")
    assert planned.shapes["peak"] == features.shapes


@pytest.mark.parametrize("model", [MeanColor, ClipColor, Peak])
def test_settings_reach_worker_processes_and_key_the_cache_by_the_plugin(model):
    assert pickle.loads(pickle.dumps(model.Settings())) == model.Settings()
    assert model.Settings.__module__ == __name__


def test_entry_point_without_a_matching_class_is_explained():
    with pytest.raises(SettingsError, match='name = "misspelled"'):
        load("misspelled")


def register_variant(monkeypatch, without=None, **attributes):
    """Register a frame model that is complete, except for the given changes."""
    members = {
        "name": "misspelled",
        "dimension": 3,
        "transform": lambda frame: frame[0, 0].astype(np.float32),
        "weights": Weights(path=Path(__file__), license="mit"),
        "build_model": lambda self, checkpoint: nn.Identity(),
        **attributes,
    }
    members.pop(without, None)
    monkeypatch.setitem(globals(), "Variant", type("Variant", (FrameModel,), members))


def test_transform_may_be_a_plain_function(monkeypatch):
    register_variant(monkeypatch)
    features = load("misspelled", device="cpu").extract(FRAMES, source_fps=10)
    np.testing.assert_array_equal(features.embeddings, FRAMES[:, 0, 0])
    assert registry.family("misspelled").weights.license == "mit"


@pytest.mark.parametrize("missing", ["transform", "weights", "build_model"])
def test_missing_member_is_named(missing, monkeypatch):
    register_variant(monkeypatch, without=missing)
    hint = re.escape("Weights(path=Path(__file__))") if missing == "weights" else ""
    with pytest.raises(SettingsError, match=f"lacks `{missing}.*{hint}"):
        load("misspelled")


def test_url_in_place_of_weights_is_explained(monkeypatch):
    register_variant(monkeypatch, weights="https://127.0.0.1:9/a.pth")
    with pytest.raises(SettingsError, match=r"must be Weights\(url"):
        load("misspelled")


def test_wrong_dimension_fails_the_video(monkeypatch):
    register_variant(monkeypatch, dimension=4)
    (outcome,) = extract(FRAMES, "misspelled", source_fps=10, device="cpu")
    assert outcome.status == "failed" and "dimension = 4" in outcome.reason and "(3,)" in outcome.reason
