"""Draws the demo figure: one panel per video, all on the same time scale.

A panel stacks the tracks of its video: shots, motion, labels, loudness and self-similarity.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any

import numpy as np
import numpy.typing as npt

from ...errors import pluralize
from ...media import RGB, iter_frames, open_source
from ...storage import Storage
from .video_timeline import CONFIDENCE_THRESHOLD, Similarity, VideoTimeline, best_label_per_class

if TYPE_CHECKING:
    from matplotlib.axes import Axes

LEFT, RIGHT, TOP, BOTTOM = 118, 20, 14, 4  # margins in pixels; the left one holds the track names
ROW_GAP, PANEL_GAP = 14, 24
TITLE, CUTS, FILM, CURVE, MATRIX, AXIS, SPACE = 36, 13, 70, 32, 66, 20, 6  # heights in pixels
INK, FAINT, LINE = "#24292f", "#656d76", "#d9d4ca"
CUT, LABEL, MOTION, AUDIO = "#cf222e", "#bc4c00", "#0e7490", "#6639ba"
SHADES = ("#f6f3ee", "#d5e0ea", "#8fb0d3", "#41709f", "#16304f")  # from low to high similarity
LARGE, MEDIUM, SMALL = 10.4, 8.0, 7.0  # font sizes in points; 1 point is 1.4 canvas pixels
MOTION_RANGE = (0.0, 0.4)  # in shorter sides per second; the same for all videos, so that they can be compared
LOUDNESS_RANGE = (-60.0, -20.0)  # LUFS

WIDTH, SCALE = 800, 2  # saved at twice the size, for high-DPI screens
BACKGROUND = "#fcfbf9"
THUMBNAIL_WIDTH = 480


def draw_figure(videos: Sequence[VideoTimeline], path: Path) -> None:
    """Save the figure as a PNG that is 1600 pixels wide."""
    pixels_per_second = (WIDTH - LEFT - RIGHT) / max(video.end_seconds for video in videos)
    rows = [[Panel(video, pixels_per_second) for video in row] for row in _arrange_in_rows(videos, pixels_per_second)]
    tracks = [_choose_tracks(row) for row in rows]
    canvas = Canvas(TOP + sum(row_tracks.height for row_tracks in tracks) + ROW_GAP * (len(rows) - 1) + BOTTOM)
    y = float(TOP)
    for row, row_tracks in zip(rows, tracks, strict=True):
        x = float(LEFT)
        for panel in row:
            panel.draw(canvas, x, y, row_tracks, with_names=panel is row[0])
            x += panel.width + PANEL_GAP
        y += row_tracks.height + ROW_GAP
    canvas.figure.savefig(path, format="png")


def is_demo_figure(storage: Storage, name: str) -> bool:
    """Recognize the figure by the width and the software in its PNG header."""
    header = storage.read(name, 200)
    return b"IHDR" + (WIDTH * SCALE).to_bytes(4, "big") in header and b"Matplotlib" in header


class Canvas:
    """A drawing area that is `WIDTH` pixels wide, with the origin in the top left corner."""

    def __init__(self, height: float) -> None:
        from matplotlib.figure import Figure

        self.height = height
        self.figure = Figure(figsize=(WIDTH / 100, height / 100), dpi=100 * SCALE, facecolor=BACKGROUND)

    def axes(self, x: float, y: float, width: float, height: float) -> Axes:
        """Add empty axes, without frame, ticks and background."""
        left, bottom = x / WIDTH, 1 - (y + height) / self.height
        axes = self.figure.add_axes((left, bottom, width / WIDTH, height / self.height))
        axes.set_axis_off()
        return axes

    def text(self, x: float, y: float, text: str, **style: Any) -> None:
        self.figure.text(x / WIDTH, 1 - y / self.height, text, **style)


@dataclass(frozen=True)
class Tracks:
    """The optional tracks that all panels in a row show, so that they line up."""

    cuts: bool
    audio: bool

    @property
    def height(self) -> float:
        curves = 4 if self.audio else 3
        return TITLE + CUTS * self.cuts + FILM + curves * CURVE + MATRIX + (2 + curves) * SPACE + AXIS


@dataclass(frozen=True)
class Panel:
    """The plot of one video, at a scale of `pixels_per_second` pixels per second."""

    video: VideoTimeline
    pixels_per_second: float

    @property
    def width(self) -> float:
        return self.video.end_seconds * self.pixels_per_second

    def draw(self, canvas: Canvas, x: float, y: float, tracks: Tracks, *, with_names: bool) -> None:
        """Draw the panel with its top left corner at (x, y)."""
        self._draw_title(canvas, x, y)
        rows: list[tuple[float, Callable[[Axes, float], None], str, str]] = [
            (FILM, self._draw_filmstrip, "shots", "TransNetV2"),
            (CURVE, partial(self._draw_measure, "camera_motion", MOTION, MOTION_RANGE), "camera", "motion"),
            (CURVE, partial(self._draw_measure, "object_motion", MOTION, MOTION_RANGE), "object", "motion"),
            (CURVE, self._draw_labels, "top-1 class", f"if p ≥ {CONFIDENCE_THRESHOLD:.0%}"),
        ]
        if tracks.audio:
            rows.append((CURVE, self._draw_loudness, "audio", "loudness"))
        rows.append((MATRIX, self._draw_similarity, "similarity", "of frames;\ndark is similar"))
        first = top = y + TITLE + CUTS * tracks.cuts
        for height, draw, name, remark in rows:
            axes = canvas.axes(x, top, self.width, height)
            draw(axes, height)
            axes.set_xlim(0, self.video.end_seconds)
            if with_names:
                middle = top + height / 2 - 5 * remark.count("\n")
                canvas.text(x - 10, middle, name, ha="right", va="bottom", size=MEDIUM, color=INK)
                canvas.text(x - 10, middle + 2, remark, ha="right", va="top", size=SMALL, color=FAINT)
            top += height + SPACE
        self._draw_time_axis(canvas, x, top)
        self._draw_cuts(canvas, x, first, top - SPACE)

    def _draw_title(self, canvas: Canvas, x: float, y: float) -> None:
        video = self.video
        shots = pluralize(len(video.first_frames), "shot")
        details = [video.size, f"{video.frames.fps:.4g} fps", f"{video.end_seconds:.1f} s", shots]
        if not video.has_audio:
            details.append("no audio")
        canvas.text(x, y, video.path.name, va="top", size=LARGE, color=INK, weight="bold")
        canvas.text(x, y + 18, " · ".join(details), va="top", size=SMALL, color=FAINT)

    def _draw_filmstrip(self, axes: Axes, height: float) -> None:
        """Show one frame per tile, cropped to fit."""
        tiles = list(self.video.iter_tiles())
        gap = 1 / self.pixels_per_second  # one pixel
        thumbnails = _read_thumbnails(self.video.path, {tile.frame for tile in tiles})
        for tile in tiles:
            start, end = tile.start_seconds, tile.end_seconds
            cropped = _center_crop(thumbnails[tile.frame], (end - start) * self.pixels_per_second / height)
            axes.imshow(cropped, extent=(start, end - gap, 0, 1), aspect="auto")

    def _draw_labels(self, axes: Axes, height: float) -> None:
        from matplotlib.patheffects import withStroke

        probabilities = self.video.probabilities
        starts = self.video.frames.start_seconds
        axes.set_ylim(0, 1)
        axes.fill_between(starts, probabilities, step="post", color=LINE, linewidth=0)
        confident = np.where(probabilities >= CONFIDENCE_THRESHOLD, probabilities, 0)
        axes.fill_between(starts, confident, step="post", color=LABEL, linewidth=0)
        axes.axhline(CONFIDENCE_THRESHOLD, color=FAINT, linewidth=0.4, linestyle=(0, (4, 3)))
        best = best_label_per_class(self.video.labels)
        for label in best:
            end = max(other.end_seconds for other in self.video.labels if other.name == label.name)
            text = axes.text(end + 4 / self.pixels_per_second, 0.45, f"{label.name} {label.probability:.0%}")
            text.set(size=MEDIUM, color=LABEL, weight="bold", va="center")
            text.set_path_effects([withStroke(linewidth=2.5, foreground=BACKGROUND)])
        if not best:
            _draw_note(axes, f"none; most often {next(iter(self.video.top_labels))}")

    def _draw_measure(self, name: str, color: str, limits: tuple[float, float], axes: Axes, height: float) -> None:
        quality = self.video.quality
        assert quality is not None
        seconds = (quality.start_seconds + quality.end_seconds) / 2
        values = quality.measures[name].clip(*limits)
        axes.set_ylim(*limits)
        axes.fill_between(seconds, limits[0], values, color=color, alpha=0.25, linewidth=0)
        axes.plot(seconds, values, color=color, linewidth=0.8, clip_on=False)

    def _draw_loudness(self, axes: Axes, height: float) -> None:
        if self.video.has_audio:
            self._draw_measure("loudness", AUDIO, LOUDNESS_RANGE, axes, height)
        else:
            _draw_note(axes, "no audio")

    def _draw_similarity(self, axes: Axes, height: float) -> None:
        from matplotlib.colors import LinearSegmentedColormap

        matrix = self.video.similarities
        end = self.video.end_seconds
        apart = 2 * height / self.pixels_per_second  # the lag at the bottom edge, chosen so that diagonals run at 45°
        image = pairs_by_distance(matrix, self.video.frames.start_seconds, end, apart, round(2 * height))
        shades = LinearSegmentedColormap.from_list("similarity", SHADES)
        extent = (0, end, apart, 0)
        axes.imshow(image, extent=extent, aspect="auto", cmap=shades, vmin=float(matrix.min()), vmax=1)

    def _draw_time_axis(self, canvas: Canvas, x: float, y: float) -> None:
        for second in range(int(self.video.end_seconds) + 1):
            position = x + second * self.pixels_per_second
            text, anchor = (str(second), "center") if second else ("0 s", "left")
            canvas.text(position, y, text, ha=anchor, va="top", size=SMALL, color=FAINT)

    def _draw_cuts(self, canvas: Canvas, x: float, top: float, bottom: float) -> None:
        axes = canvas.axes(x, top - 3, self.width, bottom - top + 3)
        axes.set(xlim=(0, self.video.end_seconds), ylim=(0, 1))
        axes.vlines(self.video.cut_seconds, 0, 1, color=CUT, linewidth=0.8)
        for seconds in self.video.cut_seconds:
            position = x + seconds * self.pixels_per_second
            canvas.text(position, top - 4, f"{seconds:.2f}", ha="center", va="bottom", size=SMALL, color=CUT)


def pairs_by_distance(
    similarities: Similarity, starts: npt.NDArray[np.float64], end_seconds: float, apart_seconds: float, rows: int
) -> Similarity:
    """Rotate a (T, T) self-similarity matrix by 45° into a time-lag image of shape (rows, 4 T).

    A column holds the pairs of frames centered on one time. The lag grows from 0 in the first row to `apart_seconds` in
    the last. Pairs that reach outside the video are NaN.
    """
    columns = 4 * len(starts)
    middle = (np.arange(columns) + 0.5) / columns * end_seconds
    distance = (np.arange(rows)[:, None] + 0.5) / rows * apart_seconds
    first, second = middle - distance / 2, middle + distance / 2
    at_first, at_second = (np.searchsorted(starts, seconds, side="right") - 1 for seconds in (first, second))
    return np.where((first >= 0) & (second < end_seconds), similarities[at_first, at_second], np.nan)


def _draw_note(axes: Axes, text: str) -> None:
    axes.text(0, 0.5, text, size=SMALL, color=FAINT, va="center", transform=axes.transAxes)


def _center_crop(image: RGB, aspect_ratio: float) -> RGB:
    """Crop an image (H, W, 3) to the aspect ratio width / height."""
    height, width = image.shape[:2]
    if width > height * aspect_ratio:
        kept = max(1, round(height * aspect_ratio))
        return image[:, (width - kept) // 2 :][:, :kept]
    kept = max(1, round(width / aspect_ratio))
    return image[(height - kept) // 2 :][:kept]


def _arrange_in_rows(videos: Sequence[VideoTimeline], pixels_per_second: float) -> list[list[VideoTimeline]]:
    """Put as many videos side by side as fit."""
    rows: list[list[VideoTimeline]] = []
    right = float("inf")
    for video in videos:
        width = video.end_seconds * pixels_per_second
        if right + PANEL_GAP + width > WIDTH - RIGHT:
            rows.append([])
            right = LEFT - PANEL_GAP
        rows[-1].append(video)
        right += PANEL_GAP + width
    return rows


def _choose_tracks(row: Sequence[Panel]) -> Tracks:
    return Tracks(
        cuts=any(panel.video.cut_seconds for panel in row),
        audio=any(panel.video.has_audio for panel in row),
    )


def _read_thumbnails(path: Path, indices: Collection[int]) -> dict[int, RGB]:
    """Return the frames at these indices, uint8 (H, W, 3), in their original aspect ratio."""
    from PIL import Image

    thumbnails = {}
    with open_source(path) as source:
        for index, frame in enumerate(iter_frames(source)):
            if index in indices:
                image = Image.fromarray(frame.rgb)
                height = round(THUMBNAIL_WIDTH * image.height / image.width)
                thumbnails[index] = np.asarray(image.resize((THUMBNAIL_WIDTH, height)))
    return thumbnails
