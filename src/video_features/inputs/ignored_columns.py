"""Warns if rows of a video list get identical features because they differ only in unused columns.

For example, two rows may have the same video and time range, and the bounding boxes of two different animals.
"""

import logging
from collections import OrderedDict
from collections.abc import Mapping
from typing import Any

from ..media.video_spec import Video, has_empty_range
from ..messages import Hint, to_message

log = logging.getLogger(__name__)

MAX_REMEMBERED_ROWS = 10_000  # a streamed list may have millions


class IgnoredColumnCheck:
    """Warns once if rows with the same video and time range have different cells, apart from their `id`."""

    def __init__(self) -> None:
        self._rows: OrderedDict[object, Mapping[str, Any]] = OrderedDict()
        self._has_warned = False

    def add(self, video: Video, cells: Mapping[str, Any] | None) -> None:
        """Record a table row. Warn once if a previous row has the same video and time range but different cells."""
        if self._has_warned or not cells or video.is_in_memory or has_empty_range(video):
            return
        earlier_cells = self._rows.setdefault((video.path, video.start_seconds, video.end_seconds), cells)
        if len(self._rows) > MAX_REMEMBERED_ROWS:
            self._rows.popitem(last=False)  # forget the oldest row
        if earlier_cells is cells:  # the first row with this video and time range
            return
        # Compare the cells as text, since a cell may be NaN or an array.
        differing_columns = [
            name for name in cells if name != "id" and str(cells[name]) != str(earlier_cells.get(name))
        ]
        if differing_columns:
            self._has_warned = True
            cause = f"{video.location}: rows differ only in ignored columns ({', '.join(differing_columns)})"
            hints = [Hint("{box} selects one region for all rows, and a VideoModel can read each row's columns")]
            log.warning(to_message(f"{cause}, so they get the same features", hints=hints))
