"""Checks how a model's embeddings are pooled over a segment."""

from pathlib import Path
from typing import Any

import numpy as np

from video_features import load, stack_features


def check_pooled_norm(feature: str, path: Path, seconds: float, folder: Path, **settings: Any) -> None:
    """The pooled embedding of the first seconds must be the normalized mean of their unit vectors."""
    table = folder / "segments.csv"
    table.write_text(f"path,start_seconds,end_seconds\n{path},0,{seconds}\n")
    settings |= {"segments": str(table), "device": "cpu", "runtime": "torch"}
    steps = load(feature, **settings).extract(path)
    mean = steps.embeddings.mean(axis=0, dtype=np.float64)
    (pooled,) = load(feature, per="shot", **settings).extract(path).embeddings
    assert np.linalg.norm(mean) < 1 - 2e-6, "the embeddings are too similar to tell"
    assert abs(np.linalg.norm(pooled) - 1) < 5e-7 and np.abs(pooled - mean / np.linalg.norm(mean)).max() < 1e-6
    (stacked,) = stack_features([steps], per="video").embeddings
    assert np.abs(stacked - mean / np.linalg.norm(mean)).max() < 1e-6
    assert abs(np.linalg.norm(stacked) - 1) < 5e-7
