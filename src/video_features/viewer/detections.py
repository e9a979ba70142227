"""The boxes and keypoints that the player draws. static/detections.js reads their JSON keys."""

from typing import Any

import numpy as np
import numpy.typing as npt

from ..analysis.search.folder_items import FeatureItem
from ..analysis.search.hit_boxes import FrameGeometry
from ..results.vectors import BOX, KEYPOINTS
from .extracted_ranges import TIME_DECIMALS, get_covered_times

# A response reaches this far from the playhead in each direction, by whichever limit comes first.
NEAR_SECONDS, NEAR_STEPS = 10, 1000
FRACTION_DECIMALS = 4  # less than a pixel of an 8K frame


def find_first_detection(item: FeatureItem) -> float | None:
    """Return the time of the frame that an output's earliest box or keypoint belongs to, if it has any."""
    features = item.features
    is_detected = np.zeros(len(features), bool)
    for key in item.detection_keys:
        values = features.values[key]
        is_detected |= np.isfinite(values).any(axis=tuple(range(1, values.ndim)))
    if not is_detected.any():
        return None
    step = np.where(is_detected, features.start_seconds, np.inf).argmin()
    return item.get_frame_seconds(float(features.start_seconds[step]), float(features.end_seconds[step]))


class Detections:
    """The detections of one output. Raises OutputError or MediaError if the output or its video is unreadable."""

    def __init__(self, item: FeatureItem) -> None:
        features = item.features
        self._geometry = FrameGeometry(item.video.location, item.output.metadata)
        self._arrays = {key: features.read_float32(key) for key in item.detection_keys}
        self._texts = features.texts
        starts = features.start_seconds
        self._starts, self._ends = (times.round(TIME_DECIMALS) for times in get_covered_times(item))
        self._sorted_starts = np.sort(self._starts)
        self._frame_seconds = list(
            map(item.get_frame_seconds, starts.tolist(), features.end_seconds.tolist(), strict=True)
        )

    def near(self, seconds: float) -> dict[str, Any]:
        """Return the detections of a short time range that contains `seconds`."""
        start, end = seconds - NEAR_SECONDS, seconds + NEAR_SECONDS
        position = int(np.searchsorted(self._sorted_starts, seconds, "right"))
        if position > NEAR_STEPS:
            start = max(start, float(self._sorted_starts[position - NEAR_STEPS]))
        if position + NEAR_STEPS < len(self._sorted_starts):
            end = min(end, float(self._sorted_starts[position + NEAR_STEPS]))
        return self.between(start, end)

    def between(self, start: float, end: float) -> dict[str, Any]:
        """Return the steps that overlap a time range, by column. A point is in fractions of the displayed frame."""
        steps = np.flatnonzero((self._starts < end) & (self._ends > start))
        payload = {
            "start": start,
            "end": end,
            "steps": steps.tolist(),
            "starts": self._starts[steps].tolist(),
            "ends": self._ends[steps].tolist(),
            "texts": None if self._texts is None else [self._texts[step] for step in steps],
        }
        times = [self._frame_seconds[step] for step in steps]
        if BOX in self._arrays:
            payload["boxes"] = self._to_json(self._arrays[BOX][steps].reshape(-1, 2, 2), times)
        if KEYPOINTS in self._arrays:
            payload["keypoints"] = self._to_json(self._arrays[KEYPOINTS][steps], times)
        return payload

    def _to_json(self, points: npt.NDArray[np.float32], times: list[float]) -> Any:
        fractions = self._geometry.to_fractions(points, times).round(FRACTION_DECIMALS)
        return np.where(np.isfinite(fractions), fractions, np.array(None)).tolist()  # JSON has no NaN
