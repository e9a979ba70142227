"""Detects the format of a list or table, and reads the rows of plain lists and CSV."""

import io
import logging
import re
from collections import Counter
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from contextlib import contextmanager
from itertools import chain, islice, repeat
from pathlib import Path
from typing import IO, NamedTuple

from ..._utils.csv_parser import MAX_CELL_CHARACTERS, load_csv_parser
from ..._utils.logs import log_and_ignore
from ...errors import MAX_REPR_CHARACTERS, SettingsError, short_repr, shorten
from ...messages import Message, to_message
from ...outputs.segments import SEGMENT_COLUMNS
from ...outputs.segments.csv import QUOTED_RANGE, is_escaped
from ...settings.column_map import NO_COLUMN_MAP, ColumnMap
from ...storage.paths.locations import NOT_UTF8
from ...storage.text_files import SAVE_AS_UTF8_HINT, read_text_file
from .binary_tables import PARQUET_SIGNATURE, WORKBOOK_SIGNATURE, read_parquet_rows, read_sheet_as_tsv
from .cells import (
    NumberedLines,
    TableRow,
    TextCell,
    cell_value,
    has_media_suffix,
    looks_like_path,
    path_exists,
    try_parse_time,
)
from .column_mapping import PATH_KEYS, TIME_KEYS, ColumnError, format_columns
from .columns import MAX_PREAMBLE_LINES, PATH_ROLES, column_role, column_words, is_excluded, is_header, looks_like_data
from .json_tables import read_json_objects, read_json_rows
from .label_files import CONVERT_HINT, CUT_LIST, is_edl_line, read_edl_rows, read_label_rows
from .limits import (
    JSON_START,
    MAX_LINE_CHARACTERS,
    check_column_count,
    check_line_length,
    iter_limited_lines,
    limit_line_length,
)
from .path_resolution import suggest_pattern

log = logging.getLogger(__name__)

SEPARATORS = ",;\t|"
LABEL_FRAGMENT = re.compile(r"\t\d|>")  # the second time of an Audacity label, or a subtitle's arrow
LIST_COMMENT = re.compile(r"#EXT[A-Z-]+:|(# |#EXT)(?!.*\.\w{2,5}$)")  # includes M3U directives, but not `# a.mp4`
NUMBER = r"\d+(?:\.\d+)?"
# Annotation files without a header: {regex for a line: cells to add to every row}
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
    lines: Iterable[str],
    is_name: Callable[[str], bool],
    separators: str = SEPARATORS,
    fields: Sequence[str] = (),
    column_map: ColumnMap = NO_COLUMN_MAP,
) -> Iterable[TableRow]:
    """Detect the format of a text file from its first lines, and return its rows lazily.

    A list is recognized by its first path, and a table by its header, which may be in a comment. Anything above the
    header, such as a title, is skipped.

    Args:
        is_name: Checks whether a file with this name exists. A line that names an existing file is never a header.
        fields: The columns that a `video_root` pattern names. A line that has them all is the header.
        column_map: The columns that the user has named. A line that has one of them is the header.
    """
    checked_lines = _require_utf8(_number_lines(lines), is_name)
    return _TextFormatDetector(is_name, separators, fields, column_map).read_rows(checked_lines)


def read_workbook_rows(
    file: IO[bytes], is_name: Callable[[str], bool], fields: Sequence[str], column_map: ColumnMap
) -> Iterable[TableRow]:
    """Return the rows of the first sheet that lists videos, using the cached values of formulas."""
    lines = read_sheet_as_tsv(file, column_map.names, allows_other_case=True)
    return read_text_rows(lines, is_name, separators="\t", fields=fields, column_map=column_map)


def read_text_table(file: str, columns: Collection[str], *, strict: bool = True) -> Iterator[TableRow]:
    """Yield the rows of a table of free text, such as queries: CSV, JSON (Lines), Parquet or .xlsx.

    No row is taken for a comment, and no cell for a path. Raises SettingsError, whose message names the file.

    Args:
        columns: Lowercase names, one of which must be in the header. In CSV and .xlsx, the header is lowercased.
        strict: Whether to refuse CSV with misplaced quotes, or with cells after the last named column.
    """
    content = _read_if_binary_table(file)
    text = "" if content else read_limited_text(file)
    try:
        if content.startswith(PARQUET_SIGNATURE):
            yield from read_parquet_rows(content)
        elif content:
            lines = read_sheet_as_tsv(io.BytesIO(content), columns)
            yield from _read_below_header(_number_lines(lines), "\t", columns, strict=strict)
        elif _is_json_table(file, text.lstrip("\ufeff \t\n")):
            yield from read_json_objects(_number_lines(io.StringIO(text)))
        else:
            # A header with a single column shows no separator, so the first one is used.
            separators = f"\t{SEPARATORS}" if file.lower().endswith(".tsv") else SEPARATORS
            yield from _read_below_header(_number_lines(io.StringIO(text)), separators, columns, strict=strict)
    except SettingsError as error:
        raise SettingsError(Message("{}: {}", file, error)) from None


def read_limited_text(file: str) -> str:
    """Read a list or a table whole. Any failure, including an overlong line, raises SettingsError."""
    return read_text_file(file, file, read=lambda opened: "".join(iter_limited_lines(opened)))


def _is_json_table(file: str, text: str) -> bool:
    if file.lower().endswith((".csv", ".tsv")):  # the first column may be called `[id]`
        return JSON_START.match(text) is not None
    return text.startswith(("{", "["))


def _read_if_binary_table(file: str) -> bytes:
    """Return the content of a workbook or a Parquet file, and b"" for anything else."""
    with log_and_ignore((OSError, RuntimeError), log, "Reading %s as text", file):  # which reports the error
        path = Path(file).expanduser()
        if path.is_file():  # a pipe can be read only once
            with path.open("rb") as opened:
                if opened.peek().startswith((WORKBOOK_SIGNATURE, PARQUET_SIGNATURE)):
                    return opened.read()
    return b""


def _read_below_header(
    lines: NumberedLines, separators: str, columns: Collection[str], *, strict: bool
) -> Iterator[TableRow]:
    """Return the CSV rows below the first line that has one of the lowercase `columns`."""
    lines = limit_line_length(lines)
    head = list(islice(lines, MAX_PREAMBLE_LINES))
    skipped: list[str] = []
    for count, (_, line) in enumerate(head, 1):
        header = _split_header(line.strip(" \r\n").lower(), separators)
        # Below other lines, a lone word such as "image" may be one of the texts.
        may_be_header = len(header.names) > 1 or not skipped
        has_open_quote = line.count('"') % 2 == 1
        if may_be_header and not has_open_quote and any(name in columns for name in header.names):
            return _read_free_text_rows(header, chain(head[count:], lines), columns, strict=strict)
        if line.strip():
            skipped.append(line.strip())
    if not skipped:
        return iter(())
    # A column's name may have line breaks, or other separators as in `query,who; when; why`.
    for separator in separators:
        for record in islice(_iter_csv_records((line for _, line in head), separator, 1, strict=False), 1):
            header = _Header([cell.strip().lower() for cell in record.cells], separator)
            if any(name in columns for name in header.names):
                return _read_free_text_rows(header, chain(head[record.last_line :], lines), columns, strict=strict)
    raise SettingsError(f"expected JSON, or a header with {' or '.join(columns)}, found {short_repr(skipped[0])}")


def is_unnamed_column(name: str) -> bool:
    """Return whether a column of `read_text_table` has no name in the table's header."""
    return re.fullmatch(r"(column \d+)?", name) is not None


def _read_free_text_rows(
    header: _Header, lines: NumberedLines, columns: Collection[str], *, strict: bool
) -> Iterator[TableRow]:
    """Yield the CSV rows below the header, and warn about cells that may be meant as part of the `columns`."""
    for name in columns:
        if header.names.count(name) > 1:
            log.warning("two columns are called %r; only the first is used", name)
    num_named = len(_without_trailing_blanks(header.names))
    unnamed = [] if strict else [f"column {index + 1}" for index in range(num_named, len(header.names))]
    header = _Header(header.names[:num_named] + unnamed, header.separator)
    has_warned = False
    for row in _read_csv_rows(header, lines, is_name=lambda cell: True, strict=strict):
        ignored = [row.cells[name] for name in unnamed if row.cells[name]]
        if ignored and not has_warned:
            has_warned = True
            log.warning("%s: ignoring the cells without a column name, such as %s", row.place, short_repr(ignored[0]))
        yield row


def _number_lines(lines: Iterable[str]) -> NumberedLines:
    return enumerate((line.lstrip("\ufeff") for line in lines), 1)  # concatenated files have several BOMs


def _require_utf8(lines: NumberedLines, is_name: Callable[[str], bool]) -> NumberedLines:
    """Yield the lines unchanged. Raises SettingsError for invalid UTF-8, unless it is in an existing file's name."""
    for number, line in lines:
        if not line.isascii() and NOT_UTF8.search(line):
            _check_is_text(number, line)
            if len(line) > MAX_LINE_CHARACTERS or not _has_only_raw_file_names(line.strip(), is_name):
                raise SettingsError(f"line {number}: not UTF-8 text", hints=[SAVE_AS_UTF8_HINT])
        yield number, line


def _has_only_raw_file_names(line: str, is_name: Callable[[str], bool]) -> bool:
    """Return whether each cell with invalid UTF-8 is an existing file's path or, like its ID, a part of that path."""
    if is_name(line):
        return True
    for separator in (*SEPARATORS, " "):
        raw_cells = [cell for cell in _split_cells(line, separator) if NOT_UTF8.search(cell)]
        paths = [cell for cell in raw_cells if is_name(cell)]
        if paths and all(any(cell in path for path in paths) for cell in raw_cells):
            return True
    return False


class _Header(NamedTuple):
    names: list[str]
    separator: str


class _TextFormatDetector:
    """Inspects a file line by line, until a line reveals the format. See `read_text_rows` for the arguments."""

    def __init__(
        self, is_name: Callable[[str], bool], separators: str, fields: Sequence[str], column_map: ColumnMap
    ) -> None:
        self._is_name = is_name
        self._separators = separators
        self._fields = fields
        self._column_map = column_map
        # The lines read so far that did not identify the format: a title, or the first entries of a plain list.
        self._preamble: list[tuple[int, str]] = []
        # A header that does not prove that the file is a table: it is in a comment, or names only a path column.
        self._tentative_header: _Header | None = None
        self._ignores_case = False  # whether the current line may have the mapped columns in another letter case

    def read_rows(self, lines: NumberedLines) -> Iterable[TableRow]:
        """Return the rows in the detected format. If no line reveals a format, the file is a plain list."""
        caseless_start, lines = self._find_caseless_start(lines)
        following = limit_line_length(lines)
        for number, line in lines:
            text = line.strip()
            if not text:
                continue
            _check_is_text(number, text)
            self._ignores_case = caseless_start is not None and number >= caseless_start
            if JSON_START.match(text) and not has_media_suffix(text) and not self._is_name(text):
                return read_json_rows(chain([(number, line)], lines), self._column_map)
            check_line_length(number, line)
            rows = self._try_known_formats(number, line, following)
            if rows is None:
                rows = self._try_table(number, line, following)
            if rows is not None:
                return rows
            if len(self._preamble) == MAX_PREAMBLE_LINES:  # `_preamble` collects the lines that revealed no format
                break
        if self._tentative_header is None:
            if not self._preamble:
                raise SettingsError("the list is empty")
            with self._explaining_unknown_header(self._preamble):
                _check_has_no_labels(self._preamble, self._separators, self._is_name)
        return self._read_as_list(following)

    def _find_caseless_start(self, lines: NumberedLines) -> tuple[int | None, NumberedLines]:
        """Return the first line number at which mapped columns may differ in letter case, and the same lines.

        The number is None if a line has an exact name. Otherwise, it is the first line with a separator, if there is
        one. So a title such as `Video list` is not taken for a header with the column `video`.
        """
        if not self._column_map.names:
            return None, lines
        head = []
        separated_numbers = []
        for number, line in islice(lines, MAX_PREAMBLE_LINES):
            head.append((number, line))
            text = line.strip()
            if JSON_START.match(text) or len(line) > MAX_LINE_CHARACTERS:
                break
            if _parse_mapped_header(text.lstrip("# "), self._separators, self._column_map, ignores_case=False):
                return None, chain(head, lines)
            if len(_split_header(text, self._separators).names) > 1:
                separated_numbers.append(number)
            if looks_like_path(text):  # a plain list is streamed without delay
                break
        return min(separated_numbers, default=1), chain(head, lines)

    def _try_known_formats(self, number: int, line: str, following: NumberedLines) -> Iterable[TableRow] | None:
        """Return the file's rows if this line names an existing file, or starts an EDL or a label file."""
        text = line.strip()
        lines = chain([(number, line)], following)
        if self._is_name(text):
            return self._read_as_list(lines)
        if is_edl_line(text):
            return read_edl_rows(lines, self._is_name)
        if self._tentative_header is not None:  # label files have no header
            return None
        # A malformed label above this line must be reported, and not skipped as a title.
        malformed = [(position, above) for position, above in self._preamble if LABEL_FRAGMENT.search(above)]
        return read_label_rows(text, chain(malformed, lines))

    def _try_table(self, number: int, line: str, following: NumberedLines) -> Iterable[TableRow] | None:
        """Return the file's rows if this line is its header or first data row.

        Otherwise, the format is still unknown: remember the line, and return None.
        """
        text = line.strip()
        if not self._preamble and CUT_LIST.fullmatch(text):  # PySceneDetect lists its cuts above the header
            self._preamble.append((number, line))
            return None
        if text.startswith("#") and not looks_like_path(text):
            self._remember_comment(number, line)
            return None
        if text.startswith('"path","start_seconds","end_seconds",'):  # our writers' header, if a name has several lines
            line = _complete_record(line, following)
        header = self._find_header(line.strip(" \r\n"))  # a leading tab marks an unnamed column
        if header is None:
            return self._try_first_row(number, line, following)
        is_lone_path_column = len(header.names) == 1 and column_role(header.names[0]) in PATH_ROLES
        column_map = self._column_map.match_case(header.names) if self._ignores_case else self._column_map
        if is_lone_path_column and header.names[0] not in column_map.names:
            # A lone path column does not prove that the file is a table, so let the next line decide.
            self._tentative_header = header
            self._preamble = []
            return None
        return self._read_as_table(header, following)

    def _try_first_row(self, number: int, line: str, following: NumberedLines) -> Iterable[TableRow] | None:
        """Return the file's rows if this line is clearly data. Otherwise, save it for later and return None."""
        text = line.strip()
        lines = chain([(number, line)], following)
        header = self._tentative_header
        if header is not None and len(header.names) > 1:  # a comment above looked like a header
            has_all_columns = len(_split_cells(text, header.separator)) >= len(header.names)
            if has_all_columns:
                return self._read_as_table(header, lines)
        for pattern in HEADERLESS_FORMATS:
            if re.fullmatch(pattern, text):
                return _read_headerless_rows(pattern, lines)
        # Raises SettingsError if the line has times or a label, since those columns would need a header.
        with self._explaining_unknown_header([*self._preamble, (number, line)]):
            _check_is_path(f"line {number}", text, self._separators)
            if looks_like_path(text):
                _check_has_no_labels([(number, line)], self._separators, self._is_name)
                return self._read_as_list(lines)
        self._preamble.append((number, line))
        return None

    @contextmanager
    def _explaining_unknown_header(self, lines: list[tuple[int, str]]) -> Iterator[None]:
        """Replace an error about a missing header, if one of these lines seems to be a header with unknown names."""
        try:
            yield
        except SettingsError:
            names = _find_unknown_header([line.strip() for _, line in lines], self._separators)
            if not names:
                raise
            hints = ["if the file has no header, add one"]
            if any("frame" in column_words(name) for name in names):
                hints = [f"if it has one row per frame, {CONVERT_HINT}"]
            cause = Message("no column is recognized", hints=hints)
            error = ColumnError(cause, self._column_map.mapped_keys or [*PATH_KEYS, *TIME_KEYS])
            message = error.explain(names, self._column_map)
            if sum("id" in column_words(name) for name in names) > 1:  # as in MELD's Dialogue_ID and Utterance_ID
                message = to_message(message, hints=[suggest_pattern(dict.fromkeys(names, "?"), None)])
            raise SettingsError(message) from None

    def _remember_comment(self, number: int, line: str) -> None:
        header = self._find_header(line.strip().lstrip("# "))
        if header is None:
            self._preamble.append((number, line))
        elif len(header.names) > 1:
            self._tentative_header = header

    def _find_header(self, text: str) -> _Header | None:
        if text.startswith((r"path\t", r"start_seconds\t")) and not looks_like_path(text):
            text = text.replace(r"\t", "\t")  # pasted from an error message, which spells a tab like this
        mapped_header = _parse_mapped_header(text, self._separators, self._column_map, ignores_case=self._ignores_case)
        if mapped_header is not None:
            return mapped_header
        follows_only_comments = all(line.lstrip().startswith("#") for _, line in self._preamble)
        is_first = self._tentative_header is None and follows_only_comments
        return _parse_header(text, self._separators, self._fields, is_first=is_first)

    def _read_as_table(self, header: _Header, lines: NumberedLines) -> Iterator[TableRow]:
        _check_unique_names(header.names, self._column_map.match_case(_number_repeated(header.names)))
        return _read_csv_rows(header, lines, self._is_name)

    def _read_as_list(self, lines: NumberedLines) -> Iterator[TableRow]:
        return _read_list_rows(chain(self._preamble, lines), self._is_name)


def _complete_record(line: str, following: NumberedLines) -> str:
    """Append the next lines to a line of CSV, until its quotes are closed."""
    lines = [line]
    num_quotes = line.count('"')
    while num_quotes % 2 == 1 and len(lines) < MAX_PREAMBLE_LINES:
        _, text = next(following, (0, ""))
        lines.append(text)
        num_quotes += text.count('"')
    return "".join(lines)


def _check_is_text(number: int, line: str) -> None:
    if "\0" in line:
        raise SettingsError(
            f"line {number}: not a text file; is it a video? Give videos without this option. "
            "A list in UTF-16 needs a byte order mark: save it as UTF-8"
        )


def _check_has_no_labels(lines: list[tuple[int, str]], separators: str, is_name: Callable[[str], bool]) -> None:
    """Raise SettingsError if a plain list seems to be a table without a header, such as `34001;Swiping Left`.

    `lines` are (line number, text) pairs. `is_name` checks whether a file with a given name exists.
    """
    texts = [line.strip() for _, line in lines if not line.startswith("#")]
    if not texts or any(map(has_media_suffix, texts)):  # a line that ends in a media suffix is a plain path
        return
    for separator in (*separators, " "):
        rows = [_split_cells(text, separator) for text in texts]
        if any(len(cells) < 2 for cells in rows):
            continue
        # Commas and spaces are common in file names, so they count as separators only after an existing file's name.
        may_be_one_name = separator in (",", " ") or looks_like_path(texts[0])
        if may_be_one_name and not any(is_name(cells[0]) for cells in rows):
            continue
        header = separator.join(_complete_header(["path"], max(map(len, rows))))
        raise SettingsError(
            f"{short_repr(texts[0])} is not a file, but may be a name and a label",
            hints=[f"name the columns in a line above, such as {header}"],
        )


def _split_cells(line: str, separator: str) -> list[str]:
    parser = load_csv_parser()
    try:
        return [cell.strip() for cell in next(parser.reader([line], delimiter=separator, skipinitialspace=True), [])]
    except parser.Error:  # such as a line break in an unquoted cell
        return [line]


def _split_header(text: str, separators: str) -> _Header:
    """Split a line at the separator that gives the most cells."""
    candidates = (_Header(_split_cells(text, separator), separator) for separator in separators)
    header = max(candidates, key=lambda header: len(header.names))
    check_column_count(header.names)
    return header


def _find_unknown_header(texts: list[str], separators: str) -> list[str]:
    """Return the cells of the first line that has only words, and as many cells as the last line. Otherwise, []."""
    last_cells, separator = _split_header(texts[-1], separators)
    for text in texts[:-1]:
        names = _split_cells(text, separator)
        if len(names) > 1 and len(names) == len(last_cells) and not any(map(looks_like_data, names)):
            return names
    return []


def _parse_mapped_header(text: str, separators: str, column_map: ColumnMap, *, ignores_case: bool) -> _Header | None:
    """Return the header if a line has one of the mapped columns. Words between spaces must include them all."""
    normalize = str.casefold if ignores_case else str
    mapped = set(map(normalize, column_map.names))
    if not mapped:
        return None
    header = _split_header(text, separators)
    if not mapped.isdisjoint(map(normalize, header.names)):
        return header
    candidates = separators if len(header.names) > 1 else " "  # names such as `start, s` may mislead `_split_header`
    for separator in candidates:
        names = _split_cells(text, separator)
        if mapped.issubset(map(normalize, names)):
            return _Header(names, separator)
    return None


def _parse_header(text: str, separators: str, fields: Sequence[str], *, is_first: bool) -> _Header | None:
    """Return the header in a line, or None if its cells are not column names.

    `fields` are the columns that a `video_root` pattern names: a line that has them all is a header. `is_first` means
    that only comments precede the line.
    """
    names, separator = _split_header(text, separators)
    if fields and set(fields) <= set(names):
        return _Header(names, separator)
    if len(names) == 1:  # no separator was found, so try spaces
        words = _split_cells(text, " ")
        if _is_space_separated_header(words):
            return _Header(words, " ")
    if is_header(names, is_first=is_first) and not looks_like_path(text):
        return _Header(names, separator)
    return None


def _is_space_separated_header(words: list[str]) -> bool:
    """Accept `video start end` or `path label`, but not a title such as `Start of the film`."""
    if len(words) < 2:
        return False
    if words[0] == "path" or words[:2] == ["start_seconds", "end_seconds"]:
        return True
    roles = {column_role(word) for word in words}
    has_unknown_word = "" in roles
    has_path = not roles.isdisjoint(PATH_ROLES)
    has_time = "start" in roles or "end" in roles
    return has_path and has_time and not has_unknown_word


def _starts_with_two_times(cells: list[str]) -> bool:
    return len(cells) >= 2 and all(try_parse_time(cell) is not None for cell in cells[:2])


def _check_is_path(place: str, text: str, separators: str) -> None:
    """Raise SettingsError if a line of a headerless file is more than a path: `a.mp4,1,5` or `abc 1.5 4.0`."""
    if has_media_suffix(text):
        return
    for separator in (*separators, " "):
        all_cells = _split_cells(text, separator)
        cells = [cell for cell in all_cells if cell]
        if len(cells) < 2:
            continue
        path, *others = cells
        may_have_times = separator != " " or "." in text  # `take 1 2` is a plausible name
        has_times_after_path = may_have_times and _starts_with_two_times(others)
        starts_with_times = may_have_times and _starts_with_two_times(cells)
        if starts_with_times and not has_times_after_path:
            header = separator.join(_complete_header(_name_times(cells), len(all_cells)))
            raise SettingsError(
                f"{place}: {short_repr(text)} may be a start and an end, a start and a duration, or a name and a "
                f"label; name the columns in a line above, such as {header}"
            )
        if has_media_suffix(path) or has_times_after_path:
            header = separator.join(_complete_header(["path", *_name_times(all_cells[1:])], len(all_cells)))
            raise SettingsError(
                f"{place}: {short_repr(separator.join(others))} after {shorten(path, MAX_REPR_CHARACTERS)} "
                "may be a start and an end, a start and a duration, a label, or belong to the name; "
                f"name the columns in a line above, such as {header}"
            )


def _name_times(cells: list[str]) -> list[str]:
    """Return column names that suit the first two cells, or [] unless both are times."""
    if not _starts_with_two_times(cells):
        return []
    start, second = (try_parse_time(cell) or 0 for cell in cells[:2])
    return ["start_seconds", "end_seconds" if second > start else "duration_seconds"]


def _complete_header(names: list[str], num_columns: int) -> list[str]:
    """Add a name for each further column. The last is the label, unless several columns follow the times."""
    prefix = "column" if "path" in names else "note"  # an unknown column might name the videos
    others = [f"{prefix}_{number + 1}" for number in range(len(names), num_columns)]
    if len(others) == 1 or (others and names == ["path"]):
        others[-1] = "label"
    return [*names, *others]


def _read_list_rows(lines: NumberedLines, is_name: Callable[[str], bool]) -> Iterator[TableRow]:
    for number, line in lines:
        text = line.strip()
        if text.startswith(("#", '"')) and not is_name(text):
            if text.count('"') == 2 and text.endswith('"'):  # Windows' "Copy as path" adds quotes
                text = text[1:-1].strip()
            elif LIST_COMMENT.match(text):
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
    header: _Header, lines: NumberedLines, is_name: Callable[[str], bool], *, strict: bool = True
) -> Iterator[TableRow]:
    """Yield the rows below the header. Raises SettingsError for a row that is malformed.

    `is_name` checks whether a cell must be kept as written, as the name of an existing file is. Unless `strict`,
    misplaced quotes are accepted.
    """
    separator = header.separator
    names = _without_trailing_blanks(header.names)
    check_column_count(names)
    first_number, first_line = next(lines, (0, ""))
    if _starts_with_row_number(first_line, separator, len(names)):
        names = ["", *names]  # R writes row numbers without a column name
    # In a column of free text, such as tags, a leading # may be data instead of a comment.
    is_first_column_text = names[0] != "" and not column_role(names[0])
    # Unescape the column names, and make them unique: the second `label` becomes `label_2`.
    names = _number_repeated([name[1:] if is_escaped(name) else name for name in names])

    texts = chain([first_line], (line for _, line in lines))
    for record in _iter_csv_records(texts, separator, first_number, strict=strict):
        if _is_comment(record.cells, is_first_column_text) and not is_name(record.cells[0]):
            continue
        # In a row that is still as our writer left it, a CR belongs to the text.
        is_as_written = record.has_quoted_range and record.ends_with_bare_lf
        if record.last_line > record.first_line and not is_as_written:
            record = record._replace(cells=_normalize_line_breaks(record.cells, names))
        _check_record(record, names, separator, strict=strict)
        # Remove the escape character that keeps spreadsheets from interpreting a cell, unless the cell names an
        # existing file.
        values = (TextCell(cell[1:]) if is_escaped(cell) and not is_name(cell) else cell for cell in record.cells)
        padded = chain(values, repeat(""))
        yield TableRow(f"line {record.first_line}", dict(zip(names, padded, strict=False)), separator)


def _normalize_line_breaks(cells: list[str], names: list[str]) -> list[str]:
    """Replace CR LF and CR with LF, except in file names, where they are characters like any other."""
    return [
        cell if _names_file(cell, name) else re.sub(r"\r\n?", "\n", cell)
        for cell, name in zip(cells, chain(names, repeat("")), strict=False)
    ]


def _names_file(cell: str, column: str) -> bool:
    """Return whether a cell is a path. The column's name is not enough, because `id` or `clip` may hold any text."""
    return column_role(column) in PATH_ROLES and (looks_like_path(cell) or path_exists(cell))


def _without_trailing_blanks(names: list[str]) -> list[str]:
    """Remove the unnamed columns that spreadsheets export at the end of a header."""
    names = names.copy()
    while not names[-1]:
        names.pop()
    return names


def _check_unique_names(names: list[str], column_map: ColumnMap) -> None:
    """Raise SettingsError if a column that would be used, such as `start`, occurs twice."""
    mapped = set(column_map.names)
    for name, count in Counter(names).items():
        if count == 1 or f"{name}_2" in mapped:  # the user has chosen between them
            continue
        role = column_role(name)
        is_time = role not in (*PATH_ROLES, "fps")
        is_ruled_out = is_excluded(name, names, column_map) or (role == "id" and column_map.excludes(role))
        is_guessed = role and not is_ruled_out and not (is_time and column_map.has_times)
        if is_guessed or name in mapped:
            cause = f"two columns are called {name!r}; rename or remove one, or map the second as {name}_2"
            error = ColumnError(cause, column_map.mapped_keys or (TIME_KEYS if is_time else PATH_KEYS))
            raise SettingsError(error.explain(_number_repeated(names), column_map))


def _starts_with_row_number(line: str, separator: str, num_columns: int) -> bool:
    """Detect the quoted row numbers that R writes, which have no column in the header."""
    return re.match(r'"\d+"', line) is not None and len(_split_cells(line, separator)) == num_columns + 1


class _CsvRecord(NamedTuple):
    cells: list[str]
    first_line: int
    last_line: int  # a quoted cell may span several lines
    has_quoted_range: bool  # as our writers mark a row that has a text of several lines
    ends_with_bare_lf: bool  # as opposed to CR LF, CR, or the end of the file


def _iter_csv_records(texts: Iterable[str], separator: str, first_number: int, *, strict: bool) -> Iterator[_CsvRecord]:
    """Parse CSV lines, which are numbered from `first_number`, and skip blank records."""
    parser = load_csv_parser()
    number = first_number
    num_characters = 0  # of the current record
    has_quoted_range = False
    latest_text = ""

    def iter_lines() -> Iterator[str]:
        nonlocal num_characters, has_quoted_range, latest_text
        for text in texts:
            if not num_characters:
                has_quoted_range = QUOTED_RANGE.match(text) is not None
            num_characters += len(text)
            if num_characters > MAX_CELL_CHARACTERS:
                raise SettingsError(
                    f"line {number}: this row is too long: the limit is {MAX_CELL_CHARACTERS:,} characters",
                    hints=["shorten it, or add its closing quote if that is missing"],
                )
            latest_text = text
            yield text

    reader = parser.reader(iter_lines(), delimiter=separator, skipinitialspace=True, strict=strict)
    try:
        for cells in reader:
            num_characters = 0
            next_number = first_number + reader.line_num
            if "".join(cells).strip():
                ends_with_bare_lf = latest_text.endswith("\n") and not latest_text.endswith("\r\n")
                yield _CsvRecord(cells, number, next_number - 1, has_quoted_range, ends_with_bare_lf)
            number = next_number
    except parser.Error as error:
        raise SettingsError(f"line {number}: invalid CSV ({error}); double any quotes inside cells") from None


def _is_comment(cells: list[str], is_first_column_text: bool) -> bool:
    """Return whether a CSV record is a comment. Below the header `tag,path`, the record `# dog,a.mp4` is data."""
    if not cells[0].startswith("#"):
        return False
    has_other_cells = any(cell.strip() for cell in cells[1:])
    if not has_other_cells:
        return True
    return cells[0].startswith("# ") and not is_first_column_text


def _check_record(record: _CsvRecord, names: list[str], separator: str, *, strict: bool) -> None:
    """Raise SettingsError if a CSV record has a stray quote, or more cells than there are columns."""
    cells, first_line, last_line = record.cells, record.first_line, record.last_line
    for position, (cell, name) in enumerate(zip(cells, chain(names, repeat("")), strict=False)):
        has_line_break = "\n" in cell or "\r" in cell
        if not has_line_break or not cell.strip() or record.has_quoted_range:
            continue
        is_text = column_role(name) not in PATH_ROLES and position > 0 and len(cells) == len(names)
        if is_text and not any(_resembles_row(line, names, separator) for line in cell.splitlines()[1:]):
            continue
        if _contains_rows(cell, separator) and not _is_one_path(cell, name, names, separator):
            problem = f"line {first_line}: a cell continues to line {last_line}; double any quotes inside cells"
            if strict:
                raise SettingsError(problem)
            log.warning("%s", problem)
    if any(cells[len(names) :]):
        counts = f"{len(cells)} cells, but {len(names)} columns ({format_columns(names)})"
        raise SettingsError(f"line {first_line}: {counts}; a cell with {separator!r} in it needs quotes")


def _number_repeated(names: list[str]) -> list[str]:
    """Make repeated column names unique: the second `label` becomes `label_2`."""
    numbered = []
    counts = Counter[str]()
    for name in names:
        counts[name] += 1
        occurrence = counts[name]
        numbered.append(f"{name}_{occurrence}" if name and occurrence > 1 else name)
    return numbered


def _is_one_path(cell: str, column: str, names: list[str], separator: str) -> bool:
    """Return whether a cell with a line break is one file's name, as opposed to several names or rows."""
    if column_role(column) not in PATH_ROLES:
        return False
    has_several_names = any(has_media_suffix(line.strip()) for line in cell.strip().splitlines()[:-1])
    may_have_rows = len(names) == 1 or separator in cell
    return not (has_several_names or may_have_rows) or path_exists(cell)


def _resembles_row(line: str, names: list[str], separator: str) -> bool:
    """Return whether a line has several cells. In a segment table, a row also has a time or an empty cell."""
    cells = line.split(separator)
    if len(cells) < 2:
        return False
    if tuple(names[: len(SEGMENT_COLUMNS)]) != SEGMENT_COLUMNS:
        return True
    return any(not cell_value(cell) or try_parse_time(cell) is not None for cell in cells[1:])


def _contains_rows(cell: str, separator: str) -> bool:
    """Return whether a stray quote has made the following rows part of a cell."""
    continued = re.sub(r"\r\n?", "\n", cell).partition("\n")[2]
    cells = re.split(f"[{separator}\n]", continued)
    return (separator == "\t" and separator in continued) or any(map(has_media_suffix, cells))
