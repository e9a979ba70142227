"""Outputs of the built-in `caption` and `ask` with given values, in the layout that a run writes."""

import json
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

import numpy as np

from support.outputs.viewer_run import write_features

MODEL = "maker/Small-VLM"
Ranges = Sequence[tuple[float, float]]


def write_captions(
    folder: Path, video: Path, ranges: Ranges, texts: Sequence[str], truncated: Sequence[int] = (), model: str = MODEL
) -> None:
    values = np.array(truncated or [0] * len(texts), np.float32).reshape(-1, 1)
    write_steps(folder, video, "caption", values, ranges, model, texts=texts, measures=["caption_truncated"])


def write_answers(
    folder: Path, video: Path, ranges: Ranges, answers: Mapping[str, Sequence[float]], model: str = MODEL
) -> None:
    values = np.array(list(answers.values()), np.float32).T
    settings = {"questions": {name: f"Is this {name}?" for name in answers}}
    write_steps(folder, video, "ask", values, ranges, model, settings, measures=list(answers))


def write_shots(folder: Path, video: Path, ranges: Ranges) -> None:
    write_steps(folder, video, "shots", np.ones((len(ranges), 1), np.float32), ranges)


def write_steps(
    folder: Path,
    video: Path,
    feature: str,
    values: Any,
    ranges: Ranges,
    model: str = "",
    settings: Mapping[str, Any] = {},
    texts: Sequence[str] | None = None,
    **more_metadata: Any,
) -> None:
    """Write an output with one time step for each segment in `ranges`."""
    model_folder = model.replace("/", "_")
    seconds = max(end for _, end in ranges)
    status = video.stat()
    source = {"segments": ranges, "size_bytes": status.st_size, "modified_ns": status.st_mtime_ns}
    write_features(folder, video, feature, values, model_folder, seconds=seconds, settings=settings, **source)
    prefix = folder / feature / model_folder / video.stem
    for key, times in zip(("timestamps_ms", "end_timestamps_ms"), 1000 * np.array(ranges, float).T, strict=True):
        np.save(f"{prefix}_{key}.npy", times)
    sidecar = Path(f"{prefix}_{feature}.json")
    metadata = json.loads(sidecar.read_text()) | more_metadata
    if model:
        metadata["settings"]["model_name"] = model
    if texts is not None:
        np.save(f"{prefix}_texts.npy", np.array(texts, np.str_))
        metadata["arrays"].append("texts")
    sidecar.write_text(json.dumps(metadata))
