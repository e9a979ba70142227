"""Pairs labels with saved embeddings.

`results.time_ranges` decides which time steps a label covers, as it does for the rows of `table`:

    labels   |--- walk ---|      |-- eat --|
    steps    |  0  |  1  |  2  |  3  |  4  |  5  |
    samples    walk  walk   –    eat   eat    –      (– is ignored, or background)
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Literal

import numpy as np
import numpy.typing as npt

from ...errors import SettingsError, pluralize
from ...messages import Hint, either
from ...outputs.readers.base import SavedOutput
from ...outputs.readers.feature_set import FeatureSet
from ...results import Features
from ...results.time_ranges import TimeRanges, Times, check_timestamps, find_steps, starts_with_frame
from ...results.vectors import Vectors
from ..progress import with_progress_bar
from .label_set import LabeledRange, Labels
from .layer_keys import get_array_key, read_vectors

Overlap = Literal["refuse", "combine", "shortest"]
Per = Literal["step", "video"]
CoveredStep = tuple[int, tuple[LabeledRange, ...]]


@dataclass(frozen=True)
class Steps:
    """The embeddings of one output, sorted by `times`. A step's time is its midpoint, or the time of its frame."""

    vectors: Vectors
    starts: Times
    ends: Times
    times: Times


@dataclass(frozen=True)
class Samples:
    """The labeled embeddings of one array of one model.

    `vectors`, `labels`, `groups`, `paths` and `times` (start and end) have one item per sample. `missing` has the
    paths of the labeled videos without embeddings. For `clip_folders`, see `Labels`.
    """

    name: str
    feature_set: FeatureSet
    key: str
    vectors: Vectors
    labels: npt.NDArray[np.str_]
    groups: list[str]
    paths: list[str]
    times: Times
    videos: frozenset[str]
    missing: frozenset[str]
    warnings: list[str]
    clip_folders: Sequence[Path] = ()


def load_steps(output: SavedOutput, key: str, per: Per) -> Steps:
    """Load an output's time steps. With `per="video"`, return a single step: their mean, weighted by duration."""
    features = output.load_measured(key)
    vectors = read_vectors(output, features, key)
    starts, ends = features.start_seconds, features.end_seconds
    if per == "video":
        weights = ends - starts if (ends > starts).all() else None  # legacy outputs have no times
        mean = np.average(vectors, axis=0, weights=weights).astype(np.float32)
        return Steps(mean[None], starts.min(keepdims=True), ends.max(keepdims=True), np.zeros(1))
    check_timestamps(starts, ends, output.source)
    settings = output.metadata.provenance.settings
    is_frame_at_start = settings.get("keyframes") or starts_with_frame(settings)
    times = starts.clip(0) if is_frame_at_start else (starts + ends) / 2
    order = np.argsort(times, kind="stable")
    return Steps(vectors[order], starts[order], ends[order], times[order])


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
    """Load the embeddings of the array or layer `key` that have a label, each with its class and its group.

    Samples of one group stay in the same cross-validation fold. `background` is the class of the time steps that no
    labeled range covers, and `name` identifies the features in messages.
    """
    dim = feature_set.get_embedding_dim(get_array_key(feature_set.videos[0], key))
    vectors = [np.zeros((0, dim), np.float32)]
    sample_labels: list[str] = []
    groups: list[str] = []
    paths: list[str] = []
    times = [np.zeros((0, 2))]
    used_ranges: set[tuple[str, LabeledRange]] = set()
    outputs = [output for output in feature_set.videos if labels.get_ranges(output) and output.count_measured(key)]
    for output in with_progress_bar(outputs, f"reading {name}", progress):
        video = output.source
        ranges = labels.get_ranges(output)
        if per == "video":
            mean = load_steps(output, key, per)
            step_vectors, starts, ends = mean.vectors, mean.starts, mean.ends
            covering = [(0, tuple(ranges))]  # the video is a single step, which all of its ranges cover
        else:
            features = output.load_measured(key)
            step_vectors, starts, ends = (
                read_vectors(output, features, key),
                features.start_seconds,
                features.end_seconds,
            )
            covering = _find_covering_ranges(features, ranges)
        for _, step_ranges in covering:
            used_ranges.update((video, labeled) for labeled in step_ranges)
        labeled_steps = _label_steps(covering, background, overlap, video)
        steps = [step for step, _ in labeled_steps]
        vectors.append(step_vectors[steps])
        times.append(np.column_stack([starts[steps], ends[steps]]))
        paths += [video] * len(steps)
        sample_labels += [label for _, label in labeled_steps]
        groups += [labels.groups[video]] * len(labeled_steps)

    warnings = list(_iter_unused_range_warnings(name, outputs, labels, used_ranges))
    warnings += feature_set.describe_unmeasured(key)
    videos = frozenset(output.source for output in outputs)
    missing = {video.path for video in labels.ranges} - videos
    return Samples(
        name=name,
        feature_set=feature_set,
        key=key,
        vectors=np.concatenate(vectors),
        labels=np.array(sample_labels, str),
        groups=groups,
        paths=paths,
        times=np.concatenate(times),
        videos=videos,
        missing=frozenset(missing.union(path for path, _ in labels.unmatched)),
        warnings=warnings,
        clip_folders=labels.clip_folders,
    )


def _iter_unused_range_warnings(
    name: str, outputs: Sequence[SavedOutput], labels: Labels, used: set[tuple[str, LabeledRange]]
) -> Iterator[str]:
    """Warn about labeled ranges that cover no time step. `used` has the (path, range) pairs that do cover a step."""
    all_ranges = dict.fromkeys((output.source, labeled) for output in outputs for labeled in labels.get_ranges(output))
    unused = [pair for pair in all_ranges if pair not in used]
    if unused:
        video, labeled = unused[0]
        yield (
            f"{name}: no time step falls in {pluralize(len(unused), 'labeled range')}, such as "
            f"{labeled.describe()} in {video}; "
            "check that the times are seconds, or extract more frames with `extract --fps`"
        )


def _find_covering_ranges(features: Features, ranges: Sequence[LabeledRange]) -> list[CoveredStep]:
    """Return a (step index, labeled ranges that cover the step) pair for each time step.

    A long step may be split into pieces. Each piece then gets its own pair, with the same step index.
    """
    starts, ends = np.array([(labeled.start, labeled.end) for labeled in ranges], float).T
    lookup = find_steps(features, TimeRanges(starts, ends))
    # For each time step, the labeled ranges that cover it.
    covering: list[list[LabeledRange]] = [[] for _ in lookup.steps]
    for labeled, covered_steps in zip(ranges, lookup.slices(), strict=True):
        for step_ranges in covering[covered_steps]:
            step_ranges.append(labeled)
    return list(zip(lookup.steps.tolist(), map(tuple, covering), strict=True))


def _label_steps(
    covering: Sequence[CoveredStep], background: str | None, overlap: Overlap, video: str
) -> list[tuple[int, str]]:
    """Return (step index, class) pairs. A step that spans two consecutive labels appears once with each class."""
    pairs = []
    for step, ranges in covering:
        if not ranges and background is not None:
            pairs.append((step, background))
        for labeled in ranges:
            simultaneous = [other for other in ranges if other is labeled or other.overlaps(labeled)]
            pairs.append((step, _choose_label(simultaneous, overlap, video)))
    return list(dict.fromkeys(pairs))


def _choose_label(ranges: Sequence[LabeledRange], overlap: Overlap, video: str) -> str:
    """Return the class of a time step that is in all of these ranges. Raises SettingsError if that is ambiguous.

    With `overlap="combine"`, the labels are joined. With "shortest", the shortest range wins, and a tie is ambiguous.
    With "refuse", any two different labels are ambiguous.
    """
    if overlap == "combine":
        return "+".join(sorted({labeled.label for labeled in ranges}))
    shortest, *others = sorted(ranges, key=lambda labeled: labeled.seconds)
    for other in others:
        if other.label != shortest.label and (overlap == "refuse" or other.seconds == shortest.seconds):
            hints = [Hint("use {overlap} for a class of both", overlap="combine")]
            if other.seconds > shortest.seconds:
                hints.append(Hint("{overlap} to prefer the shorter range", overlap="shortest"))
            raise SettingsError(
                f"{video}: the labels {shortest.describe()} and {other.describe()} overlap",
                hints=[either(*hints)],
            )
    return shortest.label
