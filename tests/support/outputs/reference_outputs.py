"""Reading the outputs that v-iashin/video_features saved for its own tests, in `tests/*/reference/*.pt`."""

from __future__ import annotations

import io
import zipfile
from pathlib import Path

import numpy as np
import numpy.typing as npt
import torch

from video_features.weights.unpickler import to_tensor, unpickle

LEGACY_HEADER_PICKLES = 3  # before PyTorch 1.6: a magic number, a version and a description of the system


def read_reference_output(path: Path) -> npt.NDArray[np.float64]:
    """Return the features in a file, without executing code in it.

    The file is a `torch.save` of {"args": an OmegaConf config, "video_path", "video_path_md5", "data": a NumPy array}.
    """
    if zipfile.is_zipfile(path):
        with zipfile.ZipFile(path) as archive:
            (name,) = (name for name in archive.namelist() if name.endswith("/data.pkl"))
            file = io.BytesIO(archive.read(name))
    else:
        file = io.BytesIO(path.read_bytes())
        for _ in range(LEGACY_HEADER_PICKLES):
            unpickle(file)
    array = unpickle(file)["data"]
    return to_tensor(array, read_storage=lambda _: torch.empty(0)).double().numpy()  # NumPy arrays have no storage
