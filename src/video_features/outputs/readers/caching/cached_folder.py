"""`CachedFolder`: the names and versions of the files in a single directory, which is listed at most once."""

import logging
import os
import threading
from collections.abc import Callable, Iterable, KeysView
from dataclasses import dataclass, field, replace
from functools import cached_property
from pathlib import Path, PurePosixPath
from typing import Any, NamedTuple

from ....errors import OutputError, iter_causes
from ....messages import to_message
from ....storage import FileStat, Storage
from ....storage.file_versions import get_version, is_racy
from ....storage.paths.locations import Location, absolute_path
from ....storage.paths.spellings import fold_name
from ..omissions import Omissions
from .catalog import Catalog, make_key

log = logging.getLogger(__name__)


class _Children(NamedTuple):
    files: KeysView[str]
    folders: list[str]
    broken_links: frozenset[str] = frozenset()


@dataclass(frozen=True)
class CachedFolder:
    """A folder that is listed at most once.

    Attributes:
        name: The path relative to the root of `storage`, or "" for the root itself.
        catalog: If given, only the files that have changed are parsed.
        only_files: File names to use instead of listing the folder.
        with_unfinished: Also find the sidecars that lack some of their arrays.
        trusts_folders: Take a folder's outputs from the catalog if no file in it was created, renamed or removed.
        omissions: If given, records what is left out.
        required: The folders in which anything that is forbidden raises an error, instead of being skipped.
        batch_size: The most sidecars to request at once, for a caller that stops early.
        on_listing: Called with this folder or a subfolder when it is listed, and with the size of the listing.
    """

    storage: Storage
    name: str = ""
    catalog: Catalog | None = field(default=None, compare=False, repr=False)
    only_files: tuple[str, ...] | None = None
    with_unfinished: bool = False
    trusts_folders: bool = False
    omissions: Omissions | None = field(default=None, compare=False, repr=False)
    required: tuple[str, ...] = ()
    batch_size: int | None = field(default=None, compare=False, repr=False)
    on_listing: Callable[[CachedFolder, int], object] | None = field(default=None, compare=False, repr=False)
    _stats_lock: threading.Lock = field(default_factory=threading.Lock, init=False, compare=False, repr=False)

    def __reduce__(self) -> Any:
        return type(self), (self.storage, self.name)  # another process lists the folder again

    @cached_property
    def location(self) -> Location:
        return self.storage.location(self.name)

    @cached_property
    def parts(self) -> tuple[str, ...]:
        """The components of the absolute path or URL."""
        location = self.location
        return absolute_path(location).parts if isinstance(location, Path) else tuple(location.split("/"))

    @cached_property
    def _children(self) -> _Children:
        if self.only_files is not None:
            return _Children(dict.fromkeys(self.only_files).keys(), [])
        children, broken_links = self.storage.scan_folder(self.name)
        self.note_listing(len(children))
        folders = [name for name, is_folder in children.items() if is_folder]
        for name in folders:
            del children[name]
        return _Children(children.keys(), folders, frozenset(broken_links))

    def note_listing(self, count: int) -> None:
        if self.on_listing is not None:
            self.on_listing(self, count)

    def raise_unless_forbidden(self, error: OutputError) -> None:
        """Raise `error`, unless it is a local permission error in a folder that is not required. Then warn once.

        A shared output folder may contain files of other users, which must not prevent reading the rest.
        """
        if self._is_required:
            raise error
        if self.local_path is None or not any(isinstance(cause, PermissionError) for cause in iter_causes(error)):
            raise error
        _warn_once(self.local_path, str(error))
        self.record_error(error)

    @property
    def _is_required(self) -> bool:
        """Whether this is a `required` folder, or lies inside or above one."""
        if self.parts[-1] == "lost+found":  # only root may list that folder of a volume
            return False
        own = PurePosixPath(fold_name(self.name))
        folders = [PurePosixPath(fold_name(name)) for name in self.required]
        return any(own.is_relative_to(folder) or folder.is_relative_to(own) for folder in folders)

    def record_error(self, error: OutputError) -> None:
        """Record that outputs are left out because of an error."""
        if self.omissions is not None:
            self.omissions.errors.append(to_message(error))

    def restrict_to(self, names: Iterable[str]) -> CachedFolder:
        """Return a view with only the named files that exist. Checks each file instead of listing the folder."""
        names = list(names)
        sizes = self.storage.map(self.storage.size, map(self.path, names))
        existing = tuple(name for name, size in zip(names, sizes, strict=True) if size is not None)
        return CachedFolder(self.storage, self.name, only_files=existing)

    @cached_property
    def local_path(self) -> str | None:
        """The real path, or None in object storage."""
        path = self.storage.local_path(self.name)
        return None if path is None else os.path.realpath(path)

    @cached_property
    def output_folder(self) -> str | None:
        """See `Storage.resolve_output_folder`."""
        return self.storage.resolve_output_folder(self.name)

    @cached_property
    def _remote_stats(self) -> dict[str, FileStat]:
        return self.storage.stat_files(self.name, recursive=False)

    def get_file_version(self, name: str, *, trusts_new_file: bool = True) -> str | None:
        """Return a string that changes when a file is rewritten, or None if the file is missing.

        Without `trusts_new_file`, also return None for a file so new that a rewrite might not change its timestamp.
        """
        if self.local_path is None:
            with self._stats_lock:  # concurrent lookups share one listing
                stat = self._remote_stats.get(self.path(name))
            return None if stat is None else f"{stat.size_bytes} {stat.version}"
        try:
            status = os.stat(self.local_path + os.sep + name + self.storage.suffix)  # noqa: PTH116  # a Path is slower
        except OSError:  # the caller then reads the file, which reports the cause
            return None
        if not trusts_new_file and is_racy(status):
            return None
        size, modified_ns, changed_ns = get_version(status)
        return f"{size} {modified_ns} {changed_ns}"

    def get_catalog_key(self, name: str, *, is_immutable: bool = False) -> int:
        """Return the key under which a file's parsed metadata is cached. The key changes when the file changes.

        Returns 0 if there is no catalog, if the file is missing, or if the file is so new that a rewrite might not
        change its timestamp. `is_immutable` skips the last check.
        """
        version = None if self.catalog is None else self.get_file_version(name, trusts_new_file=is_immutable)
        return 0 if version is None else make_key(f"{self.name}/{name} {version}")

    @cached_property
    def files(self) -> KeysView[str]:
        """The file names. Raises OutputError if the folder cannot be listed."""
        return self._children.files

    @property
    def broken_links(self) -> frozenset[str]:
        return self._children.broken_links

    @cached_property
    def files_by_folded_name(self) -> dict[str, str]:
        return {fold_name(name): name for name in self.files}

    @cached_property
    def sorted_files(self) -> list[str]:
        return sorted(self.files)

    def list_subfolders(self) -> list[CachedFolder]:
        """Return the subfolders that are not hidden, sorted by name."""
        return [self.get_subfolder(name) for name in sorted(self._children.folders) if not name.startswith(".")]

    def get_subfolder(self, name: str) -> CachedFolder:
        return replace(self, name=self.path(name), only_files=None)

    def path(self, name: str) -> str:
        """Return the path of an entry, relative to the root of the storage."""
        return f"{self.name}/{name}" if self.name else name

    def get_version(self, names: Iterable[str]) -> str:
        """Return a string that changes when one of the files is created or modified."""
        return " ".join([self.name, *(f"{name} {self.get_file_version(name)}" for name in names)])


_warned_folders = set[str]()


def _warn_once(folder: str, problem: str) -> None:
    """Warn once per folder, because a run lists its folder several times, and a program may list it per video."""
    level = logging.DEBUG if folder in _warned_folders else logging.WARNING
    _warned_folders.add(folder)
    log.log(level, "%s; skipping the outputs there that cannot be read", problem)
