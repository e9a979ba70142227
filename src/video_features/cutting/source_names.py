"""Names the sources of a folder of clips without the folders above them, because such a folder gets published.

    /home/me/project/videos/day1/a.mp4   →   day1/a.mp4   and a hash of /home/me/project/videos
    /home/me/project/videos/day2/b.mp4   →   day2/b.mp4   and the same hash

A later run hashes the folders around its own sources, and so recovers the full paths.
"""

import logging
import os
import re
from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator
from functools import cache
from pathlib import Path, PureWindowsPath
from typing import Any, NamedTuple

from .._utils.logs import log_and_ignore
from ..inputs.scanning.selection import MEDIA_SUFFIXES
from ..storage.atomic_write import short_hash
from ..storage.paths.locations import is_remote

log = logging.getLogger(__name__)

HASH_DIGITS = 16
PATH_START = r"(?<![\w/\\:.~])(?:file://)?"
# An absolute path, or one that leaves the working directory, such as `/home/me/a.mp4@3` in `like /home/me/a.mp4@3`.
PATH_IN_TEXT = re.compile(rf"{PATH_START}(?:(?P<top>/[^\s/]+)/|~/|\.\.[/\\]|[A-Za-z]:[/\\]|\\\\)\S+")
FILE_SUFFIX = re.compile(r"(?P<suffix>\.[A-Za-z3]\w{1,11})(@\S+)?[.,;]?$")  # `search` appends a time

Parts = tuple[str, ...]


class SourceName(NamedTuple):
    name: str  # the path below the common folder, with forward slashes
    folder_hash: str


class SourceNames:
    """The names of some sources, given their absolute paths or URLs."""

    def __init__(self, addresses: Iterable[str]) -> None:
        parts_by_address = {address: _split(address) for address in addresses}
        common_folders = dict(_find_common_folders({parts[:-1] for parts in parts_by_address.values()}))
        self._names = {}
        for address, parts in parts_by_address.items():
            common = common_folders[parts[:-1]]
            self._names[address] = SourceName("/".join(parts[len(common) :]), _hash(common))
        prefixes = sorted({_join(folder) for folder in common_folders.values() if len(folder) > 1}, reverse=True)
        self._prefix = re.compile(rf"{PATH_START}(?:{'|'.join(map(re.escape, prefixes))})[/\\]") if prefixes else None

    def get(self, address: str) -> SourceName:
        return self._names[address]

    def hide_folders(self, cell: Any) -> Any:
        """Shorten the paths in a cell: to the path below the common folder, or else to the file's name.

        A sentence such as "She types cd /usr/bin" stays whole: within a text, only paths of media files are shortened.
        """
        if isinstance(cell, list):
            return [self.hide_folders(item) for item in cell]
        if isinstance(cell, dict):
            return {key: self.hide_folders(item) for key, item in cell.items()}
        if isinstance(cell, os.PathLike):
            cell = os.fspath(cell)
        if not isinstance(cell, str) or not ("/" in cell or "\\" in cell):
            return cell
        if self._prefix is not None:
            cell = self._prefix.sub("", cell)
        if _is_path(cell):
            return PureWindowsPath(cell).name
        return PATH_IN_TEXT.sub(_shorten_media_path, cell)


def find_hashed_folders(hashes: Collection[str], addresses: Iterable[str]) -> dict[str, str]:
    """Return {hash: folder} for the `hashes` of folders that lie above one of these sources, or beside such a one."""
    folders = {_split(address)[:-1] for address in addresses}
    candidates = {folder[:length] for folder in folders for length in range(len(folder) + 1)}
    found = {_hash(folder): _join(folder) for folder in candidates}
    if not found.keys() >= set(hashes):  # as when yesterday's table had only day1/, and today's has only day2/
        for common in {common for _, common in _find_common_folders(folders)}:
            found |= {_hash(folder): _join(folder) for folder in _list_neighbors(common)}
    return {folder_hash: found[folder_hash] for folder_hash in hashes if folder_hash in found}


def join_source_name(folder: str, name: str) -> str:
    if not folder:  # a URL without a path
        return name
    return f"{folder}/{name}" if is_remote(folder) else str(Path(folder, name))


def _find_common_folders(folders: Collection[Parts]) -> Iterator[tuple[Parts, Parts]]:
    """Yield each folder with the common folder that its sources are named below.

    Sources on different disks or hosts, or in different home folders, get separate common folders. Their names would
    otherwise be absolute paths in all but the first slash.
    """
    if not folders:
        return
    first, last = min(folders), max(folders)
    length = 0
    while length < len(first) and first[length] == last[length]:
        length += 1
    common = first[:length]
    if len(folders) == 1 or not _is_too_wide(common):
        yield from ((folder, common) for folder in folders)
        return
    groups = defaultdict(list)
    for folder in folders:
        groups[folder[: length + 1]].append(folder)
    for group in groups.values():
        yield from _find_common_folders(group)


def _is_too_wide(folder: Parts) -> bool:
    if not folder:
        return True
    if is_remote(folder[0]):
        return False
    home = Path(os.path.realpath(os.path.expanduser("~")))  # noqa: PTH111  # never raises
    return len(folder) == 1 or Path(*folder) in home.parents


def _list_neighbors(folder: Parts) -> Iterator[Parts]:
    """Yield the subfolders of a local folder and of each folder above it."""
    if not folder or is_remote(folder[0]):
        return
    for length in range(1, len(folder) + 1):
        parent = folder[:length]
        with log_and_ignore(OSError, log, "Cannot list %s", _join(parent)), os.scandir(_join(parent)) as entries:
            yield from ((*parent, entry.name) for entry in entries if entry.is_dir(follow_symlinks=False))


def _is_path(cell: str) -> bool:
    """Return whether a whole cell is a path, and does not only resemble one, as `/r/videos` does."""
    match = PATH_IN_TEXT.match(cell)
    if match is None or "\n" in cell:
        return False
    has_spaces = match.end() < len(cell)
    if has_spaces and not FILE_SUFFIX.search(cell):
        return False
    return match["top"] is None or _is_folder(match["top"]) or _names_media_file(cell)


def _shorten_media_path(match: re.Match[str]) -> str:
    path = match[0]
    return PureWindowsPath(path).name if _names_media_file(path) else path


def _names_media_file(text: str) -> bool:
    match = FILE_SUFFIX.search(text)
    return match is not None and match["suffix"].lower() in MEDIA_SUFFIXES


@cache
def _is_folder(path: str) -> bool:
    return os.path.isdir(path)  # noqa: PTH112  # never raises


def _split(address: str) -> Parts:
    if is_remote(address):
        scheme, _, rest = address.partition("://")
        host, *names = rest.split("/")
        return f"{scheme}://{host}", *names
    return Path(address).parts


def _join(parts: Parts) -> str:
    if not parts or is_remote(parts[0]):
        return "/".join(parts)
    return str(Path(*parts))


def _hash(folder: Parts) -> str:
    return short_hash(_join(folder), HASH_DIGITS)
