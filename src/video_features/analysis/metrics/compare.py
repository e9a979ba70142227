"""`compare`: check that two sets of features are comparable, read them once, and compute metrics with their caveats."""

import logging
import math
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from os import PathLike, fspath

import numpy as np

from ..._utils.data_frames import reject_data_frame
from ..._utils.hints import names_unsupported_libraries
from ...errors import SettingsError, pluralize
from ...messages import Hint, Message
from ...outputs.readers.base import SavedOutput
from ...outputs.readers.guard_inputs import folder_inputs
from ...results.time_ranges import has_uneven_steps
from ...settings import unknown_name_message
from ...settings.validation import check_number
from ...storage.write_guard import WriteGuard
from ..unused_options import warn_about_unused
from .base import MIN_GROUPS, Metric, MetricContext, MetricValues, PerVideoMetric, bootstrap_margins
from .baseline import BaselineEstimator
from .comparability import check_comparable, find_confounders, match_common_standard
from .comparison import Comparison, Score
from .consistency import TemporalConsistency
from .frechet import FadInfinity, FrechetDistance, PerVideoFrechet
from .inception import InceptionScore
from .kernel_distances import CubicKernelDistance, Jedi, KernelAudioDistance
from .methods_text import describe_method, describe_protocol
from .metric_inputs import SUMMARY_SUFFIX, ComparedSet, open_compared_sets
from .moments import TooFewSamplesError
from .precision_recall import Prdc
from .text_alignment import ClapScore, ClipScore, match_texts, read_texts

log = logging.getLogger(__name__)

DEFAULT_SAMPLE_ROWS = 10_000

DISTANCES = (FrechetDistance, CubicKernelDistance, Jedi, KernelAudioDistance, Prdc, FadInfinity, PerVideoFrechet)
SINGLE_SET_METRICS = (ClipScore, ClapScore, TemporalConsistency, InceptionScore)
METRICS: dict[str, type[Metric]] = {metric.name: metric for metric in (*DISTANCES, *SINGLE_SET_METRICS)}
METRIC_ALIASES = {"fvd": "fd", "fad": "fd", "fid": "fd", "kvd": "kd", "kid": "kd"}

MIN_SAMPLES_PER_DIM = 10  # below this, the Fréchet distance is strongly biased upward
MAX_LENGTH_RATIO = 1.5  # warn if one set has over this many times as many embeddings per video as the other


@names_unsupported_libraries
def compare(
    reference: str | PathLike[str],
    generated: str | PathLike[str] | None = None,
    metrics: str | Sequence[str] | None = None,
    *,
    feature: str | None = None,
    key: str | None = None,
    texts: str | PathLike[str] | Mapping[str, str] | None = None,
    output: str | PathLike[str] | None = None,
    sample_rows: int | None = None,
    ddof: int | None = None,
    force: bool = False,
    progress: bool = False,
) -> Comparison:
    """Compute FVD, FAD and other metrics between the saved features of generated and reference videos.

        fvd = compare("features/real", "features/generated").scores["fd"]
        print(fvd.name, fvd.value, fvd.interval, fvd.baseline)

    Args:
        reference: Path or URL of an output folder in any format, or of a summary file.
        generated: The output folder or summary file of the videos to evaluate. Omit it to evaluate `reference` alone,
            or to save a summary of `reference`.
        metrics: Metric names, as a list or separated by commas: `fd`, `kd`, `jedi`, `kad`, `prdc`, `fad_inf`,
            `per_video`, `clip_score`, `clap_score`, `consistency`, `inception_score`. By default, `fd` and `kd` (`kad`
            for audio), and with `texts` also `clip_score` (`clap_score` for audio).
        feature: Which feature to use, if the folders have several in common: a feature name, a model name, both ("clip
            ViT-B/32"), or a well-known name such as "dinov2".
        key: The array to use if the feature has several, such as `flow`. By default, the first embedding.
        texts: The prompt or caption of each video: a mapping, or a file with the columns `video` and `text`.
        output: An `.npz` file to write the reference statistics to. It can be passed as `reference` later.
        sample_rows: Maximum number of embeddings per set for `kd`, `kad`, `prdc`, `fad_inf` and `inception_score`.
            By default, 10,000.
        ddof: `fd` divides covariances by N − ddof (0 or 1). By default, as in the published metric, or else 1.
        force: Compare features with different weights or settings. The result lists the mismatches.
        progress: Show progress bars on standard error.

    Raises:
        SettingsError: The sets are not comparable, or a metric does not apply to them.
        OutputError: The features cannot be read.
    """
    metric_classes = _parse_metrics(metrics or ())
    _check_arguments(ddof, sample_rows, output)
    reject_data_frame("texts", texts, "save it as a CSV file, and pass the file's path")
    guard = WriteGuard(reference, generated, texts, folder_inputs(reference), folder_inputs(generated))
    guard.check(output)

    sets = open_compared_sets([reference] if generated is None else [reference, generated], feature, key)
    real = None if generated is None else sets[0]
    fake = sets[-1]  # a single set is evaluated as the generated one
    metadata = [side.metadata for side in sets]
    provenance = fake.metadata.made_by[0]
    forced_mismatches = check_comparable(metadata, force)
    metric_classes = _select_metrics(metric_classes, real, fake, has_texts=texts is not None)
    if not metric_classes and output is None:
        raise SettingsError(
            Message(
                "pass a second folder, {output} to save a summary, or a single-set metric such as {metrics}",
                metrics="consistency",
            )
        )

    # The published metric, such as FVD, whose embeddings the sets resemble.
    standard = match_common_standard(metadata, forced_mismatches)
    video_texts = {} if texts is None else _load_video_texts(texts, sets)
    example = next((output for one in sets for output in one.videos), None)
    context = MetricContext(provenance, fake.metadata.key, standard, video_texts, ddof, example)
    scorers = [cls(context) for cls in metric_classes]
    # Only some metrics need a random sample of the embeddings.
    sample_size = 0
    if any(metric.sampled_sets for metric in scorers):
        sample_size = sample_rows or DEFAULT_SAMPLE_ROWS
    _warn_about_unused_arguments(scorers, sample_rows=sample_rows, ddof=ddof, texts=texts)
    if real is not None:
        context.reference = real.read([metric for metric in scorers if not metric.is_distance], sample_size, progress)
        context.reference_videos = real.videos
    context.generated = fake.read(scorers, sample_size, progress)
    if output is not None:
        guard.write_bytes(output, sets[0].render_summary())

    results = {metric: dict(_evaluate(metric, real, fake, forced_mismatches, progress)) for metric in scorers}
    return _build_comparison(results, real, fake, forced_mismatches, sample_size)


def _check_arguments(ddof: int | None, sample_rows: int | None, output: str | PathLike[str] | None) -> None:
    if ddof not in (None, 0, 1):
        raise SettingsError(Message("{ddof} must be 0 or 1, got {}", ddof))
    if sample_rows is not None and sample_rows != math.inf:  # infinity selects all embeddings
        check_number("sample_rows", sample_rows, minimum=2)
    if output is not None and not fspath(output).endswith(SUMMARY_SUFFIX):
        raise SettingsError(Message("{output} must end with {}, got {!r}", SUMMARY_SUFFIX, fspath(output)))


def _warn_about_unused_arguments(
    metrics: list[Metric], *, sample_rows: int | None, ddof: int | None, texts: object
) -> None:
    reason = Message("with these {metrics}")
    if not any(metric.sampled_sets for metric in metrics):
        warn_about_unused(reason, sample_rows=sample_rows)
    if not any(isinstance(metric, FrechetDistance) for metric in metrics):
        warn_about_unused(reason, ddof=ddof)
    if not any(isinstance(metric, ClapScore) for metric in metrics):  # or its subclass for CLIP
        warn_about_unused(reason, texts=texts)


def _select_metrics(
    requested: list[type[Metric]], real: ComparedSet | None, fake: ComparedSet, *, has_texts: bool
) -> list[type[Metric]]:
    """Check that the requested metrics apply to the sets. If none is requested, return the defaults that apply."""
    if not requested:
        defaults = _default_metrics(is_audio=fake.metadata.is_audio, has_texts=has_texts)
        return [metric for metric in defaults if not _describe_missing_input(metric, real, fake)]
    for metric in requested:
        if missing := _describe_missing_input(metric, real, fake):
            raise SettingsError(f"{metric.name} needs {missing}")
    return requested


def _build_comparison(
    results: dict[Metric, dict[str, Score]],
    real: ComparedSet | None,
    fake: ComparedSet,
    forced: tuple[str, ...],
    sample_size: int,
) -> Comparison:
    """Add baselines, caveats and the protocol to the computed scores. The caveats are also logged as warnings.

    The baselines are added to `results` in place. `forced` lists the mismatches between the sets that the user has
    accepted with `force`. The protocol is the report's description of the method.
    """
    sets = [fake]
    baseline_caveats: list[str] = []
    confounders: tuple[str, ...] = ()
    if real is not None:
        sets = [real, fake]
        baseline_caveats = _add_baselines(results, BaselineEstimator(real, fake))
        confounders = tuple(find_confounders(real.metadata, fake.metadata))
    with_baseline = [metric for metric in results if _has_baseline(results[metric])]
    caveats = (*_iter_caveats(sets, list(results), sample_size, with_baseline), *baseline_caveats)
    for difference in confounders:
        log.warning("the sets differ in their %s", difference)
    for caveat in caveats:
        log.warning(caveat)
    by_name = {name: score for scores in results.values() for name, score in scores.items()}
    protocol = describe_protocol(results, real, fake, forced) if results else ""
    provenance = fake.metadata.made_by[0].as_json()
    return Comparison(by_name, forced, confounders, caveats, provenance, protocol)


def _has_baseline(scores: Mapping[str, Score]) -> bool:
    return any(score.baseline is not None for score in scores.values())


def _add_baselines(results: dict[Metric, dict[str, Score]], estimator: BaselineEstimator) -> list[str]:
    """Add the real-vs-real baselines to `results` in place. Return warnings about baselines that are missing."""
    metrics_by_reason: dict[str, list[str]] = {}
    for metric, scores in results.items():
        # By default, the baseline is the metric's value on the reference set, which `floor` holds.
        baselines = {name: score.floor for name, score in scores.items()}
        if metric.is_distance and not isinstance(metric, PerVideoMetric):  # its baseline depends on the set sizes
            try:
                baselines = dict(estimator.estimate(metric))
            except TooFewSamplesError as error:
                metrics_by_reason.setdefault(str(error), []).append(metric.name)
                continue
        results[metric] = {name: replace(score, baseline=baselines[name]) for name, score in scores.items()}
    return [f"no real-vs-real baseline for {', '.join(names)}: {reason}" for reason, names in metrics_by_reason.items()]


def _describe_missing_input(metric: type[Metric], real: ComparedSet | None, fake: ComparedSet) -> str:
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
    """Return the text of each video. Every generated video needs a text; for reference videos it is optional."""
    texts = source if isinstance(source, Mapping) else read_texts(fspath(source))
    matched: dict[SavedOutput, str] = {}
    for side in sets:
        if side.index is not None:  # a summary file has no index of videos
            matched |= match_texts(side.index, texts)
    generated = sets[-1]
    missing = [video.name for video in generated.videos if video not in matched]
    if missing:
        raise SettingsError(
            Message("{texts}: no text for {}, such as {!r}", pluralize(len(missing), "video"), missing[0]),
            hints=[f"the first entry is for {next(iter(texts), '')!r}"],
        )
    return matched


def _evaluate(
    metric: Metric, real: ComparedSet | None, fake: ComparedSet, forced: Sequence[str], progress: bool
) -> Iterator[tuple[str, Score]]:
    """Compute a metric, and yield (name, score) for each of its values. The baselines are added later.

    `forced` lists the mismatches between the sets that the user has accepted with `force`.
    """
    context = metric.context
    floors: MetricValues = {}  # the metric on the reference alone, such as the distance between its two halves
    margins: MetricValues = {}  # half the width of each confidence interval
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
    standard = context.standard  # the published metric, such as FVD; only an exact match gets its name
    standard_name = metric.standard_name(standard) if standard and not standard.deviations else None
    num_real = real.count_samples(sampled="reference" in metric.sampled_sets) if real else 0
    video_values = {video: value for video, (value, _weight) in video_scores.items()}
    highest_first = sorted(video_values.items(), key=lambda item: -item[1])
    for name, value in values.items():
        margin = margins.get(name, 0)
        low, high = np.clip([value - margin, value + margin], *metric.get_bounds(name)).tolist()
        score = Score(
            name=standard_name or f"{name}-{context.provenance.model_label.replace(' ', '-')}",
            value=value,
            interval=(low, high) if margins else None,
            floor=floors.get(name),
            rows=(num_real, fake.count_samples(sampled=bool(metric.sampled_sets))),
            videos=(real.metadata.videos if real else 0, len(video_scores) or fake.metadata.videos),
            deviations=metric.deviations(),
            per_video=dict(highest_first),
            sentence="",  # filled in below, because the sentence describes this score
            higher_is_better=metric.higher_is_better,
        )
        yield name, replace(score, sentence=describe_method(score, metric, real, fake, forced))


def _parse_metrics(metrics: str | Sequence[str]) -> list[type[Metric]]:
    """Resolve names that are listed or separated by commas. Raises SettingsError for an unknown name."""
    text = metrics if isinstance(metrics, str) else ",".join(metrics)
    words = text.lower().replace("-", "_").replace(",", " ").split()
    names = dict.fromkeys(METRIC_ALIASES.get(word, word) for word in words)
    for name in names:
        if name not in METRICS:
            raise SettingsError(unknown_name_message("metric", name, METRICS))
    return [METRICS[name] for name in names]


def _default_metrics(*, is_audio: bool, has_texts: bool) -> list[type[Metric]]:
    """Return the Fréchet distance, an unbiased kernel distance and, if there are texts, a text alignment score."""
    metrics: list[type[Metric]] = [FrechetDistance, KernelAudioDistance if is_audio else CubicKernelDistance]
    if has_texts:
        metrics.append(ClapScore if is_audio else ClipScore)
    return metrics


def _iter_caveats(
    sets: Sequence[ComparedSet], metrics: Sequence[Metric], sample_rows: int, with_baseline: Sequence[Metric]
) -> Iterator[str]:
    """Yield warnings about results that are less reliable than they look."""
    for side in sets:
        for remark in side.metadata.remarks:
            yield Message("{}: {}", side.metadata.location, remark)
        if any(provenance.is_uncheckable for provenance in side.metadata.made_by):
            yield f"{side.metadata.location}: has features from a release before 0.15.0, whose bugs are not checked"
    if any(has_uneven_steps(provenance.settings) for side in sets for provenance in side.metadata.made_by):
        yield (
            "with keyframes or min_change, embeddings cover unequal times but count equally, so the values depend on "
            "the encoding and the amount of motion: use `extract --fps` alone"
        )
    if any(metric.is_distance for metric in metrics):
        yield from _iter_distance_caveats(sets[0], sets[1], metrics, with_baseline)
    if 0 < sample_rows < max(side.count_samples() for side in sets):
        names = ", ".join(metric.name for metric in metrics if metric.sampled_sets)
        yield Message(
            "{}: computed on {:,} random embeddings",
            names,
            sample_rows,
            hints=[Hint("raise {sample_rows} to use more")],
        )


def _iter_distance_caveats(
    real: ComparedSet, fake: ComparedSet, metrics: Sequence[Metric], with_baseline: Sequence[Metric]
) -> Iterator[str]:
    """Yield warnings about properties of the two sets that bias a distance or its confidence interval."""
    num_real, num_fake = real.count_samples(), fake.count_samples()
    dim = fake.metadata.width
    names_with_baseline = ", ".join(metric.name for metric in with_baseline if metric.is_distance)
    fewest = min(num_real, num_fake)
    recommended = MIN_SAMPLES_PER_DIM * dim
    if fewest < recommended and any(isinstance(metric, FrechetDistance) for metric in metrics):
        yield (
            f"only {fewest:,} embeddings for {dim} dimensions: below {recommended:,}, the Fréchet distance is biased "
            "upward. Compare it only with results of the same sample size"
        )
    has_several_per_video = num_real >= 2 * real.metadata.videos or num_fake >= 2 * fake.metadata.videos
    if has_several_per_video:
        emphasis = ", especially with prdc" if any(metric.name == "prdc" for metric in metrics) else ""
        advice = (
            f"compare each value of {names_with_baseline} with its baseline"
            if names_with_baseline
            else "use more videos"
        )
        yield (
            "embeddings of one video are correlated but treated as independent, as in the published code. Sets then "
            f"look farther apart{emphasis}: {advice}"
        )
    per_real, per_fake = num_real / real.metadata.videos, num_fake / fake.metadata.videos
    if max(per_real, per_fake) > MAX_LENGTH_RATIO * min(per_real, per_fake):
        effect = (
            "Baselines are for videos as long as the reference's"
            if names_with_baseline
            else "Length affects the metrics"
        )
        yield (
            f"reference videos have {per_real:.1f} embeddings on average, and generated ones {per_fake:.1f}. "
            f"{effect}: extract segments of equal length to make them comparable"
        )
    # The bootstrap resamples groups of videos, and only the generated set has enough groups.
    if len(real.groups) < MIN_GROUPS <= len(fake.groups):
        yield f"intervals treat {real.metadata.location} as fixed: they omit the sampling error of the reference"
    if shared := _get_sources(real) & _get_sources(fake):
        yield f"both sets contain the same {pluralize(len(shared), 'video')}, which makes them look closer"


def _get_sources(side: ComparedSet) -> set[object]:
    """Return the path and time range of each video that has metadata."""
    sidecars = (video.metadata for video in side.videos)
    return {(sidecar.source.path, sidecar.source.segment) for sidecar in sidecars if sidecar.provenance.weights}
