"""Decodes the frames that the demo figure shows."""

from __future__ import annotations

from collections.abc import Collection
from pathlib import Path

import numpy as np

from ...media import RGB, iter_frames, open_source

THUMBNAIL_WIDTH = 480


def read_thumbnails(path: Path, indices: Collection[int]) -> dict[int, RGB]:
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
