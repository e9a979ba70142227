"""Videos with a painted rectangle, and a model that finds the rectangle by its color."""

import re
from pathlib import Path
from typing import Any

import numpy as np
import numpy.typing as npt

import video_features as vf
from support.media.clean_aperture import with_clean_aperture
from support.media.ffmpeg_cli import ffmpeg
from video_features.models.base import VideoModel

MARKUP = "<img src=x onerror=alert(1)>"
# A red rectangle on gray, which moves after the first of two seconds.
SOURCE = (
    "-f lavfi -i color=gray:s=640x360:r=10:d=2 -vf "
    "drawbox=100:60:160:120:red:fill:enable='lt(t,1)',drawbox=340:180:200:100:red:fill:enable='gte(t,1)'"
)
H264_SLICE = rb"\x00\x00\x01[\x41\x65]"
ROTATION_SEI = bytes.fromhex("000001 06 2f 03 080009 80")  # a display orientation of 90°
# {kind: the pixel aspect ratio, the rotation, the settings of the extraction}
KINDS: dict[str, tuple[str, int, dict[str, Any]]] = {
    "plain": ("1", 0, {}),
    "rotated": ("1", 90, {}),
    "anamorphic": ("4/3", 0, {}),
    "preview": ("4/3", 270, {}),
    "square_pixels": ("3/4", 90, {"square_pixels": True}),
    "region": ("1", 0, {"box": (60, 40, 520, 280)}),
    "upside_down": ("1", 180, {}),
}


def find_edges(mask: npt.NDArray[np.bool_]) -> list[int]:
    """Return the left, top, right and bottom of the true pixels."""
    rows, columns = np.nonzero(mask)
    return [columns.min(), rows.min(), columns.max() + 1, rows.max() + 1]


def find_red(image: Any) -> list[int]:
    red, green, blue = np.moveaxis(np.asarray(image, int)[..., :3], -1, 0)
    return find_edges((red - green > 120) & (red - blue > 120) & (green < 90))


class Painted(VideoModel):
    """Each second has the rectangle, and after it a decoy whose box was not measured."""

    name = "painted"

    def read(self, video: Any) -> Any:
        return [video.get_frames_played_at([seconds])[0] for seconds in (0.5, 1.5)]  # their sizes may differ

    def compute(self, model: Any, frames: Any) -> dict[str, Any]:
        first, second = map(find_red, frames)
        boxes = np.array([first, [np.nan] * 4, second, [np.nan] * 4])
        return {
            "start_seconds": [0, 0, 1, 1],
            "end_seconds": [1, 1, 2, 2],
            "embedding": [[1.0, 0, 0], [0, 0, 1], [0.6, 0.8, 0], [0, 0, 1]],
            "box": boxes,
            "keypoints": boxes.reshape(4, 2, 2).mean(axis=1, keepdims=True),  # the center
            "texts": [MARKUP, "decoy", "moved", "decoy"],
        }


def write_changing_video(change: str, folder: Path) -> Path:
    """Write `SOURCE` with another "resolution" from 0.8 s to 1.8 s, or with a rotation in the H.264 stream."""
    encoding = "-pix_fmt yuv420p -c:v libx264 -preset ultrafast -f h264 -"
    if change == "resolution":
        parts = [(0, 0.8, "640:360"), (0.8, 1.8, "960:720"), (1.8, 2, "640:360")]
        stream = b"".join(ffmpeg(f"{SOURCE},trim={a}:{b},scale={size},setsar=1", encoding) for a, b, size in parts)
    else:
        count = 1 if change == "rotation of one frame" else 0
        stream = re.sub(H264_SLICE, lambda start: ROTATION_SEI + start[0], ffmpeg(SOURCE, encoding), count=count)
    (folder / "a.h264").write_bytes(stream)
    ffmpeg("-r 10 -i", folder / "a.h264", "-c copy", folder / "a.mp4")
    return folder / "a.mp4"


def extract_painted(kind: str, folder: Path, *, is_cropped: bool = False, as_stored: bool = False) -> Path:
    """Write a video of one of the `KINDS`, and return the output folder with its detections."""
    aspect, rotation, settings = KINDS[kind]
    upright, video = folder / "upright.mp4", folder / "a.mp4"
    codec = "mpeg4 -q:v 2" if kind == "preview" else "libx264 -preset ultrafast"
    ffmpeg(f"{SOURCE},setsar={aspect} -pix_fmt yuv420p -c:v {codec}", upright)
    if b"display_rotation" in ffmpeg("-h full"):
        ffmpeg(f"-display_rotation {rotation} -i", upright, "-c copy", video)
    else:  # before FFmpeg 6
        ffmpeg("-i", upright, f"-c copy -metadata:s:v rotate={rotation}", video)
    if is_cropped:  # keeps 560 × 300 pixels, from (60, 20)
        video.write_bytes(with_clean_aperture(video.read_bytes(), 560, 1, 300, 1, 20, 1, -10, 1))
    (outcome,) = vf.extract(video, Painted, output=folder / "out", device="cpu", as_stored=as_stored, **settings)
    assert outcome.status == "done", outcome.reason
    return folder / "out"
