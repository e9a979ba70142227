"""The results of `compare`, and their report."""

import textwrap
from collections.abc import Iterator
from dataclasses import asdict, dataclass
from typing import Any

from ..._utils.hints import make_plain, render
from ..._utils.text_tables import format_full_table
from ...errors import escape_unprintable

VIDEOS_AT_EACH_END = 3  # per-video results are shortened to the first and last few


@dataclass(frozen=True)
class Score:
    """The value of one metric, with the context needed to interpret it.

    Attributes:
        name: Full name, such as `fvd-i3d-tfhub-16f`, or `fd-resnet-resnet18` for non-standard embeddings.
        value: The value of the metric.
        interval: The 95% confidence interval, for other random sets of the same sizes. None if there are too few videos
            or embeddings.
        floor: The metric's value between two halves of the reference. Prefer `baseline`, which accounts for the set
            sizes.
        rows: Number of embeddings used, as (reference, generated).
        videos: Number of videos used, as (reference, generated).
        deviations: How the result deviates from the published metric that it resembles.
        per_video: The value of each video, highest first, if the metric is a mean over videos.
        sentence: A description of the method, for a paper.
        baseline: The value that real videos would get. For a distance between sets, it is estimated for the actual set
            sizes. For a per-video or single-set metric, it is computed on the reference. None if the reference is
            absent or too small.
        higher_is_better: False for distances.
    """

    name: str
    value: float
    interval: tuple[float, float] | None
    floor: float | None
    rows: tuple[int, int]
    videos: tuple[int, int]
    deviations: tuple[str, ...]
    per_video: dict[str, float]
    sentence: str
    baseline: float | None = None
    higher_is_better: bool | None = None


@dataclass(frozen=True)
class Comparison:
    """The metrics of a generated set against a reference set.

    Attributes:
        scores: Results by short name, such as `fd`. `prdc` yields `precision`, `recall`, `density` and `coverage`.
        forced: Mismatches in weights or settings that `force` overrode.
        differences: Other differences that affect the metrics: frame sizes, rates, durations, runtimes.
        warnings: Caveats, such as too few samples. Like `differences`, they were also logged.
        made_by: The feature, settings, weights and library versions, as in the metadata of the outputs.
        protocol: The embeddings, sample sizes and methods of all metrics, for a paper.
    """

    scores: dict[str, Score]
    forced: tuple[str, ...]
    differences: tuple[str, ...]
    warnings: tuple[str, ...]
    made_by: dict[str, Any]
    protocol: str = ""

    def __post_init__(self) -> None:
        make_plain(self, "warnings")

    def __repr__(self) -> str:
        return "\n".join(format_comparison(self, where_all="per_video has all")) if self.scores else "No metrics."

    def as_json(self) -> dict[str, Any]:
        """Return the comparison as a JSON-serializable dict."""
        return {**asdict(self), "warnings": tuple(map(render, self.warnings))}


def format_score(value: float) -> str:
    """Format with four significant digits, without rounding the integer part."""
    return f"{value:.0f}" if abs(value) >= 1000 else f"{value:.4g}"


def format_comparison(comparison: Comparison, *, where_all: str) -> Iterator[str]:
    """Yield the lines of the report. `where_all` tells the user where to find the omitted per-video values."""
    scores = comparison.scores.values()
    headers = "metric", "better", "value", "95% interval", "real-vs-real baseline"
    yield format_full_table(headers, list(map(_table_row, scores)))
    if any(score.interval is None for score in scores):
        yield "An interval needs at least four videos, with enough samples for the metric in each half."
    for score in scores:
        videos = [f"{escape_unprintable(name)} {format_score(value)}" for name, value in score.per_video.items()]
        if len(videos) > 2 * VIDEOS_AT_EACH_END:
            videos[VIDEOS_AT_EACH_END:-VIDEOS_AT_EACH_END] = [f"… ({where_all})"]
        if videos:
            yield f"\n{score.name} by video: {', '.join(videos)}"
    yield "\nProtocol"
    yield textwrap.indent(comparison.protocol, "  ")


def _table_row(score: Score) -> list[str]:
    return [
        f"{score.name} (non-standard)" if score.deviations else score.name,
        "higher" if score.higher_is_better else "lower",
        format_score(score.value),
        " to ".join(map(format_score, score.interval)) if score.interval else "–",
        "–" if score.baseline is None else format_score(score.baseline),
    ]
