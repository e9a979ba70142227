"""Finds out whether a stored output belongs to a run's video, and explains why it does not."""

from datetime import UTC, datetime
from enum import Enum, auto

from ...errors import redact_location
from ...media.identification.fingerprint import Content
from ...media.timeline.segments import Segment
from ...messages import Hint, Message, either
from ...outputs.comparison.explain import CONFLICT_HINTS, OVERWRITE_HINT
from ...outputs.readers.videos.relation import Relation, relate
from ...outputs.readers.videos.saved_videos import locate_video
from ...outputs.source_metadata import SourceMetadata
from ...settings.column_map import NO_ID_HINT
from ...storage.paths.memory_address import MemoryAddress
from ...storage.paths.spellings import StoredSpellings


class NameClash(Enum):
    """What an output belongs to, if it only has the name that a run's video would get."""

    OTHER_VIDEO = auto()
    OTHER_SEGMENT = auto()


def compare_sources(
    stored: SourceMetadata, current: SourceMetadata, content: Content, output_folder: str | None = None
) -> Relation | NameClash:
    """Return the relation of a video (`current`) to the stored output, if that output is its own.

    An output belongs to a file with the recorded content, and to any file in the recorded video's place.
    `output_folder` is where the output is now, which shows that place in a copy of the project.
    """
    relation = relate(stored, current.path, content)
    if not relation.has_same_content and not _is_place_of(stored, current.path, output_folder):
        return NameClash.OTHER_VIDEO
    return relation if stored.has_segment(current.segment) else NameClash.OTHER_SEGMENT


def _is_place_of(stored: SourceMetadata, path: str, output_folder: str | None) -> bool:
    if StoredSpellings().is_same_path(redact_location(stored.path), path):
        return True
    location = locate_video(stored, output_folder, in_full=False)
    return path == location.path or path in location.iter_new_paths()


def describe_source_conflict(
    match: Relation | NameClash,
    stored: SourceMetadata,
    current: SourceMetadata,
    *,
    has_id: bool,
    displaced_path: str | None,
) -> str | None:
    """Return an error message, unless the stored output belongs to this video.

    `has_id` means that an ID names the output. `displaced_path` is from `find_displaced_video`.
    """
    id_hints = [NO_ID_HINT] if has_id else []
    if match is NameClash.OTHER_VIDEO:
        rename_hint = Hint("give its folder with {recursive}", recursive=True)
        if MemoryAddress.parse(current.path) is not None:  # it is in no folder
            rename_hint = Hint("give each video its own name, as in {}", 'extract({"upload-2": video}, …)')
        return Message(
            "the outputs of this name belong to another video, {}",
            redact_location(stored.path),
            hints=[either(rename_hint, *CONFLICT_HINTS), *id_hints],
        )
    if match is NameClash.OTHER_SEGMENT:
        return Message(
            "the outputs of this name belong to another segment: expected {}, found {}",
            _describe_segment(current.segment),
            _describe_segment(stored.segment),
            hints=[OVERWRITE_HINT if has_id else either("give each segment an id", OVERWRITE_HINT), *id_hints],
        )
    if not match.has_same_content:
        if displaced_path is not None:
            return Message(
                "has changed since it was extracted, or the outputs were moved here without their video ({}, which is "
                "unchanged)",
                displaced_path,
                hints=[CONFLICT_HINTS],
            )
        verb = "has" if match is Relation.REPLACED else "may have"
        return Message(
            "{} changed since it was extracted (then {}, now {})",
            verb,
            _describe_file(stored),
            _describe_file(current),
            hints=[Hint("set {overwrite} to extract the features again", overwrite=True)],
        )
    return None


def find_displaced_video(
    match: Relation | NameClash, stored: SourceMetadata, current: SourceMetadata, output_folder: str | None
) -> str | None:
    """Return the existing file, if any, that would lose its output if the `current` video replaced that output.

    For a REPLACED video, either the video was replaced in a copy of the project, or the outputs were moved beside a
    different video. The files look the same in both cases.
    """
    if match is NameClash.OTHER_VIDEO:
        location = locate_video(stored, output_folder, in_full=False)
        return location.unchanged_path or (location.path if location.relation.may_have_changed else None)
    if match is Relation.REPLACED and stored.path != current.path:
        location = locate_video(stored, output_folder, in_full=True)
        return location.unchanged_path if location.relation.may_have_changed else None
    return None


def _describe_file(source: SourceMetadata) -> str:
    if source.modified_ns is None:
        return f"{source.size_bytes} bytes"
    modified = datetime.fromtimestamp(source.modified_ns / 1e9, UTC)
    return f"{source.size_bytes} bytes written {modified:%Y-%m-%d %H:%M:%S.%f} UTC"


def _describe_segment(segment: Segment | None) -> str:
    return "the whole video" if segment is None else segment.describe()
