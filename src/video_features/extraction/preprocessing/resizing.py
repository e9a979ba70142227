"""Reproduces the resizing of PIL and PyTorch bit for bit, on arrays and on tensors of any device.

Each output pixel along an axis is a weighted sum of source pixels, its taps:

    source     10    20    30    40    50    60
    resized       15          35          55          taps 0 1, 2 3 and 4 5, each with the weight ½

For antialiasing, both libraries use the same filters in fixed-point arithmetic. PIL's weights have 22 fractional bits,
and PyTorch's weights have as many as fit in an int16, so some of their output pixels differ slightly.

PyTorch's filters on floats are reproduced only up to float32 rounding. OpenCV's results depend on its build, so OpenCV
itself is called.
"""

import math
import sys
from collections.abc import Callable, Iterator
from functools import cached_property, lru_cache, reduce
from operator import iadd
from typing import TYPE_CHECKING, Any, Literal, NamedTuple

import numpy as np
import numpy.typing as npt
import PIL.Image

from ...media.checks.frame_size import check_enlarged_size
from ...runtimes.thread_pools import single_threaded_opencv
from .array_ops import Size, channels_first, crop_region, get_array_module
from .frame_view import FrameView

if TYPE_CHECKING:
    from torch import Tensor

ResizeBackend = Literal["pil", "pytorch", "pytorch-float", "opencv"]
Floats = npt.NDArray[np.float64]

# The `interpolation` of PyTorch's `interpolate` and of torchvision's video transforms. Saved digests include the value.
BILINEAR_WITHOUT_ANTIALIASING = ""

WEIGHT_BITS = 22  # fractional bits of PIL's fixed-point weights, and the upper limit for PyTorch's weights
INT16_LIMIT = 2**15  # PyTorch chooses its fractional bits so that its largest weight stays below this limit
LANCZOS_RADIUS = 3  # the widest filter's radius in source pixels; downscaling multiplies the radius

# The order of the axes matters, because pixels are rounded after each axis. PIL resizes the width first. Since version
# 13, it starts with the height if the height shrinks by over `HEIGHT_FIRST_RATIO` times as many pixels as the width.
PIL_MAY_RESIZE_HEIGHT_FIRST = int(PIL.__version__.partition(".")[0]) >= 13
HEIGHT_FIRST_RATIO = 2

# PIL is faster per pixel, but always resizes the whole image. Computing only the crop is faster if the image is large
# and the crop is small: a square crop of a 1080p frame saves 40%. These limits affect only speed.
MIN_REGION_SOURCE_SIDE = 448  # pixels
MAX_REGION_FRACTION = 2 / 3  # of the resized image's area

# PyTorch's own uint8 kernel is about three times as fast as `AxisFilter`. Importing PyTorch costs as much time as the
# kernel saves on this many pixels (1,000 frames of 1080p), so a process that lacks PyTorch imports it only after them.
PIXELS_WORTH_IMPORT = 2e9
PYTORCH_KERNEL_FILTERS = ("bilinear", "bicubic")  # those that all supported versions have

# One matrix product computes `TILE_PIXELS` output pixels in each row of a strip, which fits in the CPU cache.
TILE_PIXELS = 8
MAX_STRIP_ROWS = 64
# BLAS computes a product with up to this many multiplications in the calling thread. BLAS's own threads would
# busy-wait and compete with decoding and inference.
MAX_PRODUCT_SIZE = 2**18

_imitated_pixels = 0  # source pixels that PyTorch's kernel could have resized


def resize_region(
    images: Any,
    size: Size,
    start: Size,
    region: Size,
    *,
    interpolation: str = BILINEAR_WITHOUT_ANTIALIASING,
    backend: ResizeBackend = "pil",
    scale: float | None = None,
) -> Any:
    """Resize images (…, H, W) to `size`, but compute only the `region` whose top left corner is `start`.

    Args:
        interpolation: A filter of `backend`, or `BILINEAR_WITHOUT_ANTIALIASING` (→ float32).
        backend: The library whose filter to reproduce: uint8 → uint8, or float32 for "pytorch-float".
        scale: The factor from which PyTorch computes sample positions. By default, the ratio of the sizes.
    """
    if backend == "opencv":
        return crop_region(_resize_with_opencv(images[..., :, :], size, interpolation), start, region)
    is_array = isinstance(images, (np.ndarray, FrameView))
    source = images.shape[-2:]
    # Tone mapping the pixels outside the region would cost more than any library saves.
    prefers_region = isinstance(images, FrameView) and images.frame.is_tone_mapped
    is_height_first = False
    if interpolation and backend == "pil":
        is_height_first = _pil_resizes_height_first(source, size)
        if is_array and (is_height_first or not (prefers_region or _is_region_faster(source, size, region))):
            return crop_region(_resize_with_pil(images[..., :, :], size, interpolation), start, region)
    has_kernel = backend == "pytorch" and interpolation in PYTORCH_KERNEL_FILTERS
    if has_kernel and is_array and not prefers_region and _choose_pytorch_kernel(source):
        return crop_region(_resize_with_pytorch(images[..., :, :], size, interpolation), start, region)
    check_enlarged_size(source, region)
    vertical, horizontal = (
        _get_axis_filter(source[axis], size[axis], start[axis], region[axis], interpolation, backend, scale)
        for axis in (0, 1)
    )
    images = images[..., vertical.needed, horizontal.needed]
    # Floats are interpolated directly. Fixed-point filters use matrix products for arrays, and sums for tensors.
    is_float = not interpolation or backend == "pytorch-float"
    if is_float:
        images = vertical.interpolate(images, axis=-2)
        return horizontal.interpolate(images, axis=-1)
    if is_array:
        return vertical.multiply(horizontal.multiply(images))
    if is_height_first:
        images = vertical.accumulate(images, axis=-2)
        return horizontal.accumulate(images, axis=-1)
    images = horizontal.accumulate(images, axis=-1)
    return vertical.accumulate(images, axis=-2)


def _resize_with_pil(pixels: npt.NDArray[np.uint8], size: Size, interpolation: str) -> npt.NDArray[np.uint8]:
    check_enlarged_size(pixels.shape[-2:], size)
    image = PIL.Image.fromarray(pixels.transpose(1, 2, 0))
    return channels_first(np.asarray(image.resize(size[::-1], PIL.Image.Resampling[interpolation.upper()])))


def _choose_pytorch_kernel(source: Size) -> bool:
    """Return whether PyTorch is imported or, counting this image, worth importing. The values are the same."""
    global _imitated_pixels
    if "torch" in sys.modules:
        return True
    _imitated_pixels += source[0] * source[1]
    return _imitated_pixels > PIXELS_WORTH_IMPORT


def _resize_with_pytorch(pixels: npt.NDArray[np.uint8], size: Size, interpolation: str) -> npt.NDArray[np.uint8]:
    import torch

    check_enlarged_size(pixels.shape[-2:], size)
    # The kernel is fastest with the channels last in memory. PyTorch warns about arrays that are not writable.
    rgb = np.require(np.moveaxis(pixels, -3, -1), requirements=["C_CONTIGUOUS", "WRITEABLE"])
    batch = torch.from_numpy(rgb.reshape(-1, *rgb.shape[-3:])).permute(0, 3, 1, 2)
    resized = torch.nn.functional.interpolate(batch, size, mode=interpolation, antialias=True)
    return resized.numpy().reshape(*pixels.shape[:-2], *size)


def _resize_with_opencv(image: npt.NDArray[np.uint8], size: Size, interpolation: str) -> npt.NDArray[np.uint8]:
    import cv2

    check_enlarged_size(image.shape[-2:], size)
    flag = getattr(cv2, f"INTER_{interpolation.upper()}")
    with single_threaded_opencv():
        resized = cv2.resize(image.transpose(1, 2, 0), size[::-1], interpolation=flag)
    return channels_first(np.asarray(resized, np.uint8))


def _pil_resizes_height_first(source: Size, size: Size) -> bool:
    lost_rows, lost_columns = source[0] - size[0], source[1] - size[1]
    return PIL_MAY_RESIZE_HEIGHT_FIRST and lost_rows > max(0, HEIGHT_FIRST_RATIO * lost_columns)


def _is_region_faster(source: Size, size: Size, region: Size) -> bool:
    """Whether computing only the region beats PIL, which resizes the whole image."""
    return min(source) >= MIN_REGION_SOURCE_SIDE and math.prod(region) <= MAX_REGION_FRACTION * math.prod(size)


class Taps(NamedTuple):
    """The source pixels and weights for a range of output pixels along one axis, as arrays or tensors."""

    indices: Any  # int64 (taps, output pixels)
    weights: Any  # (taps, output pixels): float32, or int32 in units of 2^-22


def _compute_pil_taps(source: int, size: int, interpolation: str) -> Taps:
    """Measure PIL's filter weights by resizing a test image whose rows have isolated nonzero pixels.

    These pixels are so far apart that each output pixel is affected by only one of them, and so equals one weight.

    With 5 taps, the first row is 1 0 0 0 0 1 0 0 0 0 1, and the second 0 1 0 0 0 0 1 0 0 0 0.
    """
    num_taps = 2 * math.ceil(LANCZOS_RADIUS * max(1, source / size)) + 1  # enough for every filter
    impulses = np.zeros((num_taps, source), np.int32)
    impulses[np.arange(source) % num_taps, np.arange(source)] = 1 << WEIGHT_BITS  # 1.0 in fixed point
    resized = np.asarray(
        PIL.Image.fromarray(impulses).resize((size, num_taps), PIL.Image.Resampling[interpolation.upper()])
    )
    centers = ((np.arange(size) + 0.5) * source / size).astype(np.int64)
    indices = centers + np.arange(-(num_taps // 2), num_taps // 2 + 1)[:, None]
    weights = resized[indices % num_taps, np.arange(size)]  # source pixel i has its impulse in row i % num_taps
    is_tap_used = weights.any(axis=1)
    return Taps(indices[is_tap_used].clip(0, source - 1), weights[is_tap_used])


def _compute_pytorch_bilinear_taps(source: int, size: int, scale: float | None) -> Taps:
    """Return the taps of `interpolate(mode="bilinear", antialias=False)` on floats."""
    positions = _sample_positions(source, size, scale)
    before = np.minimum(positions.astype(np.int64), source - 1)
    weight = np.clip(positions - before.astype(np.float32), 0, 1)
    return Taps(np.stack([before, np.minimum(before + 1, source - 1)]), np.stack([1 - weight, weight]))


def _compute_pytorch_float_taps(source: int, size: int, mode: str) -> Taps:
    """Return the source indices and weights, each (taps, size), that PyTorch's `interpolate` uses on floats.

    One axis is resized from `source` to `size` pixels. `mode` may have the suffix -antialias.
    """
    outputs = np.arange(size)
    step = np.float32(source) / np.float32(size)
    if mode == "bilinear":
        return _compute_pytorch_bilinear_taps(source, size, None)
    if mode.endswith("-antialias"):
        indices, weights = _compute_antialiased_taps(source, size, mode.removesuffix("-antialias"))
    elif mode == "bicubic":
        positions = ((outputs + 0.5) * step - 0.5).astype(np.float32)
        neighbor_offsets = np.arange(-1, 3)[:, None]  # two source pixels on each side
        indices = np.floor(positions).astype(np.int64) + neighbor_offsets
        weights = _sharp_cubic(np.abs(indices - positions))
    elif mode == "area":  # the mean of all pixels that an output pixel touches
        first, last = outputs * source // size, ((outputs + 1) * source - 1) // size
        counts = last + 1 - first
        indices = first + np.arange(counts.max())[:, None]
        weights = (indices <= last) / counts
    else:
        offset = {"nearest": 0.0, "nearest-exact": 0.5}[mode]
        indices = ((outputs[None] + offset) * step).astype(np.float32).astype(np.int64)
        weights = np.ones((1, size))
    return Taps(indices.clip(0, source - 1), weights.astype(np.float32))


def _compute_pytorch_uint8_taps(source: int, size: int, interpolation: str) -> Taps:
    """Return the taps of `interpolate(antialias=True)` on uint8. "nearest" means the mode "nearest-exact"."""
    if interpolation == "nearest":
        nearest = np.minimum((_sample_positions(source, size, None) + 0.5).astype(np.int64), source - 1)
        return Taps(nearest[None], np.full((1, size), 1 << WEIGHT_BITS, np.int32))
    indices, weights = _compute_antialiased_taps(source, size, interpolation)
    bits = max(bits for bits in range(WEIGHT_BITS + 1) if int(weights.max() * 2**bits + 0.5) < INT16_LIMIT)
    rounded = (weights * 2**bits + np.copysign(0.5, weights)).astype(np.int32)  # halves round away from zero
    return Taps(indices, rounded << (WEIGHT_BITS - bits))


def _compute_antialiased_taps(source: int, size: int, interpolation: str) -> Taps:
    """Return the source indices and unrounded weights, each (taps, size), of PyTorch's antialiased filters.

    One axis is resized from `source` to `size` pixels.
    """
    radius, kernel = FILTERS[interpolation]
    step = source / size
    filter_scale = max(1.0, step)  # widening the filter is what antialiases
    centers = (np.arange(size) + 0.5) * step
    reach = radius * filter_scale
    # Each output pixel reads the source pixels [first, end).
    first = (centers - reach + 0.5).astype(np.int64).clip(0, source)
    end = (centers + reach + 0.5).astype(np.int64).clip(0, source)
    indices = first + np.arange((end - first).max())[:, None]
    distances = np.abs((indices - centers + 0.5) * (1 / filter_scale))
    weights = kernel(distances) * (indices < end)
    weights /= weights.sum(axis=0)
    return Taps(np.minimum(indices, end - 1), weights)


def _sample_positions(source: int, size: int, scale: float | None) -> npt.NDArray[np.float32]:
    """Return each output pixel's position in the source, rounded as in PyTorch without antialiasing."""
    if size == source:
        scale = None  # PyTorch copies an axis whose size does not change, whatever the scale
    step = np.float32(1 / scale) if scale else np.float32(source) / np.float32(size)
    # PyTorch multiplies and subtracts with a single rounding. The product of two float32 is exact in float64.
    return np.maximum(((np.arange(size) + 0.5) * step - 0.5).astype(np.float32), 0)


def _cubic(x: Floats) -> Floats:
    """Keys' cubic convolution kernel with a = -0.5."""
    return np.where(x < 1, (1.5 * x - 2.5) * x * x + 1, (((2.5 - 0.5 * x) * x - 4) * x + 2) * (x < 2))


def _sharp_cubic(x: Floats) -> Floats:
    """Keys' kernel with a = -0.75, which PyTorch uses without antialiasing. For distances up to 2."""
    return np.where(x < 1, (1.25 * x - 2.25) * x * x + 1, ((3.75 - 0.75 * x) * x - 6) * x + 3)


# {name: (radius, distance ≥ 0 → weight)}
FILTERS: dict[str, tuple[int, Callable[[Floats], Floats]]] = {
    "bilinear": (1, lambda x: np.maximum(1 - x, 0)),
    "bicubic": (2, _cubic),
    "lanczos": (LANCZOS_RADIUS, lambda x: np.sinc(x) * np.sinc(x / LANCZOS_RADIUS) * (x < LANCZOS_RADIUS)),
}


class Band(NamedTuple):
    """A dense block of the resize matrix, which is zero away from its diagonal."""

    source: slice
    output: slice
    weights: npt.NDArray[np.float64]  # (output pixels, source pixels)


class AxisFilter:
    """Resizes one axis of images that are already cut to the `needed` source pixels."""

    def __init__(self, taps: Taps) -> None:
        self.needed = slice(int(taps.indices.min()), int(taps.indices.max()) + 1)
        self._taps = Taps(taps.indices - self.needed.start, taps.weights)
        self._device_taps: dict[Any, Taps] = {}

    def interpolate(self, images: Any, axis: int) -> Any:
        """Apply float32 taps to an array or a tensor."""
        # Multiply and add separately. `addcmul_` may fuse the two steps, which rounds differently.
        weighted = (pixels * weights for pixels, weights in self._gather(images, axis))
        return reduce(iadd, weighted)  # in place: allocating arrays of this size is slow

    def accumulate(self, images: Tensor, axis: int) -> Tensor:
        """Apply the fixed-point weights of an antialiased filter to a uint8 tensor, along one axis."""
        taps = list(self._gather(images, axis))
        pixels, weights = taps[0]
        # Start at 0.5 in fixed point, so that the final shift rounds to the nearest integer.
        sums: Tensor = weights.new_full(pixels.shape, 1 << (WEIGHT_BITS - 1))
        for pixels, weights in taps:
            sums.addcmul_(pixels, weights)
        sums >>= WEIGHT_BITS
        return sums.clamp_(0, 255).byte()

    def _gather(self, images: Any, axis: int) -> Iterator[tuple[Any, Any]]:
        """Return one (source pixels, weights) pair per filter tap. The sum of their products resizes `axis`."""
        library = get_array_module(images)
        if library is np:
            taps = self._taps
            pixels = (_take_pixels(images, indices, axis) for indices in taps.indices)
        else:  # a tensor: copy the taps to its device once, and gather all pixels in one call
            device = images.device
            if device not in self._device_taps:
                self._device_taps[device] = Taps(*(library.as_tensor(array, device=device) for array in self._taps))
            taps = self._device_taps[device]
            pixels = images.index_select(axis, taps.indices.flatten()).chunk(len(taps.indices), axis)
        weights = taps.weights if axis == -1 else taps.weights[..., None]
        return zip(pixels, weights, strict=True)

    def multiply(self, images: npt.NDArray[np.uint8]) -> npt.NDArray[np.uint8]:
        """Resize the last axis by matrix products, and transpose: (…, rows, length) → (…, resized length, rows).

        This is much faster than `accumulate` for the many taps of an antialiased filter. The fixed-point sums have up
        to 31 bits, so they are exact in float64, in any order.
        """
        *channels, num_rows, _ = images.shape
        size = self._bands[-1].output.stop
        largest_product = math.prod(channels) * max(band.weights.size for band in self._bands)
        strip_rows = min(MAX_STRIP_ROWS, max(1, MAX_PRODUCT_SIZE // largest_product))
        resized = np.empty((*channels, size, num_rows), np.uint8)
        for top in range(0, num_rows, strip_rows):
            rows = slice(top, top + strip_rows)
            lines = _to_float_columns(images[..., rows, :])
            sums = np.empty((size, lines.shape[1]))
            for band in self._bands:  # the nonzero blocks of the resize matrix
                np.matmul(band.weights, lines[band.source], out=sums[band.output])
            sums += 0.5  # so that the cast, which truncates, rounds to the nearest integer
            sums.clip(0, 255, out=sums)
            resized[..., rows] = np.moveaxis(sums.reshape(size, *channels, -1), 0, -2)
        return resized

    @cached_property
    def _bands(self) -> list[Band]:
        """The resize matrix, as one block for every `TILE_PIXELS` output pixels."""
        bands = []
        for start in range(0, self._taps.indices.shape[1], TILE_PIXELS):
            indices, weights = (array[:, start : start + TILE_PIXELS] for array in self._taps)
            first, end = indices.min(), indices.max() + 1
            count = indices.shape[1]
            matrix = np.zeros((count, end - first))
            np.add.at(matrix, (np.arange(count), indices - first), weights / (1 << WEIGHT_BITS))
            bands.append(Band(slice(first, end), slice(start, start + count), matrix))
        return bands


@lru_cache(maxsize=64)
def _get_axis_filter(
    source: int, size: int, start: int, count: int, interpolation: str, backend: ResizeBackend, scale: float | None
) -> AxisFilter:
    """Return the filter that resizes one axis from `source` to `size` pixels.

    The filter computes only `count` output pixels, from `start` on. Its taps are the source pixels and weights of each
    output pixel. An empty `interpolation` is `BILINEAR_WITHOUT_ANTIALIASING`.
    """
    if not interpolation:
        taps = _compute_pytorch_bilinear_taps(source, size, scale)
    elif backend == "pytorch-float":
        taps = _compute_pytorch_float_taps(source, size, interpolation)
    elif backend == "pil":
        taps = _compute_pil_taps(source, size, interpolation)
    else:
        taps = _compute_pytorch_uint8_taps(source, size, interpolation)
    return AxisFilter(Taps(*(array[:, start : start + count] for array in taps)))


def _to_float_columns(strip: npt.NDArray[np.uint8]) -> Floats:
    """Return each line of (…, length) as a column of (length, lines). The pixels are read in their order in memory."""
    length = strip.shape[-1]
    is_rotated = abs(strip.strides[-1]) > abs(strip.strides[-2])
    if is_rotated:
        return np.moveaxis(strip, -1, 0).astype(np.float64, order="C").reshape(length, -1)
    return strip.astype(np.float64, order="C").reshape(-1, length).T


def _take_pixels(images: npt.NDArray[Any], indices: npt.NDArray[np.int64], axis: int) -> npt.NDArray[Any]:
    if axis == -1:
        return np.take(images, indices, axis)
    # np.take would first make a contiguous copy of the frame, which is a transposed view.
    return images[..., indices, :]
