"""Rank time steps by cosine similarity to a query, and merge neighboring steps into hits.

The ranking is exact. One pass over the 8-bit index gives each output an upper bound for its scores. An output's saved
embeddings are read and scored only when its bound exceeds the score of every pending hit, so most are never read.

`moment_ranges.py` then decides the time range of each hit.
"""

import heapq
import logging
import math
from bisect import bisect_left, bisect_right, insort
from collections import defaultdict
from collections.abc import Hashable, Iterable, Iterator, Sequence
from dataclasses import dataclass, field, replace

import numpy as np

from ...errors import OutputError
from ...results.vectors import Vectors, l2_normalize
from .folder_items import FeatureItem, VideoItem
from .indexed_output import IndexedOutput, iter_blocks
from .moment_ranges import TIME_TOLERANCE, ScoredSteps, Scores
from .search_index import IndexEntry

log = logging.getLogger(__name__)

TimeRange = tuple[float, float]  # the start and the end, in seconds


@dataclass(frozen=True)
class SearchHit:
    """A time range of a video that matches a query."""

    video: VideoItem
    start_seconds: float
    end_seconds: float
    best_seconds: float  # the time of the frame that represents the best time step
    score: float  # the best step's cosine similarity, or the probability of the class `label` or of spoken words
    label: str = ""
    sentence: str = ""  # in which the words were spoken
    embedding: Vectors | None = field(default=None, compare=False)  # of the best step, from the index
    step: int | None = None  # the index in `source` of the best step, or of the first matching text
    source: FeatureItem | None = field(default=None, compare=False)
    text: str = ""  # the saved text of the best step

    @classmethod
    def from_steps(cls, entry: IndexEntry, first: int, last: int, best: int, score: float = 0) -> SearchHit:
        start, end = float(entry.starts[first]), float(entry.ends[last])
        end = entry.video.limit_end(start, end)
        return cls(entry.video, start, end, entry.get_frame_seconds(best), score, step=best, source=entry.item)


def rank_hits(outputs: Sequence[IndexedOutput], queries: Vectors, *, merge: bool = True) -> list[Iterator[SearchHit]]:
    """Return, for each query embedding in `queries` (Q, D), a lazy iterator over all hits, best first.

    Without `merge`, each time step is a hit.
    """
    directions = l2_normalize(queries.astype(np.float32))
    bounds = _scan_index(outputs, np.ascontiguousarray(directions.T))
    return [
        drop_repeated_hits(_iter_best_first(outputs, direction, bound, merge))
        for direction, bound in zip(directions, bounds.T, strict=True)
    ]


def drop_repeated_hits(hits: Iterable[tuple[FeatureItem, SearchHit]]) -> Iterator[SearchHit]:
    """Yield the hits, skipping any that overlaps an earlier hit from another output of the same video and feature.

    A video has several outputs if, for example, overlapping time ranges were extracted separately.
    """
    yielded_by_video = defaultdict[Hashable, _HitRanges](_HitRanges)
    for saved, hit in hits:
        # The file size distinguishes different videos that were extracted from the same path.
        size_bytes = saved.metadata.source.size_bytes if saved.metadata else None
        yielded = yielded_by_video[hit.video, size_bytes, saved.output.feature]
        times = hit.start_seconds, hit.end_seconds
        if all(output is saved for output in yielded.iter_overlapping_outputs(times)):
            yielded.add(times, saved)
            yield hit


class _HitRanges:
    """The time ranges of one video's hits, sorted so that a new hit is compared only with its neighbors."""

    def __init__(self) -> None:
        self._outputs: dict[TimeRange, FeatureItem] = {}
        # Grouped by length, rounded up to a power of two, so that one long hit does not widen every lookup.
        self._by_max_length = defaultdict[float, list[TimeRange]](list)

    def add(self, times: TimeRange, output: FeatureItem) -> None:
        if times not in self._outputs:  # the boxes of one frame have the same times
            self._outputs[times] = output
            start, end = times
            _, exponent = math.frexp(end - start)
            insort(self._by_max_length[2.0**exponent], times)

    def iter_overlapping_outputs(self, times: TimeRange) -> Iterator[FeatureItem]:
        """Yield the output of each hit that overlaps a time range."""
        start, end = times
        for max_length, ranges in self._by_max_length.items():
            first = bisect_left(ranges, (start - max_length, -math.inf))
            stop = bisect_right(ranges, (max(start, end), math.inf))
            for index in range(first, stop):
                if _are_overlapping(times, ranges[index]):
                    yield self._outputs[ranges[index]]


def _are_overlapping(first: TimeRange, second: TimeRange) -> bool:
    (first_start, first_end), (second_start, second_end) = first, second
    overlap = min(first_end, second_end) - max(first_start, second_start)
    return overlap > TIME_TOLERANCE or first_start == second_start  # a word may have no duration


def _scan_index(outputs: Sequence[IndexedOutput], directions: Vectors) -> Scores:
    """Return upper bounds for the scores of each output, (outputs, Q)."""
    bounds = np.full((len(outputs), directions.shape[1]), -np.inf, np.float32)
    for block in iter_blocks(outputs):
        center_scores = block.centers @ directions
        highest = block.dot_residuals(directions) + block.rows["error"][:, None]
        np.maximum.at(bounds, block.owners, np.maximum.reduceat(highest, block.first_rows) + center_scores)
    return bounds


def _iter_best_first(
    outputs: Sequence[IndexedOutput], direction: Vectors, bounds: Scores, merge: bool
) -> Iterator[tuple[FeatureItem, SearchHit]]:
    """Yield the hits of all outputs by descending score.

    `bounds` has an upper bound on each output's scores. An output is read only when it could have the next best hit.
    """
    # One item per output: (−score, index, its best remaining hit or None while it is unread, its further hits).
    queue: list[tuple[float, int, SearchHit | None, Iterator[SearchHit] | None]]
    queue = [(-bound, index, None, None) for index, bound in enumerate(bounds.tolist())]
    heapq.heapify(queue)
    while queue:
        _, index, hit, further = heapq.heappop(queue)
        if hit is not None:
            yield outputs[index].item, hit
        if further is None:
            further = _iter_output_hits(outputs[index], direction, merge)
        hit = next(further, None)
        if hit is not None:
            heapq.heappush(queue, (-hit.score, index, hit, further))


def _iter_output_hits(output: IndexedOutput, direction: Vectors, merge: bool) -> Iterator[SearchHit]:
    """Yield the hits in one output, best first.

    `direction` is the query embedding. With `merge`, a hit is the time range around a peak of the scores. Otherwise,
    each time step is a hit.
    """
    try:
        features = output.item.select_searched(output.item.output.load())
        scored = ScoredSteps.compute(features, direction)
        steps: Sequence[int] = range(len(features))
        if merge and output.item.output.metadata.is_from_video_model:
            steps = _list_best_per_time_range(scored)
        if len(steps) < len(features):
            features = features[np.array(steps)]
            scored = ScoredSteps.compute(features, direction)
    except OutputError as error:  # deleted or rewritten since it was listed
        log.warning("not searched: %s", error)
        return
    texts = features.texts
    del features  # many of these generators are suspended at once
    scores, starts, ends = scored.scores, scored.starts, scored.ends
    hit_ranges = scored.iter_moments() if merge else scored.iter_steps()
    for step, start, end in hit_ranges:
        best_frame_seconds = output.item.get_frame_seconds(float(starts[step]), float(ends[step]))
        video = output.item.video
        end = float(video.limit_end(start, end))
        hit = SearchHit(video, float(start), end, best_frame_seconds, float(scores[step]))
        text = "" if texts is None else texts[step]
        yield replace(hit, embedding=output.vector(steps[step]), step=steps[step], source=output.item, text=text)


def _list_best_per_time_range(scored: ScoredSteps) -> list[int]:
    """Return the best of the steps that share their times, such as a frame's boxes. Merging needs one score curve."""
    by_score = np.argsort(-scored.scores, kind="stable")
    times = np.stack([scored.starts, scored.ends], axis=1)
    _, firsts = np.unique(times[by_score], axis=0, return_index=True)
    return sorted(by_score[firsts].tolist())
