"""Locates saved boxes in the frames that are displayed, and marks a hit's box in its thumbnail.

A model may have read other pixels than a player displays, so points are converted to fractions of the displayed frame:

    pixel in the model's frame  →  + the corner of `--box`  →  ÷ the frame's size  →  the container's crop
"""

from __future__ import annotations

import logging
from dataclasses import dataclass
from functools import lru_cache
from typing import TYPE_CHECKING, Any

import numpy as np
import numpy.typing as npt
from PIL import Image, ImageDraw

from ...errors import MediaError
from ...media import iter_samples, open_source
from ...media.source import ReadOptions
from ...outputs.provenance import OutputMetadata
from ...outputs.segments import SegmentRow
from ...results.detections import BOX
from ...storage.paths.locations import display_location
from .folder_items import FeatureItem

if TYPE_CHECKING:
    from ...media.source import Frame, FrameTrack

log = logging.getLogger(__name__)

Points = npt.NDArray[np.float64]
BOX_COLOR, BOX_BORDER_COLOR = "#ffc400", "black"  # one of the two is visible on any background
BOX_LINE_WIDTH = 2


@dataclass(frozen=True)
class Placement:
    """Maps a model's pixels to the displayed frame. `scale` and `offset` are for x and y."""

    scale: Points
    offset: Points
    has_container_crop: bool

    @classmethod
    def measure(cls, location: str, metadata: OutputMetadata) -> Placement:
        """Decode one frame as the model has read it. Raises MediaError if that fails, or is not what is displayed."""
        settings = metadata.provenance.settings
        options = ReadOptions(
            square_pixels=settings.get("square_pixels") is True, container_crop=settings.get("container_crop") is True
        )
        with open_source(location, fps=1) as source:
            source.warnings.is_quiet = True  # the extraction has reported them
            track = source.frame_track(options)
            if settings.get("video_stream") is not None and track.describe().stream != metadata.source.stream:
                raise MediaError(f"{display_location(location)}: the model has read another video stream")
            frame = next(iter_samples(source, track))
            height, width, _ = frame.rgb.shape
            crop = _find_container_crop(track, frame)
        scale = 1 / np.array([width, height])
        region = settings.get("box")
        offset = scale * region[:2] if isinstance(region, list | tuple) else np.zeros(2)
        if crop is not None and not options.container_crop:
            corner, size = crop
            scale, offset = scale / size, (offset - corner) / size
        return cls(scale, offset, has_container_crop=crop is not None)

    def to_fractions(self, points: npt.NDArray[Any]) -> Points:
        """Convert (…, 2) pixels to fractions of the displayed frame's width and height."""
        return points * self.scale + self.offset


def _find_container_crop(track: FrameTrack, frame: Frame) -> tuple[Points, Points] | None:
    """Return the top left corner and the size of the area that a container keeps, in fractions of the rotated frame."""
    from ...media.rendering.container_crop import choose_crop  # most searches need no PyAV
    from ...media.video.video_track import VideoFileTrack

    if not isinstance(track, VideoFileTrack):
        return None
    margins = choose_crop(track.container, track.stream, apply=True)
    decoded = frame.decoded()
    if margins is None or decoded is None:
        return None
    codec = track.stream.codec_context
    by_axis = [
        np.array([margins.top, margins.bottom]) / codec.height,
        np.array([margins.left, margins.right]) / codec.width,
    ]
    if decoded.is_transposed:
        by_axis.reverse()
    for axis in decoded.mirrored:
        by_axis[axis] = by_axis[axis][::-1]
    (top, bottom), (left, right) = by_axis
    return np.array([left, top]), np.array([1 - left - right, 1 - top - bottom])


@dataclass(frozen=True)
class SavedBox:
    """The box of one time step, as left, top, right and bottom, with the metadata of its output."""

    edges: list[float]
    metadata: OutputMetadata

    @classmethod
    def read(cls, saved: FeatureItem, step: int) -> SavedBox:
        return cls(_read_boxes(saved)[step].tolist(), saved.output.metadata)

    def draw(self, image: Image.Image, location: str) -> None:
        """Outline the box in a displayed frame of any size. A box with NaN is skipped."""
        if np.isnan(self.edges).any():
            return
        try:
            corners = Placement.measure(location, self.metadata).to_fractions(np.reshape(self.edges, (2, 2)))
        except MediaError as error:
            log.warning("a hit's box is not drawn: %s", error)
            return
        left, top, right, bottom = np.sort(corners * image.size, axis=0).round().ravel().tolist()
        canvas = ImageDraw.Draw(image)
        canvas.rectangle((left - 2, top - 2, right + 1, bottom + 1), outline=BOX_BORDER_COLOR, width=BOX_LINE_WIDTH + 2)
        canvas.rectangle((left - 1, top - 1, right, bottom), outline=BOX_COLOR, width=BOX_LINE_WIDTH)


class HitBoxes:
    """The boxes of a search's hits. They are kept beside the rows, since they are not columns."""

    def __init__(self) -> None:
        self._boxes: dict[tuple[object, ...], SavedBox] = {}

    def add(self, row: SegmentRow, saved: FeatureItem, step: int) -> None:
        if BOX in saved.detection_keys:
            self._boxes[_identify(row)] = SavedBox.read(saved, step)

    def draw(self, row: SegmentRow, image: Image.Image) -> None:
        """Outline a hit's box, if it has one, in its best frame."""
        box = self._boxes.get(_identify(row))
        if box is not None:
            box.draw(image, row.path)


def _identify(row: SegmentRow) -> tuple[object, ...]:
    return row.query, row.rank, row.path, row.score


@lru_cache(maxsize=1)  # successive hits are often in the same output
def _read_boxes(saved: FeatureItem) -> npt.NDArray[np.float32]:
    return saved.output.load().read_float32(BOX)
