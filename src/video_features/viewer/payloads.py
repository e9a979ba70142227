"""The viewer's JSON responses. The scripts in static/ read their keys."""

import base64
import sys
from collections import Counter, defaultdict
from collections.abc import Iterable, Sequence
from contextlib import suppress
from functools import lru_cache
from os import PathLike
from os.path import commonprefix
from typing import Any

import numpy as np
import numpy.typing as npt

from .._utils.hints import EXTRACT, render
from ..analysis.search.folder_items import FeatureItem, VideoItem
from ..analysis.search.search_index import IndexSnapshot
from ..errors import MediaError, OutputError, SettingsError, VideoFeaturesError, escape_unprintable
from ..messages import Message
from ..model_info.feature_traits import get_traits
from ..results.class_names import shorten_class_names
from ..results.flow_image import compute_full_scale
from ..results.lanes import Lane, Palette
from ..results.step_coverage import StepCoverage
from ..results.transcript import get_words, restore_spacing, split_sentences
from ..results.vectors import is_flow
from ..settings.column_map import parse_column_map
from ..storage.atomic_write import short_hash
from ..storage.paths.locations import display_location, get_address, is_remote
from .detections import Detections, find_first_detection
from .extracted_ranges import TIME_DECIMALS, get_covered_times, list_requested_ranges
from .folder_contents import FolderContents, FolderWatcher
from .inspection import get_file_version, get_video_seconds
from .label_tables import LabelTable, name_tables, rank_labels
from .outdated_spans import get_content_version
from .overview import (
    ClassTotal,
    DuplicateSampler,
    class_totals,
    find_main_classes,
    find_video_neighbors,
    map_points,
    spans_in_region,
)
from .search_api import INDEX_WAIT_SECONDS, JsonObject, SearchApi, hit_payload
from .thumbnails import guess_is_audio, is_audio_file, video_has_audio
from .transcoding import is_played_as_original

LANE_BINS = 2400  # about the width of a screen in pixels
PLAYHEAD_STEPS = 50  # time steps on each side of the playhead whose exact values are sent
MAX_EAGERLY_INDEXED_STEPS = 50_000  # indexing a larger output for its colors would slow down the video's page
CACHED_DETECTIONS = 16  # outputs; a video has one per model and extracted time range
MAX_SIMILARITY_SIZE = 300  # side of the self-similarity matrix
MIN_ROUNDED_PEAK = 0.01  # rounding would flatten a lower curve


class ViewerApi:
    """One method per JSON endpoint. An unknown video or feature id raises SettingsError."""

    def __init__(
        self, contents: FolderContents, segments: Sequence[str | PathLike[str]] = (), column_map: str | None = None
    ) -> None:
        if column_map and not segments:
            raise SettingsError(Message("{column_map} needs {segments}"))
        shared_map = parse_column_map(column_map).for_tables(len(segments))
        colors: dict[str, int] = {}
        files = zip(segments, name_tables(segments), strict=True)
        self._tables = [LabelTable(file, title, shared_map, contents, colors) for file, title in files]
        self._watcher = FolderWatcher(contents)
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
        version = str(self._watcher.changes)
        contents = self.contents
        if known_version:  # The first request has no version. It starts no rescan, which would slow down the page load.
            self._watcher.refresh()
        if version == known_version:
            return {"version": version}
        paths = zip(contents.videos.values(), _list_relative_paths(contents.videos.values()), strict=True)
        return {
            "version": version,
            "revision": contents.revision,
            "scan_problem": self._watcher.problem,
            "problem": contents.problem,
            "is_whole": contents.is_complete,
            "folder": escape_unprintable(display_location(contents.root)),
            "folder_key": short_hash(get_address(str(contents.root)), 8),
            "videos": [{**video_summary(video), "path": path} for video, path in paths],
            "tables": [table.title for table in self._tables],
            "searchable": [{"id": item.id, "title": title} for item, title in _name_spaces(contents).values()],
            "has_speech": bool(contents.transcripts),
            "has_other_texts": any(not get_traits(item.output.feature).finds_words for item in contents.transcripts),
        }

    def silent_videos(self) -> list[int]:
        """Return the ids of the videos known to have no audio. The first call opens every video."""
        return [video.id for video in self.contents.videos.values() if video_has_audio(video) is False]

    def measure_durations(self) -> None:
        """Start measuring the durations that the metadata lacks. Later responses of `run` have them."""
        contents = self.contents
        contents.inspector.start_measuring(contents.videos.values())

    def get_table(self, number: int) -> LabelTable:
        """Return a table with its rows matched to the videos. Waits until all videos are listed."""
        if not 0 <= number < len(self._tables):
            raise SettingsError(f"unknown table {number}; reload the page")
        self._tables[number].match_videos(self._watcher.wait_for_listing())
        return self._tables[number]

    def tables(self, video_id: int | None = None) -> list[JsonObject]:
        """Return the labels and confusions of each table, for all videos or for one."""
        ranks = self._rank_labels()
        return [table.summarize(ranks, video_id) for table in self._tables]

    def _rank_labels(self) -> dict[str, int]:
        """Match all tables to the videos, and return the rank of each label."""
        return rank_labels(self.get_table(number) for number in range(len(self._tables)))

    def overview(self, feature_id: int, table: int = 0, column: str | None = None) -> JsonObject:
        """Return the indexing progress and, once there is an index, the overview. A `column` labels the points."""
        index = self._watcher.get_index(self.contents.get_features(feature_id).space)
        index.wait(INDEX_WAIT_SECONDS)
        response: JsonObject = {"indexed": index.progress}
        if snapshot := index.snapshot:
            response |= self._overview(snapshot)
            if column is not None:
                response["point_labels"] = self.get_table(table).label_points(self.contents, response["points"], column)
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
        space_titles = {space: title for space, (_, title) in _name_spaces(self.contents).items()}
        return {
            **video_summary(video),
            "is_audio": is_audio_file(video),
            "content": get_content_version(video),
            "seconds": round(get_video_seconds(video), 3),
            "has_duration": True,
            "location": escape_unprintable(display_location(video.location)),
            **_playback_payload(video),
            "features": [_feature_summary(item, space_titles.get(item.space)) for item in video.features],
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
        video = self.contents.get_video(video_id)
        ranks = self._rank_labels()
        return [table.build_lane(video, ranks) for table in self._tables]

    def transcript(self, feature_id: int) -> JsonObject:
        """Return a transcript's sentences, each as a list of [start, end, word with its leading space].

        If the transcript cannot be read, the key `problem` has the error message.
        """
        try:
            speech = self.contents.get_features(feature_id).features
        except OutputError as error:
            return {"sentences": [], "problem": render(error)}
        pieces = restore_spacing(get_words(speech))
        words = list(zip(_to_times(speech.start_seconds), _to_times(speech.end_seconds), pieces, strict=True))
        return {"sentences": [[words[index] for index in sentence.words] for sentence in split_sentences(speech)]}

    def texts(self, feature_id: int) -> JsonObject:
        """Return a model's texts, such as captions, as a list of [start, end, text]. `problem` says why it is empty."""
        item = self.contents.get_features(feature_id)
        try:
            starts, ends = map(_to_times, get_covered_times(item))
        except OutputError as error:
            return {"steps": [], "problem": render(error)}
        return {"steps": list(zip(starts, ends, get_words(item.features), strict=True))}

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
            return detections.between(0, sys.float_info.max) if seconds is None else detections.near(seconds)
        except (OutputError, MediaError) as error:
            return {"problem": render(error)}

    def similarity(self, feature_id: int) -> JsonObject:
        """Return the matrix of cosine similarities between a video's time steps, quantized to uint8.

        The value 0 stands for the lowest similarity, which is returned as `low`, and 255 for a similarity of 1.
        `gaps` lists the bins without an embedding.
        """
        item = self.contents.get_features(feature_id)
        if not item.is_searchable:
            raise SettingsError(f"{item.title}: similarity needs one embedding per time step")
        edges, matrix = item.lanes.compute_similarity(item.searched_key, MAX_SIMILARITY_SIZE)
        gaps = np.flatnonzero(np.isnan(matrix.diagonal())).tolist()
        matrix = np.nan_to_num(matrix, nan=1)
        low = float(matrix.min())
        levels = np.rint(255 * ((matrix - low) / max(1 - low, 1e-6)).clip(0, 1))
        return {"edges": _to_times(edges), "gaps": gaps, "low": low, "alike": _to_base64(levels.astype(np.uint8))}

    def flow_at(self, feature_id: int, seconds: float) -> npt.NDArray[np.floating[Any]]:
        """Return the optical flow field (2, H, W) from the frame at a time to the next frame.

        Frame pairs overlap, so this is the last one that has started.
        """
        item = self.contents.get_features(feature_id)
        flow = _find_flow(item)
        if flow is None:
            raise OutputError(f"{item.title} has no optical flow")
        starts, ends = (times.round(TIME_DECIMALS) for times in get_covered_times(item))
        covers = (starts <= seconds) & (seconds < ends)
        return np.asarray(flow[int(np.lexsort((np.abs(seconds - starts), ~covers))[0])])


def video_summary(video: VideoItem) -> JsonObject:
    """Return a video's item in the video list."""
    return {
        "id": video.id,
        "name": escape_unprintable(video.name),
        "key": short_hash(video.key, 8),
        "folder": escape_unprintable(video.folder),
        "version": get_file_version(video),
        "seconds": round(video.seconds, 3),
        "has_duration": video.has_duration,
        "has_pictures": video.path is not None or is_remote(video.location),
        "is_audio": guess_is_audio(video),
        "is_missing": video.is_missing,
        "titles": sorted({escape_unprintable(item.model_title) for item in video.features}),
        "failures": {label: render(reason, EXTRACT) for label, reason in video.failures.items()},
        "unusable": {escape_unprintable(title): reason for title, reason in video.unusable.items()},
        "unfinished": video.unfinished,
    }


def lanes_payload(
    item: FeatureItem, bins: int, start: float = 0, end: float = np.inf, palettes: dict[str, Palette] | None = None
) -> JsonObject:
    """Return a feature's timeline lanes as JSON. If they cannot be drawn, the key `problem` has the error message."""
    title = escape_unprintable(item.title)
    header = {"id": item.id, "title": title, "is_searchable": item.has_embeddings}
    try:
        lanes = [_lane_payload(lane) for lane in item.lanes.build(bins, start, end, palettes)]
        return {**header, "lanes": lanes, "flow": _flow_payload(item)}
    except (VideoFeaturesError, ValueError) as error:
        return {**header, "lanes": [], "problem": render(error)}


def _find_flow(item: FeatureItem) -> npt.NDArray[np.floating[Any]] | None:
    settings = item.features.record.get("settings")
    arrays = item.features.values.values()
    return next((values for values in arrays if is_flow(values.shape, settings) and len(values)), None)


def _flow_payload(item: FeatureItem) -> JsonObject | None:
    """Return the magnitude that is drawn in full color, and the time ranges that have flow, if any."""
    flow = _find_flow(item)
    if flow is None:
        return None
    bins = StepCoverage(*get_covered_times(item), item.video.fps).divide(LANE_BINS)
    return {"full_scale": compute_full_scale(*flow.shape[2:]), "ranges": _to_times(bins.list_covered_ranges())}


def _list_relative_paths(videos: Iterable[VideoItem]) -> list[str]:
    """Return each video's path below the folder that all of them share."""
    paths = [display_location(video.key).replace("\\", "/") for video in videos]
    common = commonprefix([path for path in paths if "/" in path])  # noqa: RUF071  # `commonpath` fails on URLs
    folder = common[: common.rfind("/") + 1]
    return [escape_unprintable(path.removeprefix(folder)) for path in paths]


def _name_spaces(contents: FolderContents) -> dict[str, tuple[FeatureItem, str]]:
    """Return one output and the title of each embedding space: the requested feature first, and then visual models.

    Repeated titles, as for a model with other weights, are numbered.
    """
    items = [group[0] for group in contents.spaces.values()]
    items.sort(key=lambda item: (not item.output.matches(contents.feature), not item.is_visual))
    seen = Counter[str]()
    named = {}
    for item in items:
        title = escape_unprintable(item.model_title)
        seen[title] += 1
        named[item.space] = item, (title if seen[title] == 1 else f"{title} ({seen[title]})")
    return named


def _overview_payload(snapshot: IndexSnapshot) -> JsonObject:
    entries = list(snapshot.sketches)
    totals = class_totals(entries)
    names = shorten_class_names([total.label for total in totals])
    return {
        "rows": sum(map(len, entries)),
        "fitted": snapshot.fitted,
        "points": list(map_points(snapshot)),
        "classes": [_class_payload(total, names[total.label]) for total in totals],
        "labels": find_main_classes(totals),
        "neighbours": {video_id: vars(neighbors) for video_id, neighbors in find_video_neighbors(entries)},
    }


def _class_payload(total: ClassTotal, name: str) -> JsonObject:
    return {
        "label": total.label,
        "name": name,
        "best": hit_payload(total.best),
        "seconds": total.seconds,
        "videos": len(total.videos),
    }


def _feature_summary(item: FeatureItem, space_title: str | None) -> JsonObject:
    """Return a feature's item in the details of a video. Settings that are unset or off are omitted."""
    num_steps = first_detection = None
    ranges = []
    with suppress(OutputError):  # `lanes_payload` reports this error
        num_steps = item.num_steps
        ranges = [[float(part.start), float(part.end or sys.float_info.max)] for part in list_requested_ranges(item)]
        first_detection = find_first_detection(item) if item.detection_keys else None
    recorded = item.metadata.provenance.concise_settings if item.metadata else {}
    settings = {name: value for name, value in recorded.items() if value not in (None, False, "", [])}
    return {
        "id": item.id,
        "title": escape_unprintable(item.title),
        "space_title": space_title,
        "is_visual": item.is_visual,
        "version": item.version,
        "rows": num_steps,
        "ranges": ranges,
        "settings": settings,
        "is_transcript": get_traits(item.output.feature).finds_words,
        "has_captions": item.has_captions,
        "is_searchable": item.has_embeddings,
        "has_detections": bool(item.detection_keys and num_steps),
        "first_detection": first_detection,
    }


def _lane_payload(lane: Lane) -> JsonObject:
    names = shorten_class_names(lane.curves)
    return {
        "key": lane.key,
        "edges": _to_times(lane.edges),
        "colours": None if lane.colors is None else _to_base64(lane.colors),  # RGB bytes for each bin
        "curves": [_curve_payload(label, names[label], curve) for label, curve in lane.curves.items()],
        "unit": lane.unit,
        "layers": None if lane.layers is None else [_to_list(windows) for windows in lane.layers],
        "is_exact": lane.is_exact,
        "axis_max": lane.axis_max,
    }


def _curve_payload(label: str, name: str, curve: npt.NDArray[np.floating[Any]]) -> JsonObject:
    """Return a curve. `gaps` lists the bins that have no value, if there are any."""
    gaps = np.flatnonzero(~np.isfinite(curve)).tolist()
    values = np.nan_to_num(curve, posinf=0, neginf=0)
    is_tiny = np.abs(values).max() < MIN_ROUNDED_PEAK
    payload = {"label": label, "name": name, "values": values.tolist() if is_tiny else _to_list(values)}
    return {**payload, "gaps": gaps} if gaps else payload


def _playback_payload(video: VideoItem) -> dict[str, str]:
    """Report whether the original or a transcoded preview is played, or why neither is."""
    if video.path is not None:
        return {"playing": "original" if is_played_as_original(video.path) else "preview"}
    if is_remote(video.location):
        return {"playing": "preview"}
    where = f"no longer at {escape_unprintable(video.location)}" if video.location else "not named in any metadata"
    return {"playing": "", "problem": f"The video is {where}."}


def _to_list(array: npt.NDArray[np.floating[Any]], decimals: int = 4) -> list[float]:
    return np.nan_to_num(array).astype(np.float64).round(decimals).tolist()  # JSON has no NaN


def _to_times(seconds: npt.NDArray[np.floating[Any]]) -> list[float]:
    return _to_list(seconds, TIME_DECIMALS)


def _to_base64(array: npt.NDArray[np.uint8]) -> str:
    return base64.b64encode(array.tobytes()).decode()
