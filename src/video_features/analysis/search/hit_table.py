"""The result of `search`, and how it is displayed: one table per query, and thumbnails in a notebook."""

import base64
import io
import logging
from collections.abc import Callable, Iterator, Sequence
from itertools import groupby
from pathlib import PurePath
from typing import TYPE_CHECKING

from PIL import Image

from ..._utils.logs import log_and_ignore
from ..._utils.text_tables import (
    ELLIPSIS,
    MAX_ROWS,
    ROWS_AT_EACH_END,
    escape_html,
    format_full_table,
    format_html_table,
)
from ...errors import VideoFeaturesError, escape_unprintable
from ...outputs.segments import SegmentRow, SegmentTable, format_path
from .hit_boxes import HitBoxes, SavedBox, identify_hit

log = logging.getLogger(__name__)

THUMBNAIL_SIZE = 192, 144  # at most
THUMBNAILS_PER_QUERY, MAX_THUMBNAILS = 5, 20  # each thumbnail takes a seek in a video
NO_HITS = "No hits."

if TYPE_CHECKING:

    class Hit(SegmentRow):
        """Declares a hit's columns for type checkers. At run time, a hit is a plain `SegmentRow`."""

        start_seconds: float
        end_seconds: float
        query: str
        rank: int
        score: float
        best_seconds: float

else:
    Hit = SegmentRow


class HitTable(SegmentTable[Hit]):
    """Search hits, which print as in `video-features search`."""

    _boxes: HitBoxes = {}  # noqa: RUF012 (`search` replaces it)

    def __repr__(self) -> str:
        return f"\n{self._describe_gap()}\n".join(map(format_hits, self._list_displayed_parts()))

    def _repr_html_(self) -> str:
        return f"<p>{self._describe_gap()}</p>".join(map(_format_html, self._list_displayed_parts()))

    def _list_displayed_parts(self) -> list[HitTable]:
        if len(self) <= MAX_ROWS:
            return [self]
        return [self[:ROWS_AT_EACH_END], self[-ROWS_AT_EACH_END:]]

    def _describe_gap(self) -> str:
        return f"{ELLIPSIS} ({len(self):,} hits in all)"


def format_hits(hits: Sequence[Hit], style_query: Callable[[str], str] = str) -> str:
    """Return one table per query."""
    tables = []
    for query, group in _group_by_query(hits):
        tables.append(f"{style_query(escape_unprintable(query))}\n{format_full_table(*_tabulate(group))}")
    return "\n\n".join(tables) or NO_HITS


def _format_html(hits: HitTable) -> str:
    sections = []
    thumbnails_left = MAX_THUMBNAILS
    for query, group in _group_by_query(hits):
        first_hits = group[: min(THUMBNAILS_PER_QUERY, thumbnails_left)]
        thumbnails_left -= len(first_hits)
        figures = "".join(_format_figure(hit, hits._boxes.get(identify_hit(hit))) for hit in first_hits)
        sections.append(f"<p><b>{escape_html(query)}</b></p><div>{figures}</div>{format_html_table(*_tabulate(group))}")
    return "".join(sections) or NO_HITS


def _format_figure(hit: Hit, box: SavedBox | None) -> str:
    """Return the best frame with a caption, as HTML. Returns "" for an audio file or an unreadable video."""
    from ...media.seeking.range_readers import read_frame_at  # most searches need no PyAV

    with log_and_ignore(VideoFeaturesError, log, "A hit has no thumbnail"):
        image = Image.fromarray(read_frame_at(hit.path, hit.best_seconds))
        image.thumbnail(THUMBNAIL_SIZE)
        if box is not None:
            box.draw(image, hit.path)
        file = io.BytesIO()
        image.save(file, "JPEG")
        caption = f"{hit.rank}. {PurePath(format_path(hit.path)).name} {_format_clock(hit.best_seconds)}"
        style = f"display: inline-block; vertical-align: top; margin: 0 8px 8px 0; width: {THUMBNAIL_SIZE[0]}px"
        return (
            f'<figure style="{style}">'
            f'<img alt="" src="data:image/jpeg;base64,{base64.b64encode(file.getvalue()).decode()}">'
            f'<figcaption style="overflow-wrap: anywhere">{escape_html(caption)}</figcaption></figure>'
        )
    return ""


def _group_by_query(hits: Sequence[Hit]) -> Iterator[tuple[str, list[Hit]]]:
    # The same words may be searched both as a text and as speech, whose hits have other columns.
    for (query, _), group in groupby(hits, lambda hit: (hit.query, tuple(hit.columns))):
        yield query, list(group)


def _tabulate(hits: Sequence[Hit]) -> tuple[list[str], list[list[str]]]:
    """Return the headers and the cells for the hits of one query."""
    extra_columns = [name for name in ("probability", "sentence", "step", "text") if name in hits[0].columns]
    is_spoken = "sentence" in extra_columns  # spoken words have no best frame
    time_columns = ["start", "end"] if is_spoken else ["start", "end", "best"]
    rows = []
    for hit in hits:
        times = [_format_clock(hit.start_seconds), _format_clock(hit.end_seconds)]
        if not is_spoken:
            times.append(_format_clock(hit.best_seconds))
        extras = [_format_extra(hit.columns[name]) for name in extra_columns]
        rows.append([str(hit.rank), format_path(hit.path), *times, f"{hit.score:.3f}", *extras])
    return ["#", "video", *time_columns, "score", *extra_columns], rows


def _format_extra(value: str | float) -> str:
    """Format a text, the index of a time step, or a probability."""
    if isinstance(value, str | int):
        return " ".join(str(value).split())
    return f"{value:.1%}" if value >= 0.001 else "<0.1%"


def _format_clock(seconds: float) -> str:
    minutes, tenths = divmod(round(10 * seconds), 600)  # a minute has 600 tenths of a second
    hours, minutes = divmod(minutes, 60)
    return f"{hours}:{minutes:02}:{tenths / 10:04.1f}" if hours else f"{minutes}:{tenths / 10:04.1f}"
