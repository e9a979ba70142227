"""Drops frames that barely differ from the last kept frame, and extends the kept frame's duration instead.

Each frame is divided into a grid of cells, and each cell is averaged to remove noise. The change between two frames is
the largest difference in any cell, so that a small object or one line of text can count as much as a cut.

A small word that is replaced by an equally dark word leaves the means unchanged, so single pixels are compared too.
"""

from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from fractions import Fraction
from typing import Any

import numpy as np
import numpy.typing as npt
from PIL import Image

from ...media import Frame
from ...media.source import YuvPlanes

# The maximum number of cells along the longer side. At 1080p, a cell then has 15 × 15 pixels.
MAX_CELLS = 128
# The minimum side of a cell. Codecs preserve the mean of an 8 × 8 block far better than its detail.
MIN_CELL_PIXELS = 8
# A single pixel's change in brightness (0 to 1) is multiplied by this weight before it is compared with `min_change`.
# With min_change=0.04, a pixel must thus change by 0.4. Editing a word in a 14-pixel font changes some pixel by over
# 0.5, while H.264 artifacts around text stay below 0.3 at usual quality, and below 0.4 at CRF 35.
PIXEL_WEIGHT = 0.1
PIXEL_NOISE = 0.3  # smaller changes of a pixel never count
LIMITED_RANGES = (219, 224, 224)  # the number of levels that Y, Cb and Cr span in limited-range video
RGB_TO_YCBCR = np.array([[0.299, 0.587, 0.114], [-0.1687, -0.3313, 0.5], [0.5, -0.4187, -0.0813]], np.float32)

CellMeans = npt.NDArray[np.float32]  # (rows, columns, 3): Y in 0 … 1, Cb and Cr in −0.5 … 0.5


@dataclass(frozen=True)
class FrameSummary:
    """The data by which two frames are compared."""

    cells: CellMeans
    luma: npt.NDArray[np.uint8]  # (H, W)
    luma_range: int  # the number of levels from black to white


class ChangeFilter:
    """Keeps a frame if it has changed by at least `min_change`. A frame is yielded once its end is known."""

    def __init__(self, min_change: float) -> None:
        self.min_change = min_change
        self._kept: tuple[Frame, FrameSummary] | None = None
        self._end = Fraction(0)  # the end time of the latest frame

    def push(self, frames: Iterable[Frame]) -> Iterator[Frame]:
        for frame in frames:
            summary = summarize_frame(frame)
            # Always keep the frame after a timestamp gap, so that the previous frame is not extended across the gap.
            follows_gap = frame.seconds > self._end
            if self._kept is None or follows_gap or self.has_changed(self._kept[1], summary):
                yield from self.finish()
                self._kept = frame, summary
            self._end = frame.end_seconds

    def finish(self) -> Iterator[Frame]:
        """Yield the last kept frame, extended to cover the frames that were dropped after it."""
        if self._kept is not None:
            frame, _ = self._kept
            self._kept = None
            yield frame.retimed(frame.seconds, self._end)

    def has_changed(self, before: FrameSummary, after: FrameSummary) -> bool:
        if before.cells.shape != after.cells.shape or measure_cell_change(before.cells, after.cells) >= self.min_change:
            return True
        return measure_pixel_change(before, after) >= self.min_change


def measure_pixel_change(before: FrameSummary, after: FrameSummary) -> float:
    """Return the largest difference in the brightness of a pixel, scaled to be comparable with cell changes."""
    if (before.luma.shape, before.luma_range) != (after.luma.shape, after.luma_range):
        return 0.0  # the video's format has changed
    # The absolute difference, computed so that uint8 cannot wrap around.
    differences = np.maximum(before.luma, after.luma) - np.minimum(before.luma, after.luma)
    change = min(1.0, int(differences.max()) / after.luma_range)
    return PIXEL_WEIGHT * change if change >= PIXEL_NOISE else 0.0


def measure_cell_change(before: CellMeans, after: CellMeans) -> float:
    """Return the largest difference in the brightness of a cell, or in the color of 2 × 2 cells."""
    difference = after - before
    # Video stores color at half the resolution, so it takes four cells to average out as much noise.
    chroma = np.pad(difference[..., 1:], [(0, 1), (0, 1), (0, 0)], mode="reflect")
    chroma = (chroma[:-1, :-1] + chroma[1:, :-1] + chroma[:-1, 1:] + chroma[1:, 1:]) / 4
    return float(max(np.abs(difference[..., 0]).max(), np.abs(chroma).max()))


def summarize_frame(frame: Frame) -> FrameSummary:
    """Return a frame's cell means and brightness, from its YUV planes if possible: that saves converting it to RGB."""
    planes = frame.planes()
    if planes is not None:
        return _summarize_planes(planes)
    image = Image.fromarray(frame.rgb)
    cells = _reduce(image, _choose_grid(image.height, image.width)) @ RGB_TO_YCBCR.T / np.float32(255)
    return FrameSummary(cells, np.asarray(image.convert("L")), 255)


def _summarize_planes(planes: YuvPlanes) -> FrameSummary:
    """Summarize a frame for change detection: its mean YUV values on a coarse grid, and its full Y plane.

    The means are normalized by the range of the levels. Both arrays are rotated as the video is displayed.
    """
    layout = planes.layout
    grid = _choose_grid(*planes.y.shape)
    y, u, v = (_to_array(plane) for plane in (planes.y, planes.u, planes.v))
    ranges = (255, 255, 255) if layout.is_full_range else LIMITED_RANGES
    cells = np.stack([_reduce(Image.fromarray(plane), grid) for plane in (y, u, v)], axis=-1)
    black = 0 if layout.is_full_range else 16  # limited-range video stores black as 16
    cells -= (black, 128, 128)  # 128 is neutral in Cb and Cr
    cells /= ranges

    def orient(array: npt.NDArray[Any]) -> npt.NDArray[Any]:
        if layout.is_transposed:
            array = array.swapaxes(0, 1)
        return np.flip(array, layout.mirrored)

    # Copy the Y plane, because the decoder may reuse its memory.
    return FrameSummary(orient(cells), orient(y.copy()), ranges[0])


def _to_array(plane: Any) -> npt.NDArray[np.uint8]:
    """Return a plane as a NumPy array. A GPU decoder's planes are tensors, which are copied to the host."""
    if isinstance(plane, np.ndarray):
        return plane
    from ...runtimes.pytorch import copy_to_host

    return copy_to_host(plane)


def _choose_grid(height: int, width: int) -> tuple[int, int]:
    """Return the number of columns and rows."""
    side = max(MIN_CELL_PIXELS, max(height, width) / MAX_CELLS)
    return max(1, round(width / side)), max(1, round(height / side))


def _reduce(image: Image.Image, grid: tuple[int, int]) -> npt.NDArray[np.float32]:
    """Average an image over the cells of a grid."""
    return np.asarray(image.resize(grid, Image.Resampling.BOX, reducing_gap=2), np.float32)
