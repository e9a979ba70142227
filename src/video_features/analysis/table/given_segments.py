"""Matches the rows of the user's segment table with the videos of a run."""

from __future__ import annotations

import logging
import math
from collections import defaultdict
from collections.abc import Sequence
from functools import cache
from pathlib import PurePath

from ...errors import SettingsError, escape_unprintable, pluralize
from ...media.timeline.segments import Segment
from ...outputs.segments import SegmentRow
from ...storage.locations import canonical_location, display_location
from .saved_videos import SavedRun

log = logging.getLogger(__name__)


def match_rows(run: SavedRun, rows: Sequence[SegmentRow]) -> dict[int, list[int]]:
    """Return the indices of the rows of each video, by the video's index. Warns about rows without features.

    A row names its video by path, or by file name or stem alone. Raises SettingsError if that is ambiguous.
    """
    by_path, by_name = defaultdict[str, list[int]](list), defaultdict[str, list[int]](list)
    for index, video in enumerate(run.videos):
        by_path[video.path].append(index)
        for name in {PurePath(video.path).name, PurePath(video.path).stem}:
            by_name[name].append(index)

    @cache
    def find_videos(path: str) -> list[int]:
        found = by_path.get(path) or by_path.get(display_location(canonical_location(path))) or by_name.get(path, [])
        if len(paths := {run.videos[index].path for index in found}) > 1:
            raise SettingsError(f"{path} may be {' or '.join(sorted(paths)[:2])}; give full paths, or --video-root")
        return found

    matched, unmatched = defaultdict[int, list[int]](list), list[str]()
    for number, row in enumerate(rows):
        if candidates := find_videos(row.path):  # several if time ranges of the video were extracted separately
            matched[max(candidates, key=lambda index: _rate_fit(run.videos[index].segment, row))].append(number)
        else:
            unmatched.append(row.path)
    if unmatched:
        example = escape_unprintable(display_location(unmatched[0]))
        if not matched:
            raise SettingsError(
                f"{run.name} has none of the table's videos, such as {example}, but paths such as "
                f"{run.videos[0].path}; correct the paths or --video-root"
            )
        count = pluralize(len(unmatched), "row")
        log.warning("%s has no features for %s, such as %s: the added cells are empty", run.name, count, example)
    return matched


def _rate_fit(segment: Segment | None, row: SegmentRow) -> float:
    """Return the seconds by which an extracted time range overlaps a row."""
    segment = segment or Segment()
    end = min(float(segment.end or math.inf), row.end_seconds or math.inf)
    return end - max(float(segment.start), row.start_seconds or 0)
