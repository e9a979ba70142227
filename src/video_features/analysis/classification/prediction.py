"""Applies a classifier to videos, and merges its smoothed predictions into labeled time ranges."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from itertools import pairwise

import numpy as np

from ...inputs.segment_tables import parse_names
from ...outputs.readers.base import SavedOutput
from ...outputs.segments import SegmentRow, SegmentTable
from .base import Probabilities
from .classifier import Classifier
from .samples import Steps, load_steps


def predict_ranges(classifier: Classifier, outputs: Iterable[SavedOutput], smooth_seconds: float) -> SegmentTable:
    rows = (row for output in outputs for row in _predict_video(classifier, output, smooth_seconds))
    return SegmentTable(rows, ["label", "confidence"])


def _predict_video(classifier: Classifier, output: SavedOutput, smooth_seconds: float) -> Iterator[SegmentRow]:
    steps = load_steps(output, classifier.key, classifier.per)
    probabilities = classifier.method.predict(classifier.parameters, steps.vectors, len(classifier.classes))
    best = _smooth(steps, probabilities, smooth_seconds).argmax(axis=1)
    starts, ends = steps.starts.clip(0), steps.ends.copy()
    # Steps that overlap, or are less than a step apart, meet halfway. A longer gap ends a range.
    is_joined = starts[1:] - ends[:-1] < (ends - starts)[:-1]
    joined = np.flatnonzero(is_joined)
    ends[joined] = starts[joined + 1] = (ends[joined] + starts[joined + 1]) / 2
    changes = np.flatnonzero((best[1:] != best[:-1]) | ~is_joined) + 1
    labels = parse_names(classifier.classes)  # numbers stay numbers
    for first, stop in pairwise([0, *changes.tolist(), len(best)]):
        if classifier.classes[target := best[first]] != classifier.background:
            confidence = round(float(probabilities[first:stop, target].mean()), 4)
            start, end = (None if np.isnan(t) else round(float(t), 9) for t in (starts[first], ends[stop - 1]))
            yield SegmentRow(output.source, start, end, {"label": labels[target], "confidence": confidence})


def _smooth(steps: Steps, probabilities: Probabilities, seconds: float) -> Probabilities:
    """Return the sum of the probabilities in a centered window, weighted by the steps' durations."""
    if len(probabilities) == 1:
        return probabilities
    durations = np.maximum(steps.ends - steps.starts, 1e-3)
    totals = np.cumsum(np.vstack([np.zeros(probabilities.shape[1]), probabilities * durations[:, None]]), axis=0)
    reach = seconds / 2 + 1e-6  # keeps the window symmetric despite rounding errors
    first, stop = (np.searchsorted(steps.times, steps.times + offset) for offset in (-reach, reach))
    return totals[stop] - totals[first]
