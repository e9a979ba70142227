"""Short videos, and helpers that extract their `colour` feature into dataset formats."""

import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import numpy as np
import numpy.typing as npt

from support.mocks.s3_server import objects
from video_features import Features, extract

SUFFIXES = {
    "parquet": ".parquet",
    "hdf5": ".h5",
    "webdataset": ".tar",
    "lance": ".lance",
    "safetensors": ".safetensors",
}


def videos(count: int, start: int = 0) -> dict[str, npt.NDArray[np.uint8]]:
    """Videos of 1, 2, 3 … frames in unique colors. One has a name with a dot."""
    rng = np.random.default_rng(start)
    return {
        f"v{k}.x" if k == 1 else f"v{k}": rng.integers(0, 256, (k + 1, 4, 6, 3), np.uint8)
        for k in range(start, start + count)
    }


def extracted(given: dict[str, Any], folder: Path | str, format: str, **settings: Any) -> dict[str, str]:
    """Extract the feature `colour`, and return {name: status}."""
    outcomes = extract(given, "colour", output=folder, format=f"save_{format}", source_fps=25, device="cpu", **settings)
    return {outcome.location: outcome.reason or outcome.status for outcome in outcomes}


def corner(rgb: npt.NDArray[np.uint8]) -> npt.NDArray[np.float32]:
    """A two-dimensional replacement for the `colour` embedding: the red of the top left pixels. (H, W, 3) → (2, 3)"""
    return rgb[:2, :3, 0].astype(np.float32)


def files(folder: Path | str) -> list[str]:
    """Return the names of the feature files."""
    found = (
        objects(folder)
        if isinstance(folder, str)
        else [path.relative_to(folder).as_posix() for path in folder.rglob("*") if path.is_file()]
    )
    found = [name.replace("colour.lance/data/", "") for name in found]  # a Lance dataset is a folder of its own
    names = (name for name in found if name.startswith("colour/") and name.endswith(tuple(SUFFIXES.values())))
    return sorted(re.sub(r"(colour-\d{5})-[0-9a-f]{8}", r"\1", name) for name in names)  # without the random part


def check(found: Iterator[Features], given: dict[str, npt.NDArray[np.uint8]]) -> None:
    """Check that each video is found once, under its own name, with the colors of its own frames."""
    outputs = list(found)
    assert sorted(features.name for features in outputs) == sorted(given)
    for features in outputs:
        frames = given[features.name]
        expected = np.concatenate([frames.mean((1, 2)), np.tile([4.0, 6.0], (len(frames), 1))], axis=1)
        assert np.array_equal(features.values["colour"], expected.astype(np.float32))
        assert features.values["colour"].dtype == np.float32
        assert features.start_seconds.tolist() == [k / 25 for k in range(len(frames))]
        assert features.fps == 25 and features.record["settings"]["extraction_fps"] is None
