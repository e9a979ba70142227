"""Assigns the rows of the user's segment table to saved videos."""

from __future__ import annotations

import logging
import math
from collections import defaultdict
from collections.abc import Sequence

from ...errors import SettingsError, escape_unprintable, pluralize
from ...media.timeline.segments import Segment
from ...outputs.readers.index import OutputIndex
from ...outputs.readers.saved_videos import SavedVideo
from ...outputs.segments import SegmentRow
from ...storage.locations import display_location

log = logging.getLogger(__name__)


def assign_rows(index: OutputIndex, rows: Sequence[SegmentRow]) -> dict[SavedVideo, list[int]]:
    """Return the indices of the rows of each video. Warns about rows without features."""
    videos = index.match_paths(row.path for row in rows)
    matched, unmatched = defaultdict[SavedVideo, list[int]](list), list[str]()
    for number, row in enumerate(rows):
        if candidates := videos[row.path]:  # several if time ranges of the video were extracted separately
            matched[max(candidates, key=lambda video: _rate_fit(video.segment, row))].append(number)
        else:
            unmatched.append(row.path)
    if unmatched:
        example = escape_unprintable(display_location(unmatched[0]))
        if not matched:
            raise SettingsError(
                f"{index.name} has none of the table's videos, such as {example}, but paths such as "
                f"{index.videos[0].path}; correct the paths or --video-root"
            )
        count = pluralize(len(unmatched), "row")
        log.warning("%s has no features for %s, such as %s: the added cells are empty", index.name, count, example)
    return matched


def _rate_fit(segment: Segment | None, row: SegmentRow) -> float:
    """Return the seconds by which an extracted time range overlaps a row."""
    segment = segment or Segment()
    end = min(float(segment.end or math.inf), row.end_seconds or math.inf)
    return end - max(float(segment.start), row.start_seconds or 0)
