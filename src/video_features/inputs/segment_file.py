"""The table or label file that the `segments` setting points to.

The file itself is parsed in `tables/`: `table_readers.py` reads the rows, and `cells.py` the times.
"""

from __future__ import annotations

import os
from collections import defaultdict
from pathlib import PurePath

from ..errors import MediaError, SettingsError
from ..media import MediaSource
from ..media.timeline.segments import Segment
from ..results.vectors import SEGMENTING_FEATURES
from ..storage.atomic_write import short_hash
from ..storage.locations import canonical_location, display_location
from .tables.label_files import video_stems
from .video_lists import read_segments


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
        for video in videos:
            is_name = self.is_label_file or (
                PurePath(video.path).name == video.path and not os.path.lexists(video.path)
            )
            address = video.path if is_name else display_location(canonical_location(video.path))
            self._segments[address].append(video.segment or Segment())
        self.name = f"table {short_hash(str(sorted(video.location for video in videos)), 16)}"

    def get_segments(self, source: MediaSource) -> list[Segment]:
        path = PurePath(source.location)
        if self.is_label_file:
            if self.fits_any_video or {path.name, path.stem} & {*video_stems(self._file)}:
                return [segment for segments in self._segments.values() for segment in segments]
            raise MediaError(
                f"{source.location}: segments={self._file} names no video, so among several it applies only to the one "
                "with the same stem; give this video alone, or use a table with a path column"
            )
        names = dict.fromkeys((display_location(source.identity.address), path.name, path.stem))
        if matches := [segment for name in names for segment in self._segments.get(name, ())]:
            return matches
        raise MediaError(
            f"{source.location}: segments={self._file} has no row with its path, or with its name alone; "
            "add one, or leave the video out"
        )
