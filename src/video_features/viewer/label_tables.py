"""The tables of `--segments`: their lanes, label counts and mistakes. The scripts in static/ read their JSON keys."""

import logging
import math
import os
import re
import threading
from collections import Counter, defaultdict
from collections.abc import Callable, Hashable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from itertools import groupby
from operator import attrgetter
from pathlib import Path, PurePath
from typing import Any, NamedTuple

import numpy as np

from .._utils.hints import render
from ..analysis.search.folder_items import VideoItem
from ..errors import SettingsError, escape_unprintable, pluralize
from ..inputs.segment_tables import build_segment_table, is_missing_cell
from ..inputs.tables.columns import find_column
from ..inputs.tables.precut import may_be_precut
from ..inputs.video_lists import iter_annotated_videos
from ..media.timeline.segments import MAX_ROUNDING_SECONDS, is_empty_range
from ..outputs.segments import SegmentRow, parse_cell
from ..results.time_ranges import ROUNDING_TOLERANCE_SECONDS
from ..settings.column_map import ColumnMap
from ..storage.paths.locations import display_location
from .extracted_ranges import TIME_DECIMALS
from .folder_contents import FolderContents
from .inspection import get_video_seconds
from .outdated_spans import get_content_version
from .search_api import JsonObject

log = logging.getLogger(__name__)

LABEL_COLUMNS = ("label", "text")  # a range is labeled with the first of these columns that its table has
CONFIDENCE_COLUMNS = ("confidence", "probability", "score")  # likewise, the first of these orders the mistakes
MAX_LAYERS = 8  # further overlapping ranges are drawn over the last layer
MAX_EAGER_BYTES = 100_000  # about 2,000 rows; reading more would delay the first page
WHOLE_FLOAT = re.compile(r"(-?\d+)\.0+")


class LabelPair(NamedTuple):
    """The labels of a row, as the table spells them. A blank or absent label is ""."""

    true_label: str
    label: str

    @property
    def is_mistake(self) -> bool:
        return bool(self.true_label and self.label) and self.true_label != self.label


@dataclass
class Scene:
    """Adjacent rows of one video, by their numbers, and the time range that they cover together."""

    start: float
    end: float
    rows: list[int]


class LabelTable:
    """A segment table in the viewer. Raises SettingsError if it cannot be read, or if a path matches several videos.

    A large folder is served before all of it is listed. Matching the paths, and reading a large table, are then left to
    `match_videos`, whose errors are shown in the viewer.

    Args:
        title: See `name_tables`.
        colors: The labels of all tables, numbered in order of appearance. Responses have this number as `color`, for
            backward compatibility. The viewer colors a label by its `rank` instead; see `rank_labels`.
    """

    def __init__(
        self,
        file: str | os.PathLike[str],
        title: str,
        column_map: ColumnMap,
        contents: FolderContents,
        colors: dict[str, int],
    ) -> None:
        self.title = title
        self._file, self._column_map, self._colors = file, column_map, colors
        self._lock = threading.Lock()
        self._matched_videos: list[tuple[int, str, int]] = []
        self._by_video: dict[int, list[int]] = {}  # row numbers, by video id
        self._instants: dict[int, list[float]] = {}  # the sorted times of the rows without a duration, likewise
        self.label_counts = Counter[str]()  # in both label columns of those rows
        self._problem = ""
        self._hint = ""
        self._num_untimed = self._num_reversed = 0
        self._is_checked = False
        # Detecting precut clips opens every video. In a large folder, the saved durations show later if it is needed.
        self._defers_precut = not contents.is_complete and os.path.isfile(file)  # noqa: PTH113  # or a URL or a pipe
        self.rows: dict[int, SegmentRow] = {}
        if not self._defers_precut or Path(file).stat().st_size <= MAX_EAGER_BYTES:
            self._read()
        if contents.is_complete:
            self._match_rows(contents)

    def _read(self) -> None:
        precut = False if self._defers_precut else None
        candidates = () if self._column_map.excludes("label") else LABEL_COLUMNS
        entries = iter_annotated_videos(
            self._file,
            None,
            None,
            allow_names=True,
            precut=precut,
            column_map=self._column_map,
            used_columns={"labels": candidates},
            uses_instants=True,
        )
        listed = list(entries)
        table = build_segment_table([(video, row) for video, row in listed if not row.lacks_time], self._column_map)
        self.rows = dict(enumerate(row for row in table if not _is_reversed(row)))
        self._num_untimed = len(listed) - len(table)
        self._num_reversed = len(table) - len(self.rows)
        known = (*LABEL_COLUMNS, *CONFIDENCE_COLUMNS, "true_label")
        names = {name: column for name in known if (column := find_column(table.columns, name))}
        label_column = next((names[name] for name in candidates if name in names), "")
        other_columns = [name for name in table.columns if name != names.get("true_label")]
        if candidates and other_columns and not label_column:
            others = escape_unprintable(", ".join(other_columns))
            command = "`video-features view --column-map label=COLUMN`"
            self._hint = f"No column is named label or text. To use another ({others}), restart with {command}."
        has_captions = label_column.casefold() == "text"  # they are no predictions, so they cannot be mistakes
        self._columns = LabelPair("" if has_captions else names.get("true_label", ""), label_column)
        self._confidence_column = next((names[name] for name in CONFIDENCE_COLUMNS if name in names), "")
        cells = [[self._format_cell(row, column) for column in self._columns] for row in self.rows.values()]
        spellings = {label: label for pair in cells for label in reversed(pair)}
        for label in spellings:
            whole = WHOLE_FLOAT.fullmatch(label)
            if whole and whole[1] in spellings:  # pandas writes the class 1 as 1.0 in a column with blanks
                spellings[label] = whole[1]
            if label:
                self._colors.setdefault(spellings[label], len(self._colors))
        self._pairs = [LabelPair(spellings[truth], spellings[label]) for truth, label in cells]

    def match_videos(self, contents: FolderContents) -> None:
        """Assign the rows to the videos of a complete snapshot, unless the videos are the same as before."""
        videos = [(video.id, video.key, len(video.features)) for video in contents.videos.values()]
        with self._lock:
            if videos == self._matched_videos or self._problem:
                return
            try:
                if self._defers_precut and not self.rows:
                    self._read()
                self._match_rows(contents)
                if self._defers_precut and self._may_have_precut_clips(contents):
                    self._defers_precut = False
                    self._read()
                    self._match_rows(contents)
            except SettingsError as error:
                self._problem = render(error)
                log.warning("%s: %s", self.title, self._problem)
            self._matched_videos = videos

    def _match_rows(self, contents: FolderContents) -> None:
        """Fill `_by_video`. Only the first call warns about unknown paths, and raises for an ambiguous path."""
        paths = dict.fromkeys(row.path for row in self.rows.values())
        if self._is_checked:
            matches = {path: match.videos for path, match in contents.index.match_all(paths).items()}
        else:
            matches = contents.index.match_paths(paths)
            self._is_checked = True
            unknown = [path for path, videos in matches.items() if not videos]
            if unknown:
                count = pluralize(len(unknown), "video")
                example = escape_unprintable(display_location(unknown[0]))
                log.warning("%s: not showing %s without saved features, such as %s", self.title, count, example)
        ids = {path: {contents.get_video_for(video).id for video in videos} for path, videos in matches.items()}
        by_video = defaultdict[int, list[int]](list)
        for number, row in self.rows.items():
            if len(ids[row.path]) == 1:  # a running extraction can make a name ambiguous
                (video_id,) = ids[row.path]
                by_video[video_id].append(number)
        self._instants = {id: _list_instants(self.rows[row] for row in rows) for id, rows in by_video.items()}
        self._by_video = by_video
        pairs = (self._pairs[row] for rows in by_video.values() for row in rows)
        self.label_counts = Counter(label for pair in pairs for label in pair if label)

    def _may_have_precut_clips(self, contents: FolderContents) -> bool:
        firsts = ((self.rows[rows[0]], contents.videos[id]) for id, rows in self._by_video.items())
        return any(
            may_be_precut(row.to_video().segment, video.seconds)
            for row, video in firsts
            if row.start_seconds and not is_empty_range(row.start_seconds, row.end_seconds)
        )

    def summarize(self, ranks: Mapping[str, int], video_id: int | None = None) -> JsonObject:
        """Return the number of rows per label and per confusion, most frequent first, and each video's labels."""
        pairs = {
            id: [self._pairs[row] for row in rows] for id, rows in self._by_video.items() if video_id in (None, id)
        }
        totals = Counter(pair for video_pairs in pairs.values() for pair in video_pairs)
        columns = defaultdict[str, list[JsonObject]](list)
        for position, column in enumerate(LabelPair._fields):
            for label, count in Counter(pair[position] for pair in totals.elements() if pair[position]).most_common():
                color, rank = self._colors[label], ranks.get(label)
                columns[column].append({"label": label, "count": count, "color": color, "rank": rank})
        return {
            "title": self.title,
            "rows": totals.total(),
            "problem": self._problem or (self._describe_uncounted(totals.total()) if video_id is None else ""),
            "hint": self._hint,
            "columns": columns,
            "confusions": [
                {**pair._asdict(), "count": count} for pair, count in totals.most_common() if pair.is_mistake
            ],
            "videos": {id: list(dict.fromkeys(video_pairs)) for id, video_pairs in pairs.items()},
        }

    def _describe_uncounted(self, num_counted: int) -> str:
        counts = {
            "of videos without saved features": len(self.rows) - num_counted,
            "with a missing time": self._num_untimed,
            "whose end is before the start": self._num_reversed,
        }
        parts = [f"{pluralize(count, 'row')} {reason}" for reason, count in counts.items() if count]
        return f"Not counted: {', and '.join(parts)}." if parts else ""

    def list_mistakes(self, contents: FolderContents, true_label: str | None, label: str | None) -> list[JsonObject]:
        """Return the wrongly labeled rows in the form of search hits. None matches any label."""
        spans = []
        for video in contents.videos.values():
            for row in self._find_mistakes(video, true_label, label):
                span = self._describe_mistake(video, row)
                sentence = ", ".join([" → ".join(self._pairs[row]), *self._list_details(row, self._columns)])
                spans.append({**span, "row": row, "sentence": sentence})
        return spans

    def list_scenes(self, contents: FolderContents, true_label: str | None, label: str | None) -> JsonObject:
        """Like `list_mistakes`, but with one hit for adjacent rows with the same confusion.

        A scene has the confidence, the frame and the details of its most confident row. The most confident scenes come
        first, and `sorted_by` names the column that says so.
        """
        scored = []
        for video in contents.videos.values():
            mistakes = self._find_mistakes(video, true_label, label)
            for scene in self._merge_adjacent(video, mistakes, key=lambda pair: pair):
                best = max(scene.rows, key=self._get_confidence)
                span = self._describe_mistake(video, best)
                span |= {"start": scene.start, "end": scene.end, "rows": scene.rows, "pair": self._pairs[best]}
                span["details"] = ", ".join(self._list_details(best, self._columns))
                span["content"] = get_content_version(video)
                scored.append((self._get_confidence(best), span))
        scored.sort(key=lambda item: -item[0])
        is_sorted = any(math.isfinite(confidence) for confidence, _ in scored)
        return {"spans": [span for _, span in scored], "sorted_by": self._confidence_column if is_sorted else None}

    def _find_mistakes(self, video: VideoItem, true_label: str | None = None, label: str | None = None) -> list[int]:
        rows = []
        for row in self._by_video.get(video.id, []):
            pair = self._pairs[row]
            if pair.is_mistake and true_label in (None, pair.true_label) and label in (None, pair.label):
                rows.append(row)
        return rows

    def _describe_mistake(self, video: VideoItem, row: int) -> JsonObject:
        start, end = self._get_range(row, video, get_video_seconds(video))
        middle = round((start + video.limit_end(start, end)) / 2, 3)
        name = escape_unprintable(video.name)
        return {"video": video.id, "name": name, "start": start, "end": end, "best": middle, "alike": []}

    def _get_confidence(self, row: int) -> float:
        """Return a row's confidence, or −inf if it has none."""
        value = self.rows[row].columns.get(self._confidence_column)
        if isinstance(value, str):  # one cell such as "?" makes the whole column text
            value = parse_cell(value)
        return value if isinstance(value, int | float) and math.isfinite(value) else -math.inf

    def _merge_adjacent(self, video: VideoItem, rows: list[int], key: Callable[[LabelPair], Hashable]) -> list[Scene]:
        """Merge the rows that touch or overlap and have the same key, in order of time. A blank key merges nothing."""
        video_seconds = get_video_seconds(video) if rows else 0  # may open the video
        scenes = []
        latest: dict[Hashable, Scene] = {}
        for row in self._sort_by_time(rows):
            start, end = self._get_range(row, video, video_seconds)
            row_key = key(self._pairs[row])
            scene = latest.get(row_key) if row_key else None
            if scene is not None and start <= scene.end + ROUNDING_TOLERANCE_SECONDS:
                scene.end = max(scene.end, end)
                scene.rows.append(row)
            else:
                latest[row_key] = Scene(start, end, [row])
                scenes.append(latest[row_key])
        return scenes

    def label_points(self, contents: FolderContents, points: Sequence[Sequence[Any]], column: str) -> list[str]:
        """Return the label at each (video id, seconds, …), or "". Of overlapping rows, the tightest one counts."""
        position = LabelPair._fields.index(column)
        labels = []
        for video_id, video_points in groupby(points, lambda point: point[0]):
            rows = [row for row in self._by_video.get(video_id, []) if self._pairs[row][position]]
            ranges = [self._get_range(row, contents.get_video(video_id), math.inf) for row in rows]
            starts, ends = np.reshape(ranges, (-1, 2)).round(3).T
            for _, seconds, *_ in video_points:
                covering = np.flatnonzero((starts <= seconds) & (seconds < ends))
                reach = np.maximum(seconds - starts[covering], ends[covering] - seconds)
                labels.append(self._pairs[rows[covering[reach.argmin()]]][position] if len(covering) else "")
        return labels

    def build_lane(self, video: VideoItem, ranks: Mapping[str, int]) -> JsonObject:
        """Return a video's rows as a feature with one lane. `ranges` has each row, and the other keys what is drawn."""
        header = {"id": None, "title": self.title, "is_searchable": False}
        rows = self._sort_by_time(self._by_video.get(video.id, []))
        if not rows:
            return {**header, "lanes": [], "problem": self._problem or "The table has no rows for this video."}
        video_seconds = get_video_seconds(video)
        ranges = []
        for row in rows:
            start, end = self._get_range(row, video, video_seconds)
            true_label, label = self._pairs[row]
            bar = {"start": start, "end": end, "label": label, "color": self._colors.get(label, len(self._colors))}
            bar["details"] = ", ".join(self._list_details(row, [self._columns.label]))
            if true_label:
                bar |= {"true_label": true_label, "other_details": ", ".join(self._list_details(row, self._columns))}
            ranges.append(bar)
        rows_with_truth = [row for row in rows if self._pairs[row].true_label]
        mistakes = self._merge_adjacent(video, self._find_mistakes(video), key=lambda pair: pair.is_mistake)
        lane = {
            "ranges": _assign_layers(ranges),
            "bars": self._build_bars(video, rows, "label", ranks),
            "true_bars": self._build_bars(video, rows_with_truth, "true_label", ranks),
            "mistakes": [[scene.start, scene.end] for scene in mistakes],
        }
        return {**header, "lanes": [lane]}

    def _build_bars(self, video: VideoItem, rows: list[int], column: str, ranks: Mapping[str, int]) -> list[JsonObject]:
        get_label = attrgetter(column)
        bars = []
        for scene in self._merge_adjacent(video, rows, key=get_label):
            label = get_label(self._pairs[scene.rows[0]])
            bars.append({"start": scene.start, "end": scene.end, "label": label, "rank": ranks.get(label)})
        return _assign_layers(bars)

    def _sort_by_time(self, rows: Iterable[int]) -> list[int]:
        return sorted(rows, key=lambda row: self.rows[row].start_seconds or 0)

    def _get_range(self, number: int, video: VideoItem, video_seconds: float) -> tuple[float, float]:
        row = self.rows[number]
        start, end = row.start_seconds or 0, video_seconds
        if row.end_seconds is not None:
            start, end = video.extend_instant(start, row.end_seconds, self._instants.get(video.id, ()))
        return round(start, TIME_DECIMALS), round(end, TIME_DECIMALS)

    def _list_details(self, number: int, omitted: Sequence[str]) -> list[str]:
        row = self.rows[number]
        cells = {name: self._format_cell(row, name) for name in row.columns if name not in omitted}
        return [f"{name} {text}" for name, text in cells.items() if text]

    def _format_cell(self, row: SegmentRow, column: str) -> str:
        value = row.columns.get(column)
        if column in self._columns and isinstance(value, str):  # a class may be called None or NA
            return value.strip()
        if column in self._columns and isinstance(value, list):
            return ", ".join(sorted(map(str, value)))
        if is_missing_cell(column, value):
            return ""
        if column in self._columns or column in LABEL_COLUMNS:
            return row.written_as.get(column, str(value))
        return str(round(value, 3) if isinstance(value, float) else value)


def _list_instants(rows: Iterable[SegmentRow]) -> list[float]:
    return sorted(row.start_seconds or 0 for row in rows if is_empty_range(row.start_seconds, row.end_seconds))


def _is_reversed(row: SegmentRow) -> bool:
    return row.end_seconds is not None and (row.start_seconds or 0) - row.end_seconds > MAX_ROUNDING_SECONDS


def name_tables(files: Sequence[str | os.PathLike[str]]) -> list[str]:
    """Return each table's file name, with as many parent folders as tell it from the other tables."""
    paths = [PurePath(display_location(os.fspath(file))).parts for file in files]
    titles = []
    for parts in paths:
        depth = 1
        while any(other != parts and other[-depth:] == parts[-depth:] for other in paths):
            depth += 1
        titles.append(escape_unprintable(PurePath(*parts[-depth:]).as_posix()))
    return titles


def rank_labels(tables: Iterable[LabelTable]) -> dict[str, int]:
    """Number the labels of all tables from 0, the most frequent first."""
    totals = Counter[str]()
    for table in tables:
        totals.update(table.label_counts)
    return {label: rank for rank, (label, _) in enumerate(totals.most_common())}


def _assign_layers(bars: Iterable[JsonObject]) -> list[JsonObject]:
    """Put each of the bars, which are sorted by time, into the first free layer, or else the last."""
    layer_ends = [0.0] * MAX_LAYERS
    layered = []
    for bar in bars:
        layer = next((layer for layer, end in enumerate(layer_ends) if end <= bar["start"]), MAX_LAYERS - 1)
        layer_ends[layer] = bar["end"]
        layered.append({**bar, "layer": layer})
    return layered
