"""Remembers what a scan of a file has found, so that each time range of the file need not scan it again."""

import math
import threading
from collections.abc import Callable, Hashable
from dataclasses import replace
from functools import wraps
from typing import Concatenate

from ..._utils.process import on_fork
from ..losses import LostRange
from ..source import SourceWarnings
from .file_track import AnyFileTrack

type Scan[AnyTrack: AnyFileTrack, **P, T] = Callable[Concatenate[AnyTrack, P], T]

MAX_TRACKS = 1024
MAX_MINUTES = 60  # a longer track, or one of unknown length, counts for this much


class ScanCache[T]:
    """Holds one value for each of the most recently used tracks of local files. A changed file is another file.

    The value of any other track, such as one in memory, lasts as long as its container.
    The values outlive their tracks, so they must not refer to a track or a container.
    Most values grow with their tracks, so `max_hours` limits the total duration of the tracks.
    """

    def __init__(self, max_hours: int) -> None:
        self._free_minutes = 60 * max_hours
        self._values: dict[Hashable, tuple[T, int]] = {}  # with their minutes; the least recently used comes first
        self._reset_lock()
        on_fork(in_child=self._reset_lock)

    def get(self, track: AnyFileTrack) -> T | None:
        if not is_cacheable(track):
            return track.container.stream_facts.get((self, track.stream.index, track.options))
        entry = self._values.get(get_track_key(track))
        if entry is None:
            return None
        value, _ = entry
        self.put(track, value)
        return value

    def put(self, track: AnyFileTrack, value: T) -> None:
        if not is_cacheable(track):
            track.container.stream_facts[self, track.stream.index, track.options] = value
            return
        key = get_track_key(track)
        seconds = track.container.end_seconds
        minutes = MAX_MINUTES if seconds is None else min(MAX_MINUTES, math.ceil(abs(seconds) / 60))
        with self._lock:
            if key in self._values:
                self._remove(key)
            self._values[key] = value, minutes
            self._free_minutes -= minutes
            while self._free_minutes < 0 or len(self._values) > MAX_TRACKS:
                self._remove(next(iter(self._values)))

    def _remove(self, key: Hashable) -> None:
        _, minutes = self._values.pop(key)
        self._free_minutes += minutes

    def _reset_lock(self) -> None:
        self._lock = threading.Lock()


def is_cacheable(track: AnyFileTrack) -> bool:
    """Return whether a change of the track's content would also change its key.

    This is not so for a URL, or for a playlist, whose content is in other files.
    """
    container = track.container
    is_playlist = container.format in ("concat", "dash", "hls")
    return container.is_local and container.identity.local_path is not None and not is_playlist


def get_track_key(track: AnyFileTrack) -> Hashable:
    """Return a value that is equal for tracks that read the same version of a file in the same way."""
    identity = replace(track.container.identity, resolved=None)  # `resolved` may hold an open archive
    return identity, identity.inode, identity.changed_ns, track.stream.index, track.options, track.container.source_fps


def cached_scan[AnyTrack: AnyFileTrack, **P, T](
    *, max_hours: int
) -> Callable[[Scan[AnyTrack, P, T]], Scan[AnyTrack, P, T]]:
    """Decorate a function that reads a track from its start. The function gets a reopened copy of the caller's track.

    Every caller gets the scan's warnings, also with a cached result. Exceptions are not cached.
    The result must not depend on any further arguments.
    """

    def decorate(scan: Scan[AnyTrack, P, T]) -> Scan[AnyTrack, P, T]:
        cache = ScanCache[tuple[T, tuple[str, ...], set[LostRange]]](max_hours)

        @wraps(scan)
        def get_result(track: AnyTrack, /, *args: P.args, **kwargs: P.kwargs) -> T:
            cached = cache.get(track)
            if cached is None:
                warnings = SourceWarnings(track.container.location)
                warnings.is_quiet = True
                with track.reopen(warnings) as reopened:
                    result = scan(reopened, *args, **kwargs)
                cached = result, warnings.texts(with_lost_ranges=False), warnings.lost_ranges
                cache.put(track, cached)
            result, texts, lost_ranges = cached
            track.container.warnings.lost_ranges.update(lost_ranges)
            for text in texts:
                track.container.warnings.add(text)
            return result

        return get_result

    return decorate
