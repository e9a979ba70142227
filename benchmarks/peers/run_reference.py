"""Runs `main.py` of a clone of v-iashin/video_features on today's torchvision, with synthetic weights.

    python run_reference.py CLONE WEIGHTS key=value …

WEIGHTS is a JSON object that maps the start of each published checkpoint's name to a file. The clone is not modified.
"""

import json
import os
import runpy
import sys
from collections.abc import Mapping
from importlib import metadata
from pathlib import Path
from types import ModuleType
from typing import Any

import numpy as np
import torch
from packaging.version import Version


def read_video(path: str, pts_unit: str) -> tuple[torch.Tensor, None, None]:
    """Decode all frames with PyAV, as torchvision's function did. The reference does not use the audio."""
    import av

    with av.open(path) as container:
        frames = [frame.to_ndarray(format="rgb24") for frame in container.decode(video=0)]
    return torch.from_numpy(np.stack(frames)), None, None


def substitute(weights: Mapping[str, str]) -> None:
    """Redirect the loading of checkpoints, and restore `read_video`. Call it before torchvision is imported."""
    load = torch.load

    def load_synthetic(location: object, *arguments: Any, **keywords: Any) -> Any:
        (file,) = (file for start, file in weights.items() if Path(str(location)).name.startswith(start))
        return load(file, map_location="cpu", weights_only=False)

    torch.load = torch.hub.load_state_dict_from_url = load_synthetic
    if Version(metadata.version("torchvision")) >= Version("0.26"):  # which has removed its video decoding
        module = sys.modules["torchvision.io.video"] = ModuleType("torchvision.io.video")
        module.read_video = read_video


if __name__ == "__main__":
    _, clone, weights, *arguments = sys.argv
    substitute(json.loads(weights))
    sys.path.insert(0, clone)
    sys.argv = ["main.py", *arguments]
    os.chdir(clone)
    runpy.run_path("main.py", run_name="__main__")
