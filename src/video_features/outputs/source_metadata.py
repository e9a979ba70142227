"""`SourceMetadata`: the part of an output's metadata that describes its video.

Field names are JSON keys in saved files, so they must not change.
"""

import os
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from ..media import Identity, MediaSource, Track
from ..media.timeline.frame_rates import as_fraction
from ..media.timeline.segments import Segment, make_segment
from ..storage.paths.locations import is_absolute_anywhere
from .json_fields import build_from_json

OPTIONAL_SOURCE_FIELDS = (
    *("fps", "width", "height", "sample_rate", "channels", "stream", "reader", "segments", "range_rule", "languages"),
    *("transposed", "sha256", "sample_digest", "relative_path", "former_paths", "columns", "default_name"),
    *("losses", "gaps", "corrections", "uncorrected", "variable_rate", "short_clips"),
)
# Both stay as they are: releases up to 0.17 and saved digests read them. A fix raises `REVISION` instead.
DECODER_VERSION = 2
RANGE_RULE_VERSION = 2


@dataclass(frozen=True)
class SourceMetadata:
    """Describes the video that was read, including its track and time range.

    The path, size and hashes are used to detect later changes to the video.

    Attributes:
        path: The absolute path, the URL, or the hash of an array.
        modified_ns: The file's modification time, in nanoseconds since the epoch.
        segment: The time range that was read, or None for the entire source.
        duration_seconds: The time at which the track ends, measured from the start of the container.
        sample_rate: In Hz. Like `channels`, it is set only for audio.
        stream: The index of the stream in the container.
        reader: The DECODER_VERSION at extraction. None means 1.
        segments: The start and end in seconds of each segment, with the `segments` setting.
        width: Like `height`, the coded size of the first frame, before rotation and resizing. None for audio and in
            legacy metadata.
        range_rule: The RANGE_RULE_VERSION at extraction. None without time ranges, and for the legacy rule.
        languages: For `speech`, the codes of the spoken languages, from the most to the fewest words.
        transposed: True if width and height are swapped for display, as by a rotation of 90°. Otherwise None.
        sha256: The digest of a local source's content. None if the extraction read only a small part of it.
        sample_digest: The digest of a few kilobytes of a local source. See `Fingerprint`.
        relative_path: The video's path relative to the output's folder, with forward slashes. It locates the video
            after the videos and the outputs were moved together.
        former_paths: Where the source was before it was moved or renamed, oldest first.
        columns: The digests of the cells that a `VideoModel` has read from the video's row in the input table.
        default_name: The output name that the run derived from a local video's path, or "" if the user gave an ID. An
            output under any other name is the user's. None in legacy metadata.
        losses: The warnings about undecodable frames or audio, and refused time steps. None if nothing was lost.
        gaps: The start and end in seconds of each time range that was lost, or that `fps` skipped as a timestamp gap.
            None if there is none, and in legacy metadata.
        corrections: The decoding corrections that may have changed the frames or the audio, by setting. The others had
            no effect. None if that is unknown, as for images and in legacy metadata.
        uncorrected: With `as_stored`, what a player would have corrected, such as "HDR". None if nothing was found.
        variable_rate: True if the frame rate varies, so that `frame_step="auto"` samples by time. Otherwise None, also
            for models without that setting.
        short_clips: How many segments, or 1 for the whole input, `tail="auto"` has filled to a clip. None if none.
    """

    path: str
    size_bytes: int | None = None
    modified_ns: int | None = None
    segment: Segment | None = None
    duration_seconds: float | None = None
    fps: float | None = None
    sample_rate: int | None = None
    channels: int | None = None
    stream: int | None = None
    reader: int | None = None
    segments: list[list[float]] | None = None
    width: int | None = None
    height: int | None = None
    range_rule: int | None = None
    languages: list[str] | None = None
    transposed: bool | None = None
    sha256: str | None = None
    sample_digest: str | None = None
    relative_path: str | None = None
    former_paths: list[str] | None = None
    columns: dict[str, str] | None = None
    default_name: str | None = None
    losses: list[str] | None = None
    gaps: list[list[float]] | None = None
    corrections: list[str] | None = None
    uncorrected: list[str] | None = None
    variable_rate: bool | None = None
    short_clips: int | None = None

    @property
    def is_local(self) -> bool:
        """Whether the source is a file or a folder, on any operating system, as opposed to a URL or an array."""
        return is_absolute_anywhere(self.path)

    @property
    def known_paths(self) -> list[str]:
        return [*(self.former_paths or ()), self.path]

    @property
    def length_seconds(self) -> float | None:
        """The duration that was read, or None if the source declares none."""
        end = self.duration_seconds
        if not end or not self.segment:
            return end
        return min(float(self.segment.end or end), end) - float(self.segment.start)

    def resolve_relative_path(self, folder: str | None) -> str | None:
        """Return where the video is if it was moved or copied together with the output, which is now in `folder`."""
        if self.relative_path is None or folder is None:
            return None
        return os.path.normpath(f"{folder}/{self.relative_path}")

    def has_segment(self, segment: Segment | None) -> bool:
        """Return whether `segment` is the time range that was read. Times are compared as floats, as they are saved."""
        return segment_as_json(self.segment) == segment_as_json(segment)

    @classmethod
    def from_identity(
        cls, identity: Identity, segment: Segment | None, stills_fps: float | None = None
    ) -> SourceMetadata:
        """Describe a source before it is opened. `stills_fps` applies to images, which have no frame rate."""
        fps = float(as_fraction(stills_fps)) if identity.is_stills and stills_fps is not None else None
        return cls(identity.address, identity.size_bytes, identity.modified_ns, segment, fps=fps)

    @classmethod
    def from_tracks(cls, source: MediaSource, tracks: Sequence[Track], size: tuple[int, int] | None) -> SourceMetadata:
        """Describe a source after it was read. If tracks disagree, the first track wins. `size` is (height, width)."""
        values: dict[str, Any] = {}
        for track in reversed(tracks):
            values |= {name: value for name, value in vars(track.describe()).items() if value is not None}
        values["height"], values["width"] = size or (None, None)
        end = tracks[0].end_seconds
        duration = None if end is None else float(end)
        metadata = cls.from_identity(source.identity, source.segment)
        return replace(metadata, duration_seconds=duration, reader=DECODER_VERSION, **values)

    def with_relative_path(self, folder: Path | str | None, *, is_resolved: bool = False) -> SourceMetadata:
        """Return a copy whose `relative_path` starts at the output's `folder`. Pass None for object storage."""
        relative = None
        if folder is not None and Path(self.path).is_absolute():
            start = folder if is_resolved else os.path.realpath(folder)
            with suppress(ValueError):  # on another drive
                relative = Path(os.path.relpath(self.path, start)).as_posix()
        return replace(self, relative_path=relative)

    def as_json(self) -> dict[str, Any]:
        optional = {name: getattr(self, name) for name in OPTIONAL_SOURCE_FIELDS}
        segment = {} if self.segment is None else {"segment": segment_as_json(self.segment)}
        return {
            "path": self.path,
            "size_bytes": self.size_bytes,
            "modified_ns": self.modified_ns,
            **segment,
            "duration_seconds": self.duration_seconds,
            **{name: value for name, value in optional.items() if value is not None},
        }

    @classmethod
    def from_json(cls, data: Mapping[str, Any]) -> SourceMetadata:
        if data.get("segment") is not None:
            data = {**data, "segment": make_segment(**data["segment"])}
        return build_from_json(cls, data)


def segment_as_json(segment: Segment | None) -> dict[str, float | None] | None:
    if segment is None:
        return None
    end = None if segment.end is None else float(segment.end)
    return {"start_seconds": float(segment.start), "end_seconds": end}
