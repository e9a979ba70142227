"""Outputs of `speech` with given words, in the layout that a run writes."""

import json
from collections.abc import Sequence
from pathlib import Path

import numpy as np

from support.outputs.viewer_run import write_features


def write_transcript(
    folder: Path, video: Path, words: Sequence[str], probabilities: Sequence[float] = (), language: str = "en"
) -> None:
    """Word k lasts from k to k + 1 seconds."""
    values = np.array(probabilities or [1] * len(words), np.float32).reshape(-1, 1)
    write_features(folder, video, "speech", values, seconds=max(1, len(words)), sample_rate=16_000)
    np.save(folder / "speech" / f"{video.stem}_texts.npy", np.array(words, np.str_))
    sidecar = folder / "speech" / f"{video.stem}_speech.json"
    metadata = json.loads(sidecar.read_text())
    metadata["source"]["languages"] = [language]
    sidecar.write_text(json.dumps({**metadata, "arrays": [*metadata["arrays"], "texts"]}))
