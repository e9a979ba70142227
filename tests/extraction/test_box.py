"""`box` gives every visual feature a region of the displayed frame."""

from pathlib import Path
from typing import Any

import numpy as np
import pytest

from support.media.ffmpeg_cli import ffmpeg, needs_ffmpeg
from support.media.media_files import write_video
from support.models.transparent_models import Pixels
from video_features import MediaError, SettingsError, load, plan
from video_features.runtimes import pytorch

NOISE = np.random.default_rng(0).integers(0, 256, (6, 32, 48, 3), np.uint8)


def read_pixels(source: Any, **settings: Any) -> np.ndarray:
    """Return the 4 × 4 pixels that the model gets, as (N, 4, 4, 3)."""
    features = load(Pixels, device="cpu", mean=0, std=1, **settings).extract(source, source_fps=2)
    return np.rint(255 * features.embeddings).reshape(-1, 3, 4, 4).transpose(0, 2, 3, 1)


@pytest.mark.sample(quick=1, ci=1)
@pytest.mark.parametrize(
    "settings",
    [{"frame_step": 2}, {"fps": 1, "sampling": "first"}, {"every": "2f", "window": "1f"}, {"keyframes": True}],
)
def test_box_is_left_top_width_height(settings: dict[str, Any]) -> None:
    assert np.array_equal(read_pixels(NOISE, box=(44, 3, 4, 4), **settings), NOISE[::2, 3:7, 44:48])


@pytest.mark.slow
@pytest.mark.sample(ci=2)
@needs_ffmpeg
@pytest.mark.usefixtures("x86_pixels")
@pytest.mark.parametrize("preprocessing_devices", [[], ["cpu"]])
@pytest.mark.parametrize("rotation", [0, 90, 180])
def test_box_equals_the_crop_filter(
    rotation: int, preprocessing_devices: list[str], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(pytorch, "PREPROCESSING_DEVICES", preprocessing_devices)
    video = tmp_path / "rotated.mp4"
    ffmpeg("-i", write_video(tmp_path / "a.mp4", NOISE), "-c", "copy", "-metadata:s:v", f"rotate={rotation}", video)
    for x, y in [(6, 10), (7, 3)]:
        expected = ffmpeg("-i", video, "-vf", f"format=rgb24,crop=4:4:{x}:{y}", "-f", "rawvideo", "-")
        assert read_pixels(video, box=(x, y, 4, 4)).astype(np.uint8).tobytes() == expected
    with pytest.raises(MediaError, match="extends beyond the frame of " + ("32×48" if rotation == 90 else "48×32")):
        read_pixels(video, box=(46, 0, 4, 4))


def test_changes_outside_the_box_are_not_seen() -> None:
    frames = NOISE.copy()
    frames[:, :4, :4] = 100
    assert len(read_pixels(frames, box="0,0,4,4", min_change=0.04)) == 1


def test_quality_measures_the_box() -> None:
    pytest.importorskip("cv2")
    frames = np.full((1, 64, 128, 3), 51, np.uint8)
    frames[:, :, 64:] = 204
    measures = load("quality", box="64,0,64,64").extract(frames, source_fps=25).measures
    assert measures["brightness"] == pytest.approx([0.8])


def test_dry_run_has_the_size_of_the_box() -> None:
    (planned,) = plan(NOISE, "pwc", source_fps=2, box="1,2,30,20")
    assert planned.shapes == {"pwc": {"pwc": (5, 2, 20, 30)}}


@pytest.mark.parametrize("box", ["1,2,3", "0,0,0,4", "-1,0,4,4", "0.1,0.1,0.5,0.5"])
def test_invalid_box_is_refused(box: str) -> None:
    with pytest.raises(SettingsError, match="box must be"):
        load(Pixels, box=box)


def test_box_is_refused_if_frames_are_resized_first() -> None:
    with pytest.raises(SettingsError, match="FFmpeg resizes"):
        load("i3d", preprocessing="ffmpeg", box="0,0,4,4")
