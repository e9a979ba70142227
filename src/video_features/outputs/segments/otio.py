"""An OpenTimelineIO timeline with one track."""

from collections.abc import Iterable
from pathlib import Path
from typing import IO
from urllib.parse import quote

from ...errors import escape_unprintable
from ...media.timeline.timecodes import Timecode
from ...storage.paths.locations import is_remote
from ._edits import DEFAULT_FPS, Edit, to_edits
from ._row import Header, SegmentRow

REQUIRES = {"opentimelineio": "otio"}


def write(rows: Iterable[SegmentRow], header: Header, file: IO[bytes]) -> None:
    """Write the rows as an OpenTimelineIO timeline, with one clip per row."""
    from opentimelineio import opentime, schema

    def time_range(first: int, count: int, fps: float) -> opentime.TimeRange:
        return opentime.TimeRange(opentime.RationalTime(first, fps), opentime.RationalTime(count, fps))

    track = schema.Track()
    edits = to_edits(rows)
    # OTIO needs each file's available range, which must cover all of its clips. The declared duration is not enough: it
    # may be too short, or unknown if the file is missing.
    last_stops: dict[str, int] = {}
    for edit in edits:
        _, stop = edit.to_frame_range(edit.fps or DEFAULT_FPS)
        last_stops[edit.path] = max(stop, last_stops.get(edit.path, stop))
    for edit in edits:
        fps = edit.fps or DEFAULT_FPS
        # OTIO counts frames from timecode zero, so convert the file's start timecode to a frame number.
        origin = (edit.media.timecode or Timecode()).to_frames(max(1, round(fps)))
        first, stop = edit.to_frame_range(fps)
        declared_frames = round((edit.media.seconds or 0) * fps)
        available = time_range(origin, max(last_stops[edit.path], declared_frames), fps)
        reference = schema.ExternalReference(_to_file_url(edit), available)
        name = escape_unprintable(edit.pure_path.name)
        track.append(schema.Clip(name, reference, time_range(origin + first, stop - first, fps)))
    file.write(schema.Timeline("video_features", [track]).to_json_string().encode())


def _to_file_url(edit: Edit) -> str:
    path = edit.pure_path
    if is_remote(edit.path) or not path.is_absolute():
        return edit.path
    if isinstance(path, Path):
        return path.as_uri()
    escaped = quote(path.as_posix(), safe="/:", errors="surrogateescape")
    return f"file:{escaped}" if escaped.startswith("//") else f"file:///{escaped}"
