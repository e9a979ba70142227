"""The JPEG files in which dense_flow (https://github.com/yjxiong/dense_flow) stores resized frames and their flow."""

import io
from dataclasses import replace
from typing import Any

import numpy as np
import numpy.typing as npt
import PIL.Image

from ...extraction import ImageTransform
from ...extraction.preprocessing.array_ops import channels_first
from ...media import RGB

JPEG_QUALITY = 95  # OpenCV's default


def through_jpeg(image: npt.NDArray[np.uint8]) -> npt.NDArray[np.uint8]:
    """Return an RGB image (H, W, 3) or a gray image (H, W) as OpenCV saves and loads it."""
    file = io.BytesIO()
    PIL.Image.fromarray(image).save(file, "JPEG", quality=JPEG_QUALITY)
    return np.asarray(PIL.Image.open(file))


class JpegTransform(ImageTransform):
    """Compresses a frame between resizing and cropping."""

    def __call__(self, rgb: RGB) -> npt.NDArray[Any]:
        resized = replace(self, crop=(), crops=1, keeps_levels=True).prepared(channels_first(rgb))
        return super().__call__(through_jpeg(resized.transpose(1, 2, 0)))
