"""Footage with known camera motion, object motion, blur and bars, rendered by Pillow from a real frame."""

from functools import cache

import av
import numpy as np
import numpy.typing as npt
from PIL import Image

from video_features.cli.demo import packaged_video

Frames = npt.NDArray[np.uint8]


@cache
def photo(name: str = "bigbuckbunny", index: int = 60) -> Image.Image:
    """Return a frame of a demo video, at 1280 × 720."""
    with av.open(str(packaged_video(name))) as container:
        frame = next(frame for number, frame in enumerate(container.decode(video=0)) if number == index)
    return frame.to_image().resize((1280, 720), Image.Resampling.LANCZOS)


def film(
    image: Image.Image | None = None,
    *,
    seconds: float = 1,
    fps: int = 5,
    size: tuple[int, int] = (640, 360),
    pan: float = 0,
    zoom: float = 0,
    box_speed: float | None = None,
    box_side: float = 0.4,
) -> Frames:
    """Film the middle of a still image. Lengths are in frame heights, and speeds per second.

    Args:
        zoom: The growth rate of the scale.
        box_speed: If given, a textured square crosses the scene at this speed.
    """
    image, (width, height), frames = image or photo(), size, []
    box = photo("bikes", 160).crop((500, 100, 900, 500)).resize((round(box_side * height),) * 2)
    for time in np.arange(round(seconds * fps)) / fps:
        half = 200 / np.exp(zoom * time)  # half of the visible height, in pixels of the image
        x = 640 + 400 * pan * (time - seconds / 2)
        area = (x - half * width / height, 360 - half, x + half * width / height, 360 + half)
        frame = image.resize(size, Image.Resampling.BICUBIC, box=area)
        if box_speed is not None:
            frame.paste(box, (round((0.3 + (box_speed - pan) * time) * height), round(0.3 * height)))
        frames.append(np.asarray(frame))
    return np.stack(frames)


def with_bars(frames: Frames, top: int = 0, bottom: int = 0, left: int = 0, right: int = 0) -> Frames:
    return np.pad(frames, [(0, 0), (top, bottom), (left, right), (0, 0)])
