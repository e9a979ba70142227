"""Averages a video's saved time steps into the embedding that `extract --per video` would have saved."""

from typing import Any

import numpy as np

from ..model_info.feature_traits import get_traits
from .features import Features
from .vectors import l2_normalize

UNEVEN_STEP_SETTINGS = ("keyframes", "min_change", "per")  # with these, a time step counts by its duration
MIN_STEP_SECONDS = 1e-6  # the weight of a time step without duration
UNIT_LENGTH_TOLERANCE = 0.02  # allows for the rounding of float16 and int8


def average_video(features: Features[Any], key: str) -> Features:
    """Return features with one time step, which spans the video or its extracted range: the mean of the array `key`.

    Time steps with NaN, which a `VideoModel` returns for "not measured", are skipped. If all have NaN, so has the mean.
    """
    values = features.read_float32(key)
    settings = features.record.get("settings", {})
    start, end = _get_time_range(features)
    weights = np.ones(len(values))
    if any(map(settings.get, UNEVEN_STEP_SETTINGS)):
        weights = np.fmax(features.end_seconds - features.start_seconds.clip(start), MIN_STEP_SECONDS)
    is_measured = ~np.isnan(values).any(axis=tuple(range(1, values.ndim)))
    if is_measured.any() and not is_measured.all():
        values, weights = values[is_measured], weights[is_measured]
    mean = np.einsum("n,n...->...", weights / weights.sum(), values).astype(np.float32)[None]
    # The lengths decide, because a family has other models too, and a plug-in's `normalize` may mean something else.
    if values.ndim > 1 and (settings.get("normalize") or get_traits(features.feature).has_normalized_models):
        lengths = np.linalg.norm(values, axis=-1)
        if np.allclose(lengths, 1, atol=UNIT_LENGTH_TOLERANCE):
            mean = l2_normalize(mean)
    record = {**features.record, "shapes": {key: list(mean.shape)}}
    starts, ends = np.array([start]), np.array([end])
    return Features({key: mean}, starts, ends, features.fps, record=record, output_name=features.name)


def _get_time_range(features: Features[Any]) -> tuple[float, float]:
    """Return the range that was read. The time steps may end before it, as after the last full clip, or beyond it."""
    source = features.record.get("source", {})
    segment = source.get("segment") or {}
    declared_ends = [end for end in (segment.get("end_seconds"), source.get("duration_seconds")) if end]
    end = min(declared_ends, default=features.end_seconds.max())
    if end <= features.start_seconds.max():  # the header declares too short a duration
        end = features.end_seconds.max()
    return float(segment.get("start_seconds") or 0), float(end)
