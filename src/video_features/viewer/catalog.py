"""List the videos of an output folder with their finished, failed and pending features."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Hashable, Iterable, Iterator
from functools import cached_property
from itertools import islice
from os import PathLike

from ..analysis.search.catalog_items import CatalogFeatures, CatalogVideo, format_title
from ..errors import OutputError, SettingsError
from ..outputs.readers.discovery import iter_outputs
from ..outputs.readers.index import OutputIndex
from ..outputs.readers.output_folder import ListingCache
from ..results.vectors import SPEECH
from ..runner.resume.pending import iter_unfinished
from ..storage.atomic_write import short_hash
from ..storage.locations import Location, canonical_location, display_location, parse_location


class Catalog:
    """A snapshot of an output folder. Raises OutputError if the folder has neither outputs nor a logged run.

    Args:
        previous: An earlier snapshot of the same folder. Videos and features keep their ids.
        limit: Stop after this many outputs, to open a large run quickly. `is_complete` is then False.
    """

    def __init__(self, path: str | PathLike[str], previous: Catalog | None = None, limit: int | None = None) -> None:
        self.root: Location = parse_location(path)
        self._ids: dict[str, dict[Hashable, int]] = previous._ids if previous else {"videos": {}, "features": {}}
        self._listing_cache: ListingCache = previous._listing_cache if previous else {}
        self._by_key: dict[str, CatalogVideo] = {}
        self.features: dict[int, CatalogFeatures] = {}
        outputs = list(islice(iter_outputs(self.root, self._listing_cache), limit))
        self.is_complete = len(outputs) != limit
        for id, output in zip(self._assign_ids("features", (item.identity for item in outputs)), outputs, strict=True):
            metadata, version = output.stored_metadata, short_hash(output.version)
            video = self._get_or_add_video(metadata.source.path if metadata else "", output.name)
            saved = previous.features.get(id) if previous else None
            if saved is None or saved.version != version:
                saved = CatalogFeatures(id, version, output, video)
            saved.output, self.features[id] = output, saved
            video.features.append(saved)
        if self.is_complete:
            self._add_failed_and_pending(OutputIndex(self.root, outputs))
        if not self._by_key:
            raise OutputError(
                f"{display_location(self.root)}: no saved features; pass the output folder of `video-features extract`"
            )
        _assign_unique_names(self._by_key.values())
        videos = sorted(self._by_key.values(), key=lambda video: video.name.lower())
        for video, id in zip(videos, self._assign_ids("videos", (video.key for video in videos)), strict=True):
            video.id = id
            for saved in video.features:
                saved.video = video  # only once it has its id: other threads use the features of `previous`
        self.videos = {video.id: video for video in videos}

    @cached_property
    def spaces(self) -> dict[str, list[CatalogFeatures]]:
        """The searchable features by embedding space, in file order."""
        spaces: dict[str, list[CatalogFeatures]] = {}
        for saved in self.features.values():
            if saved.is_searchable:
                spaces.setdefault(saved.space, []).append(saved)
        return spaces

    @cached_property
    def transcripts(self) -> list[CatalogFeatures]:
        return [saved for saved in self.features.values() if saved.output.feature == SPEECH]

    def state(self) -> object:
        """Return a value that is equal for catalogs with the same content."""
        return self.is_complete, [vars(video) for video in self.videos.values()]

    def get_video(self, id: int) -> CatalogVideo:
        if id not in self.videos:
            raise SettingsError(f"unknown video id {id}; reload the page")
        return self.videos[id]

    def get_features(self, id: int) -> CatalogFeatures:
        if id not in self.features:
            raise SettingsError(f"unknown feature id {id}; reload the page")
        return self.features[id]

    def _assign_ids(self, namespace: str, keys: Iterable[Hashable]) -> Iterator[int]:
        """Yield the id that each key had in the previous catalog, or a new one. Repeated keys get distinct ids."""
        ids, seen = self._ids[namespace], Counter[Hashable]()
        for key in keys:
            seen[key] += 1
            yield ids.setdefault((key, seen[key]), len(ids))

    def _get_or_add_video(self, location: str, name: str = "") -> CatalogVideo:
        return self._by_key.setdefault(location or name, CatalogVideo(0, name or location, location))

    def _add_failed_and_pending(self, index: OutputIndex) -> None:
        for unfinished in iter_unfinished(index):
            video = self._get_or_add_video(canonical_location(unfinished.video.path))
            label = unfinished.provenance.model_label
            if unfinished.failure is not None:
                video.failures[label] = unfinished.failure
            else:
                video.unfinished[format_title(label, unfinished.video.segment)] = str(unfinished.holder or "")


def _assign_unique_names(videos: Iterable[CatalogVideo]) -> None:
    """Name each video by the shortest suffix of its path that no other video has."""
    ambiguous = [video for video in videos if video.location]
    for depth in range(1, 100):
        by_name: defaultdict[str, list[CatalogVideo]] = defaultdict(list)
        for video in ambiguous:
            video.name = "/".join(video.location.rstrip("/").split("/")[-depth:])
            by_name[video.name].append(video)
        ambiguous = [video for group in by_name.values() if len(group) > 1 for video in group]
