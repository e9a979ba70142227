"""The guarded write: keeps commands from overwriting their own inputs or the user's files.

`WriteGuard` knows a command's inputs, and opens its destinations. `OwnedFiles` has the rule for other existing files.
Commands check their destinations before the work starts. Each write checks again, and is atomic.
"""

import logging
import mimetypes
import os
from collections.abc import Callable, Hashable, Iterable
from contextlib import AbstractContextManager
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path

from ..errors import SettingsError, WriteError
from ..messages import Hint, Message
from . import open_storage
from .journal import Journal, SingleFileJournal, WrittenFile
from .owned_files import OwnedFiles, Policy, describe_input
from .paths.locations import (
    EMPTY_PATH_MESSAGE,
    Location,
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
NAMED_FILE_POLICY = Policy(hint="save under another name, or move or delete that file")

PathLike = str | os.PathLike[str]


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
    """Writes files without ever replacing one of a command's inputs, or losing a file of the user's.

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
            OutputError: We wrote a destination and the user has changed it, or its folder is not writable.
        """
        seen = set()
        for destination in destinations:
            if destination is None:
                continue
            location = self._check_location(destination)
            resolved = os.path.realpath(location) if isinstance(location, Path) else location
            if resolved in seen:
                raise SettingsError(f"{display_location(location)} is given for two outputs; give each its own name")
            seen.add(resolved)
            files, name = _open_named_file(location)
            files.check(name)

    def _check_location(self, destination: PathLike) -> Location:
        location = _parse_destination(destination)
        if isinstance(location, Path):
            cause = why_not_a_file(location) if os.path.exists(location) else ""  # noqa: PTH110  # never raises
            if cause:
                raise SettingsError(f"{location}: {cause}; give a file name")
            _check_folder_is_writable(location.parent)
        if self.is_input(location):
            raise SettingsError(f"{describe_input(location)}; save under another name")
        return location

    def write(self, destination: PathLike) -> AbstractContextManager[Path]:
        """Check a destination, yield a temporary path, and rename the file into place if the block succeeds."""
        files, name = _open_named_file(self._check_location(destination))
        return files.write(name)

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

    def open_folder(self, root: PathLike, command: str) -> OwnedFiles[WrittenFile]:
        """Return the files of an output folder or URL. The journal is named after `command`.

        Raises:
            WriteError: The folder is not writable.
        """
        location = _parse_destination(root)
        warn_if_named_like_a_file(location)
        if isinstance(location, Path):
            _check_folder_is_writable(location)
        storage = open_storage(location)
        return OwnedFiles(storage, Journal(storage, f".{command}.jsonl", WrittenFile), is_input=self.is_input)


def _open_named_file(location: Location) -> tuple[OwnedFiles[WrittenFile], str]:
    folder, name = split_location(location)
    storage = open_storage(folder)
    return OwnedFiles(storage, SingleFileJournal(storage, name), policy=NAMED_FILE_POLICY), name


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
    except OSError, ValueError:
        return None
    if not status.st_ino:  # some network drives have no inodes
        return os.path.realpath(location).casefold()
    return status.st_dev, status.st_ino
