"""Multipart MJPEG, as saved from an IP camera: no length, no index, and often no proper end."""

from pathlib import Path

import pytest

from support.media.ffmpeg_cli import ffmpeg
from video_features import extract, plan

pytestmark = pytest.mark.usefixtures("installed_families")


@pytest.mark.sample(quick=1)
@pytest.mark.parametrize("missing_bytes", [0, 4, 12, 300])
def test_extraction_total_and_dry_run(tmp_path: Path, missing_bytes: int) -> None:
    data = ffmpeg("-f lavfi -i testsrc2=s=64x48:r=25:d=2 -c:v mjpeg -pix_fmt yuvj420p -f mpjpeg -")
    path = tmp_path / "camera.mjpg"
    path.write_bytes(data[: len(data) - missing_bytes])
    (planned,) = plan(path, "colour", extraction_total=5, source_fps=25)
    assert planned.shapes == {"colour": {"colour": (5, 5)}}
    (outcome,) = extract(path, "colour", extraction_total=5, source_fps=25)
    assert outcome.features is not None, outcome.reason
    assert outcome.features.start_seconds.tolist() == pytest.approx([0, 0.4, 0.8, 1.2, 1.6], abs=0.04)
    (planned,) = plan(path, "colour", source_fps=25)
    assert planned.frames == {"colour": 50}
