"""The data of the overview page: the PCA map, class totals, nearest neighbors and samples of duplicates."""

import threading
from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence
from concurrent.futures import Future, wait
from dataclasses import dataclass, replace
from itertools import pairwise
from typing import Any

import numpy as np

from .._utils.hints import render
from ..analysis.duplicates.duplicate_pairs import Duplicates
from ..analysis.duplicates.find_duplicates import find_duplicates_in
from ..analysis.search.folder_items import FeatureItem
from ..analysis.search.ranking import SearchHit
from ..analysis.search.search_index import IndexEntry, IndexSnapshot, sample_steps
from ..errors import DamagedError, OutputError, escape_unprintable
from ..messages import shell_quote
from ..outputs.readers.feature_set import FeatureSet
from ..results.step_coverage import find_gaps
from ..results.vectors import l2_normalize, sample_evenly
from ..storage.paths.locations import display_location
from .folder_contents import FolderContents
from .unsearched import describe_unusable

MAX_MAP_POINTS = 6000
# Several neighbors are averaged, so that an unusual video still counts as an outlier if it has one duplicate.
NUM_NEIGHBORS = 5
MAX_NEIGHBOR_CANDIDATES = 20_000  # videos
NEIGHBOR_BATCH_SIZE = 256
COPY_SIMILARITY = 0.99  # videos that are at least this similar are listed together
SIMILARITY_ROUNDING = 1e-6  # of a float32 dot product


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
        is_joined = is_inside[:-1] & is_inside[1:] & ~find_gaps(entry.starts, entry.ends)  # each step with the next
        firsts = np.flatnonzero(is_inside & ~np.append(False, is_joined))
        stops = np.flatnonzero(is_inside & ~np.append(is_joined, False)) + 1
        hits: dict[tuple[float, float], SearchHit] = {}  # several objects of one frame are one time range
        for first, stop in zip(firsts.tolist(), stops.tolist(), strict=True):
            earliest = first + int(entry.starts[first:stop].argmin())
            latest = first + int(entry.ends[first:stop].argmax())
            hit = SearchHit.from_steps(entry, earliest, latest, (first + stop) // 2)
            hits.setdefault((hit.start_seconds, hit.end_seconds), hit)
        yield from hits.values()


@dataclass
class ClassTotal:
    """One class across all videos."""

    label: str
    best: SearchHit  # of the time steps at which the class is first, the most probable
    videos: dict[int, float]  # the seconds as the top prediction, by video id

    @property
    def seconds(self) -> float:
        return sum(self.videos.values())


def class_totals(entries: Sequence[IndexEntry]) -> list[ClassTotal]:
    """Return the classes that are the top prediction somewhere, longest total time first."""
    totals: dict[str, ClassTotal] = {}
    for video_id, group in _group_by_video(entries).items():
        shares = _share_overlaps(group)
        for entry in group:
            for label, (seconds, probability, step) in zip(entry.labels, entry.classes.tolist(), strict=True):
                if not seconds:
                    continue
                hit = SearchHit.from_steps(entry, step, step, step, probability)
                total = totals.setdefault(label, ClassTotal(label, hit, {}))
                if probability > total.best.score:
                    total.best = hit
                total.videos[video_id] = shares[label] if shares else total.videos.get(video_id, 0) + seconds
    return sorted(totals.values(), key=lambda total: -total.seconds)


def _share_overlaps(entries: Sequence[IndexEntry]) -> dict[str, float]:
    """Return each class's seconds in one video whose outputs overlap, or {} if they do not.

    Each moment counts once: the outputs that cover it share it equally.
    """
    spans = sorted((entry.starts[0], entry.ends[-1]) for entry in entries if entry.labels)
    if all(start >= end for (_, end), (start, _) in pairwise(spans)):
        return {}
    ranges = defaultdict[str, list[list[float]]](list)
    for entry in entries:
        for label, stats in entry.load_class_stats().items():
            ranges[label] += stats.top_ranges
    starts, ends = np.sort([bounds for own in ranges.values() for bounds in own], axis=0).T
    times = np.union1d(starts, ends)
    num_covering = np.searchsorted(starts, times[:-1], "right") - np.searchsorted(ends, times[:-1], "right")
    elapsed = np.append(0, np.cumsum(np.diff(times) / num_covering.clip(min=1)))  # at each of the `times`
    return {label: float(np.diff(np.interp(own, times, elapsed)).sum()) for label, own in ranges.items() if own}


def find_main_classes(totals: Sequence[ClassTotal]) -> dict[int, str]:
    """Return the class that is the top prediction for the longest time, by video id."""
    times = sorted((seconds, id, total.label) for total in totals for id, seconds in total.videos.items())
    return {id: label for _, id, label in times}  # the longest comes last


def _group_by_video(entries: Sequence[IndexEntry]) -> dict[int, list[IndexEntry]]:
    by_video = defaultdict[int, list[IndexEntry]](list)
    for entry in entries:
        by_video[entry.video.id].append(entry)
    return by_video


@dataclass(frozen=True)
class VideoNeighbors:
    """How a video relates to the others, by mean embedding. The field names are JSON keys."""

    nearest: int  # id of the most similar video
    similarity: float  # cosine similarity to the most similar video
    oddness: float  # 1 − mean similarity to the nearest videos
    group: int  # id of the first among its copies, or else its own
    # The folder that holds most of the neighbors, if it is not the video's own. It may indicate a wrong class label.
    folder: str = ""
    misplaced: float = 0  # how much more similar the neighbors are than the nearest videos of the same folder


def find_video_neighbors(entries: Sequence[IndexEntry]) -> Iterator[tuple[int, VideoNeighbors]]:
    """Yield the id and the neighbors of each video, if there are at least two videos.

    A video is marked as misplaced if most of its nearest neighbors are in one other folder.
    """
    by_video = _group_by_video(entries)
    ids = list(by_video)
    if len(ids) < 2:
        return
    sums = [sum(len(entry) * entry.mean for entry in group) for group in by_video.values()]
    means = l2_normalize(np.stack(sums))  # (videos, D)
    folder_names, folder_ids = np.unique([group[0].video.folder for group in by_video.values()], return_inverse=True)
    candidates = sample_evenly(len(ids), MAX_NEIGHBOR_CANDIDATES)
    k = min(NUM_NEIGHBORS, len(candidates) - 1)
    groups = list(ids)
    for start in range(0, len(ids), NEIGHBOR_BATCH_SIZE):
        similarities = means[start : start + NEIGHBOR_BATCH_SIZE] @ means[candidates].T
        for index, row in enumerate(similarities, start):
            is_other = candidates != index
            others, scores = candidates[is_other], row[is_other]
            top_k = np.argpartition(-scores, k - 1)[:k]
            similarity = float(scores.max())
            nearest_id = ids[others[(scores >= similarity - SIMILARITY_ROUNDING).argmax()]]  # the first of equals
            first_copy = others[scores >= COPY_SIMILARITY].min(initial=index)
            groups[index] = groups[first_copy]
            oddness = float(1 - scores[top_k].mean())
            neighbors = VideoNeighbors(nearest_id, similarity, oddness, groups[index])
            neighbor_folders = folder_ids[others[top_k]].tolist()
            majority_folder, votes = Counter(neighbor_folders).most_common(1)[0]
            same_folder_scores = scores[folder_ids[others] == folder_ids[index]]
            is_majority_elsewhere = majority_folder != folder_ids[index] and 2 * votes > k
            if is_majority_elsewhere and len(same_folder_scores):
                # How much more similar the neighbors are than the k nearest videos in the video's own folder.
                margin = float(scores[top_k].mean() - np.sort(same_folder_scores)[-k:].mean())
                neighbors = replace(neighbors, folder=str(folder_names[majority_folder]), misplaced=margin)
            yield ids[index], neighbors


@dataclass(frozen=True)
class DuplicateSearch:
    features: list[FeatureItem]
    revision: int  # of the folder, when the search began
    future: Future[dict[str, Any]]


class DuplicateSampler:
    """Finds sample pairs of duplicates for each embedding space, in the background: a large run takes minutes."""

    def __init__(self) -> None:
        self._latest: dict[str, DuplicateSearch] = {}

    def get(self, contents: FolderContents, space: str, timeout: float, *, refresh: bool) -> dict[str, Any]:
        """Return sample pairs of duplicates, or {} if they are not ready within `timeout` seconds.

        `space` names the embedding space to search. The search runs in a background thread.

        With `refresh`, the search is repeated if it has failed, or if the folder's outputs have changed. The key
        `revision` has the latest revision of the folder to which the pairs apply.
        """
        features = contents.spaces.get(space, [])
        search = self._latest.get(space)
        needs_refresh = False
        if refresh and search is not None and search.future.done():
            needs_refresh = search.features != features or search.future.exception() is not None
        if search is None or needs_refresh:
            search = self._latest[space] = DuplicateSearch(features, contents.revision, Future())
            threading.Thread(
                target=_find_samples_into, args=(contents, features, search.future), name="duplicates", daemon=True
            ).start()
        if not wait([search.future], timeout).done:
            return {}
        revision = contents.revision if search.features == features else search.revision
        return {**search.future.result(), "revision": revision}


def _find_samples_into(contents: FolderContents, features: list[FeatureItem], future: Future[dict[str, Any]]) -> None:
    try:
        future.set_result(_find_samples(contents, features))
    except Exception as error:  # re-raised in the request
        future.set_exception(error)


def _find_samples(contents: FolderContents, features: list[FeatureItem]) -> dict[str, Any]:
    """Search the outputs for duplicates, and return sample pairs for the viewer as JSON data.

    The result includes the command that runs the same search in a terminal.
    """
    result, features = _search_intact(contents, features)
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
    warnings = list(map(render, result.warnings))
    unusable = describe_unusable(contents, features)
    if unusable is not None:
        warnings.append(f"Not compared: {unusable}.")
    counts = {"videos": len(set(ids.values())), "outputs": len(features), "shots": result.shots}
    return {"samples": samples, **counts, "warnings": warnings, "command": command}


def _search_intact(contents: FolderContents, features: list[FeatureItem]) -> tuple[Duplicates, list[FeatureItem]]:
    """Return the duplicates, and the outputs that were compared. Damaged outputs are left out."""
    if not features:
        raise OutputError("none of these features can be read; the start page names the cause")
    try:
        return find_duplicates_in(FeatureSet(contents.root, [item.output for item in features])), features
    except DamagedError:
        intact = [item for item in features if not contents.inspector.find_damage(item)]
        if intact == features:
            raise
    return _search_intact(contents, intact)
