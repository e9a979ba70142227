"""Expands paths, folders and glob patterns into videos."""

import logging
import os
import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any, cast

import numpy as np

from ..errors import (
    SettingsError,
    short_repr,
)
from ..media import Source, as_source
from ..media.file_kinds import AUDIO_SUFFIXES, VIDEO_SUFFIXES
from ..media.identification.identity import Frames
from ..media.sources.memory_sources import MemoryVideo
from ..media.sources.source_paths import source_or_member_exists
from ..media.video_spec import EXPECTED_SOURCE, Video
from ..messages import Message, to_message
from ..outputs.segments import SegmentRow
from ..storage.paths.locations import (
    EMPTY_PATH_MESSAGE,
    URL_PREFIX,
    Location,
    absolute_path,
    display_location,
    is_glob,
)
from ..storage.paths.member_paths import has_archive_suffix, list_later_parts
from .scanning.archive_scan import (
    ScannedArchive,
    expand_seekable,
    is_archive_or_folder_in_one,
)
from .scanning.bucket_scan import expand_remote_folder, expand_remote_glob, is_remote_folder
from .scanning.folder_scan import expand_path
from .scanning.lerobot_notice import DatasetNotice
from .tables.lerobot import EpisodeCells, EpisodeSelector

log = logging.getLogger(__name__)

BRACE_RANGE = re.compile(r"\{(\d+)\.\.(\d+)\}")
MAX_BRACE_RANGE = 1_000_000


VideoInputs = Source | Frames | Video | Iterable[Source | Frames | Video | SegmentRow] | Mapping[str, Source | Frames]


def unpack_column(paths: VideoInputs) -> VideoInputs:
    """Return a NumPy or Arrow array of paths as a list, and any other input unchanged."""
    if isinstance(paths, np.ndarray) and paths.ndim == 1 and paths.dtype.kind in "OTU":  # objects or strings
        return paths.tolist()
    is_arrow_array = hasattr(paths, "to_pylist") and hasattr(paths, "null_count")
    return cast(Any, paths).to_pylist() if is_arrow_array else paths


def collect_videos(
    paths: VideoInputs,
    pattern: str | None = None,
    output_path: Location | None = None,
    *,
    recursive: bool = False,
    warns: bool = True,
) -> list[Video]:
    """Return the videos of `iter_videos` without duplicates."""
    expanded = iter_videos(paths, pattern, output_path, recursive=recursive, warns=warns)
    if isinstance(paths, (str, os.PathLike)) or (isinstance(paths, (list, tuple)) and len(paths) == 1):
        # A single input cannot produce duplicates.
        return list(expanded)
    videos: dict[tuple[object, ...], Video] = {}
    for video in expanded:
        videos.setdefault(video.key(), video)
    return list(videos.values())


def iter_videos(
    paths: VideoInputs,
    pattern: str | None = None,
    output_path: Location | None = None,
    *,
    recursive: bool = False,
    warns: bool = True,
) -> Iterator[Video]:
    """Lazily expand the `paths` of `extract` into videos. See `expand_path` for the other arguments.

    Args:
        warns: Whether to warn if `pattern` applies to no input, or a scan meets a LeRobot dataset.

    Raises:
        SettingsError: No file in a folder or a LeRobot dataset matches `pattern`, or a URL glob matches nothing.
    """
    inputs = as_source(paths)
    is_pattern_unused = warns and pattern is not None
    if isinstance(inputs, Mapping):
        yield from (Video(source, id=name) for name, source in inputs.items())
    elif isinstance(inputs, np.ndarray | MemoryVideo):
        yield _name_in_memory(Video(inputs), "array")
    elif not isinstance(inputs, (Video, os.PathLike, Iterable)):
        raise SettingsError(f"expected {EXPECTED_SOURCE}, or several, found {short_repr(inputs)}")
    else:
        items = [inputs] if isinstance(inputs, (str, os.PathLike, Video)) else inputs
        later_parts = set[str]()  # the parts after the first of each split archive, which are not separate inputs
        episodes, notice = EpisodeSelector(pattern), DatasetNotice()
        for index, item in enumerate(items):
            if isinstance(item, Video) and isinstance(item.columns, EpisodeCells) and item.columns.file is not None:
                is_pattern_unused = False
                if episodes.select(item.columns.file, item.columns.camera):
                    yield item
                continue
            videos = _expand_input(item, index, pattern, output_path, recursive)
            if warns and isinstance(item, (str, os.PathLike)):
                notice.check(os.fspath(item), videos)
            if is_pattern_unused and _takes_pattern(item, videos, recursive):
                is_pattern_unused = False
            yield from _expand_archives(_drop_later_parts(videos, later_parts), pattern)
        episodes.check_any_selected()
    if is_pattern_unused:
        cause = Message(
            "{pattern} has no effect, because no input is a folder, an archive or a LeRobot dataset", pattern=pattern
        )
        log.warning(to_message(cause, hints=["remove it, or pass the folder in place of its files"]))


def _takes_pattern(item: object, videos: list[Video], recursive: bool) -> bool:
    """Return whether `pattern` selects within an input. `videos` is the result of `_expand_input`."""
    if isinstance(item, (str, os.PathLike)):
        location = os.fspath(item)
        if _is_brace_range(location):
            location = _expand_brace_range(location)[0]
        if list_given_folders(location, recursive=recursive):
            return True
    return any(map(is_archive_or_folder_in_one, videos))


def _drop_later_parts(videos: list[Video], later_parts: set[str]) -> list[Video]:
    """Keep only the first part of each split archive. `later_parts` collects the other parts, across calls."""
    kept = []
    for video in videos:
        path = video.path
        if path not in later_parts:
            later_parts.update(list_later_parts(path))
            kept.append(video)
    return kept


def _expand_archives(videos: list[Video], pattern: str | None) -> Iterator[Video]:
    """Replace each archive that allows random access with its videos. `videos` all come from one input path."""
    # A folder's only archive is treated as if the user had passed it, so it is an error if it has no videos.
    if len(videos) == 1 and isinstance(videos[0], ScannedArchive):
        videos = [Video(videos[0].source)]
    has_videos = False
    for video in videos:
        for expanded in expand_seekable(video, pattern):
            has_videos = True
            yield expanded
    # No archive has videos. Yield the first archive, so that opening it reports an error.
    if videos and not has_videos:
        yield Video(videos[0].source)


def _name_in_memory(video: Video, default: str) -> Video:
    if not video.is_in_memory:
        return video
    return replace(video, id=getattr(video.source, "name", "") or default)


def _to_scanned_video(path: str | Path) -> Video:
    return ScannedArchive(path) if has_archive_suffix(str(path)) else Video(path)


def _expand_input(
    item: Source | Video | SegmentRow, index: int, pattern: str | None, output_path: Location | None, recursive: bool
) -> list[Video]:
    """Expand one input into videos and archives. An unnamed array is called `array_{index}`."""
    if isinstance(item, Video):
        return [item]
    if isinstance(item, SegmentRow):
        return [item.to_video()]
    if not isinstance(item, (str, os.PathLike)):
        return [_name_in_memory(Video(item), f"array_{index}")]
    if isinstance(item, str) and not item.strip():
        raise SettingsError(EMPTY_PATH_MESSAGE)
    location = os.fspath(item)
    if _is_brace_range(location):
        paths = _expand_brace_range(location)
        return [video for path in paths for video in _expand_input(path, index, pattern, output_path, recursive)]
    # `scanned` lists the files of a folder or a glob, and is None for a single video.
    scanned = _scan_location(location, pattern, output_path, recursive)
    return [Video(item)] if scanned is None else list(map(_to_scanned_video, scanned))


def _scan_location(
    location: str, pattern: str | None, output_path: Location | None, recursive: bool
) -> Sequence[Path | str] | None:
    """Return the inputs of a local or remote folder or glob, or None if the location is a single video."""
    if is_glob(location):
        return expand_remote_glob(location)
    if recursive and is_remote_folder(location):
        return expand_remote_folder(location, pattern)
    if URL_PREFIX.match(location):
        return None
    return expand_path(Path(location), pattern, output_path, recursive=recursive)


def _is_brace_range(location: str) -> bool:
    """Return True for a range such as `shard-{000..009}.tar`, unless a file has exactly this name."""
    return "{" in location and BRACE_RANGE.search(location) is not None and not source_or_member_exists(location)


def _expand_brace_range(location: str) -> list[str]:
    """Expand the first range as a shell does: `{08..10}.tar` is `08.tar`, `09.tar` and `10.tar`."""
    before, first, last, after = BRACE_RANGE.split(location, maxsplit=1)
    if not 0 <= int(last) - int(first) < MAX_BRACE_RANGE:
        raise SettingsError(f"{display_location(location)}: expected an ascending range of at most {MAX_BRACE_RANGE:,}")
    return [f"{before}{number:0{len(first)}d}{after}" for number in range(int(first), int(last) + 1)]


def list_given_paths(paths: VideoInputs) -> list[str]:
    """Return the inputs that are plain paths or URLs. For an iterator, return [] without consuming it."""
    items = paths if isinstance(paths, (list, tuple)) else [paths]
    return [os.fspath(item) for item in items if isinstance(item, (str, os.PathLike))]


def list_given_folders(paths: VideoInputs, *, recursive: bool) -> list[Location]:
    """Return the input folders as absolute paths. With `recursive`, also return the URLs of remote folders."""
    folders: list[Location] = []
    for path in list_given_paths(paths):
        if recursive and is_remote_folder(path):
            folders.append(path.rstrip("/"))
        elif not path.lower().endswith((*VIDEO_SUFFIXES, *AUDIO_SUFFIXES)) and os.path.isdir(path):  # noqa: PTH112
            folders.append(absolute_path(path))
    return list(dict.fromkeys(folders))
