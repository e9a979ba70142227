"""Statistics for the overview page: the PCA map, class totals, and the nearest neighbors of each video."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import dataclass

import numpy as np

from ..analysis.search.ranking import SearchHit
from ..analysis.search.search_index import IndexEntry, IndexSnapshot, sample_steps
from ..results.vectors import l2_normalize, sample_evenly

MAX_MAP_POINTS = 6000
NUM_NEIGHBORS = 5  # more than one, so that an outlier with a duplicate is still an outlier
MAX_NEIGHBOR_CANDIDATES = 20_000  # videos
NEIGHBOR_BATCH_SIZE = 256


def map_points(snapshot: IndexSnapshot) -> Iterator[tuple[int, float, float, float, str]]:
    """Yield (video id, seconds, x, y, lane color) for a sample of the time steps."""
    sample = list(sample_steps(list(snapshot.sketches), MAX_MAP_POINTS))
    coordinates = np.stack([snapshot.sketches[entry].coordinates[step] for entry, step in sample])
    colors = snapshot.palette.colorize_components(coordinates)
    for (entry, step), (x, y, _), color in zip(sample, coordinates.tolist(), colors, strict=True):
        seconds = round(entry.get_frame_seconds(step), 3)
        yield entry.video.id, seconds, round(x, 6), round(y, 6), f"#{color.tobytes().hex()}"


def spans_in_region(snapshot: IndexSnapshot, low: Sequence[float], high: Sequence[float]) -> Iterator[SearchHit]:
    """Yield all runs of consecutive time steps inside a rectangle of the map, including those that are not plotted."""
    for entry, sketch in snapshot.sketches.items():
        is_inside = ((sketch.coordinates[:, :2] >= low) & (sketch.coordinates[:, :2] <= high)).all(axis=1)
        for first, stop in np.flatnonzero(np.diff(is_inside, prepend=False, append=False)).reshape(-1, 2).tolist():
            yield SearchHit.from_steps(entry, first, stop - 1, (first + stop) // 2)


@dataclass
class ClassTotal:
    """One class across all videos. The field names are JSON keys."""

    label: str
    best: SearchHit  # where it is most probable
    seconds: float  # time as the top prediction
    videos: set[int]  # where it is the top prediction


def class_totals(entries: Sequence[IndexEntry]) -> list[ClassTotal]:
    """Return the classes that are the top prediction somewhere, longest total time first."""
    totals: dict[str, ClassTotal] = {}
    for entry in entries:
        for label, (seconds, probability, step) in zip(entry.labels, entry.classes.tolist(), strict=True):
            hit = SearchHit.from_steps(entry, step, step, step, probability)
            total = totals.setdefault(label, ClassTotal(label, hit, 0, set()))
            if probability > total.best.score:
                total.best = hit
            if seconds:
                total.seconds += seconds
                total.videos.add(hit.video.id)
    return sorted((total for total in totals.values() if total.seconds), key=lambda total: -total.seconds)


@dataclass(frozen=True)
class VideoNeighbors:
    """How a video relates to the others, by mean embedding. The field names are JSON keys."""

    nearest: int  # id of the most similar video
    similarity: float  # cosine similarity to it
    oddness: float  # 1 − mean similarity to the nearest videos
    folder: str = ""  # the folder of most neighbors, if it is another one; in many datasets, the folder is the label
    misplaced: float = 0  # how much more similar the neighbors are than the nearest videos of the same folder


def find_video_neighbors(entries: Sequence[IndexEntry]) -> Iterator[tuple[int, VideoNeighbors]]:
    """Yield the id and the neighbors of each video, if there are at least two."""
    by_video = defaultdict[int, list[IndexEntry]](list)
    for entry in entries:
        by_video[entry.video.id].append(entry)
    if len(ids := list(by_video)) < 2:
        return
    means = l2_normalize(np.stack([sum(len(entry) * entry.mean for entry in group) for group in by_video.values()]))
    names, folders = np.unique([group[0].video.folder for group in by_video.values()], return_inverse=True)
    candidates = sample_evenly(len(ids), MAX_NEIGHBOR_CANDIDATES)
    k = min(NUM_NEIGHBORS, len(candidates) - 1)
    for start in range(0, len(ids), NEIGHBOR_BATCH_SIZE):
        for index, row in enumerate(means[start : start + NEIGHBOR_BATCH_SIZE] @ means[candidates].T, start):
            others, scores = candidates[candidates != index], row[candidates != index]
            top = np.argpartition(-scores, k - 1)[:k]
            stats = ids[others[scores.argmax()]], float(scores.max()), float(1 - scores[top].mean())
            ((folder, votes),) = Counter(folders[others[top]].tolist()).most_common(1)
            same_folder = scores[folders[others] == folders[index]]
            if folder != folders[index] and 2 * votes > k and len(same_folder):
                margin = float(scores[top].mean() - np.sort(same_folder)[-k:].mean())
                yield ids[index], VideoNeighbors(*stats, str(names[folder]), margin)
            else:
                yield ids[index], VideoNeighbors(*stats)
