"""`align`, against values that were worked out by hand or by brute force."""

from dataclasses import replace
from pathlib import Path
from typing import Any

import numpy as np
import pytest
import torch

from support.media.media_files import gray_frames, tones, write_audio, write_video
from video_features import Features, SettingsError, align, extract, iter_features

NAN = np.nan


def make(feature: str, *steps: tuple[float, float, float], video: str = "/videos/a.mp4") -> Features:
    """Return features from (start, end, value) for each time step."""
    starts, ends, values = np.array(steps, float).reshape(-1, 3).T
    record = {"feature": feature, "source": {"path": video}}
    return Features({feature: values[:, None].astype(np.float32)}, starts, ends, fps=1, record=record)


FRAMES = make("frames", *((k, k + 1, k) for k in range(6)))
AUDIO = make("audio", (1, 1.75, 8), (1.75, 2, 4), (4.5, 5, 1))  # starts late, has a gap, and ends early


@pytest.mark.parametrize("grid", [{"step_seconds": 1}, {"like": "frames"}])
@pytest.mark.parametrize(
    ("options", "starts", "audio"),
    [
        ({"missing": "drop"}, [1, 4], [7, 1]),
        ({"missing": "drop", "method": "nearest"}, [1, 4], [8, 1]),
        ({"missing": "nan"}, range(6), [NAN, 7, NAN, NAN, 1, NAN]),
        ({"missing": "nearest"}, range(6), [8, 7, 4, 1, 1, 1]),
    ],
)
def test_uncovered_cells(grid: Any, options: Any, starts: list[int], audio: list[float]) -> None:
    both = align([FRAMES, AUDIO], **grid, **options)
    np.testing.assert_array_equal(both.values["audio"][:, 0], audio)
    assert both.values["frames"][:, 0].tolist() == both.start_seconds.tolist() == list(starts)
    assert (both.end_seconds - both.start_seconds == 1).all() and both.name == "a"


def test_overlapping_windows_are_averaged_unless_they_are_the_grid() -> None:
    clips = make("clips", (0, 2, 10), (1, 3, 20), (2, 4, 60))
    assert align([clips], step_seconds=1).embeddings[:, 0].tolist() == [10, 15, 40, 60]
    both = align([FRAMES, clips], like="clips")
    assert both.values["clips"][:, 0].tolist() == [10, 20, 60] and both.end_seconds.tolist() == [2, 3, 4]
    assert both.values["frames"][:, 0].tolist() == [0.5, 1.5, 2.5]


def test_nearest_takes_the_long_step_that_covers_the_cell() -> None:
    slides = make("slides", (0, 60, 1), (60, 61, 2))
    slides = replace(slides, record={**slides.record, "settings": {"min_change": 0.04}})
    assert align([slides, make("grid", (57, 60.1, 0))], like="grid", method="nearest").values["slides"].tolist() == [
        [1]
    ]


@pytest.mark.parametrize("seed", range(20))
def test_mean_matches_brute_force(seed: int) -> None:
    random = np.random.default_rng(seed)
    steps = [(start, start + random.integers(1, 12), random.normal()) for start in random.integers(5, 60, 8)]  # tenths
    aligned = align([make("x", *((a / 10, b / 10, v) for a, b, v in steps))], step_seconds=0.3, missing="nan")
    cells: dict[int, list[float]] = {}
    for start, end, value in steps:
        for tenth in range(start, end):
            cells.setdefault(tenth // 3, []).append(value)
    indices = np.arange(min(cells), max(cells) + 1)
    np.testing.assert_allclose(aligned.start_seconds, indices * 0.3)
    np.testing.assert_allclose(aligned.embeddings[:, 0], [np.mean(cells.get(k, NAN)) for k in indices], atol=1e-6)


def test_rounding_errors_add_no_cell_and_no_overlap() -> None:
    rate = 30000 / 1001
    frames = make("x", *((k / rate, k / rate + 1 / rate, k) for k in range(3000)))
    assert align([frames], step_seconds=1 / rate).embeddings[:, 0].tolist() == list(range(3000))


def test_names_int8_and_several_arrays() -> None:
    values = {"rgb": np.ones((6, 2, 3), np.int8), "flow": np.ones((6, 1), np.int8)}
    i3d = replace(FRAMES, values=values, scales=dict.fromkeys(values, np.arange(6, dtype=np.float32)))
    both = align({"i3d": i3d, "video": make("x", (0, 6, 1), video="/audio/a.wav")}, step_seconds=2)
    assert both.shapes == {"i3d_rgb": (3, 2, 3), "i3d_flow": (3, 1), "video": (3, 1)}
    assert both.select("i3d_rgb").embeddings[:, 1, 2].tolist() == [0.5, 2.5, 4.5]
    assert list(both.to_pandas().video) == ["a"] * 3
    assert len(align([FRAMES, make("x", (0, 6, 1), video="b.wav").with_name("a")], like="x")) == 1


@pytest.mark.parametrize(
    ("features", "options", "message"),
    [
        ([FRAMES, AUDIO], {"step_seconds": 1}, "audio of 'a' does not cover 4 of the grid's 6 cells, first at 0–1 s"),
        ([FRAMES, make("x")], {"like": "frames", "missing": "nearest"}, "x of 'a' has no time steps"),
        ([FRAMES, AUDIO], {}, "exactly one grid"),
        ([FRAMES, AUDIO], {"step_seconds": 1, "like": "audio"}, "exactly one grid"),
        ([FRAMES, AUDIO], {"like": "sound"}, "like must be one of frames, audio"),
        ([FRAMES], {"step_seconds": 0}, "step_seconds must be"),
        ([FRAMES], {"step_seconds": NAN}, "step_seconds must be"),
        ([FRAMES], {"step_seconds": 1, "method": "max"}, "method must be one of mean, nearest"),
        ([FRAMES], {"step_seconds": 1, "missing": "zero"}, "missing must be one of"),
        ([FRAMES, FRAMES], {"step_seconds": 1}, "two features are named 'frames'"),
        ([FRAMES, make("frames", (0, 1, 0), video="b.mp4")], {"step_seconds": 1}, "different videos, 'a' and 'b'"),
        ([FRAMES, make("x", (0, NAN, 0))], {"step_seconds": 1}, "x of 'a' has no start or end times"),
        ([FRAMES.embeddings], {"step_seconds": 1}, "got ndarray"),
        (FRAMES, {"step_seconds": 1}, "takes a list"),
        ([], {"step_seconds": 1}, "no features"),
    ],
)
def test_nothing_is_guessed(features: Any, options: Any, message: str) -> None:
    with pytest.raises(SettingsError, match=message):
        align(features, **options)


def test_outcomes_and_saved_features(tmp_path: Path, installed_families: None) -> None:
    video = write_audio(tmp_path / "a.mkv", tones(1), pictures=gray_frames(25))
    outcomes = list(extract(video, "colour,loudness", device="cpu", output=tmp_path / "out"))
    both = align(outcomes, step_seconds=0.2)
    for outcome, count in zip(outcomes, (5, 2), strict=True):
        expected = outcome.features.embeddings.reshape(5, count, -1).mean(axis=1)
        np.testing.assert_allclose(both.values[outcome.feature], expected, rtol=1e-5)
    tensors = align(iter_features(tmp_path / "out", to="torch"), step_seconds=0.2)
    assert torch.equal(tensors.values["loudness"], torch.from_numpy(both.values["loudness"]))


def test_videos_without_audio_and_failures(tmp_path: Path, installed_families: None) -> None:
    outcomes = list(extract(write_video(tmp_path / "a.mp4", gray_frames(10)), "loudness,colour", device="cpu"))
    both = align(outcomes, step_seconds=0.2, missing="nan")
    assert both.shapes == {"loudness": (2, 1), "colour": (2, 5)} and np.isnan(both.values["loudness"]).all()
    with pytest.raises(SettingsError, match="loudness of 'a' has no time steps"):
        align(outcomes, step_seconds=0.2)
    with pytest.raises(SettingsError, match=r"colour cannot be aligned, because it failed: .*b\.mp4"):
        align(extract(tmp_path / "b.mp4", "colour", device="cpu"), step_seconds=1)


def test_shared_time_steps_need_no_grid_even_if_they_overlap() -> None:
    both = align([make("rgb", (0, 2, 1), (1, 3, 2)), make("flow", (0, 2, 10), (1, 3, 20))])
    assert (both.start_seconds.tolist(), both.end_seconds.tolist()) == ([0, 1], [2, 3])
    assert (both["rgb"].tolist(), both["flow"].tolist()) == ([[1], [2]], [[10], [20]])
