"""Does to a project's files what workflow and data-versioning tools do, without these tools."""

import hashlib
import os
import shutil
from collections.abc import Callable
from functools import cache
from pathlib import Path
from tempfile import TemporaryDirectory

import numpy as np

from support.media.media_files import write_video

PADDING_BYTES = 1 << 20  # a short range of a larger file is saved without the file's SHA-256


@cache
def _encode(level: int) -> bytes:
    with TemporaryDirectory() as folder:
        frames = [np.full((2, 2, 3), level, np.uint8)] * 100
        return write_video(Path(folder, "v.avi"), frames, codec="rawvideo", pix_fmt="bgr24").read_bytes()


def write_gray_video(path: str | Path, level: int, *, is_large: bool = False) -> None:
    """Write four seconds of one gray level, which is also the first value of each `colour` embedding."""
    Path(path).parent.mkdir(parents=True, exist_ok=True)
    Path(path).unlink(missing_ok=True)
    Path(path).write_bytes(_encode(level) + bytes(PADDING_BYTES if is_large else 0))


def copy_project(source: Path, target: Path, *, keeps_original: bool) -> None:
    """Copy a folder as `cp -r` does: its files get new times, and its symbolic links stay links."""
    shutil.copytree(source, target, symlinks=True, copy_function=shutil.copy)
    if not keeps_original:
        shutil.rmtree(source)


def link_into_store(folder: str | Path, store: Path, link: Callable[[Path, Path], None] = os.symlink) -> None:
    """Replace each file with a link to a read-only object that is named after its content."""
    store.mkdir(exist_ok=True)
    for path in [path for path in Path(folder).rglob("*") if path.is_file()]:
        content = path.read_bytes()
        stored = store / hashlib.sha256(content).hexdigest()
        if not stored.exists():
            stored.write_bytes(content)
            stored.chmod(0o444)
        path.unlink()
        link(stored, path)


def assert_store_is_intact(store: Path) -> None:
    objects = list(store.iterdir())
    assert objects
    assert [path.name for path in objects if hashlib.sha256(path.read_bytes()).hexdigest() != path.name] == []


def break_links(folder: str | Path, pattern: str) -> None:
    """Leave broken links, as in a clone that has not fetched these files."""
    paths = [path for path in Path(folder).rglob(pattern) if path.is_file()]
    assert paths
    for path in paths:
        path.unlink()
        path.symlink_to(Path("absent", path.name))
