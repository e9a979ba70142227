"""Time ranges in whole nanoseconds, so that rounding errors never make adjacent ranges overlap."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

import numpy as np
import numpy.typing as npt

from ..errors import SettingsError

Times = npt.NDArray[np.float64]
NANOSECONDS = 1e9  # per second; float64 holds them exactly for 104 days


def to_nanosecond_ranges(start_seconds: npt.ArrayLike, end_seconds: npt.ArrayLike) -> tuple[Times, Times]:
    """Return the starts and ends of half-open ranges. A range without a duration lasts for one nanosecond."""
    starts, ends = (np.rint(np.asarray(times, np.float64) * NANOSECONDS) for times in (start_seconds, end_seconds))
    return starts, np.maximum(ends, starts + 1)


def has_uneven_steps(settings: Mapping[str, Any]) -> bool:
    """Return whether recorded settings make each embedding last from its frame until the next one that was embedded."""
    return not settings.get("per") and (settings.get("keyframes") is True or settings.get("min_change") is not None)


def check_timestamps(start_seconds: Times, end_seconds: Times, label: str) -> None:
    """Raise SettingsError if the start or end of a time step is unknown."""
    if np.isnan(start_seconds).any() or np.isnan(end_seconds).any():
        raise SettingsError(
            f"{label} has no start or end times, like all outputs of v-iashin/video_features; "
            "extract the video again with `extract --overwrite`"
        )
