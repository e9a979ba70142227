"""Intercepts the calls that look at files, to change the files in between or to fail as a file system does."""

import builtins
import errno
import io
import os
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

CALLS = ((os, "stat"), (os, "scandir"), (builtins, "open"), (Path, "stat"), (Path, "open"))


def before_file_calls(patch: pytest.MonkeyPatch, hook: Callable[[str], object]) -> None:
    """Call `hook` with the absolute path before each `stat`, listing and `open` in Python. It may raise."""

    def wrap(function: Any) -> Any:
        def hooked(path: Any = ".", *arguments: Any, **keywords: Any) -> Any:
            if isinstance(path, (str, os.PathLike)):
                hook(os.path.abspath(path))  # noqa: PTH100
            return function(path, *arguments, **keywords)

        return hooked

    for module, name in CALLS:
        patch.setattr(module, name, wrap(getattr(module, name)))


def make_error(number: int, path: str) -> OSError:
    return OSError(number, os.strerror(number), path)


def fail_to_read(patch: pytest.MonkeyPatch, ending: str, number: int) -> None:
    """Let each of these calls fail for the paths with an ending. Unlike `chmod`, this also works for root."""

    def fail(path: str) -> None:
        if path.replace(os.sep, "/").endswith(ending):
            raise make_error(number, path)

    before_file_calls(patch, fail)


def make_read_only(patch: pytest.MonkeyPatch, folder: Path) -> None:
    """Refuse to create, open for writing, replace or remove files below a folder."""
    root = str(folder.absolute())

    def wrap(function: Any, writes: Callable[..., bool]) -> Any:
        def guarded(path: Any, *arguments: Any, **keywords: Any) -> Any:
            is_inside = isinstance(path, (str, os.PathLike)) and str(Path(path).absolute()).startswith(root)
            if is_inside and writes(path, *arguments, **keywords):
                raise make_error(errno.EROFS, os.fspath(path))
            return function(path, *arguments, **keywords)

        return guarded

    def opens_for_writing(path: Any, mode: str = "r", *arguments: Any, **keywords: Any) -> bool:
        return mode.strip("bt") != "r"

    patch.setattr(Path, "open", wrap(Path.open, opens_for_writing))
    patch.setattr(builtins, "open", wrap(open, opens_for_writing))
    patch.setattr(os, "open", wrap(os.open, lambda path, flags, *_, **__: bool(flags & (os.O_WRONLY | os.O_RDWR))))
    patch.setattr(Path, "mkdir", wrap(Path.mkdir, lambda path, *_, **__: not path.exists()))
    for name in ("replace", "unlink"):
        patch.setattr(Path, name, wrap(getattr(Path, name), lambda *_, **__: True))


def record_path_calls(patch: pytest.MonkeyPatch, folder: Path) -> list[str]:
    """Return a list that gets the path of each call in Python that looks up or changes a name below a folder."""
    paths: list[str] = []

    def wrap(name: str, function: Any) -> Any:
        def recorded(*arguments: Any, **keywords: Any) -> Any:
            given = [os.fspath(path) for path in arguments[:2] if isinstance(path, (str, os.PathLike))]
            paths.extend([path for path in given if str(path).startswith(str(folder))][-1:])
            return function(*arguments, **keywords)

        return recorded

    wrap_path_calls(patch, wrap)
    return paths


def wrap_path_calls(patch: pytest.MonkeyPatch, wrap: Callable[[str, Any], Any]) -> None:
    """Replace each function that looks up or changes a name with `wrap(its name, the function)`."""
    names = ("stat", "lstat", "open", "scandir", "listdir", "mkdir", "link", "unlink", "replace", "rename", "utime")
    for module, name in ((builtins, "open"), (io, "open"), *((os, name) for name in names)):
        patch.setattr(module, name, wrap(name, getattr(module, name)))
