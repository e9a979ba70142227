"""The data of the overview page: the PCA map, class totals, nearest neighbors and samples of duplicates."""

from __future__ import annotations

import threading
from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence
from concurrent.futures import Future, wait
from dataclasses import dataclass, replace
from typing import Any

import numpy as np

from .._utils.hints import render
from ..analysis.duplicates.find_duplicates import find_duplicates_in
from ..analysis.search.folder_items import FeatureItem
from ..analysis.search.ranking import SearchHit
from ..analysis.search.search_index import IndexEntry, IndexSnapshot, sample_steps
from ..errors import escape_unprintable
from ..messages import shell_quote
from ..outputs.readers.feature_set import FeatureSet
from ..results.vectors import l2_normalize, sample_evenly
from ..storage.paths.locations import display_location
from .folder_contents import FolderContents

MAX_MAP_POINTS = 6000
# Several neighbors are averaged, so that an unusual video still counts as an outlier if it has one duplicate.
NUM_NEIGHBORS = 5
MAX_NEIGHBOR_CANDIDATES = 20_000  # videos
NEIGHBOR_BATCH_SIZE = 256


def map_points(snapshot: IndexSnapshot) -> Iterator[tuple[int, float, float, float, str]]:
    """Yield the points of the PCA map, a sample of the time steps, as (video id, seconds, x, y, color)."""
    sample = list(sample_steps(list(snapshot.sketches), MAX_MAP_POINTS))
    coordinates = np.stack([snapshot.sketches[entry].coordinates[step] for entry, step in sample])
    colors = snapshot.palette.colorize_components(coordinates)
    for (entry, step), (x, y, _), color in zip(sample, coordinates.tolist(), colors, strict=True):
        if not entry.is_measured[step]:
            continue
        seconds = round(entry.get_frame_seconds(step), 3)
        yield entry.video.id, seconds, round(x, 6), round(y, 6), f"#{color.tobytes().hex()}"


def spans_in_region(snapshot: IndexSnapshot, low: Sequence[float], high: Sequence[float]) -> Iterator[SearchHit]:
    """Yield all runs of consecutive time steps inside a rectangle of the PCA map, including unplotted steps."""
    for entry, sketch in snapshot.sketches.items():
        is_inside = ((sketch.coordinates[:, :2] >= low) & (sketch.coordinates[:, :2] <= high)).all(axis=1)
        is_inside &= entry.is_measured
        boundaries = np.flatnonzero(np.diff(is_inside, prepend=False, append=False))  # entering and leaving alternate
        hits: dict[tuple[float, float], SearchHit] = {}  # several objects of one frame are one time range
        for first, stop in boundaries.reshape(-1, 2).tolist():
            earliest = first + int(entry.starts[first:stop].argmin())
            latest = first + int(entry.ends[first:stop].argmax())
            hit = SearchHit.from_steps(entry, earliest, latest, (first + stop) // 2)
            hits.setdefault((hit.start_seconds, hit.end_seconds), hit)
        yield from hits.values()


@dataclass
class ClassTotal:
    """One class across all videos. The field names are JSON keys."""

    label: str
    best: SearchHit  # the time step at which the class is most probable
    seconds: float  # time as the top prediction
    videos: set[int]  # ids of the videos in which the class is the top prediction at some time


def class_totals(entries: Sequence[IndexEntry]) -> list[ClassTotal]:
    """Return the classes that are the top prediction somewhere, longest total time first."""
    totals: dict[str, ClassTotal] = {}
    for entry in entries:
        # For each class: how long it is the top prediction, its highest probability, and the time step of that peak.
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
    similarity: float  # cosine similarity to the most similar video
    oddness: float  # 1 − mean similarity to the nearest videos
    # The folder that holds most of the neighbors, if it is not the video's own. It may indicate a wrong class label.
    folder: str = ""
    misplaced: float = 0  # how much more similar the neighbors are than the nearest videos of the same folder


def find_video_neighbors(entries: Sequence[IndexEntry]) -> Iterator[tuple[int, VideoNeighbors]]:
    """Yield the id and the neighbors of each video, if there are at least two videos.

    A video is marked as misplaced if most of its nearest neighbors are in one other folder.
    """
    by_video = defaultdict[int, list[IndexEntry]](list)
    for entry in entries:
        by_video[entry.video.id].append(entry)
    ids = list(by_video)
    if len(ids) < 2:
        return
    sums = [sum(len(entry) * entry.mean for entry in group) for group in by_video.values()]
    means = l2_normalize(np.stack(sums))  # (videos, D)
    folder_names, folder_ids = np.unique([group[0].video.folder for group in by_video.values()], return_inverse=True)
    candidates = sample_evenly(len(ids), MAX_NEIGHBOR_CANDIDATES)
    k = min(NUM_NEIGHBORS, len(candidates) - 1)
    for start in range(0, len(ids), NEIGHBOR_BATCH_SIZE):
        similarities = means[start : start + NEIGHBOR_BATCH_SIZE] @ means[candidates].T
        for index, row in enumerate(similarities, start):
            is_other = candidates != index
            others, scores = candidates[is_other], row[is_other]
            top_k = np.argpartition(-scores, k - 1)[:k]
            nearest_id = ids[others[scores.argmax()]]
            similarity = float(scores.max())
            oddness = float(1 - scores[top_k].mean())
            neighbors = VideoNeighbors(nearest_id, similarity, oddness)
            neighbor_folders = folder_ids[others[top_k]].tolist()
            majority_folder, votes = Counter(neighbor_folders).most_common(1)[0]
            same_folder_scores = scores[folder_ids[others] == folder_ids[index]]
            is_majority_elsewhere = majority_folder != folder_ids[index] and 2 * votes > k
            if is_majority_elsewhere and len(same_folder_scores):
                # How much more similar the neighbors are than the k nearest videos in the video's own folder.
                margin = float(scores[top_k].mean() - np.sort(same_folder_scores)[-k:].mean())
                neighbors = replace(neighbors, folder=str(folder_names[majority_folder]), misplaced=margin)
            yield ids[index], neighbors


class DuplicateSampler:
    """Finds sample pairs of duplicates for each embedding space, in the background: a large run takes minutes."""

    def __init__(self) -> None:
        self._latest: dict[str, tuple[list[FeatureItem], Future[dict[str, Any]]]] = {}

    def get(self, contents: FolderContents, space: str, timeout: float, *, refresh: bool) -> dict[str, Any]:
        """Return sample pairs of duplicates, or {} if they are not ready within `timeout` seconds.

        `space` names the embedding space to search. The search runs in a background thread.

        With `refresh`, the search is repeated if it has failed, or if the folder's outputs have changed.
        """
        features = contents.spaces[space]
        searched_features, future = self._latest.get(space, (None, None))
        needs_refresh = False
        if refresh and future is not None and future.done():
            needs_refresh = searched_features != features or future.exception() is not None
        if future is None or needs_refresh:
            future = Future()
            self._latest[space] = features, future
            threading.Thread(
                target=_find_samples_into, args=(contents, features, future), name="duplicates", daemon=True
            ).start()
        return future.result() if wait([future], timeout).done else {}


def _find_samples_into(contents: FolderContents, features: list[FeatureItem], future: Future[dict[str, Any]]) -> None:
    try:
        future.set_result(_find_samples(contents, features))
    except Exception as error:  # re-raised in the request
        future.set_exception(error)


def _find_samples(contents: FolderContents, features: list[FeatureItem]) -> dict[str, Any]:
    """Search the outputs for duplicates, and return sample pairs for the viewer as JSON data.

    The result includes the command that runs the same search in a terminal.
    """
    result = find_duplicates_in(FeatureSet(contents.root, [item.output for item in features]))
    ids = {display_location(item.video.key): item.video.id for item in features}
    samples = []
    for sample in result.samples:
        pairs = [pair.to_columns() for pair in sample.pairs]
        # Replace the paths of each video and its match (`twin`) with the viewer's video IDs.
        for pair in pairs:
            pair.update(video=ids[pair["video"]], twin=ids[pair["twin"]])
        samples.append({**vars(sample), "pairs": pairs})
    # The command has to name the model if the folder has embeddings of several models.
    options = ["--feature", features[0].model] if len(contents.spaces) > 1 else []
    command = escape_unprintable(shell_quote("video-features", "duplicates", display_location(contents.root), *options))
    counts = {"videos": len(result.keep), "shots": result.shots}
    return {"samples": samples, **counts, "warnings": list(map(render, result.warnings)), "command": command}
