"""A CMX 3600 edit decision list. All timecodes use the first video's frame rate, as a project has a single rate."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from typing import IO

from ...errors import SettingsError
from ...media.timeline.timecodes import Timecode
from ._edits import DEFAULT_FPS, Edit, to_edits
from ._row import Header, SegmentRow

MAX_EDL_EVENTS = 999  # the event number has three digits


def write(rows: Iterable[SegmentRow], header: Header, file: IO[bytes]) -> None:
    rows = list(rows)
    if len(rows) > MAX_EDL_EVENTS:
        raise SettingsError(
            f"an EDL holds at most {MAX_EDL_EVENTS} events, not {len(rows)}; select fewer, or save as CSV"
        )
    file.write(render_edls(rows)[0])


def render_edls(rows: Iterable[SegmentRow]) -> list[bytes]:
    """Return one list per MAX_EDL_EVENTS rows. Together they form one timeline."""
    events = list(_iter_events(to_edits(rows)))
    lists = []
    for first in range(0, max(1, len(events)), MAX_EDL_EVENTS):
        lines = ["TITLE: video_features"]
        was_drop_frame = None
        for number, (is_drop_frame, event) in enumerate(events[first : first + MAX_EDL_EVENTS], 1):
            if is_drop_frame != was_drop_frame:
                lines += [f"FCM: {'DROP' if is_drop_frame else 'NON-DROP'} FRAME", ""]
            lines += [f"{number:03d}  {event}", ""]
            was_drop_frame = is_drop_frame
        lists.append("\n".join(lines).encode("utf-8", "surrogateescape"))
    return lists


def _iter_events(edits: Sequence[Edit]) -> Iterator[tuple[bool, str]]:
    """Yield whether each event's source timecode is drop-frame, and the event without its number."""
    fps = next((edit.fps for edit in edits if edit.fps), DEFAULT_FPS)
    timecode_fps = max(1, round(fps))  # frames per second of timecode
    position = 0  # in frames, on the edited timeline
    for edit in edits:
        start = edit.media.timecode or Timecode()
        source_timecode_fps = max(1, round(edit.fps or fps))
        start = start._replace(
            frames=start.frames * timecode_fps // source_timecode_fps
        )  # convert to the timeline's rate
        origin = start.to_frames(timecode_fps)
        first, stop = edit.to_frame_range(fps)
        source = [
            Timecode.from_frames(origin + k, timecode_fps, is_drop_frame=start.is_drop_frame) for k in (first, stop)
        ]
        if position == 0:  # The timeline uses drop-frame timecode if its first clip does.
            is_record_drop_frame = start.is_drop_frame
        end = position + stop - first
        # "Record" is the EDL term for the position on the edited timeline.
        record = [Timecode.from_frames(k, timecode_fps, is_drop_frame=is_record_drop_frame) for k in (position, end)]
        lines = [
            f"AX       V     C        {' '.join(map(str, source + record))}",
            f"* FROM CLIP NAME: {' '.join(edit.pure_path.name.split())}",
            # These comments let `read_list` read the EDL back without opening the video or being given its rate.
            f"* SOURCE FILE: {edit.path}",
            f"* FRAME RATE: {fps}",
        ]
        if origin:
            lines.append(f"* START TIMECODE: {start}")
        yield source[0].is_drop_frame, "\n".join(lines)
        position = end
