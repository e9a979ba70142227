"""Random choices of frames and time steps, against indexing with exact fractions."""

import math
import random
from bisect import bisect_right
from fractions import Fraction
from itertools import accumulate, pairwise
from pathlib import Path
from typing import Any

import numpy as np
import pytest

from support.media.media_files import write_video
from support.media.numbered_frames import numbered
from support.models import transparent_models
from video_features import Features, Video, extract, plan

HALF = Fraction(1, 2)
SHARES = {"start": 0, "center": HALF, "end": 1}
SEEDS = range(80)


class Case:
    """A random video, and a range of its frames that is the full video, a time range or a segment."""

    def __init__(self, seed: int, folder: Path, *, is_constant: bool = False) -> None:
        rng = random.Random(seed)
        self.choose = rng.choice
        count = rng.choice([1, 3, 17, 50, 90, 130])
        self.fps = Fraction(rng.choice([10, 24, 25, "30000/1001"]))
        self.is_constant = is_constant or rng.random() < 0.6
        durations = [1 if self.is_constant else rng.choice([1, 1, 2, 5]) for _ in range(count - 1)]
        ticks = [0, *accumulate([*durations, 1])]
        self.times = [tick / self.fps for tick in ticks]
        codec = "mpeg4" if seed % 4 else "libx264"  # of these frames, only MPEG-4 is indexed and decoded sparsely
        self.video: Any = write_video(
            folder / "a.mp4", numbered(count), fps=self.fps, pts=ticks.__getitem__, codec=codec
        )
        kind = rng.choice(["video", "video", "range", "segment"])
        self.first, self.stop = (0, count) if kind == "video" else sorted(rng.sample(range(count + 1), 2))
        self.start, self.end = self.times[self.first], self.times[self.stop]
        self.origin = self.start if kind == "segment" else 0  # of a frame rate
        self.settings: dict[str, Any] = {"batch_size": rng.choice([1, 3])}
        if kind == "range":
            self.video = Video(self.video, float(self.start), float(self.end))
        if kind == "segment":
            table = folder / "segments.csv"
            table.write_text(f"path,start_seconds,end_seconds\n{self.video},{float(self.start)},{float(self.end)}\n")
            self.settings["segments"] = str(table)

    def displayed(self, seconds: Fraction) -> int:
        return self.clamp(bisect_right(self.times, seconds) - 1)

    def clamp(self, frame: Fraction | int) -> int:
        return min(max(math.floor(frame), self.first), self.stop - 1)

    def choose_frames(self) -> list[tuple[int, Fraction]]:
        """Return each sampled frame, with a time at which it is displayed."""
        frames = np.arange(self.first, self.stop)
        kind, n = self.choose(["all", "step", "first", "linspace", "rate"]), self.choose([1, 2, 7, 30])
        if kind == "rate":
            self.settings |= {"fps": n, "sampling": "first"}
            ticks = [self.origin + Fraction(k, n) for k in range(math.ceil(self.end * n))]
            ticks = [tick for tick in ticks if self.start <= tick < self.end] or [self.times[self.stop - 1]]
            return [(self.displayed(tick), tick) for tick in ticks]
        if kind == "step":
            self.settings["frame_step"] = n
            frames = frames[::n]
        elif kind != "all":
            n = min(n, len(frames))
            self.settings |= {"extraction_total": n, "sampling": kind}
            spread = np.arange(n) * len(frames) // n if kind == "first" else np.linspace(0, len(frames) - 1, n)
            frames = frames[spread.astype(int)]
        return [(frame, self.times[frame]) for frame in frames]

    def choose_windows(self, *, is_clip: bool) -> tuple[list[tuple[Any, Any]], bool]:
        """Return each step's window, and whether it is in frames."""
        kind = self.choose(["steps", "seconds", "frames"])
        anchor = self.settings["anchor"] = self.choose(list(SHARES))
        if kind == "frames":
            step, window = self.choose([1, 4, 16]), self.choose([1, 5, 16, 200])
            self.settings["every"] = f"{step}f"
            edges = [*range(self.first, self.stop, step), self.stop]
            self.edges = [self.times[edge] for edge in edges]
        else:
            count = self.choose([1, 5, 32])
            step, window = (Fraction(self.choose(["0.03", "0.5", "1.49", "20"])) for _ in range(2))
            self.settings |= {"steps": count} if kind == "steps" else {"every": f"{float(step)}s"}
            step = (self.end - self.start) / count if kind == "steps" else step
            edges = [self.start + k * step for k in range(math.ceil((self.end - self.start) / step))] + [self.end]
            self.edges = edges
        if self.choose([True, False]) and (kind == "steps" or not is_clip):
            return list(pairwise(edges)), kind == "frames"
        self.settings["window"] = f"{window}{'f' if kind == 'frames' else 's'}"
        starts = [start + SHARES[anchor] * (end - start - window) for start, end in pairwise(edges)]
        starts = list(map(math.floor, starts)) if kind == "frames" else starts
        return [(start, start + window) for start in starts], kind == "frames"

    def run(self, feature: str) -> Features:
        (outcome,) = extract(self.video, feature, **self.settings)
        assert outcome.features is not None, outcome.reason
        if "anchor" in self.settings or self.is_constant:
            (planned,) = plan(self.video, feature, **self.settings)
            assert planned.shapes[feature] == outcome.features.shapes, self.settings
        if "anchor" in self.settings:
            assert outcome.features.start_seconds.tolist() == list(map(float, self.edges[:-1]))
            assert outcome.features.end_seconds.tolist() == list(map(float, self.edges[1:]))
        return outcome.features


@pytest.fixture(autouse=True)
def families(monkeypatch: pytest.MonkeyPatch) -> None:
    transparent_models.register(monkeypatch)


@pytest.mark.sample(quick=4, ci=4)
@pytest.mark.parametrize("seed", SEEDS)
def test_frames(seed: int, tmp_path: Path) -> None:
    case = Case(seed, tmp_path)
    frames, times = zip(*case.choose_frames(), strict=True)
    features = case.run("frames")
    assert features.embeddings.argmax(1).tolist() == list(frames), case.settings
    assert features.start_seconds.tolist() == list(map(float, times))


@pytest.mark.sample(quick=4, ci=4)
@pytest.mark.parametrize("seed", SEEDS)
def test_frame_model_averages_its_window(seed: int, tmp_path: Path) -> None:
    case = Case(1000 + seed, tmp_path)
    sampled = case.choose_frames()
    windows, in_frames = case.choose_windows(is_clip=False)
    frame_at = case.clamp if in_frames else case.displayed
    expected = []
    for start, end in windows:
        inside = [frame for frame, seconds in sampled if start <= (frame if in_frames else seconds) < end]
        expected.append(np.eye(256)[inside or [frame_at((start + end) * HALF)]].mean(0))
    np.testing.assert_allclose(case.run("frames").embeddings, expected, atol=1e-6, err_msg=str(case.settings))


@pytest.mark.sample(quick=4, ci=4)
@pytest.mark.parametrize("seed", SEEDS)
def test_clip_model_spreads_its_frames(seed: int, tmp_path: Path) -> None:
    case = Case(2000 + seed, tmp_path)
    size, sampling = case.choose([1, 4, 5, 16]), case.choose(["middle", "first"])
    case.settings |= {"stack_size": size, "sampling": sampling}
    windows, in_frames = case.choose_windows(is_clip=True)
    frame_at = case.clamp if in_frames else case.displayed
    shares = [Fraction(k + (HALF if sampling == "middle" else 0), size) for k in range(size + 1)]
    clips = np.array([[frame_at(start + share * (end - start)) for share in shares] for start, end in windows])
    np.testing.assert_array_equal(case.run("clips").embeddings, clips[:, :-1], str(case.settings))
    np.testing.assert_array_equal(case.run("pairs").embeddings, 1000 * clips[:, :-1] + clips[:, 1:])


@pytest.mark.sample(quick=4, ci=4)
@pytest.mark.parametrize("seed", SEEDS[:50])
def test_clip_model_with_linspace(seed: int, tmp_path: Path) -> None:
    case = Case(3000 + seed, tmp_path, is_constant=True)
    case.settings |= {"stack_size": 6, "sampling": "linspace"}
    windows, in_frames = case.choose_windows(is_clip=True)
    expected = []
    for window in windows:
        start, end = (edge * (1 if in_frames else case.fps) for edge in window)
        frames = range(math.ceil(start), math.ceil(end)) or [(start + end) / 2]
        expected.append([case.clamp(frames[k]) for k in np.linspace(0, len(frames) - 1, 6).astype(int)])
    np.testing.assert_array_equal(case.run("clips").embeddings, expected, str(case.settings))
