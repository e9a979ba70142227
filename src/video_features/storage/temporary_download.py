"""Downloads from object storage to temporary files, which can be memory-mapped."""

import os
import posixpath
import re
import shutil
import socket
import tempfile
import weakref
from collections.abc import Callable
from dataclasses import dataclass
from functools import cache
from pathlib import Path
from typing import Any

from ..errors import DamagedError, OutputError
from .atomic_write import remove_temporary
from .filesystems import describe_url_error, open_filesystem
from .locks.leases import is_process_dead
from .paths.locations import display_location

FOLDER_NAME = re.compile(r"video_features-(?P<host>.+)-(?P<pid>\d+)-[^-]+")


@dataclass
class TemporaryDownload:
    """A lazy download: the first call fetches `url` to a temporary file, and every call returns its path.

    The file is removed when this object is garbage-collected, or at exit. An unpickled copy downloads the file again.
    """

    url: str
    size_bytes: int | None = None  # the expected size, if known
    path: Path | None = None
    check: Callable[[], None] | None = None  # raises if the remote file has changed

    def __call__(self) -> Path:
        """Return the path of the local copy, which the first call downloads."""
        if self.path is not None:
            return self.path
        filesystem, address = open_filesystem(self.url, error=OutputError)
        path = create_temporary_folder(self) / posixpath.basename(address)  # removed along with this object
        name = display_location(self.url)
        try:
            filesystem.get_file(address, str(path))
        except Exception as error:  # each backend raises its own types
            raise OutputError(f"{name}: cannot be read ({describe_url_error(error, self.url)})") from error
        if self.check is not None:
            self.check()  # raises if the remote file has changed
        size = path.stat().st_size
        if self.size_bytes not in (None, size):  # None if the expected size is unknown
            raise DamagedError.at(name, f"expected {self.size_bytes} bytes, found {size}")
        self.path = path
        return path

    def __getstate__(self) -> dict[str, Any]:
        return {**vars(self), "path": None}


def create_temporary_folder(owner: object) -> Path:
    """Create a temporary folder that is removed when `owner` is garbage-collected, or at exit.

    The first call also removes the temporary folders that killed processes have left behind.
    """
    _remove_leftovers()
    folder = tempfile.mkdtemp(prefix=f"video_features-{socket.gethostname()}-{os.getpid()}-")
    weakref.finalize(owner, _remove, folder, os.getpid())
    return Path(folder)


@cache
def _remove_leftovers() -> None:
    for folder in Path(tempfile.gettempdir()).glob("video_features-*"):
        match = FOLDER_NAME.fullmatch(folder.name)
        if match is not None and is_process_dead(match["host"], int(match["pid"])):
            shutil.rmtree(folder, ignore_errors=True)


def _remove(folder: str, creator_pid: int) -> None:
    if os.getpid() == creator_pid:  # after a fork, the parent may still be using the folder
        remove_temporary(Path(folder))
