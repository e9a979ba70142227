"""Resizing in NumPy compared with PyTorch's."""

from __future__ import annotations

from pathlib import Path

import numpy as np
import pytest
import torch
from torch.nn.functional import interpolate
from torchvision.transforms.functional import center_crop

from video_features.extraction import resize_bilinear

ROUNDING = 3e-7  # of the largest value; float32 has 1.2e-7 between 1 and the next number


SHAPES = [(272, 640), (31, 47), (1080, 1919), (1, 1), (3, 400), (240, 171)]
SIZES = [(128, 171), (224, 224), (301, 999), (1, 1)]
SCALES = [0.37, 224 / 272, 1.6, 1.001]
CASES = [
    *((shape, size, None) for shape in SHAPES for size in SIZES),
    *((shape, None, scale) for shape in SHAPES for scale in SCALES if min(shape) * scale >= 1),
]


def noise(shape):
    return np.random.default_rng(shape[1]).integers(0, 256, (2, *shape, 3), np.uint8).transpose(0, 3, 1, 2)


def pytorchs_bilinear(levels, size, scale):
    options = {"mode": "bilinear", "align_corners": False, "recompute_scale_factor": False}
    return interpolate(torch.from_numpy(levels).float(), size=size, scale_factor=scale, **options).numpy()


def sample(resized):
    return np.random.default_rng(0).choice(resized.ravel(), 200)


@pytest.mark.parametrize(
    ("shape", "size", "scale"),
    [pytest.param(*case, marks=[pytest.mark.slow] if case[0] == (1080, 1919) else []) for case in CASES],
)
def test_resize_bilinear_matches_pytorch(
    shape: tuple[int, int], size: tuple[int, int] | None, scale: float | None
) -> None:
    levels = noise(shape)
    found, installed = resize_bilinear(levels, size, scale=scale), pytorchs_bilinear(levels, size, scale)
    assert found.shape == installed.shape and found.dtype == np.float32 and found.flags.c_contiguous
    recorded = np.load(Path(__file__).parents[2] / "golden" / "bilinear.npy")[CASES.index((shape, size, scale))]
    assert np.abs(sample(found) - recorded).max() <= ROUNDING * 255
    # PyTorch versions round the float32 position of a sample differently, along each of the two axes.
    assert np.abs(found - installed).max() <= (ROUNDING + 2 * np.spacing(np.float32(max(shape)))) * 255
    crop = tuple(max(1, side - side // 3) for side in found.shape[2:])
    center = resize_bilinear(levels, size, scale=scale, crop=(crop[0], crop[1]))
    assert np.array_equal(center, center_crop(torch.from_numpy(found), list(crop)).numpy())
