"""Keeps commands from overwriting their own inputs or unrelated files.

What happens to an existing file at the destination depends on what that file is:

    an input, by any spelling or link        refused
    any other file that the user names       replaced           `WriteGuard`
    in a folder, a file that we wrote        replaced           `GuardedFolder`
    in a folder, any other file              refused

Commands check their destinations before the work starts. Each write checks again, and is atomic.
"""

from __future__ import annotations

import json
import logging
import mimetypes
import os
from collections import defaultdict
from collections.abc import Callable, Hashable, Iterable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import asdict, dataclass, replace
from functools import cached_property, partial
from pathlib import Path
from typing import Generic, TypeVar

from ..errors import OutputError, SettingsError, WriteError
from ..messages import Hint, Message
from . import Storage, open_storage
from .atomic_write import fsync_path, hash_files, remove_file, translate_write_errors
from .links import open_log
from .paths.locations import (
    EMPTY_PATH_MESSAGE,
    Location,
    absolute_path,
    display_location,
    is_remote,
    parse_location,
    split_location,
    why_not_a_file,
)
from .paths.member_paths import get_holding_file
from .paths.spellings import StoredSpellings, fold_name

log = logging.getLogger(__name__)

# An output folder with one of these suffixes gets a warning, because the user probably expected a single file.
FILE_SUFFIXES = (
    *(".csv", ".edl", ".json", ".jsonl", ".otio", ".parquet", ".srt", ".txt", ".vtt"),
    *(".h5", ".hdf5", ".npy", ".npz", ".pkl", ".pt", ".safetensors", ".tar"),
    *(".html", ".mp4", ".png"),
)

PathLike = str | os.PathLike[str]
Entry = TypeVar("Entry", bound="WrittenFile")


@dataclass
class LazyInputs:
    """A command's input files, to be protected from overwriting. They are listed on first use, which may be slow.

    Attributes:
        may_include: A quick test that returns False if a location cannot be an input, which avoids the listing.
    """

    list_paths: Callable[[], Iterable[PathLike]]
    may_include: Callable[[Location], bool] | None = None

    def includes(self, location: Location) -> bool:
        if self.may_include is not None and not self.may_include(location):
            return False
        identity = _identify(location)
        if identity is None:
            return False
        if identity not in self._by_identity:
            return isinstance(location, Path) and self._includes_by_name(location)
        return _identify(self._by_identity[identity]) == identity  # the inode of a deleted input may have been reused

    def _includes_by_name(self, path: Path) -> bool:
        """Compare a path with the inputs by name.

        Inode numbers are not enough: FUSE mounts renumber files, and give each spelling of a name its own number.
        """
        spellings = StoredSpellings()
        target = os.path.realpath(path)
        namesakes = self._by_name.get(fold_name(Path(target).name), ())
        return any(spellings.is_same_path(os.path.realpath(other), target) for other in namesakes)

    @cached_property
    def _by_name(self) -> dict[str, list[str]]:
        by_name: dict[str, list[str]] = {}
        for path in {get_holding_file(os.fspath(path)) for path in self.list_paths()}:
            by_name.setdefault(fold_name(os.path.basename(path)), []).append(path)  # noqa: PTH119  # a Path is slower
        return by_name

    @cached_property
    def _by_identity(self) -> dict[Hashable, str]:
        return {_identify(path): path for paths in self._by_name.values() for path in paths}


class WriteGuard:
    """Writes files without ever replacing one of a command's inputs.

    Args:
        inputs: The files to protect: paths, URLs, `LazyInputs` and other guards. A folder protects the images in it.
            Other values, such as None or an in-memory table, are ignored.
    """

    def __init__(self, *inputs: object) -> None:
        # Store absolute paths, because the working directory may change before the guard is used to save a file.
        paths = [to_absolute_location(path) for path in inputs if isinstance(path, str | os.PathLike) and path]
        self._inputs: list[LazyInputs] = [LazyInputs(paths.copy)]
        for item in inputs:
            if isinstance(item, LazyInputs):
                self._inputs.append(item)
            elif isinstance(item, WriteGuard):
                self._inputs += item._inputs

    def check(self, *destinations: PathLike | None) -> None:
        """Check that the output files that the user has named can be written. A destination of None is skipped.

        Raises:
            SettingsError: A destination is an input, is not a file, or is given twice.
            WriteError: A destination's folder is not writable.
        """
        seen = set()
        for destination in destinations:
            if destination is None:
                continue
            location = _parse_destination(destination)
            if isinstance(location, Path):
                cause = why_not_a_file(location) if os.path.exists(location) else ""  # noqa: PTH110  # never raises
                if cause:
                    raise SettingsError(f"{location}: {cause}; give a file name")
                _check_folder_is_writable(location.parent)
            if self.is_input(location):
                raise SettingsError(f"{_describe_input(location)}; save under another name")
            resolved = os.path.realpath(location) if isinstance(location, Path) else location
            if resolved in seen:
                raise SettingsError(f"{display_location(location)} is given for two outputs; give each its own name")
            seen.add(resolved)

    @contextmanager
    def write(self, destination: PathLike) -> Iterator[Path]:
        """Check a destination, yield a temporary path, and rename the file into place if the block succeeds."""
        self.check(destination)
        folder, name = split_location(parse_location(destination))
        with open_storage(folder).atomic_write(name) as temporary:
            yield temporary

    def write_bytes(self, destination: PathLike, content: bytes) -> None:
        with self.write(destination) as temporary:
            temporary.write_bytes(content)

    def is_input(self, location: Location) -> bool:
        """Return whether a file exists and is one of the inputs."""
        if not _exists(location):
            return False
        candidates = [location]
        # An image may be a frame of a video that was passed as a folder.
        if isinstance(location, Path) and (mimetypes.guess_type(location.name)[0] or "").startswith("image/"):
            candidates.append(Path(os.path.realpath(location)).parent)
        return any(inputs.includes(candidate) for inputs in self._inputs for candidate in candidates)

    def check_replaceable(self, location: Location, command: str, is_ours: Callable[[], bool]) -> None:
        """Raise OutputError if writing to `location` would replace an input, or a file that `command` did not write."""
        if not _exists(location):
            return
        if self.is_input(location):
            raise OutputError(f"the output {_describe_input(location)}; choose another folder")
        if not is_ours():
            raise OutputError(
                f"the output {display_location(location)} was not written by `{command}`, or has changed since; "
                "move or delete it, or choose another folder"
            )


@dataclass(frozen=True)
class WrittenFile:
    """An entry of a `Journal`: a file's name, with the size, modification time and SHA-256 that it was written with."""

    file: str
    size_bytes: int = 0
    modified_ns: int = 0
    sha256: str = ""

    def matches(self, path: Path) -> bool:
        """Return whether the file at `path` is unchanged since it was written.

        If only the time differs, as it does after copying the folder, the digests are compared. A link to the same
        content matches too: replacing or removing a link leaves its target as it is.
        """
        try:
            status = path.stat()
            if status.st_size != self.size_bytes:
                return False
            return status.st_mtime_ns == self.modified_ns or hash_files([path]) == self.sha256
        except OSError:
            return False

    def to_line(self) -> bytes:
        return f"{json.dumps(asdict(self), default=str)}\n".encode()


@dataclass(frozen=True)
class Journal(Generic[Entry]):
    """A hidden file that lists what a command wrote into a folder.

    An entry is appended just before each file is renamed into place. So after a crash at any point, the file on disk
    matches either its previous entry or its new entry.
    """

    path: Path
    entry_type: type[Entry]

    def read(self) -> dict[str, list[Entry]]:
        """Return {file name: its entries, oldest first}. A file has one entry for each time that it was written."""
        try:
            with self.path.open("rb") as file:
                return self.parse(file)
        except FileNotFoundError:
            return {}

    def parse(self, lines: Iterable[bytes]) -> dict[str, list[Entry]]:
        versions = defaultdict(list)
        for line in lines:
            with suppress(ValueError, TypeError):  # a line that a crash left unfinished
                entry = self.entry_type(**json.loads(line))
                versions[entry.file].append(entry)
        return dict(versions)

    def add(self, entry: Entry, finished: Path) -> Entry:
        """Add the size, modification time and hash of the file `finished` to an entry, and append it to the journal."""
        status = finished.stat()
        digest = hash_files([finished])
        entry = replace(entry, size_bytes=status.st_size, modified_ns=status.st_mtime_ns, sha256=digest)
        self.append([entry])
        return entry

    def append(self, entries: Iterable[Entry]) -> None:
        lines = b"".join(entry.to_line() for entry in entries)
        with open_log(self.path) as file:
            file.write(b"\n" + lines)  # a crash may have left the previous line unfinished
        fsync_path(self.path)


class GuardedFolder:
    """An output folder or URL in which a command may replace and remove only the files that it wrote itself.

    Args:
        command: The command's name, for messages. Its first word also names the journal that lists the written files.
        recognize: Returns whether the command wrote a file that is not in the journal, judging by its content.
            Legacy folders and object storage have no journal.

    Raises:
        WriteError: The folder is not writable.
    """

    def __init__(
        self, root: PathLike, command: str, guard: WriteGuard, recognize: Callable[[Storage, str], bool]
    ) -> None:
        """Open the folder `root` and, if it is local, read its journal: the list of files that `command` wrote.

        `recognize` returns whether the command wrote a file that is not in the journal, judging by its content.
        """
        location = _parse_destination(root)
        warn_if_named_like_a_file(location)
        self.storage = open_storage(location)
        self._command = command
        self._guard = guard
        self._recognize = recognize
        self._journal: Journal[WrittenFile] | None = None
        self._written: dict[str, list[WrittenFile]] = {}
        if isinstance(location, Path):
            _check_folder_is_writable(location)
            self._journal = Journal(absolute_path(location) / f".{command.split()[0]}.jsonl", WrittenFile)
            with translate_write_errors(location):
                self._written = self._journal.read()

    def check(self, *names: str) -> None:
        """Raise OutputError if one of these files exists, and is an input or was not written by the command."""
        for name in names:
            self._guard.check_replaceable(self.storage.location(name), self._command, partial(self._is_ours, name))

    @contextmanager
    def write(self, name: str) -> Iterator[Path]:
        """Yield a temporary path, and rename it to `name` if the block succeeds.

        Raises an error if `name` may not be overwritten. The new file is recorded in the folder's journal, so that
        later runs know that they may replace it.
        """
        self.check(name)
        with self.storage.atomic_write(name) as temporary:
            yield temporary
            self.check(name)  # writing may have taken a long time
            if self._journal is not None:
                versions = self._written.setdefault(name, [])
                path = self._journal.path.parent / name
                # The file predates the journal. Record it too, so that it is still recognized if the rename fails.
                if not versions and path.exists():
                    versions.append(self._journal.add(WrittenFile(name), path))
                versions.append(self._journal.add(WrittenFile(name), temporary))

    def write_bytes(self, name: str, content: bytes) -> None:
        with self.write(name) as temporary:
            temporary.write_bytes(content)

    def remove_if_ours(self, name: str) -> None:
        """Remove a local file that an earlier run wrote, unless it has become an input."""
        path = self.storage.local_path(name)
        if path is not None and self._is_ours(name) and not self._guard.is_input(path):
            with translate_write_errors(path):
                remove_file(path)

    def _is_ours(self, name: str) -> bool:
        """Return whether the command wrote a file. A file that is not in the journal is judged by its content."""
        path = self.storage.local_path(name)
        if path is not None:
            if name in self._written:
                return any(entry.matches(path) for entry in reversed(self._written[name]))
            if path.is_symlink() or why_not_a_file(path):
                return False
        try:
            return self._recognize(self.storage, name)
        except OSError:
            return False


def warn_if_named_like_a_file(folder: Location, *, hints: Iterable[Hint] = ()) -> None:
    """Warn if a new output folder has a name like `pairs.csv`, which suggests that the user expected a file."""
    name = display_location(folder)
    if name.lower().endswith(FILE_SUFFIXES) and not os.path.lexists(folder):
        log.warning(Message("{output} is a folder, not a file: the outputs go into {}/", name, hints=hints))


def to_absolute_location(path: PathLike) -> Location:
    location = parse_location(path)
    return location.absolute() if isinstance(location, Path) else location


def _parse_destination(destination: PathLike) -> Location:
    if not os.fspath(destination).strip():
        raise SettingsError(f"the destination is {EMPTY_PATH_MESSAGE}")
    return parse_location(destination)


def _check_folder_is_writable(folder: Path) -> None:
    """Raise WriteError unless a folder is writable, or can be created. Creates nothing."""
    existing = next((path for path in (folder, *folder.parents) if os.path.lexists(path)), folder)
    if not existing.is_dir():
        raise WriteError(f"{folder}: cannot be written ({existing} is not a folder)", hints=["choose another path"])
    if not os.access(existing, os.W_OK | os.X_OK):
        raise WriteError(f"{folder}: cannot be written (Permission denied)", hints=["choose another path"])


def _exists(location: Location) -> bool:
    if isinstance(location, Path):
        # `new/../a.csv` is `a.csv` as soon as the folder `new` has been created.
        return os.path.lexists(location) or os.path.lexists(os.path.realpath(location))
    folder, name = split_location(location)
    return open_storage(folder).size(name) is not None


def _identify(location: Location) -> Hashable:
    """Return a key that is equal for all names of a file, such as links to it, or None if the file is inaccessible."""
    if isinstance(location, Path):
        location = os.path.realpath(location)
    elif is_remote(location):
        return display_location(location)
    try:
        status = os.stat(location)  # noqa: PTH116  # constructing a Path is slower than the system call
    except (OSError, ValueError):
        return None
    if not status.st_ino:  # some network drives have no inodes
        return os.path.realpath(location).casefold()
    return status.st_dev, status.st_ino


def _describe_input(location: Location) -> str:
    return f"{display_location(location)} is an input, and is never overwritten"
