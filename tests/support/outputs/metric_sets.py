"""Output folders with given embeddings, for the tests of metrics."""

import tempfile
from collections.abc import Iterable
from pathlib import Path
from typing import Any

import numpy as np

from support.outputs.viewer_run import write_features
from video_features import Comparison, compare


def write_run(folder: Path, videos: Iterable[Any], feature: str = "net", sha256: str = "a" * 64, **more: Any) -> Path:
    """Write the embeddings of the videos v0, v1, …; `more` is passed to `write_features`."""
    for number, rows in enumerate(videos):
        write_features(
            folder, Path(f"/videos/v{number}.mp4"), feature, rows, weights={feature: {"sha256": sha256}}, **more
        )
    return folder


def compare_arrays(real: Any, fake: Any, scores: str, files: int = 3, **options: Any) -> Comparison:
    """Compare two arrays (N, D), each split into videos."""
    with tempfile.TemporaryDirectory() as folder:
        runs = (write_run(Path(folder, name), np.array_split(rows, files)) for name, rows in (("a", real), ("b", fake)))
        return compare(*runs, scores, **options)


def metric_values(*arguments: Any, **options: Any) -> dict[str, float]:
    return {name: score.value for name, score in compare_arrays(*arguments, **options).scores.items()}
