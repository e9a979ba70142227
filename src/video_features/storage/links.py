"""Keeps writes from passing through a link to a file.

Tools that version data replace a file with a symbolic or hard link to a read-only object, which is named after its
hash. An atomic write replaces such a link. Appending and locking open the object itself, so they call `replace_link`
first. Links to folders are followed.
"""

import errno
import logging
import os
import shutil
import stat
from contextlib import closing
from pathlib import Path
from typing import IO

from .atomic_write import atomic_write, fsync_path
from .locks.claims import ClaimManager
from .locks.leases import Wait

log = logging.getLogger(__name__)

CLAIM_SECONDS = 30.0
POLL_SECONDS = 0.1
BROKEN_LINK_ERRNOS = (errno.ENOENT, errno.ENOTDIR, errno.ELOOP)
WRITE_PERMISSIONS = stat.S_IWUSR | stat.S_IWGRP | stat.S_IWOTH


def is_broken_link(path: str | Path) -> bool:
    """Return whether a path is a symbolic link whose target does not exist."""
    if not os.path.islink(path):  # noqa: PTH114
        return False
    try:
        os.stat(path)  # noqa: PTH116
    except OSError as error:
        return error.errno in BROKEN_LINK_ERRNOS
    return False


def is_protected_file(path: Path) -> bool:
    """Return True for a link to a file or to nothing, and for a read-only file, such as `cp -L` makes of a link."""
    try:
        status = path.lstat()
    except FileNotFoundError:
        return False
    if stat.S_ISLNK(status.st_mode):
        return is_broken_link(path) or stat.S_ISREG(path.stat().st_mode)
    is_read_only = not status.st_mode & WRITE_PERMISSIONS and not os.access(path, os.W_OK)
    return stat.S_ISREG(status.st_mode) and (status.st_nlink > 1 or is_read_only)


def replace_link(path: Path, claims_parent: Path | None = None) -> None:
    """Replace a link with a writable copy of its content, and a broken link with an empty file. Raises OSError.

    A folder for claims remains in `claims_parent`, by default beside the file. All processes must pass the same value.
    """
    if not is_protected_file(path):
        return
    # Without the claim, a slower process would replace the copy that a faster process has already locked or extended.
    folder = (claims_parent or path.parent) / f".{path.name.lstrip('.')}.claims"
    with closing(ClaimManager(path.parent, CLAIM_SECONDS, folder=folder)) as claims:
        wait = Wait(POLL_SECONDS)
        claim = claims.claim([path])
        while claim is None:
            wait.pause(path, None)
            claim = claims.claim([path])
        with claim:
            if is_protected_file(path):
                _replace_with_copy(path)


def _replace_with_copy(path: Path) -> None:
    with atomic_write(path) as temporary:
        if is_broken_link(path):
            temporary.touch()
        else:
            shutil.copyfile(path, temporary)  # without the permissions
            fsync_path(temporary, is_folder=False)


def open_log(path: Path, claims_parent: Path | None = None) -> IO[bytes]:
    """Open a file for appending and reading, in place of any link (see `replace_link`). Raises OSError."""
    if is_protected_file(path):
        if is_broken_link(path):
            log.warning("%s is a broken link, so it is replaced with a new file that lacks the earlier entries", path)
        replace_link(path, claims_parent)
    return path.open("ab+")
