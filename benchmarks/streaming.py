"""Compares `iter_extract` with `extract`, and measures its memory on a long stream. Needs Linux."""

import itertools
import resource
import statistics
import time
from collections.abc import Callable
from functools import partial

import numpy as np

import video_features
from video_features.cli.demo import packaged_video

MODEL = {"model": "tf_efficientnet_lite0", "device": "cpu", "runtime": "openvino"}
ROUNDS = 7
STREAM_FRAMES = 100_000


def measure_seconds(function: Callable[[], object]) -> float:
    start = time.perf_counter()
    function()
    return time.perf_counter() - start


def compare_speed() -> None:
    extractor = video_features.load("timm", **MODEL)
    path = packaged_video("bikes")
    with video_features.open_video(path) as video:
        frames = video.get_frames_at(range(video.num_frames))
    extractor.extract(path)
    for name, make_source in {"file": lambda: path, "generator": lambda: iter(frames)}.items():
        ratios = []
        for _ in range(ROUNDS):
            whole = measure_seconds(partial(extractor.extract, make_source(), source_fps=25))
            pieces = measure_seconds(partial(list, extractor.iter_extract(make_source(), source_fps=25)))
            ratios.append(pieces / whole)
        print(f"{name}: iter_extract takes {statistics.median(ratios):.2f} times as long as extract")


def measure_memory() -> None:
    import torch

    extractor = video_features.load(torch.nn.Flatten(), device="cpu")
    frames = itertools.repeat(np.zeros((16, 16, 3), np.uint8), STREAM_FRAMES)
    steps = (step for piece in extractor.iter_extract(frames, source_fps=30) for step in piece.start_seconds)
    for count, _ in enumerate(steps, 1):
        if count in (STREAM_FRAMES // 10, STREAM_FRAMES):
            print(f"peak after {count} frames: {resource.getrusage(resource.RUSAGE_SELF).ru_maxrss / 1024:.1f} MB")


if __name__ == "__main__":
    measure_memory()
    compare_speed()
