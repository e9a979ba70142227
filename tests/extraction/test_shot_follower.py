"""Features by shot are computed in the detector's decoding pass, with the results of a separate pass."""

import logging
import random
from collections.abc import Iterator
from fractions import Fraction
from pathlib import Path
from typing import Any

import numpy as np
import pytest
import torch
from torch import nn

from plugins import colour
from support.media.media_files import write_video
from video_features import Features, Video, extract, load
from video_features.extraction import Window, WithHead
from video_features.extraction.segments import shot_follower
from video_features.media.containers.media_file import MediaFile
from video_features.media.timeline.shot_boundaries import (
    FrameScores,
    ShotTracker,
    find_transitions,
    shots_from_transitions,
)
from video_features.models import shots
from video_features.runtimes.memory_budget import get_memory_budget

FRAMES = 700
CUTS = (60, 63, 200, 301, 340, 560, 690)  # each is the last frame of a shot
BLACK, DISSOLVE = range(302, 341), range(555, 566)


class ColorCodedDetector(nn.Module):
    """Like TransNet V2, uint8 (B, T, H, W, 3) → (B, T, 3): red marks a cut, green a transition, blue is brightness."""

    def forward(self, frames: torch.Tensor) -> torch.Tensor:
        return frames.float().mean(dim=(2, 3)) / 255


@pytest.fixture(autouse=True)
def detector(installed_families: None, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(shots.Shots, "build_model", lambda self, path: WithHead(ColorCodedDetector(), None))


@pytest.fixture
def passes(monkeypatch: pytest.MonkeyPatch) -> list[int]:
    """The number of frames with pixels in each decoding pass."""
    counts: list[int] = []
    samples = MediaFile.samples

    def count_samples(*args: Any, **kwargs: Any) -> Iterator[Any]:
        counts.append(0)
        for track, sample in samples(*args, **kwargs):
            counts[-1] += getattr(sample, "size", None) is not None
            yield track, sample

    monkeypatch.setattr(MediaFile, "samples", count_samples)
    return counts


@pytest.fixture(scope="module")
def film(tmp_path_factory: pytest.TempPathFactory) -> Path:
    colors = [(250 * (k in CUTS), 250 * (k in DISSOLVE), 0 if k in BLACK else 70 + 7 * k % 180) for k in range(FRAMES)]
    frames = [np.full((64, 64, 3), color, np.uint8) for color in colors]
    path = tmp_path_factory.mktemp("film") / "film.mp4"
    return write_video(path, frames, fps=Fraction(30000, 1001), b_frames=3)


def assert_same(actual: Features, expected: Features) -> None:
    np.testing.assert_array_equal(actual.values["colour"], expected.values["colour"])
    np.testing.assert_array_equal(actual.start_seconds, expected.start_seconds)
    np.testing.assert_array_equal(actual.end_seconds, expected.end_seconds)
    only_when_saved = dict.fromkeys(["sha256", "sample_digest", "relative_path", "default_name"])
    assert actual.record["source"] | only_when_saved == expected.record["source"] | only_when_saved


def extract_with_saved_shots(video: Path | Video, folder: Path, **settings: Any) -> Features:
    """Detect the shots in a run of their own, so that they are all known before the feature starts."""
    list(extract(video, "shots", output=folder, **settings.get("shots", {})))
    detected, outcome = extract(video, "shots,colour", segments="shots", output=folder, **settings)
    assert (detected.status, outcome.status) == ("skipped", "done"), outcome.reason
    return outcome.features


@pytest.mark.long
@pytest.mark.slow
@pytest.mark.sample(ci=1)
@pytest.mark.parametrize(
    ("settings", "time_range"),
    [
        ({}, (2.5, 20.1)),
        ({"fps": 1, "shots": {"transitions": "drop"}}, (None, None)),
        ({"fps": 0.1}, (None, None)),  # time steps that would last far beyond the cut
        ({"fps": 0.1}, (2.5, 20.1)),
        ({"fps": 2, "per": "shot", "min_change": 0.3}, (2.5, 20.1)),
    ],
)
def test_video_is_decoded_once(
    settings: dict[str, Any], time_range: Any, film: Path, passes: list[int], tmp_path: Path
) -> None:
    video = Video(film, *time_range)
    _, fused = extract(video, "shots,colour", segments="shots", output=tmp_path / "fused", **settings)
    assert len(passes) == 1 and len(fused.features.record["source"]["segments"]) >= 4
    assert_same(fused.features, extract_with_saved_shots(video, tmp_path / "saved", **settings))


@pytest.mark.long
@pytest.mark.slow
def test_loaded_clip_model_decodes_once(
    film: Path, passes: list[int], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    colour.change_stream(monkeypatch, window=Window(5, 3, "pad"), collate=lambda items: np.stack(items)[:, 2])
    fused = load("colour", segments="shots").extract(film)
    assert passes == [FRAMES]
    assert_same(fused, extract_with_saved_shots(film, tmp_path))


@pytest.mark.long
@pytest.mark.slow
@pytest.mark.sample(ci=1)
@pytest.mark.parametrize("max_held", [10, 140, 200])
def test_overflow_resumes_in_a_second_pass(
    max_held: int, passes: list[int], tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    """A transition of 300 frames keeps the detector undecided, after some shots have been processed."""
    monkeypatch.setattr(shot_follower, "MAX_HELD_FRAMES", max_held)
    caplog.set_level(logging.INFO, "video_features")
    colors = [(250 * (k in (40, 450)), 250 * (300 <= k < 600), 70 + 7 * k % 180) for k in range(FRAMES)]
    video = write_video(tmp_path / "fade.mp4", [np.full((16, 16, 3), color, np.uint8) for color in colors])
    _, fused = extract(video, "colour", segments="shots", output=tmp_path / "fused")
    assert passes == [FRAMES, FRAMES] and caplog.text.count("Decoding a video twice") == 1
    assert_same(fused.features, extract_with_saved_shots(video, tmp_path / "saved"))


@pytest.mark.slow
@pytest.mark.sample(ci=1)
@pytest.mark.parametrize(
    "settings",
    [
        {"extraction_total": 1},
        {"per": "shot-middle", "fps": 1},
        {"shots": {"max_seconds": 3}, "fps": 1},
        {"shots": {"min_seconds": 3}, "fps": 1},
        {"memory_limit": "4MB", "fps": 1},
    ],
)
def test_other_settings_take_a_sparse_second_pass(
    settings: dict[str, Any], film: Path, passes: list[int], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(get_memory_budget(), "limit", get_memory_budget().limit)  # restores it afterward
    _, outcome = extract(film, "shots,colour", segments="shots", **settings)
    assert outcome.status == "done", outcome.reason
    assert len(passes) == 2 and passes[1] < passes[0] == FRAMES


@pytest.mark.slow
def test_suggested_memory_limit_allows_one_pass(
    film: Path, passes: list[int], monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setattr(get_memory_budget(), "limit", get_memory_budget().limit)  # restores it afterward
    caplog.set_level(logging.INFO, "video_features")
    list(extract(film, "colour", segments="shots", fps=1, memory_limit="4MB"))
    (message,) = (message for message in caplog.messages if "Decoding twice" in message)
    passes.clear()
    list(extract(film, "colour", segments="shots", fps=1, memory_limit=message.split()[-1]))
    assert passes == [FRAMES]


def test_failed_detection_fails_the_feature(film: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(ColorCodedDetector, "forward", lambda self, frames: frames[:, :, 0, 0] * torch.nan)
    detected, outcome = extract(film, "colour", segments="shots", batch_size=16)
    assert detected.status == outcome.status == "failed" and '(for segments="shots")' in outcome.reason


@pytest.mark.parametrize("drop", [False, True])
def test_tracker_never_revises_a_shot(drop: bool) -> None:
    for seed in range(100):
        rng, frames = random.Random(seed), []
        tracker, final, claims = ShotTracker(frames, 0.5, drop_transitions=drop), [], []
        for k in range(300):
            cut, within, is_bright = rng.random() < 0.08, rng.random() < 0.4, rng.random() < 0.5
            frames.append(FrameScores(Fraction(k, 5), Fraction(k + 1, 5), cut, within, is_bright))
            if rng.random() < 0.3:
                final += tracker.advance()
                claims.append((len(final), tracker.start_seconds, tracker.settled_seconds))
        expected = [
            (frames[shot.first].seconds, frames[shot.stop - 1].end_seconds)
            for shot in shots_from_transitions(find_transitions(frames, 0.5), frames, drop_transitions=drop)
        ]
        assert final and final == expected[: len(final)]
        assert all(expected[index][0] == start <= settled < expected[index][1] for index, start, settled in claims)
