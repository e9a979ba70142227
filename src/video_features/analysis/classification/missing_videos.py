"""Warnings about the labeled videos that have no embeddings. Each video is reported once, with its cause if known."""

from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping

from ...errors import pluralize
from ...inputs.tables.column_mapping import format_columns
from ...outputs.readers.feature_set import FeatureSet
from ...outputs.readers.unfinished_videos import UnfinishedVideo, describe_examples
from ...results.selectors import name_models
from .label_set import Labels
from .samples import Samples


def describe_unmatched(labels: Labels) -> str:
    """Describe the labeled videos that have no saved features at all."""
    paths = {path for path, _ in labels.unmatched}
    unfinished = [one for path in paths for one in labels.index.unfinished.find(path)]
    text = f"no saved features for {_describe_videos(paths, unfinished)}"
    for side in labels.split():
        kept = {labeled.label for labeled in side}
        if kept:
            text += _describe_lost_classes(side, {labeled.label for _, labeled in side.unmatched} - kept)
    return text


def iter_missing_warnings(
    all_samples: Iterable[Samples], labels: Labels, ranked: Collection[Samples] = ()
) -> Iterator[str]:
    """Describe the labeled videos that have only other features. Features that lack the same videos share a warning."""
    labeled_paths = frozenset(video.path for video in labels.ranges)
    by_missing = defaultdict[frozenset[str], list[Samples]](list)
    for samples in all_samples:
        if missing := labeled_paths - samples.videos:
            by_missing[missing].append(samples)
    for missing, affected in by_missing.items():
        models = {samples.feature_set.provenance.model_label for samples in affected}
        unfinished = [one for path in missing for one in labels.index.unfinished.find(path) if one.label in models]
        names = [samples.name for samples in affected]
        text = f"{' and '.join(name_models(names))}: no embeddings for {_describe_videos(missing, unfinished)}"
        kept = {one.label for video, ranges in labels.ranges.items() if video.path not in missing for one in ranges}
        if kept:
            text += _describe_lost_classes(labels, {labeled.label for labeled in labels} - kept)
        is_ranked = any(samples.name in names for samples in ranked)
        if is_ranked and any(not missing.isdisjoint(samples.videos) for samples in ranked):
            text += "; other features cover more of the videos, so the ranking is unfair"
        yield text


def describe_unlabeled_missing(labels: Labels, feature_sets: Mapping[str, FeatureSet]) -> list[str]:
    """Return a warning about the unfinished videos of the folder's runs that the functions above do not cover."""
    unfinished = labels.index.unfinished
    reported = {one for path, _ in labels.unmatched for one in unfinished.find(path)}
    labeled_paths = {video.path for video in labels.ranges}
    for model, feature_set in feature_sets.items():
        for path in labeled_paths - {output.source for output in feature_set.videos}:
            reported.update(one for one in unfinished.find(path) if one.label == model)
    return labels.index.describe_unfinished(feature_sets, omit=reported)


def _describe_videos(paths: Collection[str], unfinished: Collection[UnfinishedVideo]) -> str:
    examples = describe_examples(unfinished) if unfinished else min(paths)
    return f"{pluralize(len(paths), 'labeled video')}, such as {examples}"


def _describe_lost_classes(labels: Labels, classes: Collection[str]) -> str:
    """Return a clause about the classes that have no video left in one split, or ""."""
    if not classes:
        return ""
    side = "training" if labels.held_out_sources else "labeled"
    if any(labeled.is_held_out for labeled in labels):
        side = "held-out"
    return f", including all {side} videos of these classes: {format_columns(sorted(classes))}"
