"""Writes large synthetic output folders, and measures the time and memory of functions that read them. Linux only."""

import json
import multiprocessing
import os
import re
import time
from collections.abc import Callable, Iterable
from concurrent.futures import ProcessPoolExecutor
from pathlib import Path
from typing import Any, NamedTuple

import numpy as np
import numpy.typing as npt

from video_features.cli.demo import packaged_video


def write_run(folder: Path, videos: Iterable[npt.NDArray[np.float32]]) -> Path:
    """Write each video's embeddings (N, D) as `extract` would, and return the output folder."""
    outputs = folder / "out" / "resnet" / "resnet18"
    outputs.mkdir(parents=True)
    real_video = packaged_video()
    identity = {"size_bytes": real_video.stat().st_size, "modified_ns": real_video.stat().st_mtime_ns}
    provenance = {"feature": "resnet", "settings": {"model_name": "resnet18"}, "weights": {}, "versions": {}}
    for number, embeddings in enumerate(videos):
        edges = np.linspace(0, 10_000, len(embeddings) + 1)
        video = folder / f"video{number:04d}.mp4"
        video.symlink_to(real_video)
        arrays = {
            "resnet": embeddings,
            "timestamps_ms": edges[:-1],
            "end_timestamps_ms": edges[1:],
            "fps": np.array(len(embeddings) / 10),
        }
        for key, array in arrays.items():
            np.save(outputs / f"{video.stem}_{key}.npy", array)
        source = {"path": str(video), **identity, "duration_seconds": 10.0}
        metadata = {**provenance, "source": source, "shapes": {"resnet": embeddings.shape}, "arrays": list(arrays)}
        (outputs / f"{video.stem}_resnet.json").write_text(json.dumps(metadata))
    os.sync()  # so that pending writes do not slow the measurement down
    return folder / "out"


def read_memory_mb(field: str, process: int | str = "self") -> float:
    """Return a process's resident memory: "VmRSS" is the current value, and "VmHWM" the peak."""
    (kilobytes,) = re.findall(rf"{field}:\s*(\d+)", Path(f"/proc/{process}/status").read_text())
    return int(kilobytes) / 1024


class Measured(NamedTuple):
    result: Any
    seconds: float
    megabytes: float


def measure_in_process(function: Callable[..., Any], *arguments: Any) -> Measured:
    with ProcessPoolExecutor(1, multiprocessing.get_context("spawn")) as pool:
        return pool.submit(_measure, function, *arguments).result()


def _measure(function: Callable[..., Any], *arguments: Any) -> Measured:
    started = time.perf_counter()
    return Measured(function(*arguments), time.perf_counter() - started, read_memory_mb("VmHWM"))
