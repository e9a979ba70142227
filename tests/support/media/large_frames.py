"""Short videos with large frames, and a count of the work that they cause."""

from typing import Any

import numpy as np
import pytest
from PIL import Image

from support.media.ffmpeg_cli import ffmpeg
from video_features.media.encoding import video_encoder
from video_features.media.rendering import renderer

TO_HLG = "format=gbrp,zscale=tin=bt709:pin=bt709:t=arib-std-b67:p=bt2020:m=bt2020nc:r=tv:npl=203"
HLG = f"-vf {TO_HLG} -pix_fmt yuv420p10le -color_trc arib-std-b67 -color_primaries bt2020 -colorspace bt2020nc"
ANAMORPHIC = "-vf setsar=4/3"


def write_scene(name: str, arguments: str = "", size: str = "1280x720") -> str:
    """Write two frames of smooth random colors."""
    width, height = map(int, size.split("x"))
    colors = np.random.default_rng(0).integers(40, 210, (18, 32, 3), np.uint8)
    scene = Image.fromarray(colors).resize((width, height), Image.Resampling.BICUBIC)
    encoder = "-c:v libx264 -preset ultrafast -crf 12 -pix_fmt yuv420p"
    ffmpeg(f"-f rawvideo -pix_fmt rgb24 -s {size} -i -", encoder, arguments, name, stdin=scene.tobytes() * 2)
    return name


def count_tone_mapped_pixels(monkeypatch: pytest.MonkeyPatch) -> list[int]:
    """Return a list that gets the number of pixels of each call of `tone_map`."""
    counts = []
    tone_map = renderer.tone_map

    def record(pixels: Any, *arguments: Any) -> Any:
        counts.append(pixels.shape[0] * pixels.shape[1])
        return tone_map(pixels, *arguments)

    monkeypatch.setattr(renderer, "tone_map", record)
    monkeypatch.setattr(video_encoder, "tone_map", record)
    return counts
