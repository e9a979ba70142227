"""Selects the inputs among the files that a scan has listed, and reports the files that it leaves out.

Folders, archives and object storage all use `select_inputs`, each with its own `SelectionRules`. The rules are
summarized in docs/reference/folders.md. Changing a rule changes which videos users' existing commands extract.
"""

import logging
import re
from collections import Counter
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass
from functools import partial
from pathlib import Path, PurePath, PurePosixPath
from typing import IO, Literal

from ..._utils.logs import log_and_ignore
from ...errors import MediaError, escape_unprintable, pluralize
from ...media.archives.archive import open_archive
from ...media.file_kinds import (
    ANIMATION_SUFFIXES,
    AUDIO_SUFFIXES,
    COMMON_VIDEO_SUFFIXES,
    COMPRESSION_SUFFIXES,
    HEIC_SUFFIXES,
    IGNORED_SUFFIXES,
    IMAGE_SUFFIXES,
    PREVIEW_SUFFIXES,
    RARE_AUDIO_SUFFIXES,
    RARE_VIDEO_SUFFIXES,
    VIDEO_SUFFIXES,
    FileKind,
    classify_file,
    is_heic_sequence,
)
from ...media.formats.npy import has_frames
from ...media.parsers.tiff_pages import TIFF_SUFFIXES
from ...media.sources.source_paths import source_exists
from ...messages import AnyHint, Hint, Message, name_choices
from ...outputs.formats import SIDECAR_SUFFIX, list_array_formats
from ...storage.base import SMALL_BUFFER_BYTES
from ...storage.owned_files import EDITED_SUFFIX
from ...storage.paths.locations import Location, display_location, is_remote
from ...storage.paths.member_paths import (
    PART_NAME,
    has_archive_suffix,
    is_archive,
    split_member_path,
    strip_archive_suffix,
    suggest_unpacking,
)
from .photo_notice import find_photo_folders, warn_skipped_photos
from .skip_rules import INTERMEDIATES, MAYBE_PROXY, PREVIEWS, TEXT_FILES, SkippedEntries

log = logging.getLogger(__name__)

NUMBER = re.compile(r"\d+")
FLOW_PREVIEW_ENDING = "_preview.mp4"
MEDIA_SUFFIXES = frozenset((*VIDEO_SUFFIXES, *AUDIO_SUFFIXES, *IMAGE_SUFFIXES, *ANIMATION_SUFFIXES))
MAX_EXAMPLES = 10  # skipped files that a warning names

# "containers" are archives, and NumPy files of frames.
InputGroup = Literal[
    "videos", "audio", "rare audio", "frame folders", "containers", "all files", "all files if any is media"
]
PreviewRule = Literal["none", "copies and cover art", "GIFs beside other media", "all GIFs"]


@dataclass(frozen=True)
class Listing[PathT: PurePath]:
    """The entries of a folder, an archive or a prefix in object storage.

    Attributes:
        root: The location that was listed.
        files: The kind of each file, in reading order. Only the files of a local folder are `Path` objects.
        skipped: The entries that were not listed because of their names, such as recycle bins.
        list_frame_folders: Lists the folders of images. It is called only if needed, because it may be slow.
    """

    root: Location
    files: Mapping[PathT, FileKind]
    skipped: SkippedEntries
    list_frame_folders: Callable[[], list[PathT]] = list


@dataclass(frozen=True)
class SelectionRules:
    """How one kind of scan selects its inputs.

    Attributes:
        priority: The kinds of entries to try, in order. Only the first kind that is present is selected.
        previews: Which videos are skipped as previews of other files.
        by_suffix: Whether files were classified by suffix instead of content. A file with an unknown suffix may then be
            a video. Such a file is checked for being a low-resolution copy (proxy) of another video, and is named in a
            warning if it is left out.
        root_may_be_video: Whether the listed folder is itself read as a video of frames if it has no inputs.
        applies_skip_rules: Whether text files, proxies and unfinished downloads are skipped.
        reports_photos: Whether a warning names the photos that lie among the videos.
    """

    priority: tuple[InputGroup, ...]
    previews: PreviewRule = "none"
    by_suffix: bool = False
    root_may_be_video: bool = False
    applies_skip_rules: bool = True
    reports_photos: bool = False


FLAT_FOLDER = SelectionRules(
    ("videos", "audio", "frame folders", "containers", "rare audio"),
    previews="copies and cover art",
    by_suffix=True,
    root_may_be_video=True,
)
FOLDER_TREE = SelectionRules(("videos", "audio", "containers", "rare audio"), reports_photos=True)
DATASET_TREE = SelectionRules(("videos", "audio", "frame folders", "rare audio"), by_suffix=True)
ARCHIVE = SelectionRules(
    ("videos", "audio", "frame folders", "rare audio"), previews="GIFs beside other media", reports_photos=True
)
PARQUET_ROWS = SelectionRules(("all files", "frame folders"), applies_skip_rules=False)
BUCKET = SelectionRules(("videos", "containers"), previews="all GIFs", by_suffix=True)
# A pattern selects files of any kind. But if `*` matches folders of frames and a README, only the folders are taken.
PATTERN = SelectionRules(("all files", "frame folders"), by_suffix=True)
FOLDER_PATTERN = SelectionRules(("all files if any is media", "frame folders", "all files"), by_suffix=True)


def select_inputs[PathT: PurePath](
    listing: Listing[PathT], rules: SelectionRules, *, warns: bool = True
) -> Iterator[PathT]:
    """Yield the inputs among the listed entries, and then warn about other entries that may hold video or audio.

    Warnings are logged only when the iterator is exhausted, so peeking at the first input logs nothing.
    """
    files = _list_candidates(listing, rules)
    inputs: list[PathT] = []
    for group in rules.priority:  # kinds of input, such as videos or audio; the first kind that is present wins
        if group == "frame folders" and rules.root_may_be_video and any(map(_is_gif, files)):
            break  # the GIFs are not animated, so they are the frames of the root folder
        inputs = _list_group(group, files, listing, rules)
        if inputs:
            break
    yield from inputs
    if warns:
        listing.skipped.report(listing.root)
        _report_unselected(listing.root, files, inputs, rules)


def is_certain_input(path: PurePath, kind: FileKind, rules: SelectionRules) -> bool:
    """Return whether a file can be extracted before the rest of its archive has been listed.

    A file has to wait if a later file could show that it is a low-resolution copy or a download's temporary file.
    """
    if not rules.applies_skip_rules:
        return True
    if MAYBE_PROXY.search(path.as_posix().lower()) or INTERMEDIATES.matches(path.name, is_folder=False):
        return False
    if rules.priority[0] == "all files":
        return kind != "text"
    return kind == "video" and not _is_gif(path)


def _list_candidates[PathT: PurePath](listing: Listing[PathT], rules: SelectionRules) -> dict[PathT, FileKind]:
    """Return {file: kind} for the files that are not skipped. Previews, such as GIFs, get the kind "other".

    Skipped files are recorded in `listing.skipped`, for a later warning.
    """
    files = dict(listing.files)
    if not rules.applies_skip_rules:
        return files
    text_files = _list_kind(files, "text")
    listing.skipped.add(TEXT_FILES, text_files)
    for path in text_files:
        del files[path]
    if rules.by_suffix:  # the content was not inspected, so any file may be a video
        footage = listing.skipped.select_footage(list(files))  # drops camera proxies and unfinished downloads
        if len(footage) < len(files):
            files = {path: files[path] for path in footage}

    previews = _find_previews(files, rules.previews)
    for path in previews:
        files[path] = "other"
    if not rules.by_suffix:  # with `by_suffix`, `_report_unselected` reports the previews
        listing.skipped.add(PREVIEWS, previews)
    return files


def _list_group[PathT: PurePath](
    group: InputGroup, files: Mapping[PathT, FileKind], listing: Listing[PathT], rules: SelectionRules
) -> list[PathT]:
    """Return the entries of a folder that belong to one kind of input, such as its videos or its frame folders."""
    match group:
        case "videos" | "audio":
            media = _list_kind(files, "video" if group == "videos" else "audio")
            if rules.by_suffix:  # `_list_candidates` has already dropped the proxies and unfinished downloads
                return media
            return listing.skipped.select_footage(media)
        case "rare audio":
            return listing.skipped.select_footage([path for path in files if is_rare_audio(path)])
        case "frame folders":
            return listing.list_frame_folders()
        case "containers":
            return [path for path in files if _is_container(path)]
        case "all files":
            return list(files)
        case "all files if any is media":
            return list(files) if has_media_files(files) else []


def _list_kind[PathT: PurePath](files: Mapping[PathT, FileKind], wanted: FileKind) -> list[PathT]:
    return [path for path, kind in files.items() if kind == wanted]


def _find_previews[PathT: PurePath](files: Mapping[PathT, FileKind], rule: PreviewRule) -> list[PathT]:
    match rule:
        case "none":
            return []
        case "copies and cover art":
            return _find_copies_and_cover_art(files)
        case "GIFs beside other media":
            return _find_gifs_beside_media(files)
        case "all GIFs":
            return list(filter(_is_gif, files))


def _find_copies_and_cover_art[PathT: PurePath](files: Mapping[PathT, FileKind]) -> list[PathT]:
    """Return the videos that only illustrate or duplicate other files.

    In a folder of audio files, these are animated images (cover art). In other folders, they are files in a rare format
    that have the same stem as a video in a common format.

    A copy such as `a.gif` or `a.vob` beside `a.mp4` would get the same output name as the original.
    """
    videos = _list_kind(files, "video")
    has_only_animations = not any(path.suffix.lower() in VIDEO_SUFFIXES for path in videos)
    if has_only_animations and "audio" in files.values():
        return videos
    rare = [path for path in videos if path.suffix.lower() not in COMMON_VIDEO_SUFFIXES]
    if not rare:
        return []
    common_stems = {path.stem for path in set(videos).difference(rare)}
    return [path for path in rare if path.stem in common_stems]


def _find_gifs_beside_media[PathT: PurePath](files: Mapping[PathT, FileKind]) -> list[PathT]:
    """Return the GIFs that are only previews.

    A GIF is a preview if its folder has still images or a video with the same stem. All GIFs are previews if the
    archive has audio files and no other videos.
    """
    videos = _list_kind(files, "video")
    gifs = list(filter(_is_gif, videos))
    if not gifs:
        return []
    if gifs == videos and "audio" in files.values():
        return gifs
    video_stems = {path.with_suffix("") for path in videos if not _is_gif(path)}
    image_folders = {path.parent for path in _list_kind(files, "image")}
    return [path for path in gifs if path.with_suffix("") in video_stems or path.parent in image_folders]


def _report_unselected[PathT: PurePath](
    root: Location, files: Mapping[PathT, FileKind], inputs: Collection[PathT], rules: SelectionRules
) -> None:
    """Warn about the files that were not selected: audio, then archives and image folders, then all the rest."""
    selected = set(inputs)
    left_out = {path: kind for path, kind in files.items() if path not in selected}
    audio = _list_kind(left_out, "audio")
    if audio and any(files.get(path) == "video" for path in inputs):
        hint = Hint("select them with {pattern}")
        count = pluralize(len(audio), "audio file")
        log.warning(Message("{}: skipped {} next to videos", _display(root), count, hints=[hint]))
        audio = []  # do not report these files again below

    archives = _list_kind(left_out, "archive")
    rare_media = {path for path in left_out if path.parent not in selected and _is_rare_video(path)}
    rare_media.update(filter(is_rare_audio, left_out))
    left_out = {path: kind for path, kind in left_out.items() if path not in rare_media}
    videos = [path for path in inputs if files.get(path) == "video"] if rules.reports_photos else []
    images = _list_kind(left_out, "image")
    frame_folders, single_images = _group_images(images, selected)
    possible_clips = set(_list_possible_clips(single_images, rules))  # these are named among the skipped files
    if videos:
        frame_folders -= find_photo_folders(frame_folders, images, videos)
        stills = [path for path in images if path.parent not in frame_folders and path not in possible_clips]
        warn_skipped_photos(root, stills, videos, files)
    possible_inputs = [*rare_media, *possible_clips]
    if rules.by_suffix:  # the content was not inspected, so a file with an unknown suffix may be an input
        unnamed_archives, unknown = _split_off_archives(_list_kind(left_out, "other"))
        archives += unnamed_archives
        possible_inputs += [*audio, *unknown]
    warn_skipped_containers(root, archives, frame_folders)
    # A folder without inputs may itself be read as a video. Its images are then frames, and are not skipped.
    if inputs or not rules.root_may_be_video:
        warn_skipped_files(root, possible_inputs)


def is_rare_audio(path: PurePath) -> bool:
    return path.suffix.lower() in RARE_AUDIO_SUFFIXES


def _is_rare_video(path: PurePath) -> bool:
    """Return True for a readable video that scans do not select, such as a CINE file or a local HEIC burst."""
    suffix = path.suffix.lower()
    if suffix in HEIC_SUFFIXES and isinstance(path, Path):
        with log_and_ignore(OSError, log, "Taking %s as one image", path), _open_regular_file(path) as file:
            return is_heic_sequence(file)
    return suffix in RARE_VIDEO_SUFFIXES


def _group_images[PathT: PurePath](
    images: Collection[PathT], inputs: Collection[PathT]
) -> tuple[set[PathT], list[PathT]]:
    """Split skipped images into (folders that hold a numbered series of frames, all remaining images).

    An image that is named after an input is a thumbnail, and is ignored.
    """
    if not images:
        return set(), []
    input_keys = {_get_sample_key(path) for path in inputs if path.suffix}
    images = [path for path in images if _get_sample_key(path) not in input_keys and path.parent not in inputs]
    series_lengths = Counter((path.parent, NUMBER.sub("0", path.name)) for path in images)
    folders = {folder for (folder, _), length in series_lengths.items() if length > 1}
    return folders, [path for path in images if path.parent not in folders]


def _get_sample_key(path: PurePath) -> str:
    return path.name.partition(".")[0]


def _list_possible_clips[PathT: PurePath](images: Collection[PathT], rules: SelectionRules) -> list[PathT]:
    """Return the images whose format can hold several frames, such as TIFF, and which the scan has not inspected."""
    suffixes = set(TIFF_SUFFIXES)
    if rules.by_suffix:
        suffixes.update(ANIMATION_SUFFIXES)
    if not all(isinstance(path, Path) for path in images):  # `_is_rare_video` inspects only local files
        suffixes.update(HEIC_SUFFIXES)
    return [path for path in images if path.suffix.lower() in suffixes]


def _split_off_archives[PathT: PurePath](files: Iterable[PathT]) -> tuple[list[PathT], list[PathT]]:
    """Split files into (archives, other files) by their content. Only local files are inspected."""
    archives: list[PathT] = []
    others: list[PathT] = []
    for path in files:
        if isinstance(path, Path) and may_hold_videos(path):
            archives.append(path)
        else:
            others.append(path)
    return archives, others


def warn_skipped_containers[PathT: PurePath](
    root: Location, archives: Iterable[PathT], frame_folders: Collection[PurePath] = ()
) -> None:
    """Log one warning about skipped archives and folders of images, with a hint on how to read each kind."""
    groups = _describe_archives(root, _without_tables(archives))
    if frame_folders:
        groups[_describe(frame_folders, "image folder")] = _suggest_reading_frames(root, frame_folders)
    if groups:
        hints = list(groups.values())
        log.warning(Message("{}: skipped what may hold videos: {}", _display(root), ", ".join(groups), hints=hints))


def _describe_archives(root: Location, archives: Collection[PurePath]) -> dict[str, AnyHint]:
    """Return a description such as "2 archives (a.zip, …)" for each kind of skipped archive, with its hint."""
    if not archives:
        return {}
    outer = split_member_path(str(root))
    if outer is not None:  # the scanned folder is itself in an archive
        return {_describe(archives, "nested archive"): suggest_unpacking(display_location(outer.archive))}

    groups: dict[str, AnyHint] = {}
    readable = list(filter(_is_readable_archive, archives))
    if readable:
        patterns = sorted({_get_pattern(path.name) for path in readable})
        groups[_describe(readable, "archive")] = Hint("{} reads the archives", name_choices("pattern", patterns))
    unsupported = set(archives).difference(readable)
    if unsupported:
        example = min(unsupported)
        name = example.name if is_remote(str(root)) else str(example)
        groups[_describe(unsupported, "unsupported archive")] = suggest_unpacking(name)
    return groups


def _suggest_reading_frames(root: Location, frame_folders: Collection[PurePath]) -> AnyHint:
    member = split_member_path(str(root))
    if member is None and is_remote(str(root)):
        return "to read folders of frames, download them or pack them into an archive"
    is_whole_archive = member is not None and not member.name
    # The frames are at the top level of the archive, where no pattern can select them without the other members.
    if is_whole_archive and set(frame_folders) == {PurePosixPath()}:
        return suggest_unpacking(_display(root))
    return Hint("{pattern} reads folders of frames", pattern="**/")


def warn_skipped_files(root: Location, files: Iterable[PurePath]) -> None:
    """Warn about files that may be inputs, with one example for each suffix. Notes and outputs are ignored."""
    candidates = (path for path in files if not path.suffix.startswith(EDITED_SUFFIX))  # also `.edited-2`
    skipped = sorted(path for path in candidates if path.suffix.lower() not in IGNORED_SUFFIXES and not is_output(path))
    if not skipped:
        return
    examples = {path.suffix.lower(): escape_unprintable(path.name) for path in skipped}
    names = list(examples.values())[:MAX_EXAMPLES]
    if len(skipped) > len(names):
        names.append("…")
    count = pluralize(len(skipped), "file")
    hint = _suggest_pattern(set(examples))
    log.warning(Message("{}: skipped {} ({})", _display(root), count, ", ".join(names), hints=[hint]))


def _suggest_pattern(suffixes: set[str]) -> AnyHint:
    """Suggest a pattern for one of the suffixes, preferably for a known media format."""
    readable = suffixes & MEDIA_SUFFIXES.union(RARE_VIDEO_SUFFIXES, RARE_AUDIO_SUFFIXES)
    if not readable:
        readable = suffixes.difference(COMPRESSION_SUFFIXES)
    if not readable:
        return "unpack them"
    return Hint("to read such files, give {pattern}", pattern=f"*{max(readable)}")


def _display(root: Location) -> str:
    return escape_unprintable(display_location(root))


def _describe(paths: Collection[PurePath], noun: str) -> str:
    more = ", …" if len(paths) > 1 else ""
    return f"{pluralize(len(paths), noun)} ({escape_unprintable(min(paths).name or '.')}{more})"


def _get_pattern(archive_name: str) -> str:
    """Return a glob for archives like this one: `*.tar.gz` for `a.tar.gz`, or `*.001` for `a.zip.001`."""
    part = PART_NAME.search(archive_name)
    return "*" + (part[0] if part else archive_name.removeprefix(strip_archive_suffix(archive_name)))


def _without_tables[PathT: PurePath](archives: Iterable[PathT]) -> list[PathT]:
    """Drop the Parquet files without media. Only the first file of a numbered series is opened, to save time."""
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
    """Return whether a file is a Parquet table without a column of videos, audio or frames."""
    if not display_location(location).lower().endswith(".parquet"):
        return False
    try:
        return not open_archive(location).may_have_videos()
    except OSError, MediaError:
        # The file cannot be read, perhaps because pyarrow is missing. If there is a tar of the same name, assume that
        # this is its metadata table, as video2dataset writes it.
        return source_exists(location.removesuffix(".parquet") + ".tar")


def classify_path(path: Path) -> FileKind:
    return classify_file(path.name, partial(_open_regular_file, path))


def may_hold_videos(path: Path) -> bool:
    """Return whether a file is an archive of any format. Image files are ruled out without opening them."""
    return path.suffix.lower() not in ANIMATION_SUFFIXES and classify_path(path) == "archive"


def _open_regular_file(path: Path) -> IO[bytes]:
    if not path.is_file():  # a named pipe would block
        raise OSError("not a regular file")
    return path.open("rb", SMALL_BUFFER_BYTES)


def has_media_files(files: Iterable[PurePath]) -> bool:
    return any(path.suffix.lower() in MEDIA_SUFFIXES for path in files)


def _is_gif(path: PurePath) -> bool:
    return path.suffix.lower() in PREVIEW_SUFFIXES


def _is_container(path: PurePath) -> bool:
    return _is_readable_archive(path) or (isinstance(path, Path) and has_frames(path))


def _is_readable_archive(path: PurePath) -> bool:
    return is_archive(str(path)) if isinstance(path, Path) else has_archive_suffix(path.name)


def is_output(path: PurePath) -> bool:
    """Return whether a file looks like an output of this package: an array, metadata, a run log or a flow preview."""
    if isinstance(path, Path) and path.name.endswith(FLOW_PREVIEW_ENDING):
        sidecar = path.with_name(f"{path.name.removesuffix(FLOW_PREVIEW_ENDING)}{SIDECAR_SUFFIX}")
        return sidecar.exists() and '"feature"' in sidecar.read_text(encoding="utf-8", errors="replace")
    if path.suffix.lower() in COMMON_VIDEO_SUFFIXES:
        return False
    return path.suffix in {SIDECAR_SUFFIX, f"{SIDECAR_SUFFIX}l", *(format.suffix for format in list_array_formats())}
