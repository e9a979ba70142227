"""Leaves out the hits in videos whose file was replaced after extraction, as they would point to other footage."""

from __future__ import annotations

import logging
from collections.abc import Container, Iterable, Iterator

from ...outputs.readers.index import OutputIndex, describe_paths
from ...outputs.readers.videos.saved_videos import SavedVideo, has_other_content
from .folder_items import FeatureItem
from .ranking import SearchHit

log = logging.getLogger(__name__)


class ReplacedVideos:
    """Checks only the videos that have hits, each once, because a check may have to hash the file."""

    def __init__(self, index: OutputIndex) -> None:
        self._index = index
        self._new_paths: dict[FeatureItem, str | None] = {}  # the file that has other content now, if any
        self._unverified: list[SavedVideo] = []  # changed only in their time, or only for another model

    def drop_hits(self, hits: Iterable[SearchHit], models: Container[str]) -> Iterator[SearchHit]:
        """Yield the hits in unchanged videos. `models` are the labels of the searched models."""
        for hit in hits:
            if hit.source is None:
                searched = [item for item in hit.video.features if item.is_chosen and item.model in models]
            else:
                searched = [hit.source]
            if not any(map(self._is_replaced, searched)):
                yield hit

    def _is_replaced(self, item: FeatureItem) -> bool:
        if item not in self._new_paths:
            video = self._index.get_video(item.output)
            path = video.find_changed_path(in_full=True)
            if path is not None and not has_other_content(path, item.output.metadata.source, in_full=True):
                self._unverified.append(video)
                path = None
            self._new_paths[item] = path
        return self._new_paths[item] is not None

    def warn(self) -> None:
        self._index.warn_about_changed(self._unverified)
        paths = set(filter(None, self._new_paths.values()))
        if paths:
            message = "%s: changed since extraction, and so not searched; run `extract --overwrite` on it"
            log.warning(message, describe_paths(paths))
