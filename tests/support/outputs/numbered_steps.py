"""A video whose frames show their numbers, and models that save one time step per frame."""

from collections.abc import Sequence
from fractions import Fraction
from pathlib import Path
from typing import Any

import numpy as np

import video_features as vf
from support.media.ffmpeg_cli import ffmpeg
from video_features.models.base import VideoModel

LEVELS_PER_FRAME = 4  # frame k is gray, with the level 4 k


def read_number(image: Any) -> int:
    return round(np.asarray(image)[8, 8, 1] / LEVELS_PER_FRAME)


def extract_numbered(folder: Path, rate: str, numbers: Sequence[int], *, with_boxes: bool = False) -> Path:
    """Write `a.mp4`, and return a folder in which its frame k has the text "frame k", without a duration.

    Frame k starts at k / `rate`, so a gap in the `numbers` makes the frame rate variable. With `with_boxes`, frame k
    also has the box "box k" and the score k, until the next frame.
    """
    num_frames = len(numbers)
    edges = [float(number / Fraction(rate)) for number in (*numbers, numbers[-1] + 1)]

    class Texts(VideoModel):
        name = "numbers"

        def read(self, video: Any) -> Any:
            return edges[:-1]

        def compute(self, model: Any, starts: Any) -> dict[str, Any]:
            texts = [f"frame {number}" for number in numbers]
            return {"start_seconds": starts, "end_seconds": starts, "embedding": np.eye(num_frames), "texts": texts}

    class Boxes(Texts):
        name = "numbered_boxes"

        def compute(self, model: Any, starts: Any) -> dict[str, Any]:
            boxes, texts = np.tile([20.0, 20, 40, 40], (num_frames, 1)), [f"box {number}" for number in numbers]
            values = {"score": np.array(numbers, float), "box": boxes, "texts": texts}
            return {"start_seconds": starts, "end_seconds": edges[1:], **values}

    is_dropped = "+".join(["0", *(f"eq(n\\,{number})" for number in range(numbers[-1]) if number not in numbers)])
    frames = f"color=s=64x48:r={rate},format=gbrp,geq=r=4*N:g=4*N:b=4*N,select=not({is_dropped})"
    ffmpeg(f"-f lavfi -i {frames} -fps_mode vfr -frames:v {num_frames} -pix_fmt yuv420p -crf 1", folder / "a.mp4")
    for model in (Texts, Boxes) if with_boxes else (Texts,):
        (outcome,) = vf.extract(folder / "a.mp4", model, output=folder / "out", device="cpu")
        assert outcome.status == "done", outcome.reason
    return folder / "out"
