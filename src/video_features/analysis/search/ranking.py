"""Rank time steps by cosine similarity to a query, and merge neighboring ones into hits.

The ranking is exact. One pass over the 8-bit index gives each output an upper bound for its scores. An output's saved
embeddings are read and scored only once no known hit beats that bound, so most are never read.

A hit is a peak of an output's scores, with the neighboring steps that score almost as high:

    scores    ▁ ▁ ▄ █ ▇ ▇ ▅ ▁ ▁ ▅ ▆ ▂
    hits            └─1─┘       └2┘
"""

from __future__ import annotations

import heapq
import logging
from collections.abc import Hashable, Iterable, Iterator, Sequence
from dataclasses import dataclass, field

import numpy as np
import numpy.typing as npt

from ...errors import OutputError
from ...results.vectors import Vectors, l2_normalize
from .catalog_items import CatalogFeatures, CatalogVideo
from .indexed_output import IndexedOutput, Seconds, get_step_times, iter_blocks, iter_unit_vectors
from .search_index import IndexEntry

log = logging.getLogger(__name__)

HIT_DROP_RATIO = 0.25  # a hit ends where the score has dropped by this share of the peak's distance from the mean
MIN_HIT_DROP = 0.005  # or noise would split a folder with one uniform video into many hits
MAX_GAP_SECONDS = 1.0  # time steps that are further apart are not neighbors
TIME_TOLERANCE = 1e-6

Scores = npt.NDArray[np.float32]


@dataclass(frozen=True)
class SearchHit:
    """A time range of a video that matches a query."""

    video: CatalogVideo
    start_seconds: float
    end_seconds: float
    best_seconds: float  # the frame of the best time step
    score: float  # of that step: the cosine similarity, or the probability of the class `label` or of spoken words
    label: str = ""
    sentence: str = ""  # in which the words were spoken
    embedding: Vectors | None = field(default=None, compare=False)  # of the best step, from the index

    @classmethod
    def from_steps(cls, entry: IndexEntry, first: int, last: int, best: int, score: float = 0) -> SearchHit:
        start, end = float(entry.starts[first]), float(entry.ends[last])
        return cls(entry.video, start, end, entry.get_frame_seconds(best), score)


def rank_hits(outputs: Sequence[IndexedOutput], queries: Vectors, *, merge: bool = True) -> list[Iterator[SearchHit]]:
    """Return, for each query of (Q, D), a lazy iterator over all hits, best first.

    Without `merge`, each time step is a hit.
    """
    directions = l2_normalize(queries.astype(np.float32))
    bounds, means = _scan_index(outputs, np.ascontiguousarray(directions.T))
    return [
        drop_repeated_hits(_iter_best_first(outputs, direction, bound, float(mean) if merge else None))
        for direction, bound, mean in zip(directions, bounds.T, means, strict=True)
    ]


def drop_repeated_hits(hits: Iterable[tuple[CatalogFeatures, SearchHit]]) -> Iterator[SearchHit]:
    """Skip each hit that overlaps an earlier one from another output of its video, such as another time range."""
    listed: dict[Hashable, dict[CatalogFeatures, list[SearchHit]]] = {}
    for saved, hit in hits:
        size_bytes = saved.metadata.source.size_bytes if saved.metadata else None  # a path may have held other videos
        by_output = listed.setdefault((hit.video, size_bytes), {})
        earlier = (other for output, others in by_output.items() if output is not saved for other in others)
        if not any(_are_overlapping(hit, other) for other in earlier):
            by_output.setdefault(saved, []).append(hit)
            yield hit


def _are_overlapping(first: SearchHit, second: SearchHit) -> bool:
    overlap = min(first.end_seconds, second.end_seconds) - max(first.start_seconds, second.start_seconds)
    return overlap > TIME_TOLERANCE or first.start_seconds == second.start_seconds  # a word may have no duration


def _scan_index(outputs: Sequence[IndexedOutput], directions: Vectors) -> tuple[Scores, npt.NDArray[np.float64]]:
    """Return upper bounds for the scores of each output, (outputs, Q), and the mean score over all time, (Q,)."""
    bounds = np.full((len(outputs), directions.shape[1]), -np.inf, np.float32)
    totals = np.zeros(directions.shape[1])
    seconds = 0.0
    for block in iter_blocks(outputs):
        center_scores = block.centers @ directions
        highest = block.dot_residuals(directions) + block.rows["error"][:, None]
        np.maximum.at(bounds, block.owners, np.maximum.reduceat(highest, block.first_rows) + center_scores)
        weights = block.get_chunk_seconds()
        totals += weights @ center_scores
        seconds += weights.sum()
    return bounds, totals / (seconds or 1)


def _iter_best_first(
    outputs: Sequence[IndexedOutput], direction: Vectors, bounds: Scores, mean: float | None
) -> Iterator[tuple[CatalogFeatures, SearchHit]]:
    """Yield the hits of all outputs by descending score. An output is read only once its bound is the highest."""
    # One item per output: (−score, index, its best remaining hit or None while it is unread, its further hits).
    queue: list[tuple[float, int, SearchHit | None, Iterator[SearchHit] | None]]
    queue = [(-bound, index, None, None) for index, bound in enumerate(bounds.tolist())]
    heapq.heapify(queue)
    while queue:
        _, index, hit, further = heapq.heappop(queue)
        if hit is not None:
            yield outputs[index].item, hit
        further = further or _iter_output_hits(outputs[index], direction, mean)
        hit = next(further, None)
        if hit is not None:
            heapq.heappush(queue, (-hit.score, index, hit, further))


def _iter_output_hits(output: IndexedOutput, direction: Vectors, mean: float | None) -> Iterator[SearchHit]:
    """Yield the hits in one output, best first. Without a mean score, time steps are not merged."""
    try:
        scores, starts, ends = _score_saved_embeddings(output, direction)
    except OutputError as error:  # deleted or rewritten since it was listed
        log.warning("not searched: %s", error)
        return
    ranges: Iterable[tuple[int, float, float]]
    if mean is None:
        ranges = ((step, starts[step], ends[step]) for step in _sort_steps(scores, np.isfinite(scores)))
    else:
        ranges = _iter_peak_ranges(scores, starts, ends, mean)
    for step, start, end in ranges:
        best = output.item.get_frame_seconds(float(starts[step]), float(ends[step]))
        video = output.item.video
        end = float(video.limit_end(start, end))
        yield SearchHit(video, float(start), end, best, float(scores[step]), embedding=output.vector(step))


def _score_saved_embeddings(output: IndexedOutput, direction: Vectors) -> tuple[Scores, Seconds, Seconds]:
    """Return the scores with their starts and ends. An embedding that is zero or not finite scores −inf."""
    features = output.item.output.load()
    scores = np.empty(len(features), np.float32)
    for steps, vectors in iter_unit_vectors(features):
        scores[steps] = np.where(vectors.any(axis=1), vectors @ direction, -np.inf)
    return scores, *get_step_times(features)


def _iter_peak_ranges(
    scores: Scores, starts: Seconds, ends: Seconds, mean: float
) -> Iterator[tuple[int, float, float]]:
    """Yield (best step, start, end) for each peak, best first. The ranges neither overlap nor touch."""
    joins_next = (starts[1:] >= starts[:-1]) & (starts[1:] <= ends[:-1] + MAX_GAP_SECONDS)
    is_peak = np.isfinite(scores)
    is_peak[:-1] &= ~joins_next | (scores[:-1] >= scores[1:])
    is_peak[1:] &= ~joins_next | (scores[1:] >= scores[:-1])
    is_free = np.ones(len(scores), bool)
    for peak in _sort_steps(scores, is_peak):
        if not is_free[peak]:
            continue
        threshold = scores[peak] - max(MIN_HIT_DROP, HIT_DROP_RATIO * abs(scores[peak] - mean))
        first = last = peak
        while first > 0 and joins_next[first - 1] and is_free[first - 1] and scores[first - 1] >= threshold:
            first -= 1
        while last + 1 < len(scores) and joins_next[last] and is_free[last + 1] and scores[last + 1] >= threshold:
            last += 1
        start, end = starts[first], ends[first : last + 1].max()
        is_free &= (starts > end + TIME_TOLERANCE) | (ends < start - TIME_TOLERANCE)
        yield peak, start, end


def _sort_steps(scores: Scores, is_wanted: npt.NDArray[np.bool_]) -> Iterator[int]:
    steps = np.flatnonzero(is_wanted)
    return map(int, steps[np.argsort(-scores[steps], kind="stable")])
