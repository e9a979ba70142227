"""The one rule for which files of a tree are its inputs, whether a folder or an archive lists them."""

from __future__ import annotations

import logging
import re
from collections import Counter
from collections.abc import Collection, Iterable, Mapping
from functools import partial
from pathlib import Path, PurePath, PurePosixPath
from typing import IO

from ...errors import MediaError, escape_unprintable, pluralize
from ...media.archives.archive import open_archive
from ...media.file_kinds import ANIMATION_SUFFIXES, SHARED_SUFFIXES, FileKind, classify_file
from ...media.sources.source_paths import source_exists
from ...messages import AnyHint, Hint, Message, name_choices
from ...storage.base import SMALL_BUFFER_BYTES
from ...storage.paths.locations import Location, display_location, is_remote
from ...storage.paths.member_paths import (
    PART_NAME,
    is_archive,
    split_member_path,
    strip_archive_suffix,
    suggest_unpacking,
)
from .skip_rules import TEXT_FILES, PathT, SkippedEntries

log = logging.getLogger(__name__)

NUMBER = re.compile(r"\d+")


def classify_path(path: Path) -> FileKind:
    return classify_file(path.name, partial(_open_regular_file, path))


def may_hold_videos(path: Path) -> bool:
    """Return True for an archive of any format. No image is opened."""
    return path.suffix.lower() not in ANIMATION_SUFFIXES and classify_path(path) == "archive"


def _open_regular_file(path: Path) -> IO[bytes]:
    if not path.is_file():  # a named pipe would block
        raise OSError("not a regular file")
    return path.open("rb", SMALL_BUFFER_BYTES)


def without_text_files(files: Iterable[Path], skipped: SkippedEntries) -> list[Path]:
    """For a scan that goes by names: drop the text files that have the suffix of a video."""
    kept = []
    for path in files:
        if path.suffix.lower() in SHARED_SUFFIXES and classify_path(path) == "text":
            skipped.add(TEXT_FILES, [path])
        else:
            kept.append(path)
    return kept


def select_media(files: Mapping[PathT, FileKind], skipped: SkippedEntries) -> list[PathT]:
    """Return the footage among the videos or, if there is none, among the audio files."""
    skipped.add(TEXT_FILES, _list_kind(files, "text"))
    return skipped.select_footage(_list_kind(files, "video")) or skipped.select_footage(_list_kind(files, "audio"))


def _list_kind(files: Mapping[PathT, FileKind], wanted: FileKind) -> list[PathT]:
    return [path for path, kind in files.items() if kind == wanted]


def report_left_out(root: Location, files: Mapping[PathT, FileKind], inputs: Collection[PathT]) -> None:
    """Warn about the files of a tree that are not among its inputs, and may hold videos or audio."""
    displayed = escape_unprintable(display_location(root))
    selected = set(inputs)
    others = {path: kind for path, kind in files.items() if kind != "video" and path not in selected}
    audio = _list_kind(others, "audio")
    if audio and any(files.get(path) == "video" for path in inputs):
        warn_skipped_audio(displayed, len(audio))

    archives = _without_tables(_list_kind(others, "archive"))
    outer = split_member_path(str(root))
    readable = [path for path in archives if outer is None and is_archive(str(path))]
    unreadable = set(archives).difference(readable)
    frame_folders = _list_frame_folders(_list_kind(others, "image"), selected)
    counts = []
    hints: list[AnyHint] = []
    if readable:
        counts.append(_describe(readable, "archive"))
        patterns = sorted({_get_pattern(path.name) for path in readable})
        hints.append(Hint("{} reads the archives", name_choices("pattern", patterns)))
    if unreadable and outer is not None:
        counts.append(_describe(unreadable, "nested archive"))
        hints.append(suggest_unpacking(display_location(outer.archive)))
    elif unreadable:
        counts.append(_describe(unreadable, "unsupported archive"))
        hints.append(suggest_unpacking(min(unreadable).name if is_remote(displayed) else str(min(unreadable))))
    if frame_folders and (outer is not None or not is_remote(displayed)):  # object storage has no folders to read
        counts.append(_describe(frame_folders, "image folder"))
        if outer is not None and not outer.name and frame_folders == {PurePosixPath()}:  # its path is the archive's
            hints.append(suggest_unpacking(displayed))
        else:
            hints.append(Hint("{pattern} reads folders of frames", pattern="**/"))
    if counts:
        log.warning(Message("{}: skipped what may hold videos: {}", displayed, ", ".join(counts), hints=hints))


def warn_skipped_audio(root: Location, count: int) -> None:
    hint = Hint("select them with {pattern}")
    log.warning(Message("{}: skipped {} next to videos", root, pluralize(count, "audio file"), hints=[hint]))


def _describe(paths: Collection[PurePath], noun: str) -> str:
    more = ", …" if len(paths) > 1 else ""
    return f"{pluralize(len(paths), noun)} ({escape_unprintable(min(paths).name or '.')}{more})"


def _get_pattern(archive_name: str) -> str:
    part = PART_NAME.search(archive_name)
    return "*" + (part[0] if part else archive_name.removeprefix(strip_archive_suffix(archive_name)))


def _list_frame_folders(images: Collection[PathT], inputs: Collection[PathT]) -> set[PathT]:
    """Return the folders that have a numbered series. An image that is named after an input is its thumbnail."""
    if not images:
        return set()
    keys = {path.name.partition(".")[0] for path in inputs if path.suffix}
    frames = (path for path in images if path.name.partition(".")[0] not in keys)
    series = Counter((path.parent, NUMBER.sub("0", path.name)) for path in frames)
    return {folder for (folder, _), length in series.items() if length > 1 and folder not in inputs}


def _without_tables(archives: Iterable[PathT]) -> list[PathT]:
    """Drop the Parquet files of labels. One of a numbered series speaks for all, as there may be thousands."""
    is_table: dict[str, bool] = {}
    kept = []
    for path in archives:
        series = NUMBER.sub("0", str(path))
        if series not in is_table:
            is_table[series] = isinstance(path, Path) and is_plain_table(str(path))
        if not is_table[series]:
            kept.append(path)
    return kept


def is_plain_table(location: str) -> bool:
    """Return whether a file is in Parquet, and has no column of videos, audio or frames."""
    if not display_location(location).lower().endswith(".parquet"):
        return False
    try:
        return not open_archive(location).may_have_videos()
    except (OSError, MediaError):  # perhaps for lack of pyarrow; video2dataset writes a table beside each shard
        return source_exists(location.removesuffix(".parquet") + ".tar")
