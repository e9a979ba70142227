"""Compares a video with the video that a stored output was extracted from, and explains how they differ."""

from __future__ import annotations

import os
from datetime import UTC, datetime
from enum import Enum, auto
from pathlib import Path

from ...errors import redact_location
from ...media.identification.fingerprint import Content, is_same_content, may_be_same_content
from ...media.timeline.segments import Segment
from ...messages import Hint, Message, either
from ...outputs.comparison.explain import CONFLICT_HINTS, OVERWRITE_HINT
from ...outputs.provenance import SourceMetadata
from ...outputs.readers.videos.saved_videos import FileState, get_file_state, get_fingerprint, locate_video
from ...settings.column_map import NO_ID_HINT
from ...storage.file_versions import is_unchanged
from ...storage.paths.spellings import StoredSpellings, fold_name


class SourceMatch(Enum):
    """How a video relates to the video that an output was extracted from."""

    SAME = auto()
    TOUCHED = auto()  # the same path and content, with another modification time
    MOVED = auto()  # the same content at another path
    CHANGED = auto()  # the same place in the project with other content, or with content that cannot be verified
    OTHER_VIDEO = auto()
    OTHER_SEGMENT = auto()


def compare_sources(
    stored: SourceMetadata, current: SourceMetadata, content: Content, output_folder: str | None = None
) -> SourceMatch:
    """Return how a video (`current`) relates to the video that an output was extracted from (`stored`).

    The video's `content` is read only if the path or the modification time differs. `output_folder` is where the
    output is now, which shows where its video is in a copy of the project.
    """
    path = redact_location(stored.path)  # legacy metadata may contain credentials
    has_same_size_and_time = is_unchanged(stored, current)
    is_published_url = not current.is_local and has_same_size_and_time and _is_public_path_of(stored, current.path)
    if path == current.path or is_published_url:
        if has_same_size_and_time:
            match = SourceMatch.SAME
        else:
            match = SourceMatch.TOUCHED if is_same_content(stored, content) else SourceMatch.CHANGED
    elif has_same_size_and_time and _is_same_file(path, current.path):
        # Two paths lead to the same file. If a symlink or a different spelling is the reason, report a move, so that
        # the stored path is updated. Older releases recorded a symlink's target instead of its own path.
        has_link = os.path.realpath(current.path) != current.path or Path(path).is_symlink()
        is_respelled = fold_name(path) == fold_name(current.path)
        match = SourceMatch.MOVED if has_link or is_respelled else SourceMatch.SAME
    # Without a stored SHA-256, only sampled bytes are compared, so `_is_original_of` must confirm the match.
    elif is_same_content(stored, content) and (stored.sha256 is not None or _is_original_of(stored, content)):
        match = SourceMatch.MOVED
    # The same path in another spelling, or the same place in a copy of the project.
    elif StoredSpellings().is_same_path(path, current.path) or _is_place_of(stored, current.path, output_folder):
        match = SourceMatch.CHANGED
    else:
        return SourceMatch.OTHER_VIDEO
    return match if stored.has_segment(current.segment) else SourceMatch.OTHER_SEGMENT


def _is_public_path_of(stored: SourceMetadata, url: str) -> bool:
    """Return whether `push` may have shortened this URL to the stored path. A URL has no time and no hash."""
    return stored.modified_ns is None and url.endswith(f"/{stored.path.removeprefix('./')}")


def _is_place_of(stored: SourceMetadata, path: str, output_folder: str | None) -> bool:
    location = locate_video(stored, output_folder, in_full=False)
    return path == location.path or path in location.iter_new_paths()


def _is_original_of(stored: SourceMetadata, content: Content) -> bool:
    """Return whether a stored source that has no SHA-256 is the file from which `content` was moved or copied.

    The caller has already compared the size, modification time and sampled bytes. If the stored file is gone,
    that comparison is accepted as proof. If the file still exists, both files are hashed in full.
    """
    if not stored.is_local:  # a downloaded output, whose original is on another machine
        return True
    state = get_file_state(stored.path, stored)
    original = get_fingerprint(stored.path) if state is FileState.PRESENT else None
    if original is None:
        return state is FileState.MISSING
    return original.sha256 is not None and original.sha256 == content.sha256


def _is_same_file(path: str, other: str) -> bool:
    try:
        return os.path.samefile(path, other)  # noqa: PTH121
    # The caller falls back to comparing the contents.
    except OSError, ValueError:
        return False


def describe_source_conflict(
    match: SourceMatch,
    stored: SourceMetadata,
    current: SourceMetadata,
    content: Content,
    *,
    has_id: bool,
    displaced_path: str | None,
) -> str | None:
    """Return an error message, unless the stored output belongs to this video.

    `has_id` means that an ID names the output. `displaced_path` is from `find_displaced_video`.
    """
    id_hints = [NO_ID_HINT] if has_id else []
    if match is SourceMatch.OTHER_VIDEO:
        rename_hint = Hint("give its folder with {recursive}", recursive=True)
        if current.path.startswith("array sha256:"):  # in memory, and so in no folder
            rename_hint = Hint("give each video its own name, as in {}", 'extract({"upload-2": video}, …)')
        return Message(
            "the outputs of this name belong to another video, {}",
            redact_location(stored.path),
            hints=[either(rename_hint, *CONFLICT_HINTS), *id_hints],
        )
    if match is SourceMatch.OTHER_SEGMENT:
        return Message(
            "the outputs of this name belong to another segment: expected {}, found {}",
            _describe_segment(current.segment),
            _describe_segment(stored.segment),
            hints=[OVERWRITE_HINT if has_id else either("give each segment an id", OVERWRITE_HINT), *id_hints],
        )
    if match is SourceMatch.CHANGED:
        if displaced_path is not None:
            return Message(
                "has changed since it was extracted, or the outputs were moved here without their video ({}, which is "
                "unchanged)",
                displaced_path,
                hints=[CONFLICT_HINTS],
            )
        verb = "may have" if _may_be_only_touched(stored, content) else "has"
        return Message(
            "{} changed since it was extracted (then {}, now {})",
            verb,
            _describe_file(stored),
            _describe_file(current),
            hints=[Hint("set {overwrite} to extract the features again", overwrite=True)],
        )
    return None


def find_displaced_video(
    match: SourceMatch, stored: SourceMetadata, current: SourceMetadata, content: Content, output_folder: str | None
) -> str | None:
    """Return the existing file, if any, that would lose its output if the `current` video replaced that output.

    For a CHANGED video, either the video was replaced in a copy of the project, or the outputs were moved beside a
    different video. The files look the same in both cases.
    """
    if match is SourceMatch.OTHER_VIDEO:
        location = locate_video(stored, output_folder, in_full=False)
        return location.unchanged_path or (location.path if location.state is FileState.REPLACED else None)
    if match is SourceMatch.CHANGED and stored.path != current.path and not _may_be_only_touched(stored, content):
        location = locate_video(stored, output_folder, in_full=True)
        return location.unchanged_path if location.state is FileState.REPLACED else None
    return None


def _may_be_only_touched(stored: SourceMetadata, content: Content) -> bool:
    """Without a stored hash, a file with the same size and sampled bytes may only have a new timestamp."""
    return stored.sha256 is None and may_be_same_content(stored, content)


def _describe_file(source: SourceMetadata) -> str:
    if source.modified_ns is None:
        return f"{source.size_bytes} bytes"
    modified = datetime.fromtimestamp(source.modified_ns / 1e9, UTC)
    return f"{source.size_bytes} bytes written {modified:%Y-%m-%d %H:%M:%S.%f} UTC"


def _describe_segment(segment: Segment | None) -> str:
    return "the whole video" if segment is None else segment.describe()
