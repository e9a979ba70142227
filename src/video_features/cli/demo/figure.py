"""Lays out the demo figure: one panel per video, all on the same time scale."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

from ...storage import Storage
from .canvas import SCALE, WIDTH, Canvas
from .panel import GUTTER, Panel, Tracks
from .video_timeline import VideoTimeline

LEFT, RIGHT, TOP, BOTTOM, BETWEEN, GAP = 14 + GUTTER, 20, 14, 4, 14, 24


def draw_figure(videos: Sequence[VideoTimeline], path: Path) -> None:
    """Save the figure as a PNG that is 1600 pixels wide."""
    per_second = (WIDTH - LEFT - RIGHT) / max(video.end_seconds for video in videos)
    rows = [[Panel(video, per_second) for video in row] for row in _rows(videos, per_second)]
    tracks = [_tracks(row) for row in rows]
    canvas = Canvas(TOP + sum(each.height for each in tracks) + BETWEEN * (len(rows) - 1) + BOTTOM)
    y = float(TOP)
    for row, row_tracks in zip(rows, tracks, strict=True):
        x = float(LEFT)
        for panel in row:
            panel.draw(canvas, x, y, row_tracks, with_names=panel is row[0])
            x += panel.width + GAP
        y += row_tracks.height + BETWEEN
    canvas.figure.savefig(path, format="png")


def is_demo_figure(storage: Storage, name: str) -> bool:
    """Recognize the figure by the width and the software in its PNG header."""
    header = storage.read(name, 200)
    return b"IHDR" + (WIDTH * SCALE).to_bytes(4, "big") in header and b"Matplotlib" in header


def _rows(videos: Sequence[VideoTimeline], per_second: float) -> list[list[VideoTimeline]]:
    """Put as many videos side by side as fit."""
    rows: list[list[VideoTimeline]] = []
    right = float("inf")
    for video in videos:
        width = video.end_seconds * per_second
        if right + GAP + width > WIDTH - RIGHT:
            rows.append([])
            right = LEFT - GAP
        rows[-1].append(video)
        right += GAP + width
    return rows


def _tracks(row: Sequence[Panel]) -> Tracks:
    return Tracks(
        cuts=any(panel.video.cut_seconds for panel in row),
        audio=any(panel.video.has_audio for panel in row),
    )
