"""Decides, for all commands, which time steps a time range covers.

A step belongs to the range that contains its midpoint, which is when its frame is displayed. So no step counts for two
shots, and a shot gets no frame of its neighbor:

    steps     | 0 | 1 | 2 | 3 | 4 | 5 |
    shots     |    first   |  second  |        steps 0 to 2, and 3 to 5

With `--keyframes`, `--frame-step` or `--sampling first|linspace`, the frame is at the start of its step, so the start
is used in place of the midpoint.
Times are compared in whole nanoseconds, so that rounding errors never make adjacent ranges overlap.
"""

from collections.abc import Mapping
from dataclasses import dataclass, replace
from typing import Any

import numpy as np
import numpy.typing as npt

from ..errors import SettingsError
from ..model_info.feature_traits import get_traits
from .vectors import FeaturesLike

Times = npt.NDArray[np.float64]
Indices = npt.NDArray[np.intp]
NANOSECONDS = 1e9  # per second; float64 represents up to 104 days exactly in nanoseconds
# Added to a frame's time, so that a keyframe at a cut belongs to the new shot even if the cut's time was rounded up to
# milliseconds.
KEYFRAME_MARGIN = NANOSECONDS // 1000
# Tables and some containers round times to milliseconds, so a gap or an overlap of up to this length means nothing.
ROUNDING_TOLERANCE_SECONDS = 0.002


def to_nanosecond_ranges(start_seconds: npt.ArrayLike, end_seconds: npt.ArrayLike) -> tuple[Times, Times]:
    """Return the starts and ends of half-open ranges. A range without a duration lasts for one nanosecond."""
    starts, ends = (np.rint(np.asarray(times, np.float64) * NANOSECONDS) for times in (start_seconds, end_seconds))
    return starts, np.maximum(ends, starts + 1)


def has_uneven_steps(settings: Mapping[str, Any]) -> bool:
    """Return whether time steps vary in length, because each lasts until the next keyframe or changed frame."""
    return not settings.get("per") and (settings.get("keyframes") is True or settings.get("min_change") is not None)


def starts_with_frame(settings: Mapping[str, Any]) -> bool:
    """Return whether, with these settings, the embedded frame is at the start of its time step, not in the middle."""
    if settings.get("per"):
        return False
    has_several_frames = any(settings.get(name) for name in ("stack_size", "every", "steps", "min_change"))
    takes_first = bool(settings.get("frame_step")) or settings.get("sampling") in ("first", "linspace")
    return bool(settings.get("keyframes")) or (takes_first and not has_several_frames)


def check_timestamps(start_seconds: Times, end_seconds: Times, label: str) -> None:
    """Raise SettingsError if the start or end of a time step is unknown."""
    if np.isnan(start_seconds).any() or np.isnan(end_seconds).any():
        raise SettingsError(
            f"{label} has no start or end times, like all outputs of v-iashin/video_features; "
            "extract the video again with `extract --overwrite`"
        )


@dataclass(frozen=True)
class TimeRanges:
    """Time ranges of one video, as (R,) arrays of seconds.

    Attributes:
        steps_of: Set if the ranges are exactly the time steps of these features. Range k then covers only step k.
        takes_nearest: Give a range between two sampled frames the nearer one, even if it is from another shot.
    """

    starts: Times
    ends: Times
    steps_of: FeaturesLike | None = None
    are_shots: bool = False
    takes_nearest: bool = False


@dataclass(frozen=True)
class StepLookup:
    """The time steps that each of several time ranges covers.

    Range r covers the steps `steps[firsts[r] : stops[r]]`. The same slice of `weights` has their durations.
    """

    steps: Indices
    weights: Times
    firsts: Indices
    stops: Indices

    def mean(self, values: npt.NDArray[Any]) -> npt.NDArray[np.float64]:
        """Return the weighted mean of (N,) values for each range, (R,). It is NaN for a range without steps."""
        totals = self._sum_per_range(values[self.steps] * self.weights)
        weights = self._sum_per_range(self.weights)
        return np.divide(totals, weights, out=np.full(len(totals), np.nan), where=self.stops > self.firsts)

    def _sum_per_range(self, terms: Times) -> Times:
        cumulative = np.concatenate([[0], np.cumsum(terms)])
        return cumulative[self.stops] - cumulative[self.firsts]

    def slices(self) -> list[slice]:
        return list(map(slice, self.firsts.tolist(), self.stops.tolist(), strict=False))

    def without_edges(self) -> StepLookup:
        """Drop each range's first and last step, except at the ends of the video, or if no step would remain."""
        firsts = self.firsts + (self.firsts > 0)
        stops = self.stops - (self.stops < len(self.steps))
        remains = firsts < stops
        return replace(self, firsts=np.where(remains, firsts, self.firsts), stops=np.where(remains, stops, self.stops))


def find_words(features: FeaturesLike, ranges: TimeRanges) -> StepLookup:
    """Assign each step to the ranges that contain its midpoint."""
    if ranges.steps_of is features:
        return _identity_lookup(len(features))
    starts, ends = _get_times(features)
    return _find_by_time(np.arange(len(features)), (starts + ends) / 2, ends - starts, ranges)


def find_steps(features: FeaturesLike, ranges: TimeRanges) -> StepLookup:
    """Find the time steps that each range covers.

    A step that summarizes many frames (`min_change`, `per`) is split among the ranges that it overlaps, so it may
    appear several times. A range that is too short to contain a step's midpoint gets the step that overlaps it most,
    unless that step stands for one sampled frame, which lies outside the range and may be from another shot.
    """
    if ranges.steps_of is features:  # range k is exactly step k
        return _identity_lookup(len(features))
    settings = features.record.get("settings", {})
    are_keyframes = bool(settings.get("keyframes")) and not settings.get("per")
    steps = np.arange(len(features))
    starts, ends = _get_times(features)
    summarizes_many_frames = not are_keyframes and (settings.get("per") or has_uneven_steps(settings))
    if summarizes_many_frames:
        steps, starts, ends = _divide_into_seconds(starts, ends)
    # A step belongs to the range that contains its frame, which is at the step's start or at its midpoint.
    times = starts.clip(0) + KEYFRAME_MARGIN if starts_with_frame(settings) else (starts + ends) / 2
    lookup = _find_by_time(steps, times, ends - starts, ranges)
    if ranges.are_shots and get_traits(features.feature).measures_quality:
        return lookup
    if _samples_single_frames(features) and not ranges.takes_nearest:
        return lookup
    return _fill_empty_ranges(lookup, ranges, times, starts, ends)


def _samples_single_frames(features: FeaturesLike) -> bool:
    """Return whether each time step has the values of one frame, and lasts longer than that frame is displayed."""
    settings = features.record.get("settings", {})
    if any(settings.get(name) for name in ("per", "stack_size", "every", "steps", "min_change")):
        return False
    rate, source_fps = settings.get("extraction_fps"), features.record.get("source", {}).get("fps")
    if rate:
        return bool(source_fps is None or rate < source_fps)
    return bool(
        settings.get("keyframes") or settings.get("extraction_total") or settings.get("frame_step") not in (None, 1)
    )


def _fill_empty_ranges(lookup: StepLookup, ranges: TimeRanges, times: Times, starts: Times, ends: Times) -> StepLookup:
    """Give each range without steps the neighboring step that overlaps it most, and all steps with its times.

    `starts` and `ends` bound the steps, and `lookup` has sorted the steps by their `times`. All are in nanoseconds.
    """
    range_starts, range_ends = to_nanosecond_ranges(ranges.starts, ranges.ends)
    # Range r covers the sorted steps `firsts[r]:stops[r]`.
    firsts, stops = lookup.firsts.copy(), lookup.stops.copy()
    order = np.argsort(times, kind="stable")
    starts, ends = starts[order], ends[order]
    for empty in np.flatnonzero(firsts == stops):
        before = max(0, firsts[empty] - 1)
        neighbors = slice(before, firsts[empty] + 1)  # the steps just before and just after the range
        overlaps = np.minimum(ends[neighbors], range_ends[empty]) - np.maximum(starts[neighbors], range_starts[empty])
        if overlaps.max(initial=0) > 0:
            chosen = find_simultaneous(starts, ends, before + overlaps.argmax())
            firsts[empty], stops[empty] = chosen.start, chosen.stop
    return replace(lookup, firsts=firsts, stops=stops)


def find_simultaneous(starts: Times, ends: Times, step: int) -> slice:
    """Return the run of steps around `step` that have its start and end, such as the boxes of one frame."""
    first, stop = step, step + 1
    while first > 0 and (starts[first - 1], ends[first - 1]) == (starts[step], ends[step]):
        first -= 1
    while stop < len(starts) and (starts[stop], ends[stop]) == (starts[step], ends[step]):
        stop += 1
    return slice(first, stop)


def _identity_lookup(count: int) -> StepLookup:
    """Return the lookup in which range k covers exactly step k."""
    steps = np.arange(count)
    return StepLookup(steps, np.ones(count), steps, steps + 1)


def _get_times(features: FeaturesLike) -> tuple[Times, Times]:
    check_timestamps(features.start_seconds, features.end_seconds, f"{features.feature} of {features.name!r}")
    return to_nanosecond_ranges(features.start_seconds, features.end_seconds)


def _divide_into_seconds(starts: Times, ends: Times) -> tuple[Indices, Times, Times]:
    """Divide steps into equal pieces of about a second. Returns the step, the start and the end of each piece."""
    counts = np.maximum(1, np.rint((ends - starts) / NANOSECONDS)).astype(np.intp)
    steps = np.repeat(np.arange(len(starts)), counts)
    first_pieces = np.cumsum(counts) - counts
    positions = np.arange(len(steps)) - first_pieces[steps]  # of each piece within its step
    lengths = ((ends - starts) / counts)[steps]
    return steps, starts[steps] + positions * lengths, starts[steps] + (positions + 1) * lengths


def _find_by_time(steps: Indices, times: Times, lengths: Times, ranges: TimeRanges) -> StepLookup:
    """Assign each step to the ranges that contain its time. Times and lengths are in nanoseconds."""
    order = np.argsort(times, kind="stable")  # the steps of overlapping segments are not in order
    # With "right", a step whose time is exactly on a boundary belongs to the earlier range.
    range_starts, range_ends = to_nanosecond_ranges(ranges.starts, ranges.ends)
    firsts, stops = (times[order].searchsorted(edges, "right") for edges in (range_starts, range_ends))
    return StepLookup(steps[order], lengths[order] / NANOSECONDS, firsts, stops)
