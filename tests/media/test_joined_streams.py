"""Joined MPEG streams keep their audio and their video together. In each part, a flash and a beep coincide."""

from pathlib import Path
from typing import Any

import numpy as np
import pytest

from support.media.ffmpeg_cli import ffmpeg, needs_ffmpeg
from video_features import open_video

pytestmark = needs_ffmpeg

FPS, RATE = 25, 8000
FLASH = "color=black:s=32x32:r=25:d=2,drawbox=c=white:t=fill:enable=between(n\\,25\\,29)"
BEEP = "aevalsrc=0.5*sin(2*PI*1000*t)*between(t\\,1\\,1.2):s=48000"


def write_part(path: Path, audio_seconds: float, options: str = "-c:v libx264 -c:a aac") -> bytes:
    ffmpeg(f"-f lavfi -i {FLASH} -f lavfi -i {BEEP}:d={audio_seconds} {options}", path)
    return path.read_bytes()


def list_onsets(is_on: Any) -> Any:
    return np.flatnonzero(is_on[1:] & ~is_on[:-1]) + 1


def measure_delays(path: Path, **settings: Any) -> Any:
    """Return by how many seconds each beep follows its flash."""
    with open_video(path, **settings) as video:
        flashes = video.start_seconds + list_onsets(np.array([frame.mean() > 128 for frame in video])) / FPS
        audio = video.get_audio(RATE)
    loudness = np.abs(audio[: len(audio) // 80 * 80]).reshape(-1, 80).max(axis=1)
    return list_onsets(loudness > 0.2) * 80 / RATE - flashes


@pytest.mark.sample(quick=2)
@pytest.mark.parametrize(
    ("name", "audio_seconds", "options"),
    [
        ("a.ts", 2, "-c:v libx264 -c:a aac"),
        ("a.ts", 1.4, "-c:v libx264 -c:a aac"),
        ("a.ts", 2.7, "-c:v libx264 -c:a ac3"),
        ("a.mpg", 2.2, "-c:v mpeg2video -bf 2 -c:a mp2"),
    ],
    ids=["padding", "shorter audio", "longer audio", "program stream"],
)
def test_audio_stays_with_the_video(name: str, audio_seconds: float, options: str, tmp_path: Path) -> None:
    path = tmp_path / name
    path.write_bytes(write_part(path, audio_seconds, options) * 20)
    delays = measure_delays(path)
    assert len(delays) == 20
    assert np.abs(delays).max() < 0.13


def test_time_range_of_a_late_part_has_its_own_audio(tmp_path: Path) -> None:
    path = tmp_path / "a.ts"
    path.write_bytes(write_part(path, 2.3) * 6)
    with open_video(path, start_seconds=10.9, end_seconds=11.4) as video:
        assert np.abs(video.get_audio(RATE)).max() > 0.4


def test_as_stored_appends_the_samples_as_ffmpeg_does(tmp_path: Path) -> None:
    path = tmp_path / "a.ts"
    path.write_bytes(write_part(path, 2.3) * 6)
    expected = np.frombuffer(ffmpeg("-i", path, f"-ar {RATE} -f f32le -"), np.float32)
    with open_video(path, as_stored=True) as video:
        assert len(video.get_audio(RATE)) == pytest.approx(len(expected), abs=2)
