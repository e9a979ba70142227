"""Reduces features to lanes: strips of colors, curves or time ranges, for plots and the viewer.

A lane has a limited number of bins, so a long video puts several time steps into each:

    steps     0 1 2 | 3 4 5 | 6 7 8 9
    bounds   0      3       6         10     step indices
    edges    0.0    1.5     3.0       5.0    seconds

Steps with the same start and end, such as the objects of a frame, count as one step, whose embedding is their mean.
"""

from __future__ import annotations

import math
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import cached_property

import numpy as np
import numpy.typing as npt

from ..model_info.feature_traits import get_traits
from .predictions import Prediction
from .quality_measures import get_measure_units, split_measures
from .time_ranges import ROUNDING_TOLERANCE_SECONDS
from .transcript import split_sentences
from .vectors import (
    BOX,
    KEYPOINTS,
    SHOTS,
    SPEECH,
    FeaturesLike,
    Floats,
    Vectors,
    compute_principal_axes,
    cosine_similarity_matrix,
    holds_words,
    is_flow,
    l2_normalize,
    sample_evenly,
    to_vectors,
)

Seconds = npt.NDArray[np.float64]
Indices = npt.NDArray[np.intp]

MAX_LANE_CLASSES = 8
NUM_DOMINANT_CLASSES = 6  # this many are chosen by total probability, the rest by peak probability
PALETTE_SAMPLE_SIZE = 256  # embeddings on which a palette is fitted
MAX_WINDOW_LAYERS, MAX_DRAWN_WINDOWS = 4, 200
# A model's input windows are drawn only if they overlap or leave gaps of more than this fraction of their hop.
MAX_WINDOW_MISMATCH = 0.1
ROUNDING_MARGIN = 1e-6  # subtracted before `ceil`, so that 2.0000001 gives 2 instead of 3
# A lower limit on the range of values that is stretched over a color channel. Without it, the noise in a static video's
# embeddings would be drawn in vivid colors.
MIN_COLOR_RANGE = 1e-4
COLOR_MIDDLE, COLOR_SPAN = 136, 176  # channels from 48 to 224: black and white would look like gaps
MAX_POOLED_STEPS = 4096  # steps with the same times are sampled, to read about this many per lane
FLOW_STRIDE = 8  # in pixels; optical flow is smooth, so a subsample gives its mean magnitude


@dataclass(frozen=True)
class Lane:
    """One array of a feature, drawn over time in M bins.

    Attributes:
        key: The array's key, such as `clip` or `rgb`, or the name of a measure.
        edges: (M + 1,) bin edges.
        colors: (M, 3) RGB, similar for similar embeddings, and black for NaN and gaps. None for a lane of curves.
        curves: `{label: (M,)}` class probabilities, the mean flow magnitude, a measure, or an array
            with one number per step, which is NaN where nothing was measured.
        unit: The unit of the curves, such as `probability` or `pixels`.
        layers: For a lane of time ranges, such as shots or sentences: one (n, 2) array of starts and ends for each row
            of the lane. Ranges in one row do not overlap.
        is_exact: False if the bins of a curve cover several time steps. A bin then has the maximum of a class
            probability or a number, the mean of a measure, or the flow magnitude of its middle step.
        axis_max: The top of a curve's axis. If it is None, the axis fits the values.
    """

    key: str
    edges: Seconds
    colors: npt.NDArray[np.uint8] | None = None
    curves: Mapping[str, Floats] = field(default_factory=dict)
    unit: str = ""
    layers: Sequence[Seconds] | None = None
    is_exact: bool = True
    axis_max: float | None = None


class LaneBuilder:
    """Reduces one feature to lanes, the strips of a timeline. Raises ValueError without time steps or timestamps."""

    def __init__(self, features: FeaturesLike) -> None:
        self._is_speech = SPEECH in features.values and holds_words(SPEECH, features.values[SPEECH].shape)
        if self._is_speech and not features.texts:
            raise ValueError("no speech was detected")
        self._measures_key = _find_measures_key(features)
        self._features = features
        # The steps that count as step k are `_order[_firsts[k] : _firsts[k + 1]]`.
        self._order, self._firsts = np.arange(len(features)), np.arange(len(features) + 1)
        if not (self._is_speech or self._measures_key or features.predictions):  # their curves have a value per step
            self._group_by_time()
        distinct = self._order[self._firsts[:-1]]
        self._starts, self._ends = features.start_seconds[distinct], features.end_seconds[distinct]
        self._edges = compute_step_edges(self._starts, self._ends)
        self._segments = features.record.get("source", {}).get("segments")
        self._has_gap = find_gaps(self._starts, self._ends, self._segments)  # (N - 1,), after each step
        if features.record.get("measures"):  # an answer applies only to its own segment
            self._has_gap = self._starts[1:] - self._ends[:-1] > ROUNDING_TOLERANCE_SECONDS

    def _group_by_time(self) -> None:
        starts, ends = self._features.start_seconds, self._features.end_seconds
        order = np.lexsort((ends, starts))
        is_new = (np.diff(starts[order]) != 0) | (np.diff(ends[order]) != 0)
        if not is_new.all():
            self._order = order
            self._firsts = np.concatenate([[0], np.flatnonzero(is_new) + 1, [len(order)]])

    @property
    def end_seconds(self) -> float:
        return float(self._edges[-1])

    def build(
        self, max_bins: int, start: float = 0, end: float = np.inf, palettes: dict[str, Palette] | None = None
    ) -> list[Lane]:
        """Return the lanes (horizontal strips of the timeline) from `start` to `end` seconds.

        The time steps are grouped into at most `max_bins` bins. `palettes` lets videos share colors. A missing palette
        is fitted on this video and added to the dict.
        """
        first = self._find_step(start)
        num_steps = len(self._edges) - 1
        stop = min(num_steps, int(np.searchsorted(self._edges, end, "left")))
        stop = max(stop, first + 1)  # at least one step
        num_bins = min(max_bins, stop - first)
        bounds = np.linspace(first, stop, num_bins + 1).astype(np.intp)  # the bin edges, as step indices
        bounds = np.union1d(bounds, self._list_steps_after_wide_gaps(first, stop, num_bins))
        features = self._features
        if any(get_traits(key).finds_shots for key in features.values):
            return [self._build_segment_lane(SHOTS, np.stack([features.start_seconds, features.end_seconds], axis=1))]
        if self._is_speech:
            lanes = [self._sentence_lane]
        elif self._measures_key:
            lanes = list(self._iter_curve_lanes(self._measures_key, bounds, None))
        else:
            palettes = {} if palettes is None else palettes
            lanes = [*self._iter_value_lanes(bounds, palettes), *self._iter_window_lanes(first, stop)]
            if not lanes:  # there are only boxes or keypoints
                lanes.append(self._build_window_lane(first, stop))
        if self._segments:
            lanes.append(self._build_segment_lane("segments", np.array(self._segments)))
        return lanes

    def iter_curves_around(self, seconds: float, radius: int) -> Iterator[Lane]:
        """Yield the curves at full resolution and with all classes, for `radius` time steps before and after a time."""
        step = self._find_step(seconds)
        bounds = np.arange(max(0, step - radius), min(len(self._edges), step + radius + 2))
        for key in self._features.values:
            yield from self._iter_curve_lanes(key, bounds, None)

    def compute_similarity(self, key: str, max_bins: int) -> tuple[Seconds, npt.NDArray[np.float64]]:
        """Return the (M + 1,) bin edges and the (M, M) cosine similarity of the bins."""
        bounds = np.linspace(0, len(self._edges) - 1, min(max_bins, len(self._edges) - 1) + 1).astype(np.intp)
        edges = self._edges[bounds]
        after_gap = np.flatnonzero(self._has_gap[bounds[1:-1] - 1]) + 1
        edges[after_gap] = self._starts[bounds[after_gap]]  # each bin starts at a time that has a step
        return edges, cosine_similarity_matrix(l2_normalize(self._pool(key, _get_middle_steps(bounds))))

    def _find_step(self, seconds: float) -> int:
        return int(np.searchsorted(self._edges[1:-1], seconds, "right"))

    def _build_segment_lane(self, key: str, times: Seconds) -> Lane:
        """Alternate segments between two layers, so that every cut is visible."""
        return Lane(key, self._edges[[0, -1]], layers=[times[::2], times[1::2]])

    @cached_property
    def _sentence_lane(self) -> Lane:
        times = [(sentence.start_seconds, sentence.end_seconds) for sentence in split_sentences(self._features)]
        return self._build_segment_lane("sentences", np.array(times))

    def _is_flow(self, values: Floats) -> bool:
        return is_flow(values.shape, self._features.record.get("settings"))

    def _iter_window_lanes(self, first: int, stop: int) -> Iterator[Lane]:
        """Yield a lane that shows the time range of each step, but only if the ranges overlap or leave gaps."""
        starts, ends = self._starts, self._ends
        if any(self._is_flow(values) for values in self._features.values.values()):  # frame pairs always overlap
            return
        if self._segments and len(starts) == len(self._segments):  # the lane of segments already shows the steps
            return
        if len(starts) < 2:
            return
        largest_mismatch = np.abs(starts[1:] - ends[:-1]).max()
        hop = np.median(np.diff(starts))
        if largest_mismatch > MAX_WINDOW_MISMATCH * hop:
            yield self._build_window_lane(first, stop)

    def _build_window_lane(self, first: int, stop: int) -> Lane:
        layers = _split_into_layers(np.stack([self._starts, self._ends], axis=1)[first:stop])
        return Lane("windows", self._edges[[first, stop]], layers=layers)

    def _iter_value_lanes(self, bounds: Indices, palettes: dict[str, Palette]) -> Iterator[Lane]:
        for key, values in self._features.values.items():
            if not (self._is_flow(values) or _is_scalar(values) or key in (BOX, KEYPOINTS)):
                if key not in palettes:
                    sample = l2_normalize(self._pool(key, sample_evenly(len(self._starts), PALETTE_SAMPLE_SIZE)))
                    palettes[key] = Palette(sample, compute_principal_axes(sample, 3))
                vectors = self._pool(key, _get_middle_steps(bounds))
                colors = palettes[key].colorize(l2_normalize(vectors))
                colors[np.isnan(vectors).any(axis=1)] = 0
                yield self._insert_gaps(Lane(key, self._edges[bounds], colors), bounds)
            yield from self._iter_curve_lanes(key, bounds, MAX_LANE_CLASSES)

    def _iter_curve_lanes(self, key: str, bounds: Indices, max_classes: int | None) -> Iterator[Lane]:
        return (self._insert_gaps(lane, bounds) for lane in self._iter_unbroken_curves(key, bounds, max_classes))

    def _iter_unbroken_curves(self, key: str, bounds: Indices, max_classes: int | None) -> Iterator[Lane]:
        """Yield the curves of one array, if any: its numbers, flow magnitude, measures or probabilities.

        `bounds` are the edges of the bins, as time step indices. Each curve has one value per bin.
        """
        values = self._features.values[key]
        edges = self._edges[bounds]
        is_exact = bool(np.diff(bounds).max() == 1)  # every bin has a single time step
        if _is_scalar(values) and not get_traits(key).finds_segments and key != self._measures_key:
            firsts = self._firsts[bounds]
            numbers = to_vectors(self._features, key, self._order[firsts[0] : firsts[-1]])[:, 0]
            highest = np.fmax.reduceat(numbers, firsts[:-1] - firsts[0])
            unit = "" if len(self._starts) == len(self._order) else "highest at each time"
            yield Lane(key, edges, curves={key: highest}, unit=unit, is_exact=is_exact)
        if self._is_flow(values):
            motion = _mean_flow_magnitude(values, self._order[self._firsts[_get_middle_steps(bounds)]])
            yield Lane(key, edges, curves={"motion": motion}, unit="pixels", is_exact=is_exact)
        elif key == self._measures_key:
            yield from self._iter_measure_lanes(key, bounds, is_exact=is_exact)
        elif key in self._classes:
            peaks = self._classes[key].get_peaks(bounds, max_classes)
            yield Lane(key, edges, curves=peaks, unit="probability", is_exact=is_exact)

    def _iter_measure_lanes(self, key: str, bounds: Indices, *, is_exact: bool) -> Iterator[Lane]:
        metadata = self._features.record
        values = to_vectors(self._features, key, slice(bounds[0], bounds[-1]))
        units = get_measure_units(key, values.shape, metadata)
        for name, measure in split_measures(values, metadata).items():
            means = _average_bins(measure, bounds[:-1] - bounds[0])
            axis_max = 1.0 if metadata.get("measures") else None  # the probability of an answer
            if axis_max or not np.isnan(means).all():  # loudness is all NaN for a video without audio
                curves = {name: means}
                yield Lane(name, self._edges[bounds], None, curves, units[name], is_exact=is_exact, axis_max=axis_max)

    def _list_steps_after_wide_gaps(self, first: int, stop: int, num_bins: int) -> Indices:
        """Return the steps that must begin a bin, because the gap before them is wide enough to be seen."""
        steps = first + 1 + np.flatnonzero(self._has_gap[first : stop - 1])
        bin_seconds = (self._edges[stop] - self._edges[first]) / num_bins
        return steps[self._starts[steps] - self._ends[steps - 1] > bin_seconds]

    def _insert_gaps(self, lane: Lane, bounds: Indices) -> Lane:
        """Add an empty bin wherever time steps are missing between two bins, as between segments or detections."""
        is_after_gap = np.concatenate([[False], self._has_gap, [False]])[bounds]
        positions, steps = np.flatnonzero(is_after_gap), bounds[is_after_gap]
        if not len(positions):
            return lane
        edges = lane.edges.copy()
        edges[positions] = self._starts[steps]
        return replace(
            lane,
            edges=np.insert(edges, positions, self._ends[steps - 1]),
            colors=None if lane.colors is None else np.insert(lane.colors, positions, 0, axis=0),
            curves={label: np.insert(curve, positions, np.nan) for label, curve in lane.curves.items()},
        )

    def _pool(self, key: str, steps: Indices) -> Vectors:
        """Return (n, D) vectors with the mean direction of each step's embeddings, or NaN if none was measured."""
        if len(self._starts) == len(self._order):  # no steps share their times
            return to_vectors(self._features, key, steps)
        sizes = np.diff(self._firsts)[steps]
        counts = sizes.clip(max=math.ceil(MAX_POOLED_STEPS / len(steps)))
        offsets = np.cumsum(counts) - counts
        owners = np.repeat(np.arange(len(steps)), counts)  # for each embedding that is read, its position in `steps`
        ranks = (np.arange(len(owners)) - offsets[owners]) * sizes[owners] // counts[owners]  # evenly spaced
        vectors = to_vectors(self._features, key, self._order[self._firsts[steps][owners] + ranks])
        sums = np.add.reduceat(l2_normalize(vectors), offsets)
        sums[np.logical_and.reduceat(np.isnan(vectors).any(axis=1), offsets)] = np.nan
        return sums

    @cached_property
    def _classes(self) -> dict[str, _ClassProbabilities]:
        return {key: _ClassProbabilities(steps) for key, steps in (self._features.predictions or {}).items()}


def _find_measures_key(features: FeaturesLike) -> str | None:
    values = features.values
    # Reading a shape may load the array, so skip the arrays that cannot hold measures.
    candidates = [key for key in values if get_traits(key).measures_quality or features.record.get("measures")]
    return next((key for key in candidates if get_measure_units(key, values[key].shape, features.record)), None)


def _average_bins(values: Floats, firsts: Indices) -> Floats:
    """Return the mean of each bin, ignoring NaN. Bin k starts at `firsts[k]`. A bin without any value is NaN."""
    sums = np.add.reduceat(np.nan_to_num(values), firsts)
    counts = np.add.reduceat(~np.isnan(values), firsts, dtype=np.intp)
    return np.divide(sums, counts, out=np.full(len(sums), np.nan), where=counts > 0)


def _is_scalar(values: Floats) -> bool:
    return math.prod(values.shape[1:]) == 1


def _get_middle_steps(bounds: Indices) -> Indices:
    return (bounds[:-1] + bounds[1:] - 1) // 2


class Palette:
    """Maps the first three principal `axes` to red, green and blue, scaled to the range of an (n, D) `sample`."""

    def __init__(self, sample: Vectors, axes: Vectors) -> None:
        self._axes = axes[:, :3]
        # Ignore the extreme 2% at each end, so that outliers do not wash out the colors.
        low, high = np.percentile(sample @ self._axes, [2, 98], axis=0)
        self._middle = (low + high) / 2
        self._range = np.maximum(high - low, MIN_COLOR_RANGE)

    def colorize(self, vectors: Vectors) -> npt.NDArray[np.uint8]:
        return self.colorize_components(vectors @ self._axes)

    def colorize_components(self, components: Vectors) -> npt.NDArray[np.uint8]:
        """Return the (N, 3) colors of vectors that are already projected onto the axes."""
        offsets = ((components - self._middle) / self._range).clip(-0.5, 0.5)
        return (COLOR_MIDDLE + COLOR_SPAN * offsets).astype(np.uint8)


class _ClassProbabilities:
    """The predictions of all time steps, as a sparse table of (step, class, probability)."""

    def __init__(self, predictions: Sequence[Prediction]) -> None:
        class_ids: dict[str, int] = {}
        entries = (
            (step, class_ids.setdefault(score.label, len(class_ids)), score.probability)
            for step, prediction in enumerate(predictions)
            for score in prediction.classes
        )
        self._table = np.fromiter(entries, [("step", "i8"), ("class", "i4"), ("probability", "f4")])
        self._labels = list(class_ids)

    def get_peaks(self, bounds: Indices, max_classes: int | None) -> dict[str, Floats]:
        """Return the top classes, each with its maximum probability per bin.

        Bin k covers the time steps from `bounds[k]` up to `bounds[k + 1]`. `_table` has one (step, class, probability)
        row per predicted class, sorted by step.
        """
        first, stop = np.searchsorted(self._table["step"], bounds[[0, -1]])
        table = self._table[first:stop]
        class_ids, class_indices = np.unique(table["class"], return_inverse=True)
        peaks = np.zeros((len(class_ids), len(bounds) - 1), np.float32)
        bins = np.searchsorted(bounds, table["step"], "right") - 1
        np.maximum.at(peaks, (class_indices, bins), table["probability"])
        # Rank the dominant classes by total probability, and the rest by their peak, so that brief events show too.
        total_probabilities = np.bincount(class_indices, table["probability"])
        order = np.argsort(-total_probabilities, kind="stable")
        rare = order[NUM_DOMINANT_CLASSES:]
        order[NUM_DOMINANT_CLASSES:] = rare[np.argsort(-peaks[rare].max(axis=1), kind="stable")]
        return {self._labels[class_ids[index]]: peaks[index] for index in order[:max_classes]}


def _split_into_layers(windows: Seconds) -> list[Seconds]:
    """Split (N, 2) time ranges into layers without overlaps. If there are too many, keep only every n-th range."""
    hop = float(np.median(np.diff(windows[:, 0]))) if len(windows) > 1 else 1.0
    overlap = float(np.median(windows[:, 1] - windows[:, 0])) / max(hop, 1e-9)  # windows that cover one instant
    stride = math.ceil(max(overlap / MAX_WINDOW_LAYERS, len(windows) / MAX_DRAWN_WINDOWS, 1) - ROUNDING_MARGIN)
    num_layers = max(1, math.ceil(overlap / stride - ROUNDING_MARGIN))
    drawn = windows[::stride]
    return [drawn[layer::num_layers] for layer in range(min(num_layers, len(drawn)))]


def compute_step_edges(starts: Seconds, ends: Seconds) -> Seconds:
    """Return the (N + 1,) edges of N time steps. Overlaps and gaps between steps are split in the middle."""
    if not len(starts):
        raise ValueError("the features are empty")
    if np.isnan(starts).any():
        raise ValueError("the features have no timestamps")
    if np.isnan(ends).any():  # v-iashin/video_features saves no end times
        last_duration = float(np.median(np.diff(starts))) if len(starts) > 1 else 1.0
        ends = np.append(starts[1:], starts[-1] + last_duration)
    return np.maximum.accumulate(np.concatenate([starts[:1], (ends[:-1] + starts[1:]) / 2, ends[-1:]]))


def find_gaps(starts: Seconds, ends: Seconds, segments: Sequence[Sequence[float]] | None) -> npt.NDArray[np.bool_]:
    """Return whether a gap follows each time step but the last, (N - 1,).

    Windows with a large stride still stand for the time between them. A gap is therefore either longer than the usual
    hop between time steps, or it contains the end of one of the `segments`.
    """
    if len(starts) < 2:
        return np.zeros(0, bool)
    pauses = starts[1:] - ends[:-1]
    is_gap = pauses > np.quantile(np.diff(starts), 0.5, method="lower")
    if segments:
        segment_ends = np.sort([end for _, end in segments])
        num_ended = np.searchsorted(segment_ends, starts + ROUNDING_TOLERANCE_SECONDS)
        is_gap |= np.diff(num_ended) > 0
    return is_gap & (pauses > ROUNDING_TOLERANCE_SECONDS)


def _mean_flow_magnitude(flow: Floats, steps: Indices) -> npt.NDArray[np.float32]:
    """Return the mean magnitude in pixels of (N, 2, H, W) flow at the given steps."""
    coarse = (flow[step, :, ::FLOW_STRIDE, ::FLOW_STRIDE].astype(np.float32) for step in steps)
    return np.nan_to_num(np.array([np.hypot(*vectors).mean() for vectors in coarse], np.float32))
