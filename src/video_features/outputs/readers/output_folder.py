"""`OutputFolder`: a cached listing of one folder of outputs."""

from __future__ import annotations

import logging
import os
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from functools import cached_property
from pathlib import Path
from typing import Any, TypeVar

from ...errors import OutputError, iter_causes
from ...storage import FileStat, Storage
from ...storage.locations import Location, absolute_path

log = logging.getLogger(__name__)

T = TypeVar("T")
CachedFile = tuple[str, Any]  # the version of a file, and its parsed content
ListingCache = dict[str, dict[str, CachedFile]]  # the files that previous scans parsed, by folder and name


@dataclass(frozen=True)
class OutputFolder:
    """A folder that is listed at most once.

    Attributes:
        name: The path relative to the root of `storage`, or "" for the root itself.
        cache: Shared between scans, so that a rescan parses only the files that have changed.
        only_files: File names to use instead of listing the folder.
        with_unfinished: Also find the sidecars that lack some of their arrays.
    """

    storage: Storage
    name: str = ""
    cache: ListingCache | None = field(default=None, compare=False, repr=False)
    only_files: tuple[str, ...] | None = None
    with_unfinished: bool = False

    def __reduce__(self) -> Any:
        return type(self), (self.storage, self.name)  # another process lists the folder again

    @property
    def location(self) -> Location:
        return self.storage.location(self.name)

    @cached_property
    def parts(self) -> tuple[str, ...]:
        """The components of the absolute path or URL."""
        location = self.location
        return absolute_path(location).parts if isinstance(location, Path) else tuple(location.split("/"))

    @cached_property
    def _entries(self) -> dict[str, bool]:
        """`{name: is a folder}`"""
        return self.storage.list_folder(self.name) if self.only_files is None else dict.fromkeys(self.only_files, False)

    @contextmanager
    def skipping_forbidden(self) -> Iterator[None]:
        """Turn a denied permission into a warning, one per folder: outputs may lie beside other users' files."""
        try:
            yield
        except OutputError as error:
            if self.local_path is None or not any(isinstance(cause, PermissionError) for cause in iter_causes(error)):
                raise
            _warn_once(self.local_path, str(error))

    def restrict_to(self, names: Iterable[str]) -> OutputFolder:
        """Return a view with those of the named files that exist. Checks each file instead of listing the folder."""
        names = list(names)
        sizes = self.storage.map(self.storage.size, map(self.path, names))
        existing = tuple(name for name, size in zip(names, sizes, strict=True) if size is not None)
        return OutputFolder(self.storage, self.name, only_files=existing)

    @cached_property
    def local_path(self) -> str | None:
        """The real path, or None in object storage."""
        path = self.storage.local_path(self.name)
        return None if path is None else os.path.realpath(path)

    @cached_property
    def _remote_stats(self) -> dict[str, FileStat]:
        return self.storage.stat_files(self.name, recursive=False)

    def get_file_version(self, name: str) -> str | None:
        """Return a string that changes when a file is rewritten, or None if the file is missing."""
        if self.local_path is None:
            stat = self._remote_stats.get(self.path(name))
            return None if stat is None else f"{stat.size_bytes} {stat.version}"
        try:
            status = os.stat(f"{self.local_path}/{name}")  # noqa: PTH116  # a Path takes longer than the system call
        except OSError:  # the caller then reads the file, which reports the cause
            return None
        return f"{status.st_size} {status.st_ino} {status.st_mtime_ns}"

    @cached_property
    def unchanged_contents(self) -> dict[str, CachedFile]:
        """The cached files that have not changed since they were parsed, by name."""
        if self.cache is None:
            return {}
        cached = list(self.cache.get(self.name, {}).items())  # a copy: other threads may add to it
        unchanged = {name: item for name, item in cached if self.get_file_version(name) == item[0]}
        self.cache[self.name] = unchanged
        return unchanged

    def read_cached(self, name: str, read: Callable[[], T]) -> T:
        """Return the result of `read`, from the cache if the file is unchanged."""
        if name in self.unchanged_contents:
            return self.unchanged_contents[name][1]
        version = None if self.cache is None else self.get_file_version(name)
        content = read()
        if version is not None:
            self.unchanged_contents[name] = version, content
        return content

    @cached_property
    def files(self) -> frozenset[str]:
        """The file names. Raises OutputError if the folder cannot be listed."""
        return frozenset(name for name, is_folder in self._entries.items() if not is_folder)

    @cached_property
    def sorted_files(self) -> list[str]:
        return sorted(self.files)

    def list_subfolders(self) -> list[OutputFolder]:
        """Return the subfolders that are not hidden, sorted by name."""
        names = sorted(name for name, is_folder in self._entries.items() if is_folder and not name.startswith("."))
        return [replace(self, name=self.path(name), only_files=None) for name in names]

    def path(self, name: str) -> str:
        """Return the path of an entry, relative to the root of the storage."""
        return f"{self.name}/{name}" if self.name else name

    def get_version(self, names: Iterable[str]) -> str:
        """Return a string that changes when one of the files is created or modified."""
        version = self.name
        unchanged = self.unchanged_contents
        for name in names:
            file_version = unchanged[name][0] if name in unchanged else self.get_file_version(name)
            version += f" {name} {file_version}"
        return version


_warned_folders = set[str]()


def _warn_once(folder: str, problem: str) -> None:
    """A run lists its folder several times, and a program may do so for each video."""
    level = logging.DEBUG if folder in _warned_folders else logging.WARNING
    _warned_folders.add(folder)
    log.log(level, "%s; skipping the outputs there that cannot be read", problem)
