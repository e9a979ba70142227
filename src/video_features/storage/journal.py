"""The hidden files that list what a command wrote. `OwnedFiles` compares files with them."""

import json
import logging
import os
from collections.abc import Iterable
from contextlib import suppress
from dataclasses import asdict, dataclass
from functools import cached_property
from pathlib import Path

from .._utils.logs import log_and_ignore
from ..errors import OutputError, describe_os_error, iter_causes
from .atomic_write import fsync_path, short_hash, translate_write_errors
from .base import Storage
from .links import open_log
from .paths.locations import display_location

log = logging.getLogger(__name__)

# Object storage cannot append. A journal with more files than this is uploaded once, and not before each file.
MAX_FILES_FOR_REWRITING = 20
MAX_VERSIONS = 20  # of a file, in a journal that is rewritten
MAX_NAME_BYTES = 200  # file systems allow 255


@dataclass(frozen=True)
class WrittenFile:
    """An entry of a `Journal`: a file's name, with the size, modification time and SHA-256 that it was written with."""

    file: str
    size_bytes: int = 0
    modified_ns: int = 0
    sha256: str = ""

    def has_same_content(self, other: WrittenFile) -> bool:
        return (self.size_bytes, self.sha256) == (other.size_bytes, other.sha256)

    def has_size_and_time(self, status: os.stat_result) -> bool:
        return (self.size_bytes, self.modified_ns) == (status.st_size, status.st_mtime_ns)

    def to_line(self) -> bytes:
        return f"{json.dumps(asdict(self), default=str)}\n".encode()


class Journal[Entry: WrittenFile]:
    """A list of the files that were written into a folder, by their relative names. It is read on first use.

    An entry is added just before each file is renamed into place. So after a crash at any point, the file on disk
    matches either its previous entry or its new entry.
    """

    def __init__(self, storage: Storage, name: str, entry_type: type[Entry]) -> None:
        self.entry_type = entry_type
        self._storage = storage
        self._name = name
        self._changed: dict[str, None] = {}  # the names whose entries `compact` has to save, in order

    @property
    def local_path(self) -> Path | None:
        return self._storage.local_path(self._name) if self._name else None

    @cached_property
    def versions(self) -> dict[str, list[Entry]]:
        """{file name: its entries, oldest first}. A file has one entry for each time that it was written."""
        return self._read()

    def add(self, *entries: Entry) -> None:
        for entry in entries:
            self.adopt(entry)
        self._save_added(entries)

    def adopt(self, entry: Entry) -> None:
        """Add an entry that a rerun can restore from the file, so that it need not be saved before `compact`."""
        self.versions.setdefault(entry.file, []).append(entry)
        self._changed[entry.file] = None

    def retract(self, entry: Entry) -> None:
        """Drop the latest entry after its write has failed, so that `compact` keeps the one of the existing file."""
        versions = self.versions.get(entry.file, [])
        if versions and versions[-1] is entry:
            versions.pop()
            if not versions:
                del self.versions[entry.file]

    def forget(self, name: str) -> None:
        """Drop the entries of a file that is gone. `compact` saves this."""
        if self.versions.pop(name, None):
            self._changed[name] = None

    def compact(self) -> None:
        """Keep only the last version of each file that has changed: an older one that comes back is the user's."""
        if self._changed:
            self._save_changes(max_versions=1)
            self._changed = {}

    def rewrite(self, entries: Iterable[Entry]) -> None:
        self._storage.write(self._name, b"".join(entry.to_line() for entry in entries))

    def _save_added(self, entries: Iterable[Entry]) -> None:
        path = self._storage.local_path(self._name)
        if path is None:
            if len(self.versions) <= MAX_FILES_FOR_REWRITING:
                self._save_changes(MAX_VERSIONS)
            return
        lines = b"".join(entry.to_line() for entry in entries)
        with translate_write_errors(path):
            path.parent.mkdir(parents=True, exist_ok=True)
            with open_log(path) as file:
                file.write(b"\n" + lines)  # a crash may have left the previous line unfinished
            fsync_path(path)

    def _save_changes(self, max_versions: int) -> None:
        versions = self._read()  # another command may have written other files meanwhile
        for name in self._changed:
            entries = self.versions.get(name, [])
            distinct = [entry for index, entry in enumerate(entries) if entry not in entries[index + 1 :]]
            versions[name] = distinct[-max_versions:]
        self.rewrite(entry for entries in versions.values() for entry in entries)

    def _read(self) -> dict[str, list[Entry]]:
        if self._storage.size(self._name) is None:
            return {}
        try:
            lines = self._storage.read(self._name).splitlines()
        except OSError as error:
            location = display_location(self._storage.location(self._name))
            raise OutputError(f"{location}: cannot be read ({describe_os_error(error)})") from error
        versions: dict[str, list[Entry]] = {}
        for line in lines:
            with suppress(ValueError, TypeError):  # a line that a crash left unfinished
                entry = self.entry_type(**json.loads(line))
                versions.setdefault(entry.file, []).append(entry)
        return versions


class SingleFileJournal(Journal[WrittenFile]):
    """The journal of one file that the user has named: `.keep.csv.written`, beside `keep.csv`.

    It moves with its project and needs no cache. Parallel jobs that write into one folder share no journal, and so
    need no lock. If the journal is forbidden, the file is still written, and later counts as somebody else's. If it
    cannot be saved for another reason, such as a full disk, the old file stays.
    """

    def __init__(self, storage: Storage, file: str) -> None:
        stem = file if len(file.encode(errors="replace")) <= MAX_NAME_BYTES else short_hash(file)
        super().__init__(storage, f".{stem}.written", WrittenFile)

    def _read(self) -> dict[str, list[WrittenFile]]:
        with log_and_ignore(OutputError, log, "Ignoring %s", self._name):
            return super()._read()
        return {}

    def _save_added(self, entries: Iterable[WrittenFile]) -> None:
        # Renaming also works if the journal is a read-only link, or belongs to another user of a shared folder.
        try:
            self._save_changes(MAX_VERSIONS)
        except OutputError as error:
            is_forbidden = any(isinstance(cause, PermissionError | IsADirectoryError) for cause in iter_causes(error))
            if not is_forbidden or self._read():  # the old entries would make the new file look edited
                raise
            log.debug("Cannot save %s: %s", self._name, error)


class UnsavedJournal(Journal[WrittenFile]):
    """For a layout that must have no further files. It lists only what this process has written."""

    def __init__(self, storage: Storage) -> None:
        super().__init__(storage, "", WrittenFile)

    def _read(self) -> dict[str, list[WrittenFile]]:
        return {}

    def _save_added(self, entries: Iterable[WrittenFile]) -> None:
        pass
