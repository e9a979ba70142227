"""Detects "precut" files: clips that are already trimmed, while their table still has times in the full video.

One row is not enough evidence. The range 5–15 s with a 10 s file may describe a trimmed clip, or a window that runs
past the end. So the other rows of the table are considered too:

    a.mp4   0–10   5–15      several ranges: not cut
    b.mp4  30–40             as long as its range, which passes its end: cut, unless most files are not
    c.mp4   2–12             has only 9 s: cut if most files are
    d.mp4   4–14             has 12 s: not cut, but reported if most files are, since it may be cut at a keyframe
"""

import logging
from collections import Counter, defaultdict
from enum import Enum, auto
from functools import cached_property
from typing import NamedTuple

from ...errors import MediaError
from ...media import Identity, MediaSource, identify, open_source
from ...media.timeline.segments import Segment
from ...media.video_spec import Video
from ...storage.atomic_write import short_hash
from ...storage.caches.disk_cache import cache_folder
from ...storage.caches.table_cache import TableCache
from ...storage.paths.locations import is_remote
from ...storage.paths.member_paths import get_holding_file
from ..scanning.archive_scan import expand_archive, find_sequential_archive

log = logging.getLogger(__name__)

TOLERANCE_SECONDS = 0.5
MAX_UNCUT_URLS = 8  # probing URLs is slow, so stop after this many if none of them looks trimmed
CACHE_VERSION = 2  # version 1 holds durations that were not checked against the packets


class Verdict(Enum):
    CUT = auto()
    UNCUT = auto()
    UNCLEAR = auto()


def may_be_precut(segment: Segment | None, duration: float | None) -> bool:
    """Return whether a file of `duration` seconds may already be trimmed to `segment`.

    The segment must start after 0 s and end after the file ends. It must also be at least as long as the file, or start
    after the file ends.
    """
    if segment is None or not segment.start or segment.end is None or duration is None:
        return False
    is_long_enough = segment.end - segment.start >= duration - TOLERANCE_SECONDS
    return segment.end > duration + TOLERANCE_SECONDS and (is_long_enough or segment.start >= duration)


def _has_length(segment: Segment, duration: float) -> bool:
    return segment.end is not None and abs(segment.end - segment.start - duration) <= TOLERANCE_SECONDS


def get_duration(source: MediaSource) -> float | None:
    """Return the declared duration in seconds, or the end of the packets if that is later. Selects no stream."""
    from ...media.containers.media_file import MediaFile  # imports the FFmpeg libraries

    end = source.container.checked_end_seconds if isinstance(source, MediaFile) else source.video.end_seconds
    return None if end is None else float(end)


class _Duration(NamedTuple):
    key: int
    seconds: float | None


class PrecutDetector:
    """Decides which files of a table are already trimmed to their time ranges. Caches their durations on disk."""

    def __init__(self, table: str, source_fps: float | None) -> None:
        self._source_fps = source_fps
        self._cache = TableCache(cache_folder() / "durations" / short_hash(table), "files", _Duration)
        self._durations: dict[str, float | None] = {}
        self._segments = defaultdict[str, set[Segment]](set)
        self._has_found_clip = False
        self._num_urls = 0
        self._measured_archives = set[str]()

    def add_row(self, path: str, segment: Segment | None) -> None:
        if segment is not None:
            self._segments[path].add(segment)

    def measure_row(self, path: str, segment: Segment | None) -> float | None:
        """Return a file's duration in seconds, or None if it is unknown.

        If the row's time range starts at 0 or has no end, the duration is not needed, and None is returned.
        """
        if segment is None or not segment.start or segment.end is None:
            return None
        duration = self._measure_once(path)
        self._has_found_clip |= may_be_precut(segment, duration)
        return duration

    def _measure_once(self, path: str) -> float | None:
        if path not in self._durations:
            if is_remote(path):
                self._num_urls += 1
                if self._num_urls > MAX_UNCUT_URLS and not self._has_found_clip:
                    return None
            self._measure_archive(path)
            self._durations[path] = self._look_up(path)
        return self._durations[path]

    def judge(self, path: str, segment: Segment | None, duration: float | None) -> Verdict:
        """Decide whether a file is already trimmed to its time range. Call `add_row` for all rows first.

        `_votes` counts how many files of the table look cut (trimmed) or uncut when each is judged alone.
        """
        if not may_be_precut(segment, duration) or len(self._segments[path]) > 1:
            return Verdict.UNCUT
        assert segment is not None and segment.end is not None and duration is not None
        if _has_length(segment, duration):
            # The file is as long as the range. Treat it as trimmed, unless the range starts inside the file and the
            # table has more untrimmed files than trimmed files.
            is_cut = segment.start >= duration or self._votes[Verdict.CUT] >= self._votes[Verdict.UNCUT]
        else:
            # A trimmed clip may be shorter than its range if the full video ended early. Assume this only if most files
            # of the table are trimmed.
            is_short = duration < segment.end - segment.start
            is_cut = is_short and self.are_most_files_cut()
        return Verdict.CUT if is_cut else Verdict.UNCLEAR

    def are_most_files_cut(self) -> bool:
        return self._votes[Verdict.CUT] > self._votes.total() / 2

    def list_longer_files(self) -> list[str]:
        """In a table of mostly cut files, return the files that are too long to be recognized as cut.

        A file is "cut" if it is already trimmed to the time range in its row.

        A clip that was cut at a keyframe is longer than its range, so it looks the same as a short uncut video.
        """
        # `_votes` counts the files that look cut or uncut. Stop if no file looks cut, or if more files look uncut.
        if not self._has_found_clip or self._votes[Verdict.CUT] < max(1, self._votes[Verdict.UNCUT]):
            return []
        paths = []
        for path, segments in self._segments.items():
            if len(segments) > 1:
                continue
            (segment,) = segments
            duration = self.measure_row(path, segment)
            if duration is not None and not may_be_precut(segment, duration):
                paths.append(path)
        return paths

    @cached_property
    def _votes(self) -> Counter[Verdict]:
        """The number of files that look cut, uncut or unclear when each file is considered alone."""
        votes = Counter[Verdict]()
        for path, segments in self._segments.items():
            vote = self._judge_file_alone(path, segments)
            if vote is not None:
                votes[vote] += 1
        self.save()
        return votes

    def _judge_file_alone(self, path: str, segments: set[Segment]) -> Verdict | None:
        """Guess from one file's duration and time ranges whether it is already trimmed.

        Returns None if the file is unreadable, or if its range would fit both a trimmed and an untrimmed file.
        """
        if len(segments) > 1:  # a trimmed file would have only one range
            return Verdict.UNCUT
        (segment,) = segments
        if segment.end is None:
            return None
        duration = self._measure_once(path)
        if duration is None:
            return None
        if may_be_precut(segment, duration):  # the range ends after the file does
            return Verdict.CUT if _has_length(segment, duration) else Verdict.UNCLEAR
        covers_file = segment.start == 0 and segment.end >= duration
        if covers_file or _has_length(segment, duration):
            return None
        return Verdict.UNCUT

    def save(self) -> None:
        self._cache.save()

    def _measure_archive(self, path: str) -> None:
        """If `path` is in a compressed archive, measure all of its videos now, so that it is decompressed only once."""
        archive = get_holding_file(path)
        if archive not in self._measured_archives and find_sequential_archive(path) is not None:
            self._measured_archives.add(archive)
            for video in expand_archive(Video(archive), warns=False):
                self._durations[video.path] = self._look_up(video.path)

    def _look_up(self, path: str) -> float | None:
        try:
            return self._measure(path, identify(path))
        except (MediaError, OSError) as error:  # the error is reported later, when the video is read
            log.debug("The duration is unknown: %s", error)
            return None

    def _measure(self, path: str, identity: Identity) -> float | None:
        version = identity.address, identity.size_bytes, identity.modified_ns, self._source_fps, CACHE_VERSION
        key = int(short_hash(repr(version), 16), 16)
        duration = self._cache.get(key)
        if duration is None:
            with open_source(path, fps=self._source_fps, identity=identity) as source:
                duration = _Duration(key, get_duration(source))
            self._cache.add(duration)
        return duration.seconds
