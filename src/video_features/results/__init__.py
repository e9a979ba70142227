"""What an extraction returns (`Features`, `Outcome`, `Prediction`), and how features are plotted over time."""

from .alignment import align
from .features import (
    NOT_APPLICABLE,
    SCALE_SUFFIX,
    TEXTS_KEY,
    Change,
    Features,
    Outcome,
    format_realtime_factor,
    quantize_int8,
)
from .lazy_arrays import DeferredArray, LazyArrays
from .lazy_features import LazyFeatures
from .predictions import ClassScore, Prediction, format_predictions

__all__ = [
    "NOT_APPLICABLE",
    "SCALE_SUFFIX",
    "TEXTS_KEY",
    "Change",
    "ClassScore",
    "DeferredArray",
    "Features",
    "LazyArrays",
    "LazyFeatures",
    "Outcome",
    "Prediction",
    "align",
    "format_predictions",
    "format_realtime_factor",
    "quantize_int8",
]
