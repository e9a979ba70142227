"""Locates saved boxes and keypoints in the displayed frame, and outlines a hit's box in its thumbnail."""

import logging
from collections.abc import Sequence
from dataclasses import dataclass, replace
from functools import lru_cache

import numpy as np
import numpy.typing as npt
from PIL import Image, ImageDraw

from ...errors import MediaError
from ...media import MediaSource, iter_samples, open_source
from ...media.source import ReadOptions
from ...media.video.frame_shapes import measure_frames
from ...outputs.provenance import OutputMetadata
from ...outputs.segments import SegmentRow
from ...results import Features
from ...results.vectors import BOX
from ...storage.paths.locations import display_location
from .folder_items import FeatureItem

log = logging.getLogger(__name__)

BOX_COLOR = "#ffc400"
HitBoxes = dict[tuple[object, ...], "SavedBox"]  # by `identify_hit`
BoxSteps = dict[tuple[object, ...], tuple[FeatureItem, int]]  # likewise, the output and the time step of each box


def identify_hit(hit: SegmentRow) -> tuple[object, ...]:
    return hit.query, hit.rank, hit.path, hit.score


class FrameGeometry:
    """Converts an output's pixels to fractions of the displayed frame, which hold at any size and pixel aspect ratio.

    Raises MediaError if a player may display other content than the model has read.
    """

    def __init__(self, location: str, metadata: OutputMetadata) -> None:
        settings = metadata.provenance.settings
        square_pixels = settings.get("square_pixels")
        self._options = ReadOptions(
            one_view=settings.get("as_stored") is False,
            square_pixels="auto" if square_pixels == "auto" else square_pixels is True,
            container_crop=settings.get("container_crop") is True,
        )
        self._location, self._fps = location, metadata.source.fps
        self._sizes: dict[float, tuple[int, int]] = {}  # the width and height, by time
        region = settings.get("box")
        is_region = isinstance(region, list | tuple) and len(region) == 4  # a model's own setting may have this name
        self._origin = np.array(region[:2] if region and is_region else (0, 0), float)
        self._check_content(metadata)

    def _check_content(self, metadata: OutputMetadata) -> None:
        name = display_location(self._location)
        with open_source(self._location, fps=1) as source:
            source.warnings.is_quiet = True  # the extraction has reported them
            has_chosen_stream = metadata.provenance.settings.get("video_stream") is not None
            if has_chosen_stream and source.frame_track(self._options).describe().stream != metadata.source.stream:
                raise MediaError(f"{name}: the model has read another video stream")
            as_displayed = replace(self._options, one_view=True, container_crop=True)
            shapes = {_measure_first_frame(source, options) for options in {self._options, as_displayed}}
            if len(shapes) > 1:
                raise MediaError(f"{name}: the model has read parts of the frames that players hide")

    def to_fractions(self, points: npt.NDArray[np.floating], times: Sequence[float]) -> npt.NDArray[np.float64]:
        """Convert (N, K, 2) points, given the time of each one's frame, whose size may differ. Raises MediaError."""
        new_times = sorted(set(times) - self._sizes.keys())
        if new_times:
            shapes = measure_frames(self._location, self._options, new_times, self._fps)
            self._sizes |= {time: (width, height) for time, (height, width) in zip(new_times, shapes, strict=True)}
        return (self._origin + points) / np.reshape([self._sizes[time] for time in times], (-1, 1, 2))


def _measure_first_frame(source: MediaSource, options: ReadOptions) -> tuple[int, int]:
    height, width, _ = next(iter_samples(source, source.frame_track(options))).rgb.shape
    return height, width


@dataclass(frozen=True)
class SavedBox:
    """The box of one time step, as left, top, right and bottom, with its frame's time and its output's metadata."""

    edges: list[float]
    seconds: float
    metadata: OutputMetadata

    @classmethod
    def read(cls, saved: FeatureItem, step: int) -> SavedBox:
        features, boxes = _read_boxes(saved)
        seconds = saved.get_frame_seconds(float(features.start_seconds[step]), float(features.end_seconds[step]))
        return cls(boxes[step].tolist(), seconds, saved.output.metadata)

    def draw(self, image: Image.Image, location: str) -> None:
        """Outline the box in a displayed frame of any size. A box with NaN is skipped."""
        if np.isnan(self.edges).any():
            return
        try:
            geometry = FrameGeometry(location, self.metadata)
            (fractions,) = geometry.to_fractions(np.reshape(self.edges, (1, 2, 2)), [self.seconds])
        except MediaError as error:
            log.warning("a hit's box is not drawn: %s", error)
            return
        left, top, right, bottom = np.sort(fractions * image.size, axis=0).round().ravel().tolist()
        canvas = ImageDraw.Draw(image)
        canvas.rectangle((left - 2, top - 2, right + 1, bottom + 1), outline="black", width=4)  # for bright frames
        canvas.rectangle((left - 1, top - 1, right, bottom), outline=BOX_COLOR, width=2)


def read_hit_boxes(steps: BoxSteps) -> HitBoxes:
    """Read the boxes output by output, because ranked hits alternate between outputs."""
    by_output = sorted(steps.items(), key=lambda item: item[1][0].version)
    return {hit: SavedBox.read(saved, step) for hit, (saved, step) in by_output}


@lru_cache(maxsize=1)
def _read_boxes(saved: FeatureItem) -> tuple[Features, npt.NDArray[np.float32]]:
    features = saved.output.load()
    return features, features.read_float32(BOX)
