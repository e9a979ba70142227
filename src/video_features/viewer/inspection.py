"""What the listing of a folder does not show: damaged outputs, replaced videos, and durations that were not saved."""

import logging
import math
import threading
import time
from collections.abc import Callable, Iterable
from pathlib import Path

from .._utils.logs import log_and_ignore
from ..analysis.search.folder_items import FeatureItem, VideoItem
from ..errors import DamagedError, MediaError, OutputError
from ..media import open_source
from ..media.source import PLAYBACK_READ_OPTIONS
from ..media.sources.source_paths import stat_source
from ..outputs.readers.videos.relation import Relation
from ..outputs.readers.videos.saved_videos import SavedVideo
from ..results.lanes import LaneBuilder
from ..storage.atomic_write import short_hash
from .transcoding import IMAGE_FOLDER_FPS

log = logging.getLogger(__name__)

DAMAGED_OUTPUT = "damaged; to repair it, repeat its run with `video-features extract --verify`"
INSPECTION_SECONDS = 0.3  # per snapshot; later snapshots inspect the rest of a large folder
MAX_HASHED_BYTES = 1 << 28  # a snapshot cannot wait until a larger video is hashed
MAX_LOADED_VALUES = 1 << 20  # a larger output is loaded only if it is memory-mapped


class Inspector:
    """Opens each output, and each video without a saved duration, once. The snapshots of a folder share the results."""

    def __init__(self) -> None:
        self._damage: dict[str, str] = {}  # by the output's version; "" if it is intact
        self._seconds: dict[tuple[str, str], float] = {}  # by the video's location and file version
        # By the output's version, the file, its size and time, and whether it was hashed in full.
        self._relations: dict[tuple[str, str, str, bool], Relation] = {}
        self._measuring = threading.Lock()  # held while all durations are measured

    def get_damage(self, item: FeatureItem) -> str:
        """Return the damage that has been found in an output so far, or ""."""
        return self._damage.get(item.version, "")

    def find_damage(self, item: FeatureItem) -> str:
        """Open an output now, and return its damage, or ""."""
        self._damage[item.version] = _describe_damage(item)
        return self._damage[item.version]

    def inspect(self, videos: Iterable[VideoItem], should_open: Callable[[FeatureItem], bool]) -> None:
        """Fill in the videos' `seconds` and `unusable`, as far as `INSPECTION_SECONDS` allow."""
        deadline = time.monotonic() + INSPECTION_SECONDS
        for video in videos:
            has_time = time.monotonic() < deadline
            for item in video.features:
                if has_time and item.version not in self._damage:
                    self._damage[item.version] = _describe_obvious_damage(item) if should_open(item) else ""
                if damage := self.get_damage(item):
                    video.mark_unusable(item, damage)
            if not _needs_measuring(video):
                continue
            if has_time and not self._measuring.locked():
                self._measure_once(video)
            seconds = self._seconds.get(_get_duration_key(video))
            if seconds is not None:
                video.seconds, video.has_duration = seconds, True

    def start_measuring(self, videos: Iterable[VideoItem]) -> None:
        """Measure all missing durations in the background, unless that has begun. `inspect` fills them in."""
        if self._measuring.acquire(blocking=False):
            threading.Thread(target=self._measure_all, args=(videos,), name="durations", daemon=True).start()

    def _measure_all(self, videos: Iterable[VideoItem]) -> None:
        try:
            for video in filter(_needs_measuring, videos):
                self._measure_once(video)
        finally:
            self._measuring.release()

    def _measure_once(self, video: VideoItem) -> None:
        key = _get_duration_key(video)
        if key not in self._seconds:
            self._seconds[key] = _measure_seconds(video)

    def is_of_replaced_video(self, item: FeatureItem, video: SavedVideo, deadline: float | None = None) -> bool:
        """Return whether an output's video has been replaced. The file is read again only after it has changed.

        With a `deadline`, only samples of a large file are compared, and those of any file once it has passed.
        """
        if item.metadata is None:
            return False
        path = video.sources[0].replaced_copy or video.path
        version = item.version, path, _stat_file_version(path)
        in_full = deadline is None or (*version, True) in self._relations
        if deadline is not None and time.monotonic() < deadline:
            in_full |= (item.metadata.source.size_bytes or 0) <= MAX_HASHED_BYTES
        key = *version, in_full
        if key not in self._relations:
            self._relations[key] = video.relate_output(item.output, path, in_full=in_full)
        return self._relations[key] is Relation.REPLACED


def _needs_measuring(video: VideoItem) -> bool:
    return bool(video.features) and not video.has_duration


def _get_duration_key(video: VideoItem) -> tuple[str, str]:
    return video.location, get_file_version(video)


def get_file_version(video: VideoItem) -> str:
    """Return a text that changes when a video is replaced. Its features, if it has any, describe the current file."""
    source = next((item.metadata.source for item in video.features if item.metadata), None)
    if source is not None:
        return short_hash(f"{source.size_bytes} {source.modified_ns}", 8)
    return _stat_file_version(video.location)


def _stat_file_version(location: str) -> str:
    with log_and_ignore((OSError, ValueError), log, "A video has no file version"):
        status = stat_source(location)
        return short_hash(f"{status.st_size} {status.st_mtime_ns}", 8)
    return ""


def get_video_seconds(video: VideoItem) -> float:
    """Return a video's duration, without waiting for its inspection; 0 if unknown."""
    return video.seconds if video.has_duration else _measure_seconds(video)


def _measure_seconds(video: VideoItem) -> float:
    """Return the duration of the local file's frames, or else the saved duration, or else the end of the features."""
    if video.path is not None:
        with (
            log_and_ignore(MediaError, log, "Taking the duration from the features"),
            open_source(video.location, fps=video.fps or IMAGE_FOLDER_FPS) as source,
        ):
            source.warnings.is_quiet = True  # the extraction reports them
            end = source.frame_track(PLAYBACK_READ_OPTIONS).end_seconds
            return max(video.seconds, float(end or source.read_frame_times(PLAYBACK_READ_OPTIONS).end))
    if video.seconds:
        return video.seconds
    ends = [0.0]
    for item in video.features:
        # Skip features that are damaged, empty or without timestamps.
        with log_and_ignore((OutputError, ValueError), log, "A feature gives no duration"):
            ends.append(LaneBuilder(item.output.load()).end_seconds)
    return max(ends)


def _describe_obvious_damage(item: FeatureItem) -> str:
    """Like `_describe_damage`, but of a large local output, only compare the file sizes with the sidecar."""
    output, metadata = item.output, item.metadata
    if metadata is None:  # nothing says what the files should hold
        return ""
    if output.suffix == ".npy" or sum(map(math.prod, metadata.shapes.values())) <= MAX_LOADED_VALUES:
        return _describe_damage(item)
    saved_sizes = metadata.bytes or {}
    with log_and_ignore(OSError, log, "Cannot inspect %s", output.name):
        for file in output.files:
            path = Path(str(file))
            if path.suffix == output.suffix and saved_sizes.get(path.name) not in (None, path.stat().st_size):
                return DAMAGED_OUTPUT
    return ""


def _describe_damage(item: FeatureItem) -> str:
    try:
        item.output.load()
    except DamagedError:  # the video's timeline has the details
        return DAMAGED_OUTPUT
    except OutputError as error:  # such as a denied permission, which the video's timeline reports
        log.debug("Cannot inspect %s: %s", item.output.name, error)
    return ""
