"""The filter weights that PIL and PyTorch resize with.

Each output pixel along an axis is a weighted sum of source pixels, its taps:

    source     10    20    30    40    50    60
    resized       15          35          55          taps 0 1, 2 3 and 4 5, each with the weight ½

For antialiasing, both libraries use the same filters in fixed-point arithmetic. PIL's weights have 22 fractional bits,
and PyTorch's as many as fit in an int16, so their results differ by a pixel value here and there.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from typing import Any, NamedTuple

import numpy as np
import numpy.typing as npt
import PIL.Image

Floats = npt.NDArray[np.float64]

WEIGHT_BITS = 22  # the precision of PIL's fixed-point weights, and the highest of PyTorch's


class Taps(NamedTuple):
    """The source pixels and weights for a range of output pixels along one axis, as arrays or tensors."""

    indices: Any  # int64 (taps, output pixels)
    weights: Any  # (taps, output pixels): float32, or int32 in units of 2^-22


def compute_pil_taps(source: int, size: int, interpolation: str) -> Taps:
    """Recover PIL's weights by resizing impulse trains whose impulses are too far apart to overlap.

    With 5 taps, the first row is 1 0 0 0 0 1 0 0 0 0 1, and the second 0 1 0 0 0 0 1 0 0 0 0.
    """
    taps = 2 * math.ceil(3 * max(1, source / size)) + 1  # of the widest filter, Lanczos
    rows = np.zeros((taps, source), np.int32)
    rows[np.arange(source) % taps, np.arange(source)] = 1 << WEIGHT_BITS
    resized = np.asarray(PIL.Image.fromarray(rows).resize((size, taps), PIL.Image.Resampling[interpolation.upper()]))
    centers = ((np.arange(size) + 0.5) * source / size).astype(np.int64)
    indices = centers + np.arange(-(taps // 2), taps // 2 + 1)[:, None]
    weights = resized[indices % taps, np.arange(size)]
    used = weights.any(axis=1)
    return Taps(indices[used].clip(0, source - 1), weights[used])


def compute_pytorch_float_taps(source: int, size: int, scale: float | None) -> Taps:
    """Return the taps of `interpolate(mode="bilinear", antialias=False)` on floats."""
    positions = _sample_positions(source, size, scale)
    before = np.minimum(positions.astype(np.int64), source - 1)
    weight = np.clip(positions - before.astype(np.float32), 0, 1)
    return Taps(np.stack([before, np.minimum(before + 1, source - 1)]), np.stack([1 - weight, weight]))


def compute_pytorch_uint8_taps(source: int, size: int, interpolation: str) -> Taps:
    """Return the taps of `interpolate(antialias=True)` on uint8, or for "nearest" those of its "nearest-exact"."""
    if interpolation == "nearest":
        nearest = np.minimum((_sample_positions(source, size, None) + 0.5).astype(np.int64), source - 1)
        return Taps(nearest[None], np.full((1, size), 1 << WEIGHT_BITS, np.int32))
    radius, kernel = FILTERS[interpolation]
    step = source / size
    filter_scale = max(1.0, step)  # widening the filter is what antialiases
    centers = (np.arange(size) + 0.5) * step
    first, end = ((centers + side * radius * filter_scale + 0.5).astype(np.int64).clip(0, source) for side in (-1, 1))
    indices = first + np.arange((end - first).max())[:, None]
    weights = kernel(np.abs((indices - centers + 0.5) * (1 / filter_scale))) * (indices < end)
    weights /= weights.sum(axis=0)
    bits = max(bits for bits in range(WEIGHT_BITS + 1) if int(weights.max() * 2**bits + 0.5) < 2**15)
    rounded = (weights * 2**bits + np.copysign(0.5, weights)).astype(np.int32)  # halves round away from zero
    return Taps(np.minimum(indices, end - 1), rounded << (WEIGHT_BITS - bits))


def _sample_positions(source: int, size: int, scale: float | None) -> npt.NDArray[np.float32]:
    """Return the position in the source of each output pixel, rounded as by PyTorch without antialiasing."""
    if size == source:
        scale = None  # PyTorch copies an axis whose size does not change, whatever the scale
    step = np.float32(1 / scale) if scale else np.float32(source) / np.float32(size)
    # PyTorch multiplies and subtracts with a single rounding. The product of two float32 is exact in float64.
    return np.maximum(((np.arange(size) + 0.5) * step - 0.5).astype(np.float32), 0)


def _cubic(x: Floats) -> Floats:
    """Keys' cubic convolution kernel with a = -0.5."""
    return np.where(x < 1, (1.5 * x - 2.5) * x * x + 1, (((2.5 - 0.5 * x) * x - 4) * x + 2) * (x < 2))


# {name: (radius, distance ≥ 0 → weight)}
FILTERS: dict[str, tuple[int, Callable[[Floats], Floats]]] = {
    "bilinear": (1, lambda x: np.maximum(1 - x, 0)),
    "bicubic": (2, _cubic),
    "lanczos": (3, lambda x: np.sinc(x) * np.sinc(x / 3) * (x < 3)),
}
