"""The names and units of the columns of the feature `quality`."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

import numpy as np
import numpy.typing as npt

QUALITY = "quality"  # the feature name, and the key of its only array
SILENCE_LUFS = -70.0  # the absolute gate of ITU-R BS.1770, and the lowest loudness that is saved
# In the order of the saved columns.
MEASURE_UNITS = {
    "camera_motion": "shorter sides per second",
    "object_motion": "shorter sides per second",
    "sharpness": "0 to 1",
    "brightness": "0 to 1",
    "contrast": "0 to 0.5",
    "borders": "share of the frame",
    "frozen": "share of the time",
    "loudness": "LUFS",
}


def split_measures(values: npt.NDArray[Any], metadata: Mapping[str, Any]) -> dict[str, npt.NDArray[np.float32]]:
    """Return the columns of `quality`, (N, 8), by name. `loudness` is NaN if the metadata lists no audio.

    For a video without audio, the saved array has `SILENCE_LUFS` instead of NaN, because saved features must be finite.
    """
    measures = dict(zip(MEASURE_UNITS, np.array(values, np.float32).T, strict=True))
    if metadata.get("source", {}).get("sample_rate") is None:
        measures["loudness"][:] = np.nan
    return measures
