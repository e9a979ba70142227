"""Converts features to a pandas DataFrame."""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING, Any

import numpy as np
import numpy.typing as npt

from .quality_measures import QUALITY, split_measures
from .vectors import SPEECH, FeaturesLike, get_measurement

if TYPE_CHECKING:
    import pandas as pd


def to_data_frame(features: FeaturesLike, name: str, embeddings: Mapping[str, npt.NDArray[np.float32]]) -> pd.DataFrame:
    """Return one row per time step. See `Features.to_pandas` for the columns."""
    try:
        import pandas as pd
    except ModuleNotFoundError as error:
        raise ImportError("to_pandas needs pandas: pip install pandas") from error

    columns: dict[str, Any] = {
        "video": pd.Series([name] * len(features.start_seconds), dtype=str),
        "start_seconds": features.start_seconds,
        "end_seconds": features.end_seconds,
    }
    if features.texts is not None:
        columns["text"] = pd.Series(features.texts, dtype=str)
    for key, array in embeddings.items():
        prefix = f"{key}_" if len(embeddings) > 1 else ""
        measurement = get_measurement(key, array.shape)
        if measurement == SPEECH:
            columns[f"{prefix}probability"] = array[:, 0]
        elif measurement == QUALITY:
            columns |= split_measures(array, features.record)
        else:
            columns[f"{prefix}embedding"] = pd.Series(list(array), dtype=object)
        if predictions := (features.predictions or {}).get(key):
            columns[f"{prefix}label"] = [step.classes[0].label for step in predictions]
            columns[f"{prefix}probability"] = [step.classes[0].probability for step in predictions]
    return pd.DataFrame(columns)
