"""The table or label file that the `segments` setting points to.

The file itself is parsed in `tables/`: `table_readers.py` reads the rows, and `cells.py` the times.
"""

from __future__ import annotations

import logging
import os
from collections import defaultdict
from collections.abc import Iterable, Sequence
from pathlib import PurePath

from ..errors import MediaError, SettingsError, escape_unprintable
from ..media import MediaSource
from ..media.timeline.segments import Segment
from ..media.video_spec import Video
from ..outputs.readers.saved_videos import SavedVideo, split_path
from ..outputs.readers.video_names import Match, VideoNames, describe_file, list_stems
from ..results.vectors import SEGMENTING_FEATURES
from ..storage.atomic_write import short_hash
from ..storage.locations import canonical_location, display_location, is_remote
from .tables.label_files import video_stems
from .video_lists import read_segments

log = logging.getLogger(__name__)


class SegmentFile:
    """The time ranges in a table or label file, looked up by video.

    Attributes:
        is_label_file: The file names no video, like subtitles.
        fits_any_video: Its segments apply to whichever video is given.
    """

    def __init__(self, file: str, source_fps: float | None = None) -> None:
        try:
            videos, self.is_label_file = read_segments(file, source_fps)
        except SettingsError as error:
            expected = f"; expected {', '.join(SEGMENTING_FEATURES)}, or a table of path, start_seconds and end_seconds"
            raise SettingsError(f"{error}{'' if 'start_seconds' in str(error) else expected}") from None
        if not videos:
            raise SettingsError(f"segments={file}: has no segments")
        self.fits_any_video = self.is_label_file
        self._file, self._segments = file, defaultdict[str, list[Segment]](list)
        self._names_by_stem = defaultdict[str, set[str]](set)
        self._names_by_ending = defaultdict[tuple[str, str], set[str]](set)  # by folder name and stem
        for video in videos:
            self._segments[_resolve_name(video.path)].append(video.segment or Segment())
        for name in self._segments:
            for stem in list_stems(name):
                self._names_by_stem[stem].add(name)
                self._names_by_ending[_get_folder_name(name), stem].add(name)
        self.name = f"table {short_hash(str(sorted(video.location for video in videos)), 16)}"

    def check_unambiguous(self, videos: Iterable[Video]) -> None:
        """Raise SettingsError if a row may mean several videos of a run."""
        if self.is_label_file:
            return
        paths = dict.fromkeys(display_location(canonical_location(video.path)) for video in videos)
        for name, match in self._match(list(map(describe_file, paths))).items():
            try:
                match.check_unambiguous(name)
            except SettingsError as error:
                raise SettingsError(f"segments={self._file}: {error}") from None

    def _match(self, files: Sequence[SavedVideo]) -> dict[str, Match]:
        """Match the names that may mean these files. In some datasets, every file is named `video.mp4`."""
        names = set[str]()
        for file in files:
            stems = {stem for path in (file.path, *file.former_paths) for stem in list_stems(path)}
            folder = _get_folder_name(file.path)
            is_folder_listed = any((folder, stem) in self._names_by_ending for stem in stems)
            for stem in stems:
                if is_folder_listed:
                    names.update(*(self._names_by_ending.get((one, stem), ()) for one in (folder, "")))
                else:
                    names.update(self._names_by_stem.get(stem, ()))
        return VideoNames(files).match_all(sorted(names))

    def get_segments(self, source: MediaSource) -> list[Segment]:
        path = PurePath(source.location)
        if self.is_label_file:
            if self.fits_any_video or {path.name, path.stem} & {*video_stems(self._file)}:
                return [segment for segments in self._segments.values() for segment in segments]
            raise MediaError(
                f"{source.location}: segments={self._file} names no video, so among several it applies only to the one "
                "with the same stem; give this video alone, or use a table with a path column"
            )
        matches = self._match([describe_file(display_location(source.identity.address), source.location)])
        names = [name for name, match in matches.items() if match.videos]
        foreign = [display_location(name) for name in names if matches[name].is_foreign]
        if len(foreign) > 1:
            raise MediaError(
                f"{source.location}: {foreign[0]} and {foreign[1]} in segments={self._file} may both be this video; "
                "use its path, and remove the other's rows"
            )
        if foreign:
            log.warning("%s: using the segments of %s", *map(escape_unprintable, (source.location, foreign[0])))
        if names:
            return [segment for name in names for segment in self._segments[name]]
        raise MediaError(
            f"{source.location}: segments={self._file} has no row with its path, the end of its path or its name; "
            "add one, or leave the video out"
        )


def _get_folder_name(path: str) -> str:
    return "".join(split_path(path)[-2:-1])


def _resolve_name(name: str) -> str:
    """Make the path of an existing file absolute, because workers may have another working directory."""
    return display_location(canonical_location(name)) if is_remote(name) or os.path.isfile(name) else name  # noqa: PTH113
