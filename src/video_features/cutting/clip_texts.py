"""Writes a column of the table as a text file beside each clip, which is where video trainers look for captions."""

from __future__ import annotations

import json
import logging
from collections.abc import Iterable, Iterator, Sequence

from ..errors import SettingsError, escape_unprintable, pluralize
from ..messages import Hint, Message, Setting, to_message
from ..outputs.export.editable_files import EditableFiles, render_text_file
from ..outputs.segments import Header, SegmentRow, split_printable_lines
from ..settings import unknown_name_message

log = logging.getLogger(__name__)


def check_text_column(column: str, rows: Sequence[SegmentRow]) -> None:
    """Raise SettingsError unless the table has this column."""
    names = dict.fromkeys(name for row in rows for name in row.columns)
    if not rows or column in names:
        return
    if not names:
        raise SettingsError(Message("{text_column}: the table has only paths and times", text_column=column))
    raise SettingsError(unknown_name_message(Setting("text_column"), column, names))


class ClipTexts:
    """The text files in a folder of clips. Without a `column`, they are only removed with their clips."""

    def __init__(self, files: EditableFiles, column: str | None) -> None:
        self._files = files
        self._column = column
        self._without_text: list[str] = []

    def update(self, clip_file: str, rows: Iterable[SegmentRow]) -> None:
        """Write the cells of a clip's rows. Raises OutputError if that would destroy an edit."""
        if self._column is None:
            return
        texts = dict.fromkeys(text for row in rows for text in _iter_texts(row, self._column))
        if texts:
            self._files.write(name_text_file(clip_file), render_text_file(texts))
        else:
            self._without_text.append(clip_file)
            self.remove(clip_file)

    def exists(self, clip_file: str) -> bool:
        return self._files.exists(name_text_file(clip_file))

    def remove(self, clip_file: str) -> bool:
        return self._files.remove(name_text_file(clip_file))

    def warn_if_outdated(self, clip_file: str) -> None:
        """Warn if a clip that now shows other footage keeps its old text file."""
        if self._column is None and self.exists(clip_file):
            cause = f"{escape_unprintable(name_text_file(clip_file))} is about the footage that its clip showed before"
            log.warning(to_message(cause, hints=[Hint("{text_column} renews it")]))

    def report(self) -> None:
        """Count the renewed files, whose clips may all be reported as skipped, and warn about empty cells."""
        if self._files.num_renewed:
            log.info("Renewed %s from the table", pluralize(self._files.num_renewed, "text file"))
        if self._without_text:
            count, example = pluralize(len(self._without_text), "clip"), escape_unprintable(self._without_text[0])
            cause = Message("{text_column} is empty for {}, such as {}", count, example, text_column=self._column)
            log.warning(Message("{}, so no text file is written", cause))


def name_text_file(clip_file: str) -> str:
    return f"{clip_file.rpartition('.')[0]}.txt"


def _iter_texts(row: SegmentRow, column: str) -> Iterator[str]:
    """Yield a cell's text as it is spelled in the table, unless it is blank. A list gives one text for each item."""
    value = Header({column: None}).to_dict(row)[column]
    if value is None:
        return
    value = row.get_spellings().get(column, value)
    for item in value if isinstance(value, list) else [value]:
        text = json.dumps(item, ensure_ascii=False, default=str) if isinstance(item, list | dict) else str(item)
        if item is not None and split_printable_lines(text):
            yield text
