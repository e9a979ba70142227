"""The viewer's search responses. static/search.js reads their JSON keys."""

import re
import threading
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace
from itertools import islice
from typing import Any, NamedTuple

import numpy as np

from .._utils.hints import render
from ..analysis.search import queries
from ..analysis.search.folder_items import FeatureItem
from ..analysis.search.indexed_output import get_step_times
from ..analysis.search.query_model import QueryModel
from ..analysis.search.query_parsing import INSTANT_SECONDS, MomentQuery
from ..analysis.search.ranking import SearchHit, rank_hits
from ..analysis.search.search_index import IndexEntry
from ..analysis.search.spoken_words import compile_phrase, find_phrase_in_all
from ..errors import OutputError, SettingsError, escape_unprintable
from ..media.video_spec import Video
from ..outputs.readers.index import OutputIndex
from ..results.class_names import shorten_class_names
from ..results.step_coverage import StepCoverage
from ..results.time_ranges import ROUNDING_TOLERANCE_SECONDS
from ..results.vectors import BOX, Vectors, l2_normalize, to_vectors
from ..storage.paths.locations import Location
from .extracted_ranges import TIME_DECIMALS, get_covered_times, list_requested_ranges
from .folder_contents import FolderWatcher
from .outdated_spans import get_content_version
from .unsearched import describe_unsearched, describe_unsearched_texts

MAX_DISTINCT_HITS = 24
MAX_HITS = 500  # including near duplicates
NEAR_DUPLICATE_SIMILARITY = 0.97
CURVE_POINTS = 400
DETAILED_CURVE_POINTS = 20_000  # for one video's timeline, which can be zoomed
SHORTLIST_ROWS = 40_000  # embeddings that are compared for the first, fast search response
INDEX_WAIT_SECONDS = 0.5  # how long a request waits for background work

JsonObject = dict[str, Any]


class RankedHit(NamedTuple):
    rank: int  # from 1, as in `search`
    hit: SearchHit


class NearbyStep(NamedTuple):
    """A time step near a moment. The nearest sorts first."""

    is_elsewhere: bool  # whether it covers none of the moment
    distance: float  # seconds
    start: float
    end: float
    middle: float


class SearchApi:
    """One method per JSON endpoint. An unknown feature id raises SettingsError."""

    def __init__(self, watcher: FolderWatcher) -> None:
        self._watcher = watcher
        self._model_lock = threading.Lock()  # load and run one model at a time
        # For "text" and "image" queries, the embedding space of the model that is currently loaded.
        self._loaded_spaces: dict[str, str] = {}

    def list_text_searchable(self) -> list[int]:
        """Return one feature id for each model that supports text search. The first call may take seconds."""
        groups = self._watcher.contents.spaces.values()
        return [group[0].id for group in groups if self._supports_text_search(group[0])]

    def _supports_text_search(self, item: FeatureItem) -> bool:
        return queries.supports_text_search(item, self._watcher.contents.get_query_model(item))

    def needs_loading(self, feature_id: int, kind: str) -> bool:
        """Return whether a search by "text" or "image" has to load its model first."""
        item = self._watcher.contents.get_features(feature_id)
        has_model = self._supports_text_search(item) if kind == "text" else item.is_visual
        return has_model and self._loaded_spaces.get(kind) != item.space

    def find_similar(self, feature_id: int, params: Mapping[str, str], image: bytes = b"") -> JsonObject:
        """Search all videos of a feature's model for a text, an image, a class or a time range.

        While videos are still being indexed, the results are partial. The client then repeats the request until the
        response has `is_final`.

        Args:
            params: The URL parameters. The query is `class`, `text`, a `step` of this feature, or a time range `start`
                to `end` (in seconds) of its video. The parameter `first` marks the client's first request, which gets
                a quick, approximate response.
            image: The content of an image file, to search by instead.
        """
        contents = self._watcher.contents
        item = contents.get_features(feature_id)
        model = contents.get_query_model(item)
        index = self._watcher.get_index(item.space)
        # A model without a text encoder is searched by the names of its predicted classes.
        is_by_class = "class" in params or ("text" in params and not self._supports_text_search(item))
        if not is_by_class:
            contents.check_one_kind(item.space)
            query, warnings = self._embed_query(item, params, image)
        wants_quick_response = "first" in params
        if not wants_quick_response or index.snapshot is None:
            index.wait(INDEX_WAIT_SECONDS)
        progress = index.progress
        entries = index.entries()
        is_final = contents.is_complete and progress == 1
        state: JsonObject = {"indexed": progress, "is_final": is_final, "revision": contents.revision}
        if is_final:
            unreadable = [f"Not searched: {error}" for error in index.list_errors()]
            state["problems"] = describe_unsearched(contents, contents.spaces.get(item.space, [item])) + unreadable
        if is_by_class:
            missing_model = queries.explain_missing_model(item)
            if model is None and missing_model is not None:
                state["missing_model"] = render(missing_model)
            return state | _class_results_payload(item, entries, params, is_final=state["is_final"])
        queries.check_query_vector(item, query)
        state["warnings"] = warnings
        if wants_quick_response and index.snapshot is not None and sum(map(len, entries)) > SHORTLIST_ROWS:
            # Rank only the most promising videos now. The client's next request ranks all videos.
            entries = index.snapshot.shortlist(query, SHORTLIST_ROWS)
            state["is_final"] = False
        is_by_text = "text" in params and not image
        return state | _similarity_results_payload(item, model, entries, query, is_by_text=is_by_text)

    def score_video(
        self, feature_id: int, video_id: int, params: Mapping[str, str], image: bytes = b""
    ) -> list[JsonObject]:
        """Return one video's similarity to a query over time, per output. The query is given as in `find_similar`."""
        contents = self._watcher.contents
        item, video = contents.get_features(feature_id), contents.get_video(video_id)
        query, _ = self._embed_query(item, params, image)
        queries.check_query_vector(item, query)
        entries = self._watcher.get_index(item.space).entries()
        return [_curve_payload(entry, query, DETAILED_CURVE_POINTS) for entry in entries if entry.video.id == video.id]

    def find_spoken(self, text: str) -> JsonObject:
        """Find a phrase in the transcripts. `problems` says which videos and texts were not searched."""
        contents = self._watcher.contents
        pattern = compile_phrase(text)
        errors: list[OutputError] = []
        # One extra hit shows whether there are more than MAX_HITS.
        hits = list(
            islice(find_phrase_in_all(contents.transcripts, pattern, self._watcher.cache, errors), MAX_HITS + 1)
        )
        problems = [f"Not searched: {render(error)}" for error in errors]
        if contents.is_complete:
            problems += describe_unsearched(contents, contents.transcripts) + describe_unsearched_texts(contents)
        spans = []
        for hit in hits[:MAX_HITS]:
            span = {**hit_payload(hit), "sentence": hit.sentence}
            if hit.source is not None and hit.source.detection_keys:
                span["step"] = hit.step
            spans.append(span)
        return {
            "spans": spans,
            "has_more": len(hits) > MAX_HITS,
            "problems": problems,
            "is_final": contents.is_complete,
            "revision": contents.revision,
        }

    def _embed_query(self, item: FeatureItem, params: Mapping[str, str], image: bytes) -> tuple[Vectors, list[str]]:
        """Return the query's embedding, and the warnings to display with its results."""
        if image or "text" in params:
            model = self._watcher.contents.get_query_model(item)
            with self._model_lock:
                if image:
                    embedding, warnings = queries.embed_image_query(item, image, model)
                    self._loaded_spaces["image"] = item.space
                    return embedding, warnings
                warning = queries.describe_truncation(item, params["text"], model)
                embedding = queries.embed_text_queries(item, [params["text"]], model)[0]
                self._loaded_spaces["text"] = item.space
                return embedding, [warning] if warning else []
        if "step" in params:
            return _embed_step_query(item, int(params["step"])), []
        if not {"start", "end"} <= params.keys():
            raise SettingsError("a search needs a text, an image, or the start and end of a segment")
        return _embed_moment_query(self._watcher.contents.root, item, float(params["start"]), float(params["end"]))


def _class_results_payload(
    item: FeatureItem, entries: Sequence[IndexEntry], params: Mapping[str, str], *, is_final: bool
) -> JsonObject:
    """Return the hits for a class name. If no predictions were saved, report whether the model has a classifier."""
    hits = _search_by_class(entries, params.get("class") or params["text"], top1_only="class" in params)
    has_classes = any(entry.labels for entry in entries)
    names = shorten_class_names({hit.label for hit in hits})
    spans = [{**hit_payload(hit), "class_name": names[hit.label]} for hit in hits]
    payload: JsonObject = {"spans": spans, "has_classes": has_classes}
    if is_final and not has_classes:
        payload["has_classifier"] = queries.has_classifier(item)
    return payload


def _similarity_results_payload(
    item: FeatureItem, model: QueryModel | None, entries: Sequence[IndexEntry], query: Vectors, *, is_by_text: bool
) -> JsonObject:
    """Return the hits that are most similar to a query embedding, and a similarity curve for each of their videos."""
    ranked = rank_hits(entries, query[None])[0]
    groups, has_more = _group_near_duplicates(ranked)
    # Some models, such as SigLIP, can convert the similarity to a text into the probability of a match.
    to_probability = queries.load_probability_function(item, model) if is_by_text else None

    def describe(rank: int, hit: SearchHit) -> JsonObject:
        span = {**hit_payload(hit), "rank": rank}
        if to_probability:
            span["probability"] = to_probability(hit.score)
            span["is_improbable"] = span["probability"] < queries.MATCH_PROBABILITY
        return span

    spans = [{**describe(*best), "alike": [describe(*other) for other in alike]} for best, *alike in groups]
    payload: JsonObject = {"spans": spans, "has_more": has_more}
    if to_probability:
        payload["min_probability"] = queries.MATCH_PROBABILITY
        payload["nothing_matches"] = all(span["is_improbable"] for span in spans)
    video_ids = list(dict.fromkeys(span["video"] for span in spans))
    curves = [_curve_payload(entry, query, CURVE_POINTS) for entry in entries if entry.video.id in video_ids]
    payload["curves"] = sorted(curves, key=lambda curve: video_ids.index(curve["video"]))
    return payload


def _embed_step_query(item: FeatureItem, step: int) -> Vectors:
    """Return the saved embedding of one time step, such as a box."""
    item.check_step(step)
    vector = _read_step(item, step)
    if not vector.any():
        raise SettingsError(f"time step {step} has no embedding: its {item.searched_key} is zero or NaN")
    return vector


def _read_step(item: FeatureItem, step: int) -> Vectors:
    """Return a time step's unit vector, or zeros if it has no embedding."""
    (vector,) = l2_normalize(to_vectors(item.features, item.searched_key, slice(step, step + 1)))
    return vector


def _embed_moment_query(root: Location, item: FeatureItem, start: float, end: float) -> tuple[Vectors, list[str]]:
    """Return the query of `search --like` for a frame or a time range of an output's video, and any warning.

    A moment that was extracted, but has no embedding of its own, gets that of the nearest time step.
    """
    parts = [other for other in item.video.features if other.space == item.space]  # one per extracted time range
    index = OutputIndex(root, [part.output for part in parts])

    def embed(start: float, end: float) -> Vectors:
        video = Video(index.videos[0].path, start, end if end != start else start + INSTANT_SECONDS)
        return queries.compute_query_vectors(index, item, [MomentQuery(item.video.name, video)])[0]

    try:
        return embed(start, end), []
    except SettingsError:
        extracted = [part for part in parts if part.num_steps and _was_extracted(part, start, end)]
        candidates = [step for part in extracted if (step := _find_nearest_step(part, start, end))]
        if not candidates:
            raise
    nearest = min(candidates)
    vector = embed(nearest.middle, nearest.middle)
    if not nearest.is_elsewhere:
        return vector, []
    times = f"from {nearest.start:.2f} s to {nearest.end:.2f} s"
    return vector, [f"This moment has no embedding, so the query is the nearest one, {times}."]


def _was_extracted(item: FeatureItem, start: float, end: float) -> bool:
    """Return whether an output was asked to read any of a time range."""
    starts, ends = get_covered_times(item)
    # Frames that do not fill another time step may follow the last one, whatever duration the video declares.
    video_end = max(item.video.seconds, ends.max() + (ends - starts).max())
    latest = end + ROUNDING_TOLERANCE_SECONDS
    return any(part.start <= latest and start <= (part.end or video_end) for part in list_requested_ranges(item))


def _find_nearest_step(item: FeatureItem, start: float, end: float) -> NearbyStep | None:
    """Return the time step nearest to a time range, among those whose embedding is neither zero nor NaN."""
    starts, ends = get_covered_times(item)
    saved_ends = get_step_times(item.features)[1]
    is_elsewhere = (starts > end) | (ends <= start)
    distances = np.maximum(starts - end, start - ends)
    for step in np.lexsort((distances, is_elsewhere)).tolist():
        if _read_step(item, step).any():
            middle = (starts[step] + saved_ends[step]) / 2
            return NearbyStep(is_elsewhere[step], distances[step], starts[step], ends[step], float(middle))
    return None


def hit_payload(hit: SearchHit) -> JsonObject:
    payload: JsonObject = {
        "video": hit.video.id,
        "content": get_content_version(hit.video),
        "name": escape_unprintable(hit.video.name),
        "label": hit.label,
        "start": round(hit.start_seconds, 3),
        "end": round(hit.end_seconds, 3),
        "best": round(hit.best_seconds, 3),
        "score": round(hit.score, 4),
        "alike": [],
    }
    if hit.source is not None and BOX in hit.source.detection_keys:
        payload["box"] = {"feature": hit.source.id, "title": escape_unprintable(hit.source.title), "step": hit.step}
    return payload


def _group_near_duplicates(hits: Iterable[SearchHit]) -> tuple[list[list[RankedHit]], bool]:
    """Return the best distinct hits, each followed by its near duplicates, and whether there are further hits."""
    groups: list[list[RankedHit]] = []
    for rank, hit in enumerate(hits, 1):
        group = next((group for group in groups if _are_alike(hit, group[0].hit)), None)
        if rank > MAX_HITS or (group is None and len(groups) == MAX_DISTINCT_HITS):
            return groups, True
        if group is None:
            groups.append([RankedHit(rank, hit)])
        else:
            group.append(RankedHit(rank, hit))
    return groups, False


def _are_alike(hit: SearchHit, other: SearchHit) -> bool:
    assert hit.embedding is not None and other.embedding is not None, "both were ranked by similarity"
    return float(hit.embedding @ other.embedding) >= NEAR_DUPLICATE_SIMILARITY


def _curve_payload(entry: IndexEntry, query: Vectors, max_bins: int) -> JsonObject:
    """Return the similarity of a video to the query over time, as the highest score in each bin."""
    scores = entry.dot(l2_normalize(query)[:, None])[:, 0]
    scores[~entry.is_measured] = np.nan
    bins = StepCoverage(entry.starts, entry.ends, entry.video.fps).divide(max_bins)
    highest = bins.overlapping.highest(scores[bins.overlapping.steps])
    is_gap = np.isnan(highest)
    highest[is_gap] = 0 if is_gap.all() else highest[~is_gap].min()  # JSON has no NaN
    return {
        "video": entry.video.id,
        "name": escape_unprintable(entry.video.name),
        "edges": bins.edges.round(TIME_DECIMALS).tolist(),
        "scores": highest.astype(np.float64).round(4).tolist(),
        "gaps": np.flatnonzero(is_gap).tolist(),
    }


def _match_labels(labels: set[str], text: str) -> set[str]:
    """Return the labels that match a text exactly, or else as whole words, or else as a substring."""
    substring = re.escape(text.strip())
    whole_words = rf"(?<![^\W_]){substring}s?(?![^\W_])"  # allows a plural; underscores also separate words
    for pattern in (f"^{substring}$", whole_words, substring):
        matching = {label for label in labels if re.search(pattern, label, re.IGNORECASE)}
        if matching:
            return matching
    return set()


def _search_by_class(entries: Sequence[IndexEntry], text: str, *, top1_only: bool) -> list[SearchHit]:
    """Return the best time step of each video for the matching classes, most probable first.

    `top1_only` keeps only videos in which the class is the top prediction somewhere, as in the overview's counts.
    """
    matching = _match_labels({label for entry in entries for label in entry.labels}, text)
    hits: list[SearchHit] = []
    for entry in entries:
        candidates = [
            (probability, step, label)
            for label, (seconds, probability, step) in zip(entry.labels, entry.classes.tolist(), strict=True)
            # `seconds` is the time during which the class is the top prediction.
            if label in matching and (seconds or not top1_only)
        ]
        if candidates:
            probability, step, label = max(candidates)
            hits.append(replace(SearchHit.from_steps(entry, step, step, step, probability), label=label))
    best_by_video: dict[int, SearchHit] = {}  # a video has an output for each extracted time range
    for hit in sorted(hits, key=lambda hit: -hit.score):
        best_by_video.setdefault(hit.video.id, hit)
    return list(best_by_video.values())
