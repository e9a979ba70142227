"""Pairs saved embeddings with their labels. A label's time steps are those of `results.time_ranges`, as in `table`.

labels   |--- walk ---|      |-- eat --|
steps    |  0  |  1  |  2  |  3  |  4  |  5  |
samples    walk  walk   –    eat   eat    –      (– is ignored, or background)
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Literal

import numpy as np
import numpy.typing as npt

from ...errors import SettingsError, pluralize
from ...outputs.readers.base import SavedOutput
from ...outputs.readers.feature_set import FeatureSet
from ...results import Features
from ...results.time_ranges import TimeRanges, Times, check_timestamps, find_steps
from ...results.vectors import Vectors
from ..progress import with_progress_bar
from .labels import LabeledRange, Labels

Overlap = Literal["refuse", "combine", "shortest"]
Per = Literal["step", "video"]
CoveredStep = tuple[int, tuple[LabeledRange, ...]]


@dataclass(frozen=True)
class Steps:
    """The embeddings of one output, ordered by `times`, the moments that they describe."""

    vectors: Vectors
    starts: Times
    ends: Times
    times: Times


def load_steps(output: SavedOutput, key: str, per: Per) -> Steps:
    """Load an output's time steps or, per video, their mean weighted by duration."""
    features = output.load()
    vectors, starts, ends = (
        np.concatenate([*output.iter_vectors(key, features)]),
        features.start_seconds,
        features.end_seconds,
    )
    if per == "video":
        weights = ends - starts if (ends > starts).all() else None  # legacy outputs have no times
        mean = np.average(vectors, axis=0, weights=weights).astype(np.float32)
        return Steps(mean[None], starts.min(keepdims=True), ends.max(keepdims=True), np.zeros(1))
    check_timestamps(starts, ends, output.source)
    times = starts.clip(0) if output.metadata.provenance.settings.get("keyframes") else (starts + ends) / 2
    order = np.argsort(times, kind="stable")
    return Steps(vectors[order], starts[order], ends[order], times[order])


@dataclass(frozen=True)
class Samples:
    """The labeled embeddings of one array of one model."""

    name: str
    feature_set: FeatureSet
    key: str
    vectors: Vectors
    labels: npt.NDArray[np.str_]
    groups: list[str]
    videos: frozenset[str]
    warnings: list[str]


def collect_samples(
    name: str,
    feature_set: FeatureSet,
    key: str,
    labels: Labels,
    *,
    per: Per,
    background: str | None,
    overlap: Overlap,
    progress: bool,
) -> Samples:
    vectors = [np.zeros((0, feature_set.get_embedding_dim(key)), np.float32)]
    names, groups, used = list[str](), list[str](), set[tuple[str, LabeledRange]]()
    outputs = [output for output in feature_set.videos if labels.get_ranges(output)]
    for output in with_progress_bar(outputs, f"reading {name}", progress):
        video, ranges = output.source, labels.get_ranges(output)
        if per == "video":
            step_vectors, covering = load_steps(output, key, per).vectors, [(0, tuple(ranges))]
        else:
            features = output.load()
            step_vectors = np.concatenate([*output.iter_vectors(key, features)])
            covering = _find_covering_ranges(features, ranges)
        used.update((video, labeled) for _, found in covering for labeled in found)
        pairs = _label_steps(covering, background, overlap, video)
        vectors.append(step_vectors[[step for step, _ in pairs]])
        names += [label for _, label in pairs]
        groups += [labels.groups[video]] * len(vectors[-1])
    videos, warnings = frozenset(output.source for output in outputs), []
    given = dict.fromkeys((output.source, labeled) for output in outputs for labeled in labels.get_ranges(output))
    if unused := [item for item in given if item not in used]:
        warnings.append(
            f"{name}: no time step falls in {pluralize(len(unused), 'labeled range')}, such as "
            f"{unused[0][1].describe()} in {unused[0][0]}; "
            "check that the times are seconds, or extract more frames with `extract --fps`"
        )
    return Samples(name, feature_set, key, np.concatenate(vectors), np.array(names, str), groups, videos, warnings)


def _find_covering_ranges(features: Features, ranges: Sequence[LabeledRange]) -> list[CoveredStep]:
    """Return each time step, or each piece of a long one, with the ranges that it belongs to."""
    starts, ends = np.array([(labeled.start, labeled.end) for labeled in ranges], float).T
    lookup = find_steps(features, TimeRanges(starts, ends))
    covering: list[list[LabeledRange]] = [[] for _ in lookup.steps]
    for labeled, part in zip(ranges, lookup.slices(), strict=True):
        for found in covering[part]:
            found.append(labeled)
    return list(zip(lookup.steps.tolist(), map(tuple, covering), strict=True))


def _label_steps(
    covering: Sequence[CoveredStep], background: str | None, overlap: Overlap, video: str
) -> list[tuple[int, str]]:
    """Return the pairs of a step and its class. A step that lasts through two consecutive labels is in two pairs."""
    pairs = []
    for step, ranges in covering:
        if not ranges and background is not None:
            pairs.append((step, background))
        for labeled in ranges:
            simultaneous = [other for other in ranges if other is labeled or other.overlaps(labeled)]
            pairs.append((step, _choose_label(simultaneous, overlap, video)))
    return list(dict.fromkeys(pairs))


def _choose_label(ranges: Sequence[LabeledRange], overlap: Overlap, video: str) -> str:
    if overlap == "combine":
        return "+".join(sorted({labeled.label for labeled in ranges}))
    first, *others = sorted(ranges, key=lambda labeled: labeled.seconds)
    for other in others:
        if other.label != first.label and (overlap == "refuse" or other.seconds == first.seconds):
            shortest = ", or --overlap shortest to prefer the shorter range" if other.seconds > first.seconds else ""
            raise SettingsError(
                f"{video}: the labels {first.describe()} and {other.describe()} overlap; "
                f"use --overlap combine for a class of both{shortest}"
            )
    return first.label
