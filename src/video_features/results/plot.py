"""Plots features over time with Matplotlib."""

import textwrap
from typing import TYPE_CHECKING

import numpy as np

from .class_names import shorten_class_names
from .lanes import Lane, LaneBuilder
from .vectors import FeaturesLike

if TYPE_CHECKING:
    from matplotlib.axes import Axes
    from matplotlib.figure import Figure

MAX_PLOT_BINS = 2000
FIGURE_WIDTH, STRIP_HEIGHT, CURVE_HEIGHT = 9.0, 0.45, 1.1  # inches
LANE_GAP, TITLE_AND_AXIS_HEIGHT = 0.3, 0.6  # inches
CAPTION_HEIGHT = 0.2  # inches
CURVE_LABEL_WIDTH = 18  # characters
TITLE_COLOR, LABEL_COLOR = "#24292f", "#656d76"
COLOR_CAPTION = (
    "Similar colors mean similar embeddings: their first three principal components are red, green and blue."
)


def plot_features(features: FeaturesLike, title: str) -> Figure:
    from .pyplot_figure import create_pyplot_figure

    lanes = LaneBuilder(features).build(MAX_PLOT_BINS)
    return draw_lanes(create_pyplot_figure(), lanes, title)


def draw_lanes(figure: Figure, lanes: list[Lane], title: str) -> Figure:
    """Draw lanes below each other, with a shared time axis."""
    heights = [CURVE_HEIGHT if lane.curves else STRIP_HEIGHT for lane in lanes]
    height = sum(heights) + LANE_GAP * len(lanes) + TITLE_AND_AXIS_HEIGHT
    if any(lane.colors is not None for lane in lanes):
        figure.supxlabel(COLOR_CAPTION, fontsize=8, color=LABEL_COLOR)
        height += CAPTION_HEIGHT
    figure.set_size_inches(FIGURE_WIDTH, height)
    figure.set_layout_engine("constrained")
    grid = figure.subplots(len(lanes), 1, sharex=True, squeeze=False, height_ratios=heights)
    for lane, axes in zip(lanes, grid[:, 0], strict=True):
        axes.spines[["top", "right", "left"]].set_visible(False)
        axes.tick_params(colors=LABEL_COLOR, labelsize=8)
        if lane.unit == "probability":
            _draw_classes(figure, axes, lane)
        elif lane.curves:
            _draw_curve(axes, lane)
        elif lane.layers:
            _draw_windows(axes, lane)
        else:
            _draw_color_strip(axes, lane)
    # parse_math=False: a file name such as `cost $5.mp4` is not a formula.
    grid[0, 0].set_title(title, loc="left", fontsize=10, color=TITLE_COLOR, parse_math=False)
    grid[-1, 0].set_xlabel("seconds", fontsize=8, color=LABEL_COLOR)
    return figure


def _draw_color_strip(axes: Axes, lane: Lane) -> None:
    assert lane.colors is not None
    opacity = np.where(lane.colors.any(axis=1), 255, 0).astype(np.uint8)  # black marks a gap
    axes.pcolormesh(lane.edges, [0, 1], np.column_stack([lane.colors, opacity])[None], rasterized=True)
    axes.set_yticks([0.5], [lane.key], parse_math=False)
    axes.tick_params(axis="y", length=0)


def _draw_windows(axes: Axes, lane: Lane) -> None:
    assert lane.layers is not None
    for layer, windows in enumerate(lane.layers):
        spans = [(start, end - start) for start, end in windows.tolist()]
        axes.broken_barh(spans, (-layer - 0.8, 0.6), color=LABEL_COLOR)
    axes.set_yticks([-len(lane.layers) / 2], [lane.key])
    axes.tick_params(axis="y", length=0)


def _draw_classes(figure: Figure, axes: Axes, lane: Lane) -> None:
    """Draw a heat map of probabilities, with one row per class."""
    rows = -np.arange(len(lane.curves) + 1)
    mesh = axes.pcolormesh(lane.edges, rows, list(lane.curves.values()), cmap="Blues", vmin=0, vmax=1, rasterized=True)
    axes.set_yticks(rows[1:] + 0.5, list(shorten_class_names(lane.curves).values()), parse_math=False)
    axes.tick_params(axis="y", length=0)
    colorbar = figure.colorbar(mesh, ax=axes, pad=0.01, aspect=10)
    colorbar.set_label(lane.unit, fontsize=8, color=LABEL_COLOR)
    colorbar.ax.tick_params(colors=LABEL_COLOR, labelsize=8)


def _draw_curve(axes: Axes, lane: Lane) -> None:
    ((label, values),) = lane.curves.items()
    axes.stairs(values, lane.edges, baseline=None, linewidth=1.2, capstyle="projecting", clip_on=False)
    title = f"{label}, {lane.unit}" if lane.unit else label
    axes.set_ylabel(textwrap.fill(title, CURVE_LABEL_WIDTH), fontsize=8, color=LABEL_COLOR)
    if lane.axis_max is not None:
        axes.set_ylim(0, lane.axis_max)
    elif not (values < 0).any():  # loudness is negative
        axes.set_ylim(bottom=0)
