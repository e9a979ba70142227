"""Describes how a metric was computed, for the methods section of a paper."""

import re
from collections.abc import Mapping, Sequence

from ...errors import escape_unprintable, pluralize
from ...outputs.provenance import get_library_versions
from .base import MIN_GROUPS, Metric
from .comparability import SetMetadata
from .comparison import Score, format_score
from .metric_inputs import ComparedSet
from .standards import Standard

MAX_NAMED_VIDEOS = 20
SHA256_PATTERN = re.compile(r"\b([0-9a-f]{12})[0-9a-f]{52}\b")  # captures the 12 digits that are printed


def describe_protocol(
    results: Mapping[Metric, Mapping[str, Score]], real: ComparedSet | None, fake: ComparedSet, forced: Sequence[str]
) -> str:
    """Return the report's "Protocol" section: the embeddings and sample sizes, and one line for each metric."""
    # The published metric, such as FVD, whose embeddings the sets resemble. All metrics share it.
    standard = next(iter(results)).context.standard
    scores = [score for scores_by_name in results.values() for score in scores_by_name.values()]
    sets = [(fake, "generated")]
    if real:
        sets.append((real, "reference"))
    sizes = [_describe_size(side, side.count_samples(), side.metadata.videos, role) for side, role in sets]
    lines = [f"Embeddings: {_describe_features(standard, fake)}.", f"Samples: {' against '.join(sizes)}."]
    lines += [_describe_left_out(side, role) for side, role in sets if side.metadata.left_out]
    for metric, scores_by_name in results.items():
        lines.append(f"{', '.join(scores_by_name)}: {_describe_metric(metric, sets)}")
    if standard and standard.deviations and any(metric.standard_name(standard) for metric in results):
        lines.append(f"Non-standard variant of {standard.name}: {'; '.join(standard.deviations)}.")
    if any(score.interval for score in scores):
        lines.append(f"Intervals: 95%, {_describe_bootstrap(real)}.")
    if any(score.baseline is not None for score in scores):
        lines.append("Baselines: what real videos would score at these sample sizes, estimated from the reference.")
    if forced:
        lines.append(f"Compared despite these mismatches: {'; '.join(forced)}.")
    return "\n".join([*lines, f"Computed with video_features {get_library_versions()['video_features']}."])


def _describe_left_out(side: ComparedSet, role: str) -> str:
    names = side.metadata.left_out
    listed = escape_unprintable(", ".join(names[:MAX_NAMED_VIDEOS]))
    if len(names) > MAX_NAMED_VIDEOS:
        listed += f" and {len(names) - MAX_NAMED_VIDEOS:,} more"
    return f"Left out: {pluralize(len(names), f'{role} video')} without embeddings ({listed})."


def _describe_metric(metric: Metric, sets: Sequence[tuple[ComparedSet, str]]) -> str:
    """Describe a metric's formula, subsampling and deviations. `sets` pairs each set with its role."""
    text = f"{metric.formula}."
    for side, role in sets:
        num_sampled = side.count_samples(sampled=True)
        if role in metric.sampled_sets and num_sampled < side.count_samples():
            text += f" Uses {num_sampled:,} random {role} embeddings."
    standard = metric.context.standard
    shared_deviations = standard.deviations if standard else ()  # the protocol lists these once, for all metrics
    own_deviations = [deviation for deviation in metric.deviations() if deviation not in shared_deviations]
    if own_deviations:
        text += f" Non-standard: {'; '.join(own_deviations)}."
    return text


def describe_method(
    score: Score, metric: Metric, real: ComparedSet | None, fake: ComparedSet, forced: Sequence[str]
) -> str:
    """Describe one result in a self-contained sentence."""
    standard = metric.context.standard
    text = f"{score.name} = {format_score(score.value)}"
    if score.interval:
        text += f" (95% interval {' to '.join(map(format_score, score.interval))}, {_describe_bootstrap(real)})"
    text += f": {metric.formula}, on {_describe_features(standard, fake)}, "
    # `score.rows` and `score.videos` count embeddings and videos, as (reference, generated).
    text += f"for {_describe_size(fake, score.rows[1], score.videos[1], 'generated')}"
    if real and metric.is_distance:
        text += f" against {_describe_size(real, score.rows[0], score.videos[0], 'reference')}"
    text += f", computed with video_features {get_library_versions()['video_features']}."
    if score.deviations:
        name = metric.standard_name(standard) if standard else None
        heading = f"Non-standard variant of {name}" if name else "Non-standard"
        text += f" {heading}: {'; '.join(score.deviations)}."
    if forced:
        text += f" Compared despite these mismatches: {'; '.join(forced)}."
    return text


def _describe_bootstrap(real: ComparedSet | None) -> str:
    videos = "videos" if real and len(real.groups) >= MIN_GROUPS else "the generated videos"
    return f"half-sample bootstrap over {videos}"


def _describe_features(standard: Standard | None, side: ComparedSet) -> str:
    return standard.description if standard and not standard.deviations else _describe_embeddings(side.metadata)


def _describe_size(side: ComparedSet, samples: int, videos: int, role: str) -> str:
    noun = "random embedding" if samples < side.count_samples() else "embedding"
    return f"{pluralize(samples, noun)} of {pluralize(videos, f'{role} video')}"


def _shorten_hashes(value: object) -> str:
    return SHA256_PATTERN.sub(r"\1", str(value))


def _describe_embeddings(metadata: SetMetadata) -> str:
    provenance = metadata.made_by[0]
    settings = provenance.concise_settings
    details = [f"{name}={_shorten_hashes(value)}" for name, value in settings.items() if value and name != "model_name"]
    if weights := provenance.weights.get(metadata.key):
        details.append(f"weights SHA-256 {weights.sha256[:12]}")
    key = "" if metadata.key == provenance.feature else f"{metadata.key} "
    return f"the {metadata.width}-d {key}features of {provenance.model_label} ({', '.join(details) or 'no metadata'})"
