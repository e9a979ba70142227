"""Storage in a local or network-mounted folder.

The file system must support exclusive creation and renaming. Locks, links and timestamps are used where available.
"""

import logging
import os
import shutil
import time
from collections.abc import Iterable, Iterator, Mapping
from contextlib import contextmanager, suppress
from datetime import UTC, datetime
from pathlib import Path, PurePosixPath
from typing import IO

from ..errors import OutputError, describe_os_error, is_access_error
from .atomic_write import atomic_replace, fsync_path, remove_file, temporary_path, translate_write_errors
from .base import SMALL_BUFFER_BYTES, FileStat, FolderEntries, Storage
from .file_versions import is_racy
from .links import is_broken_link, open_log
from .locks.file_lock import brief_lock
from .paths.locations import absolute_path

log = logging.getLogger(__name__)

MAX_LISTING_AGE_SECONDS = 5  # listings must expire, because cloud drives never update a folder's mtime


class LocalStorage(Storage):
    concurrency = 1
    has_fast_size = True

    def __init__(self, root: Path) -> None:
        self.root = root
        self._root = absolute_path(root)  # stays valid if the working directory changes
        self._prefix = os.path.join(self._root, "")  # noqa: PTH118

    def _join(self, name: str) -> str:
        """Return a file's path as a string, because building a Path takes longer than a system call.

        Slashes are converted, because long paths on Windows accept only backslashes.
        """
        return self._prefix + name.replace("/", os.sep)

    def local_path(self, name: str) -> Path:
        return self._root / name

    def list_folder(self, folder: str) -> dict[str, bool]:
        return self.scan_folder(folder).is_folder

    def scan_folder(self, folder: str) -> FolderEntries:
        is_folder = {}
        broken_links = []
        try:
            with os.scandir(self._root / folder) as entries:
                for entry in entries:
                    try:
                        if entry.is_file():
                            is_folder[entry.name] = False
                        elif entry.is_dir():
                            if not self._is_link_cycle(folder, entry):
                                is_folder[entry.name] = True
                        elif is_broken_link(entry.path):
                            broken_links.append(entry.name)
                    except OSError as error:  # a symlink to itself, or to an unmounted disk
                        log.debug("Skipping %s: %s", entry.path, error.strerror)
                        broken_links.append(entry.name)
        except OSError as error:
            _raise_unless_missing(error)
        return FolderEntries(is_folder, broken_links)

    def is_broken_link(self, name: str) -> bool:
        return is_broken_link(self._join(name))

    def _is_link_cycle(self, folder: str, entry: os.DirEntry[str]) -> bool:
        """Return whether an entry is a symlink to one of its own parent folders, or to a folder on the path to it."""
        if not entry.is_symlink():
            return False
        here = (self._root / folder).resolve()
        relative = PurePosixPath(folder)
        visited = {(self._root / ancestor).resolve() for ancestor in (relative, *relative.parents)}
        return Path(entry).resolve() in {here, *here.parents, *visited}

    def stat_files(self, folder: str, *, recursive: bool = True) -> dict[str, FileStat]:
        stats: dict[str, FileStat] = {}
        prefix = f"{folder}/" if folder else ""
        try:
            with os.scandir(self._root / folder) as entries:
                for entry in entries:
                    with suppress(FileNotFoundError):  # another process has removed it
                        if not entry.is_dir():
                            stats[prefix + entry.name] = _stat(entry.path)
                        elif recursive and not entry.is_symlink():
                            stats |= self.stat_files(prefix + entry.name)
        except OSError as error:
            _raise_unless_missing(error)
        return stats

    def folder_version(self, folder: str) -> int | None:
        status = self._stat_if_exists(folder)
        if status is None:
            return 0
        # The folder has just changed, and another change might not update its mtime. Return a new number every time.
        if is_racy(status):
            return time.perf_counter_ns()
        return hash((status.st_mtime_ns, time.monotonic() // MAX_LISTING_AGE_SECONDS))

    def size(self, name: str) -> int | None:
        status = self._stat_if_exists(name)
        return None if status is None else status.st_size

    def has_entry(self, name: str) -> bool:
        return self._stat_if_exists(name, follow_symlinks=False) is not None

    def _stat_if_exists(self, name: str, *, follow_symlinks: bool = True) -> os.stat_result | None:
        try:
            return os.stat(self._join(name), follow_symlinks=follow_symlinks)  # noqa: PTH116
        except FileNotFoundError:
            return None
        except OSError as error:
            if is_access_error(error):
                raise OutputError(f"{self.location(name)}: cannot be read ({describe_os_error(error)})") from error
            return None

    def read(self, name: str, end: int | None = None) -> bytes:
        with self.open(name) as file:
            return file.read(-1 if end is None else end)

    def open(self, name: str) -> IO[bytes]:
        return open(self._join(name), "rb", SMALL_BUFFER_BYTES)  # noqa: PTH123

    def temporary_path(self, name: str) -> Path:
        return temporary_path(self._root / name)

    def publish(self, files: Mapping[str, Path], replaced: Iterable[str] = ()) -> None:
        """Move temporary files to their final names, and remove the `replaced` files.

        `files` is {final name: temporary file}. Its last entry is moved last, and so marks the set as complete.
        """
        *others, last = files
        folder = (self._root / last).parent
        with translate_write_errors(folder):
            if others:
                # The last file is metadata. It needs no fsync: if it is lost, the output is recomputed.
                for name in others:
                    fsync_path(files[name], is_folder=False)
                remove_file(self._root / last)  # old metadata must not describe a mix of old and new files
            else:
                fsync_path(files[last])  # may be a folder, as some shards are
            for name in replaced:
                remove_file(self._root / name)
            for name in others:
                atomic_replace(files[name], self._root / name)
            if others:
                # Without this, new metadata could survive a power failure beside the previous arrays.
                fsync_path(folder, is_folder=True)
            atomic_replace(files[last], self._root / last)

    def append(self, name: str, lines: bytes) -> None:
        path = self._root / f"{name}.jsonl"
        lock = self._root / ".video_features" / f"{name}.lock"
        with translate_write_errors(path):
            try:
                _append_lines(path, lock, lines)
            except FileNotFoundError:
                lock.parent.mkdir(parents=True, exist_ok=True)
                _append_lines(path, lock, lines)

    def read_appended(self, name: str, start: int) -> bytes:
        try:
            with self.open(f"{name}.jsonl") as file:
                file.seek(start)
                return file.read()
        except FileNotFoundError:
            return b""
        except OSError as error:
            raise OutputError(f"{self.location(name)}.jsonl: cannot be read ({describe_os_error(error)})") from error

    def copy(self, name: str, target: str) -> None:
        source, copy = self._root / name, self._root / target
        is_broken_link = self.is_broken_link(name)
        real_source = source.resolve(strict=not is_broken_link)  # a relative link would break in another folder
        with translate_write_errors(copy.parent):
            copy.parent.mkdir(parents=True, exist_ok=True)
            if is_broken_link:
                copy.symlink_to(real_source)
                return
        try:
            copy.hardlink_to(real_source)
        except OSError as error:  # exFAT and most FUSE mounts have no hard links
            log.debug("Copying %s, because it cannot be linked: %s", source, error)
            with self.atomic_write(target) as temporary:
                shutil.copyfile(real_source, temporary)

    def add_suffix(self, name: str, suffix: str) -> None:
        with _leaving_for_next_run():
            atomic_replace(self._root / name, self._root / f"{name}{suffix}")

    def remove(self, names: Iterable[str]) -> None:
        for name in names:
            with _leaving_for_next_run():
                (self._root / name).unlink()

    def remove_unchanged(self, stats: Mapping[str, FileStat]) -> None:
        for name, stat in stats.items():
            with _leaving_for_next_run():
                if _stat(self._root / name) == stat:
                    (self._root / name).unlink()


def _append_lines(path: Path, lock: Path, lines: bytes) -> None:
    with brief_lock(lock), open_log(path, lock.parent) as file:
        if file.tell() and file.seek(-1, os.SEEK_END) and file.read(1) != b"\n":
            lines = b"\n" + lines  # the last line was truncated by a kill or a full disk
        file.write(lines)


@contextmanager
def _leaving_for_next_run() -> Iterator[None]:
    """Ignore errors during cleanup: a file that cannot be removed or renamed does no harm."""
    try:
        yield
    except FileNotFoundError:
        pass
    except OSError as error:
        log.debug("Leaving %s in place: %s", error.filename, error.strerror)


def _raise_unless_missing(error: OSError) -> None:
    """Convert a listing error to OutputError, unless the folder is merely missing."""
    if not isinstance(error, (FileNotFoundError, NotADirectoryError)):
        raise OutputError(f"{error.filename}: cannot be listed ({describe_os_error(error)})") from error


def _stat(path: Path | str) -> FileStat:
    stat = os.stat(path)  # noqa: PTH116  # constructing a Path is slower than the system call
    modified = datetime.fromtimestamp(stat.st_mtime, UTC)
    return FileStat(stat.st_size, f"{stat.st_ino} {stat.st_mtime_ns}", modified)
