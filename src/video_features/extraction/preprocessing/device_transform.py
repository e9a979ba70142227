"""Runs an `ImageTransform` on the model's device, with results bit-identical to the CPU's.

Both color conversion and antialiased resizing use integer arithmetic, which gives the same bytes on every device:

    select the needed region → upload → YUV to RGB → resize one axis, then the other → crop → normalize
"""

import logging
from collections.abc import Iterable, Sequence
from fractions import Fraction
from functools import lru_cache, partial
from itertools import groupby
from operator import itemgetter
from types import EllipsisType
from typing import Any

import numpy as np
import torch
from av.video.frame import VideoFrame
from av.video.reformatter import VideoReformatter
from torch import Tensor

from ...errors import MediaError
from ...media import Frame
from ...media.rendering.frame_converter import get_yuv_planes, to_rgb_bt601, to_stored_region
from ...media.rendering.render_plan import RenderPlan
from ...media.source import YuvLayout, YuvPlanes
from ...runtimes.devices import is_out_of_memory
from ...runtimes.fallbacks import suggest_plain_pytorch
from ...runtimes.gpu_allocator import retry_with_spilling
from ...runtimes.pytorch import stack_on_device
from .array_ops import Size, crop_region
from .image_transform import ImageTransform

log = logging.getLogger(__name__)

# FFmpeg's coefficients in units of 2^-16: V in red, U and V in green, and U in blue.
YUV_COEFFICIENTS = {
    "bt601": (104597, -25675, -53279, 132201),
    "bt709": (117489, -13975, -34925, 138438),
    "fcc": (104448, -24759, -53109, 132798),
    "smpte240m": (117579, -16907, -35559, 136230),
    "bt2020": (110013, -12277, -42626, 140363),
}
YUV_BITS = 13  # FFmpeg's x86 code rounds the coefficients to this many fractional bits
LUMA_LEVELS, CHROMA_LEVELS = 219, 224  # the levels that limited-range video spans, instead of 255
LUMA_BLACK, CHROMA_GRAY = 16, 128  # in full-range video, black is 0


class DeviceTransform:
    """Maps n frames to n preprocessed tensors on the device."""

    def __init__(self, transform: ImageTransform, device: torch.device) -> None:
        self._transform = transform
        self._device = device

    @suggest_plain_pytorch()
    def __call__(self, frames: Iterable[Frame]) -> list[Tensor]:
        use_yuv = retry_with_spilling(partial(matches_ffmpeg_colors, self._device))
        inputs = []  # (what the images of a batch must have in common, image)
        for frame in frames:
            source, displayed_size = self._transform.select_source(frame)
            planes = source.planes() if use_yuv else None
            layout = source.shape if planes is None else (planes.layout, planes.y.shape)  # images may differ in size
            inputs.append(((layout, displayed_size), planes or source))
        tensors: list[Tensor] = []
        for (_, displayed_size), batch in groupby(inputs, key=itemgetter(0)):
            images = [image for _, image in batch]
            tensors.extend(retry_with_spilling(partial(self._transform_batch, images, displayed_size)))
        return tensors

    def _transform_batch(self, images: Sequence[YuvPlanes | Frame], displayed_size: Size | None) -> Tensor:
        """Transform images together or, if the device runs out of memory, in halves."""
        try:
            return _apply_transform(self._transform, FrameBatch(images, self._device), displayed_size)
        except RuntimeError as error:
            if len(images) == 1 or not is_out_of_memory(error):
                raise
        half = len(images) // 2
        return torch.cat([self._transform_batch(part, displayed_size) for part in (images[:half], images[half:])])


class FrameBatch:
    """Frames as a lazy uint8 tensor (n, 3, H, W). `batch[..., rows, columns]` uploads and converts only that region."""

    def __init__(self, images: Sequence[Any], device: torch.device) -> None:
        """Take either `Frame`s or `YuvPlanes`, all with the same size and layout."""
        self._images = images
        self._device = device

    @property
    def shape(self) -> tuple[int, ...]:
        first = self._images[0]
        if not isinstance(first, YuvPlanes):
            height, width = first.shape
        elif first.layout.is_transposed:
            width, height = first.y.shape
        else:
            height, width = first.y.shape
        return len(self._images), 3, height, width

    def __getitem__(self, index: tuple[EllipsisType, slice, slice]) -> Tensor:
        _, rows, columns = index
        if isinstance(self._images[0], YuvPlanes):
            return self._convert_region(rows, columns)
        regions = [frame.region(rows, columns) for frame in self._images]
        return stack_on_device(self._device, regions).permute(0, 3, 1, 2)

    def _convert_region(self, rows: slice, columns: slice) -> Tensor:
        """Return a region of the frames as RGB. `rows` and `columns` refer to the frames after rotation and flips."""
        layout = self._images[0].layout
        rows, columns = to_stored_region(rows, columns, self.shape[-2:], (layout.is_transposed, layout.mirrored))
        rgb = _yuv_to_rgb(self._images, rows, columns, self._device)
        if layout.is_transposed:
            rgb = rgb.transpose(-1, -2)
        # `layout.mirrored` has 0 for rows and 1 for columns, which are the tensor's axes -2 and -1.
        return rgb.flip([axis - 2 for axis in layout.mirrored]) if layout.mirrored else rgb

    def to_tensor(self) -> Tensor:
        return self[..., :, :]


def _apply_transform(transform: ImageTransform, batch: FrameBatch, displayed_size: Size | None = None) -> Tensor:
    result: Tensor
    if transform.reads_lazily:
        result = transform.prepare_lazily(batch, displayed_size)
    else:
        result = transform.prepared(batch.to_tensor())
    return result


@lru_cache(maxsize=64)
def matches_cpu(transform: ImageTransform, device: torch.device) -> bool:
    """Whether the device reproduces the CPU's results bit for bit, as tested once on a few random images."""
    if transform.backend == "opencv":
        return False
    # Somewhat larger than the target size, so that the test images are shrunk.
    side = min(transform.resize, default=128) + 30
    # A wide and a tall image to shrink, which cover both of PIL's axis orders, and a tiny one to enlarge.
    for height, width in ((side, 2 * side + 1), (5 * side // 2, side), (20, 31)):
        rgb = np.random.default_rng(0).integers(0, 256, (height, width, 3), np.uint8)
        try:
            expected = transform(rgb)
        except MediaError:  # too small for the model
            continue
        frame = Frame(Fraction(0), Fraction(1), rgb.view)
        actual = _apply_transform(transform, FrameBatch([frame], device))
        if not np.array_equal(actual[0].numpy(force=True), expected):
            return False
    return True


def _yuv_to_rgb(frames: Sequence[YuvPlanes], rows: slice, columns: slice, device: torch.device) -> Tensor:
    """Convert a region of n unrotated YUV frames to uint8 RGB (n, 3, h, w), with FFmpeg's arithmetic on x86.

    Blocks of 2 × 2 pixels share their chroma, so the region is widened to whole blocks, and trimmed at the end:

        luma      0 1 2 3 4 5 6 7        for the columns 3 to 6, the columns 2 to 7 are converted
        chroma    0   1   2   3
    """
    blocks = tuple(slice(pixels.start // 2, (pixels.stop + 1) // 2) for pixels in (rows, columns))
    widened = tuple(slice(2 * block.start, 2 * block.stop) for block in blocks)
    y = stack_on_device(device, [frame.y[widened] for frame in frames])
    uv = stack_on_device(device, [plane[blocks] for frame in frames for plane in (frame.u, frame.v)])
    count, height, width = y.shape
    # Each RGB channel is the sum of a term from Y, a term from U and a term from V.
    luma_term, chroma_term = _get_color_terms(frames[0].layout, device)
    luma = luma_term.apply(y.view(count, 1, height // 2, 2, width))  # each pair of rows shares one chroma row
    from_u, from_v = chroma_term.apply(uv.view(count, 2, 1, height // 2, 1, -1)).unbind(1)  # (n, 3, h / 2, 1, w / 2)
    chroma = (from_u + from_v).repeat_interleave(2, dim=-1)[..., :width]  # an odd width ends with half a block
    rgb = (luma + chroma).clamp_(0, 255).byte().view(count, 3, height, width)
    size = rows.stop - rows.start, columns.stop - columns.start
    region: Tensor = crop_region(rgb, (rows.start % 2, columns.start % 2), size)
    return region


class ColorTerm:
    """The contribution of a YUV plane to RGB: (value − `zero`) × `factors` / 2^13, rounded down."""

    def __init__(self, factors: Tensor, zero: int) -> None:
        self._factors = factors
        self._offsets = -zero * factors

    def apply(self, levels: Tensor) -> Tensor:
        """Return the contribution of uint8 values as int16, which takes half the memory bandwidth of int32."""
        products = torch.addcmul(self._offsets, levels, self._factors)
        products >>= YUV_BITS
        return products.short()


@lru_cache(maxsize=64)
def _get_color_terms(layout: YuvLayout, device: torch.device) -> tuple[ColorTerm, ColorTerm]:
    """Return the `ColorTerm` of the Y plane, and the `ColorTerm` of the U and V planes."""
    luma, red_v, green_u, green_v, blue_u = _get_coefficients(layout)
    luma_factors = torch.tensor([luma], dtype=torch.int32, device=device)
    chroma_factors = torch.tensor([[0, green_u, blue_u], [red_v, green_v, 0]], dtype=torch.int32, device=device)
    black = 0 if layout.is_full_range else LUMA_BLACK
    return ColorTerm(luma_factors, black), ColorTerm(chroma_factors.view(2, 3, 1, 1, 1), CHROMA_GRAY)


@lru_cache(maxsize=8)
def matches_ffmpeg_colors(device: torch.device) -> bool:
    """Whether `_yuv_to_rgb` on the device matches FFmpeg on this machine, whose arithmetic depends on the CPU."""
    rng = np.random.default_rng(0)
    for pixel_format in ("yuv420p", "yuvj420p"):
        decoded = VideoFrame(118, 34, pixel_format)  # a small test frame, filled with random bytes
        for plane in decoded.planes:
            plane.update(rng.bytes(plane.buffer_size))
        planes = get_yuv_planes(decoded, RenderPlan())
        expected = to_rgb_bt601(decoded, VideoReformatter()).to_ndarray().transpose(2, 0, 1)
        if planes is None or not np.array_equal(FrameBatch([planes], device).to_tensor()[0].cpu(), expected):
            log.info("Converting frames to RGB on the CPU, because %s does not reproduce FFmpeg's rounding", device)
            return False
    return True


def _get_coefficients(layout: YuvLayout) -> list[int]:
    """Return the luma coefficient, then the four chroma coefficients of `YUV_COEFFICIENTS`, in units of 2^-13."""
    luma = 1 << 16
    chroma = list(YUV_COEFFICIENTS[layout.matrix])  # for limited range
    if layout.is_full_range:
        chroma = [int(factor * CHROMA_LEVELS / 255) for factor in chroma]
    else:
        luma = luma * 255 // LUMA_LEVELS
    divisor = 1 << (16 - YUV_BITS)
    return [(factor + divisor // 2) // divisor for factor in (luma, *chroma)]
