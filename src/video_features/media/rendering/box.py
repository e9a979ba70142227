"""Applies the setting `box`: a fixed region of the displayed frame."""

import math
from typing import NamedTuple

from ...errors import MediaError
from ...messages import Message
from ..source import RGB, Frame, LazyFrame, YuvPlanes


class Box(NamedTuple):
    """A region in pixels, from the top left corner."""

    x: int
    y: int
    width: int
    height: int

    def check_fits(self, width: int, height: int) -> None:
        """Raise MediaError if the box extends beyond a frame of this size."""
        if self.x + self.width > width or self.y + self.height > height:
            raise MediaError(
                Message("{box} extends beyond the frame of {}×{} pixels", width, height, box=",".join(map(str, self))),
                hints=["give the left edge, top edge, width and height of a region within it"],
            )


def crop_to_box(frame: Frame, box: Box) -> Frame:
    """Return the region of a frame that `box` selects.

    `size` remains the full frame's height and width, because the full frame is what stays in memory.

    Reading the result's pixels raises MediaError if the box extends beyond the frame.
    """

    def crop_wide_draft(shape: tuple[int, int]) -> LazyFrame | None:
        height, width = frame.shape
        box.check_fits(width, height)
        draft = get_wide_draft(frame, shape[1] / box.width)
        if draft is None:
            return None
        width_scale = draft.shape[1] / width
        left, right = round(box.x * width_scale), round((box.x + box.width) * width_scale)
        return LazyFrame(lambda: crop_rgb(draft, box._replace(x=left, width=right - left)))

    pixels = LazyFrame(
        lambda: crop_rgb(frame, box),
        lambda: _crop_planes(frame.planes(), box),
        draft=crop_wide_draft if frame.has_draft else None,
    )
    cropped = Frame(frame.seconds, frame.end_seconds, pixels, frame.size, is_keyframe=frame.is_keyframe)
    cropped.source_seconds = frame.source_seconds
    return cropped


def get_wide_draft(frame: Frame, scale: float) -> Frame | None:
    """For a frame that is enlarged by `scale`, return a draft with the columns that its narrow pixels have lost."""
    height, width = frame.shape
    draft = frame.draft((height, math.ceil(width * scale)))
    return draft if draft.shape[1] > width else None


def crop_rgb(frame: Frame, box: Box) -> RGB:
    """Return a copy of the region. Raises MediaError if the box extends beyond the frame."""
    height, width = frame.shape
    box.check_fits(width, height)
    return frame.region(slice(box.y, box.y + box.height), slice(box.x, box.x + box.width)).copy()


def _crop_planes(planes: YuvPlanes | None, box: Box) -> YuvPlanes | None:
    """Crop the YUV planes, so that a GPU converts only the region. Returns None if only RGB can be cropped."""
    if planes is None or planes.layout.is_transposed or planes.layout.mirrored:
        return None
    height, width = planes.y.shape
    bottom, right = box.y + box.height, box.x + box.width
    splits_chroma = any(number % 2 for number in box)  # each block of 2 × 2 pixels shares one chroma sample
    if splits_chroma or bottom > height or right > width:
        return None
    blocks = slice(box.y // 2, bottom // 2), slice(box.x // 2, right // 2)
    return YuvPlanes(planes.y[box.y : bottom, box.x : right], planes.u[blocks], planes.v[blocks], planes.layout)
