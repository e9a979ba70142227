"""Writes selected parts of videos as a list that `extract` reads, as JSON, or for video editors."""

from __future__ import annotations

import csv
import io
import json
import math
from collections.abc import Sequence
from dataclasses import asdict, dataclass
from pathlib import Path

from ..errors import SettingsError, printable

EDL_FPS = 25.0  # frames per second of the timecodes, if no video tells its own


@dataclass(frozen=True)
class Selected:
    """A part of a video. path: a path or a URL. fps: frames per second of the video; None if it is not known"""

    path: str
    start_seconds: float
    end_seconds: float
    fps: float | None = None


def as_csv(spans: Sequence[Selected]) -> str:
    """Return a list for `--file-with-video-paths`. See `tasks.lists`."""
    text = io.StringIO()
    writer = csv.writer(text, lineterminator="\n")
    writer.writerow(["path", "start_seconds", "end_seconds"])
    writer.writerows([span.path, _rounded_down(span.start_seconds), _rounded_down(span.end_seconds)] for span in spans)
    return text.getvalue()


def _rounded_down(seconds: float) -> str:
    """A part has the frames that begin in it: a later time would lose its first one, or add one of the next part."""
    return f"{math.floor(round(1000 * seconds, 6)) / 1000:.3f}"


def as_paths(spans: Sequence[Selected]) -> str:
    """Return the whole videos, as a list for `--file-with-video-paths`."""
    return "".join(f"{span.path}\n" for span in spans)


def as_json(spans: Sequence[Selected]) -> str:
    """Return a JSON array of objects."""
    parts = [{name: value for name, value in asdict(span).items() if name != "fps"} for span in spans]
    return json.dumps(parts, indent=2) + "\n"


def as_edl(spans: Sequence[Selected]) -> str:
    """Return an edit decision list in the format CMX 3600, which video editors import. One after another, in order.

    All timecodes count frames at the rate of the first video, as an editor's project has one rate.
    """
    fps = next((span.fps for span in spans if span.fps), EDL_FPS)
    lines, position = ["TITLE: video_features", "FCM: NON-DROP FRAME", ""], 0
    for number, span in enumerate(spans, 1):
        first, last = round(span.start_seconds * fps), round(span.end_seconds * fps)
        last = max(last, first + 1)
        times = " ".join(_timecode(frames, round(fps)) for frames in (first, last, position, position + last - first))
        name = span.path.rpartition("/")[2]
        lines += [f"{number:03d}  AX       V     C        {times}", f"* FROM CLIP NAME: {' '.join(name.split())}"]
        lines += [f"* SOURCE FILE: {span.path}", f"* FRAME RATE: {fps}", ""]  # for `read_list`
        position += last - first
    return "\n".join(lines)


def as_otio(spans: Sequence[Selected]) -> str:
    """Return a timeline of OpenTimelineIO with one track. Raises SettingsError without that library."""
    try:
        from opentimelineio import opentime, schema
    except ImportError:
        raise SettingsError('otio needs an extra: pip install "video_features[otio]"') from None
    track = schema.Track()
    for span in spans:
        path, fps = Path(span.path), span.fps or EDL_FPS
        times = (opentime.RationalTime(round(seconds * fps), fps) for seconds in (span.start_seconds, span.end_seconds))
        media = schema.ExternalReference(path.as_uri() if path.is_absolute() else span.path)
        track.append(schema.Clip(printable(path.name), media, opentime.range_from_start_end_time(*times)))
    return schema.Timeline("video_features", [track]).to_json_string()


def _timecode(frames: int, fps: int) -> str:
    seconds, frame = divmod(frames, max(1, fps))
    return f"{seconds // 3600:02d}:{seconds // 60 % 60:02d}:{seconds % 60:02d}:{frame:02d}"


FORMATS = {"csv": as_csv, "json": as_json, "edl": as_edl}
