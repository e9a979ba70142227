"""Compares the metadata of a stored output with a run, and explains how they differ."""

from __future__ import annotations

from datetime import datetime, timezone
from pathlib import Path

from ...errors import redact_location
from ...media.timeline.segments import Segment
from ...outputs.provenance import OutputMetadata, Provenance, SourceMetadata, segment_as_json
from ...storage.locations import Location


def find_conflict(
    sidecar: Location, stored: OutputMetadata, provenance: Provenance, source: SourceMetadata
) -> str | None:
    """Return an error message if the metadata read from `sidecar` is for another video, settings or weights."""
    if conflict := _find_source_conflict(sidecar, stored.source, source):
        return conflict
    old, new = stored.provenance.get_compared_settings(), provenance.get_compared_settings()
    if source.fps is not None:  # set only for stills: a video file has its own frame rate
        old["source_fps"], new["source_fps"] = stored.source.fps, source.fps
    changed = [key for key in sorted({*old, *new}) if old.get(key) != new.get(key)]
    if not changed:
        return None
    changes = ", ".join(f"{key} was {old.get(key)} and is {new.get(key)}" for key in changed)
    return (
        f"has features that were extracted with other settings ({changes}; see {sidecar}); choose another "
        "output_path (-o), or set overwrite (--overwrite) to replace the features"
    )


def _find_source_conflict(sidecar: Location, stored: SourceMetadata, current: SourceMetadata) -> str | None:
    """Compare two sources. A moved file counts as the same video if its size and modification time are unchanged."""
    old, new = (stored.size_bytes, stored.modified_ns), (current.size_bytes, current.modified_ns)
    path = redact_location(stored.path)  # legacy metadata may contain credentials
    if path != current.path and (old != new or None in new or _are_different_files(path, current.path)):
        return (
            f"the outputs of this name belong to another video, {path} (see {sidecar}); choose another "
            "output_path, or mirror the input folders (--layout mirror --input-root DIR), or set overwrite "
            "(--overwrite) to replace them"
        )
    if segment_as_json(stored.segment) != segment_as_json(current.segment):  # compared as stored, as floats
        return (
            f"the outputs of this name belong to another segment: expected {_describe_segment(current.segment)}, found "
            f"{_describe_segment(stored.segment)} (see {sidecar}); give each segment an id, or set overwrite "
            "(--overwrite) to replace the outputs"
        )
    if any(before != after for before, after in zip(old, new, strict=True) if None not in (before, after)):
        return (
            f"has changed since {sidecar} was written (then {_describe_file(*old)}, now {_describe_file(*new)}); set "
            "overwrite (--overwrite) to extract the features again"
        )
    return None


def _are_different_files(path: str, other: str) -> bool:
    """Return True if both paths exist and are different files."""
    try:
        return not Path(path).samefile(other)
    except OSError:
        return False


def _describe_file(size_bytes: int | None, modified_ns: int | None) -> str:
    if modified_ns is None:
        return f"{size_bytes} bytes"
    modified = datetime.fromtimestamp(modified_ns / 1e9, timezone.utc)
    return f"{size_bytes} bytes written {modified:%Y-%m-%d %H:%M:%S.%f} UTC"


def _describe_segment(segment: Segment | None) -> str:
    return "the whole video" if segment is None else segment.describe()
