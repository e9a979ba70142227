"""Drops frames that barely differ from the last one that was kept, and extends that one instead.

Frames are compared as grids of cell means. Averaging within a cell removes noise. Taking the largest difference of any
cell, instead of the mean over the frame, lets a small object or one line of text count as much as a cut.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from fractions import Fraction
from typing import Any

import numpy as np
import numpy.typing as npt
from PIL import Image

from ...media import Frame
from ...media.source import YuvPlanes

MAX_CELLS = 128  # along the longer side: 15 × 15 pixels at 1080p
MIN_CELL_PIXELS = 8  # codecs preserve the mean of a transform block far better than its detail
LIMITED_RANGES = (219, 224, 224)  # the number of levels that Y, Cb and Cr span in limited-range video
RGB_TO_YCBCR = np.array([[0.299, 0.587, 0.114], [-0.1687, -0.3313, 0.5], [0.5, -0.4187, -0.0813]], np.float32)

CellMeans = npt.NDArray[np.float32]  # (rows, columns, 3): Y in 0 … 1, Cb and Cr in −0.5 … 0.5


class ChangeFilter:
    """Keeps a frame if some cell has changed by at least `min_change`. A frame is yielded once its end is known."""

    def __init__(self, min_change: float) -> None:
        self._min_change = min_change
        self._kept: tuple[Frame, CellMeans] | None = None
        self._end = Fraction(0)  # of the latest frame

    def push(self, frames: Iterable[Frame]) -> Iterator[Frame]:
        for frame in frames:
            cells = compute_cell_means(frame)
            follows_gap = frame.seconds > self._end  # no embedding may cover time that has no frames
            if self._kept is None or follows_gap or self._has_changed(self._kept[1], cells):
                yield from self.finish()
                self._kept = frame, cells
            self._end = frame.end_seconds

    def finish(self) -> Iterator[Frame]:
        kept, self._kept = self._kept, None
        if kept is not None:
            yield kept[0].retimed(kept[0].seconds, self._end)

    def _has_changed(self, before: CellMeans, after: CellMeans) -> bool:
        return before.shape != after.shape or measure_change(before, after) >= self._min_change


def measure_change(before: CellMeans, after: CellMeans) -> float:
    """Return the largest difference in the brightness of a cell, or in the color of 2 × 2 cells."""
    difference = after - before
    # Video stores color at half the resolution, so it takes four cells to average out as much noise.
    chroma = np.pad(difference[..., 1:], [(0, 1), (0, 1), (0, 0)], mode="reflect")
    chroma = (chroma[:-1, :-1] + chroma[1:, :-1] + chroma[:-1, 1:] + chroma[1:, 1:]) / 4
    return float(max(np.abs(difference[..., 0]).max(), np.abs(chroma).max()))


def compute_cell_means(frame: Frame) -> CellMeans:
    """Return the mean color of each cell. Most videos need no conversion to RGB for this."""
    if (planes := frame.planes()) is not None:
        return _reduce_planes(planes)
    return _reduce(frame.rgb, _choose_grid(*frame.rgb.shape[:2])) @ RGB_TO_YCBCR.T / np.float32(255)


def _reduce_planes(planes: YuvPlanes) -> CellMeans:
    layout, grid = planes.layout, _choose_grid(*planes.y.shape)
    cells = np.stack([_reduce(plane, grid) for plane in (planes.y, planes.u, planes.v)], axis=-1)
    cells -= (0 if layout.is_full_range else 16, 128, 128)
    cells /= 255 if layout.is_full_range else LIMITED_RANGES
    return np.flip(cells.swapaxes(0, 1) if layout.is_transposed else cells, layout.mirrored)


def _choose_grid(height: int, width: int) -> tuple[int, int]:
    """Return the number of columns and rows."""
    side = max(MIN_CELL_PIXELS, max(height, width) / MAX_CELLS)
    return max(1, round(width / side)), max(1, round(height / side))


def _reduce(pixels: Any, grid: tuple[int, int]) -> npt.NDArray[np.float32]:
    """Average uint8 (H, W) or (H, W, 3), an array or a GPU decoder's tensor, over the cells of a grid."""
    image = Image.fromarray(pixels if isinstance(pixels, np.ndarray) else pixels.cpu().numpy())
    return np.asarray(image.resize(grid, Image.Resampling.BOX, reducing_gap=2), np.float32)
