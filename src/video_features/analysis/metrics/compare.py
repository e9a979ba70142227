"""`compare`: open two sets of features, check that they are comparable, read them once, and compute the metrics."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from os import PathLike, fspath

import numpy as np

from ...errors import SettingsError, pluralize
from ...outputs.readers.base import SavedOutput
from ...outputs.readers.guard_inputs import folder_inputs
from ...storage.write_guard import WriteGuard
from .base import Metric, MetricContext, MetricValues, PerVideoMetric
from .baseline import BaselineEstimator
from .bootstrap import bootstrap_margins
from .caveats import collect_caveats
from .comparability import check_comparable, find_confounders, match_common_standard
from .comparison import Comparison, Score
from .methods_text import describe_method, describe_protocol
from .metric_inputs import SUMMARY_SUFFIX, ComparedSet, open_compared_sets
from .metric_registry import default_metrics, parse_metrics
from .moments import TooFewSamplesError
from .text_alignment import match_texts, read_texts


def compare(
    reference: str | PathLike[str],
    generated: str | PathLike[str] | None = None,
    scores: str | Sequence[str] | None = None,
    *,
    feature: str | None = None,
    key: str | None = None,
    texts: str | PathLike[str] | Mapping[str, str] | None = None,
    save_summary: str | PathLike[str] | None = None,
    sample_rows: int = 10_000,
    ddof: int | None = None,
    force: bool = False,
    progress: bool = False,
) -> Comparison:
    """Compute FVD, FAD and other metrics between the saved features of generated and reference videos.

        fvd = compare("features/real", "features/generated").scores["fd"]
        print(fvd.name, fvd.value, fvd.interval, fvd.baseline)

    Args:
        reference: Path or URL of an output folder in any format, or of a summary file.
        generated: The same for the videos to evaluate. Omit it to evaluate `reference` alone, or to save its summary.
        scores: Metric names, as a list or separated by commas: `fd`, `kd`, `jedi`, `kad`, `prdc`, `fad_inf`,
            `per_video`, `clip_score`, `clap_score`, `consistency`, `inception_score`. The default suits the feature.
        feature: A feature, a model, both (`clip ViT-B/32`) or a well-known name, if the folders share several.
        key: The array to use if the feature has several, such as `flow`. By default, the first.
        texts: The prompt or caption of each video: a mapping, or a file with the columns `video` and `text`.
        save_summary: An `.npz` file to write the reference statistics to. It can be passed as `reference` later.
        sample_rows: Maximum number of embeddings per set for `kd`, `kad`, `prdc`, `fad_inf` and `inception_score`.
        ddof: `fd` divides covariances by N − ddof (0 or 1). By default, as in the published metric, or else 1.
        force: Compare features extracted with different weights or settings. The result lists the mismatches.
        progress: Show progress bars on standard error.

    Raises:
        SettingsError: The sets are not comparable, or a metric does not apply to them.
        OutputError: The features cannot be read.
    """
    classes = parse_metrics(scores or ())
    if ddof not in (None, 0, 1):
        raise SettingsError(f"ddof must be 0 or 1, got {ddof}")
    if sample_rows < 2:
        raise SettingsError(f"sample_rows must be at least 2, got {sample_rows}")
    if save_summary is not None and not fspath(save_summary).endswith(SUMMARY_SUFFIX):
        raise SettingsError(f"save_summary must end with {SUMMARY_SUFFIX}, got {fspath(save_summary)!r}")
    guard = WriteGuard(reference, generated, texts, folder_inputs(reference), folder_inputs(generated))
    guard.check(save_summary)

    sets = open_compared_sets([reference] if generated is None else [reference, generated], feature, key)
    real, fake = sets[0] if generated is not None else None, sets[-1]
    metadata, provenance = [side.metadata for side in sets], fake.metadata.made_by[0]
    forced = check_comparable(metadata, force)
    if not classes:
        defaults = default_metrics(is_audio=fake.metadata.is_audio, has_texts=texts is not None)
        classes = [cls for cls in defaults if not _missing_input(cls, real, fake)]
    if not classes and save_summary is None:
        raise SettingsError(
            "pass a second folder, --save-summary, or a single-set metric such as --metrics consistency"
        )
    for cls in classes:
        if missing := _missing_input(cls, real, fake):
            raise SettingsError(f"{cls.name} needs {missing}")

    standard = match_common_standard(metadata, forced)
    video_texts = {} if texts is None else _load_video_texts(texts, sets)
    context = MetricContext(provenance, fake.metadata.key, standard, video_texts, ddof)
    metrics = [cls(context) for cls in classes]
    sample_size = sample_rows if any(metric.sampled_sets for metric in metrics) else 0
    if real is not None:
        context.reference = real.read([metric for metric in metrics if not metric.is_distance], sample_size, progress)
        context.reference_videos = real.videos
    context.generated = fake.read(metrics, sample_size, progress)
    if save_summary is not None:
        guard.write_bytes(save_summary, sets[0].render_summary())
    results = {metric: dict(_evaluate(metric, real, fake, forced, progress)) for metric in metrics}
    baseline_caveats = _add_baselines(results, BaselineEstimator(real, fake)) if real else []
    confounders = tuple(find_confounders(*metadata)) if real else ()
    with_baseline = [metric for metric in metrics if any(s.baseline is not None for s in results[metric].values())]
    caveats = (*collect_caveats(sets, metrics, sample_size, with_baseline), *baseline_caveats)
    by_name = {name: score for named in results.values() for name, score in named.items()}
    protocol = describe_protocol(results, real, fake, forced) if results else ""
    return Comparison(by_name, forced, confounders, caveats, provenance.as_json(), protocol)


def _add_baselines(results: dict[Metric, dict[str, Score]], estimator: BaselineEstimator) -> list[str]:
    """Fill in the baselines, and return warnings about those that cannot be estimated."""
    missing: dict[str, list[str]] = {}
    for metric, scores in results.items():
        baselines = {name: score.floor for name, score in scores.items()}
        if metric.is_distance and not isinstance(metric, PerVideoMetric):  # others do not depend on the set sizes
            try:
                baselines = dict(estimator.estimate(metric))
            except TooFewSamplesError as error:
                missing.setdefault(str(error), []).append(metric.name)
                continue
        results[metric] = {name: replace(score, baseline=baselines[name]) for name, score in scores.items()}
    return [f"no real-vs-real baseline for {', '.join(names)}: {reason}" for reason, names in missing.items()]


def _missing_input(metric: type[Metric], real: ComparedSet | None, fake: ComparedSet) -> str:
    """Describe the input that a metric lacks, or return an empty string."""
    if metric.is_distance and real is None:
        return "two sets: compare REFERENCE GENERATED"
    needs_embeddings = ("generated",) if issubclass(metric, PerVideoMetric) else metric.sampled_sets
    for role, side in (("reference", real), ("generated", fake)):
        if role in needs_embeddings and side and side.feature_set is None:
            return f"the embeddings themselves, but {side.metadata.location} is a summary; pass its output folder"
    return ""


def _load_video_texts(
    source: str | PathLike[str] | Mapping[str, str], sets: Sequence[ComparedSet]
) -> dict[SavedOutput, str]:
    """Return the text of each video. Every generated video must have one; reference videos may."""
    texts = source if isinstance(source, Mapping) else read_texts(fspath(source))
    matched: dict[SavedOutput, str] = {}
    for side in sets:
        if side.feature_set is not None and side.feature_set.index is not None:
            matched |= match_texts(side.feature_set.index, texts)
    if missing := [video.name for video in sets[-1].videos if video not in matched]:
        raise SettingsError(
            f"texts: no text for {pluralize(len(missing), 'video')}, such as {missing[0]!r}; "
            f"the first entry is for {next(iter(texts), '')!r}"
        )
    return matched


def _evaluate(
    metric: Metric, real: ComparedSet | None, fake: ComparedSet, forced: Sequence[str], progress: bool
) -> Iterator[tuple[str, Score]]:
    context, floors, margins = metric.context, MetricValues(), MetricValues()
    try:
        values = metric(context.reference, context.generated)
    except TooFewSamplesError as error:
        sizes = " and ".join(f"{side.metadata.location} has {side.count_samples():,}" for side in (real, fake) if side)
        raise SettingsError(f"too few embeddings for {metric.name}: expected {error}, but {sizes}") from None
    with suppress(TooFewSamplesError):
        floors = metric.score_reference()
    with suppress(TooFewSamplesError):
        margins = bootstrap_margins(metric, context.reference, context.generated, progress)
    video_scores = metric.video_scores(context.generated) if isinstance(metric, PerVideoMetric) else {}
    standard = context.standard
    standard_name = metric.standard_name(standard) if standard and not standard.deviations else None
    num_real = real.count_samples(sampled="reference" in metric.sampled_sets) if real else 0
    for name, value in values.items():
        low, high = np.clip(value + np.array([-1, 1]) * margins.get(name, 0), *metric.get_bounds(name)).tolist()
        score = Score(
            name=standard_name or f"{name}-{context.provenance.model_label.replace(' ', '-')}",
            value=value,
            interval=(low, high) if margins else None,
            floor=floors.get(name),
            rows=(num_real, fake.count_samples(sampled=bool(metric.sampled_sets))),
            videos=(real.metadata.videos if real else 0, len(video_scores) or fake.metadata.videos),
            deviations=metric.deviations(),
            per_video={video: x for video, (x, _) in sorted(video_scores.items(), key=lambda item: -item[1][0])},
            sentence="",
            higher_is_better=metric.higher_is_better,
        )
        yield name, replace(score, sentence=describe_method(score, metric, real, fake, forced))
