"""Gives a frame the pixels of the JPEG file that `ffmpeg -vf scale=W:H -q:v 2` wrote, as for BMT's features.

    YUV planes → resize the width → expand to the full range → resize the height → encode → decode with libjpeg

JPEG amplifies rounding: if one value in twenty is off by one level before encoding, I3D's embedding moves by 2%. Newer
versions of FFmpeg expand the range with other rounding, so the steps before encoding are computed here, with the
integer arithmetic of FFmpeg 4 and 5 on x86.
"""

import io
import math
from fractions import Fraction
from functools import lru_cache
from typing import Any, NamedTuple

import numpy as np
import numpy.typing as npt
import PIL.Image
from av.codec.context import CodecContext
from av.video.frame import VideoFrame
from av.video.reformatter import ColorRange

from ..source import RGB
from .render_plan import BT601, RenderPlan

Integers = npt.NDArray[np.int32]

JPEG_FORMAT = "yuvj420p"
QUANTIZER = 2  # -q:v
STEP_UNIT = 1 << 16  # the distance between output pixels is a fixed-point number
CUBIC_A = -int(0.6 * 2**24) / 2**24  # truncated as in FFmpeg, which decides how some weights round
NEGLIGIBLE_WEIGHT = 0.002 / 6  # taps at either end of a filter are dropped while they sum to no more than this
FRACTION_BITS = 7  # between the two passes, a pixel has 15 bits
WIDTH_WEIGHT_BITS, HEIGHT_WEIGHT_BITS = 14, 12
WIDTH_TAP_MULTIPLE, HEIGHT_TAP_MULTIPLE = 4, 2
PRODUCT_SHIFT = 16  # SIMD code keeps only the upper half of each 32-bit product


class PlaneKind(NamedTuple):
    """How a plane is converted. Its full range is (min(pixel, `limit`) · `gain` − `offset`) >> `shift`.

    Attributes:
        precise_rows: The number of rows at the bottom that FFmpeg computes without SIMD, and so without truncation.
    """

    limit: int
    gain: int
    offset: int
    shift: int
    precise_rows: int


LUMA = PlaneKind(limit=30189, gain=19077, offset=39057361, shift=14, precise_rows=2)
CHROMA = PlaneKind(limit=30775, gain=4663, offset=9289992, shift=12, precise_rows=1)


def has_jpeg_planes(decoded: VideoFrame, plan: RenderPlan) -> bool:
    """Return whether a frame's YUV planes can go into a JPEG file without a conversion of their colors."""
    return decoded.format.name in ("yuv420p", JPEG_FORMAT) and plan.matrix == BT601 and not plan.maps_tones


def planes_through_jpeg(decoded: VideoFrame, plan: RenderPlan) -> RGB:
    """Rotate and resize a frame that `has_jpeg_planes`, and return the pixels of its JPEG file."""
    width, height = plan.size or (decoded.width, decoded.height)
    is_transposed, flipped_axes = plan.orientation
    is_full_range = decoded.format.name == JPEG_FORMAT or decoded.color_range == ColorRange.JPEG
    resized = VideoFrame(height, width, JPEG_FORMAT) if is_transposed else VideoFrame(width, height, JPEG_FORMAT)
    for stored, target, kind in zip(view_planes(decoded), view_planes(resized), (LUMA, CHROMA, CHROMA), strict=True):
        pixels = _resize_width(np.flip(stored.T if is_transposed else stored, flipped_axes), target.shape[1])
        if not is_full_range:
            pixels = (np.minimum(pixels, kind.limit) * kind.gain - kind.offset) >> kind.shift
        target[:] = _resize_height(pixels, len(target), kind.precise_rows).clip(0, 255)
    return _encode_and_decode(resized)


def rgb_through_jpeg(rgb: RGB) -> RGB:
    """Return the pixels of a resized frame's JPEG file. They have FFmpeg's kind of loss, but not its exact values."""
    return _encode_and_decode(VideoFrame.from_ndarray(rgb, "rgb24").reformat(format=JPEG_FORMAT, threads=1))


def view_planes(decoded: VideoFrame) -> list[npt.NDArray[np.uint8]]:
    """Return a view (H, W) of each 8-bit plane in CPU memory, without the padding at the end of each line."""
    planes: Any = decoded.planes
    return [np.frombuffer(each, np.uint8).reshape(each.height, each.line_size)[:, : each.width] for each in planes]


def _encode_and_decode(frame: VideoFrame) -> RGB:
    encoder = CodecContext.create("mjpeg", "w")
    encoder.width, encoder.height, encoder.pix_fmt = frame.width, frame.height, JPEG_FORMAT
    encoder.time_base = Fraction(1, 25)  # required, but without effect
    encoder.qmin = encoder.qmax = QUANTIZER
    encoder.thread_count = 1
    (packet,) = encoder.encode(frame)
    return np.array(PIL.Image.open(io.BytesIO(bytes(packet))))


def _resize_width(plane: npt.NDArray[np.uint8], width: int) -> Integers:
    """Return 15-bit pixels."""
    columns = np.ascontiguousarray(plane.T)
    sums = np.zeros((width, len(plane)), np.int32)
    for indices, weights in _compute_taps(len(columns), width, WIDTH_WEIGHT_BITS, WIDTH_TAP_MULTIPLE):
        sums += columns[indices] * weights
    return np.minimum(sums.T >> (WIDTH_WEIGHT_BITS - FRACTION_BITS), np.iinfo(np.int16).max, order="C")


def _resize_height(pixels: Integers, height: int, precise_rows: int) -> Integers:
    """Take 15-bit pixels, and return 8-bit pixels that are not clipped yet."""
    taps = _compute_taps(len(pixels), height, HEIGHT_WEIGHT_BITS, HEIGHT_TAP_MULTIPLE)
    shift = FRACTION_BITS + HEIGHT_WEIGHT_BITS
    half = 1 << (shift - 1)
    # Truncating loses half a unit per product on average, which the initial value makes up for.
    sums = np.full((height, pixels.shape[1]), (half >> PRODUCT_SHIFT) + (len(taps) - 1) // 2, np.int32)
    last_sums = np.full((precise_rows, pixels.shape[1]), half, np.int32)
    for indices, weights in taps:
        products = pixels[indices] * weights
        sums += products >> PRODUCT_SHIFT
        last_sums += products[-precise_rows:]
    resized = sums >> (shift - PRODUCT_SHIFT)
    resized[-precise_rows:] = last_sums >> shift
    return resized


@lru_cache(maxsize=16)
def _compute_taps(source: int, size: int, bits: int, tap_multiple: int) -> list[tuple[Integers, Integers]]:
    """Return FFmpeg's bicubic filter: for each tap, the source indices (size,) and the weights (size, 1).

    The weights of an output pixel sum to 2 ** `bits`.
    """
    if source == size:
        return [(np.arange(size, dtype=np.int32), np.full((size, 1), 1 << bits, np.int32))]
    step = (source * STEP_UNIT + size // 2) // size / STEP_UNIT
    filter_scale = max(1, source / size)
    reach = 1 + math.ceil(4 * filter_scale)
    centers = (np.arange(size)[:, None] + 0.5) * step - 0.5
    indices = np.trunc(centers + 1 - reach / 2).astype(np.int32) + np.arange(reach)
    x = np.abs(indices - centers) / filter_scale
    inner, outer = ((CUBIC_A + 2) * x - (CUBIC_A + 3)) * x * x + 1, CUBIC_A * (((x - 5) * x + 8) * x - 4)
    weights = np.select([x < 1, x < 2], [inner, outer])  # Keys' kernel

    leading = (np.abs(weights).cumsum(axis=1) <= NEGLIGIBLE_WEIGHT).sum(axis=1, keepdims=True)
    trailing = (np.abs(weights[:, ::-1]).cumsum(axis=1) <= NEGLIGIBLE_WEIGHT).sum(axis=1, keepdims=True)
    # The filter of one output pixel never starts after that of the next.
    starts = np.minimum.accumulate((indices[:, :1] + leading)[::-1])[::-1]
    leading = starts - indices[:, :1]
    num_taps = math.ceil((reach - leading - trailing).max() / tap_multiple) * tap_multiple
    first = starts.clip(0, max(0, source - num_taps))
    kept = np.zeros((size, num_taps))
    rows, taps = np.nonzero((leading <= np.arange(reach)) & (np.arange(reach) < leading + num_taps))
    # The weights of taps outside the plane go to the pixel at its edge.
    np.add.at(kept, (rows, (indices.clip(0, source - 1) - first)[rows, taps]), weights[rows, taps])

    # Rounding the running sum, not each weight, keeps the total exact.
    running_sums = np.floor(kept.cumsum(axis=1) / kept.sum(axis=1, keepdims=True) * (1 << bits) + 0.5)
    integers = np.diff(running_sums, prepend=0).astype(np.int32)
    return [(np.minimum(first[:, 0] + tap, source - 1), integers[:, tap, None]) for tap in range(num_taps)]
