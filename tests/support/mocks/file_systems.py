"""Takes guarantees away from the local disk, for the calls that Python makes, as sshfs, rclone and exFAT do."""

import ctypes
import errno
import itertools
import os
import stat
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Any

import pytest

from support.mocks.file_calls import make_error, wrap_path_calls

_listdir, _access = os.listdir, os.access


def coarsen_times(patch: pytest.MonkeyPatch, folder: Path) -> None:
    """Times are whole seconds, and the ctime only repeats the mtime."""
    _change_status(patch, folder, lambda status: _get_time_fields(int(status.st_mtime)))


def freeze_folder_times(patch: pytest.MonkeyPatch, folder: Path) -> None:
    _change_status(patch, folder, lambda status: _get_time_fields(10**9) if stat.S_ISDIR(status.st_mode) else {})


def renumber_inodes(patch: pytest.MonkeyPatch, folder: Path) -> None:
    """A file has another number at each look."""
    numbers = itertools.count(1)
    _change_status(patch, folder, lambda status: {"st_ino": next(numbers)} if stat.S_ISREG(status.st_mode) else {})


def ignore_case(patch: pytest.MonkeyPatch, folder: Path) -> None:
    """Any spelling opens a file. A rename gives the file the target's spelling."""

    def respell(path: Any) -> Any:
        if not _is_below(path, folder) or _access(path, os.F_OK):
            return path
        stored = folder
        for name in Path(path).absolute().relative_to(folder).parts:
            with suppress(OSError):
                name = next((other for other in _listdir(stored) if other.lower() == name.lower()), name)
            stored /= name
        return str(stored)

    def wrap(name: str, function: Any) -> Any:
        def call(path: Any = ".", *arguments: Any, **keywords: Any) -> Any:
            if keywords.get("dir_fd") is None:  # otherwise, as in `rmtree`, it is not relative to the working folder
                path = respell(path)
            return function(path, *arguments, **keywords)

        def rename(path: Any, target: Any, **keywords: Any) -> None:
            stored = Path(respell(target))
            function(respell(path), stored, **keywords)
            if stored.name != Path(target).name:
                function(stored, stored.with_name(Path(target).name))

        return rename if name in ("rename", "replace") else call

    wrap_path_calls(patch, wrap)


def forbid_characters(patch: pytest.MonkeyPatch, folder: Path) -> None:
    def wrap(name: str, function: Any) -> Any:
        def call(*arguments: Any, **keywords: Any) -> Any:
            for path in arguments[:2]:
                if _is_below(path, folder) and set(":?") & set(Path(path).name):
                    raise make_error(errno.ENOENT, str(path))
            return function(*arguments, **keywords)

        return call

    wrap_path_calls(patch, wrap)


def refuse_optional_calls(patch: pytest.MonkeyPatch) -> None:
    """Refuse hard links, `flock`, and `renameat2`, which Python reaches only through ctypes."""

    def refuse(*_: object, **__: object) -> None:
        raise make_error(errno.ENOTSUP, "")

    def renameat2(*_: object) -> int:
        ctypes.set_errno(errno.EINVAL)
        return -1

    patch.setattr(Path, "hardlink_to", refuse)
    patch.setattr(os, "link", refuse)
    patch.setattr(ctypes.CDLL, "renameat2", property(lambda library: renameat2), raising=False)
    if os.name == "posix":
        patch.setattr("fcntl.flock", refuse)


def _is_below(path: object, folder: Path) -> bool:
    return isinstance(path, (str, os.PathLike)) and str(Path(path).absolute()).startswith(f"{folder}{os.sep}")


def _get_time_fields(seconds: int) -> dict[str, int]:
    return {"st_mtime": seconds, "st_ctime": seconds, "st_mtime_ns": seconds * 10**9, "st_ctime_ns": seconds * 10**9}


class _ChangedStatus:
    def __init__(self, status: os.stat_result, fields: dict[str, int]) -> None:
        self._status = status
        vars(self).update(fields)

    def __getattr__(self, name: str) -> Any:
        return getattr(self._status, name)


def _change_status(patch: pytest.MonkeyPatch, folder: Path, change: Callable[[Any], dict[str, int]]) -> None:
    def wrap(name: str, function: Any) -> Any:
        def call(path: Any, **keywords: Any) -> Any:
            status = function(path, **keywords)
            return _ChangedStatus(status, change(status)) if _is_below(path, folder) else status

        return call if name in ("stat", "lstat") else function

    wrap_path_calls(patch, wrap)


LIMITS = (coarsen_times, freeze_folder_times, renumber_inodes, ignore_case)
