"""Large runs for the benchmarks of what reads them, and the time and memory of a function. Linux only."""

from __future__ import annotations

import json
import multiprocessing
import os
import re
import time
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Any, NamedTuple

import numpy as np
import numpy.typing as npt

from video_features.cli.demo import packaged_video


def write_run(folder: Path, videos: Iterable[npt.NDArray[np.float32]]) -> Path:
    """Write videos, and the outputs of a feature as a run would. Returns the output folder."""
    outputs = folder / "out" / "resnet" / "resnet18"
    outputs.mkdir(parents=True)
    film = packaged_video()
    made_by = {"feature": "resnet", "settings": {"model_name": "resnet18"}, "weights": {}, "versions": {}}
    for number, rows in enumerate(videos):
        edges = np.linspace(0, 10_000, len(rows) + 1)
        video = folder / f"video{number:04d}.mp4"
        video.symlink_to(film)
        arrays = {
            "resnet": rows,
            "timestamps_ms": edges[:-1],
            "end_timestamps_ms": edges[1:],
            "fps": np.array(len(rows) / 10),
        }
        for key, array in arrays.items():
            np.save(outputs / f"{video.stem}_{key}.npy", array)
        source = {"path": str(video), "duration_seconds": 10.0}
        record = {**made_by, "source": source, "shapes": {"resnet": rows.shape}, "arrays": list(arrays)}
        (outputs / f"{video.stem}_resnet.json").write_text(json.dumps(record))
    os.sync()  # or the disk is still busy
    return folder / "out"


def peak_megabytes(process: int) -> float:
    (kilobytes,) = re.findall(r"VmHWM:\s*(\d+)", Path(f"/proc/{process}/status").read_text())
    return int(kilobytes) / 1024


class Measured(NamedTuple):
    result: Any
    seconds: float
    megabytes: float


def in_a_process(function: Callable[..., Any], *arguments: Any) -> Measured:
    with multiprocessing.get_context("spawn").Pool(1) as pool:
        return pool.apply(_measured, (function, *arguments))


def _measured(function: Callable[..., Any], *arguments: Any) -> Measured:
    began = time.perf_counter()
    return Measured(function(*arguments), time.perf_counter() - began, peak_megabytes(os.getpid()))
