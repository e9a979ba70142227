"""Sources for `cut`, and what the ffmpeg and ffprobe commands find in its clips."""

import json
import subprocess
from fractions import Fraction
from pathlib import Path
from typing import Any

import numpy as np

from support.media.ffmpeg_cli import ffmpeg
from support.media.numbered_frames import BITS, numbered, read_index
from support.programs import require_program
from video_features import SegmentRow, cut

H264 = "-c:v libx264 -pix_fmt yuv420p -preset veryfast -threads 1 -x264opts cpu-independent=1"  # see make_reproducible


def write_numbered(path: Path, count: int = 100, rate: object = 25, options: str = f"{H264} -g 20") -> Path:
    """Encode frames that show their index. `options` may begin with further inputs."""
    frames = np.stack(numbered(count)).tobytes()
    ffmpeg(f"-f rawvideo -pix_fmt rgb24 -s {8 * BITS}x32 -r {rate} -i - {options}", path, stdin=frames)
    return path


def read_numbers(path: Path | None) -> list[int]:
    """Return the index that each displayed frame shows. Any decoding error fails the test."""
    assert path is not None
    data = ffmpeg("-xerror -threads 1 -i", path, "-an -vsync passthrough -f rawvideo -pix_fmt rgb24 -")
    return [int(read_index(frame)[0]) for frame in np.frombuffer(data, np.uint8).reshape(-1, 32, 8 * BITS, 3)]


def probe(path: Path | None, *options: str) -> Any:
    require_program("ffprobe")
    words = ["ffprobe", "-v", "error", "-of", "json", "-show_streams", "-show_format", *options, str(path)]
    done = subprocess.run(words, capture_output=True, text=True, check=True)
    assert not done.stderr
    return json.loads(done.stdout)


def read_times(path: Path | None) -> list[float]:
    """Return the start of each frame, counted from the start of the file."""
    found = probe(path, "-select_streams", "v", "-show_entries", "frame=best_effort_timestamp")
    tick, start = Fraction(found["streams"][0]["time_base"]), float(found["format"].get("start_time", 0))
    return [max(0.0, float(frame["best_effort_timestamp"] * tick) - start) for frame in found["frames"]]


def read_audio(path: Path | None, channels: int = 1, rate: int = 48_000) -> Any:
    """Return samples (n, channels) on the file's timeline."""
    assert path is not None
    data = ffmpeg("-i", path, f"-vn -af aresample={rate}:async=1:first_pts=0:min_hard_comp=0.002 -f f32le -")
    return np.frombuffer(data, np.float32).reshape(-1, channels)


def cut_one(
    source: Path | str, into: Path, start: float | None = None, end: float | None = None, **options: Any
) -> Path:
    (clip,) = cut([SegmentRow(str(source), start, end)], output=into, progress=False, **options)
    assert clip.file is not None, clip.reason
    return clip.file
