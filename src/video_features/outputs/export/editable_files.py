"""The text and subtitle files that `cut` and `convert` write, and that users correct by hand.

    the existing file                      writing                                       removing
    is what we wrote last                  renews it                                     removes it
    has the new content already            keeps it, and counts it as ours
    has any other content                  fails; `overwrite` renames it to `.edited`    keeps it, with a warning

A hidden journal in the folder has the SHA-256 of each file that we wrote.
"""

from __future__ import annotations

import hashlib
import logging
from collections.abc import Iterable
from pathlib import Path

from ...errors import OutputError, escape_unprintable
from ...messages import Hint
from ...storage import Storage
from ...storage.atomic_write import remove_file, translate_write_errors
from ...storage.paths.locations import display_location
from ...storage.write_guard import Journal, WriteGuard, WrittenFile
from ..edited_files import EDITED_SUFFIX, set_aside_edited
from ..segments import split_printable_lines

log = logging.getLogger(__name__)

JOURNAL_NAME = ".texts.jsonl"


def render_text_file(texts: Iterable[str]) -> bytes:
    """Return the content of a trainer's text file, which has one line for each text."""
    lines = (" ".join(split_printable_lines(text)) for text in texts)
    return "".join(f"{line}\n" for line in lines).encode(errors="replace")


class EditableFiles:
    """The text and subtitle files of one folder. Call `close` after the last change.

    Attributes:
        num_renewed: The number of existing files whose content was replaced.
    """

    def __init__(self, storage: Storage, guard: WriteGuard, *, overwrite: bool) -> None:
        self.num_renewed = 0
        self._storage = storage
        self._guard = guard
        self._overwrite = overwrite
        self._journal = Journal(storage.local_path(JOURNAL_NAME) or Path(JOURNAL_NAME), WrittenFile)
        self._versions = self._read_journal()
        self._changes: dict[str, list[WrittenFile]] = {}  # an empty list for a file that was removed

    def exists(self, name: str) -> bool:
        return self._storage.has_entry(name)

    def write(self, name: str, content: bytes) -> None:
        """Write or renew a file. Raises OutputError if that would destroy an edit."""
        location = self._storage.location(name)
        self._guard.check(location)
        entry = _describe(name, content)
        existing = self._describe_existing(name)
        if existing == entry and self._versions.get(name) == [entry]:
            return
        if existing != entry:
            if not self._is_replaceable(name, existing):
                self._set_aside(name)
            with self._storage.atomic_write(name) as temporary:
                temporary.write_bytes(content)
                if isinstance(location, Path):  # before the rename, so that a kill leaves no file that seems edited
                    self._journal.append([entry])
            if existing is not None:
                self.num_renewed += 1
        self._versions[name] = self._changes[name] = [entry]

    def remove(self, name: str) -> bool:
        """Remove a local file and return True if we wrote it. Warn about any other file of that name."""
        path = self._storage.local_path(name)
        assert path is not None
        if not self.exists(name):
            return False
        is_ours = path.is_file() and self._is_replaceable(name, self._describe_existing(name))
        if not is_ours or self._guard.is_input(path):
            log.warning("%s has your own text, so it was kept", escape_unprintable(str(path)))
            return False
        with translate_write_errors(path):
            remove_file(path)
        self._versions[name] = self._changes[name] = []
        return True

    def close(self) -> None:
        """Keep only the last version of each file in the journal: an older text that comes back is the user's."""
        if self._changes:
            versions = self._read_journal() | self._changes  # another command may have written other files meanwhile
            lines = (entry.to_line() for entries in versions.values() for entry in entries)
            self._storage.write(JOURNAL_NAME, b"".join(lines))
            self._changes = {}

    def _set_aside(self, name: str) -> None:
        if not self._overwrite:
            raise OutputError(
                f"{display_location(self._storage.location(name))} exists with other content, and was kept",
                hints=[Hint("{overwrite} adds {} to its name, and writes a new one", EDITED_SUFFIX, overwrite=True)],
            )
        set_aside_edited(self._storage, name)

    def _read_journal(self) -> dict[str, list[WrittenFile]]:
        if self._storage.size(JOURNAL_NAME) is None:
            return {}
        return self._journal.parse(self._storage.read(JOURNAL_NAME).splitlines())

    def _describe_existing(self, name: str) -> WrittenFile | None:
        if self._storage.size(name) is None:
            return None
        return _describe(name, self._storage.read(name))

    def _is_replaceable(self, name: str, existing: WrittenFile | None) -> bool:
        if existing is None:
            return not self._storage.is_broken_link(name)  # its content is unknown, as before `git annex get`
        return existing in self._versions.get(name, ())


def _describe(name: str, content: bytes) -> WrittenFile:
    return WrittenFile(name, size_bytes=len(content), sha256=hashlib.sha256(content).hexdigest())
