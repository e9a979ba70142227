"""Lists the images of a folder as video frames."""

import logging
import os
import re
from collections import defaultdict, deque
from collections.abc import Iterable, Iterator, Mapping, Sequence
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
    RARE_VIDEO_SUFFIXES,
    UNSUPPORTED_ARCHIVE_SUFFIXES,
    UNSUPPORTED_IMAGE_SUFFIXES,
    VIDEO_SUFFIXES,
)
from .image_series import NUMBER_FIELD, compile_template

log = logging.getLogger(__name__)

# How many folder entries are inspected for warnings, hints and guesses about a folder's content. There can be millions.
MAX_SCANNED_ENTRIES = 1000

FilesBySuffix = Mapping[str, list[Path]]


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
    """Return whether a path is a template for numbered images, like `walk/img_%05d.jpg`. The disk is not checked."""
    text = str(path)
    if "%" not in text or not text.lower().endswith((*IMAGE_SUFFIXES, *PREVIEW_SUFFIXES)):
        return False
    return NUMBER_FIELD.search(Path(text).name) is not None


class FolderImages(NamedTuple):
    paths: list[Path]  # in natural order: 2.jpg before 10.jpg
    empty: list[Path]  # empty files after the last image
    other_media: str  # the videos, or else audio files, in the same folder, such as "2 videos"; "" if there are none
    hint: Hint  # how to read the other media instead of the images
    statuses: Sequence[os.stat_result] = ()  # of `paths`, unless they are in an archive


def list_images(folder: Path, location: str, members: Mapping[Path, int] | None = None) -> FolderImages:
    """List the images of a folder, or of a numbered series such as `folder/%04d.jpg`.

    Raises MediaError if there are no images, or if an image is unreadable.

    Args:
        members: For a folder in an archive, its files and their sizes.
    """
    series_pattern = None
    if is_series_path(folder):
        series_pattern = compile_template(folder.name)
        folder = folder.parent
    files = defaultdict[str, list[Path]](list)
    for path in members or _list_files(folder):
        if not is_system_file(path.name) and (series_pattern is None or series_pattern.fullmatch(path.name)):
            files[path.suffix.lower()].append(path)

    # GIFs count only if there are no other images.
    images = _select(files, IMAGE_SUFFIXES) or _select(files, PREVIEW_SUFFIXES)
    _check_image_formats(files, images, location)
    if not images:
        raise _no_images_error(folder, files, location, is_series=series_pattern is not None)
    statuses = [] if members else list(map(_stat_image, images))
    sizes = [members[path] for path in images] if members else [status.st_size for status in statuses]
    num_frames = _count_frames(images, sizes)  # excludes empty files at the end, which are returned separately
    other_media, hint = _describe_other_media(files, images)
    return FolderImages(images[:num_frames], images[num_frames:], other_media, hint, statuses[:num_frames])


def _select(files: FilesBySuffix, suffixes: Iterable[str]) -> list[Path]:
    """Return the files that have one of the suffixes, in natural order."""
    paths = (path for suffix in suffixes for path in files.get(suffix, ()))
    return sorted(paths, key=lambda path: to_natural_key(path.name))


def _check_image_formats(files: FilesBySuffix, images: list[Path], location: str) -> None:
    """Raise MediaError for an image that Pillow cannot read, unless a readable image has the same stem."""
    candidates = _select(files, UNSUPPORTED_IMAGE_SUFFIXES)
    stems = {path.stem for path in images} if candidates else set()
    unsupported = [path for path in candidates if path.stem not in stems]
    if unsupported:
        more = f" and {pluralize(len(unsupported) - 1, 'other')}" if len(unsupported) > 1 else ""
        raise MediaError(
            f"{location}: Pillow cannot read {unsupported[0].name}{more}",
            hints=["convert them to PNG, in another folder"],
        )


def _no_images_error(folder: Path, files: FilesBySuffix, location: str, *, is_series: bool) -> MediaError:
    if is_series:
        return MediaError(f"{location}: no image has such a name", hints=["%05d stands for a number of five digits"])
    archives = _select(files, UNSUPPORTED_ARCHIVE_SUFFIXES)
    if not archives:
        first_volumes = _select(files, [".001"])
        archives = [path for path in first_volumes if path.stem.lower().endswith(UNSUPPORTED_ARCHIVE_SUFFIXES)]
    if archives:
        cause = f"{location}: has archives in an unsupported format, such as {archives[0].name}"
        return MediaError(cause, hints=[suggest_unpacking(str(archives[0]))])
    cause = "has no videos or frames at its top level"
    if _select(files, (*VIDEO_SUFFIXES, *AUDIO_SUFFIXES)):
        cause = "expected one video, found a folder"
    return MediaError(f"{location}: {cause}", hints=[_suggest_inputs(folder)])


def _count_frames(images: list[Path], sizes: list[int]) -> int:
    """Count the images, ignoring empty files at the end. Raises MediaError for any other empty file."""
    if 0 not in sizes:
        return len(images)
    first_empty = sizes.index(0)
    if first_empty == 0 or any(sizes[first_empty:]):
        raise MediaError(f"{images[first_empty]}: an empty file in place of an image", hints=["copy the image again"])
    return first_empty


def _describe_other_media(files: FilesBySuffix, images: list[Path]) -> tuple[str, Hint]:
    """Describe the videos or audio files beside the images, as in "2 videos", with a hint on how to read them."""
    # If there are playlists, suggest them instead of the video files, which may be their segments.
    videos = _select(files, PLAYLIST_SUFFIXES) or _select(files, VIDEO_SUFFIXES)
    gifs = _select(files, PREVIEW_SUFFIXES)
    if not videos and len(gifs) > 1 and gifs != images:  # a single GIF would be a preview of the images
        videos = gifs
    if videos:
        others, noun = videos, "video"
    else:
        others, noun = _select(files, AUDIO_SUFFIXES), "audio file"
    patterns = sorted({f"*{path.suffix.lower()}" for path in others})
    description = pluralize(len(others), noun) if others else ""
    return description, Hint("{} selects the {}s", name_choices("pattern", patterns), noun)


def _list_files(folder: Path) -> list[Path]:
    with os.scandir(folder) as entries:  # recognizes folders without a stat call per file
        return [folder / entry.name for entry in entries if not entry.is_dir()]


def _suggest_inputs(folder: Path) -> Hint:
    """Return a hint that names the option for reading the videos, audio files or frame folders in subfolders."""
    paths = islice(walk_subfolders(folder), MAX_SCANNED_ENTRIES)
    suffixes = {path.suffix.lower() for path in paths if not is_system_file(path.relative_to(folder))}
    if suffixes.isdisjoint((*VIDEO_SUFFIXES, *AUDIO_SUFFIXES, *PREVIEW_SUFFIXES)) and suffixes & {*IMAGE_SUFFIXES}:
        return Hint("for the folders of frames in it, pass {pattern}", pattern="**/")
    top_suffixes = {path.suffix.lower() for path in _list_files(folder)}
    rare_suffixes = sorted((suffixes | top_suffixes).intersection(RARE_VIDEO_SUFFIXES))
    if rare_suffixes and suffixes.isdisjoint((*VIDEO_SUFFIXES, *AUDIO_SUFFIXES)):
        return Hint("for the {} files in it, pass {pattern}", rare_suffixes[0], pattern=f"**/*{rare_suffixes[0]}")
    return Hint("for the videos or audio files in it, pass {recursive}", recursive=True)


def _stat_image(path: Path) -> os.stat_result:
    try:
        return path.stat()
    except OSError as error:
        raise MediaError(f"{path}: {describe_stat_error(path, error)}") from None


def to_natural_key(name: str) -> list[tuple[int, str]]:
    """Return a sort key in which numbers compare by value: 2.jpg comes before 10.jpg."""
    return [(int(part), "") if part.isdecimal() else (-1, part) for part in re.split(r"(\d+)", name)]
