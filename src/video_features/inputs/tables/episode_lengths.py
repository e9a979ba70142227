"""Gives each LeRobot episode as many frames as its `length`, which is its number of actions.

LeRobot reads the frame nearest to `from_timestamp + k / fps`. It ignores `to_timestamp` and the end of the file, so
there are datasets in which these are wrong:

    frames         | 0 | 1 | 2 | 3 | 4 |      length 4
    to_timestamp   [           )              the time of the last frame
    a whole file   [                   )      has a frame of the next episode
    result         [               )

The time range identifies a saved output, so a range that already selects the right frames is left as it is.
"""

from __future__ import annotations

import logging
import math
import threading
from collections import defaultdict
from collections.abc import Iterable, Iterator
from typing import NamedTuple

from ...errors import MediaError, escape_unprintable, pluralize
from ...media import ReadOptions, identify, open_source
from ...media.timeline.frame_ranges import NTSC_DRIFT, ROUNDING_SECONDS
from ...storage.atomic_write import short_hash
from ...storage.caches.disk_cache import cache_folder
from ...storage.caches.table_cache import TableCache
from ...storage.concurrency import map_concurrently
from ...storage.filesystems import get_concurrency
from ...storage.paths.locations import display_location, is_remote
from .cells import TableRow, path_exists

log = logging.getLogger(__name__)

RATE_TOLERANCE = 0.01  # 29.97 fps count as 30

TOO_SHORT = "the video has fewer frames than `length`, so there are fewer embeddings than actions"
OVERLAPS = "the next episode starts within `length` frames, so the last frames are that episode's, as in LeRobot"
OTHER_RATE = "the video has another frame rate than meta/info.json, so its frames may not match the actions"
UNCHECKED = "the video cannot be read to compare it with `length`"


class Episode(NamedTuple):
    """One camera's view of an episode.

    Attributes:
        row: Has the columns `id`, `start_seconds` and `end_seconds`.
        video: The video's path or URL.
        length: The number of frames, or None if the video is not to be compared with one.
    """

    row: TableRow
    video: str
    length: int | None


class _Extent(NamedTuple):
    key: int  # a hash of the file's path, size and modification time
    num_frames: int
    seconds: float
    fps: float
    has_constant_rate: bool


class EpisodeFitter:
    """Compares episodes with the headers of their videos, which it caches on disk. `fps` is the dataset's rate."""

    def __init__(self, dataset: str, fps: float | None) -> None:
        self._dataset = dataset
        self._fps = fps
        self._cache = TableCache(cache_folder() / "durations" / short_hash(dataset), "episodes", _Extent)
        self._extents: dict[str, _Extent | None] = {}
        self._locks = defaultdict[str, threading.Lock](threading.Lock)  # by video
        self._latest: dict[str, tuple[str, float, float]] = {}  # {video: its latest episode's ID, start and end}
        self._problems = defaultdict[str, list[str]](list)  # {problem: IDs}

    def fit(self, episodes: Iterable[Episode]) -> Iterator[TableRow]:
        """Yield each episode's row with the right time range, and then warn once about each kind of problem."""
        self._cache.read_new_files()
        for episode, extent in map_concurrently(self._measure_once, episodes, get_concurrency(self._dataset)):
            yield self._fit_row(episode, extent)
        self._cache.save()
        for problem, ids in self._problems.items():
            place = f"{display_location(self._dataset)}: in {pluralize(len(ids), 'episode')}, such as {ids[0]}"
            log.warning("%s, %s", escape_unprintable(place), problem)

    def _fit_row(self, episode: Episode, extent: _Extent | None) -> TableRow:
        row, video, length = episode
        fps = self._fps
        if extent is not None and (extent.has_constant_rate or fps is None):
            fps = extent.fps
        if length is None or not fps:
            return row
        name, listed_start, listed_end = row.cells["id"], row.cells["start_seconds"] or 0.0, row.cells["end_seconds"]
        start = listed_start
        if extent is not None and extent.has_constant_rate:
            start = round(listed_start * fps) / fps  # the nearest frame
        end = start + length / fps
        self._check_overlap(video, name, start, end - 0.5 / fps)

        num_available = math.inf
        if extent is not None:
            num_available = round((extent.seconds - start) * fps) if start else extent.num_frames
        elif is_remote(video) or path_exists(video):  # a missing file gets its own error
            self._problems[UNCHECKED].append(name)
        if num_available < length:
            self._problems[TOO_SHORT].append(name)

        num_listed = num_available
        if listed_end is not None:
            num_listed = min(num_available, _count_frames(start, listed_end, fps))
        skips_first_frame = _count_frames(start, listed_start, fps) > 0
        if num_listed in (min(length, num_available), math.inf) and not skips_first_frame:
            return row
        if self._fps is not None and not math.isclose(fps, self._fps, rel_tol=RATE_TOLERANCE):
            self._problems[OTHER_RATE].append(name)
        return row._replace(cells=row.cells | {"start_seconds": start, "end_seconds": end})

    def _check_overlap(self, video: str, name: str, start: float, end: float) -> None:
        if video in self._latest:
            previous_name, previous_start, previous_end = self._latest[video]
            if previous_start < start < previous_end:
                self._problems[OVERLAPS].append(previous_name)
        self._latest[video] = name, start, end

    def _measure_once(self, episode: Episode) -> tuple[Episode, _Extent | None]:
        video = episode.video
        if episode.length is None:
            return episode, None
        with self._locks[video]:  # the episodes of one file share a request
            if video not in self._extents:
                try:
                    self._extents[video] = self._measure(video)
                except (MediaError, OSError) as error:
                    log.debug("The number of frames is unknown: %s", error)
                    self._extents[video] = None
        return episode, self._extents[video]

    def _measure(self, video: str) -> _Extent:
        identity = identify(video)
        key = int(short_hash(repr((identity.address, identity.size_bytes, identity.modified_ns)), 16), 16)
        extent = self._cache.get(key)
        if extent is None:
            with open_source(video, identity=identity) as source:
                track = source.frame_track(ReadOptions())
                count = track.frame_count()
                seconds = track.end_seconds or count / track.fps
                extent = _Extent(key, count, float(seconds), float(track.fps), track.has_constant_rate)
            self._cache.add(extent)
        return extent


def _count_frames(start: float, end: float, fps: float) -> int:
    """Return how many frames start before `end`, from the frame at `start` on, with the tolerance of `FrameRange`."""
    drift = 0 if fps == round(fps) else NTSC_DRIFT * end
    return math.ceil((end - start - ROUNDING_SECONDS - drift) * fps)
