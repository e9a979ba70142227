"""Render the viewer's images (frames, filmstrips, optical flow, lane figures), and probe its videos."""

import io
from collections.abc import Sequence
from fractions import Fraction
from functools import cache

import numpy as np
import numpy.typing as npt
from PIL import Image

from ..analysis.search.folder_items import FeatureItem, VideoItem
from ..analysis.search.hit_boxes import SavedBox
from ..errors import (
    MediaError,
    NotApplicableError,
    SettingsError,
    escape_unprintable,
    missing_extra_message,
)
from ..media import RGB, open_source
from ..media.file_kinds import AUDIO_SUFFIXES, RARE_AUDIO_SUFFIXES
from ..media.seeking.range_readers import read_frame_at
from ..media.timeline.segments import Segment
from ..results.flow_image import draw_flow_key, flow_to_image
from ..results.lanes import Palette
from ..results.plot import MAX_PLOT_BINS, draw_lanes
from ..results.vectors import BOX
from .inspection import get_file_version, get_video_seconds
from .transcoding import IMAGE_FOLDER_FPS, has_only_audio

JPEG_QUALITY = 80
FRAME_HEIGHT, FLOW_HEIGHT, STRIP_HEIGHT = 180, 270, 72
STRIP_FRAMES = 6
FLOW_KEY_RADIUS = 64


def render_frame(video: VideoItem, seconds: float) -> bytes:
    """Return the frame displayed at a time, as JPEG. Raises MediaError if the video cannot be read."""
    return _to_jpeg(_resize(_read_frame(video, seconds), FRAME_HEIGHT))


def render_boxed_frame(item: FeatureItem, step: int, seconds: float) -> bytes:
    """Like `render_frame`, with the box of one time step outlined."""
    item.check_step(step)
    if BOX not in item.detection_keys:
        raise SettingsError(f"{item.title} has no boxes")
    image = Image.fromarray(_resize(_read_frame(item.video, seconds), FRAME_HEIGHT))
    SavedBox.read(item, step).draw(image, item.video.location)
    return _to_jpeg(np.asarray(image))


def render_filmstrip(video: VideoItem, ranges: Sequence[Segment]) -> bytes:
    """Return frames that are evenly spaced within the time ranges, side by side, as JPEG."""
    duration = Fraction(get_video_seconds(video))
    bounds = np.array([segment.overlap(Fraction(0), duration) for segment in ranges], float)
    elapsed = np.cumsum(bounds[:, 1] - bounds[:, 0])  # at the end of each range
    positions = (np.arange(STRIP_FRAMES) + 0.5) * elapsed[-1] / STRIP_FRAMES
    indices = np.searchsorted(elapsed[:-1], positions, "right")
    times = bounds[indices, 1] - (elapsed[indices] - positions)
    return _to_jpeg(np.hstack([_resize(_read_frame(video, seconds), STRIP_HEIGHT) for seconds in times]))


def render_flow(flow: npt.NDArray[np.floating]) -> bytes:
    """Return optical flow (2, H, W) in the usual color coding, as JPEG."""
    return _to_jpeg(_resize(flow_to_image(flow), FLOW_HEIGHT))


def render_flow_key() -> bytes:
    """Return the color wheel of `render_flow`, as PNG."""
    file = io.BytesIO()
    Image.fromarray(draw_flow_key(FLOW_KEY_RADIUS)).save(file, "PNG")
    return file.getvalue()


def render_lanes(item: FeatureItem, palettes: dict[str, Palette], format: str) -> bytes:
    """Plot the lanes of a feature as `svg` or `png`. Raises ValueError if there is nothing to draw."""
    try:
        from matplotlib.figure import Figure
    except ImportError:
        raise SettingsError(missing_extra_message("a figure", "view")) from None
    title = escape_unprintable(f"{item.output.name} · {item.title}")
    figure = draw_lanes(Figure(), item.lanes.build(MAX_PLOT_BINS, palettes=palettes), title)
    file = io.BytesIO()
    figure.savefig(file, format=format, dpi=150)
    return file.getvalue()


def video_has_audio(video: VideoItem) -> bool | None:
    """Return whether a video has audio, judging by its saved features or else its local file; None if unknown."""
    if any(item.metadata and not item.is_visual for item in video.features):
        return True
    return None if video.path is None else _probe_audio(video.location, get_file_version(video))


def guess_is_audio(video: VideoItem) -> bool | None:
    """Like `is_audio_file`, for a listing, which cannot open every file. None if the suffix is ambiguous."""
    if _has_visual_features(video):
        return False
    return True if video.location.lower().endswith((*AUDIO_SUFFIXES, *RARE_AUDIO_SUFFIXES)) else None


def is_audio_file(video: VideoItem) -> bool:
    """Return whether a source has no frames. Cover art does not count."""
    return (
        bool(video.location)
        and not _has_visual_features(video)
        and _probe_only_audio(video.location, get_file_version(video))
    )


def _has_visual_features(video: VideoItem) -> bool:
    return any(item.metadata and item.metadata.source.fps for item in video.features)


@cache
def _probe_only_audio(location: str, file_version: str) -> bool:
    return has_only_audio(location)


@cache
def _probe_audio(location: str, file_version: str) -> bool | None:
    try:
        with open_source(location, fps=IMAGE_FOLDER_FPS) as source:
            return source.audio is not None
    except MediaError as error:
        return False if isinstance(error, NotApplicableError) else None


def _read_frame(video: VideoItem, seconds: float) -> RGB:
    return read_frame_at(video.location, seconds, video.fps)


def _resize(rgb: RGB, height: int) -> RGB:
    image = Image.fromarray(rgb)
    return np.asarray(image.resize((max(1, round(height * image.width / image.height)), height)))


def _to_jpeg(rgb: RGB) -> bytes:
    file = io.BytesIO()
    Image.fromarray(rgb).save(file, "JPEG", quality=JPEG_QUALITY)
    return file.getvalue()
