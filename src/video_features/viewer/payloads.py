"""The viewer's JSON responses. The scripts in static/ read their keys, which must stay backward compatible."""

from __future__ import annotations

import base64
import logging
import secrets
import sys
from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import lru_cache
from os import PathLike, fspath
from pathlib import PurePath
from typing import Any

import numpy as np
import numpy.typing as npt

from .._utils.hints import EXTRACT, render
from ..analysis.search.folder_items import FeatureItem, VideoItem
from ..analysis.search.search_index import IndexSnapshot
from ..errors import MediaError, OutputError, SettingsError, VideoFeaturesError, escape_unprintable, pluralize
from ..inputs.segment_tables import is_missing_cell, read_segment_table
from ..media.timeline.segments import is_empty_range
from ..messages import Message
from ..outputs.readers.index import OutputIndex
from ..outputs.segments import SegmentRow
from ..results.lanes import Lane, Palette
from ..results.transcript import get_words, restore_spacing, split_sentences
from ..results.vectors import SPEECH, is_flow
from ..settings.column_map import ColumnMap, parse_column_map
from ..storage.atomic_write import short_hash
from ..storage.paths.locations import display_location, is_remote
from .detections import Detections
from .folder_contents import FolderContents, FolderWatcher
from .overview import DuplicateSampler, class_totals, find_video_neighbors, map_points, spans_in_region
from .search_api import INDEX_WAIT_SECONDS, JsonObject, SearchApi, hit_payload
from .thumbnails import get_video_seconds, video_has_audio
from .transcoding import get_browser_media_type

log = logging.getLogger(__name__)

LANE_BINS = 2400  # about the width of a screen in pixels
PLAYHEAD_STEPS = 50  # time steps on each side of the playhead whose exact values are sent
MAX_EAGERLY_INDEXED_STEPS = 50_000  # indexing a larger output for its colors would slow down the video's page
CACHED_DETECTIONS = 16  # outputs; a video has one per model and extracted time range
MAX_SIMILARITY_SIZE = 300  # side of the self-similarity matrix

LABEL_COLUMNS = ("label", "text")  # a range is labeled with the first of these columns that its table has
MAX_LAYERS = 8  # further overlapping ranges are drawn over the last layer


class ViewerApi:
    """One method per JSON endpoint. An unknown video or feature id raises SettingsError."""

    def __init__(
        self, contents: FolderContents, segments: Sequence[str | PathLike[str]] = (), column_map: str | None = None
    ) -> None:
        if column_map and not segments:
            raise SettingsError(Message("{column_map} needs {segments}"))
        shared_map = parse_column_map(column_map).for_tables(len(segments))
        self._tables = [SegmentLane(file, shared_map) for file in segments]
        for table in self._tables:
            table.check_videos(contents.index)
        self._watcher = FolderWatcher(contents)
        self._server_id = secrets.token_hex(4)  # lets an open tab detect a restart, which reassigns the ids
        self._loaded: list[FeatureItem] = []
        self._palettes = defaultdict[str, dict[str, Palette]](dict)  # by embedding space
        self._overview = lru_cache(maxsize=2)(_overview_payload)
        self._get_detections = lru_cache(CACHED_DETECTIONS)(Detections)
        self._sampler = DuplicateSampler()
        self.search = SearchApi(self._watcher)
        self.close = self._watcher.close

    @property
    def contents(self) -> FolderContents:
        return self._watcher.contents

    def run(self, known_version: str = "") -> JsonObject:
        """Return the videos and the searchable models, or just the version if the client is up to date."""
        version = f"{self._server_id}-{self._watcher.changes}"
        contents = self.contents
        if known_version:  # The first request has no version. It starts no rescan, which would slow down the page load.
            self._watcher.refresh()
        if version == known_version:
            return {"version": version}
        # Take one feature per embedding space, with the requested feature first, and then visual models.
        searchable = sorted((group[0] for group in contents.spaces.values()), key=lambda item: not item.is_visual)
        searchable.sort(key=lambda item: not item.output.matches(contents.feature))
        return {
            "version": version,
            "server": self._server_id,
            "is_whole": contents.is_complete,
            "folder": escape_unprintable(display_location(contents.root)),
            "videos": [video_summary(video) for video in contents.videos.values()],
            "searchable": list(_searchable_payload(searchable)),
            "has_speech": bool(contents.transcripts),
            "has_other_texts": any(item.output.feature != SPEECH for item in contents.transcripts),
        }

    def silent_videos(self) -> list[int]:
        """Return the ids of the videos known to have no audio. The first call opens every video."""
        return [video.id for video in self.contents.videos.values() if video_has_audio(video) is False]

    def overview(self, feature_id: int) -> JsonObject:
        """Return the indexing progress and, once there is an index, the overview."""
        index = self._watcher.get_index(self.contents.get_features(feature_id).space)
        index.wait(INDEX_WAIT_SECONDS)
        response: JsonObject = {"indexed": index.progress}
        if snapshot := index.snapshot:
            response |= self._overview(snapshot)
        return response

    def duplicates(self, feature_id: int, *, refresh: bool) -> JsonObject:
        space = self.contents.get_features(feature_id).space
        return self._sampler.get(self.contents, space, INDEX_WAIT_SECONDS, refresh=refresh)

    def region(self, feature_id: int, low: Sequence[float], high: Sequence[float]) -> list[JsonObject]:
        """Return the time ranges whose embeddings lie in the PCA map's rectangle from `low` to `high`."""
        snapshot = self._watcher.get_index(self.contents.get_features(feature_id).space).snapshot
        return [hit_payload(hit) for hit in spans_in_region(snapshot, low, high)] if snapshot else []

    def video(self, video_id: int) -> JsonObject:
        video = self.contents.get_video(video_id)
        return {
            **video_summary(video),
            "seconds": round(get_video_seconds(video), 3),
            "location": escape_unprintable(display_location(video.location)),
            **_playback_payload(video),
            "features": [_feature_summary(item) for item in video.features],
        }

    def lanes(self, video_id: int, start: float = 0, end: float = np.inf) -> list[JsonObject]:
        """Return a video's timeline lanes within a time range. Only this video's features stay in memory."""
        features = self.contents.get_video(video_id).features
        previous, self._loaded = self._loaded, features
        for item in set(previous) - set(features):
            item.unload()
        lanes = [lanes_payload(item, LANE_BINS, start, end, self.palettes(item)) for item in features]
        return [*self.table_lanes(video_id), *lanes]

    def table_lanes(self, video_id: int) -> list[JsonObject]:
        """Return a timeline lane for each of the user's segment tables, in the same JSON format as a feature."""
        contents = self.contents
        video = contents.get_video(video_id)
        return [_table_payload(table, contents, video) for table in self._tables]

    def transcript(self, feature_id: int) -> JsonObject:
        """Return a transcript's sentences, each as a list of [start, end, word with its leading space].

        If the transcript cannot be read, the key `problem` has the error message.
        """
        try:
            speech = self.contents.get_features(feature_id).features
        except OutputError as error:
            return {"sentences": [], "problem": render(error)}
        pieces = restore_spacing(get_words(speech))
        words = list(zip(_to_list(speech.start_seconds), _to_list(speech.end_seconds), pieces, strict=True))
        return {"sentences": [[words[index] for index in sentence.words] for sentence in split_sentences(speech)]}

    def palettes(self, item: FeatureItem) -> dict[str, Palette]:
        """Return the lane palettes by array key, which all videos of an embedding space share.

        The overview map's palette is used once it exists. Until then, the first displayed video sets the palettes.
        """
        if not item.metadata:
            return {}
        palettes = self._palettes[item.space]
        if item.num_steps > MAX_EAGERLY_INDEXED_STEPS and not self._watcher.has_index(item.space):
            return palettes
        snapshot = self._watcher.get_index(item.space).snapshot
        if snapshot:
            palettes[item.searched_key] = snapshot.palette
        return palettes

    def values(self, feature_id: int, seconds: float) -> list[JsonObject]:
        """Return the curves of a feature around a time, at full resolution."""
        lanes = self.contents.get_features(feature_id).lanes
        return [_lane_payload(lane) for lane in lanes.iter_curves_around(seconds, PLAYHEAD_STEPS)]

    def detections(self, feature_id: int, seconds: float | None = None) -> JsonObject:
        """Return a feature's boxes and keypoints near a time, or all of them. `problem` says why none can be drawn."""
        item = self.contents.get_features(feature_id)
        try:
            detections = self._get_detections(item)
        except (OutputError, MediaError) as error:
            return {"problem": render(error)}
        return detections.between(0, sys.float_info.max) if seconds is None else detections.near(seconds)

    def similarity(self, feature_id: int) -> JsonObject:
        """Return the matrix of cosine similarities between a video's time steps, quantized to uint8.

        The value 0 stands for the lowest similarity, which is returned as `low`, and 255 for a similarity of 1.
        """
        item = self.contents.get_features(feature_id)
        if not item.is_searchable:
            raise SettingsError(f"{item.title}: similarity needs one embedding per time step")
        edges, matrix = item.lanes.compute_similarity(item.searched_key, MAX_SIMILARITY_SIZE)
        low = float(matrix.min())
        levels = np.rint(255 * ((matrix - low) / max(1 - low, 1e-6)).clip(0, 1))
        return {"edges": _to_list(edges), "low": low, "alike": _to_base64(levels.astype(np.uint8))}

    def flow_at(self, feature_id: int, seconds: float) -> npt.NDArray[np.floating[Any]]:
        """Return the optical flow field (2, H, W) nearest to a time."""
        item = self.contents.get_features(feature_id)
        features = item.features
        for values in features.values.values():
            if is_flow(values.shape, features.record.get("settings")) and len(values):
                midpoints = (features.start_seconds + features.end_seconds) / 2
                return np.asarray(values[int(np.abs(midpoints - seconds).argmin())])
        raise OutputError(f"{item.title} has no optical flow")


@dataclass(frozen=True)
class LabeledRange:
    """A row of a segment table, as it is drawn on the timeline. The field names are JSON keys.

    Attributes:
        details: The other columns, as text.
        color: A color index. A label has the same index in all videos.
        layer: The range's vertical position in the lane, where overlapping ranges are stacked.
    """

    start: float
    end: float
    label: str
    details: str
    color: int
    layer: int


class SegmentLane:
    """A segment table as a lane of labeled time ranges. Raises SettingsError if the file cannot be read."""

    def __init__(self, file: str | PathLike[str], column_map: ColumnMap) -> None:
        table = read_segment_table(file, allow_names=True, column_map=column_map)
        self.title = escape_unprintable(PurePath(display_location(fspath(file))).name)
        candidates = () if column_map.excludes("label") else LABEL_COLUMNS
        self._label_column = next((name for name in candidates if name in table.columns), "")
        labels = dict.fromkeys(self._get_label(row) for row in table)
        self._colors = {label: number for number, label in enumerate(labels)}
        self._rows = defaultdict[str, list[SegmentRow]](list)
        for row in table:
            if not is_empty_range(row.start_seconds, row.end_seconds):
                self._rows[row.path].append(row)
        self._get_rows_by_video = lru_cache(maxsize=1)(self._match_rows)

    def check_videos(self, index: OutputIndex) -> None:
        """Warn about the table's videos that have no outputs. Raises SettingsError if a path matches several videos."""
        unknown = [path for path, videos in index.match_paths(self._rows).items() if not videos]
        if unknown:
            count = pluralize(len(unknown), "video")
            example = escape_unprintable(display_location(unknown[0]))
            log.warning("%s: not showing %s without saved features, such as %s", self.title, count, example)

    def iter_ranges(self, contents: FolderContents, video: VideoItem, video_seconds: float) -> Iterator[LabeledRange]:
        """Yield a video's labeled time ranges, sorted by start time.

        Overlapping ranges are stacked in layers: each range goes into the first free layer, or else into the last
        layer.
        """
        rows = self._get_rows_by_video(contents).get(video, [])
        layer_ends: list[float] = [0.0] * MAX_LAYERS
        for row in sorted(rows, key=lambda row: row.start_seconds or 0):
            start = row.start_seconds or 0
            end = video_seconds if row.end_seconds is None else row.end_seconds
            layer = next((layer for layer, last in enumerate(layer_ends) if last <= start), MAX_LAYERS - 1)
            layer_ends[layer] = end
            label = self._get_label(row)
            cells = {name: _format_cell(row, name) for name in row.columns if name != self._label_column}
            details = ", ".join(f"{name} {text}" for name, text in cells.items() if text)
            yield LabeledRange(start, end, label, details, self._colors[label], layer)

    def _match_rows(self, contents: FolderContents) -> dict[VideoItem, list[SegmentRow]]:
        by_video = defaultdict[VideoItem, list[SegmentRow]](list)
        for path, match in contents.index.match_all(self._rows).items():
            videos = {contents.get_video_for(video) for video in match.videos}
            if len(videos) == 1:  # a running extraction can make a name ambiguous
                by_video[videos.pop()] += self._rows[path]
        return by_video

    def _get_label(self, row: SegmentRow) -> str:
        return _format_cell(row, self._label_column)


def video_summary(video: VideoItem) -> JsonObject:
    """Return a video's item in the video list."""
    return {
        "id": video.id,
        "name": escape_unprintable(video.name),
        "key": short_hash(video.key, 8),
        "folder": escape_unprintable(video.folder),
        "seconds": round(video.seconds, 3),
        "has_pictures": video.path is not None or is_remote(video.location),
        "is_missing": video.is_missing,
        "titles": sorted({escape_unprintable(item.model_title) for item in video.features}),
        "failures": {label: render(reason, EXTRACT) for label, reason in video.failures.items()},
        "unfinished": video.unfinished,
    }


def lanes_payload(
    item: FeatureItem, bins: int, start: float = 0, end: float = np.inf, palettes: dict[str, Palette] | None = None
) -> JsonObject:
    """Return a feature's timeline lanes as JSON. If they cannot be drawn, the key `problem` has the error message."""
    title = escape_unprintable(item.title)
    header = {"id": item.id, "title": title, "is_searchable": item.is_searchable, "sees_pictures": item.is_visual}
    try:
        return {**header, "lanes": [_lane_payload(lane) for lane in item.lanes.build(bins, start, end, palettes)]}
    except (VideoFeaturesError, ValueError) as error:
        return {**header, "lanes": [], "problem": render(error)}


def _table_payload(table: SegmentLane, contents: FolderContents, video: VideoItem) -> JsonObject:
    ranges = [vars(span) for span in table.iter_ranges(contents, video, get_video_seconds(video))]
    header = {"id": None, "title": table.title, "is_searchable": False, "sees_pictures": False}
    if not ranges:
        return {**header, "lanes": [], "problem": "The table has no rows for this video."}
    return {**header, "lanes": [{"ranges": ranges}]}


def _searchable_payload(features: Sequence[FeatureItem]) -> Iterator[JsonObject]:
    """Yield the id and title of each feature. Repeated titles, as for a model with other weights, are numbered."""
    seen = Counter[str]()
    for item in features:
        title = escape_unprintable(item.model_title)
        seen[title] += 1
        if seen[title] > 1:
            title += f" ({seen[title]})"
        yield {"id": item.id, "title": title}


def _overview_payload(snapshot: IndexSnapshot) -> JsonObject:
    entries = list(snapshot.sketches)
    totals = class_totals(entries)
    classified = [entry for entry in entries if entry.labels]
    return {
        "rows": sum(map(len, entries)),
        "fitted": snapshot.fitted,
        "points": list(map_points(snapshot)),
        "classes": [{**vars(total), "best": hit_payload(total.best), "videos": len(total.videos)} for total in totals],
        "labels": {entry.video.id: entry.labels[entry.classes["seconds"].argmax()] for entry in classified},
        "neighbours": {video_id: vars(neighbors) for video_id, neighbors in find_video_neighbors(entries)},
    }


def _feature_summary(item: FeatureItem) -> JsonObject:
    """Return a feature's item in the details of a video. Settings that are unset or off are omitted."""
    num_steps = None
    with suppress(OutputError):  # `lanes_payload` reports this error
        num_steps = item.num_steps
    recorded = item.metadata.provenance.settings if item.metadata else {}
    settings = {name: value for name, value in recorded.items() if value not in (None, False, "", [])}
    return {
        "id": item.id,
        "title": escape_unprintable(item.title),
        "rows": num_steps,
        "settings": settings,
        "is_transcript": item.output.feature == SPEECH,
        "is_searchable": item.is_searchable,
        "has_detections": bool(item.detection_keys and num_steps),
    }


def _lane_payload(lane: Lane) -> JsonObject:
    return {
        "key": lane.key,
        "edges": _to_list(lane.edges),
        "colours": None if lane.colors is None else _to_base64(lane.colors),  # RGB bytes for each bin
        "curves": [{"label": label, "values": _to_list(curve)} for label, curve in lane.curves.items()],
        "unit": lane.unit,
        "layers": None if lane.layers is None else [np.round(windows, 3).tolist() for windows in lane.layers],
        "is_exact": lane.is_exact,
    }


def _playback_payload(video: VideoItem) -> dict[str, str]:
    """Report whether the original or a transcoded preview is played, or why neither is."""
    if video.path is not None:
        return {"playing": "original" if get_browser_media_type(video.path) else "preview"}
    if is_remote(video.location):
        return {"playing": "preview"}
    where = f"no longer at {escape_unprintable(video.location)}" if video.location else "not named in any metadata"
    return {"playing": "", "problem": f"The video is {where}."}


def _to_list(array: npt.NDArray[np.floating[Any]]) -> list[float]:
    return np.nan_to_num(array).astype(np.float64).round(4).tolist()  # JSON has no NaN


def _to_base64(array: npt.NDArray[np.uint8]) -> str:
    return base64.b64encode(array.tobytes()).decode()


def _format_cell(row: SegmentRow, column: str) -> str:
    value = row.columns.get(column)
    if is_missing_cell(column, value):
        return ""
    if column in LABEL_COLUMNS and column in row.written_as:
        return row.written_as[column]
    return str(round(value, 3) if isinstance(value, float) else value)
