"""Row readers for JSON and JSON Lines, which find the rows at any depth of a document."""

import json
from collections import defaultdict
from collections.abc import Callable, Collection, Iterator
from itertools import chain, dropwhile
from pathlib import Path
from typing import Any

from ...errors import SettingsError, short_repr
from ...outputs.readers.videos.video_names import SPLIT_NAME
from ...settings.column_map import ColumnMap
from .cells import NumberedLines, TableRow, cell_text, has_media_suffix, looks_like_path
from .columns import column_role, column_words, flatten_known_cells
from .label_files import CONVERT_HINT
from .limits import TOO_DEEP, check_column_count, is_too_deep

MIN_CAPTION_WORDS = 3  # a shorter text may well be the name of a video


class _KeyedRow(dict[str, Any]):
    """An object whose key in the JSON file is its video, and has become the cell `video_id`."""


def read_json_rows(lines: NumberedLines, column_map: ColumnMap) -> Iterator[TableRow]:
    """Yield the rows that name videos."""
    for number, value in _iter_json_values(lines):
        for position, item in enumerate(_list_json_items(value, number, column_map), 1):
            check_column_count(item)
            row = TableRow(f"line {number}, item {position}", item | flatten_known_cells(item))
            if isinstance(item, _KeyedRow):
                texts = (name for name, cell in item.items() if isinstance(cell, str | None))
                is_file_name = has_media_suffix(cell_text(item["video_id"]))
                roles = ("file", "video", "audio", "video_id") if is_file_name else ("file", "video")
                other_videos = {name for name in texts if column_role(name) in roles}
                ignored = frozenset(other_videos.difference(column_map.match_case(item).names, ["video_id"]))
                row = row._replace(ignored=ignored, derived_from={"video_id": "the keys"})
            yield row


def read_json_objects(lines: NumberedLines) -> Iterator[TableRow]:
    """Yield the objects of JSON Lines, or of a JSON array."""
    for number, value in _iter_json_values(dropwhile(lambda numbered: not numbered[1].strip(), lines)):
        is_array = isinstance(value, list)
        for position, item in enumerate(value if is_array else [value], 1):
            place = f"line {number}, item {position}" if is_array else f"line {number}"
            if not isinstance(item, dict):
                raise SettingsError(f"{place}: expected an object with named fields, found {short_repr(item)}")
            yield TableRow(place, item)


def _iter_json_values(lines: NumberedLines) -> Iterator[tuple[int, Any]]:
    """Yield (line number, value) for a JSON document, or for each line of JSON Lines as it is read."""
    number, first = next(lines)
    try:
        json.loads(first)  # if the first line is valid on its own, the file is JSON Lines
        lines = chain([(number, first)], lines)
    except ValueError, RecursionError:  # a multi-line document, or invalid JSON
        lines = iter([(number, first + "".join(line for _, line in lines))])
    for number, text in lines:
        if text.strip():
            yield number, _parse_json(text, number)


def _parse_json(text: str, line_number: int) -> Any:
    try:
        value = json.loads(text.strip())
    except json.JSONDecodeError as error:
        place = f"line {line_number + error.lineno - 1}"
        raise SettingsError(f"{place}: invalid JSON ({error.msg}, column {error.colno})") from None
    except RecursionError:
        raise SettingsError(f"line {line_number}: this JSON is {TOO_DEEP}") from None
    if is_too_deep(value):
        raise SettingsError(f"line {line_number}: this JSON is {TOO_DEEP}")
    return value


def _list_json_items(value: Any, line_number: int, column_map: ColumnMap) -> list[dict[str, Any]]:
    """Return the table rows in a JSON value, each as {column: cell}."""
    if isinstance(value, dict) and "OTIO_SCHEMA" in value:
        raise SettingsError(f"OpenTimelineIO files are not supported; export an EDL, or {CONVERT_HINT}")
    path_column = column_map.columns.get("path")
    items = []
    if path_column is not None:
        items = _find_objects_with(lambda keys: path_column in keys, value)
        if not items:
            items = _find_objects_with(lambda keys: path_column.casefold() in map(str.casefold, keys), value)
    if not items and isinstance(value, dict) and column_map.match_case(value).columns.get("ranges") in value:
        items = _transpose_columns(value)  # as yt-dlp writes it
    if not items:
        items = _find_video_items(value)
    if not items:
        items = value if isinstance(value, list) else [value]
    rows = [{"path": item} if isinstance(item, str) else item for item in items]
    if not all(isinstance(row, dict) for row in rows):
        raise SettingsError(f"line {line_number}: expected objects with a path, or a list of paths")
    return rows


def _find_objects_with(has_key: Callable[[Collection[str]], bool], value: Any) -> list[Any]:
    """Search a JSON value recursively for the rows whose keys `has_key` accepts."""
    if isinstance(value, list):
        return value if any(isinstance(item, dict) and has_key(item) for item in value) else []
    if not isinstance(value, dict):
        return []
    if has_key(value):
        return _transpose_columns(value)
    items_by_member = [_find_objects_with(has_key, member) for member in value.values()]
    _add_times_to_captions(items_by_member)
    return list(chain.from_iterable(items_by_member))


def _find_video_items(value: Any) -> list[Any]:
    """Search a JSON value recursively for the objects or strings that identify videos."""
    if isinstance(value, list):
        return value if any(map(_names_video, value)) else []
    if not isinstance(value, dict):
        return []
    if _maps_videos_to_captions(value):
        return _list_caption_rows(value)
    rows = _transpose_columns(value) if any(map(column_role, value)) else [value]
    has_times = any(column_role(key) in ("start", "end") for key in value)
    if has_times or any(map(_names_video, rows)):
        return rows
    if all(map(_is_json_row, value.values())):
        # The keys are video names, as in ActivityNet, or the indices of rows that name their own video.
        return [
            row if _names_own_video(row, key) else _KeyedRow({"video_id": key, **row}) for key, row in value.items()
        ]
    names = _list_names_in_splits(value)  # as in {"train": ["a", "b"], "test": ["c"]}
    if names:
        return names
    items_by_member = [_find_video_items(member) for member in value.values()]
    _add_times_to_captions(items_by_member)
    return list(chain.from_iterable(items_by_member))


def _maps_videos_to_captions(value: dict[str, Any]) -> bool:
    """Detect `{"a.mp4": "A dog."}` and `{"a": ["A dog runs.", …]}`, but not lists of videos: `{"train": ["a", …]}`."""
    texts = [text for member in value.values() for text in (member if isinstance(member, list) else [member])]
    if not texts or not all(isinstance(text, str) for text in texts):
        return False
    if all(map(has_media_suffix, value)):
        return True
    if any(column_role(key) or not isinstance(member, list) for key, member in value.items()):
        return False
    if any(SPLIT_NAME.fullmatch(key.lower()) for key in value) or any(map(looks_like_path, texts)):
        return False
    num_sentences = sum(len(text.split()) >= MIN_CAPTION_WORDS for text in texts)
    return 2 * num_sentences > len(texts)


def _list_caption_rows(captions_by_video: dict[str, Any]) -> list[_KeyedRow]:
    """Return a row for each caption, and for each video without one."""
    rows = []
    for video, member in captions_by_video.items():
        captions = member if isinstance(member, list) else [member]
        rows += [_KeyedRow(video_id=video, caption=caption) for caption in captions or [None]]
    return rows


def _get_member_lists(value: dict[str, Any]) -> list[list[Any]]:
    """Return each member of a JSON object as a list of its values, or [] if any member is a scalar."""
    lists = []
    for member in value.values():
        if isinstance(member, dict):
            lists.append(list(member.values()))
        elif isinstance(member, list):
            lists.append(member)
        else:
            return []
    return lists


def _transpose_columns(value: dict[str, Any]) -> list[dict[str, Any]]:
    """Transpose an object of columns, as pandas writes it, into rows. Any other object is a single row."""
    columns = _get_member_lists(value)
    have_same_length = len({len(column) for column in columns}) == 1
    if have_same_length:
        return [dict(zip(value, cells, strict=True)) for cells in zip(*columns, strict=True)]
    return [value]


def _is_json_row(value: Any) -> bool:
    """Return whether a value is an object with cells, rather than a mere container of other objects."""
    if not isinstance(value, dict) or all(map(has_media_suffix, value)):  # no cell is named like a video
        return False
    return any(not isinstance(cell, dict) for cell in value.values())


def _list_names_in_splits(value: dict[str, Any]) -> list[str]:
    """Return the names in an object such as `{"train": ["a", "b"], "test": ["c"]}`, or [] for any other object."""
    if any(map(column_role, value)):
        return []
    items = list(chain.from_iterable(_get_member_lists(value)))
    return items if all(isinstance(item, str) for item in items) else []


def _add_times_to_captions(lists: list[list[Any]]) -> None:
    """Give each caption its video's time range, in place, if the video has exactly one range.

    MSR-VTT needs this: its times are in the list `videos`, and its captions in the list `sentences`.
    """
    ranges_by_video = defaultdict[str, list[dict[str, Any]]](list)
    untimed_rows = []
    for items in lists:
        rows = [item for item in items if isinstance(item, dict) and "video_id" in item]
        if any(map(_get_time_cells, rows)):
            for row in rows:
                ranges_by_video[cell_text(row["video_id"])].append(_get_time_cells(row))
        else:
            untimed_rows += rows
    for row in untimed_rows:
        ranges = ranges_by_video[cell_text(row["video_id"])]
        is_caption = "caption" in row or "sentence" in row
        if is_caption and len(ranges) == 1:
            row.update(ranges[0])


def _get_time_cells(row: dict[str, Any]) -> dict[str, Any]:
    return {name: cell for name, cell in row.items() if column_role(name) in ("start", "end")}


def _names_video(item: Any) -> bool:
    """Return whether a JSON string or object identifies a video. A link to the video's web page does not count."""
    if not isinstance(item, dict):
        return isinstance(item, str) and has_media_suffix(item)
    texts = [(name, cell) for name, cell in item.items() if isinstance(cell, str)]
    return any(column_role(name) in ("file", "video", "video_id") or has_media_suffix(cell) for name, cell in texts)


def _names_own_video(row: dict[str, Any], key: str) -> bool:
    """Return whether an object's video is in one of its cells, and is not its `key`."""
    texts = {name: cell for name, cell in row.items() if isinstance(cell, str)}
    if key.isdigit() or any(_is_file_of(cell, key) for cell in texts.values()):
        return _names_video(row)
    has_range = bool(_get_time_cells(row))  # a range may well be one of the original
    if has_media_suffix(key):  # only a column's name can outweigh this
        derived_words = set() if has_range else {"original", "source", "src"}
        return _names_video({name: "" for name in texts if not column_words(name) & derived_words})
    for name, cell in list(texts.items()):
        is_path = column_role(name) == "file" or "/" in cell
        if "original" in column_words(name) and not is_path and not has_range:
            del texts[name]
    return _names_video(texts)


def _is_file_of(cell: str, key: str) -> bool:
    return has_media_suffix(cell) and Path(key).name in (Path(cell).name, Path(cell).stem)
