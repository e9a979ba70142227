"""Shows a segment table, such as labels or predictions, as a lane of labeled time ranges."""

from __future__ import annotations

import logging
import os
from collections import defaultdict
from collections.abc import Iterator
from dataclasses import dataclass
from functools import lru_cache
from pathlib import PurePath

from ..analysis.search.catalog_items import CatalogVideo
from ..errors import escape_unprintable, pluralize
from ..inputs.segment_tables import is_missing_cell, read_segment_table
from ..outputs.readers.index import OutputIndex
from ..outputs.segments import SegmentRow
from ..storage.locations import display_location
from .catalog import Catalog

log = logging.getLogger(__name__)

LABEL_COLUMNS = ("label", "text")  # the first that exists is written on the bars
MAX_LAYERS = 8  # further overlapping ranges are drawn over the last layer


@dataclass(frozen=True)
class LabeledRange:
    """A row of the table. The field names are JSON keys.

    Attributes:
        details: The other columns, as text.
        color: The number of the label, which is the same in all videos.
        layer: Overlapping ranges are stacked.
    """

    start: float
    end: float
    label: str
    details: str
    color: int
    layer: int


class SegmentLane:
    """The rows of a table, looked up by video. Raises SettingsError if the file cannot be read."""

    def __init__(self, file: str | os.PathLike[str]) -> None:
        table = read_segment_table(file, allow_names=True)
        self.title = escape_unprintable(PurePath(display_location(os.fspath(file))).name)
        self._label_column = next((name for name in LABEL_COLUMNS if name in table.columns), "")
        self._colors = {label: number for number, label in enumerate(dict.fromkeys(map(self._get_label, table)))}
        self._rows = defaultdict[str, list[SegmentRow]](list)
        for row in table:
            self._rows[row.path].append(row)
        self._get_rows_by_video = lru_cache(maxsize=1)(self._match_rows)

    def check_videos(self, index: OutputIndex) -> None:
        """Warn about the videos without outputs. Raises SettingsError if a path may mean several videos."""
        if unknown := [path for path, videos in index.match_paths(self._rows).items() if not videos]:
            count, example = pluralize(len(unknown), "video"), escape_unprintable(display_location(unknown[0]))
            log.warning("%s: not showing %s without saved features, such as %s", self.title, count, example)

    def iter_ranges(self, catalog: Catalog, video: CatalogVideo, video_seconds: float) -> Iterator[LabeledRange]:
        """Yield the rows of a video, ordered by their start."""
        rows = self._get_rows_by_video(catalog).get(video, [])
        layer_ends: list[float] = [0.0] * MAX_LAYERS
        for row in sorted(rows, key=lambda row: row.start_seconds or 0):
            start, end = row.start_seconds or 0, video_seconds if row.end_seconds is None else row.end_seconds
            layer = next((layer for layer, last in enumerate(layer_ends) if last <= start), MAX_LAYERS - 1)
            layer_ends[layer], label = end, self._get_label(row)
            others = [name for name in row.columns if name != self._label_column]
            details = ", ".join(f"{name} {text}" for name in others if (text := _format_cell(row, name)))
            yield LabeledRange(start, end, label, details, self._colors[label], layer)

    def _match_rows(self, catalog: Catalog) -> dict[CatalogVideo, list[SegmentRow]]:
        by_video = defaultdict[CatalogVideo, list[SegmentRow]](list)
        for path, match in catalog.index.match_all(self._rows).items():
            videos = {catalog.get_video_for(saved) for saved in match.videos}
            if len(videos) == 1:  # a running extraction can make a name ambiguous
                by_video[videos.pop()] += self._rows[path]
        return by_video

    def _get_label(self, row: SegmentRow) -> str:
        return _format_cell(row, self._label_column)


def _format_cell(row: SegmentRow, column: str) -> str:
    value = row.columns.get(column)
    if is_missing_cell(column, value):
        return ""
    if column in LABEL_COLUMNS and column in row.written_as:
        return row.written_as[column]
    return str(round(value, 3) if isinstance(value, float) else value)
