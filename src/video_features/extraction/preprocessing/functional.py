"""Frame transforms as plain functions, for preprocessing that `ImageTransform` cannot express."""

from __future__ import annotations

import math
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

import numpy as np
import numpy.typing as npt
import PIL.Image

from ...media import RGB
from .array_ops import Size, center_offset, channels_first, take_crops
from .image_transform import ImageTransform
from .resizing import resize_region


def from_pil(transform: Callable[[PIL.Image.Image], Any]) -> Callable[[RGB], npt.NDArray[Any]]:
    """Wrap a transform of PIL images as a `Stream.preprocess`: uint8 (H, W, 3) → float32 (3, h, w)."""
    return lambda rgb: np.asarray(transform(PIL.Image.fromarray(rgb)))


def unit_range(rgb: RGB) -> npt.NDArray[np.float32]:
    """Scale a frame to 0 … 1: uint8 (H, W, 3) → float32 (3, H, W)."""
    pixels = channels_first(rgb).astype(np.float32, order="C")
    pixels /= 255  # in place: a large image in floats takes gigabytes
    return pixels


def resize_bilinear(
    image: npt.NDArray[Any], size: Size | None = None, *, scale: float | None = None, crop: Size | None = None
) -> npt.NDArray[np.float32]:
    """Resize like PyTorch's bilinear interpolation without antialiasing: (…, H, W) → float32 (…, h, w).

    Sample positions and weights match PyTorch 2.14 bit for bit on CPUs with fused multiply-add, and results differ by
    at most 3e-7 of the largest value. PyTorch 2.16 rounds positions differently.

    Args:
        size: The output (height, width). By default, (⌊H · scale⌋, ⌊W · scale⌋).
        scale: Sample positions follow this factor and not the ratio of the rounded sizes, which shifts them by a
            fraction of a pixel.
        crop: Compute only a center crop of this (height, width), placed as by torchvision's `center_crop`.
    """
    if size is None:
        assert scale is not None, "size or scale is required"
        size = math.floor(image.shape[-2] * scale), math.floor(image.shape[-1] * scale)
    region = crop or size
    return np.asarray(resize_region(image, size, center_offset(size, region), region, scale=scale), np.float32)


def resized_crops(
    levels: npt.NDArray[np.uint8], crop: Size, count: int, *, size: Size | None = None, scale: float | None = None
) -> npt.NDArray[np.float32]:
    """Apply `resize_bilinear`, then `take_crops`: uint8 (C, H, W) → float32 (C, h, w), or (count, C, h, w)."""
    if count == 1:
        return resize_bilinear(levels, size, scale=scale, crop=crop)
    crops: npt.NDArray[np.float32] = take_crops(resize_bilinear(levels, size, scale=scale), crop, count, center_offset)
    return crops


@dataclass(frozen=True)
class Resize:
    """Resizes a frame with PIL's antialiased bilinear filter. Keeps the aspect ratio, rounding down.

    Attributes:
        side: The length of the shorter side in pixels. None keeps the size.
        smaller: If False, `side` is the length of the longer side.
        exact: A fixed (height, width), which overrides `side`.
    """

    side: int | None
    smaller: bool = True
    exact: tuple[int, int] | None = None

    def size(self, height: int, width: int) -> tuple[int, int]:
        """Return the output size for an input size."""
        return self._transform.size(height, width)

    def __call__(self, rgb: RGB) -> RGB:
        """uint8 (H, W, 3) → uint8 (h, w, 3)."""
        return self._transform(rgb).transpose(1, 2, 0)

    @property
    def _transform(self) -> ImageTransform:
        if self.exact is not None:
            return ImageTransform(resize=self.exact, keeps_levels=True)
        side = () if self.side is None else (self.side,)
        return ImageTransform(resize=side, longest=None if self.smaller else 1.0, keeps_levels=True)
