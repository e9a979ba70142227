"""The output folder of `cut`: names the clips, tracks which clips are up to date, and replaces them safely.

A journal lists the files that `cut` wrote, so that no other file is touched. `metadata.csv` is a segment table of the
clips, in the form of Hugging Face's `videofolder`. Neither has an absolute path. Names are valid and unique on Linux,
macOS and Windows.
"""

import errno
import hashlib
import json
import logging
import os
import re
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import ExitStack, closing, contextmanager
from dataclasses import replace
from itertools import chain
from pathlib import Path
from typing import Any

from .._utils.logs import log_and_ignore
from .._utils.signals import signals_blocked
from ..errors import OutputError, WriteError, escape_unprintable, pluralize
from ..inputs.tables.clip_tables import CLIP_TABLE_NAME, CUT_JOURNAL_NAME
from ..messages import to_message
from ..outputs.export.text_files import TEXT_JOURNAL_NAME, open_text_files
from ..outputs.segments import SEGMENT_COLUMNS, SegmentRow, parse_cell
from ..outputs.segments.csv import escape_formula, format_csv_row
from ..settings.column_map import NO_ID_HINT
from ..storage import open_storage
from ..storage.atomic_write import (
    remove_file,
    remove_stale_temporaries,
    short_hash,
    temporary_path,
    translate_write_errors,
)
from ..storage.journal import Journal
from ..storage.links import is_broken_link
from ..storage.locks.file_lock import file_lock
from ..storage.owned_files import OwnedFiles, Policy
from ..storage.paths.spellings import fold_name
from ..storage.write_guard import WriteGuard, warn_if_named_like_a_file
from .clip import ClipTask
from .clip_sources import ClipSources, FileEntry
from .clip_texts import ClipTexts, name_text_file

log = logging.getLogger(__name__)

JOURNAL_NAME, LOCK_NAME = CUT_JOURNAL_NAME, ".cut.lock"

CLIP_COLUMNS = ("file_name", "actual_start_seconds", "actual_end_seconds", "actual_frames")
# Hugging Face's `videofolder` loader would try to open these columns as videos, or replace them with the clip.
RESERVED_COLUMN = re.compile(r"(.*_)?file_names?|video|audio")

# Characters to replace in file names. This includes a leading dot, which hides a file, and bytes that are not UTF-8.
FORBIDDEN = re.compile(r'[<>:"/\\|?*\x00-\x1f\x7f\ud800-\udfff]|^[. ]')
WINDOWS_DEVICE = re.compile(r"^(con|prn|aux|nul|conin\$|conout\$|(com|lpt)[0-9¹²³]) *(?=\.|$)", re.IGNORECASE)
MAX_NAME_BYTES = 200  # file systems allow 255; this leaves room for a hash and a suffix
HASH_DIGITS = 8
APPENDED_HASH = re.compile(rf"-[0-9a-f]{{{HASH_DIGITS}}}_*$")


class ClipFolder:
    """A locked output folder. Use `open_clip_folder`.

    Attributes:
        clips: {case-folded name: entry} for the clips that `cut` wrote and that are unchanged, in the order of
            metadata.csv.
        former: Like `clips`, for the clips that were deleted or changed. Each is remembered while its text file
            exists, because it says which footage that text is about.
        texts: The text files beside the clips.

    Args:
        write_error: Why the folder is read-only, and so not locked. It is raised if a clip has to be written.
    """

    def __init__(
        self,
        path: Path,
        guard: WriteGuard,
        texts: ClipTexts,
        sources: ClipSources,
        *,
        overwrite: bool,
        write_error: WriteError | None,
    ) -> None:
        self._write_error = write_error
        self.path = path
        self.texts = texts
        self.clips: dict[str, FileEntry] = {}
        self.former: dict[str, FileEntry] = {}
        self._sources = sources
        storage = open_storage(path)
        journal = Journal(storage, JOURNAL_NAME, FileEntry)
        # A user's file keeps its name: a trainer would not find it under another.
        policy = Policy(set_aside=(), command="`cut`")
        self._files = OwnedFiles(storage, journal, policy=policy, is_input=guard.is_input, records_times=True)
        self.check_writable(CLIP_TABLE_NAME)
        self._had_metadata = storage.has_entry(CLIP_TABLE_NAME)
        self._read_clips(overwrite=overwrite)
        self._names = sources.name_sources(self.clips.values(), with_current=True)
        text_files = [path / name_text_file(name) for name in journal.versions]
        remove_stale_temporaries(path / JOURNAL_NAME, path / TEXT_JOURNAL_NAME, *text_files)

    def _read_clips(self, *, overwrite: bool) -> None:
        """The journal lists every version of each clip. Keep the latest version that matches the file on disk."""
        entries, present = {}, set()
        for name, versions in self._files.journal.versions.items():
            if name == CLIP_TABLE_NAME or Path(name).name != name:  # ignore an entry that points outside the folder
                continue
            entry = None
            with log_and_ignore(OutputError, log, "%s counts as changed", name):
                entry = self._files.find_entry(name, trusts_time=True)
            # A clip that was not fetched keeps its row in metadata.csv.
            if entry is not None or is_broken_link(self.path / name):
                present.add(name)
            entries[name] = entry or versions[-1]
        located = self._sources.locate(entries)
        for name, entry in self._sources.follow_new_times(located, overwrite=overwrite).items():
            group = self.clips if name in present else self.former
            group[entry.key] = entry

    def create_temporary_path(self) -> Path:
        if self._write_error is not None:
            raise self._write_error
        return temporary_path(self.path / JOURNAL_NAME)

    def check_writable(self, name: str) -> None:
        """Raise OutputError if a file of this name exists, and is an input or is not what `cut` wrote."""
        self._files.check(name)

    def add(self, temporary: Path, entry: FileEntry, rows: Sequence[SegmentRow]) -> FileEntry:
        """Move a finished clip into place, replacing our earlier clip of that name.

        Texts about other footage go first, so that the new clip is never beside them, even after a kill.
        """
        entry = self._sources.add_sha256(entry)
        replaced = self.clips.get(entry.key)
        earlier = replaced or self.former.get(entry.key)
        is_same_footage = earlier is not None and earlier.has_same_footage(entry)
        if earlier is not None and (is_same_footage or replaced is not None):  # the stems may differ in letter case
            entry = replace(entry, file=earlier.stem + entry.file.removeprefix(entry.stem))
        self.check_writable(entry.file)
        if earlier is None:
            self.texts.release_unknown(entry.file, rows)
        elif is_same_footage:
            entry = replace(entry, text_column=entry.text_column or earlier.text_column)
        else:
            self._files.remove_if_ours(CLIP_TABLE_NAME)  # it has the old captions too, and `save` writes it again
            for name in dict.fromkeys([earlier.file, entry.file]):
                self.texts.release(name)
        with signals_blocked():
            if replaced is not None and replaced.file != entry.file:  # the suffixes differ
                self._remove_clip(replaced)
            saved = self._files.publish(self._sources.make_public(entry, self._names), temporary)
            entry = replace(entry, size_bytes=saved.size_bytes, modified_ns=saved.modified_ns, sha256=saved.sha256)
            self.clips[entry.key] = entry
        return entry

    def remove(self, entry: FileEntry) -> None:
        """Remove a clip, and its text file unless that is the user's."""
        self._remove_clip(entry)
        if not self.texts.remove(entry.file) and self.texts.exists(entry.file):
            path = escape_unprintable(str(self.path / name_text_file(entry.file)))
            log.warning("%s has your own text, so it was kept", path)

    def _remove_clip(self, entry: FileEntry) -> None:
        if self._files.find_entry(entry.file, trusts_time=True) is None:
            self.check_writable(entry.file)
        with translate_write_errors(self.path / entry.file):
            remove_file(self.path / entry.file)
        self.former[entry.key] = self.clips.pop(entry.key)

    def remove_orphaned_texts(self, former: Sequence[FileEntry]) -> None:
        """Remove our text files of deleted clips, unless another file has the clip's stem and may need the text."""
        if not former:
            return
        stems = {fold_name(path.stem) for path in self.path.iterdir() if path.suffix != ".txt"}
        for entry in former:
            if entry.key not in stems and self.texts.remove(entry.file):
                log.warning("removed: %s", escape_unprintable(str(self.path / name_text_file(entry.file))))

    def move_to_end(self, name: str) -> None:
        """Make a clip the last one in metadata.csv, if it exists."""
        entry = self.clips.pop(fold_name(name), None)
        if entry is not None:
            self.clips[entry.key] = entry

    def save(self) -> None:
        """Update metadata.csv, and drop the outdated lines of the journal."""
        former = [
            entry for key, entry in self.former.items() if key not in self.clips and self.texts.exists(entry.file)
        ]
        names = self._sources.name_sources([*self.clips.values(), *former], with_current=False)
        entries = [self._sources.make_public(entry, names) for entry in self.clips.values()]
        if entries or self._had_metadata:  # without clips, no new file is created
            entries.append(self._save_metadata(_render_metadata(map(self._apply_edited_text, entries))))
        entries += (self._sources.make_public(entry, names) for entry in former)
        if self._write_error is None:
            self._files.journal.rewrite(entries)

    def _save_metadata(self, content: bytes) -> FileEntry:
        entry = self._files.find_entry(CLIP_TABLE_NAME)
        if entry is not None and entry.sha256 == hashlib.sha256(content).hexdigest():
            return entry
        temporary = self.create_temporary_path()
        with translate_write_errors(self.path / CLIP_TABLE_NAME):
            temporary.write_bytes(content)
        return self._files.publish(FileEntry(CLIP_TABLE_NAME), temporary)

    def _apply_edited_text(self, entry: FileEntry) -> FileEntry:
        """Return an entry with the user's text file in place of the cells that the file was written from."""
        column = entry.text_column or self.texts.column
        if column is None or not any(column in row for row in entry.rows):
            return entry
        lines = self.texts.read_users_lines(entry.file)
        if lines is None:
            return entry
        if len(lines) != len(entry.rows):  # otherwise each row has its own line
            lines = ["\n".join(lines)] * len(entry.rows)
        return replace(entry, rows=[{**row, column: line} for row, line in zip(entry.rows, lines, strict=True)])


@contextmanager
def open_clip_folder(
    path: Path, guard: WriteGuard, sources: ClipSources, *, text_column: str | None, overwrite: bool
) -> Iterator[ClipFolder]:
    """Create and lock a folder. A read-only folder opens too, so that a finished run can be repeated.

    Raises:
        OutputError: The folder cannot be written, or has a metadata.csv that `cut` did not write.
    """
    warn_if_named_like_a_file(path)
    with ExitStack() as stack:
        write_error = None
        try:
            with translate_write_errors(path):
                path.mkdir(parents=True, exist_ok=True)
                lock = file_lock(path / LOCK_NAME, lambda: log.info("Waiting for another `cut` in %s", path))
                stack.enter_context(lock)
        except WriteError as error:
            if not os.path.lexists(path / JOURNAL_NAME) or not _is_read_only(path, error):
                raise
            write_error = error
        if write_error is None and not os.access(path, os.W_OK):  # the lock file may still be writable
            write_error = WriteError(f"{path}: cannot be written (Permission denied)")
        with translate_write_errors(path):
            text_files = open_text_files(open_storage(path), guard, overwrite=overwrite)
            if write_error is None:
                stack.enter_context(closing(text_files))
            texts = ClipTexts(text_files, text_column)
            folder = ClipFolder(path, guard, texts, sources, overwrite=overwrite, write_error=write_error)
        stack.callback(remove_stale_temporaries, path / JOURNAL_NAME)
        yield folder


def _is_read_only(folder: Path, error: WriteError) -> bool:
    """Return whether a failed lock means that nothing can be written, so that no lock is needed."""
    is_read_only_disk = isinstance(error.__cause__, OSError) and error.__cause__.errno == errno.EROFS
    return is_read_only_disk or not os.access(folder, os.W_OK)


def assign_names(tasks: Sequence[ClipTask], folder: ClipFolder) -> None:
    """Set each task's file name: its id, or else its source and times. If that name is taken, a hash is appended.

    The clips of the folder keep their names, so reordering the table renames nothing. A task whose id matches an
    existing clip gets that clip's name even if its source or times have changed.
    """
    choices = {task: _propose_names(task) for task in tasks}
    taken = _reuse_existing_names(choices, (folder.former | folder.clips).values())
    for task in tasks:
        if not task.name:
            plain, hashed = choices[task]
            is_taken = fold_name(plain) in taken or (task.id is None and fold_name(plain) in folder.clips)
            task.name = hashed if is_taken else plain
            while fold_name(task.name) in taken:
                task.name += "_"
            taken.add(fold_name(task.name))
    renamed = [task for task in tasks if task.id not in (None, task.name)]
    if renamed:
        count = pluralize(len(renamed), "clip")
        first = renamed[0]
        cause = f"{count} renamed, as the id is repeated or no valid file name: {first.id!r} → {first.name}"
        log.warning(to_message(cause, hints=[NO_ID_HINT]))


def _reuse_existing_names(choices: Mapping[ClipTask, tuple[str, str]], existing: Iterable[FileEntry]) -> set[str]:
    """Give each task whose clip already exists that clip's name. Return the assigned names, case-folded."""
    by_origin = defaultdict(list)
    for entry in existing:
        by_origin[tuple(entry.origin)].append(entry)
    taken: set[str] = set()
    for task, (plain, _) in choices.items():
        entries = [entry for entry in by_origin[tuple(task.origin)] if entry.key not in taken]
        matches = [entry for entry in entries if entry.key == fold_name(plain)]
        # Any hash fits, because the hash changes when the source moves.
        matches += [entry for entry in entries if APPENDED_HASH.sub("", entry.key) == fold_name(plain)]
        if matches:
            task.name = plain + matches[0].key.removeprefix(fold_name(plain))
            taken.add(matches[0].key)
    return taken


def _propose_names(task: ClipTask) -> tuple[str, str]:
    """Return a valid file name without a suffix, and an alternative with a hash in case the name is taken."""
    wanted = task.id or task.video.named(task.identity.name)
    plain = FORBIDDEN.sub("_", wanted)
    plain = WINDOWS_DEVICE.sub(r"\1_", plain)
    plain = plain.encode()[:MAX_NAME_BYTES].decode(errors="ignore")
    # Avoid names that look like spreadsheet formulas. Escaping them in metadata.csv would break the links to the files.
    if escape_formula(plain) != plain:
        plain = f"_{plain}"
    key = repr((wanted, task.source_key, task.video.start_seconds, task.video.end_seconds))
    return plain, f"{plain}-{short_hash(key, HASH_DIGITS)}"


def _render_metadata(entries: Iterable[FileEntry]) -> bytes:
    """Return metadata.csv, which has a line for each table row of each clip.

    Only cells that look like formulas are escaped for spreadsheets. Other text is left alone, because a data loader
    would read the escaping apostrophe as part of a caption.
    """
    lines = []
    for entry in entries:
        clip_cells = {"file_name": entry.file, **dict(zip(SEGMENT_COLUMNS, entry.origin, strict=True))}
        clip_cells |= {f"actual_{name}": entry.content[name] for name in ("start_seconds", "end_seconds", "frames")}
        for cells in entry.rows:
            user_cells = {_escape_column(name): _format_cell(value) for name, value in cells.items()}
            lines.append(user_cells | clip_cells)
    columns = dict.fromkeys(chain(SEGMENT_COLUMNS, CLIP_COLUMNS, *lines))
    rows: list[list[Any]] = [list(columns), *([line.get(column) for column in columns] for line in lines)]
    text = "".join(f"{format_csv_row(row)}\r\n" for row in rows)
    return text.encode(errors="backslashreplace")  # file names need not be UTF-8


def _escape_column(column: str) -> str:
    if RESERVED_COLUMN.fullmatch(column):
        column += "_in_table"
    return escape_formula(column)


def _format_cell(value: Any) -> Any:
    if isinstance(value, str) and isinstance(parse_cell(value), str):  # a number such as -1E3 needs no escaping
        return escape_formula(value)
    return json.dumps(value, ensure_ascii=False, default=str) if isinstance(value, list | dict) else value
