"""Storage for the outputs that were set aside. Their files have a suffix, so that no pattern such as `*.npy` matches.

    name that readers use       file
    clip/ViT-B_32/a_clip.npy    out/.replaced/20270108-100436/clip/ViT-B_32/a_clip.npy.replaced

Legacy files have no suffix, and are read as well.
"""

import os
import re
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import IO

from .base import FileStat, FolderEntries, Storage
from .paths.locations import Location, absolute_path

REPLACED_FOLDER = ".replaced"
REPLACED_SUFFIX = ".replaced"
DATED_FOLDER_PATTERN = re.compile(r"[/\\]\.replaced[/\\][^/\\]+")


def is_in_replaced_folder(location: Location) -> bool:
    return REPLACED_FOLDER in (absolute_path(location).parts if isinstance(location, Path) else location.split("/"))


class ReplacedStorage(Storage):
    """Adds the suffix to each file that it writes, and hides the suffix from readers."""

    suffix = REPLACED_SUFFIX

    def __init__(self, files: Storage) -> None:
        self._files = files
        self.root = files.root
        self.concurrency = files.concurrency
        self.has_fast_size = files.has_fast_size

    def get_stored_name(self, name: str) -> str:
        return name + self.suffix if self._files.has_entry(name + self.suffix) else name

    def local_path(self, name: str) -> Path | None:
        if not isinstance(self.root, Path):
            return None
        return self._files.local_path(self.get_stored_name(name))

    def resolve_output_folder(self, folder: str) -> str | None:
        path = self._files.local_path(folder)
        return None if path is None else os.path.realpath(DATED_FOLDER_PATTERN.sub("", str(path)))

    def list_folder(self, folder: str) -> dict[str, bool]:
        return self.scan_folder(folder).is_folder

    def scan_folder(self, folder: str) -> FolderEntries:
        entries, broken_links = self._files.scan_folder(folder)
        return FolderEntries(self._strip_suffixes(entries), [name.removesuffix(self.suffix) for name in broken_links])

    def stat_files(self, folder: str, *, recursive: bool = True) -> dict[str, FileStat]:
        return self._strip_suffixes(self._files.stat_files(folder, recursive=recursive))

    def _strip_suffixes[T](self, by_name: Mapping[str, T]) -> dict[str, T]:
        return {name.removesuffix(self.suffix): value for name, value in by_name.items()}

    def is_broken_link(self, name: str) -> bool:
        return self._files.is_broken_link(self.get_stored_name(name))

    def size(self, name: str) -> int | None:
        size = self._files.size(name + self.suffix)
        return self._files.size(name) if size is None else size

    def read(self, name: str, end: int | None = None) -> bytes:
        try:
            return self._files.read(name + self.suffix, end)
        except FileNotFoundError:
            return self._files.read(name, end)

    def open(self, name: str) -> IO[bytes]:
        try:
            return self._files.open(name + self.suffix)
        except FileNotFoundError:
            return self._files.open(name)

    def temporary_path(self, name: str) -> Path:
        return self._files.temporary_path(name)

    def publish(self, files: Mapping[str, Path], replaced: Iterable[str] = ()) -> None:
        self.remove(replaced)
        self._files.publish({name + self.suffix: path for name, path in files.items()})

    def append(self, name: str, lines: bytes) -> None:
        self._files.append(name, lines)

    def read_appended(self, name: str, start: int) -> bytes:
        return self._files.read_appended(name, start)

    def copy(self, name: str, target: str) -> None:
        self._files.copy(self.get_stored_name(name), target + self.suffix)

    def add_suffix(self, name: str, suffix: str) -> None:
        if self.has_entry(name):
            self._files.copy(self.get_stored_name(name), name + suffix)
            self.remove([name])

    def remove(self, names: Iterable[str]) -> None:
        self._files.remove(name + suffix for name in names for suffix in ("", self.suffix))

    def remove_unchanged(self, stats: Mapping[str, FileStat]) -> None:
        self._files.remove_unchanged({self.get_stored_name(name): stat for name, stat in stats.items()})
