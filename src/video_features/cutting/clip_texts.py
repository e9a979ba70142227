"""Writes a column of the table as a text file beside each clip, which is where video trainers look for captions.

A text belongs to its footage:

    the text file       same footage, same cell    same footage, other cell             other footage
    is ours             stays                      is renewed                           is removed
    has been edited     stays                      stays, and the row fails; with       is renamed to .edited
                                                   `overwrite`, is renamed to .edited
"""

import codecs
import json
import logging
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace
from numbers import Real

from .._utils.logs import log_and_ignore
from ..errors import OutputError, SettingsError, WriteError, escape_unprintable, pluralize
from ..messages import Hint, Message, Setting, to_message
from ..outputs.export.text_files import CutOffCaptions, describe_text_file, render_text_file, write_text_file
from ..outputs.segments import Header, SegmentRow, split_printable_lines
from ..results.vectors import CAPTION, TRUNCATED_MEASURE
from ..settings import unknown_name_message
from ..storage.journal import WrittenFile
from ..storage.owned_files import USERS_FILES, OwnedFiles, Ownership
from ..storage.paths.locations import display_location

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
    """The text files in a folder of clips. Without a `column`, none is written."""

    def __init__(self, files: OwnedFiles[WrittenFile], column: str | None) -> None:
        self.column = column
        self._files = files
        self._cut_off = CutOffCaptions()
        self._ours: set[str] = set()  # the files that this run has written or confirmed
        self._num_renewed = 0
        self._num_kept = 0
        self._without_text: list[str] = []

    def update(self, clip_file: str, rows: Sequence[SegmentRow]) -> None:
        """Write the cells of a clip's rows. Raises OutputError if both a cell and its file have changed."""
        shortened = shorten_cut_off_captions(rows, self._cut_off)
        if self.column is None:
            return
        name = name_text_file(clip_file)
        content = self._render(shortened)
        ownership = self._files.classify(name)
        is_users = ownership in USERS_FILES
        if is_users and (not content or self._is_edit_of(name, rows) or self._adopt_cell(name, content)):
            self._num_kept += 1
        elif content:
            self._write(name, content, ownership)
        else:
            self._without_text.append(clip_file)
            self.remove(clip_file)

    def _write(self, name: str, content: bytes, ownership: Ownership) -> None:
        try:
            is_written = write_text_file(self._files, name, content)
        except WriteError:
            raise
        except OutputError as error:
            if ownership not in USERS_FILES:
                raise
            raise OutputError(error, hints=["to keep its text, copy that into the row's cell"]) from None
        self._ours.add(name)
        if is_written and ownership is not Ownership.MISSING:
            self._num_renewed += 1

    def _render(self, rows: Iterable[SegmentRow]) -> bytes:
        assert self.column is not None
        return render_text_file(dict.fromkeys(text for row in rows for text in _iter_texts(row, self.column)))

    def _is_edit_of(self, name: str, rows: Sequence[SegmentRow]) -> bool:
        """Return whether a file was last written from these cells. Legacy files have cut-off captions in full."""
        versions = self._files.journal.versions.get(name)
        if not versions or self.column is None:
            return False
        contents = map(self._render, (rows, shorten_cut_off_captions(rows, CutOffCaptions())))
        return any(versions[-1].has_same_content(describe_text_file(name, content)) for content in contents)

    def _adopt_cell(self, name: str, content: bytes) -> bool:
        """If the user has copied a file's text into its cell, record that cell and return True."""
        lines = self._read_lines(name)
        if lines is None or render_text_file(lines) != content:
            return False
        self._files.journal.adopt(describe_text_file(name, content))
        return True

    def exists(self, clip_file: str) -> bool:
        return self._files.storage.has_entry(name_text_file(clip_file))

    def remove(self, clip_file: str) -> bool:
        """Remove a clip's text file and return True, unless that file is the user's."""
        return self._files.remove_if_ours(name_text_file(clip_file))

    def release(self, clip_file: str) -> None:
        """Remove or rename a clip's text file, because other footage is about to get the clip's name."""
        name = name_text_file(clip_file)
        was_ours = self._files.classify(name) is Ownership.OURS
        self._files.clear(name, "is about the footage that its clip showed before")
        if was_ours and self.column is None:
            cause = f"{escape_unprintable(name)} is about the footage that its clip showed before, so it was removed"
            log.warning(to_message(cause, hints=[Hint("{text_column} writes a new one")]))

    def release_unknown(self, clip_file: str, rows: Sequence[SegmentRow]) -> None:
        """Rename a user's text file under a new clip's name, unless it is meant for that clip.

        It is meant for the clip if it was written from the same cells or has their text, or if the user has written
        it and the table has no text to compete with it.
        """
        name = name_text_file(clip_file)
        ownership = self._files.classify(name)
        if ownership not in USERS_FILES or self._is_edit_of(name, rows):
            return
        content = b"" if self.column is None else self._render(shorten_cut_off_captions(rows, CutOffCaptions()))
        is_meant_for_clip = self._adopt_cell(name, content) if content else ownership is Ownership.FOREIGN
        if not is_meant_for_clip:
            self._files.clear(name, "may be about other footage than its new clip")

    def read_users_lines(self, clip_file: str) -> list[str] | None:
        """Return the lines of a clip's text file if the user has written or edited it."""
        name = name_text_file(clip_file)
        with log_and_ignore(OutputError, log, "metadata.csv gets the cell in place of %s", name):
            if name not in self._ours and self._files.classify(name) in USERS_FILES:
                lines = self._read_lines(name)
                if lines is None and not self._files.storage.is_broken_link(name):
                    location = escape_unprintable(display_location(self._files.storage.location(name)))
                    cause = f"{location} cannot be read as text, so metadata.csv does not have its text"
                    log.warning(to_message(cause, hints=["save it as UTF-8"]))
                return lines
        return None

    def _read_lines(self, name: str) -> list[str] | None:
        path = self._files.storage.local_path(name)
        with log_and_ignore((OSError, UnicodeError), log, "Cannot read %s", name):
            if path is not None and path.is_file():
                content = path.read_bytes()
                is_utf16 = content.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE))
                return split_printable_lines(content.decode("utf-16" if is_utf16 else "utf-8-sig"))
        return None

    def report(self) -> None:
        """Count the renewed and kept files, whose clips may all be skipped, and warn about missing texts."""
        if self._num_renewed:
            log.info("Renewed %s from the table", pluralize(self._num_renewed, "text file"))
        if self._num_kept:
            log.info("Kept your text in %s", pluralize(self._num_kept, "text file"))
        self._cut_off.warn(f"to keep a caption as it is, set its {TRUNCATED_MEASURE} to 0")
        if self._without_text:
            count, example = pluralize(len(self._without_text), "clip"), escape_unprintable(self._without_text[0])
            cause = Message("{text_column} is empty for {}, such as {}", count, example, text_column=self.column)
            log.warning(Message("{}, so no text file is written", cause))


def shorten_cut_off_captions(rows: Iterable[SegmentRow], cut_off: CutOffCaptions) -> list[SegmentRow]:
    """Return rows whose captions end at their last full sentence, if the table marks them as cut off."""
    shortened = []
    for row in rows:
        columns = dict(row.columns)
        for column in _list_cut_off_columns(row):
            caption = columns[column]
            text = cut_off.shorten(caption) or None
            columns[column] = text
            if columns.get("text") == caption:  # a table with a row per time step has the caption twice
                columns["text"] = text
        shortened.append(replace(row, columns=columns))
    return shortened


def _list_cut_off_columns(row: SegmentRow) -> Iterator[str]:
    """Yield the columns whose caption is marked as cut off. With several models, both names end in the model's."""
    for flag_column, share in row.columns.items():
        is_marked = isinstance(share, Real) and float(share) > 0
        if not is_marked or not str(flag_column).startswith(TRUNCATED_MEASURE):
            continue
        caption_column = CAPTION + flag_column.removeprefix(TRUNCATED_MEASURE)
        # `table` appends `_text` if the name is taken, and `convert` names the column `text`.
        candidates = (name for name in (f"{caption_column}_text", caption_column, "text") if name in row.columns)
        column = next(candidates, None)
        if column is not None and isinstance(row.columns[column], str):
            yield column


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
