"""Format detection and row readers for plain lists, CSV, JSON, Parquet and Excel workbooks."""

from __future__ import annotations

import csv
import datetime
import io
import json
import logging
import re
import zipfile
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import chain, repeat
from typing import IO, Any

from ...errors import SettingsError, missing_extra_message, one_line_message, short_repr
from ...outputs.segments.csv import is_escaped
from .cells import NumberedLines, TableRow, TextCell, cell_text, has_media_suffix, looks_like_path, try_parse_time
from .columns import PATH_ROLES, column_role, is_header
from .label_files import CONVERT_HINT, CUT_LIST, is_edl_line, read_edl_rows, read_label_rows

log = logging.getLogger(__name__)

MAX_PREAMBLE_LINES = 20  # without a header or an obvious path by then, the file is read as a plain list
JSON_START = re.compile(r'\{\s*("|\}|$)|\[\s*(["{\[\]]|$)')  # but not a file named `{a} b` or `[1] a`
NUMBER = r"\d+(?:\.\d+)?"
# Annotation files without a header: {line pattern: constant cells}
HEADERLESS_FORMATS = {
    # VGGSound
    r'(?P<youtube_id>.{11}),(?P<start_seconds>\d+),(?P<label>".*"|[^,"]*),(?P<split>train|test)': {"duration": "10"},
    # AVA: a box and an action, in one frame of a video
    rf"(?P<youtube_id>[\w-]{{11}}),(?P<frame_timestamp>{NUMBER})(,({NUMBER})?){{4}},(?P<action_id>\d*)(,\d*)?": {},
    # Charades-STA
    rf"(?P<video_id>\S+) (?P<start_seconds>{NUMBER}) (?P<end_seconds>{NUMBER}) ?##(?P<sentence>.*)": {},
    r"file '(?P<path>[^']+)'": {},  # FFmpeg's concat demuxer
}


def read_text_rows(
    lines: Iterable[str], is_name: Callable[[str], bool], separators: str = ",;\t|", fields: Sequence[str] = ()
) -> Iterable[TableRow]:
    """Detect the format of a text file from its first lines, and return its rows lazily.

    A list is recognized by its first path, and a table by its header, which may be in a comment. Anything above the
    header, such as a title, is skipped.

    Args:
        is_name: Checks whether a file with this name exists. Such a line is never a header, even if it looks like one.
        fields: The columns that a `video_root` pattern names. A line that has them all is the header.
    """
    numbered = enumerate((line.removeprefix("\ufeff") for line in lines), 1)  # concatenated files have several BOMs
    preamble: list[tuple[int, str]] = []
    names: list[str] = []  # a tentative header: from a comment, or a list's single column
    separator = ""
    for number, line in numbered:
        text = line.strip()
        rest = chain([(number, line)], numbered)
        if not text:
            continue
        if "\0" in text:
            raise SettingsError(
                "not a text file; is it a video? Give videos without this option. "
                "A list in UTF-16 needs a byte order mark: save it as UTF-8"
            )
        if is_name(text):
            return _read_list_rows(chain(preamble, rest), is_name)
        if JSON_START.match(text) and not has_media_suffix(text):
            return _read_json_rows(rest)
        if is_edl_line(text):
            return read_edl_rows(rest, is_name)
        if not names:
            malformed = (entry for entry in preamble if re.search(r"\t\d|>", entry[1]))  # broken labels, not a title
            labels = read_label_rows(text, chain(malformed, rest))
            if labels is not None:
                return labels
        if not preamble and CUT_LIST.fullmatch(text):
            preamble.append((number, line))
            continue
        is_comment = text.startswith("#") and not looks_like_path(text)
        is_first = not names and all(line.lstrip().startswith("#") for _, line in preamble)
        candidate = text.lstrip("# ") if is_comment else line.strip(" \r\n")
        header = _parse_header(candidate, separators, fields, is_first=is_first)
        if header and is_comment:
            if len(header[0]) > 1:
                names, separator = header
            continue
        if header:
            names, separator = header
            if len(names) > 1 or column_role(names[0]) not in PATH_ROLES:
                return _read_csv_rows(names, separator, numbered, is_name)
            preamble = []
            continue
        if not is_comment:
            if 1 < len(names) <= len(_split_cells(text, separator)):
                return _read_csv_rows(names, separator, rest, is_name)
            for pattern in HEADERLESS_FORMATS:
                if re.fullmatch(pattern, text):
                    return _read_headerless_rows(pattern, rest)
            _check_is_path(f"line {number}", text, separators)
            if looks_like_path(text):
                _check_has_no_labels([(number, line)], separators, is_name)
                return _read_list_rows(chain(preamble, rest), is_name)
        preamble.append((number, line))
        if len(preamble) == MAX_PREAMBLE_LINES:
            break
    if not (preamble or names):
        raise SettingsError("the list is empty")
    if not names:
        _check_has_no_labels(preamble, separators, is_name)
    return _read_list_rows(chain(preamble, numbered), is_name)


def _check_has_no_labels(lines: list[tuple[int, str]], separators: str, is_name: Callable[[str], bool]) -> None:
    """Raise SettingsError if the first lines, which name no files, all have several cells: `34001;Swiping Left`."""
    texts = [line.strip() for _, line in lines if not line.startswith("#")]
    if not texts or any(map(has_media_suffix, texts)):
        return
    for separator in (*separators, " "):
        rows = [_split_cells(text, separator) for text in texts]
        if any(len(cells) < 2 for cells in rows):
            continue
        may_be_one_name = separator in ", " or looks_like_path(texts[0])
        if not may_be_one_name or any(is_name(cells[0]) for cells in rows):
            others = [f"column_{number}" for number in range(2, len(rows[0]))]
            header = separator.join(["path", *others, "label"])
            raise SettingsError(
                f"{short_repr(texts[0])} is no file, but may be a name and a label",
                hints=[f"name the columns in a line above, such as {header}"],
            )


def _split_cells(line: str, separator: str) -> list[str]:
    try:
        return [cell.strip() for cell in next(csv.reader([line], delimiter=separator, skipinitialspace=True), [])]
    except csv.Error:  # a cell of more than 128 KiB
        return [line]


def _parse_header(text: str, separators: str, fields: Sequence[str], *, is_first: bool) -> tuple[list[str], str] | None:
    """Return (column names, separator) if the line is a header."""
    separator = max(separators, key=lambda candidate: len(_split_cells(text, candidate)))
    names = _split_cells(text, separator)
    if fields and set(fields) <= set(names):
        return names, separator
    if len(names) == 1:  # `path start end` or `path label`, but not a title such as `Start of the film`
        words = _split_cells(text, " ")
        roles = {column_role(word) for word in words}
        is_known = len(words) > 1 and (words[0] == "path" or words[:2] == ["start_seconds", "end_seconds"])
        if is_known or ("" not in roles and roles & set(PATH_ROLES) and roles & {"start", "end"}):
            return words, " "
    return (names, separator) if is_header(names, is_first=is_first) and not looks_like_path(text) else None


def _check_is_path(place: str, text: str, separators: str) -> None:
    """Raise SettingsError if a line of a headerless file is more than a path: `a.mp4,1,5` or `abc 1.5 4.0`."""
    if has_media_suffix(text):
        return
    for separator in (*separators, " "):
        cells = [cell for cell in _split_cells(text, separator) if cell]
        if len(cells) < 2:
            continue
        path, *others = cells
        may_have_times = separator != " " or "." in text
        are_times = may_have_times and len(others) > 1 and None not in map(try_parse_time, others[:2])
        is_pair = may_have_times and None not in map(try_parse_time, cells[:2])
        if is_pair and not are_times:
            header = separator.join(("start_seconds", "end_seconds", "label")[: len(cells)])
            raise SettingsError(
                f"{place}: {short_repr(text)} may be a start and an end, a start and a duration, or a name and a "
                f"label; name the columns in a line above, such as {header}"
            )
        if has_media_suffix(path) or are_times:
            names = ("path", "label") if len(others) == 1 else ("path", "start_seconds", "end_seconds")
            header = separator.join(names)
            raise SettingsError(
                f"{place}: {short_repr(separator.join(others))} after {path} may be a start and an end, a start and a "
                f"duration, a label, or belong to the name; name the columns in a line above, such as {header}"
            )


def _read_list_rows(lines: NumberedLines, is_name: Callable[[str], bool]) -> Iterator[TableRow]:
    for number, line in lines:
        text = line.strip()
        if text.startswith(("#", '"')) and not is_name(text):
            if text.count('"') == 2 and text.endswith('"'):  # Windows' "Copy as path" adds quotes
                text = text[1:-1].strip()
            elif re.match(r"#EXT[A-Z-]+:|(# |#EXT)(?!.*\.\w{2,5}$)", text):  # comments and M3U directives
                continue
        if text:
            yield TableRow(f"line {number}", {"path": text})


def _read_headerless_rows(pattern: str, lines: NumberedLines) -> Iterator[TableRow]:
    for number, line in lines:
        if match := re.fullmatch(pattern, line.strip()):
            yield TableRow(f"line {number}", match.groupdict() | HEADERLESS_FORMATS[pattern])
        elif line.strip():
            raise SettingsError(f"line {number}: expected the format of the first line, found {short_repr(line)}")


def _read_csv_rows(
    names: list[str], separator: str, lines: NumberedLines, is_name: Callable[[str], bool]
) -> Iterator[TableRow]:
    """Yield the rows below the header. Raises SettingsError if a row has more cells than there are columns."""
    while not names[-1]:  # spreadsheets export trailing empty columns
        names.pop()
    for name in names:
        if names.count(name) > 1 and column_role(name):
            raise SettingsError(f"two columns are called {name!r}; rename or remove one")
    first, line = next(lines, (0, ""))
    if re.match(r'"\d+"', line) and len(_split_cells(line, separator)) == len(names) + 1:  # R adds row numbers
        names = ["", *names]
    allows_comments = not names[0] or bool(column_role(names[0]))  # the first cell of `tag,path` may be `# dog`
    names = _number_repeated([name[1:] if is_escaped(name) else name for name in names])
    number = first
    texts = chain([line], (line for _, line in lines))
    reader = csv.reader(texts, delimiter=separator, skipinitialspace=True, strict=True)
    try:
        for cells in reader:
            place = f"line {number}"
            number = first + reader.line_num  # of the next row: a quoted cell may span several lines
            filled = [cell for cell in cells if cell.strip()]
            if not filled:
                continue
            is_comment = allows_comments and cells[0].startswith("# ")
            if len(filled) == 1:
                is_comment = cells[0].startswith("#")
            if is_comment and not is_name(cells[0]):
                continue
            if "\n" in "".join(filled) and any(_contains_rows(cell, separator) for cell in filled):
                raise SettingsError(f"{place}: a cell continues to line {number - 1}; double any quotes inside cells")
            if any(cells[len(names) :]):
                counts = f"{len(cells)} cells, but {len(names)} columns ({', '.join(names)})"
                raise SettingsError(f"{place}: {counts}; a cell with {separator!r} in it needs quotes")
            values = (TextCell(cell[1:]) if is_escaped(cell) and not is_name(cell) else cell for cell in cells)
            yield TableRow(place, dict(zip(names, chain(values, repeat("")), strict=False)), separator)
    except csv.Error as error:
        raise SettingsError(f"line {number}: invalid CSV ({error}); double any quotes inside cells") from None


def _number_repeated(names: list[str]) -> list[str]:
    """Keep all columns of one name, as `label` and `label_2`."""
    numbered = []
    for index, name in enumerate(names):
        occurrence = names[: index + 1].count(name)
        numbered.append(f"{name}_{occurrence}" if name and occurrence > 1 else name)
    return numbered


def _contains_rows(cell: str, separator: str) -> bool:
    """Return whether a stray quote has made the following rows part of a cell."""
    continued = cell.partition("\n")[2]
    cells = re.split(f"[{separator}\n]", continued)
    return (separator == "\t" and separator in continued) or any(map(has_media_suffix, cells))


def _read_json_rows(lines: NumberedLines) -> Iterator[TableRow]:
    """Yield the rows of a JSON document, or stream those of a JSON Lines file."""
    number, first = next(lines)
    try:
        json.loads(first)
        lines = chain([(number, first)], lines)
    except (ValueError, RecursionError):  # a multi-line document, or invalid JSON
        lines = iter([(number, first + "".join(line for _, line in lines))])
    for number, text in lines:
        if not text.strip():
            continue
        try:
            value = json.loads(text.strip())
        except json.JSONDecodeError as error:
            place = f"line {number + error.lineno - 1}"
            raise SettingsError(f"{place}: invalid JSON ({error.msg}, column {error.colno})") from None
        except RecursionError:
            raise SettingsError(f"line {number}: this JSON is nested too deeply") from None
        if value == []:  # a table without rows
            continue
        if isinstance(value, dict) and "OTIO_SCHEMA" in value:
            raise SettingsError(f"OpenTimelineIO files are not supported; export an EDL, or {CONVERT_HINT}")
        items = _find_video_items(value)
        if not items:
            items = value if isinstance(value, list) else [value]
        items = [{"path": item} if isinstance(item, str) else item for item in items]
        if not (items and all(isinstance(item, dict) for item in items)):
            raise SettingsError(f"line {number}: expected objects with a path, or a list of paths")
        for position, item in enumerate(items, 1):
            yield TableRow(f"line {number}, item {position}", item | _flatten_known_cells(item))


def _flatten_known_cells(item: dict[str, Any]) -> dict[str, Any]:
    """Turn `"segment": {"start": 1.5}` into `"segment start": 1.5`, for the names that have a role."""
    flattened: dict[str, Any] = {}
    for name, cell in item.items():
        if isinstance(cell, dict):
            flattened |= {f"{name} {key}": value for key, value in cell.items() if column_role(f"{name} {key}")}
    return flattened


def _find_video_items(value: Any) -> list[Any]:
    """Search a JSON value recursively for the objects or strings that identify videos."""
    if isinstance(value, list):
        return value if any(map(_names_video, value)) else []
    if not isinstance(value, dict):
        return []
    members = list(value.values())
    rows = [value]
    columns = [list(member.values()) if isinstance(member, dict) else member for member in members]
    are_lists = all(isinstance(column, list) for column in columns)
    if are_lists and len(set(map(len, columns))) == 1 and any(map(column_role, value)):
        rows = [dict(zip(value, cells, strict=True)) for cells in zip(*columns, strict=True)]  # columnar, as in pandas
    if any(map(_names_video, rows)) or {"start", "end"} & set(map(column_role, value)):
        return rows
    are_flat = [isinstance(row, dict) and not all(isinstance(cell, dict) for cell in row.values()) for row in members]
    if all(are_flat):
        # The keys are video names, as in ActivityNet, or the indices of rows that name their own video.
        return [row if _names_video(row) else {"video_id": key, **row} for key, row in value.items()]
    items = [*chain(*columns)] if are_lists and not any(map(column_role, value)) else []
    if items and all(isinstance(item, str) for item in items):
        return items  # {split: [videos or IDs]}
    return _join_lists([_find_video_items(member) for member in members])


def _join_lists(lists: list[list[Any]]) -> list[Any]:
    """Concatenate the lists of one document. MSR-VTT's `sentences` take the times of their entry in `videos`."""
    ranges = defaultdict[str, list[dict[str, Any]]](list)
    untimed = []
    for items in lists:
        rows = [item for item in items if isinstance(item, dict) and "video_id" in item]
        times = [{name: row[name] for name in row if column_role(name) in ("start", "end")} for row in rows]
        if not any(times):
            untimed += rows
            continue
        for row, cells in zip(rows, times, strict=True):
            ranges[cell_text(row["video_id"])].append(cells)
    for row in untimed:
        candidates = ranges[cell_text(row["video_id"])]
        if len(candidates) == 1 and row.keys() & {"caption", "sentence"}:
            row.update(candidates[0])
    return list(chain.from_iterable(lists))


def _names_video(item: Any) -> bool:
    """Return whether a string or object identifies a video. The URL of its source page does not count."""
    if not isinstance(item, dict):
        return isinstance(item, str) and has_media_suffix(item)
    texts = [(name, cell) for name, cell in item.items() if isinstance(cell, str)]
    return any(column_role(name) in ("file", "video", "video_id") or has_media_suffix(cell) for name, cell in texts)


def read_parquet_rows(content: bytes) -> Iterator[TableRow]:
    try:
        import pyarrow as pa
        import pyarrow.parquet as pq
    except ImportError:
        raise SettingsError(missing_extra_message("Parquet", "datasets")) from None
    try:
        batches = pq.ParquetFile(pa.BufferReader(content)).iter_batches()
        for number, cells in enumerate(chain.from_iterable(batch.to_pylist() for batch in batches), 1):
            yield TableRow(f"row {number}", cells)
    except (pa.ArrowException, OSError) as error:
        raise SettingsError(f"a damaged Parquet file ({one_line_message(error)})") from None


def read_workbook_rows(
    file: IO[bytes], is_name: Callable[[str], bool], fields: Sequence[str] = ()
) -> Iterable[TableRow]:
    """Return the rows of the first sheet that lists videos, using the cached values of formulas."""
    try:
        import openpyxl

        with zipfile.ZipFile(file) as parts:
            texts = [parts.read(name) for name in parts.namelist() if "/worksheets/" in name]
        sheets = openpyxl.load_workbook(file, read_only=True, data_only=True).worksheets
        for sheet in sheets:
            sheet.reset_dimensions()  # some programs declare wrong dimensions
        tables = {sheet.title: [list(map(_excel_cell_text, row)) for row in sheet.rows] for sheet in sheets}
    except ImportError:
        raise SettingsError(f"{missing_extra_message('a workbook', 'xlsx')}; or save as CSV") from None
    except Exception as error:  # a corrupt archive can raise anything
        raise SettingsError(f"not an Excel workbook ({one_line_message(error)}); save it as .xlsx or CSV") from None
    if any(re.search(rb"</f>(<v ?/>)?</c>", text) for text in texts):  # a cell that ends after its formula
        raise SettingsError("formulas without their values; open the workbook in Excel or LibreOffice, and save it")
    tables = {title: rows for title, rows in tables.items() if any(any(row) for row in rows)} or {"": []}
    titles = []
    for title, rows in tables.items():
        first_cells = chain.from_iterable(rows[:MAX_PREAMBLE_LINES])
        if any(column_role(cell) or has_media_suffix(cell) for cell in first_cells):
            titles.append(title)
    titles = titles or list(tables)
    if len(titles) > 1:
        log.warning("only the sheet %r is read, not %s", titles[0], ", ".join(map(repr, titles[1:])))
    text = io.StringIO()
    csv.writer(text, delimiter="\t", lineterminator="\n").writerows(tables[titles[0]])
    text.seek(0)
    return read_text_rows(text, is_name, separators="\t", fields=fields)


def _excel_cell_text(cell: Any) -> str:
    """Return a cell as a string, appending a question to ambiguous times so that parsing them fails with it."""
    text = cell_text(cell.value)
    if isinstance(cell.value, (datetime.time, datetime.timedelta)) and "s" not in cell.number_format.lower():
        return f"{text} (hours and minutes, or minutes and seconds?)"  # Excel reads 1:30 as hours and minutes
    if isinstance(cell.value, float) and cell.value < 1 and cell.number_format == "0":
        return f"{text} (of a day?)"  # this is how pandas writes a timedelta
    return text
