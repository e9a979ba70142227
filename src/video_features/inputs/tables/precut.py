"""Recognizes files that are already cut to their rows, whose times count from the start of the original upload."""

from __future__ import annotations

import logging
from typing import NamedTuple

from ...errors import MediaError
from ...media import Identity, MediaSource, identify, open_source
from ...media.timeline.segments import Segment
from ...media.video_spec import Video
from ...storage.atomic_write import short_hash
from ...storage.disk_cache import cache_folder
from ...storage.locations import is_remote
from ...storage.member_paths import get_holding_file
from ...storage.table_cache import TableCache
from ..archive_scan import expand_archive, find_sequential_archive

log = logging.getLogger(__name__)

TOLERANCE_SECONDS = 0.5
MAX_UNCUT_URLS = 8  # each costs requests, so a table that starts with as many uncut ones is believed


def is_precut(segment: Segment, duration: float | None) -> bool:
    """Return whether a range passes the end of a file that is as long as the range."""
    if duration is None or segment.end is None:
        return False
    has_same_length = abs(segment.end - segment.start - duration) <= TOLERANCE_SECONDS
    return has_same_length and segment.end > duration + TOLERANCE_SECONDS


def get_duration(source: MediaSource) -> float | None:
    """Return the declared duration in seconds, without selecting a stream."""
    from ...media.media_file import MediaFile  # imports the FFmpeg libraries

    end = source.container.end_seconds if isinstance(source, MediaFile) else source.video.end_seconds
    return None if end is None else float(end)


class _Duration(NamedTuple):
    key: int
    seconds: float | None


class PrecutDetector:
    """Checks the rows of one table. Durations are cached on disk, so that a rerun opens no video."""

    def __init__(self, table: str, source_fps: float | None) -> None:
        self._source_fps = source_fps
        self._cache = TableCache(cache_folder() / "durations" / short_hash(table), "files", _Duration)
        self._durations: dict[str, float | None] = {}
        self._has_found_clip = False
        self._num_urls = 0
        self._measured_archives = set[str]()

    def is_clip(self, path: str, segment: Segment | None) -> bool:
        if segment is None or not segment.start or segment.end is None:  # no duration satisfies the rule
            return False
        if path not in self._durations:
            if is_remote(path):
                self._num_urls += 1
                if self._num_urls > MAX_UNCUT_URLS and not self._has_found_clip:
                    return False
            self._measure_archive(path)
            self._durations[path] = self._look_up(path)
        is_clip = is_precut(segment, self._durations[path])
        self._has_found_clip |= is_clip
        return is_clip

    def save(self) -> None:
        self._cache.save()

    def _measure_archive(self, path: str) -> None:
        """Measure all videos of a sequential archive in one pass, because the table may list them in any order."""
        archive = get_holding_file(path)
        if archive not in self._measured_archives and find_sequential_archive(path) is not None:
            self._measured_archives.add(archive)
            for video in expand_archive(Video(archive), warns=False):
                self._durations[video.path] = self._look_up(video.path)

    def _look_up(self, path: str) -> float | None:
        try:
            return self._measure(path, identify(path))
        except (MediaError, OSError) as error:  # reading the video reports it
            log.debug("The duration is unknown: %s", error)
            return None

    def _measure(self, path: str, identity: Identity) -> float | None:
        version = identity.address, identity.size_bytes, identity.modified_ns, self._source_fps
        key = int(short_hash(repr(version), 16), 16)
        duration = self._cache.get(key)
        if duration is None:
            with open_source(path, fps=self._source_fps, identity=identity) as source:
                duration = _Duration(key, get_duration(source))
            self._cache.add(duration)
        return duration.seconds
