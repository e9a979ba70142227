"""Expanding folders and glob patterns into input files, excluding the outputs of previous runs."""

from __future__ import annotations

import logging
import os
from collections.abc import Iterable, Sequence
from functools import cache
from itertools import islice
from pathlib import Path

from ..._utils.logs import log_and_ignore
from ...errors import SettingsError, escape_unprintable, pluralize
from ...media.file_kinds import (
    ANIMATION_SUFFIXES,
    AUDIO_SUFFIXES,
    COMMON_VIDEO_SUFFIXES,
    COMPRESSION_SUFFIXES,
    IGNORED_SUFFIXES,
    IMAGE_SUFFIXES,
    PLAYLIST_SUFFIXES,
    UNSUPPORTED_IMAGE_SUFFIXES,
    VIDEO_SUFFIXES,
    FileKind,
)
from ...media.formats.npy import has_frames
from ...media.parsers.tiff_pages import TIFF_SUFFIXES, is_multipage_tiff
from ...media.sources.image_folders import MAX_SCANNED_ENTRIES, walk_subfolders
from ...messages import Hint, Message, to_message
from ...outputs.formats import SIDECAR_SUFFIX, list_array_formats
from ...storage.base import SMALL_BUFFER_BYTES
from ...storage.paths.locations import Location, absolute_path, is_system_file
from ...storage.paths.member_paths import has_archive_suffix, is_archive, without_later_parts
from .folder_walk import ANY_DEPTH, FolderWalk, Glob
from .selection import (
    classify_path,
    is_plain_table,
    may_hold_videos,
    report_left_out,
    select_media,
    warn_skipped_audio,
    without_text_files,
)
from .skip_rules import SkippedEntries, find_path_rule, find_rule, is_ordinary_video

log = logging.getLogger(__name__)

FLOW_PREVIEW_ENDING = "_preview.mp4"
MEDIA_SUFFIXES = frozenset((*VIDEO_SUFFIXES, *AUDIO_SUFFIXES, *IMAGE_SUFFIXES, *ANIMATION_SUFFIXES))
SINGLE_VIDEO_SUFFIXES = frozenset((*IMAGE_SUFFIXES, *UNSUPPORTED_IMAGE_SUFFIXES, *PLAYLIST_SUFFIXES))
MAX_EXAMPLES = 10  # skipped files that a warning names


def expand_path(
    path: Path, pattern: str | None, output_path: Location | None, *, recursive: bool = False
) -> Sequence[Path | str] | None:
    """Expand a folder or a glob into sorted inputs, or return None if `path` should be treated as a single video.

    Args:
        pattern: A glob for the files or frame folders inside a folder. By default, see `_scan_folder`.
        output_path: If this is inside the folder, everything in it is excluded.
        recursive: Include the videos in subfolders or, with a `pattern`, its matches at any depth.

    Raises:
        SettingsError: Nothing matches `pattern`, or all matches are outputs.
    """
    is_glob = any(sign in str(path) for sign in "*?")  # not `[`: `Scene [2].mp4` is a file name
    if pattern is None and not is_glob and path.suffix.lower() in (*VIDEO_SUFFIXES, *AUDIO_SUFFIXES):
        return None  # without a stat call, because there may be millions of paths
    if path.is_dir():
        if pattern is None:
            if recursive:
                return _scan_tree(path, output_path)
            if videos := _list_tidy_folder(path):
                _warn_skipped_subfolders(path, (*VIDEO_SUFFIXES, ".gif"), output_path)
                _warn_skipped_frame_folders(path, _first_subfolders(path), output_path)
                return videos
            inputs = _scan_folder(path, output_path)
            if not inputs or not os.path.isdir(inputs[0]):  # noqa: PTH112  # never raises
                _warn_skipped_frame_folders(path, _first_subfolders(path), output_path)
            return _without_outputs(path, inputs, output_path) if inputs else None
        inputs = _glob(path, Glob(pattern, recursive=recursive), applies_to_members=True)
        if not inputs and not has_archive_suffix(pattern):  # it may be meant for the members of archives
            files = FolderWalk(path, Glob(None, recursive=recursive), output_path, warns=False).files
            if not any(file.suffix.lower() in MEDIA_SUFFIXES for file in files):
                inputs = sorted(file for file in files if is_archive(str(file)))
        if not inputs:
            hints = [] if recursive else [Hint("{recursive} searches subfolders, too", recursive=True)]
            if pattern != "**/":
                hints.append(Hint("{pattern} finds folders of frames", pattern="**/"))
            raise SettingsError(Message("{}: no file in it matches {pattern}", path, pattern=pattern), hints=hints)
        return _without_outputs(path, inputs, output_path)
    if is_glob and not os.path.lexists(path):
        folder = next((parent for parent in path.parents if parent.is_dir()), Path())
        inputs = _glob(folder, Glob(str(path.relative_to(folder))))
        return _without_outputs(folder, inputs, output_path) if inputs else None
    return None


def _list_tidy_folder(folder: Path) -> list[str]:
    """Return a folder's videos if its other files are only notes, and else []. This needs no `Path` for each."""
    names = []
    try:
        with os.scandir(folder) as entries:
            for entry in entries:
                if entry.is_dir():
                    continue
                if is_ordinary_video(entry.name) and not entry.name.endswith(FLOW_PREVIEW_ENDING):
                    names.append(entry.name)
                elif not entry.name.lower().endswith(IGNORED_SUFFIXES) and not is_system_file(entry.name):
                    return []
    except OSError:  # the full scan takes what it can list
        return []
    prefix = str(folder / "x").removesuffix("x")
    return [prefix + name for name in sorted(names, key=os.path.normcase)]


def _scan_folder(folder: Path, output_path: Location | None) -> list[Path]:
    """Return a folder's videos, or else its audio files, or else its frame folders, and warn about the rest.

    The result is empty if the folder may itself be one video, because it contains still images or a playlist.
    """
    files: list[Path] = []
    folders: list[Path] = []
    names: list[str] = []
    skipped = SkippedEntries()
    with log_and_ignore(OSError, log, "Cannot list %s", folder), os.scandir(folder) as entries:
        for entry in entries:
            path = folder / entry.name
            names.append(entry.name)
            if entry.is_dir():
                folders.append(path)
            elif skipped.add_if_skipped(path, is_folder=False):
                continue
            elif path.suffix.lower() in SINGLE_VIDEO_SUFFIXES and not _is_multiframe_image(path):
                # Stop early, as there may be many thousands. The image may also be a dataset's teaser.
                sample = [*files, *(folder / other.name for other in islice(entries, MAX_SCANNED_ENTRIES))]
                report_left_out(folder, _find_archives(sample), [])
                return []
            else:
                files.append(path)
    skipped.note_names(folder, names)
    files = skipped.select_footage(without_text_files(files, skipped))
    skipped.report(folder)
    videos = [path for path in files if path.suffix.lower() in VIDEO_SUFFIXES]
    audio = [path for path in files if path.suffix.lower() in AUDIO_SUFFIXES]
    if videos or not audio:  # in a folder of audio files, an animation is cover art
        videos += filter(_is_multiframe_image, files)
    # a.gif next to a.mp4 is a preview or a copy, and its output names would collide.
    stems = {path.stem for path in videos if path.suffix.lower() in COMMON_VIDEO_SUFFIXES}
    videos = [path for path in videos if path.suffix.lower() in COMMON_VIDEO_SUFFIXES or path.stem not in stems]
    if videos and audio:
        warn_skipped_audio(folder, len(audio))
    inputs = videos or audio
    if inputs:
        _warn_skipped_subfolders(folder, (*VIDEO_SUFFIXES, ".gif") if videos else AUDIO_SUFFIXES, output_path)
    elif not any(path.suffix.lower() == ".gif" for path in files):  # still GIFs are frames
        inputs = _find_frame_folders(folder, folders, output_path)
        if not inputs:
            inputs = _select_containers(files)
            if inputs:
                _warn_skipped_subfolders(folder, VIDEO_SUFFIXES, output_path)
    others = set(without_later_parts(files)) - {*videos, *audio, *inputs}
    archives = _find_archives(others)
    report_left_out(folder, archives, [])
    if inputs:
        _warn_skipped_files(folder, others.difference(archives))
    return sorted(inputs)


def _scan_tree(root: Path, output_path: Location | None) -> list[Path]:
    """Return the videos at any depth or, if there are none, the audio files. Raises SettingsError without either."""
    walk = FolderWalk(root, Glob(None, recursive=True), output_path)
    files = {path: classify_path(path) for path in sorted(without_later_parts(walk.files)) if not _is_output(path)}
    inputs = select_media(files, walk.skipped) or _select_containers(walk.files)
    walk.skipped.report(root)
    report_left_out(root, files, inputs)
    if not inputs and "archive" in files.values():
        raise SettingsError(f"{root}: has no videos outside its archives, which have to be unpacked first")
    if not inputs:
        raise SettingsError(
            f"{root}: has no videos, nor have its subfolders",
            hints=[Hint("{pattern} finds folders of frames", pattern="**/")],
        )
    return inputs


def _select_containers(files: Iterable[Path]) -> list[Path]:
    """Return the archives and the arrays of frames, which a scan takes only where it finds no plain videos."""
    return sorted(path for path in files if is_archive(str(path)) or has_frames(path))


def _find_archives(files: Iterable[Path]) -> dict[Path, FileKind]:
    return {path: "archive" for path in files if may_hold_videos(path)}


def _is_multiframe_image(path: Path) -> bool:
    """Return True for an animation or a multi-page TIFF."""
    if path.suffix.lower() in TIFF_SUFFIXES and path.is_file():
        # A damaged file is reported when it is read.
        with (
            log_and_ignore(Exception, log, "Taking %s as one image", path),
            path.open("rb", SMALL_BUFFER_BYTES) as file,
        ):
            return is_multipage_tiff(file)
    return path.suffix.lower() in ANIMATION_SUFFIXES and classify_path(path) == "video"


def _contains_frames(folder: Path) -> bool:
    with log_and_ignore(OSError, log, "Cannot list %s", folder), os.scandir(folder) as entries:
        for entry in entries:
            if Path(entry.name).suffix.lower() in IMAGE_SUFFIXES and not is_system_file(entry.name):
                return not _is_multiframe_image(folder / entry.name)
    return False


def _find_frame_folders(folder: Path, subfolders: list[Path], output_path: Location | None) -> list[Path]:
    """Return the subfolders that contain frames, unless there are videos: then the images may be thumbnails."""
    sample = islice(walk_subfolders(folder), MAX_SCANNED_ENTRIES)
    if any(path.suffix.lower() in VIDEO_SUFFIXES and not _is_output(path) for path in sample):
        return []
    candidates = {path for path in subfolders if not _is_ignored_folder(path, output_path)}
    frame_folders = set(filter(_contains_frames, candidates))
    others = candidates - frame_folders
    if frame_folders and others:
        count, example = pluralize(len(others), "subfolder"), escape_unprintable(min(others).name)
        hint = Hint("{pattern} finds frame folders at any depth", pattern="**/")
        log.warning(Message("{}: skipped {} without frames, such as {}", folder, count, example, hints=[hint]))
    return list(frame_folders)


def _is_ignored_folder(folder: Path, output_path: Location | None) -> bool:
    """Return True for the output folder, and for the folders that a scan skips."""
    is_output = isinstance(output_path, Path) and absolute_path(folder) == absolute_path(output_path)
    return is_output or find_rule(folder.name, is_folder=True) is not None


def _first_subfolders(folder: Path) -> list[Path]:
    """Return the subfolders among the first entries of a folder, which may have millions."""
    with log_and_ignore(OSError, log, "Cannot list %s", folder), os.scandir(folder) as entries:
        return sorted(folder / entry.name for entry in islice(entries, MAX_SCANNED_ENTRIES) if entry.is_dir())
    return []


def _warn_skipped_frame_folders(folder: Path, skipped: Iterable[Path], output_path: Location | None = None) -> None:
    for path in skipped:
        if not _is_ignored_folder(path, output_path) and _contains_frames(path):
            cause = f"{folder}: skipped subfolders of images, such as {escape_unprintable(path.name)}"
            log.warning(to_message(cause, hints=[Hint("to read them as clips, give {pattern}", pattern="*/")]))
            return


def _warn_skipped_files(folder: Path, files: Iterable[Path]) -> None:
    """Warn about files that may be videos, naming one for each extension."""
    skipped = [path for path in sorted(files) if path.suffix.lower() not in IGNORED_SUFFIXES and not _is_output(path)]
    if not skipped:
        return
    examples = {path.suffix.lower(): escape_unprintable(path.name) for path in skipped}
    names = list(examples.values())[:MAX_EXAMPLES]
    if len(skipped) > len(names):
        names.append("…")
    suffixes = (examples.keys() & MEDIA_SUFFIXES) or (examples.keys() - set(COMPRESSION_SUFFIXES))
    step = Hint("to read such files, give {pattern}", pattern=f"*{max(suffixes)}") if suffixes else "unpack them"
    log.warning(Message("{}: skipped {} ({})", folder, pluralize(len(skipped), "file"), ", ".join(names), hints=[step]))


def _warn_skipped_subfolders(folder: Path, suffixes: tuple[str, ...], output_path: Location | None) -> None:
    """Warn if subfolders have files with these suffixes, or archives. Checks only a sample, of perhaps millions."""
    root = absolute_path(folder)
    outputs = absolute_path(output_path) if isinstance(output_path, Path) else None
    with log_and_ignore(OSError, log, "Cannot search %s", root):  # another user's subfolder may be unreadable
        for path in islice(walk_subfolders(root, outputs), MAX_SCANNED_ENTRIES):
            name = path.relative_to(root)
            if path.suffix.lower() in suffixes:
                hint = Hint("{recursive} includes them", recursive=True)
            elif may_hold_videos(path) and not is_plain_table(str(path)):
                hint = Hint("give {} as an input too", folder / name.parent)
            else:
                continue
            if path.is_file() and not find_path_rule(name) and not _is_output(path):
                log.warning(to_message(f"{folder}: skipped subfolders, with {name}", hints=[hint]))
                return


def _glob(folder: Path, pattern: Glob, *, applies_to_members: bool = False) -> list[Path]:
    """Return the matching files or, if none of them is a media file, the matching folders of frames."""
    walk = FolderWalk(folder, pattern)
    files = walk.skipped.select_footage(without_text_files(walk.files, walk.skipped))
    folders = walk.folders
    walk.skipped.report(folder)
    if any(path.suffix.lower() in MEDIA_SUFFIXES for path in files):  # next to videos, images may be thumbnails
        if ANY_DEPTH not in pattern.parts:
            _warn_skipped_frame_folders(folder, sorted(folders))
        if applies_to_members:
            report_left_out(folder, _find_archives(walk.other_archives), [])
        return sorted(files)
    frame_folders = sorted(filter(_contains_frames, folders))
    if frame_folders:
        archives = _find_archives(files)
        report_left_out(folder, archives, [])
        _warn_skipped_files(folder, set(files).difference(archives))
        return frame_folders
    return sorted(files)


def _without_outputs(folder: Path, files: Iterable[Path], output_path: Location | None) -> list[Path]:
    """Drop the outputs of previous runs, and all files in `output_path`. Raises SettingsError if nothing is left."""
    matches = list(files)
    files = [path for path in matches if not _is_output(path)] or list(filter(has_frames, matches))
    if not files:
        raise SettingsError(f"{folder}: all matching files are outputs of previous runs")
    if not isinstance(output_path, Path):
        return files
    outputs = absolute_path(output_path)
    if absolute_path(folder).is_relative_to(outputs):  # the user asked for files in output_path
        return files
    is_in_outputs = cache(lambda parent: absolute_path(parent).is_relative_to(outputs))
    others = [path for path in files if not is_in_outputs(os.path.dirname(path))]  # noqa: PTH120  # a Path is slower
    count = len(files) - len(others)
    if count:
        text = Message(
            "{}: skipped {} in {output_path}",
            folder,
            pluralize(count, "file"),
            output_path=output_path,
            hints=["to read its files, give that folder itself"],
        )
        if not others:
            raise SettingsError(text)
        log.warning("%s", text)
    return others


def _is_output(path: Path) -> bool:
    """Return True for arrays, sidecar files, run logs, and flow previews that have a sidecar."""
    if path.name.endswith(FLOW_PREVIEW_ENDING):
        sidecar = path.with_name(f"{path.name.removesuffix(FLOW_PREVIEW_ENDING)}{SIDECAR_SUFFIX}")
        return sidecar.exists() and '"feature"' in sidecar.read_text(encoding="utf-8", errors="replace")
    if path.suffix.lower() in COMMON_VIDEO_SUFFIXES:
        return False
    return path.suffix in {SIDECAR_SUFFIX, f"{SIDECAR_SUFFIX}l", *(format.suffix for format in list_array_formats())}
