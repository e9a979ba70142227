"""Gives each LeRobot episode `length` consecutive frames, from the frame whose time is nearest to `from_timestamp`.

LeRobot ignores `to_timestamp` and the end of the file, so there are datasets in which these are wrong:

    frames         | 0 | 1 | 2 | 3 | 4 |      length 4
    to_timestamp   [           )              the time of the last frame
    a whole file   [                   )      has a frame of the next episode
    result         [               )

The time range identifies a saved output, so a range that already selects the right frames is left as it is.
"""

import logging
import threading
from bisect import bisect_left
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator
from fractions import Fraction
from functools import cache, lru_cache
from typing import NamedTuple

from ...errors import MediaError, SettingsError, escape_unprintable, pluralize
from ...media import ReadOptions, identify, open_source
from ...media.timeline.frame_ranges import FrameRange, RangePosition
from ...media.timeline.frame_rates import RATE_TOLERANCE
from ...media.timeline.segments import Segment, make_segment
from ...storage.atomic_write import short_hash
from ...storage.caches.disk_cache import cache_folder
from ...storage.caches.table_cache import TableCache
from ...storage.concurrency import map_concurrently
from ...storage.filesystems import get_concurrency
from ...storage.paths.locations import display_location, is_remote
from .cells import TableRow, path_exists

log = logging.getLogger(__name__)

MAX_TIMED_FILES = 64  # whose frame times stay in memory; consecutive episodes alternate between their cameras' files

TOO_SHORT = "the video has fewer frames than `length`, so there are fewer embeddings than actions"
UNKNOWN_CLOCK = (
    "the frames may be shifted: the video's timestamps do not start at 0, and only the dataset's complete episode "
    "tables show whether `from_timestamp` does"
)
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


class _Fit(NamedTuple):
    """The frames of an episode, and the time range that selects them."""

    key: int  # a hash of the file's version, and of what the dataset declares about the episode
    first_frame: int
    start_seconds: float | None
    end_seconds: float | None
    legacy_range: tuple[float, float] | None  # see `EpisodeCells`
    problems: list[str]
    clock_offset: float  # see `_Frames`
    frame_seconds: float

    def counts_from_zero(self, earliest_start: float) -> bool:
        """Return whether a file's earliest `from_timestamp` is 0, or lies before the file's first frame."""
        return earliest_start == 0 or 0 < earliest_start < self.clock_offset - self.frame_seconds / 2


class _Frames(NamedTuple):
    """The real frame times of a video, and the rate that its header declares."""

    total: int
    start_of: Callable[[int], Fraction]  # `start_of(total)` is the end of the video
    fps: Fraction
    has_constant_rate: bool
    clock_offset: float  # the file's timestamp at our time 0

    def find_nearest(self, seconds: float) -> int:
        """Return the frame that starts nearest to a time, or `total` for the end of the video."""
        later = bisect_left(range(self.total), Fraction(seconds), key=self.start_of)
        return min(max(0, later - 1), later, key=lambda index: abs(self.start_of(index) - seconds))

    def is_range_of(self, frames: range, start: float | None, end: float | None) -> bool:
        """Return whether a time range selects exactly these frames."""
        try:
            rule = FrameRange(make_segment(start, end) or Segment(), self.fps)
        except SettingsError:  # an empty range, or a negative start
            return False
        return all(
            (rule.position(self.start_of(index), self.start_of(index + 1)) is RangePosition.INSIDE) == (index in frames)
            for index in (frames.start - 1, frames.start, frames.stop - 1, frames.stop)
            if 0 <= index < self.total
        )


class EpisodeFitter:
    """Finds the frames of episodes in their videos, and caches the results on disk.

    Args:
        fps: The dataset's rate.
        read_earliest_starts: Returns each video's lowest `from_timestamp` in the whole dataset, if that is known.
    """

    def __init__(self, dataset: str, fps: float | None, read_earliest_starts: Callable[[], dict[str, float]]) -> None:
        self._get_earliest_starts = cache(read_earliest_starts)
        self._dataset = dataset
        self._fps = fps
        self._cache = TableCache(cache_folder() / "durations" / short_hash(dataset), "ranges", _Fit)
        self._identify = cache(identify)
        self._get_frames = lru_cache(MAX_TIMED_FILES)(self._read_frames)
        self._unreadable = set[str]()
        self._locks = defaultdict[str, threading.Lock](threading.Lock)  # by video
        self._latest: dict[str, tuple[str, range]] = {}  # {video: its latest episode's ID and frames}
        self._first_starts: dict[str, float] = {}  # {video: the `from_timestamp` of its first listed episode}
        self._problems = defaultdict[str, list[str]](list)  # {problem: IDs}

    def fit(self, episodes: Iterable[Episode]) -> Iterator[TableRow]:
        """Yield each episode's row with the right time range, and then warn once about each kind of problem."""
        self._cache.read_new_files()
        episodes = self._record_first_starts(episodes)
        for episode, fit in map_concurrently(self._try_to_fit, episodes, get_concurrency(self._dataset)):
            yield self._fit_row(episode, fit)
        self._cache.save()
        for problem, ids in self._problems.items():
            place = f"{display_location(self._dataset)}: in {pluralize(len(ids), 'episode')}, such as {ids[0]}"
            log.warning("%s, %s", escape_unprintable(place), problem)

    def _record_first_starts(self, episodes: Iterable[Episode]) -> Iterator[Episode]:
        for episode in episodes:
            self._first_starts.setdefault(episode.video, episode.row.cells["start_seconds"] or 0.0)
            yield episode

    def _fit_row(self, episode: Episode, fit: _Fit | None) -> TableRow:
        row, video, length = episode
        if length is None:
            return row
        name = row.cells["id"]
        if fit is None:
            if is_remote(video) or path_exists(video):  # a missing file gets its own error
                self._problems[UNCHECKED].append(name)
            return self._fit_to_declared_rate(row, length)
        previous_name, previous_frames = self._latest.get(video, ("", range(0)))
        if fit.first_frame in previous_frames[1:]:
            self._problems[OVERLAPS].append(previous_name)
        self._latest[video] = name, range(fit.first_frame, fit.first_frame + length)
        for problem in fit.problems:
            self._problems[problem].append(name)
        times = {"start_seconds": fit.start_seconds, "end_seconds": fit.end_seconds}
        return row._replace(cells=row.cells | times, legacy_range=fit.legacy_range)

    def _fit_to_declared_rate(self, row: TableRow, length: int) -> TableRow:
        start, end = row.cells["start_seconds"] or 0.0, row.cells["end_seconds"]
        if end is None or self._fps is None or round((end - start) * self._fps) == length:
            return row
        return row._replace(cells=row.cells | {"end_seconds": start + length / self._fps})

    def _try_to_fit(self, episode: Episode) -> tuple[Episode, _Fit | None]:
        row, video, length = episode
        with self._locks[video]:  # the episodes of one file share a request
            if length is not None and video not in self._unreadable:
                try:
                    return episode, self._find_fit(video, row.cells["start_seconds"], row.cells["end_seconds"], length)
                except (MediaError, OSError) as error:
                    log.debug("The frame times are unknown: %s", error)
                    self._unreadable.add(video)
        return episode, None

    def _find_fit(self, video: str, start: float | None, end: float | None, length: int) -> _Fit:
        """Episodes follow the file's clock, unless they start at 0, or before the file does."""
        fit = self._look_up(video, start, end, length, from_zero=True)
        if fit.clock_offset == 0 or fit.counts_from_zero(self._first_starts[video]):
            return fit
        earliest_start = self._get_earliest_starts().get(video)  # the list may be a subset, or in another order
        if earliest_start is not None and fit.counts_from_zero(earliest_start):
            return fit
        fit = self._look_up(video, start, end, length, from_zero=False)
        return fit._replace(problems=[*fit.problems, UNKNOWN_CLOCK]) if earliest_start is None else fit

    def _look_up(self, video: str, start: float | None, end: float | None, length: int, *, from_zero: bool) -> _Fit:
        identity = self._identify(video)
        version = identity.address, identity.size_bytes, identity.modified_ns
        key = int(short_hash(repr((version, from_zero, start, end, length, self._fps)), 16), 16)
        fit = self._cache.get(key)
        if fit is None:
            fit = self._compute_fit(key, video, start, end, length, from_zero=from_zero)
            self._cache.add(fit)
        return fit

    def _compute_fit(
        self, key: int, video: str, start: float | None, end: float | None, length: int, *, from_zero: bool
    ) -> _Fit:
        frames = self._get_frames(video)
        frame_seconds = float(1 / frames.fps)
        offset = 0 if from_zero else frames.clock_offset
        first = frames.find_nearest((start or 0) - offset)
        own = range(first, min(first + length, frames.total))
        problems = [TOO_SHORT] if len(own) < length else []
        if not own:  # the extraction reports that the range starts after the video
            return _Fit(key, first, start, end, None, problems, frames.clock_offset, frame_seconds)
        legacy_range = self._compute_legacy_range(frames, start or 0.0, length)
        if not frames.is_range_of(own, start, end):
            since, last, until = map(frames.start_of, (first, own[-1], own.stop))
            if last > since:
                interval = (last - since) / (len(own) - 1)
                until = min(until, last + interval)  # without a gap that follows
                if self._fps is not None and abs(interval * self._fps - 1) > RATE_TOLERANCE:
                    problems.append(OTHER_RATE)
            start, end = max(0.0, float(since)), float(until)
        right_legacy_range = legacy_range if frames.is_range_of(own, *legacy_range) else None
        return _Fit(key, first, start, end, right_legacy_range, problems, frames.clock_offset, frame_seconds)

    def _compute_legacy_range(self, frames: _Frames, start: float, length: int) -> tuple[float, float]:
        """Return the range that release 0.10.0 derived from the file's average rate."""
        if not frames.has_constant_rate:
            return start, start + length / (self._fps or float(frames.fps))
        fps = float(frames.fps)
        start = round(start * fps) / fps
        return start, start + length / fps

    def _read_frames(self, video: str) -> _Frames:
        # These import the FFmpeg libraries.
        from ...media.containers.media_file import MediaFile
        from ...media.seeking.frame_spacing import has_even_frames

        with open_source(video, identity=self._identify(video)) as source:
            source.warnings.is_quiet = True  # the extraction reports them
            track = source.video
            count, start, fps = track.frame_count(), track.start_seconds, track.fps
            offset = float(source.container.clock_start) if isinstance(source, MediaFile) else 0.0
            if has_even_frames(track):  # a scan would download a remote file
                return _Frames(count, lambda index: start + index / fps, fps, track.has_constant_rate, offset)
            times = source.read_frame_times(ReadOptions())
            return _Frames(len(times.starts), times.start_of, fps, track.has_constant_rate, offset)
