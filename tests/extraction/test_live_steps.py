"""`every` on a live source gives the steps of the same video in a file, as soon as their frames have arrived."""

import random
import threading
from collections.abc import Iterator
from typing import Any

import numpy as np
import pytest

from support.media.numbered_frames import numbered
from support.models import transparent_models
from video_features import load

FRAMES = np.stack(numbered(60))
DEADLOCK_SECONDS = 60


@pytest.fixture(autouse=True)
def families(monkeypatch: pytest.MonkeyPatch) -> None:
    transparent_models.register(monkeypatch)


def test_step_waits_for_no_frame_after_its_window() -> None:
    delivered = threading.Semaphore(0)

    def camera() -> Iterator[Any]:
        for index in range(7):
            yield FRAMES[index]
            if index in (3, 5):
                assert delivered.acquire(timeout=DEADLOCK_SECONDS)

    steps = []
    for piece in load("clips", every="2f").iter_extract(camera(), source_fps=10):
        steps += piece.embeddings.tolist()
        delivered.release()
    assert steps == [[0, 1, 2, 3], [2, 3, 4, 5], [4, 5, 6, 6], [6, 6, 6, 6]]


@pytest.mark.slow
@pytest.mark.sample(ci=10)
@pytest.mark.parametrize("seed", range(30))
def test_live_steps_equal_those_of_the_whole_video(seed: int) -> None:
    choose = random.Random(seed).choice
    model = choose(["frames", "clips", "pairs"])
    extractor = load(
        model,
        every=choose(["1f", "7f", "0.04s", "0.35s", "1s"]),
        window=choose([None, None, "1f", "12f", "0.05s", "1.3s"]),
        anchor=choose(["start", "center", "end"]),
        sampling=choose(["middle", "first"] if model == "frames" else ["middle", "first", "linspace"]),
        **choose([{}, {"fps": 0.7}, {"fps": 4}, {"fps": 25}, {"frame_step": 3}]),
    )
    frames, fps = FRAMES[: choose([1, 20, 41, 60])], choose([10, 29.97])
    whole = extractor.extract(frames, source_fps=fps)
    pieces = list(extractor.iter_extract(iter(frames), source_fps=fps))
    for name in ("embeddings", "start_seconds", "end_seconds"):
        joined = np.concatenate([getattr(piece, name) for piece in pieces])
        np.testing.assert_array_equal(joined, getattr(whole, name))
