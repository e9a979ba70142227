"""Matches each video to a kept video that contains it.

Videos are identified by their index in a list. Of two copies, the video with the lower index is kept.

The embeddings of two videos are aligned in temporal order, at any playback speed:

    original     p q a b c d e r
    video            a   c c e x       four of five match: a share of 0.8

Shots of `--per shot` outputs and separately extracted time ranges are matched like videos, but never within one file.
"""

import math
from collections import Counter
from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass, replace

import numpy as np
import numpy.typing as npt

from ...outputs.readers.base import SavedOutput
from ...outputs.readers.videos.saved_videos import get_file_key
from ...results.vectors import Vectors
from ..progress import with_progress_bar
from .embedding_store import StoredVideo
from .neighbor_search import SEARCH_ROUNDS, Indices, NeighborSearch

MAX_CANDIDATES = 6  # videos that each video is aligned with
# Each embedding votes for the video of its nearest neighbor, with the weight similarity ** VOTE_EXPONENT. The high
# exponent lets a few exact matches outweigh many loose matches.
VOTE_EXPONENT = 16
# If a video has this many duplicates, they can crowd it out of the nearest neighbors of its other copies.
CROWD_SIZE = 50
# A video can be a duplicate only if more than this fraction is not blank. Two different podcasts may both consist of
# the same intro and an hour of black frames.
MIN_COVERAGE = 0.5
SIMILARITY_SLACK = 0.05  # an embedding this far below the similarity of a match still belongs to the match

NUM_PROBES = 120  # evenly spaced times at which a video is compared
MIN_STEP_SECONDS = 1e-3  # the weight of a time step whose duration is 0 or unknown


@dataclass(frozen=True)
class Match:
    """The alignment of a video with an original."""

    video: int
    original: int
    # The cosine similarity that at least the fraction `share` of the video reaches. The threshold applies to this
    # quantile and not to the mean, which a shared intro would raise.
    similarity: float
    mean: float  # mean similarity, which is better at choosing among several originals
    span: tuple[float, float]  # start and end in seconds
    original_span: tuple[float, float]


class DuplicateMatcher:
    """Finds each video's candidate originals once, and can then match them at any threshold of at least `lowest`."""

    _searches_both_ways = False

    def __init__(
        self, vectors: Vectors, videos: Sequence[StoredVideo], share: float, lowest: float, *, progress: bool = False
    ) -> None:
        self.neighbors = NeighborSearch(vectors)
        self._vectors, self._videos, self._share, self._progress = vectors, videos, share, progress
        self._files = [get_file_key(video.output) for video in videos]
        self._sides = self._assign_sides()
        self._candidates = [set[int]() for _ in videos]
        self._matches: dict[tuple[int, int], Match] = {}
        self._add_candidates(range(len(videos)), lowest)

    def find_matches(self, threshold: float) -> list[Match]:
        """Return one match per duplicate. Its original is never a duplicate itself."""
        matches = self._select_matches(threshold)
        duplicates_per_original = Counter(match.original for match in matches.values())
        if max(duplicates_per_original.values(), default=0) >= CROWD_SIZE:  # search again without the duplicates
            self._add_candidates([video for video in range(len(self._videos)) if video not in matches], threshold)
            matches = self._select_matches(threshold)
        return list(matches.values())

    def match(self, video: int, original: int) -> Match:
        """Align a video with a possible original in time, and measure their similarity. The result is cached."""
        if (video, original) not in self._matches:
            query, target = self._videos[video], self._videos[original]
            # Sample the video at evenly spaced times. A time step's weight is the number of samples that fall into it.
            # `times` is (n, 2): start, end.
            query_steps, weights = _sample_probes(query.times)
            similarities = self.neighbors.dot(self._vectors[query.rows][query_steps], self._vectors[target.rows])
            target_steps = _align_monotonic(similarities)
            cosines = similarities[np.arange(len(query_steps)), target_steps]
            # The similarity that at least the fraction `_share` of the video reaches.
            similarity = _similarity_quantile(cosines, weights, self._share)
            # The reported range runs from the first to the last time step that matches well.
            first, last = np.flatnonzero(cosines >= similarity - SIMILARITY_SLACK)[[0, -1]]
            span = query.times.item(query_steps[first], 0), query.times.item(query_steps[last], 1)
            original_span = target.times.item(target_steps[first], 0), target.times.item(target_steps[last], 1)
            mean = float(np.average(cosines, weights=weights))
            self._matches[video, original] = Match(video, original, similarity, mean, span, original_span)
        return self._matches[video, original]

    def _assign_sides(self) -> list[int]:
        """Return a group number ("side") for each video. Videos on the same side are not compared.

        Here, each output is one side, so its shots are not matched with each other. Of two copies, the copy with the
        lower side number is kept.
        """
        files: dict[SavedOutput, int] = {}
        return [files.setdefault(video.output, len(files)) for video in self._videos]

    def _select_matches(self, threshold: float) -> dict[int, Match]:
        """Return the best match of each duplicate video, by the video's index."""
        selected: dict[int, Match] = {}
        for video, candidates in enumerate(with_progress_bar(self._candidates, "Comparing videos", self._progress)):
            # Compare with kept videos only: a copy of a copy may share nothing with the original.
            kept = {selected[other].original if other in selected else other for other in candidates}
            kept = {other for other in kept if self._files[other] != self._files[video]}  # never within one file
            alignments = [self.match(video, other) for other in sorted(kept)]
            matches = [match for match in alignments if match.similarity >= threshold]
            if matches and self._videos[video].coverage > MIN_COVERAGE:
                selected[video] = max(matches, key=lambda match: match.mean)
        return selected

    def _add_candidates(self, videos: Sequence[int], lowest: float) -> None:
        """Add each video's likely originals to `_candidates`. `lowest` is the lowest similarity threshold in use.

        Each searched embedding (`key_rows`) votes for the video that holds its nearest neighbor.
        """
        # For each embedding: its video (owner), and its file or set (side). Neighbors must come from another side.
        owners, sides = np.zeros((2, len(self._vectors)), np.intp)
        for video in videos:
            owners[self._videos[video].rows] = video
            sides[self._videos[video].rows] = self._sides[video]
        rows = np.concatenate([np.empty(0, np.intp), *(self._videos[video].key_rows for video in videos)])
        rounds = with_progress_bar(range(SEARCH_ROUNDS), "Searching", self._progress)
        results = [self.neighbors.nearest(rows, owners, sides, both_ways=self._searches_both_ways) for _ in rounds]
        for video in videos:
            key_rows = self._videos[video].key_rows
            nearest_videos = np.concatenate([round_nearest[key_rows] for round_nearest, _ in results])
            cosines = np.concatenate([round_cosines[key_rows] for _, round_cosines in results])
            is_close = cosines > max(0, lowest - SIMILARITY_SLACK)
            candidates, candidate_indices = np.unique(nearest_videos[is_close], return_inverse=True)
            votes = np.bincount(candidate_indices, cosines[is_close] ** VOTE_EXPONENT)
            self._candidates[video].update(candidates[np.argsort(-votes)[:MAX_CANDIDATES]].tolist())


class CrossSetMatcher(DuplicateMatcher):
    """Matches only across two sets. A video is a duplicate if it contains, or is part of, a video of `against`."""

    _searches_both_ways = True

    def __init__(
        self,
        vectors: Vectors,
        videos: Sequence[StoredVideo],
        share: float,
        lowest: float,
        against: Collection[SavedOutput],
        *,
        progress: bool = False,
    ) -> None:
        self._against = frozenset(against)
        super().__init__(vectors, videos, share, lowest, progress=progress)

    def _assign_sides(self) -> list[int]:
        return [int(video.output in self._against) for video in self._videos]

    def _select_matches(self, threshold: float) -> dict[int, Match]:
        selected: dict[int, Match] = {}
        for voter, candidates in enumerate(with_progress_bar(self._candidates, "Comparing videos", self._progress)):
            for candidate in sorted(candidates):
                # Side 1 is the set `against`. `video` must be from the set that is being checked.
                video, other = (candidate, voter) if self._sides[voter] else (voter, candidate)
                for match in self._match_shorter_in_longer(video, other):
                    if match.similarity >= threshold and (video not in selected or match.mean > selected[video].mean):
                        selected[video] = match
        return selected

    def _match_shorter_in_longer(self, video: int, other: int) -> Iterator[Match]:
        """Align the shorter video within the longer video, or both ways if they are equally long.

        Each yielded match reports `video` as the duplicate, whichever video is shorter.
        """
        first, second = self._videos[video], self._videos[other]
        if first.length <= second.length and first.coverage > MIN_COVERAGE:
            yield self.match(video, other)
        if second.length <= first.length and second.coverage > MIN_COVERAGE:
            match = self.match(other, video)
            yield replace(match, video=video, original=other, span=match.original_span, original_span=match.span)


def _sample_probes(times: npt.NDArray[np.float64]) -> tuple[Indices, Indices]:
    """Sample a video at evenly spaced times. Return the time steps that are hit, and how often each is hit.

    `times` (n, 2) has the start and end of each row, or NaN if they are unknown.
    """
    ends = np.fmax(times[:, 1] - times[:, 0], MIN_STEP_SECONDS).cumsum()
    rows = ends.searchsorted((np.arange(NUM_PROBES) + 0.5) / NUM_PROBES * ends[-1])
    rows[[0, -1]] = 0, len(times) - 1  # a full copy must match from its very start to its very end
    return np.unique(rows, return_counts=True)


def _similarity_quantile(cosines: Vectors, weights: Indices, share: float) -> float:
    """Return the highest similarity that the fraction `share` of the sampled times reaches.

    The result is rounded, so that identical vectors give exactly 1.
    """
    ascending = np.sort(cosines.repeat(weights))  # one per probe
    return round(float(ascending[-math.ceil(share * NUM_PROBES)]), 4)


def _align_monotonic(similarities: Vectors) -> Indices:
    """Choose a non-decreasing column for each row, maximizing the total similarity (dynamic programming)."""
    totals = similarities.astype(np.float64)
    for row in range(1, len(totals)):
        totals[row] += np.maximum.accumulate(totals[row - 1])
    columns = []
    last_allowed = similarities.shape[1]
    for total in totals[::-1]:  # trace the best path back from the last row
        last_allowed = int(total[: last_allowed + 1].argmax())
        columns.append(last_allowed)
    return np.array(columns[::-1])
