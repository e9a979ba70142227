"""Reduces features to lanes: strips of colors, curves or time ranges, for plots and the viewer.

At each time, a lane shows the time steps that cover it, or nothing; see `step_coverage.py`. Of several steps, such as
the objects of a frame or overlapping windows, a curve shows the highest value, and a color their mean embedding.
"""

import math
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from functools import cached_property

import numpy as np
import numpy.typing as npt

from ..model_info.feature_traits import get_traits
from .predictions import Prediction
from .quality_measures import get_measure_units, split_measures
from .step_coverage import Bins, BinSteps, Indices, Seconds, StepCoverage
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
    to_vectors,
)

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
MAX_POOLED_STEPS = 4096  # steps that cover the same time are sampled, to read about this many per lane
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
        is_exact: False if a bin's steps cover only parts of it. A bin then has the maximum of a class probability or a
            number, the mean of a measure, or the flow magnitude in its middle.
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
        starts = features.start_seconds
        source = features.record.get("source", {})
        self._coverage = StepCoverage(starts, fill_missing_ends(starts, features.end_seconds), source.get("fps"))
        self._segments = source.get("segments")

    @property
    def end_seconds(self) -> float:
        return float(self._coverage.edges[-1])

    def build(
        self, max_bins: int, start: float = 0, end: float = np.inf, palettes: dict[str, Palette] | None = None
    ) -> list[Lane]:
        """Return the lanes (horizontal strips of the timeline) from `start` to `end` seconds.

        The time steps are grouped into about `max_bins` bins or fewer. `palettes` lets videos share colors. A missing
        palette is fitted on this video and added to the dict.
        """
        features = self._features
        if any(get_traits(key).finds_shots for key in features.values):
            return [self._build_segment_lane(SHOTS, np.stack([features.start_seconds, features.end_seconds], axis=1))]
        bins = self._coverage.divide(max_bins, start, end)
        if self._is_speech:
            lanes = [self._sentence_lane]
        elif self._measures_key:
            lanes = list(self._iter_measure_lanes(self._measures_key, bins))
        else:
            lanes = list(self._iter_value_lanes(bins, {} if palettes is None else palettes))
            if not lanes or self._has_notable_windows:  # without lanes, there are only boxes or keypoints
                lanes.append(self._build_window_lane(bins))
        if self._segments:
            lanes.append(self._build_segment_lane("segments", np.array(self._segments)))
        return lanes

    def iter_curves_around(self, seconds: float, radius: int) -> Iterator[Lane]:
        """Yield the curves at full resolution and with all classes, for `radius` bins before and after a time."""
        bins = self._coverage.divide_around(seconds, radius)
        for key in self._features.values:
            yield from self._iter_curve_lanes(key, bins, None)

    def compute_similarity(self, key: str, max_bins: int) -> tuple[Seconds, npt.NDArray[np.float64]]:
        """Return the (M + 1,) bin edges and the (M, M) cosine similarity of the bins, which is NaN for gaps."""
        bins = self._coverage.divide(max_bins)
        vectors = self._pool(key, bins.at_middle)
        matrix = cosine_similarity_matrix(l2_normalize(vectors))
        is_gap = np.isnan(vectors).any(axis=1)
        matrix[is_gap] = matrix[:, is_gap] = np.nan
        return bins.edges, matrix

    def _build_segment_lane(self, key: str, times: Seconds) -> Lane:
        """Alternate segments between two layers, so that every cut is visible."""
        return Lane(key, self._coverage.edges[[0, -1]], layers=[times[::2], times[1::2]])

    @cached_property
    def _sentence_lane(self) -> Lane:
        times = [(sentence.start_seconds, sentence.end_seconds) for sentence in split_sentences(self._features)]
        return self._build_segment_lane("sentences", np.array(times))

    def _is_flow(self, values: Floats) -> bool:
        return is_flow(values.shape, self._features.record.get("settings"))

    @cached_property
    def _windows(self) -> Seconds:
        """The distinct time ranges of the steps, in order, (n, 2)."""
        starts, ends = self._coverage.starts, self._coverage.ends
        windows = np.stack([starts, ends], axis=1)[np.lexsort((ends, starts))]
        return windows[np.append(True, np.diff(windows, axis=0).any(axis=1))]

    @cached_property
    def _has_notable_windows(self) -> bool:
        """Whether the time ranges of the steps deserve a lane, because they overlap or leave gaps."""
        starts, ends = self._windows.T
        if any(self._is_flow(values) for values in self._features.values.values()):  # frame pairs always overlap
            return False
        if self._segments and len(starts) == len(self._segments):  # the lane of segments already shows the steps
            return False
        if len(starts) < 2:
            return False
        largest_mismatch = np.abs(starts[1:] - ends[:-1]).max()
        return bool(largest_mismatch > MAX_WINDOW_MISMATCH * np.median(np.diff(starts)))

    def _build_window_lane(self, bins: Bins) -> Lane:
        """Return a bar for each time range or, if they do not fit, for the time that they cover together."""
        start, end = edges = bins.edges[[0, -1]]
        starts, ends = self._windows.T
        layers = _split_into_layers(_thin_sliding_windows(self._windows[(starts < end) & (ends > start)]))
        if layers is None:
            return Lane("coverage", edges, layers=[bins.list_covered_ranges()])
        return Lane("windows", edges, layers=layers)

    def _iter_value_lanes(self, bins: Bins, palettes: dict[str, Palette]) -> Iterator[Lane]:
        for key, values in self._features.values.items():
            if not (self._is_flow(values) or _is_scalar(values) or key in (BOX, KEYPOINTS)):
                if key not in palettes:
                    palettes[key] = self._fit_palette(key)
                vectors = self._pool(key, bins.at_middle)
                colors = palettes[key].colorize(l2_normalize(vectors))
                colors[np.isnan(vectors).any(axis=1)] = 0
                yield Lane(key, bins.edges, colors)
            yield from self._iter_curve_lanes(key, bins, MAX_LANE_CLASSES)

    def _fit_palette(self, key: str) -> Palette:
        bins = self._coverage.divide(PALETTE_SAMPLE_SIZE)
        sample = l2_normalize(self._pool(key, bins.at_middle)[~bins.is_gap])
        return Palette(sample, compute_principal_axes(sample, 3))

    def _iter_curve_lanes(self, key: str, bins: Bins, max_classes: int | None) -> Iterator[Lane]:
        """Yield the curves of one array, if any: its numbers, flow magnitude, measures or probabilities."""
        values = self._features.values[key]
        if _is_scalar(values) and not get_traits(key).finds_segments and key != self._measures_key:
            numbers = to_vectors(self._features, key, bins.overlapping.steps)[:, 0]
            unit = "highest at each time" if self._coverage.has_overlaps else ""
            yield Lane(key, bins.edges, None, {key: bins.overlapping.highest(numbers)}, unit, is_exact=bins.is_exact)
        if self._is_flow(values):
            motion = bins.at_middle.highest(_mean_flow_magnitude(values, bins.at_middle.steps))
            yield Lane(key, bins.edges, curves={"motion": motion}, unit="pixels", is_exact=bins.is_exact)
        elif key == self._measures_key:
            yield from self._iter_measure_lanes(key, bins)
        elif key in self._classes:
            peaks = self._classes[key].get_peaks(bins.overlapping, max_classes)
            yield Lane(key, bins.edges, curves=peaks, unit="probability", is_exact=bins.is_exact)

    def _iter_measure_lanes(self, key: str, bins: Bins) -> Iterator[Lane]:
        metadata = self._features.record
        values = to_vectors(self._features, key, bins.overlapping.steps)
        units = get_measure_units(key, values.shape, metadata)
        reduce = bins.overlapping.highest if bins.is_exact else bins.overlapping.mean
        axis_max = 1.0 if metadata.get("measures") else None  # the probability of an answer
        for name, measure in split_measures(values, metadata).items():
            curve = reduce(measure)
            if axis_max or not np.isnan(curve).all():  # loudness is all NaN for a video without audio
                yield Lane(name, bins.edges, None, {name: curve}, units[name], None, bins.is_exact, axis_max)

    def _pool(self, key: str, pairs: BinSteps) -> Vectors:
        """Return (M, D) vectors with the mean direction of each bin's embeddings, or NaN if it has none."""
        pairs = pairs.thin(math.ceil(MAX_POOLED_STEPS / pairs.num_bins))
        vectors = to_vectors(self._features, key, pairs.steps)
        filled_bins, first_pairs = np.unique(pairs.bins, return_index=True)
        sums = np.full((pairs.num_bins, vectors.shape[1]), np.nan, np.float32)
        sums[filled_bins] = np.add.reduceat(l2_normalize(vectors), first_pairs)
        is_unmeasured = np.logical_and.reduceat(np.isnan(vectors).any(axis=1), first_pairs)
        sums[filled_bins[is_unmeasured]] = np.nan
        return sums

    @cached_property
    def _classes(self) -> dict[str, _ClassProbabilities]:
        return {key: _ClassProbabilities(steps) for key, steps in (self._features.predictions or {}).items()}


def _find_measures_key(features: FeaturesLike) -> str | None:
    values = features.values
    # Reading a shape may load the array, so skip the arrays that cannot hold measures.
    candidates = [key for key in values if get_traits(key).measures_quality or features.record.get("measures")]
    return next((key for key in candidates if get_measure_units(key, values[key].shape, features.record)), None)


def _is_scalar(values: Floats) -> bool:
    return math.prod(values.shape[1:]) == 1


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
        self._num_steps = len(predictions)

    def get_peaks(self, pairs: BinSteps, max_classes: int | None) -> dict[str, Floats]:
        """Return the top classes of the steps in some bins, each with its maximum probability per bin."""
        table = self._table[np.isin(self._table["step"], pairs.steps)]
        class_ids, class_indices = np.unique(table["class"], return_inverse=True)
        # Rank the dominant classes by total probability, and the rest by their peak, so that brief events show too.
        order = np.argsort(-np.bincount(class_indices, table["probability"]), kind="stable")
        peaks = np.zeros(len(class_ids), np.float32)
        np.maximum.at(peaks, class_indices, table["probability"])
        rare = order[NUM_DOMINANT_CLASSES:]
        order[NUM_DOMINANT_CLASSES:] = rare[np.argsort(-peaks[rare], kind="stable")]
        curves = {}
        for class_id in class_ids[order[:max_classes]]:
            rows = table[table["class"] == class_id]
            by_step = np.zeros(self._num_steps, np.float32)
            np.maximum.at(by_step, rows["step"], rows["probability"])
            curves[self._labels[class_id]] = pairs.highest(by_step[pairs.steps])
        return curves


def _thin_sliding_windows(windows: Seconds) -> Seconds:
    """Of (N, 2) windows that slide evenly, keep every n-th, so that they fit a lane and still cover the same time."""
    if len(windows) < 2:
        return windows
    hops = np.diff(windows, axis=0)
    hop = float(np.median(hops))
    if np.abs(hops - hop).max() > MAX_WINDOW_MISMATCH * hop:
        return windows
    overlap = float(np.median(windows[:, 1] - windows[:, 0])) / hop  # windows that cover one instant
    stride = math.ceil(max(overlap / MAX_WINDOW_LAYERS, len(windows) / MAX_DRAWN_WINDOWS, 1) - ROUNDING_MARGIN)
    return windows[::stride] if stride <= overlap else windows


def _split_into_layers(windows: Seconds) -> list[Seconds] | None:
    """Split sorted (N, 2) time ranges into layers without overlaps. Returns None if they do not fit a lane."""
    if len(windows) > MAX_DRAWN_WINDOWS:
        return None
    layers: list[list[list[float]]] = []
    for start, end in windows.tolist():
        free = next((layer for layer in layers if layer[-1][1] <= start + ROUNDING_TOLERANCE_SECONDS), None)
        if free is None:
            layers.append([[start, end]])
        else:
            free.append([start, end])
    return list(map(np.array, layers)) if len(layers) <= MAX_WINDOW_LAYERS else None


def fill_missing_ends(starts: Seconds, ends: Seconds) -> Seconds:
    """Return the ends of time steps. Raises ValueError without time steps or timestamps.

    v-iashin/video_features saves no end times, so each of its steps lasts until the next one.
    """
    if not len(starts):
        raise ValueError("the features are empty")
    if np.isnan(starts).any():
        raise ValueError("the features have no timestamps")
    if not np.isnan(ends).any():
        return ends
    last_duration = float(np.median(np.diff(starts))) if len(starts) > 1 else 1.0
    return np.where(np.isnan(ends), np.append(starts[1:], starts[-1] + last_duration), ends)


def _mean_flow_magnitude(flow: Floats, steps: Indices) -> npt.NDArray[np.float32]:
    """Return the mean magnitude in pixels of (N, 2, H, W) flow at the given steps, each of which is read once."""
    distinct, positions = np.unique(steps, return_inverse=True)
    coarse = (flow[step, :, ::FLOW_STRIDE, ::FLOW_STRIDE].astype(np.float32) for step in distinct)
    return np.array([np.hypot(*vectors).mean() for vectors in coarse], np.float32)[positions]
