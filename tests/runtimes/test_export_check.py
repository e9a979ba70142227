"""The check of a converted model gives the same verdict whatever the video starts with."""

from typing import Any
from unittest import mock

import numpy as np
import pytest
import torch
from torch import Tensor, nn

from video_features.runtimes import openvino_export
from video_features.runtimes.base import Array, ModelSpec, Placement
from video_features.runtimes.devices import CPU
from video_features.runtimes.model_runner import ModelRunner

pytestmark = pytest.mark.parametrize("runtime", ["openvino"], indirect=True)

PHOTO = np.random.default_rng(1).random((1, 3, 8, 8), np.float32)
BLACK = np.zeros_like(PHOTO)


class Standardized(nn.Module):
    """Divides by the standard deviation, which amplifies `rounding` on a blank input."""

    def __init__(self, gain: float = 1, rounding: float = 0, epsilon: float = 1e-6) -> None:
        super().__init__()
        self.gain, self.rounding, self.epsilon = gain, rounding, epsilon

    def forward(self, batch: Tensor) -> tuple[Tensor, None]:
        values = batch.float().flatten(1)
        centered = values - values.mean(1, keepdim=True) + self.rounding
        return self.gain * centered / (centered.abs().mean(1, keepdim=True) + self.epsilon), None


class Matcher(nn.Module):
    """Like a flow model, warps a frame by the best of two matches. `rounding` decides if both are equally good."""

    def __init__(self, gain: float = 1, rounding: float = 0) -> None:
        super().__init__()
        self.gain, self.rounding = gain, rounding

    def forward(self, batch: Tensor) -> tuple[Tensor, None]:
        shift = (batch[0, 0, 0, 0] - batch[0, 0, 0, 1] + self.rounding > 0).float()
        grid = shift * torch.ones(1, 1, 1, 2)
        return self.gain * nn.functional.grid_sample(batch, grid, align_corners=True), None


class Angle(nn.Module):
    """Returns NaN for values above 1."""

    def __init__(self, gain: float = 1) -> None:
        super().__init__()
        self.gain = gain

    def forward(self, batch: Tensor) -> tuple[Tensor, None]:
        return self.gain * batch.flatten(1).acos(), None


def is_accepted(model: nn.Module, converted: nn.Module, batch: Array) -> bool:
    """Return whether OpenVINO runs `model`, if its conversion behaves like `converted`."""
    export = openvino_export.export_to_openvino

    def export_other_model(_: nn.Module, *arguments: Any, **options: Any) -> Any:
        return export(converted, *arguments, **options)[0], openvino_export.run_in_pytorch(model, *arguments)

    runner = ModelRunner(ModelSpec("model", lambda: model, f"{vars(converted)} {batch.tolist()}"), Placement(CPU))
    with mock.patch.object(openvino_export, "export_to_openvino", export_other_model):
        runner(batch)
    return "openvino" in runner.runtime.name


@pytest.mark.sample(quick=1)
@pytest.mark.parametrize("batch", [BLACK, BLACK.astype(np.uint8), BLACK.reshape(1, -1), PHOTO])
def test_rounding_passes_and_a_wrong_gain_fails(runtime: str, batch: Array) -> None:
    assert is_accepted(Standardized(), Standardized(rounding=1e-7), batch)
    assert not is_accepted(Standardized(), Standardized(gain=1.05), batch)


@pytest.mark.slow
def test_nan_on_a_blank_frame_fails(runtime: str) -> None:
    assert not is_accepted(Standardized(), Standardized(epsilon=0), BLACK)


@pytest.mark.slow
def test_wrong_gain_fails_if_the_model_cannot_take_noise(runtime: str) -> None:
    gray = np.full_like(PHOTO, 0.5)
    assert is_accepted(Angle(), Angle(), gray)
    assert not is_accepted(Angle(), Angle(gain=1.05), gray)


@pytest.mark.slow
def test_ambiguous_flow_passes_and_a_wrong_gain_fails(runtime: str) -> None:
    ambiguous = PHOTO.copy()
    ambiguous[0, 0, 0, 1] = ambiguous[0, 0, 0, 0]
    assert is_accepted(Matcher(), Matcher(rounding=1e-7), ambiguous)
    assert not is_accepted(Matcher(), Matcher(gain=1.05), ambiguous)
