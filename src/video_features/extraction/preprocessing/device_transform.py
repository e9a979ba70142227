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
from av.video.frame import VideoFrame
from av.video.reformatter import VideoReformatter
from torch import Tensor

from ...errors import MediaError
from ...media import RGB, Frame
from ...media.rendering.frame_converter import get_yuv_planes, to_rgb_bt601
from ...media.source import YuvLayout, YuvPlanes
from ...runtimes.devices import is_out_of_memory
from ...runtimes.forward_lock import retry_on_oom
from ...runtimes.pytorch import stack_on_device
from .image_transform import ImageTransform

# FFmpeg's coefficients in units of 2^-16: V in red, U and V in green, and U in blue.
YUV_COEFFICIENTS = {
    "bt601": (104597, -25675, -53279, 132201),
    "bt709": (117489, -13975, -34925, 138438),
    "fcc": (104448, -24759, -53109, 132798),
    "smpte240m": (117579, -16907, -35559, 136230),
    "bt2020": (110013, -12277, -42626, 140363),
}
YUV_BITS = 13  # FFmpeg's x86 code rounds the coefficients to this many fractional bits
LUMA_LEVELS, CHROMA_LEVELS = 219, 224  # that limited-range video spans, instead of 255


class DeviceTransform:
    """Maps n frames to n preprocessed tensors on the device."""

    def __init__(self, transform: ImageTransform, device: torch.device) -> None:
        self._transform = transform
        self._device = device

    def __call__(self, frames: Iterable[Frame]) -> list[Tensor]:
        use_yuv = retry_on_oom(partial(matches_ffmpeg_colors, self._device))
        images = [(frame.planes() if use_yuv else None) or frame.rgb for frame in frames]
        tensors: list[Tensor] = []
        for _, batch in groupby(images, key=_batch_key):
            tensors.extend(retry_on_oom(partial(self._transform_batch, list(batch))))
        return tensors

    def _transform_batch(self, images: Sequence[Any]) -> Tensor:
        """Transform images together or, if the device runs out of memory, in halves."""
        try:
            to_rgb = yuv_to_rgb if isinstance(images[0], YuvPlanes) else _upload_rgb
            rgb = to_rgb(images, self._device)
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
    # A wide and a tall image to shrink, which cover both of PIL's axis orders, and a tiny one to enlarge.
    for height, width in ((side, 2 * side + 1), (5 * side // 2, side), (20, 31)):
        rgb = np.random.default_rng(0).integers(0, 256, (height, width, 3), np.uint8)
        try:
            expected = transform(rgb)
        except MediaError:  # too small for the model
            continue
        actual = transform.prepared(_upload_rgb([rgb], device))
        if not np.array_equal(actual[0].numpy(force=True), expected):
            return False
    return True


def yuv_to_rgb(frames: Sequence[YuvPlanes], device: torch.device) -> Tensor:
    """Convert n frames of one layout to uint8 (n, 3, H, W), rotated and mirrored, with FFmpeg's arithmetic on x86."""
    layout = frames[0].layout
    offsets = {"y": 0 if layout.is_full_range else 16, "u": 128, "v": 128}
    y, u, v = (
        stack_on_device(device, [getattr(frame, name) for frame in frames]).int() - offsets[name] for name in "yuv"
    )
    luma, red_v, green_u, green_v, blue_u = _get_coefficients(layout)
    y *= luma
    y >>= YUV_BITS
    count, height, width = y.shape
    channels = []
    red = (v * red_v) >> YUV_BITS
    green = ((u * green_u) >> YUV_BITS) + ((v * green_v) >> YUV_BITS)
    blue = (u * blue_u) >> YUV_BITS
    for chroma in (red, green, blue):
        upsampled = chroma.repeat_interleave(2, dim=-1)[..., None, :width]  # broadcast over pairs of rows
        channels.append((y.view(count, -1, 2, width) + upsampled).clamp_(0, 255).to(torch.uint8))
    rgb = torch.stack(channels, dim=1).view(count, 3, height, width)
    if layout.is_transposed:
        rgb = rgb.transpose(-1, -2)
    return rgb.flip([axis - 2 for axis in layout.mirrored])


@lru_cache(maxsize=8)
def matches_ffmpeg_colors(device: torch.device) -> bool:
    """Whether `yuv_to_rgb` on the device matches FFmpeg on this machine, whose arithmetic depends on the CPU."""
    rng = np.random.default_rng(0)
    for pixel_format in ("yuv420p", "yuvj420p"):
        decoded = VideoFrame(118, 34, pixel_format)
        for plane in decoded.planes:
            plane.update(rng.bytes(plane.buffer_size))
        planes = get_yuv_planes(decoded, None)
        expected = to_rgb_bt601(decoded, VideoReformatter()).to_ndarray()
        if planes is None or not np.array_equal(yuv_to_rgb([planes], device)[0].permute(1, 2, 0).cpu(), expected):
            return False
    return True


def _get_coefficients(layout: YuvLayout) -> list[int]:
    """Return the luma coefficient, then those of `YUV_COEFFICIENTS`, in units of 2^-13."""
    luma = 1 << 16
    chroma = list(YUV_COEFFICIENTS[layout.matrix])  # for limited range
    if layout.is_full_range:
        chroma = [int(factor * CHROMA_LEVELS / 255) for factor in chroma]
    else:
        luma = luma * 255 // LUMA_LEVELS
    divisor = 1 << (16 - YUV_BITS)
    return [(factor + divisor // 2) // divisor for factor in (luma, *chroma)]
