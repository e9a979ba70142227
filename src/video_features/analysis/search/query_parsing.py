"""The kinds of search queries, and how they are given as arguments or in a file."""

import json
import os
import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from os import PathLike, fspath
from typing import Any

import numpy as np
import numpy.typing as npt
from PIL import Image

from ..._utils.data_frames import reject_data_frame
from ..._utils.log_once import log_once
from ...errors import SettingsError, short_repr
from ...inputs.segment_tables import parse_names, type_columns
from ...inputs.tables.cells import TableRow, has_media_suffix, parse_time_pair, try_parse_time
from ...inputs.tables.column_mapping import format_columns
from ...inputs.tables.table_readers import is_unnamed_column, read_limited_text, read_text_table
from ...inputs.tables.table_summary import log_query_table
from ...media.video_spec import Video
from ...messages import Message, Setting
from ...outputs.segments import SegmentRow
from ...storage.paths.locations import display_location

ImageInput = str | PathLike[str] | Image.Image | npt.NDArray[np.uint8]
MomentInput = str | PathLike[str] | Video | SegmentRow

IMAGE_SUFFIXES = (".jpg", ".jpeg", ".png", ".webp", ".bmp", ".tif", ".tiff", ".heic")
TABLE_SUFFIXES = (".csv", ".tsv", ".jsonl", ".json", ".xlsx", ".parquet")
QUERY_FILE_SUFFIXES = (".txt", *TABLE_SUFFIXES)
INSTANT_SECONDS = 0.001  # the length of a moment that is given as a single time
# The keys or columns of a file of queries, and the argument of `search` that each stands for.
FILE_KEYS = {"query": "text", "text": "text", "image": "image", "like": "like", "said": "said"}
MAX_BINARY_ID_BYTES = 64  # longer binary cells are files, and not UUIDs or hashes
MAX_COPIED_CHARACTERS = 100_000  # more than an embedding, and less than a second of audio samples


@dataclass(frozen=True, eq=False)
class Query:
    """`columns` and `written_as` hold the further cells of a row of queries, which are added to its hits."""

    label: str  # in the results
    columns: Mapping[str, Any] = field(default_factory=dict, kw_only=True)
    written_as: Mapping[str, str] = field(default_factory=dict, kw_only=True)


class TextQuery(Query):
    """A query that describes what is seen or heard. `label` holds the text."""


class SpokenQuery(Query):
    """A query for words in transcripts. `label` holds the words."""


@dataclass(frozen=True, eq=False)
class ImageQuery(Query):
    image: str | Image.Image  # a path, or the pixels


@dataclass(frozen=True, eq=False)
class MomentQuery(Query):
    video: Video


def parse_queries(**arguments: Any) -> list[Query]:
    """Parse the arguments `text`, `image`, `like` and `said`, each of which is None, one query or several."""
    queries: list[Query] = []
    for name, argument in arguments.items():
        if argument is None:
            continue
        reject_data_frame(name, argument, "pass one of its columns as a list, or save it as a file for `queries`")
        is_image_array = getattr(argument, "ndim", 0) == 3
        is_single = isinstance(argument, str | bytes) or not isinstance(argument, Iterable) or is_image_array
        values = [argument] if is_single else argument
        for value in values:
            queries.append(_parse_query(name, value, len(queries) + 1))
    return queries


def read_queries(file: str | PathLike[str]) -> list[Query]:
    """Read one text per line, or a table with one of the `FILE_KEYS` in each row."""
    reject_data_frame("queries", file)
    name = fspath(file)
    queries = []
    rows = list(_iter_rows(name))
    for number, row in enumerate(rows, start=1):
        kinds_and_values = [(FILE_KEYS[key], value) for key, value in row.cells.items() if key in FILE_KEYS and value]
        try:
            if len(kinds_and_values) != 1:
                raise SettingsError(
                    'expected one of query, image, like and said, as in {"query": "a dog"}',
                    hints=[f"the table's columns are {format_columns(row.cells)}"],
                )
            queries.append(_parse_query(*kinds_and_values[0], number))
        except SettingsError as error:
            raise SettingsError(Message("{}, {}: {}", name, row.place, error)) from None
    if not queries:
        raise SettingsError(f"{name}: no queries; write one per line")
    if name.lower().endswith(TABLE_SUFFIXES):
        log_query_table(name, rows, {"queries": list(FILE_KEYS)})
    records, spellings = _read_further_cells(rows)
    return [
        replace(query, columns=_add_prefix(record), written_as=_add_prefix(written_as))
        for query, record, written_as in zip(queries, records, spellings, strict=True)
    ]


def _read_further_cells(rows: Sequence[TableRow]) -> tuple[list[dict[str, Any]], list[dict[str, str]]]:
    """Return each row's other cells, typed as in a segment table, and their original spellings.

    Every format must be able to save the hits, so dates and columns of mixed types become text.
    """
    all_names = dict.fromkeys(name for row in rows for name in row.cells)
    names = [name for name in all_names if name not in FILE_KEYS and not is_unnamed_column(name)]
    records: list[dict[str, Any]] = [{name: row.cells.get(name) for name in names} for row in rows]
    is_untyped = bool(rows[0].separator)  # CSV or .xlsx
    for record in records:
        for name, cell in record.items():
            record[name] = cell.strip() if is_untyped else _to_plain_value(name, cell)
    spellings = type_columns(records, is_untyped=is_untyped)
    for name in names:
        cells: list[Any] = [record[name] for record in records]
        types = {type(cell) for cell in cells if cell is not None}
        if name == "id" and is_untyped:  # `type_columns` leaves it as text
            cells = parse_names(cells)
        elif len(types) > 1 and types != {int, float}:
            cells = [cell if isinstance(cell, str | None) else json.dumps(cell) for cell in cells]
        for record, cell in zip(records, cells, strict=True):
            record[name] = cell
    return records, spellings


def _to_plain_value(name: str, cell: object) -> Any:
    text = json.dumps(cell, default=_to_text_unless_binary)
    if len(text) > MAX_COPIED_CHARACTERS:
        log_once(f"the hits leave out the very large cells of the column {name!r}")
        return None
    return json.loads(text)


def _to_text_unless_binary(value: object) -> str | None:
    """Leave out embedded files, such as a dataset's videos, which every hit would repeat."""
    is_file = isinstance(value, bytes) and len(value) > MAX_BINARY_ID_BYTES
    return None if is_file else str(value)


def _add_prefix(cells: Mapping[str, Any]) -> dict[str, Any]:
    return {f"query_{name}": cell for name, cell in cells.items()}


def _iter_rows(file: str) -> Iterator[TableRow]:
    if file.lower().endswith(TABLE_SUFFIXES):
        yield from read_text_table(file, FILE_KEYS, strict=False)
        return
    for number, line in enumerate(read_limited_text(file).split("\n"), start=1):
        text = line.strip("\ufeff \t")
        if text:
            yield TableRow(f"line {number}", {"query": text})


def _parse_query(name: str, value: object, number: int) -> Query:
    """Parse one query. `name` is its kind: text, image, like or said. An in-memory image is labeled by `number`."""
    if name == "image":
        return _parse_image(value, number)
    if name == "like":
        return _parse_moment(value)
    if not isinstance(value, str) or not value.strip():
        raise SettingsError(
            Message("{} must be one or more non-empty strings, got {}", Setting(name), short_repr(value))
        )
    if name == "said":
        return SpokenQuery(value)
    option = find_option_for_file(value)
    if option:
        raise SettingsError(f"{value} is a file, not a description; to search with it, pass it as --{option}")
    return TextQuery(value)


def find_option_for_file(name: str) -> str | None:
    """If a text names an existing file, return the option of `search` that takes such files, such as "image"."""
    if not os.path.isfile(name):  # noqa: PTH113  # `Path.is_file` raises an error for a long text
        return None
    if name.lower().endswith(IMAGE_SUFFIXES):
        return "image"
    if name.lower().endswith(QUERY_FILE_SUFFIXES):
        return "queries"
    return "like" if has_media_suffix(name) else None


def _parse_image(value: object, number: int) -> ImageQuery:
    if isinstance(value, str | PathLike):
        return ImageQuery(display_location(fspath(value)), fspath(value))
    if isinstance(value, np.ndarray) and value.dtype == np.uint8 and value.shape[2:] == (3,):
        value = Image.fromarray(value)
    if not isinstance(value, Image.Image):
        raise SettingsError(f"image must be a path, a PIL image or a uint8 array (H, W, 3), got {short_repr(value)}")
    return ImageQuery(f"image {number}", value)


def _parse_moment(value: object) -> MomentQuery:
    """Parse `a.mp4`, `a.mp4@12` or `a.mp4@1:02-1:05`."""
    if isinstance(value, SegmentRow):
        value = Video(value.path, value.start_seconds, value.end_seconds)
    if isinstance(value, Video):
        return MomentQuery(value.location, value)
    if not isinstance(value, str | PathLike):
        raise SettingsError(f"like must be a text such as 'a.mp4@12-15', a Video or a hit, got {short_repr(value)}")
    text = fspath(value)
    match = re.fullmatch(r"(.+)@([\d.:,hms -]+)", text, re.DOTALL)
    if match is None or os.path.lexists(text):  # no time is given, or the @ is part of a file's name
        return MomentQuery(display_location(text), Video(text))
    path, times = match.groups()
    time_texts = parse_time_pair(times) or (times, times)  # a single time is both the start and the end
    start, end = map(try_parse_time, time_texts)
    if start is None or end is None:
        raise SettingsError(f"{text}: expected a time or a range after @, such as @12, @12-15 or @1:02-1:05")
    end_seconds = float(start) + INSTANT_SECONDS if end == start else float(end)
    video = Video(path, float(start), end_seconds)
    return MomentQuery(f"{video.shown}@{times}", video)
