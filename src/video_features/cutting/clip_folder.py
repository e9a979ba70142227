"""The output folder of `cut`: names the clips, tracks which clips are up to date, and replaces them safely.

A journal lists the files that `cut` wrote, so that no other file is touched. `metadata.csv` is a segment table of the
clips, in the form of Hugging Face's `videofolder`. Names are valid and unique on Linux, macOS and Windows.
"""

from __future__ import annotations

import hashlib
import json
import logging
import os
import re
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass, field, replace
from itertools import chain
from pathlib import Path
from typing import Any

from .._utils.signals import signals_blocked
from ..errors import escape_unprintable, pluralize
from ..inputs.tables.root_listing import CUT_JOURNAL_NAME
from ..media import Identity
from ..media.sources.source_paths import source_exists
from ..messages import to_message
from ..outputs.export.editable_files import EditableFiles
from ..outputs.segments import SEGMENT_COLUMNS, parse_cell
from ..outputs.segments.csv import escape_formula, format_csv_row
from ..settings.column_map import NO_ID_HINT
from ..storage import open_storage
from ..storage.atomic_write import (
    atomic_replace,
    fsync_path,
    remove_file,
    remove_stale_temporaries,
    short_hash,
    temporary_path,
    translate_write_errors,
    write_file_atomically,
)
from ..storage.links import is_broken_link
from ..storage.locks.file_lock import file_lock
from ..storage.paths.locations import canonical_location, is_remote
from ..storage.paths.spellings import fold_name
from ..storage.write_guard import Journal, WriteGuard, WrittenFile, warn_if_named_like_a_file
from .clip import ClipTask
from .clip_texts import ClipTexts, name_text_file

log = logging.getLogger(__name__)

JOURNAL_NAME, LOCK_NAME = CUT_JOURNAL_NAME, ".cut.lock"
SOURCE_VERSION = "version of the source"  # the key of [size, modification time] in `FileEntry.inputs`

METADATA_NAME = "metadata.csv"
CLIP_COLUMNS = ("file_name", "actual_start_seconds", "actual_end_seconds", "actual_frames")
# Hugging Face's `videofolder` loader would try to open these columns as videos, or replace them with the clip.
RESERVED_COLUMN = re.compile(r"(.*_)?file_names?|video|audio")

# Characters to replace in file names. This includes a leading dot, which hides a file, and bytes that are not UTF-8.
FORBIDDEN = re.compile(r'[<>:"/\\|?*\x00-\x1f\x7f\ud800-\udfff]|^[. ]')
WINDOWS_DEVICE = re.compile(r"^(con|prn|aux|nul|conin\$|conout\$|(com|lpt)[0-9¹²³]) *(?=\.|$)", re.IGNORECASE)
MAX_NAME_BYTES = 200  # file systems allow 255; this leaves room for a hash and a suffix
HASH_DIGITS = 8


@dataclass(frozen=True)
class FileEntry(WrittenFile):
    """What `cut` records about a file that it wrote. For metadata.csv, only the fields of `WrittenFile` are set.

    Attributes:
        origin: [source path or URL, start, end].
        inputs: The settings that the clip was cut with, and the source's size and modification time.
        content: The clip's actual times and number of frames, named as the fields of `Clip`.
        rows: For each table row that led to this clip, its cells other than the path and times.
    """

    origin: list[Any] = field(default_factory=list)
    inputs: dict[str, Any] = field(default_factory=dict)
    content: dict[str, Any] = field(default_factory=dict)
    rows: list[dict[str, Any]] = field(default_factory=list)

    @property
    def key(self) -> str:
        return fold_name(self.file.rpartition(".")[0])


class ClipFolder:
    """A locked output folder. Use `open_clip_folder`.

    Attributes:
        clips: {case-folded name: entry} for the clips that `cut` wrote and that are unchanged, in the order of
            metadata.csv.
        deleted: Like `clips`, for the clips that the user has deleted. Each is remembered while its text file exists.
        texts: The text files beside the clips.
    """

    def __init__(self, path: Path, guard: WriteGuard, texts: ClipTexts) -> None:
        self.path = path
        self.texts = texts
        self.clips: dict[str, FileEntry] = {}
        self.deleted: dict[str, FileEntry] = {}
        self._guard = guard
        self._journal = Journal(path / JOURNAL_NAME, FileEntry)
        self._metadata: FileEntry | None = None
        # The journal lists every version of each file that `cut` has written. Keep the latest version that matches the
        # file on disk.
        for name, versions in self._journal.read().items():
            if Path(name).name != name:  # ignore an entry that points outside the folder
                continue
            entry = next((entry for entry in reversed(versions) if entry.matches(path / name)), None)
            if name == METADATA_NAME:
                self._metadata = entry
            elif entry is not None:
                self.clips[entry.key] = entry
            elif is_broken_link(path / name):  # not fetched, which is no reason to drop its row from metadata.csv
                self.clips[versions[-1].key] = versions[-1]
            elif not os.path.lexists(path / name):
                self.deleted[versions[-1].key] = versions[-1]
        self.check_writable(METADATA_NAME)

    def create_temporary_path(self) -> Path:
        return temporary_path(self._journal.path)

    def check_writable(self, name: str) -> None:
        """Raise OutputError if a file of this name exists, and is an input or was not written by `cut`."""
        path = self.path / name
        entry = self._metadata if name == METADATA_NAME else self.clips.get(FileEntry(name).key)
        self._guard.check_replaceable(path, "cut", lambda: entry is not None and entry.matches(path))

    def add(self, temporary: Path, entry: FileEntry) -> FileEntry:
        """Move a finished clip into place, replacing our earlier clip of that name."""
        earlier = self.clips.get(entry.key)
        with signals_blocked():
            if earlier is not None and earlier.file != entry.file:  # the names differ in suffix or case
                self.remove(earlier, keeps_text=name_text_file(earlier.file) == name_text_file(entry.file))
            entry = self.clips[entry.key] = self._commit(temporary, entry)
        earlier = earlier or self.deleted.get(entry.key)
        if earlier is not None and earlier.origin != entry.origin:
            self.texts.warn_if_outdated(entry.file)
        return entry

    def remove(self, entry: FileEntry, *, keeps_text: bool = False) -> None:
        self.check_writable(entry.file)
        if not keeps_text:  # first, because a rerun after a kill finds the text file only through its clip
            self.texts.remove(entry.file)
        with translate_write_errors(self.path / entry.file):
            remove_file(self.path / entry.file)
        del self.clips[entry.key]

    def remove_orphaned_texts(self, deleted: Sequence[FileEntry]) -> None:
        """Remove the text files of deleted clips, unless another file has the clip's stem and may need the text."""
        if not deleted:
            return
        stems = {fold_name(path.stem) for path in self.path.iterdir() if path.suffix != ".txt"}
        for entry in deleted:
            if entry.key in stems:
                continue
            if self.texts.remove(entry.file):
                log.warning("removed: %s", escape_unprintable(str(self.path / name_text_file(entry.file))))
            del self.deleted[entry.key]

    def follow_moved_sources(self, sources: Iterable[Identity]) -> None:
        """Update the saved source path of clips whose source video has moved, so that they are not cut again.

        A source has moved if its old path is gone, and exactly one of `sources` has the same file name and size.
        """
        paths_by_name_and_size = defaultdict(set)
        for source in sources:
            address = canonical_location(source.address)
            paths_by_name_and_size[Path(address).name, source.size_bytes].add(address)
        for entries in (self.clips, self.deleted):
            for key, entry in entries.items():
                old_path, *times = entry.origin
                size_bytes, _ = entry.inputs[SOURCE_VERSION]
                new_paths = paths_by_name_and_size[Path(old_path).name, size_bytes]
                if (
                    len(new_paths) == 1
                    and not is_remote(old_path)
                    and not (os.path.lexists(old_path) or source_exists(old_path))
                ):
                    # `origin` is [source path, start, end], and `new_paths` has exactly one path.
                    entries[key] = replace(entry, origin=[*new_paths, *times])

    def move_to_end(self, name: str) -> None:
        """Make a clip the last one in metadata.csv, if it exists."""
        entry = self.clips.pop(fold_name(name), None)
        if entry is not None:
            self.clips[entry.key] = entry

    def save(self) -> None:
        """Update metadata.csv, and drop the outdated lines of the journal."""
        content = _render_metadata(self.clips.values())
        is_outdated = self._metadata is None or self._metadata.sha256 != hashlib.sha256(content).hexdigest()
        # `_metadata` is the journal's entry for the existing metadata.csv. Without clips, no new file is created.
        if is_outdated and (self.clips or self._metadata):
            with translate_write_errors(self.path / METADATA_NAME):
                temporary = self.create_temporary_path()
                temporary.write_bytes(content)
            self._metadata = self._commit(temporary, FileEntry(METADATA_NAME))
        entries = list(self.clips.values())
        for key, entry in self.deleted.items():
            if key not in self.clips and self.texts.exists(entry.file):
                entries.append(entry)
        if self._metadata is not None:
            entries.append(self._metadata)
        write_file_atomically(self._journal.path, lambda file: file.writelines(entry.to_line() for entry in entries))

    def _commit(self, temporary: Path, entry: FileEntry) -> FileEntry:
        """Record a file in the journal, then move it into place. In this order, a crash leaves no unrecorded file."""
        with translate_write_errors(self.path / entry.file):
            fsync_path(temporary)
            self.check_writable(entry.file)
            entry = self._journal.add(entry, temporary)
            atomic_replace(temporary, self.path / entry.file)
        return entry


@contextmanager
def open_clip_folder(
    path: Path, guard: WriteGuard, *, text_column: str | None, overwrite: bool
) -> Iterator[ClipFolder]:
    """Create and lock a folder. `text_column` and `overwrite` apply to its text files.

    Raises:
        OutputError: The folder cannot be written, or has a metadata.csv that `cut` did not write.
    """
    warn_if_named_like_a_file(path)
    with ExitStack() as stack:
        with translate_write_errors(path):
            path.mkdir(parents=True, exist_ok=True)
            stack.enter_context(file_lock(path / LOCK_NAME, lambda: log.info("Waiting for another `cut` in %s", path)))
            remove_stale_temporaries(path / JOURNAL_NAME)
            text_files = stack.enter_context(closing(EditableFiles(open_storage(path), guard, overwrite=overwrite)))
            folder = ClipFolder(path, guard, ClipTexts(text_files, text_column))
        stack.callback(remove_stale_temporaries, path / JOURNAL_NAME)
        yield folder


def assign_names(tasks: Sequence[ClipTask], existing: Mapping[str, list[Any]]) -> None:
    """Set each task's file name: its id, or else its source and times. If that name is taken, a hash is appended.

    `existing` is {case-folded name: [source, start, end]} for the clips already in the folder. These clips keep their
    names, so reordering the table renames nothing. A task whose id matches an existing clip gets that clip's name even
    if its source or times have changed.
    """
    choices = {task: _propose_names(task) for task in tasks}
    taken = _reuse_existing_names(choices, existing)
    for task in tasks:
        if not task.name:
            plain, hashed = choices[task]
            is_taken = fold_name(plain) in taken or (task.id is None and fold_name(plain) in existing)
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


def _reuse_existing_names(choices: Mapping[ClipTask, tuple[str, str]], existing: Mapping[str, list[Any]]) -> set[str]:
    """Give each task whose clip already exists that clip's name. Return the assigned names, case-folded."""
    taken: set[str] = set()
    for task, names in choices.items():
        for name in names:
            if existing.get(fold_name(name)) == task.origin and fold_name(name) not in taken:
                task.name = name
                taken.add(fold_name(name))
                break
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
