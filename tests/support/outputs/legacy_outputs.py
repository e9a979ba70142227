"""Outputs of version 0.1.0 (commit 658f94d), from before the package was split into folders.

`tests/golden/earlier` was generated once with that commit installed. Do not regenerate `tests/golden/earlier`. The
command is:

    PYTHONPATH=tests python -m support.outputs.legacy_outputs tests/golden/earlier

outputs/test_legacy_outputs.py checks that later versions skip these outputs instead of extracting the features again.
"""

import json
import os
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import numpy as np
import numpy.typing as npt
from safetensors.torch import save_file

from support.models import synthetic_weights

MODIFIED_NS = 1_790_000_000_123_456_789  # modification time of the images
FOLDER = Path(__file__).parents[2] / "golden" / "earlier"


def make_image(k: int, side: int = 16) -> npt.NDArray[np.uint8]:
    """uint8 (side, side, 3): red and green rise along the sides, blue identifies image k."""
    y, x = np.mgrid[:side, :side]
    return np.stack([8 + x, 8 + y, np.full_like(x, 100 + 10 * k)], axis=2).astype(np.uint8)


def frames_folder(folder: Path) -> Path:
    """Write a folder of three images with the recorded sizes and modification times."""
    frames = folder / "frames"
    frames.mkdir(parents=True)
    for k in range(3):
        path = frames / f"{k}.ppm"
        path.write_bytes(b"P6 16 16 255\n" + make_image(k).tobytes())
        os.utime(path, ns=(MODIFIED_NS, MODIFIED_NS))
    return frames


def weights(folder: Path, family: str, checkpoint: str) -> Path:
    path = folder / f"{checkpoint}.safetensors"
    if not path.exists():
        save_file(synthetic_weights.state_dict(family, checkpoint), path)
    return path


def calls(folder: Path) -> Iterator[tuple[Any, str, dict[str, Any]]]:
    """Yield the arguments of each `extract` call: paths, feature and settings."""
    own = folder / "weights.bin"
    own.write_bytes(b"one")
    yield [frames_folder(folder), folder / "missing.mp4"], "trouble", {"weights": own}
    yield [folder / "frames"], "trouble", {"weights": own, "output_path": "pickled", "on_extraction": "save_pickle"}
    clip = np.stack([make_image(k, 32) for k in range(2)])
    resnet = {"model_name": "resnet18", "weights": weights(folder, "resnet", "resnet18"), "show_pred": True}
    yield {"clip": clip}, "resnet", resnet
    moving = np.stack([np.roll(make_image(0, 128), 2 * k, axis=1) for k in range(2)])
    raft = {"weights": weights(folder, "raft", "raft"), "preview": True, "flow_dtype": "float16"}
    yield {"moving": moving}, "raft", raft


def undo_upgrade(metadata: dict[str, Any]) -> dict[str, Any]:
    """Return a sidecar of format version 1 without the keys that it gets when a run rewrites it."""
    original = {key: value for key, value in metadata.items() if key not in ("format_version", "implied_settings")}
    implied = metadata.get("implied_settings", ())
    original["settings"] = {name: value for name, value in metadata["settings"].items() if name not in implied}
    return original


def read_without_location(path: Path) -> Any:
    """Return a file's bytes, or a sidecar without the place of its video, which a run updates for a moved one."""
    if path.suffix == ".npz":  # the ZIP headers depend on the version of Python
        with np.load(path) as arrays:
            return {name: (array.dtype, array.shape, array.tobytes()) for name, array in arrays.items()}
    if path.suffix != ".json":
        return path.read_bytes()
    metadata = undo_upgrade(json.loads(path.read_bytes()))
    for key in ("path", "former_paths", "relative_path", "sample_digest", "sha256", "default_name"):
        metadata["source"].pop(key, None)
    if metadata["source"]["modified_ns"]:
        metadata["source"]["modified_ns"] //= 100  # the precision of Windows
    return metadata


def main() -> None:
    from tempfile import TemporaryDirectory

    from video_features import extract
    from video_features.models import registry

    registry._modules()["trouble"] = "plugins.trouble"
    out = Path(sys.argv[1])
    with TemporaryDirectory() as name:
        for paths, feature, settings in calls(Path(name)):
            root = out / settings.pop("output_path", "saved")
            for outcome in extract(paths, feature, output_path=root, device="cpu", source_fps=25, **settings):
                print(outcome.location, outcome.status, outcome.reason)


if __name__ == "__main__":
    main()
