"""Locates saved boxes and keypoints in the displayed frame, and outlines a hit's box in its thumbnail."""

from __future__ import annotations

import logging
from dataclasses import dataclass, replace
from functools import lru_cache

import numpy as np
import numpy.typing as npt
from PIL import Image, ImageDraw

from ...errors import MediaError
from ...media import MediaSource, iter_samples, open_source
from ...media.source import ReadOptions
from ...outputs.provenance import OutputMetadata
from ...outputs.segments import SegmentRow
from ...results.vectors import BOX
from ...storage.paths.locations import display_location
from .folder_items import FeatureItem

log = logging.getLogger(__name__)

Pair = npt.NDArray[np.float64]  # x and y
BOX_COLOR = "#ffc400"
HitBoxes = dict[tuple[object, ...], "SavedBox"]  # by `identify_hit`
BoxSteps = dict[tuple[object, ...], tuple[FeatureItem, int]]  # likewise, the output and the time step of each box


def identify_hit(hit: SegmentRow) -> tuple[object, ...]:
    return hit.query, hit.rank, hit.path, hit.score


def measure_frame(location: str, metadata: OutputMetadata) -> tuple[Pair, Pair]:
    """Return the `origin` and `size` for which `(origin + point) / size` is a fraction of the displayed frame.

    Fractions hold at any size and pixel aspect ratio. Raises MediaError if a player may display other content.
    """
    settings = metadata.provenance.settings
    with open_source(location, fps=1) as source:
        source.warnings.is_quiet = True  # the extraction has reported them
        one_view = settings.get("as_stored") is False
        square_pixels = settings.get("square_pixels")
        options = ReadOptions(
            one_view=one_view,
            square_pixels="auto" if square_pixels == "auto" else square_pixels is True,
            container_crop=settings.get("container_crop") is True,
        )
        track = source.frame_track(options)
        if settings.get("video_stream") is not None and track.describe().stream != metadata.source.stream:
            raise MediaError(f"{display_location(location)}: the model has read another video stream")
        height, width = _measure_first_frame(source, options)
        as_displayed = replace(options, one_view=True, container_crop=True)
        if options != as_displayed and _measure_first_frame(source, as_displayed) != (height, width):
            raise MediaError(f"{display_location(location)}: the model has read parts of the frames that players hide")
    region = settings.get("box")
    is_region = isinstance(region, list | tuple) and len(region) == 4  # a model's own setting may have this name
    origin = region[:2] if region and is_region else (0, 0)
    return np.array(origin, float), np.array([width, height], float)


def _measure_first_frame(source: MediaSource, options: ReadOptions) -> tuple[int, int]:
    height, width, _ = next(iter_samples(source, source.frame_track(options))).rgb.shape
    return height, width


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
            origin, size = measure_frame(location, self.metadata)
        except MediaError as error:
            log.warning("a hit's box is not drawn: %s", error)
            return
        corners = (origin + np.reshape(self.edges, (2, 2))) / size * image.size
        left, top, right, bottom = np.sort(corners, axis=0).round().ravel().tolist()
        canvas = ImageDraw.Draw(image)
        canvas.rectangle((left - 2, top - 2, right + 1, bottom + 1), outline="black", width=4)  # for bright frames
        canvas.rectangle((left - 1, top - 1, right, bottom), outline=BOX_COLOR, width=2)


def read_hit_boxes(steps: BoxSteps) -> HitBoxes:
    """Read the boxes output by output, because ranked hits alternate between outputs."""
    by_output = sorted(steps.items(), key=lambda item: item[1][0].version)
    return {hit: SavedBox.read(saved, step) for hit, (saved, step) in by_output}


@lru_cache(maxsize=1)
def _read_boxes(saved: FeatureItem) -> npt.NDArray[np.float32]:
    return saved.output.load().read_float32(BOX)
