"""A CMX 3600 edit decision list. The format has one timecode rate for all of its videos."""

from collections.abc import Iterable, Iterator, Sequence
from pathlib import PurePath
from typing import IO

from ...errors import SettingsError, escape_unprintable
from ...media.timeline.timecodes import Timecode
from ...storage.paths.path_lines import CONTROL_CHARACTERS, format_path_line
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
    """Return the contents of edit decision list (EDL) files, each with at most MAX_EDL_EVENTS rows.

    Together the files form one timeline. Without rows, there is one file without events.
    """
    events = list(_iter_events(to_edits(rows)))
    files = []
    for first in range(0, max(1, len(events)), MAX_EDL_EVENTS):
        lines = ["TITLE: video_features"]
        was_drop_frame = None
        for number, (is_drop_frame, event) in enumerate(events[first : first + MAX_EDL_EVENTS], 1):
            if is_drop_frame != was_drop_frame:  # an FCM (frame code mode) line applies until the next FCM line
                lines += [f"FCM: {'DROP' if is_drop_frame else 'NON-DROP'} FRAME", ""]
            lines += [f"{number:03d}  {event}", ""]
            was_drop_frame = is_drop_frame
        files.append("\n".join(lines).encode("utf-8", "surrogateescape"))
    return files


def group_by_frame_rate(rows: Sequence[SegmentRow]) -> dict[float, list[SegmentRow]]:
    """Return the rows of each EDL, by its first video's frame rate. Rows without a rate join the first EDL."""
    edits = to_edits(rows)
    default_fps = next((edit.fps for edit in edits if edit.fps), DEFAULT_FPS)
    first_rates: dict[int, float] = {}  # by timecode rate
    groups: dict[float, list[SegmentRow]] = {}
    for row, edit in zip(rows, edits, strict=True):
        fps = edit.fps or default_fps
        first_fps = first_rates.setdefault(_to_timecode_fps(fps), fps)
        groups.setdefault(first_fps, []).append(row)
    return groups


def _to_timecode_fps(fps: float) -> int:
    return max(1, round(fps))


def _get_timeline_fps(edits: Sequence[Edit]) -> float:
    """Return the first video's frame rate. Raises SettingsError if another video has another timecode rate."""
    rates = {edit.pure_path: edit.fps for edit in edits if edit.fps}
    first_path, first_fps = next(iter(rates.items()), (PurePath(), DEFAULT_FPS))
    for path, fps in rates.items():
        if _to_timecode_fps(fps) != _to_timecode_fps(first_fps):
            found = f"{first_path.name} has {first_fps:.5g} fps and {path.name} has {fps:.5g} fps"
            hint = "save one EDL per frame rate, or use another format, such as CSV"
            raise SettingsError(f"an EDL has one frame rate, but {escape_unprintable(found)}", hints=[hint])
    return first_fps


def _iter_events(edits: Sequence[Edit]) -> Iterator[tuple[bool, str]]:
    """Yield (whether its source timecode is drop-frame, its EDL text without the event number) for each edit."""
    timeline_fps = _get_timeline_fps(edits)
    timecode_fps = _to_timecode_fps(timeline_fps)
    position = 0  # in frames, on the edited timeline
    for edit in edits:
        start = edit.media.timecode or Timecode()  # the timecode of the file's first frame
        fps = edit.fps or timeline_fps  # 29.97 and 30 fps share a timecode rate, but count frames differently
        origin_frame = start.to_frames(timecode_fps)
        first, stop = edit.to_frame_range(fps)
        source_in_out = [
            Timecode.from_frames(origin_frame + k, timecode_fps, is_drop_frame=start.is_drop_frame)
            for k in (first, stop)
        ]
        if position == 0:  # The timeline uses drop-frame timecode if its first clip does.
            is_record_drop_frame = start.is_drop_frame
        end = position + stop - first
        # "Record" is the EDL term for the position on the edited timeline.
        record_in_out = [
            Timecode.from_frames(k, timecode_fps, is_drop_frame=is_record_drop_frame) for k in (position, end)
        ]
        lines = [
            # An auxiliary reel (AX), the video track (V), a cut (C), and four timecodes.
            f"AX       V     C        {' '.join(map(str, source_in_out + record_in_out))}",
            f"* FROM CLIP NAME: {' '.join(CONTROL_CHARACTERS.sub(' ', edit.pure_path.name).split())}",
            # These comments let `read_list` read the EDL back without opening the video or being given its rate.
            f"* SOURCE FILE: {format_path_line(str(edit.path))}",
            f"* FRAME RATE: {fps}",
        ]
        if origin_frame:
            lines.append(f"* START TIMECODE: {start}")
        yield source_in_out[0].is_drop_frame, "\n".join(lines)
        position = end
