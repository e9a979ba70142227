"""Videos of one white square, which show whether a reader restores the shape of the frames."""

from pathlib import Path
from typing import Any

from support.media.ffmpeg_cli import ffmpeg


def square(width: int = 256, height: int = 144, seconds: float = 0.4) -> str:
    """Return the input arguments. Further filters may be appended after a comma."""
    box = f"drawbox=x={width // 2 - 30}:y={height // 2 - 30}:w=60:h=60:c=white:t=fill"
    return f"-f lavfi -i color=black:s={width}x{height}:r=25:d={seconds},{box}"


def measure_square(frame: Any) -> float:
    """Return the width of the white area, divided by its height."""
    is_white = frame[..., 1] > 128
    return float(is_white.any(axis=0).sum() / is_white.any(axis=1).sum())


def write_shape_change(path: Path, *widths: int) -> Path:
    """Write parts of 2 s that are all stored at 176 × 144, and are displayed at these widths."""
    for index, width in enumerate(widths):
        encoder = f"-aspect {width}:144 -c:v mpeg2video -q:v 2"
        ffmpeg(f"{square(width, seconds=2)},scale=176:144 {encoder}", path.with_name(f"{index}.ts"))
    parts = path.with_name("parts.txt")
    parts.write_text("".join(f"file {index}.ts\n" for index in range(len(widths))))
    ffmpeg("-f concat -i", parts, "-c copy", path)
    return path


def write_moving_bar(path: Path, options: str, scan: str = "tff") -> Path:
    """Write a vertical bar that moves between the two fields of each frame."""
    bar = "color=black:s=192x96:r=50:d=0.4,geq=lum='if(between(X,6*N,6*N+20),235,16)':cb=128:cr=128"
    ffmpeg(f"-f lavfi -i {bar},interlace=scan={scan}:lowpass=off {options}", path)
    return path


def is_combed(frame: Any) -> bool:
    green = frame[..., 1].astype(int)
    return bool((abs(green[40] - green[41]) > 100).any())
