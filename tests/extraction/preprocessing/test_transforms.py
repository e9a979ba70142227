"""Resizing in NumPy compared with PyTorch's."""

from pathlib import Path

import numpy as np
import pytest
import torch
from torchvision.transforms.functional import center_crop

from support.media.bilinear_cases import CASES, noise, pytorchs_bilinear, sample
from video_features.extraction import resize_bilinear

ROUNDING = 3e-7  # of the largest value; float32 has 1.2e-7 between 1 and the next number


@pytest.mark.sample(quick=38, ci=38)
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
