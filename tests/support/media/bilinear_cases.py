"""The inputs of `golden/bilinear.npy`, and PyTorch's bilinear resize of them."""

import numpy as np
import torch
from torch.nn.functional import interpolate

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
