"""Outputs of commit 4e76200 in every format, locally and in object storage.

`tests/golden/earlier_formats` was written once with that commit installed. Never regenerate it. The command is:

    PYTHONPATH=tests python -m support.outputs.legacy_formats tests/golden/earlier_formats

outputs/test_legacy_formats.py checks that later versions skip, read and convert these outputs.
"""

import shutil
import sys
from itertools import islice
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any
from unittest import mock

import boto3
import numpy as np
import numpy.typing as npt

from support.mocks.s3_server import objects, served

FOLDER = Path(__file__).parents[2] / "golden" / "earlier_formats"
FORMATS = ("numpy", "pickle", "parquet", "hdf5", "webdataset", "lance", "safetensors")
# `waits` was finished when the run ended, but not yet packed.
FRAMES = {"a": 3, "b.c é": 2, "waits": 1}


def videos() -> dict[str, npt.NDArray[np.uint8]]:
    """Return single-color frames: red identifies the video, green the frame."""
    return {
        name: np.stack([np.full((4, 6, 3), (10 * number, frame, 100), np.uint8) for frame in range(count)])
        for number, (name, count) in enumerate(FRAMES.items(), start=1)
    }


def settings(weights: Path, format: str) -> dict[str, Any]:
    """Return the arguments of `extract`. `weights` is written here, and only its content matters."""
    weights.write_bytes(b"one")
    return {"weights": weights, "on_extraction": f"save_{format}", "source_fps": 25, "device": "cpu"}


def write(root: Path | str, weights: Path, format: str) -> None:
    from video_features import extract

    given = videos()
    first = {name: given[name] for name in list(given)[:-1]}
    assert {outcome.status for outcome in extract(first, "trouble", output_path=root, **settings(weights, format))} == {
        "done"
    }
    run = extract(given, "trouble", output_path=root, **settings(weights, format))
    assert [outcome.status for outcome in islice(run, len(given))] == ["skipped", "skipped", "done"]
    run.close()


def main() -> None:
    from video_features.models import registry

    registry._modules()["trouble"] = "plugins.trouble"
    out = Path(sys.argv[1])
    with TemporaryDirectory() as name, mock.patch("socket.gethostname", lambda: "host"), served() as bucket:
        weights = Path(name, "weights.bin")
        for format in FORMATS:
            write(out / "disk" / format, weights, format)
            write(f"{bucket}/{format}", weights, format)
        for file in objects(bucket):
            path = out / "store" / file
            path.parent.mkdir(parents=True, exist_ok=True)
            boto3.client("s3").download_file("bucket", file, str(path))
    for claims in out.rglob("claims"):
        shutil.rmtree(claims)


if __name__ == "__main__":
    main()
