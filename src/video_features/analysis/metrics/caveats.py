"""Warnings about results that are less reliable than they look."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from ...errors import pluralize
from ...outputs.provenance import FIRST_REVISION, has_legacy_i3d_padding
from ...results.time_ranges import has_uneven_steps
from .base import Metric
from .bootstrap import MIN_GROUPS
from .frechet import FrechetDistance
from .metric_inputs import ComparedSet

MIN_SAMPLES_PER_DIM = 10  # below this, the Fréchet distance is strongly biased upward
MAX_LENGTH_RATIO = 1.5  # between the embeddings per video of the two sets


def collect_caveats(
    sets: Sequence[ComparedSet], metrics: Sequence[Metric], sample_rows: int, with_baseline: Sequence[Metric]
) -> Iterator[str]:
    yield from (f"{side.metadata.location}: {remark}" for side in sets for remark in side.metadata.remarks)
    for side in sets:
        legacy = (provenance for provenance in side.metadata.made_by if provenance.revision == FIRST_REVISION)
        if any(has_legacy_i3d_padding(provenance.feature, provenance.settings) for provenance in legacy):
            yield (
                f"{side.metadata.location}: outdated features, so these results are wrong: an older release did not "
                "pad clips of this length as TensorFlow does. Recompute them with `video-features extract --overwrite`"
            )
    if any(has_uneven_steps(provenance.settings) for side in sets for provenance in side.metadata.made_by):
        yield (
            "with keyframes or min_change, embeddings cover unequal times but count equally, so the values depend on "
            "the encoding and the amount of motion: use `extract --fps` alone"
        )
    if any(metric.is_distance for metric in metrics):
        yield from _distance_caveats(sets[0], sets[1], metrics, with_baseline)
    if 0 < sample_rows < max(side.count_samples() for side in sets):
        names = ", ".join(metric.name for metric in metrics if metric.sampled_sets)
        yield f"{names}: computed on {sample_rows:,} random embeddings; raise --sample-rows to use more"


def _distance_caveats(
    real: ComparedSet, fake: ComparedSet, metrics: Sequence[Metric], with_baseline: Sequence[Metric]
) -> Iterator[str]:
    num_real, num_fake, dim = real.count_samples(), fake.count_samples(), fake.metadata.width
    baselines = ", ".join(metric.name for metric in with_baseline if metric.is_distance)
    fewest, recommended = min(num_real, num_fake), MIN_SAMPLES_PER_DIM * dim
    if fewest < recommended and any(isinstance(metric, FrechetDistance) for metric in metrics):
        yield (
            f"only {fewest:,} embeddings for {dim} dimensions: below {recommended:,}, the Fréchet distance is biased "
            "upward. Compare it only with results of the same sample size"
        )
    if num_real >= 2 * real.metadata.videos or num_fake >= 2 * fake.metadata.videos:
        emphasis = ", especially with prdc" if any(metric.name == "prdc" for metric in metrics) else ""
        advice = f"compare each value of {baselines} with its baseline" if baselines else "use more videos"
        yield (
            "embeddings of one video are correlated but treated as independent, as in the published code. Sets then "
            f"look farther apart{emphasis}: {advice}"
        )
    per_real, per_fake = num_real / real.metadata.videos, num_fake / fake.metadata.videos
    if max(per_real, per_fake) > MAX_LENGTH_RATIO * min(per_real, per_fake):
        effect = "Baselines are for videos as long as the reference's" if baselines else "Length affects the metrics"
        yield (
            f"reference videos have {per_real:.1f} embeddings on average, and generated ones {per_fake:.1f}. "
            f"{effect}: extract segments of equal length to make them comparable"
        )
    if len(real.groups) < MIN_GROUPS <= len(fake.groups):
        yield f"intervals treat {real.metadata.location} as fixed: they omit the sampling error of the reference"
    if shared := _get_sources(real) & _get_sources(fake):
        yield f"both sets contain the same {pluralize(len(shared), 'video')}, which makes them look closer"


def _get_sources(side: ComparedSet) -> set[object]:
    sidecars = (video.metadata for video in side.videos)
    return {(sidecar.source.path, sidecar.source.segment) for sidecar in sidecars if sidecar.provenance.weights}
