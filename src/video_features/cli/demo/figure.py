"""Draws the demo's figure. The videos lie side by side on one time scale, and each query has a row:

             a.mp4                      b.mp4
             [frame][frame][frame]      [frame][frame]
[best frame] "a query"
             ▂▂▃██▃▂▂▂▂▃▃▂▂▂▂▂▂▂▂▂      ▁▁▂▂▁▁▁▁▁▁▂▁▁▁
"""

from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Any

import numpy as np

from ...inputs.open_video import open_video
from ...media import RGB
from .demo_search import QueryResult

if TYPE_CHECKING:
    from matplotlib.axes import Axes

# Lengths are in pixels of the canvas.
WIDTH, SCALE = 800, 2  # saved at twice the size, for high-DPI screens
MARGIN, GAP = 14, 10
BEST_FRAME_WIDTH = 128
TITLE_HEIGHT, FILM_HEIGHT, CURVE_HEIGHT, AXIS_HEIGHT = 20, 52, 52, 16
ROW_HEIGHT = GAP + TITLE_HEIGHT + CURVE_HEIGHT
TILE_WIDTH = 52  # approximate: the tiles are stretched to fill the video's column
CURVE_HEADROOM = 0.12  # below the lowest score and above the highest, as a share of their difference

BACKGROUND, INK, FAINT, PANEL = "#fcfbf9", "#24292f", "#656d76", "#f1eee8"
QUERY_COLORS = ("#bc4c00", "#0969da", "#1a7f37")
LARGE, SMALL = 9.5, 7.2  # font sizes in points; 1 point is 1.4 pixels


@dataclass(frozen=True)
class VideoColumn:
    """Where a video lies on the canvas."""

    path: Path
    duration_seconds: float
    left: float
    width: float


class Canvas:
    """A drawing area that is `WIDTH` pixels wide, with the origin in the top left corner."""

    def __init__(self, height: float) -> None:
        from matplotlib.figure import Figure

        self.height = height
        self.figure = Figure(figsize=(WIDTH / 100, height / 100), dpi=100 * SCALE, facecolor=BACKGROUND)

    def add_axes(self, x: float, y: float, width: float, height: float) -> Axes:
        """Add empty axes, without frame, ticks and background."""
        left, bottom = x / WIDTH, 1 - (y + height) / self.height
        axes = self.figure.add_axes((left, bottom, width / WIDTH, height / self.height))
        axes.set_axis_off()
        return axes

    def add_text(self, x: float, y: float, text: str, **style: Any) -> None:
        self.figure.text(x / WIDTH, 1 - y / self.height, text, va="top", **style)

    def add_image(self, x: float, y: float, width: float, height: float, image: RGB) -> None:
        """Fill a rectangle with the center of an image."""
        self.add_axes(x, y, width, height).imshow(_center_crop(image, width / height), aspect="auto")


def draw_figure(results: Sequence[QueryResult], model_title: str, path: Path) -> None:
    """Save the figure as a PNG that is 1600 pixels wide."""
    columns = _arrange_videos(results[0])
    rows_top = MARGIN + TITLE_HEIGHT + FILM_HEIGHT
    axis_top = rows_top + ROW_HEIGHT * len(results) + 4
    canvas = Canvas(axis_top + AXIS_HEIGHT + 4)
    canvas.add_text(MARGIN, MARGIN, model_title, size=LARGE, color=INK, weight="bold")
    legend = "Curves: the similarity\nof frames and query.\nShaded: the best hit."
    canvas.add_text(MARGIN, MARGIN + TITLE_HEIGHT, legend, size=SMALL, color=FAINT, linespacing=1.5)
    for column in columns:
        _draw_filmstrip(canvas, column, MARGIN)
        _draw_time_axis(canvas, column, axis_top)
    for index, result in enumerate(results):
        color = QUERY_COLORS[index % len(QUERY_COLORS)]
        _draw_query(canvas, columns, result, rows_top + index * ROW_HEIGHT + GAP, color)
    canvas.figure.savefig(path, format="png")


def _arrange_videos(result: QueryResult) -> list[VideoColumn]:
    durations = {video: steps[-1].end_seconds for video, steps in result.steps.items()}
    left: float = MARGIN + BEST_FRAME_WIDTH + GAP
    total_width = WIDTH - MARGIN - left - GAP * (len(durations) - 1)
    pixels_per_second = total_width / sum(durations.values())
    columns = []
    for video, seconds in durations.items():
        width = seconds * pixels_per_second
        columns.append(VideoColumn(video, seconds, left, width))
        left += width + GAP
    return columns


def _draw_filmstrip(canvas: Canvas, column: VideoColumn, top: float) -> None:
    """Draw the video's name above a row of thumbnails. Each thumbnail is the middle frame of the time that it spans."""
    canvas.add_text(column.left, top + 3, column.path.name, size=SMALL, color=INK)
    num_tiles = max(1, round(column.width / TILE_WIDTH))
    tile_width = column.width / num_tiles
    middle_seconds = (np.arange(num_tiles) + 0.5) / num_tiles * column.duration_seconds
    with open_video(column.path) as video:
        frames = video.get_frames_played_at(middle_seconds)
    for index, frame in enumerate(frames):
        canvas.add_image(column.left + index * tile_width, top + TITLE_HEIGHT, tile_width - 1, FILM_HEIGHT, frame)


def _draw_time_axis(canvas: Canvas, column: VideoColumn, top: float) -> None:
    canvas.add_text(column.left, top, "0 s", size=SMALL, color=FAINT)
    for second in range(1, round(column.duration_seconds)):
        x = column.left + second / column.duration_seconds * column.width
        canvas.add_text(x, top, str(second), ha="center", size=SMALL, color=FAINT)


def _draw_query(canvas: Canvas, columns: Sequence[VideoColumn], result: QueryResult, top: float, color: str) -> None:
    """Draw the best frame, the query, and its scores in each video. The curves share one scale."""
    hit = result.best_hit
    with open_video(result.video) as video:
        (best_frame,) = video.get_frames_played_at([hit.best_seconds])
    canvas.add_image(MARGIN, top, BEST_FRAME_WIDTH, TITLE_HEIGHT + CURVE_HEIGHT, best_frame)
    canvas.add_text(columns[0].left, top + 1, result.title, size=LARGE, color=color, weight="bold")
    caption = f"{result.video.name}, {hit.start_seconds:.1f} to {hit.end_seconds:.1f} s, score {hit.score:.3f}"
    canvas.add_text(WIDTH - MARGIN, top + 4, caption, ha="right", size=SMALL, color=FAINT)

    all_scores = [step.score for steps in result.steps.values() for step in steps]
    headroom = CURVE_HEADROOM * (max(all_scores) - min(all_scores))
    for column in columns:
        steps = result.steps[column.path]
        edges = [*(step.start_seconds for step in steps), column.duration_seconds]
        scores = [step.score for step in steps]
        axes = canvas.add_axes(column.left, top + TITLE_HEIGHT, column.width, CURVE_HEIGHT)
        axes.axvspan(0, column.duration_seconds, color=PANEL, linewidth=0)
        if column.path == result.video:
            axes.axvspan(hit.start_seconds, hit.end_seconds, color=color, alpha=0.25, linewidth=0)
        axes.stairs(scores, edges, baseline=None, color=color, linewidth=1.1)
        axes.set_xlim(0, column.duration_seconds)
        axes.set_ylim(min(all_scores) - headroom, max(all_scores) + headroom)


def _center_crop(image: RGB, aspect_ratio: float) -> RGB:
    """Crop an image (H, W, 3) to the aspect ratio width / height."""
    height, width = image.shape[:2]
    kept_width = min(width, round(height * aspect_ratio))
    kept_height = min(height, round(width / aspect_ratio))
    top, left = (height - kept_height) // 2, (width - kept_width) // 2
    return image[top : top + kept_height, left : left + kept_width]
