"""Lists the inputs in local folders and for local glob patterns, excluding the outputs of previous runs."""

import logging
import os
from collections.abc import Iterable, Sequence
from functools import cache, partial
from itertools import islice
from pathlib import Path

from ..._utils.logs import log_and_ignore
from ...errors import SettingsError, escape_unprintable, pluralize
from ...media.file_kinds import (
    ANIMATION_SUFFIXES,
    AUDIO_SUFFIXES,
    IGNORED_SUFFIXES,
    IMAGE_SUFFIXES,
    PLAYLIST_SUFFIXES,
    PREVIEW_SUFFIXES,
    RARE_AUDIO_SUFFIXES,
    SHARED_SUFFIXES,
    UNSUPPORTED_IMAGE_SUFFIXES,
    VIDEO_SUFFIXES,
    FileKind,
    classify_file,
)
from ...media.formats.npy import has_frames
from ...media.parsers.tiff_pages import TIFF_SUFFIXES, is_multipage_tiff
from ...media.sources.image_folders import MAX_SCANNED_ENTRIES, walk_subfolders
from ...messages import Hint, Message, to_message
from ...storage.base import SMALL_BUFFER_BYTES
from ...storage.paths.locations import Location, absolute_path, is_system_file
from ...storage.paths.member_paths import has_archive_suffix, is_archive, without_later_parts
from .globbing import ANY_DEPTH, FolderWalk, Glob
from .selection import (
    DATASET_TREE,
    FLAT_FOLDER,
    FLOW_PREVIEW_ENDING,
    FOLDER_PATTERN,
    FOLDER_TREE,
    Listing,
    classify_path,
    has_media_files,
    is_output,
    is_plain_table,
    is_rare_audio,
    may_hold_videos,
    select_inputs,
    warn_skipped_containers,
    warn_skipped_files,
)
from .skip_rules import SkippedEntries, find_path_rule, find_rule, is_ordinary_video

log = logging.getLogger(__name__)

# A folder that has such a file is one video: a sequence of frames, or a playlist with its segments.
SINGLE_VIDEO_SUFFIXES = frozenset((*IMAGE_SUFFIXES, *UNSUPPORTED_IMAGE_SUFFIXES, *PLAYLIST_SUFFIXES))
VIDEO_AND_GIF_SUFFIXES: tuple[str, ...] = (*VIDEO_SUFFIXES, *PREVIEW_SUFFIXES)


def expand_path(
    path: Path, pattern: str | None, output_path: Location | None, *, recursive: bool = False
) -> Sequence[Path | str] | None:
    """Expand a folder or a glob into sorted inputs, or return None if `path` should be treated as a single video.

    Args:
        pattern: A glob for the files or frame folders inside a folder.
        output_path: The run's output folder. If it is inside the input folder, its files are excluded.
        recursive: Include the videos in subfolders or, with a `pattern`, its matches at any depth.

    Raises:
        SettingsError: Nothing matches `pattern`, or all matches are outputs.
    """
    is_glob = any(sign in str(path) for sign in "*?")  # not `[`: `Scene [2].mp4` is a file name
    if pattern is None and not is_glob and path.suffix.lower() in (*VIDEO_SUFFIXES, *AUDIO_SUFFIXES):
        return None  # assume a file without calling `stat`, because there may be millions of paths
    if path.is_dir():
        if pattern is not None:
            return _scan_with_pattern(path, pattern, output_path, recursive=recursive)
        if recursive:
            return _scan_tree(path, output_path)
        return _scan_flat_folder(path, output_path)
    if is_glob and not os.path.lexists(path):
        return _expand_glob(path, output_path)
    return None


def _scan_flat_folder(folder: Path, output_path: Location | None) -> Sequence[Path | str] | None:
    """Return the inputs in a folder, without recursion, and warn about subfolders that this leaves out.

    Returns None if the caller should open the folder as one video, for example because it contains frames.
    """
    videos = _list_if_only_videos(folder)  # fast path
    if videos:
        _warn_skipped_subfolders(folder, VIDEO_AND_GIF_SUFFIXES, output_path)
        _warn_skipped_frame_folders(folder, _first_subfolders(folder), output_path)
        return videos

    listing = _list_flat_folder(folder, output_path)
    inputs = [] if listing is None else sorted(select_inputs(listing, FLAT_FOLDER))
    if listing is None or not inputs:
        _warn_skipped_frame_folders(folder, _first_subfolders(folder), output_path)
        return None
    # All inputs are of one kind: videos, audio files, archives, or subfolders of frames.
    inputs_are_files = inputs[0] in listing.files
    if inputs_are_files:
        suffixes = VIDEO_AND_GIF_SUFFIXES
        if listing.files[inputs[0]] == "audio" or is_rare_audio(inputs[0]):
            suffixes += AUDIO_SUFFIXES  # audio in subfolders is then worth a warning too
        if is_rare_audio(inputs[0]):
            suffixes += RARE_AUDIO_SUFFIXES
        _warn_skipped_subfolders(folder, suffixes, output_path)
        _warn_skipped_frame_folders(folder, _first_subfolders(folder), output_path)
    return _without_outputs(folder, inputs, output_path)


def _list_if_only_videos(folder: Path) -> list[str]:
    """Return a folder's videos if all of its files are plainly named videos, or irrelevant files such as notes.

    Otherwise, return an empty list. This is a fast path: `select_inputs` would give the same result, but it creates a
    `Path` object for each video, which is slow.
    """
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
    except OSError:  # fall back to the full scan, which tolerates errors
        return []
    prefix = str(folder / "x").removesuffix("x")  # "videos/", or "" for the working directory
    return [prefix + name for name in sorted(names, key=os.path.normcase)]


def _list_flat_folder(folder: Path, output_path: Location | None) -> Listing[Path] | None:
    """List and classify the files directly in a folder.

    Returns None as soon as a still image or a playlist is found, because the folder is then read as one video.
    """
    kinds: dict[Path, FileKind] = {}
    subfolders: list[Path] = []
    names: list[str] = []
    skipped = SkippedEntries()
    with log_and_ignore(OSError, log, "Cannot list %s", folder), os.scandir(folder) as entries:
        for entry in entries:
            path = folder / entry.name
            names.append(entry.name)
            if entry.is_dir():
                subfolders.append(path)
            elif is_ordinary_video(entry.name):
                kinds[path] = "video"
            elif skipped.add_if_skipped(path, is_folder=False):
                continue
            elif _is_multiframe_image(path):
                kinds[path] = "video"
            elif path.suffix.lower() in SINGLE_VIDEO_SUFFIXES:
                # Stop listing, as there may be thousands of frames. But the image could also be the cover of a dataset
                # of archives, so look a little further and warn about any archives.
                next_files = [folder / other.name for other in islice(entries, MAX_SCANNED_ENTRIES)]
                warn_skipped_containers(folder, filter(may_hold_videos, [*kinds, *next_files]))
                warn_skipped_files(folder, filter(is_rare_audio, [*kinds, *next_files]))
                return None
            else:
                kinds[path] = _classify_by_suffix(path)
    skipped.note_names(folder, names)  # detects unfinished downloads
    # A split archive counts once, by its first part.
    files = {path: kinds[path] for path in without_later_parts(list(kinds))}
    return Listing(folder, files, skipped, partial(_find_frame_folders, folder, subfolders, output_path))


def _classify_by_suffix(path: Path) -> FileKind:
    """Classify a file by its suffix. Only for an ambiguous suffix, such as `.ts` (TypeScript), is the file opened."""
    suffix = path.suffix.lower()
    if suffix in SHARED_SUFFIXES and classify_path(path) == "text":
        return "text"
    if suffix in VIDEO_SUFFIXES:
        return "video"
    if suffix in PREVIEW_SUFFIXES:  # a GIF need not be animated
        return "other"
    return classify_file(path.name)


def _scan_tree(root: Path, output_path: Location | None) -> list[Path]:
    """Return the inputs at any depth below a folder. Raises SettingsError if there are none."""
    walk = FolderWalk(root, Glob(None, recursive=True), output_path)
    files: dict[Path, FileKind] = {}
    for path in sorted(without_later_parts(walk.files)):  # a split archive counts once, by its first part
        files[path] = "other" if is_output(path) else classify_path(path)
    inputs = list(select_inputs(Listing(root, files, walk.skipped), FOLDER_TREE))
    if not inputs and "archive" in files.values():
        raise SettingsError(f"{root}: has no videos outside its archives, which have to be unpacked first")
    if not inputs:
        raise SettingsError(
            f"{root}: has no videos, nor have its subfolders",
            hints=[Hint("{pattern} finds folders of frames", pattern="**/")],
        )
    return inputs


def list_tree_quietly(root: Path) -> list[Path]:
    """Return the videos at any depth below a folder, or else its audio files, or else its folders of frames.

    Files are recognized by their suffixes, and nothing is logged.
    """
    walk = FolderWalk(root, Glob(None, recursive=True), warns=False)
    files = {path: _classify_by_suffix(path) for path in walk.files if not is_output(path)}
    listing = Listing(root, files, walk.skipped, lambda: list(filter(_contains_frames, walk.folders)))
    return list(select_inputs(listing, DATASET_TREE, warns=False))


def _scan_with_pattern(folder: Path, pattern: str, output_path: Location | None, *, recursive: bool) -> list[Path]:
    """Return the inputs that match `--pattern` in a folder. Raises SettingsError if there are none."""
    inputs = _scan_matches(folder, Glob(pattern, recursive=recursive), warns_about_archives=True)
    if not inputs and not has_archive_suffix(pattern):  # the pattern may be meant for the members of archives
        files = FolderWalk(folder, Glob(None, recursive=recursive), output_path, warns=False).files
        if not has_media_files(files):
            inputs = sorted(file for file in files if is_archive(str(file)))
    if inputs:
        return _without_outputs(folder, inputs, output_path)

    hints = []
    if not recursive:
        hints.append(Hint("{recursive} searches subfolders, too", recursive=True))
    if pattern != "**/":
        hints.append(Hint("{pattern} finds folders of frames", pattern="**/"))
    raise SettingsError(Message("{}: no file in it matches {pattern}", folder, pattern=pattern), hints=hints)


def _expand_glob(path: Path, output_path: Location | None) -> list[Path] | None:
    """Return the inputs that match a path such as `videos/*.mp4`, or None if nothing matches."""
    folder = next((parent for parent in path.parents if parent.is_dir()), Path())
    inputs = _scan_matches(folder, Glob(str(path.relative_to(folder))))
    return _without_outputs(folder, inputs, output_path) if inputs else None


def _scan_matches(folder: Path, pattern: Glob, *, warns_about_archives: bool = False) -> list[Path]:
    """Return the matching files or, if none of them is a media file, the matching folders of frames."""
    walk = FolderWalk(folder, pattern)
    files = {path: _classify_by_suffix(path) for path in walk.files}
    listing = Listing(folder, files, walk.skipped, lambda: list(filter(_contains_frames, walk.folders)))
    inputs = sorted(select_inputs(listing, FOLDER_PATTERN))
    if has_media_files(path for path in inputs if path in files):
        if ANY_DEPTH not in pattern.parts:
            _warn_skipped_frame_folders(folder, sorted(walk.folders))
        if warns_about_archives:
            warn_skipped_containers(folder, filter(may_hold_videos, walk.other_archives))
    return inputs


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
    """Return the subfolders that contain frames.

    If any subfolder has videos, the images are assumed to be thumbnails, and the result is empty.
    """
    sample = islice(walk_subfolders(folder), MAX_SCANNED_ENTRIES)
    if any(path.suffix.lower() in VIDEO_SUFFIXES and not is_output(path) for path in sample):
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
    is_output_folder = isinstance(output_path, Path) and absolute_path(folder) == absolute_path(output_path)
    return is_output_folder or find_rule(folder.name, is_folder=True) is not None


def _first_subfolders(folder: Path) -> list[Path]:
    """Return the subfolders among a folder's first `MAX_SCANNED_ENTRIES` entries. There may be millions in all."""
    with log_and_ignore(OSError, log, "Cannot list %s", folder), os.scandir(folder) as entries:
        return sorted(folder / entry.name for entry in islice(entries, MAX_SCANNED_ENTRIES) if entry.is_dir())
    return []


def _warn_skipped_frame_folders(folder: Path, skipped: Iterable[Path], output_path: Location | None = None) -> None:
    for path in skipped:
        if not _is_ignored_folder(path, output_path) and _contains_frames(path):
            cause = f"{folder}: skipped subfolders of images, such as {escape_unprintable(path.name)}"
            log.warning(to_message(cause, hints=[Hint("to read them as clips, give {pattern}", pattern="*/")]))
            return


def _warn_skipped_subfolders(folder: Path, suffixes: tuple[str, ...], output_path: Location | None) -> None:
    """Warn if subfolders have files with these suffixes, or archives. Only the first entries are checked."""
    root = absolute_path(folder)
    outputs = absolute_path(output_path) if isinstance(output_path, Path) else None
    with log_and_ignore(OSError, log, "Cannot search %s", root):  # another user's subfolder may be unreadable
        for path in islice(walk_subfolders(root, outputs), MAX_SCANNED_ENTRIES):
            relative_path = path.relative_to(root)
            if path.suffix.lower() in suffixes:
                hint = Hint("{recursive} includes them", recursive=True)
            elif may_hold_videos(path) and not is_plain_table(str(path)):
                hint = Hint("give {} as an input too", folder / relative_path.parent)
            else:
                continue
            # Do not warn about a file that a scan would skip anyway, such as a hidden file or one of our outputs.
            if path.is_file() and not find_path_rule(relative_path) and not is_output(path):
                log.warning(to_message(f"{folder}: skipped subfolders, with {relative_path}", hints=[hint]))
                return


def _without_outputs(folder: Path, files: Iterable[Path], output_path: Location | None) -> list[Path]:
    """Drop the outputs of previous runs, and all files in `output_path`. Raises SettingsError if nothing is left."""
    matches = list(files)
    files = [path for path in matches if not is_output(path)]
    if not files:  # a NumPy file may hold frames instead of features
        files = list(filter(has_frames, matches))
    if not files:
        raise SettingsError(f"{folder}: all matching files are outputs of previous runs")
    if not isinstance(output_path, Path):  # there is no local output folder
        return files
    outputs = absolute_path(output_path)
    if absolute_path(folder).is_relative_to(outputs):  # the user asked for files in output_path
        return files
    is_in_outputs = cache(lambda parent: absolute_path(parent).is_relative_to(outputs))
    outside_outputs = [path for path in files if not is_in_outputs(os.path.dirname(path))]  # noqa: PTH120  # a Path is slower
    num_skipped = len(files) - len(outside_outputs)
    if num_skipped:
        text = Message(
            "{}: skipped {} in {output_path}",
            folder,
            pluralize(num_skipped, "file"),
            output_path=output_path,
            hints=["to read its files, give that folder itself"],
        )
        if not outside_outputs:
            raise SettingsError(text)
        log.warning("%s", text)
    return outside_outputs
