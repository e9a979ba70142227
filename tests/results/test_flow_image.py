"""The color coding of optical flow, compared with torchvision's."""

import numpy as np
import numpy.typing as npt
import pytest
import torch
from torchvision.utils import _make_colorwheel
from torchvision.utils import flow_to_image as torchvisions

from video_features.results.flow_image import COLOR_WHEEL, flow_to_image

Flow = npt.NDArray[np.float32]


def random_flow() -> Flow:
    return np.random.default_rng(0).normal(0, 1, (2, 90, 160)).astype(np.float32)


def ramp() -> Flow:
    """Every integer vector from -40 to 40: the axes, the diagonals, and no flow in the middle."""
    y, x = np.mgrid[-40:41, -40:41].astype(np.float32)
    return np.stack([x, y])


def test_color_wheel_matches_torchvision() -> None:
    assert np.array_equal(COLOR_WHEEL, _make_colorwheel().numpy())


@pytest.mark.parametrize(
    "flow",
    [random_flow(), ramp(), ramp() * [[[0]], [[1]]], np.zeros((2, 4, 6))],
    ids=["random", "whole", "vertical", "none"],
)
def test_image_matches_torchvision(flow: Flow) -> None:
    """The scale of torchvision is the peak, so each flow is stretched until its peak is our full scale, 5 pixels."""
    flow = 5 * flow / (np.hypot(*flow).max() or 1)
    ours = flow_to_image(flow).astype(int)
    theirs = torchvisions(torch.from_numpy(flow.astype(np.float32))).permute(1, 2, 0).numpy().astype(int)
    # Measured in 17 million values: 1 in 27000 is one level apart, as arc tangents differ in the last digit. In one,
    # torchvision wrote 255 instead of 0, because -0.00003 is not a uint8.
    wrapped = (theirs == 255) & (ours == 0)
    assert ours.shape == (*flow.shape[1:], 3) and wrapped.mean() < 1e-4
    apart = np.abs(ours - theirs)[~wrapped]
    assert apart.max() <= 1 and (apart > 0).mean() < 1e-3


@pytest.mark.parametrize(("width", "full_scale"), [(64, 5), (640, 16), (1920, 48)])
def test_saturation_is_the_speed_whatever_else_moves(width: int, full_scale: float) -> None:
    """Motion to the right is red, so green falls from 255 to 0 with the speed."""
    for speed, green in [(0, 255), (0.05, 254), (full_scale / 2, 127), (full_scale, 0), (10 * full_scale, 0)]:
        for other_speed in (0, 1000):
            flow = np.zeros((2, 1, width), np.float32)
            flow[0, 0, :2] = speed, other_speed
            assert flow_to_image(flow)[0, 0].tolist() == pytest.approx([255, green, green], abs=2)


def test_the_longest_vector_does_not_wrap_around() -> None:
    """Rounding makes this vector longer than 1, and its green less than 0, which a uint8 cannot hold: not 255."""
    flow = np.array([17.846982955932617, -3.0968756675720215], np.float32).reshape(2, 1, 1)
    assert flow_to_image(flow).flatten().tolist() == [255, 0, 105]
