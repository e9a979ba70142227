"""Runs an `ImageTransform` on the model's device, with results bit-identical to the CPU's.

FFmpeg's color conversion and antialiased resizing use integer arithmetic, which gives the same bytes on every device:

    YUV → RGB → select the needed region → resize one axis, then the other → crop → normalize
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from functools import lru_cache, partial
from itertools import groupby
from typing import Any

import numpy as np
import torch
from torch import Tensor

from ...errors import MediaError
from ...media import RGB, Frame
from ...media.source import YuvPlanes
from ...runtimes.device_transfer import stack_on_device
from ...runtimes.devices import is_out_of_memory
from ...runtimes.forward_lock import retry_on_oom
from .color_conversion import matches_ffmpeg_colors, yuv_to_rgb
from .image_transform import ImageTransform


class DeviceTransform:
    """Maps n frames to n preprocessed tensors on the device."""

    def __init__(self, transform: ImageTransform, device: torch.device) -> None:
        self._transform, self._device = transform, device

    def __call__(self, frames: Iterable[Frame]) -> list[Tensor]:
        use_yuv = matches_ffmpeg_colors(self._device)
        images = [(frame.planes() if use_yuv else None) or frame.rgb for frame in frames]
        batches = (list(batch) for _, batch in groupby(images, key=_batch_key))
        return [tensor for batch in batches for tensor in retry_on_oom(partial(self._transform_batch, batch))]

    def _transform_batch(self, images: Sequence[Any]) -> Tensor:
        """Transform images together or, if the device runs out of memory, in halves."""
        try:
            rgb = (yuv_to_rgb if isinstance(images[0], YuvPlanes) else _upload_rgb)(images, self._device)
            result: Tensor = self._transform.prepared(rgb)
            return result
        except RuntimeError as error:
            if len(images) == 1 or not is_out_of_memory(error):
                raise
        half = len(images) // 2
        return torch.cat([self._transform_batch(images[:half]), self._transform_batch(images[half:])])


def _upload_rgb(images: Sequence[RGB], device: torch.device) -> Tensor:
    return stack_on_device(device, images).permute(0, 3, 1, 2)


def _batch_key(image: YuvPlanes | RGB) -> object:
    """Return what the images of a batch must have in common. Images in a folder may differ in size."""
    return (image.layout, image.y.shape) if isinstance(image, YuvPlanes) else image.shape


def can_transform_on_device(transform: Any, device: torch.device) -> bool:
    """Whether the device reproduces the CPU's results bit for bit, as tested once on a few random images."""
    return isinstance(transform, ImageTransform) and _matches_cpu(transform, device)


@lru_cache(maxsize=64)
def _matches_cpu(transform: ImageTransform, device: torch.device) -> bool:
    side = min(transform.resize, default=128) + 30
    for height, width in ((side, 2 * side + 1), (5 * side // 2, side), (20, 31)):  # covers both of PIL's axis orders
        rgb = np.random.default_rng(0).integers(0, 256, (height, width, 3), np.uint8)
        try:
            expected = transform(rgb)
        except MediaError:  # too small for the model
            continue
        actual = transform.prepared(_upload_rgb([rgb], device))
        if not np.array_equal(actual[0].numpy(force=True), expected):
            return False
    return True
