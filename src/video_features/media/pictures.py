"""Turns decoded pictures into what a player shows: deinterlaced on request, in RGB, rotated and mirrored."""

from __future__ import annotations

import struct
from collections import deque
from collections.abc import Iterable
from fractions import Fraction
from itertools import pairwise
from typing import TYPE_CHECKING, Any, cast

import numpy as np
from av.filter import Graph
from av.sidedata.sidedata import Type
from av.video.frame import VideoFrame
from av.video.reformatter import ColorRange, Colorspace, VideoReformatter

from .container import Container
from .pixels import BT601, Deinterlacer, Scaler, scaler
from .source import RGB, Layout, Picture, Planes, ReadOptions

if TYPE_CHECKING:
    from torch import Tensor

ON_GPU = "cuda"  # FFmpeg's name for the format of pictures in the memory of a GPU
FORMATS = ("yuv420p", "yuvj420p")  # 8 bits, and two colours for each 2 × 2 pixels
# How players show a picture: whether its rows are columns, and which axes they mirror after that.
Orientation = tuple[bool, tuple[int, ...]]
SIDE_DATA_TYPES = 64  # an upper bound: FFmpeg 8 has 32 types


class Pictures:
    """The decoded pictures of a video stream.

    Raises MediaError if the shape of the pixels is needed and implausible.
    """

    def __init__(self, container: Container, stream: Any, options: ReadOptions) -> None:
        self._deinterlacer = Deinterlacer(container.location) if options.deinterlace else None
        self._scaler = scaler(stream, options, container.location)
        # Reformatters that no thread is using. Threads do not share one, because they would wait for each other. They
        # are not thread-local either: a forked process frees the thread-local objects of the other threads, and would
        # wait forever for FFmpeg's worker threads, which do not exist in that process.
        self._reformatters: deque[VideoReformatter] = deque()
        self._display: tuple[int, Orientation] | None = None  # rotation, and the orientation read for it

    def push(self, decoded: VideoFrame) -> Iterable[VideoFrame]:
        """Take the next decoded picture, and return those that are now complete, in display order."""
        return [decoded] if self._deinterlacer is None else self._deinterlacer.push(on_cpu(decoded))

    def flush(self) -> Iterable[VideoFrame]:
        """Return the pictures that are left after the last one."""
        return [] if self._deinterlacer is None else self._deinterlacer.flush()

    def to_rgb(self, decoded: VideoFrame) -> Picture:
        """Return what converts a picture, uint8 (H, W, 3), once it is needed. Any thread may call it."""
        # Read the orientation again only if the rotation changes. Reading it keeps the frame in memory until the next
        # garbage collection, because PyAV's side data and frame refer to each other.
        if self._display is None or self._display[0] != decoded.rotation:
            self._display = (decoded.rotation, _orientation(decoded))
        orientation = self._display[1]
        return Picture(
            lambda: self._convert(decoded, orientation), lambda: planes_of(decoded, self._scaler, orientation)
        )

    def _convert(self, decoded: VideoFrame, orientation: Orientation) -> RGB:
        decoded = on_cpu(decoded)
        if self._scaler is not None:
            return _as_displayed(self._scaler.to_rgb(decoded, is_turned=orientation[0]), orientation)
        try:
            reformatter = self._reformatters.pop()
        except IndexError:
            reformatter = VideoReformatter()
        converted = as_bt601(decoded, reformatter)
        self._reformatters.append(reformatter)
        return _as_displayed(converted, orientation)


def as_bt601(decoded: VideoFrame, reformatter: VideoReformatter) -> VideoFrame:
    """Return a picture as rgb24.

    Always BT.601, regardless of the stream's colour tags, like OpenCV before version 5 and therefore like the
    reference implementation. PyAV's default depends on the PyAV version.
    """
    return reformatter.reformat(
        decoded, format="rgb24", src_colorspace=Colorspace.ITU601, dst_colorspace=Colorspace.ITU601
    )


def planes_of(decoded: VideoFrame, scaler: Scaler | None, orientation: Orientation = (False, ())) -> Planes | None:
    """Return the planes of a picture, or None where FFmpeg does more than to convert each pixel with its colour.

    FFmpeg interpolates colours if the height is odd, and takes the fields of interlaced pictures apart.
    """
    if decoded.format.name not in (*FORMATS, ON_GPU) or decoded.height % 2 or decoded.interlaced_frame:
        return None
    if scaler is not None and scaler.resizes:
        return None
    planes: Any = decoded.planes
    y, u, v = planes_on_gpu(decoded) or (
        np.frombuffer(plane, np.uint8).reshape(plane.height, plane.line_size)[:, : plane.width] for plane in planes
    )
    is_full_range = decoded.format.name == "yuvj420p" or decoded.color_range == ColorRange.JPEG
    matrix = BT601 if scaler is None else scaler.matrix_of(decoded)
    return Planes(y, u, v, Layout(matrix, is_full_range, *orientation))


def planes_on_gpu(picture: VideoFrame) -> tuple[Tensor, Tensor, Tensor] | None:
    """Return y (H, W), u and v (H / 2, W / 2) as tensors that show the decoder's memory; None if it is not on a GPU.

    A picture has two planes there (NV12):

        y  y  y  y      a level of light for each pixel
        y  y  y  y
        u  v  u  v      two colours, side by side, for each 2 × 2 pixels
    """
    if picture.format.name != ON_GPU or len(picture.planes) != 2:
        return None
    from torch.utils.dlpack import from_dlpack

    # PyTorch gets a capsule, not the plane: it would name a CUDA stream, which PyAV refuses. FFmpeg and PyTorch use the
    # same one, the default, so that neither reads or writes before the other has finished.
    y, uv = (from_dlpack(plane.__dlpack__()) for plane in picture.planes)
    return y, uv[..., 0], uv[..., 1]


def on_cpu(picture: VideoFrame) -> VideoFrame:
    """Return a picture as the CPU decodes it: a copy, unless it is there already."""
    # FFmpeg would convert NV12 to RGB with other rounding.
    return picture.reformat(format="yuv420p", threads=1) if picture.format.name == ON_GPU else picture


def appearance(decoded: VideoFrame) -> object:
    """Return what must be equal of two pictures to be shown alike. The pixels of a black one would not tell."""
    rgb = as_bt601(on_cpu(decoded), VideoReformatter()).to_ndarray()
    return rgb.shape, rgb.tobytes(), decoded.colorspace, decoded.color_range, _orientation(decoded)


def _orientation(decoded: VideoFrame) -> Orientation:
    """Return how the display matrix (a, b, c, d) shows a picture: the pixel (x, y) at (a·x + c·y, b·x + d·y)."""
    try:
        matrix: Any = decoded.side_data.get("DISPLAYMATRIX")
    except ValueError:  # the frame has side data that PyAV does not know, such as EXIF
        matrix = _without_unknown_side_data(on_cpu(decoded)).side_data.get("DISPLAYMATRIX")
    if matrix is None:
        return False, ()
    a, b, _, c, d = struct.unpack("=5i", bytes(matrix)[:20])
    is_turned = abs(b) > abs(a)
    down, across = (b, c) if is_turned else (d, a)
    return is_turned, tuple(axis for axis, sign in enumerate((down, across)) if sign < 0)


def _without_unknown_side_data(decoded: VideoFrame) -> VideoFrame:
    """Return the frame without side data of unknown types, whose presence keeps PyAV from reading any side data."""
    graph = Graph()
    nodes = [graph.add_buffer(width=decoded.width, height=decoded.height, format=decoded.format, time_base=Fraction(1))]
    for number in set(range(SIDE_DATA_TYPES)) - {known.value for known in Type}:
        nodes.append(graph.add("sidedata", f"mode=delete:type={number}"))
    nodes.append(graph.add("buffersink"))
    for node, following in pairwise(nodes):
        node.link_to(following)
    graph.configure()
    graph.push(decoded)
    return cast(VideoFrame, graph.pull())


def _as_displayed(converted: Any, orientation: Orientation) -> RGB:
    """Return a picture in rgb24 as an array, turned and mirrored as players show it."""
    is_turned, mirrored = orientation
    rgb: RGB = converted.to_ndarray()
    return np.ascontiguousarray(np.flip(rgb.swapaxes(0, 1) if is_turned else rgb, mirrored))
