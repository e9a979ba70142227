"""Lists the images of a folder as video frames."""

from __future__ import annotations

import logging
import os
import re
from collections import defaultdict, deque
from collections.abc import Iterable, Iterator, Mapping
from itertools import islice
from pathlib import Path
from typing import NamedTuple

from ..._utils.logs import log_and_ignore
from ...errors import MediaError, pluralize
from ...messages import Hint, name_choices
from ...storage.paths.locations import describe_stat_error, is_system_file
from ...storage.paths.member_paths import suggest_unpacking
from ..file_kinds import (
    AUDIO_SUFFIXES,
    IMAGE_SUFFIXES,
    PLAYLIST_SUFFIXES,
    PREVIEW_SUFFIXES,
    UNSUPPORTED_ARCHIVE_SUFFIXES,
    UNSUPPORTED_IMAGE_SUFFIXES,
    VIDEO_SUFFIXES,
)
from .image_series import NUMBER_FIELD, compile_template

log = logging.getLogger(__name__)

MAX_SCANNED_ENTRIES = 1000  # subfolders can have millions


def walk_subfolders(folder: Path, exclude: Path | None = None) -> Iterator[Path]:
    """Yield the entries of all subfolders except `exclude`, breadth-first, without following symlinks."""
    folders = deque([folder])
    while folders:
        current = folders.popleft()
        with log_and_ignore(OSError, log, "Skipping %s", current), os.scandir(current) as entries:
            for entry in entries:
                if entry.is_dir(follow_symlinks=False) and current / entry.name != exclude:
                    folders.append(current / entry.name)
                if current is not folder:
                    yield current / entry.name


def is_series_path(path: str | Path) -> bool:
    """Return whether a path has the form `walk/img_%05d.jpg`. A file of that very name takes precedence."""
    text = str(path)
    if "%" not in text or not text.lower().endswith((*IMAGE_SUFFIXES, *PREVIEW_SUFFIXES)):
        return False
    return NUMBER_FIELD.search(Path(text).name) is not None


class FolderImages(NamedTuple):
    paths: list[Path]  # in natural order: 2.jpg before 10.jpg
    empty: list[Path]  # empty files after the last image
    other_media: str  # the videos, or else audio files, in the same folder, such as "2 videos"; "" if there are none
    hint: Hint  # how to read those instead


def list_images(folder: Path, location: str, members: Mapping[Path, int] | None = None) -> FolderImages:
    """List the images of a folder or a series. Raises MediaError if there are none, or if one is unreadable.

    Args:
        members: For a folder in an archive, its files and their sizes.
    """
    series = None
    if is_series_path(folder):
        series = compile_template(folder.name)
        folder = folder.parent
    by_suffix = defaultdict[str, list[Path]](list)
    for path in members or _list_files(folder):
        if not is_system_file(path.name) and (series is None or series.fullmatch(path.name)):
            by_suffix[path.suffix.lower()].append(path)

    def select(suffixes: Iterable[str]) -> list[Path]:
        return sorted((path for suffix in suffixes for path in by_suffix.get(suffix, ())), key=_natural_key)

    images = select(IMAGE_SUFFIXES) or select(PREVIEW_SUFFIXES)
    stems = {path.stem for path in images}
    unsupported = [path for path in select(UNSUPPORTED_IMAGE_SUFFIXES) if path.stem not in stems]
    if unsupported:
        more = f" and {pluralize(len(unsupported) - 1, 'other')}" if len(unsupported) > 1 else ""
        raise MediaError(
            f"{location}: Pillow cannot read {unsupported[0].name}{more}",
            hints=["convert them to PNG, in another folder"],
        )
    if not images and series is not None:
        raise MediaError(f"{location}: no image has such a name", hints=["%05d stands for a number of five digits"])
    if not images:
        first_volumes = [path for path in select([".001"]) if path.stem.lower().endswith(UNSUPPORTED_ARCHIVE_SUFFIXES)]
        archives = select(UNSUPPORTED_ARCHIVE_SUFFIXES) or first_volumes
        if archives:
            cause = f"{location}: has archives in an unsupported format, such as {archives[0].name}"
            raise MediaError(cause, hints=[suggest_unpacking(str(archives[0]))])
        raise MediaError(f"{location}: a folder with no images in it", hints=[_suggest_inputs(folder)])
    sizes = [members[path] if members else _image_file_size(path) for path in images]
    count = max((k for k, size in enumerate(sizes, 1) if size), default=0)  # up to the last file that is not empty
    if 0 in sizes[:count] or not count:
        raise MediaError(
            f"{images[sizes.index(0)]}: an empty file in place of an image", hints=["copy the image again"]
        )
    videos = select(PLAYLIST_SUFFIXES) or select(VIDEO_SUFFIXES)  # next to a playlist, videos may be its segments
    gifs = select(PREVIEW_SUFFIXES)
    if not videos and len(gifs) > 1 and gifs != images:  # too many for a preview
        videos = gifs
    others = videos or select(AUDIO_SUFFIXES)
    noun = "video" if videos else "audio file"
    patterns = sorted({f"*{path.suffix.lower()}" for path in others})
    hint = Hint("{} selects the {}s", name_choices("pattern", patterns), noun)
    other_media = pluralize(len(others), noun) if others else ""
    return FolderImages(images[:count], images[count:], other_media, hint)


def _list_files(folder: Path) -> list[Path]:
    with os.scandir(folder) as entries:  # recognizes folders without a stat call per file
        return [folder / entry.name for entry in entries if not entry.is_dir()]


def _suggest_inputs(folder: Path) -> Hint:
    """Say how to read the contents of the subfolders: videos and audio files, or else folders of frames."""
    paths = islice(walk_subfolders(folder), MAX_SCANNED_ENTRIES)
    suffixes = {path.suffix.lower() for path in paths if not is_system_file(path.relative_to(folder))}
    if suffixes.isdisjoint((*VIDEO_SUFFIXES, *AUDIO_SUFFIXES, *PREVIEW_SUFFIXES)) and suffixes & {*IMAGE_SUFFIXES}:
        return Hint("for the folders of frames in it, pass {pattern}", pattern="**/")
    return Hint("for the videos or audio files in it, pass {recursive}", recursive=True)


def _image_file_size(path: Path) -> int:
    try:
        return path.stat().st_size
    except OSError as error:
        raise MediaError(f"{path}: {describe_stat_error(path, error)}") from None


def _natural_key(path: Path) -> list[tuple[int, str]]:
    """Return a sort key in which numbers compare by value: 2.jpg comes before 10.jpg."""
    return [(int(part), "") if part.isdecimal() else (-1, part) for part in re.split(r"(\d+)", path.name)]
