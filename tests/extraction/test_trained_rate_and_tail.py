"""A clip model gets its trained rate at a variable frame rate too, and does not miss much of a video's end."""

from fractions import Fraction
from itertools import accumulate
from pathlib import Path
from typing import Any

import numpy as np
import pytest

from support.media.ffmpeg_cli import ffmpeg
from support.media.media_files import write_video
from support.running import extract_as_planned
from video_features import load
from video_features.media.video.variable_rate import is_variable

CLIP_SECONDS = 16 / 15
TICKS_PER_SECOND = 600


def write_with_durations(path: Path, ticks: list[int]) -> Path:
    starts = [0, *accumulate(ticks)]
    frames = np.broadcast_to(np.arange(len(starts), dtype=np.uint8)[:, None, None, None], (len(starts), 16, 16, 3))
    return write_video(path, frames, fps=Fraction(TICKS_PER_SECOND), pts=starts.__getitem__)


def shrink(weights: Path) -> dict[str, Any]:
    return {"weights": str(weights), "runtime": "torch", "device": "cpu", "resize": 16, "crop_size": 16}


@pytest.mark.parametrize("suffix", ["mp4", "mkv"])
@pytest.mark.parametrize(
    "ticks", [[10] * 128 + [20] * 64, [10] * 128 + [1270, 10]], ids=["fading light", "screen recording"]
)
def test_variable_rate_is_sampled_by_time(ticks: list[int], suffix: str, small_r21d: Path, tmp_path: Path) -> None:
    path = write_with_durations(tmp_path / f"a.{suffix}", ticks)
    features = load("r21d", **shrink(small_r21d)).extract(path)
    assert features.start_seconds == pytest.approx(CLIP_SECONDS * np.arange(4), abs=0.01)
    assert features.fps == 15
    by_number = load("r21d", frame_step=1, tail="drop", **shrink(small_r21d)).extract(path)
    assert len(by_number.embeddings) == (len(ticks) + 1) // 16


@pytest.mark.parametrize(("suffix", "options"), [("mkv", ""), ("mp4", "-movflags frag_keyframe+delay_moov")])
def test_stream_copy_keeps_its_rate(suffix: str, options: str, small_r21d: Path, tmp_path: Path) -> None:
    """The copy lacks the seven B-frames before its last frame."""
    whole, copy = tmp_path / "whole.mp4", tmp_path / f"copy.{suffix}"
    ffmpeg("-f lavfi -i testsrc2=s=32x32:r=30 -frames:v 90 -x264-params bframes=7:b-adapt=0:scenecut=0", whole)
    ffmpeg("-i", whole, "-frames:v 66 -c copy", options, copy)
    extractor = load("r21d", tail="drop", **shrink(small_r21d))
    features = extractor.extract(copy)
    np.testing.assert_allclose(features.embeddings, extractor.extract(whole).embeddings[:2], atol=1e-5)
    assert features.warnings == ()
    assert not features.record["source"].get("variable_rate")
    assert features.record["source"]["fps"] == 30


def test_dropped_frame_at_a_low_rate_repeats_no_frames(small_r21d: Path, tmp_path: Path) -> None:
    path = write_with_durations(tmp_path / "a.mp4", [120] * 15 + [240] + [120] * 16)
    automatic, by_number = (load("r21d", frame_step=step, **shrink(small_r21d)).extract(path) for step in ("auto", 1))
    assert np.array_equal(automatic.embeddings, by_number.embeddings)


@pytest.mark.parametrize(
    ("intervals", "expected"),
    [
        ([1] * 20 + [2] + [1] * 20, False),
        ([0.125] * 200 + [0.25] + [0.125] * 200, False),
        ([1 / 4] * 40 + [1 / 6] * 60, True),
        ([0.2, 0.2, 0.2, 9, 0.2, 0.2], True),
    ],
    ids=["a drop at 1 fps", "a drop at 8 fps", "from 4 to 6 fps", "a pause among few frames"],
)
def test_low_rate_is_variable_beyond_a_dropped_frame(intervals: list[float], expected: bool) -> None:
    assert is_variable(np.array(intervals), Fraction(len(intervals) / sum(intervals))) == expected


@pytest.mark.parametrize(
    ("frames", "expected"),
    [
        ([1] * 300 + [4], False),
        ([1] * 20 + [2, 4, 8], False),
        ([6] + [1] * 40, False),
        ([1] * 900 + [60], False),
        ([1] * 60 + [300], True),
        ([1] * 300 + [8] + [1] * 3, True),
        ([1] * 60 + [2] * 10, True),
    ],
    ids=["last", "pyramid", "first", "late in a long video", "final pause", "near the end", "slower end"],
)
def test_late_frames_at_either_end_are_no_variable_rate(frames: list[int], expected: bool) -> None:
    intervals = np.array(frames) / 15
    assert is_variable(intervals, Fraction(15 * len(frames), sum(frames))) == expected


def test_jitter_keeps_every_second_frame(small_r21d: Path, tmp_path: Path) -> None:
    path = write_with_durations(tmp_path / "a.mp4", [20, 23, 17, 21, 19] * 20)
    automatic, by_number = (load("r21d", frame_step=step, **shrink(small_r21d)).extract(path) for step in ("auto", 2))
    assert np.array_equal(automatic.embeddings, by_number.embeddings)


@pytest.mark.parametrize(
    ("num_frames", "settings", "starts"),
    [
        (16, {}, [0]),
        (20, {}, [0]),  # exactly a fifth is left
        (21, {}, [0, 5]),
        (47, {}, [0, 16, 31]),
        (79, {}, [0, 16, 32, 48]),
        (21, {"tail": "drop"}, [0]),
        (30, {"step_size": 32}, [0]),  # the step skips frames on purpose
    ],
)
def test_final_clip_ends_with_the_video(
    num_frames: int, settings: dict[str, Any], starts: list[int], small_r21d: Path, tmp_path: Path
) -> None:
    frames = np.random.default_rng(0).integers(0, 256, (num_frames, 1, 1, 3), np.uint8).repeat(16, 1).repeat(16, 2)
    path = write_video(tmp_path / "a.mp4", frames, fps=Fraction(15))
    features = extract_as_planned("r21d", path, output=None, **settings, **shrink(small_r21d))
    assert 15 * features.start_seconds == pytest.approx(starts)
    assert 15 * features.end_seconds == pytest.approx(np.add(starts, 16))
    every_clip = load("r21d", step_size=1, **shrink(small_r21d)).extract(path)
    assert features.embeddings == pytest.approx(every_clip.embeddings[starts], abs=1e-5)
