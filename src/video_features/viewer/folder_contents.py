"""The videos and features of an output folder with stable ids, kept up to date while the viewer is open.

Failed and pending videos are included.
"""

import logging
import threading
import time
from collections import Counter, defaultdict
from collections.abc import Hashable, Iterable, Iterator
from contextlib import suppress
from functools import cached_property
from os import PathLike
from pathlib import Path

from .._utils.hints import render
from ..analysis.search.folder_items import FeatureItem, FolderItems, VideoItem, format_title
from ..analysis.search.indexed_output import CLASSES_CHUNK
from ..analysis.search.query_model import QueryModel, open_query_model
from ..analysis.search.search_index import SearchIndex
from ..analysis.search.spoken_words import list_searched_texts
from ..errors import OutputError, SettingsError, VideoFeaturesError
from ..outputs.comparison.one_kind import check_one_kind
from ..outputs.readers.index import OutputIndex
from ..outputs.readers.layouts.discovery import list_outputs
from ..outputs.readers.omissions import Omissions
from ..outputs.readers.videos.expected_videos import RunGroup, get_extractor_names, list_run_groups
from ..outputs.readers.videos.saved_videos import SavedVideo
from ..outputs.run_log import RunLog
from ..results.selectors import format_model_title
from ..runner.resume.pending import iter_unfinished
from ..storage.caches.index_cache import IndexCache
from ..storage.paths.locations import Location, get_address, parse_location
from .inspection import INSPECTION_SECONDS, Inspector

log = logging.getLogger(__name__)

MIN_RESCAN_SECONDS = 1.0
RESCAN_BACKOFF = 10  # wait at least this many times as long as the last scan took
SHUTDOWN_SECONDS = 5
REPLACED_VIDEO = "not shown, because the video has changed since; run `video-features extract --overwrite` on it"
MAX_PATH_DEPTH = 100  # limits the search for unique names, which would never end for equal locations


class FolderContents:
    """A snapshot of an output folder. Raises OutputError if the folder cannot be listed.

    Args:
        previous: An earlier snapshot of the same folder. Videos and features keep their ids.
        limit: Stop after this many outputs, to open a large run quickly. `is_complete` is then False.
        feature: The feature to search first, or a model file, as for `search`. Later snapshots inherit it.

    Attributes:
        revision: Increases with each snapshot whose outputs differ from those of the previous one.
        problem: What the listing has left out, such as an output that has lost a file, or "".
    """

    def __init__(
        self,
        path: str | PathLike[str],
        previous: FolderContents | None = None,
        limit: int | None = None,
        feature: str | None = None,
    ) -> None:
        """Take a snapshot of an output folder, listing at most `limit` outputs.

        Videos and features keep the ids that they had in the `previous` snapshot.
        """
        self.root: Location = parse_location(path)
        self._ids: dict[str, dict[Hashable, int]] = previous._ids if previous else {"videos": {}, "features": {}}
        self.feature: str | None
        self._query_model: QueryModel | None
        if previous is None:
            self.feature, self._query_model = open_query_model(feature, path)
        else:
            self.feature, self._query_model = previous.feature, previous._query_model
        self.inspector: Inspector = previous.inspector if previous else Inspector()
        omissions = Omissions()
        outputs = list_outputs(self.root, limit=limit, omissions=omissions)
        self.is_complete = len(outputs) != limit  # a listing that reaches the limit may have been cut short
        self.index = OutputIndex(self.root, outputs)
        self._items = items = FolderItems(self.index)
        self._by_key = items.videos  # by `SavedVideo.file_key`, which for a local file is its path
        self._by_location = {video.location: video for video in items.videos.values()}
        self._outdated = set[FeatureItem]()
        self._checked_spaces = set[str]()
        if self.is_complete:
            self._drop_features_of_replaced_videos()
        self._keep_unchanged_features(previous.features if previous else {})
        self.features: dict[int, FeatureItem] = {item.id: item for item in items.features}
        if self.is_complete:
            if previous is None or not previous.is_complete:  # warn only for the first complete snapshot
                omissions.report(is_fatal=False)
                self.index.warn_about_stale_duplicates()
                self.index.warn_about_missing()
                if self.feature is not None and not any(item.output.matches(self.feature) for item in items.features):
                    log.warning("%s has no outputs of %r", self.index.name, self.feature)
            self._add_run_log(self.index)
        self.problem = ""
        try:
            omissions.raise_if_incomplete()
        except OutputError as error:
            self.problem = render(error)
        self.revision: int = 0 if previous is None else previous.revision + (self.features != previous.features)
        _assign_unique_names(self._by_key.values())
        self.videos = self._number_videos()

    def _drop_features_of_replaced_videos(self) -> None:
        """Leave out the features that describe a file's former content, and note that in the video."""
        candidates = dict.fromkeys(map(self.get_video_for, self.index.listing.iter_possibly_changed_videos()))
        deadline = time.monotonic() + INSPECTION_SECONDS
        for video in candidates:
            outdated = [
                item
                for item in video.features
                if self.inspector.is_of_replaced_video(item, self.index.get_video(item.output), deadline)
            ]
            if not outdated:
                continue
            self._outdated.update(outdated)
            current = [item for item in video.features if item not in outdated]
            video.features, video.fps, video.seconds, video.has_duration = [], None, 0, False
            for item in current:
                video.add_feature(item)
            for item in outdated:
                video.mark_unusable(item, REPLACED_VIDEO)
        self._items.features[:] = [item for item in self._items.features if item not in self._outdated]

    def _number_videos(self) -> dict[int, VideoItem]:
        """Give each video its stable id, and return the videos by id, ordered by name."""
        videos = sorted(self._by_key.values(), key=lambda video: video.name.lower())
        video_ids = self._assign_ids("videos", (video.key for video in videos))
        for video, id in zip(videos, video_ids, strict=True):
            video.id = id
            for item in video.features:
                # Attach the video only after its id is set, because other threads may already be reading this item.
                item.video = video
        return {video.id: video for video in videos}

    @cached_property
    def spaces(self) -> dict[str, list[FeatureItem]]:
        """The searchable features by embedding space, in file order. A video has one output per space."""
        unique: dict[tuple[str, SavedVideo], FeatureItem] = {}
        searchable = {item.space for item in self._saved_videos if item.has_embeddings}
        for item, video in self._saved_videos.items():
            if item.space not in searchable or not item.output.entry.num_steps or self.inspector.get_damage(item):
                continue
            if item.is_chosen or (item.space, video) not in unique:
                unique[item.space, video] = item
        spaces: dict[str, list[FeatureItem]] = {}
        for item in unique.values():
            spaces.setdefault(item.space, []).append(item)
        return spaces

    def check_one_kind(self, space: str) -> None:
        """Raise OutputError if the videos of an embedding space are not comparable, as `search` does."""
        if space in self.spaces and space not in self._checked_spaces:
            self.index.check_no_choice(self.spaces[space][0].model)
            check_one_kind([item.output for item in self.spaces[space]], self.index.name)
            self._checked_spaces.add(space)

    @cached_property
    def transcripts(self) -> list[FeatureItem]:
        """The outputs in which words are searched."""
        return [item for item in list_searched_texts(self._items, self.feature) if item not in self._outdated]

    def get_query_model(self, item: FeatureItem) -> QueryModel | None:
        """Return the model that the user has passed for an output, if any."""
        return self._query_model if item.output.matches(self.feature) else None

    def state(self) -> object:
        """Return a value that is equal for snapshots with the same content."""
        return self.is_complete, self.problem, [vars(video) for video in self.videos.values()]

    def get_video(self, id: int) -> VideoItem:
        if id not in self.videos:
            raise SettingsError(f"unknown video id {id}; reload the page")
        return self.videos[id]

    def is_replaced(self, video: VideoItem) -> bool:
        """Return whether a video's features describe former content, even if it was replaced after this snapshot."""
        if not video.features:
            return REPLACED_VIDEO in video.unusable.values()
        return any(self.inspector.is_of_replaced_video(item, self._saved_videos[item]) for item in video.features)

    def get_video_for(self, video: SavedVideo) -> VideoItem:
        return self._by_key[video.file_key]

    def get_features(self, id: int) -> FeatureItem:
        if id not in self.features:
            raise SettingsError(f"unknown feature id {id}; reload the page")
        return self.features[id]

    def _keep_unchanged_features(self, previous: dict[int, FeatureItem]) -> None:
        """Assign feature ids, and reuse the `previous` item of each unchanged output.

        The search indexes are keyed by these objects, so a new item would be indexed again.
        """
        features = self._items.features
        previous_by_new = {}
        ids = self._assign_ids("features", (item.output.identity for item in features))
        for item, id in zip(features, ids, strict=True):
            item.id = id
            previous_item = previous.get(id)
            if previous_item is not None and previous_item.version == item.version:
                previous_item.output = item.output
                previous_item.metadata = item.metadata
                previous_item.is_chosen = item.is_chosen
                previous_by_new[item] = previous_item
        # Put the reused items into the folder's list and into each video's list, in place.
        for feature_list in (features, *(video.features for video in self._by_key.values())):
            feature_list[:] = [previous_by_new.get(item, item) for item in feature_list]
        self._saved_videos = {item: self.index.get_video(item.output) for item in features}

    def _assign_ids(self, namespace: str, keys: Iterable[Hashable]) -> Iterator[int]:
        """Yield the id that each key had in the previous snapshot, or a new id. Repeated keys get distinct ids."""
        ids = self._ids[namespace]
        seen: Counter[Hashable] = Counter()
        for key in keys:
            seen[key] += 1
            yield ids.setdefault((key, seen[key]), len(ids))

    def _get_or_add_video(self, location: str) -> VideoItem:
        if location not in self._by_location:
            self._by_location[location] = self._by_key[location] = VideoItem(location, location)
        return self._by_location[location]

    def _add_run_log(self, index: OutputIndex) -> None:
        """Add the failed and pending videos from the run log, and the extractor names that were passed to `extract`."""
        groups: list[RunGroup] = []
        with suppress(OutputError):  # no run is logged
            groups = list_run_groups(RunLog(index.root))
        names = get_extractor_names(groups)
        for item in self.features.values():
            item.extractor_name = names.get(item.model, "")
        for unfinished in iter_unfinished(index, groups):
            video = self._get_or_add_video(get_address(unfinished.video.path))
            provenance = unfinished.provenance
            label = format_model_title(names.get(provenance.model_label, provenance.feature), provenance.model_name)
            if unfinished.failure is not None:
                video.failures[label] = unfinished.failure
            else:
                # `holder` is the process that is extracting the video right now, if any.
                video.unfinished[format_title(label, unfinished.video.segment)] = str(unfinished.holder or "")


class FolderWatcher:
    """Holds the latest snapshot of an output folder, and its search indexes. Both are updated only on request.

    Attributes:
        problem: Why the last scan has failed, or "".
    """

    def __init__(self, contents: FolderContents) -> None:
        self.contents = contents
        self.problem = ""
        self._indexes: dict[str, SearchIndex] = {}
        self._changes = 0
        self._next_scan = 0.0
        self._lock = threading.Lock()
        self._scanning = threading.Lock()  # held for the duration of a rescan

    @property
    def changes(self) -> int:
        """A counter that increases whenever there is something new to show."""
        return self._changes + sum(index.changes for index in list(self._indexes.values()))

    def refresh(self) -> None:
        """Start a background rescan if one is due."""
        if time.monotonic() >= self._next_scan and self._scanning.acquire(blocking=False):
            threading.Thread(target=self._rescan, name="listing", daemon=True).start()

    def wait_for_listing(self) -> FolderContents:
        """Return a snapshot that has all outputs. Raises OutputError if the folder has become unreadable."""
        if not self.contents.is_complete:
            self.refresh()
            with self._scanning:
                if not self.contents.is_complete:
                    raise OutputError(f"{self.contents.index.name}: cannot be listed; reload the page to retry")
        return self.contents

    def _rescan(self) -> None:
        """Reload the folder, update the search indexes, and release the `_scanning` lock that the caller acquired."""
        started = time.monotonic()
        previous, previous_problem = self.contents, self.problem
        scan_seconds = 0.0
        try:
            contents = FolderContents(previous.root, previous)
            scan_seconds = time.monotonic() - started
            contents.inspector.inspect(contents.videos.values(), self._may_be_damaged)
            with self._lock:
                self.contents = contents
                for space, index in self._indexes.items():
                    index.update(contents.spaces.get(space, ()))
            self.problem = ""
        except VideoFeaturesError as error:  # the folder is unreachable, so keep the previous contents
            self.problem = render(error)
        finally:
            if self.problem != previous_problem or self.contents.state() != previous.state():
                self._changes += 1
            # The longer a scan takes, the longer the pause before the next scan.
            self._next_scan = time.monotonic() + max(MIN_RESCAN_SECONDS, RESCAN_BACKOFF * scan_seconds)
            self._scanning.release()

    def _may_be_damaged(self, item: FeatureItem) -> bool:
        """An indexed output has been read in its present version. Remote outputs are not downloaded to find out."""
        return isinstance(self.contents.root, Path) and not self.cache.get(item.version, CLASSES_CHUNK)

    def has_index(self, space: str) -> bool:
        return space in self._indexes

    def get_index(self, space: str) -> SearchIndex:
        """Return the index of an embedding space. The first call starts building it."""
        with self._lock:
            if space not in self._indexes:
                self._indexes[space] = SearchIndex(self.cache)
                self._indexes[space].update(self.contents.spaces.get(space, ()))
            return self._indexes[space]

    @cached_property
    def cache(self) -> IndexCache:
        return IndexCache(self.contents.root)

    def close(self) -> None:
        with self._lock:
            indexes, self._indexes = self._indexes, {}
        for index in indexes.values():
            index.update(())
            index.wait(SHUTDOWN_SECONDS)
        if "cache" in vars(self):  # the cached property has opened the cache
            if self.contents.is_complete:
                self.cache.keep_only({item.version for item in self.contents.features.values()})
            self.cache.close()


def _assign_unique_names(videos: Iterable[VideoItem]) -> None:
    """Name each video by the shortest suffix of its path that no other video has."""
    ambiguous = [video for video in videos if video.location]
    output_names = {video: video.name for video in ambiguous}
    for depth in range(1, MAX_PATH_DEPTH):
        by_name: defaultdict[str, list[VideoItem]] = defaultdict(list)
        for video in ambiguous:
            parts = video.location.replace("\\", "/").rstrip("/").split("/")
            video.name = "/".join(parts[-depth:])
            by_name[video.name].append(video)
        ambiguous = [video for group in by_name.values() if len(group) > 1 for video in group]
    for video in ambiguous:  # URLs that differ only in their query, or equal arrays
        video.name = output_names[video]
