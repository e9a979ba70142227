"""Measures: the named columns of an array that holds no embeddings.

`quality` has fixed columns. For `ask` and `caption`, the metadata lists the columns under `measures`.
"""

from collections.abc import Mapping, Sequence
from typing import Any

import numpy as np
import numpy.typing as npt

from ..model_info.feature_traits import get_traits

QUALITY = "quality"  # the feature name, and the key of its only array
STEPS_PER_SECOND = 5  # the time steps of `quality`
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
LISTED_MEASURE_UNIT = "0 to 1"


def get_measure_units(key: str, shape: Sequence[int], metadata: Mapping[str, Any]) -> dict[str, str]:
    """Return `{measure: unit}` for the columns of an array, or {} if the array holds no measures.

    The shape is checked too, because a plug-in may use the key `quality` for an embedding.
    """
    units = dict.fromkeys(metadata.get("measures", ()), LISTED_MEASURE_UNIT)
    if not units and get_traits(key).measures_quality:
        units = MEASURE_UNITS
    return units if units and tuple(shape[1:]) == (len(units),) else {}


def split_measures(values: npt.NDArray[Any], metadata: Mapping[str, Any]) -> dict[str, npt.NDArray[np.float32]]:
    """Return the columns of an (N, M) array of measures by name.

    The `loudness` of `quality` is NaN if the metadata lists no audio. The saved array then has `SILENCE_LUFS`.
    """
    columns = np.array(values, np.float32).T
    if metadata.get("measures"):
        return dict(zip(metadata["measures"], columns, strict=True))
    measures = dict(zip(MEASURE_UNITS, columns, strict=True))
    if metadata.get("source", {}).get("sample_rate") is None:
        measures["loudness"][:] = np.nan
    return measures
