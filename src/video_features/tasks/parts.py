"""Writes selected parts of videos as a list that `extract` reads, as JSON, or as an edit decision list (EDL)."""

from __future__ import annotations

import csv
import io
import json
from collections.abc import Sequence
from dataclasses import asdict, dataclass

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
    writer.writerows([span.path, f"{span.start_seconds:.3f}", f"{span.end_seconds:.3f}"] for span in spans)
    return text.getvalue()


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


def _timecode(frames: int, fps: int) -> str:
    seconds, frame = divmod(frames, max(1, fps))
    return f"{seconds // 3600:02d}:{seconds // 60 % 60:02d}:{seconds % 60:02d}:{frame:02d}"


FORMATS = {"csv": as_csv, "json": as_json, "edl": as_edl}
