"""Decides whether an existing file is ours, so that no command destroys bytes that it did not write.

    the existing file is                    writing its name
    an input of the command                 is refused
    ours, empty, or equal to the new one    replaces it
    edited: we wrote it, and it changed     is refused
    foreign: any other file                 renames it to NAME.edited first

A `Policy` can change the last two rows. Other line ends in a text file are no change.
"""

import hashlib
import logging
from collections.abc import Callable, Collection, Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, replace
from enum import Enum, auto
from pathlib import Path
from posixpath import basename
from typing import IO

from ..errors import OutputError, WriteError, describe_os_error
from ..messages import Hint
from .atomic_write import HASH_BLOCK_BYTES, StaleTemporaries, hash_files, remove_file, translate_write_errors
from .base import Storage
from .journal import Journal, WrittenFile
from .line_ends import hash_with_each_line_end, may_differ_in_line_ends
from .paths.locations import Location, display_location, why_not_a_file

log = logging.getLogger(__name__)

EDITED_SUFFIX = ".edited"
EDITED_REASON = "has changed since it was written"


class Ownership(Enum):
    MISSING = auto()
    OURS = auto()
    EDITED = auto()
    FOREIGN = auto()


USERS_FILES = (Ownership.EDITED, Ownership.FOREIGN)


@dataclass(frozen=True)
class Policy:
    """What happens to a user's file that is in the way.

    Attributes:
        set_aside: The kinds of files that are renamed. The other kinds are refused.
        command: Names the writer in messages.
        hint: The next step after a refusal.
        is_disposable: Returns whether a file holds nothing of the user's although it matches no entry, as is true of
            a damaged array.
    """

    set_aside: Collection[Ownership] = (Ownership.FOREIGN,)
    command: str = "this command"
    hint: Hint | str = "move or delete it, or choose another folder"
    is_disposable: Callable[[str], bool] = lambda name: False


DEFAULT_POLICY = Policy()


class OwnedFiles[Entry: WrittenFile]:
    """The files of a folder or URL, and the journal of those that a command wrote.

    Args:
        is_input: Returns whether a file is an input of the command.
        records_times: Save modification times, for `find_entry`. Without them, equal files give equal journals.
    """

    def __init__(
        self,
        storage: Storage,
        journal: Journal[Entry],
        *,
        policy: Policy = DEFAULT_POLICY,
        is_input: Callable[[Location], bool] = lambda location: False,
        records_times: bool = False,
    ) -> None:
        self.storage = storage
        self.journal = journal
        self._policy = policy
        self._is_input = is_input
        self._records_times = records_times
        self._temporaries = StaleTemporaries()

    def classify(self, name: str) -> Ownership:
        """Return whose a file is, by its content. Raises OutputError if that cannot be read."""
        if not self.storage.has_entry(name):
            return Ownership.MISSING
        if name not in self.journal.versions or self._get_size(name) is None:
            return Ownership.FOREIGN  # also a broken link, whose content is unknown, as before `git annex get`
        return Ownership.EDITED if self.find_entry(name) is None else Ownership.OURS

    def find_entry(self, name: str, *, trusts_time: bool = False) -> Entry | None:
        """Return the latest entry that a file matches, if any. A link to the same content matches too.

        With `trusts_time`, a file that has its recorded size and time is not read. That misses an edit of equal
        size right after the write, because timestamps may be as coarse as two seconds.
        """
        versions = self.journal.versions.get(name, [])
        path = self.storage.local_path(name)
        if trusts_time and versions and path is not None:
            with suppress(OSError):  # the slower comparison reports the cause
                if versions[-1].has_size_and_time(path.stat()):
                    return versions[-1]
        return self._find_content(name, versions[::-1])

    def _find_content[Version: WrittenFile](self, name: str, entries: Sequence[Version]) -> Version | None:
        """Return the first entry that has a file's content or, if none has, its content with other line ends."""
        size = self._get_size(name)
        if size is None:
            return None
        if any(entry.size_bytes == size for entry in entries):
            digest = self._hash(name)
            exact = next((entry for entry in entries if entry.sha256 == digest), None)
            if exact is not None:
                return exact
        if not any(may_differ_in_line_ends(name, size, entry.size_bytes) for entry in entries):
            return None
        with self._open(name) as file:
            digests = hash_with_each_line_end(file)
        return next((entry for entry in entries if entry.sha256 in digests), None)

    def holds(self, entry: WrittenFile) -> bool:
        """Return whether the file of an entry exists with that content, whoever wrote it."""
        return self._find_content(entry.file, [entry]) is not None

    def describe(self, entry: Entry, content: Path) -> Entry:
        """Return an entry with the size, time and digest of the local file `content`."""
        status = content.stat()
        modified_ns = status.st_mtime_ns if self._records_times else 0
        return replace(entry, size_bytes=status.st_size, modified_ns=modified_ns, sha256=hash_files([content]))

    def check(self, *names: str) -> None:
        """Raise OutputError if writing one of these files would be refused. Call this before the work starts."""
        for name in names:
            self._check_destination(name)
            ownership = self.classify(name)
            if ownership in USERS_FILES and ownership not in self._policy.set_aside and self._get_size(name) != 0:
                raise self._refusal(name, ownership, self._policy)

    @contextmanager
    def write(self, name: str, policy: Policy | None = None) -> Iterator[Path]:
        """Yield a temporary path, and rename it to `name` if the block succeeds and the existing file may go."""
        self._check_destination(name)
        self.remove_temporaries(name)
        entry = None
        try:
            with self.storage.atomic_write(name) as temporary:
                yield temporary
                entry = self.describe(self.journal.entry_type(name), temporary)
                self._make_way(entry, policy or self._policy)
        except OutputError:
            if entry is not None:
                self.journal.retract(entry)
            raise
        self._remove_journals_temporaries()

    def remove_temporaries(self, name: str) -> None:
        """Remove what a killed command has left of its attempt to write a file."""
        path = self.storage.local_path(name)
        if path is not None:
            self._temporaries.remove(path)
        if self.journal.local_path is not None:
            self._temporaries.list_folder(self.journal.local_path.parent)

    def _remove_journals_temporaries(self) -> None:
        """Call this well after the folder was listed. By then, another job has finished saving the same journal."""
        if self.journal.local_path is not None:
            self._temporaries.remove(self.journal.local_path)

    def write_bytes(self, name: str, content: bytes) -> None:
        with self.write(name) as temporary:
            temporary.write_bytes(content)

    def publish(self, entry: Entry, finished: Path) -> Entry:
        """Like `write`, for a temporary file that is already finished. Returns the completed entry."""
        with translate_write_errors(finished.with_name(basename(entry.file))):
            entry = self.describe(entry, finished)
        self._make_way(entry, self._policy)
        self.storage.publish({entry.file: finished})
        return entry

    def remove_if_ours(self, name: str) -> bool:
        """Remove a file and return True if we wrote it, unless it has changed or has become an input."""
        if self.classify(name) is not Ownership.OURS or self._is_input(self.storage.location(name)):
            return False
        self._remove(name)
        return True

    def clear(self, name: str, reason: str) -> None:
        """Free a name: remove our own or an empty file, and rename any other with a warning that gives `reason`."""
        self._check_destination(name)
        if self.classify(name) in USERS_FILES and self._get_size(name) != 0:
            set_aside_edited(self.storage, name, reason)
        self._remove(name)

    def close(self) -> None:
        """Compact the journal. In object storage, this also saves the entries of a folder with many files."""
        self.journal.compact()
        self._remove_journals_temporaries()

    def _make_way(self, new: Entry, policy: Policy) -> None:
        """Apply the policy to the existing file, and record the new one, which the caller then renames into place."""
        name = new.file
        self._check_destination(name)  # writing may have taken a long time
        if not self._is_equal(new):
            self.protect_users_file(name, policy)
            path = self.storage.local_path(name)
            # A legacy file that may be replaced must still be recognized if the rename fails.
            if name not in self.journal.versions and path is not None and self._get_size(name):
                self.journal.add(self.describe(self.journal.entry_type(name), path))
        self.journal.add(new)

    def protect_users_file(self, name: str, policy: Policy) -> None:
        """Rename or refuse the file of this name, unless it may be destroyed."""
        ownership = self.classify(name)
        if ownership not in USERS_FILES or self._get_size(name) == 0 or policy.is_disposable(name):
            return
        if ownership not in policy.set_aside:
            raise self._refusal(name, ownership, policy)
        if ownership is Ownership.EDITED:
            set_aside_edited(self.storage, name)
        else:  # which includes the files of releases that kept no journal
            set_aside_edited(self.storage, name, f"was not written by {policy.command}, or {EDITED_REASON}")

    def _check_destination(self, name: str) -> None:
        if not self.storage.has_entry(name):
            return
        location = self.storage.location(name)
        if self._is_input(location):
            raise OutputError(f"the output {describe_input(location)}", hints=["choose another folder"])
        if self._get_size(name) is None and not self.storage.is_broken_link(name):
            raise OutputError(
                f"{location}: {why_not_a_file(Path(location))}", hints=["move it, or choose another path"]
            )

    def _refusal(self, name: str, ownership: Ownership, policy: Policy) -> OutputError:
        reason = EDITED_REASON if ownership is Ownership.EDITED else f"was not written by {policy.command}"
        location = display_location(self.storage.location(name))
        return OutputError(f"{location} {reason}, and was kept", hints=[policy.hint])

    def _remove(self, name: str) -> None:
        path = self.storage.local_path(name)
        if path is None:
            self.storage.remove([name])
        else:
            with translate_write_errors(path):  # `Storage.remove` ignores local errors
                remove_file(path)
        self.journal.forget(name)

    def _is_equal(self, new: Entry) -> bool:
        try:
            return self.holds(new)
        except OutputError as error:  # another user's file can still be renamed
            log.debug("Assuming that the new file differs: %s", error)
            return False

    def _get_size(self, name: str) -> int | None:
        """Return the size of a regular file, and None for anything else. Opening a named pipe would block."""
        size = self.storage.size(name)
        path = self.storage.local_path(name)
        if size is not None and path is not None and not path.is_file():
            return None
        return size

    def _hash(self, name: str) -> str:
        digest = hashlib.sha256()
        with self._open(name) as file:
            while block := file.read(HASH_BLOCK_BYTES):
                digest.update(block)
        return digest.hexdigest()

    @contextmanager
    def _open(self, name: str) -> Iterator[IO[bytes]]:
        try:
            with self.storage.open(name) as file:
                yield file
        except OSError as error:
            location = display_location(self.storage.location(name))
            raise OutputError(f"{location}: cannot be read ({describe_os_error(error)})") from error


def describe_input(location: Location) -> str:
    return f"{display_location(location)} is an input, and is never overwritten"


def set_aside_edited(storage: Storage, name: str, reason: str = EDITED_REASON) -> None:
    """Rename a user's file that is about to be replaced or removed, and warn. Raises WriteError."""
    suffix = choose_free_suffix(storage, name, EDITED_SUFFIX)
    storage.add_suffix(name, suffix)
    if storage.has_entry(name):
        location = display_location(storage.location(name))
        raise WriteError(
            f"{location}: {reason}, and cannot be renamed", hints=["close programs that use it, or move it"]
        )
    warn_about_set_aside(storage, name, suffix, reason)


def warn_about_set_aside(storage: Storage, name: str, suffix: str, reason: str = EDITED_REASON) -> None:
    log.warning(
        "%s %s, so it is kept as %s; copy your changes from there, or delete it",
        display_location(storage.location(name)),
        reason,
        basename(name) + suffix,
    )


def choose_free_suffix(storage: Storage, name: str, suffix: str) -> str:
    """Return `suffix`, with a number if an earlier version of the file or folder already has that suffix."""
    candidate, number = suffix, 1
    while storage.has_entry(name + candidate) or storage.stat_files(name + candidate):
        number += 1
        candidate = f"{suffix}-{number}"
    return candidate
