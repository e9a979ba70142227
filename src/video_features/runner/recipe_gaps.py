"""Keeps the rows of a recipe's file in place if a video has gaps. Such a file has no times, only positions.

second         0 1 2 3 4 5 6
time steps     A B C     F G        the regular output
rows           A B C C C F G        the recipe's file
"""

import math
from collections.abc import Mapping
from typing import Any

import numpy as np
import numpy.typing as npt

from ..model_info.feature_traits import get_traits
from ..outputs.source_metadata import SourceMetadata
from ..results import Features

Seconds = npt.NDArray[np.float64]
Rows = npt.NDArray[np.intp]

UNEVEN_SETTINGS = ("keyframes", "min_change", "segments", "per")  # their time steps have no fixed positions
GRID_SETTINGS = ("extraction_fps", "extraction_total", "every", "steps", "frame_step", "stack_size")
STRIDE_TOLERANCE = 0.2  # as a share of the stride; timestamps are rounded, and frame rates vary
ROUNDING_ERROR = 0.05  # also in strides


def may_have_gaps(metadata: Mapping[str, Any]) -> bool:
    source = metadata.get("source", {})
    return bool(source.get("gaps") or source.get("losses"))


def fill_gaps(features: Features) -> Rows:
    """Return the index of the time step for each row. A gap repeats the step before it, or else the step after it."""
    rows = np.arange(len(features))
    settings = features.record["settings"]
    is_uneven = (
        get_traits(features.feature).finds_shots
        or features.texts is not None
        or any(map(settings.get, UNEVEN_SETTINGS))
    )
    if is_uneven or settings.get("first_clip") or not len(features):
        return rows
    source = SourceMetadata.from_json(features.record["source"])
    starts, ends = features.start_seconds, features.end_seconds
    gaps = np.array(source.gaps) if source.gaps else _find_uncovered_ranges(starts, ends)
    if not len(gaps):
        return rows
    # For each pair of consecutive steps, the total length of the gaps that they touch. A pause elsewhere is no loss.
    lost = np.zeros(len(starts) - 1)
    for start, end in gaps:
        lost[(starts[:-1] < end) & (start < ends[1:])] += end - start
    stride = _find_stride(features, np.diff(starts)[lost == 0])
    if not stride:
        return rows
    max_missing = np.ceil(lost / stride - ROUNDING_ERROR)
    if settings.get("every"):  # a step that only reaches into a gap is left out too
        max_missing[lost > 0] += 1
    missing = np.clip(np.diff(starts) / stride - 1, 0, max_missing)
    repeats = np.ones(len(starts), np.intp)
    repeats[:-1] += np.diff(np.rint(np.cumsum(missing)), prepend=0).astype(np.intp)  # rounding errors do not add up
    leading, trailing = _count_outer_rows(features, source, gaps, stride)
    total = _get_requested_rows(settings)
    if total is not None:
        leading = max(0, min(leading, total - int(repeats.sum())))
        trailing = max(0, total - int(repeats.sum()) - leading) if gaps[:, 1].max() > ends[-1] else 0
    repeats[0] += leading
    repeats[-1] += trailing
    return np.repeat(rows, repeats)


def _find_uncovered_ranges(starts: Seconds, ends: Seconds) -> Seconds:
    """Return the (N, 2) ranges between time steps. Legacy metadata does not list the gaps."""
    ranges = np.stack([ends[:-1], starts[1:]], axis=1)
    uncovered: Seconds = ranges[starts[1:] - ends[:-1] > STRIDE_TOLERANCE * np.median(ends - starts)]
    return uncovered


def _find_stride(features: Features, intact_strides: Seconds) -> float | None:
    """Return the seconds from one time step to the next, or None if the steps are not evenly spaced."""
    if len(intact_strides):
        median = np.quantile(intact_strides, 0.5, method="lower")
        usual = intact_strides[abs(intact_strides - median) <= STRIDE_TOLERANCE * median]
        return float(usual.mean()) if 2 * len(usual) >= len(intact_strides) else None
    settings = features.record["settings"]
    if not any(map(settings.get, GRID_SETTINGS)):
        return None
    length = float((features.end_seconds - features.start_seconds).min())
    if settings.get("step_size") and settings.get("stack_size"):
        return float(length * settings["step_size"] / settings["stack_size"])
    return length


def _count_outer_rows(features: Features, source: SourceMetadata, gaps: Seconds, stride: float) -> tuple[int, int]:
    """Return how many rows the gaps have cost before the first time step, and after the last."""
    settings = features.record["settings"]
    has_windows = settings.get("stack_size") or settings.get("every")  # only full windows are added
    first, last = features.start_seconds[0], features.end_seconds[-1]
    if not has_windows:  # the last frame may be held over a loss
        last = min(last, features.start_seconds[-1] + stride)
    start, end = gaps[:, 0].min(), gaps[:, 1].max()
    range_start = float(source.segment.start) if source.segment else 0
    leading = round((first - max(start, range_start)) / stride) if start < first else 0
    trailing = 0
    if end > last and source.length_seconds:
        strides = (range_start + source.length_seconds - last) / stride
        trailing = math.floor(strides + ROUNDING_ERROR) if has_windows else round(strides)
    return max(0, leading), max(0, trailing)


def _get_requested_rows(settings: Mapping[str, Any]) -> int | None:
    """Return the number of time steps, if the settings spread a fixed number over the video."""
    total, clip_length = settings.get("extraction_total"), settings.get("stack_size")
    if settings.get("steps") or not total or not clip_length:
        return settings.get("steps") or total or None
    return int(max(0, total - clip_length) // (settings.get("step_size") or clip_length) + 1)
