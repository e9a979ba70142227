"""Reading the files in which editors list time ranges: label files and edit decision lists.

A label file (SRT, WebVTT, Audacity) lists the segments of one video, without naming that video. An edit decision list
(EDL, CMX 3600) names a clip for each event:

    number, reel, track, cut    source in   source out  record in   record out
    001  AX       V     C       10:00:01:00 10:00:04:00 00:00:00:00 00:00:03:00
    * FROM CLIP NAME: a.mov

If a.mov starts at 10:00:00:00, this is the segment from 1 s to 4 s.
"""

import html
import logging
import re
from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, field
from pathlib import PurePath

from ...errors import SettingsError, pluralize, short_repr
from ...media.timeline.timecodes import Timecode
from ...storage.paths.locations import is_remote, to_local_path
from .cells import NumberedLines, TableRow, try_parse_time

log = logging.getLogger(__name__)

CUE = re.compile(r"(\d+:[\d:.,]+)\s*-->\s*(\d+:[\d:.,]+)(\s.*)?")
TIMING = re.compile(r"\s*-?\d+:[^>]*>\s*-?\d+:")  # also matches malformed cues, which must not pass as subtitle text
MARKUP = re.compile(r"</?\w[^<>]*>")  # <i>, <v Speaker> or <00:01.500>
AUDACITY = re.compile(r"(-?\d+[.,]\d+)\t(-?\d+[.,]\d+)(\t.*)?")
# PySceneDetect lists the cuts in a line above the header. Some versions omit that line's "Timecode List:" prefix.
CUT_LIST = re.compile(r'("?Timecode List:"?|"?\d\d:\d\d:\d\d\.\d{3}"?)([,;\t]\s*("?\d\d:\d\d:\d\d[.,]\d+"?)?)*')
# {first line: format}
UNSUPPORTED_FORMATS = {
    r'(File type = )?"ooTextFile.*': "a Praat TextGrid",
    r"(SPEAKER|SPKR-INFO)\s+\S+\s+\d+\s.*<NA>.*": "an RTTM file",
    r"<[?!]?[A-Za-z-][^>]*(>.*|\s.*)": "XML",
    r"\[Script Info\]": "an ASS or SSA subtitle file",
}
CONVERT_HINT = "convert it to a CSV file with the columns path, start_seconds and end_seconds, and one row per segment"

TIMECODE = r"\d\d[:;]\d\d[:;]\d\d[:;.,]\d{2,4}"
EDL_EVENT = re.compile(rf"(\d+)\s+(\S+)\s+\S+\s+\S.*?\s({TIMECODE})\s+({TIMECODE})\s+{TIMECODE}\s+{TIMECODE}")
EDL_FRAME_MODE = re.compile(r"FCM:\s*(NON[- ]?)?DROP[- ]?FRAME", re.IGNORECASE)
EDL_NOTE = re.compile(
    r"\*\s*(?:(FROM|TO) )?(CLIP NAME|CLIP|FILE|SOURCE FILE|FRAME RATE|START TIMECODE):\s*(.*)", re.IGNORECASE
)
GENERATED_REELS = ("BL", "BLK", "BLACK", "BARS")  # reels without a file


def read_label_rows(first: str, lines: NumberedLines) -> Iterable[TableRow] | None:
    """Return the rows of a subtitle or Audacity file, or None. The format is detected from the line `first`."""
    for pattern, name in UNSUPPORTED_FORMATS.items():
        if re.fullmatch(pattern, first):
            raise SettingsError(f"this is {name}, which is not supported; {CONVERT_HINT}")
    is_webvtt = re.match(r"WEBVTT(\s|$)", first) is not None
    if is_webvtt or CUE.fullmatch(first):
        return _parse_labels(CUE, "text", _iter_cues(lines, is_webvtt=is_webvtt))
    if AUDACITY.fullmatch(first):
        return _parse_labels(AUDACITY, "label", _iter_audacity_labels(lines))
    return None


def _iter_audacity_labels(lines: NumberedLines) -> Iterator[tuple[int, str, str]]:
    """Yield each label's line number, line and text."""
    for number, line in lines:
        stripped = line.strip()
        # Audacity puts a label's frequency range on an extra line that starts with a backslash.
        if stripped and not stripped.startswith("\\"):
            fields = stripped.split("\t", 2)
            text = fields[2] if len(fields) == 3 else ""
            yield number, line, text


def _iter_cues(lines: NumberedLines, *, is_webvtt: bool) -> Iterator[tuple[int, str, str]]:
    """Yield each subtitle's line number, timing line and text without markup."""
    cues: list[tuple[int, str, list[str]]] = []
    is_in_cue = False
    for number, line in lines:
        if TIMING.match(line):
            texts = cues[-1][2] if is_in_cue else []
            if len(texts) > 2 and not texts[-2] and texts[-1].isdigit():  # only spaces precede this cue's number
                texts.pop()
            cues.append((number, line, []))
            is_in_cue = True
        elif not line.strip("\r\n" if is_webvtt else None):  # in WebVTT, a line of spaces belongs to the cue
            is_in_cue = False
        elif is_in_cue:
            cues[-1][2].append(line.strip())
    for number, timing, texts in cues:
        yield number, timing, html.unescape(MARKUP.sub("", " ".join(filter(None, texts))))


def _parse_labels(pattern: re.Pattern[str], column: str, labels: Iterable[tuple[int, str, str]]) -> Iterator[TableRow]:
    """Turn each (line number, line, text) into a row: `pattern` finds the times, and the text goes into `column`."""
    num_point_labels = 0
    for number, line, text in labels:
        match = pattern.fullmatch(line.strip())
        if match is None:
            raise SettingsError(f"line {number}: expected a start and an end, found {short_repr(line.strip())}")
        start, end = match[1].replace(",", "."), match[2].replace(",", ".")
        if try_parse_time(start) is not None and try_parse_time(start) == try_parse_time(end):
            num_point_labels += 1
        else:
            cells = {"start_seconds": start, "end_seconds": end, column: text}
            yield TableRow(f"line {number}", cells, derived_from=dict.fromkeys(cells, "its entries"))
    if num_point_labels:
        log.warning("skipped %s without a duration", pluralize(num_point_labels, "label"))


def video_stems(file: str) -> list[str]:
    """Return the possible stems of a label file's video: `talk` for talk.srt, talk.en.vtt and talk-Scenes.csv."""
    stem = PurePath(file).stem
    shortened = re.sub(r"(-Scenes|\.[a-z]{2,3}([-_][A-Za-z]+)?)$", "", stem)
    return [stem] if shortened in ("", stem) else [stem, shortened]


@dataclass
class _EdlEvent:
    line: int
    number: str
    reel: str
    start: Timecode
    end: Timecode
    notes: dict[str, str] = field(default_factory=dict)


def is_edl_line(line: str) -> bool:
    return bool(EDL_FRAME_MODE.fullmatch(line) or EDL_EVENT.fullmatch(line))


def read_edl_rows(lines: NumberedLines, is_name: Callable[[str], bool]) -> list[TableRow]:
    """Return a row for each event that refers to a file. Raises SettingsError for a malformed event.

    The lines are an edit decision list (EDL). `is_name` checks whether a file with a given name exists.
    """
    events: list[_EdlEvent] = []
    is_drop_frame = False
    for number, line in lines:
        text = line.strip()
        if match := EDL_FRAME_MODE.fullmatch(text):
            is_drop_frame = not match[1]  # the group is the "NON-" of "NON-DROP FRAME"
        elif match := EDL_EVENT.fullmatch(text):
            start = _parse_timecode(match[3], is_drop_frame=is_drop_frame)
            end = _parse_timecode(match[4], is_drop_frame=is_drop_frame)
            # The first two groups are the event's number and its reel.
            events.append(_EdlEvent(number, match[1], match[2], start, end))
        elif re.match(rf"\d{{3,}}\s|\d.*{TIMECODE}", text):  # looks like an event, but did not parse as an event
            raise SettingsError(f"line {number}: expected an EDL event with four timecodes, found {short_repr(text)}")
        elif events:
            _attach_note(text, events)
    # Generated reels, such as black or color bars, have no file.
    clips = [event for event in events if event.reel not in GENERATED_REELS]
    # A dissolve starts with an empty event for the outgoing clip, which has the same number as the next event.
    numbers = Counter(event.number for event in events)
    empty_lines = [event.line for event in clips if event.start == event.end and numbers[event.number] == 1]
    if empty_lines:
        count = pluralize(len(empty_lines), "EDL event")
        log.warning("skipped %s without a duration, such as line %d", count, empty_lines[0])
    return [_event_to_row(event, is_name) for event in clips if event.start != event.end]


def _attach_note(line: str, events: list[_EdlEvent]) -> None:
    """Store a note such as `* FROM CLIP NAME: a.mov` in the event above it. Other lines are ignored."""
    match = EDL_NOTE.fullmatch(line)
    if match is None:
        return
    side, key, value = (match[1] or "").upper(), match[2].lower(), match[3]
    # A dissolve has two events with one number: FROM describes the first event, and TO the second.
    is_dissolve = len(events) > 1 and events[-2].number == events[-1].number
    if is_dissolve and side == "FROM" and events[-2].reel not in GENERATED_REELS:
        events[-2].notes[key] = value
        events[-1].notes.setdefault(key, value)  # the events may also be two tracks of one clip
    else:
        events[-1].notes[key] = value


def _parse_timecode(text: str, *, is_drop_frame: bool) -> Timecode:
    timecode = Timecode.parse(text)
    assert timecode is not None
    return timecode._replace(is_drop_frame=is_drop_frame or timecode.is_drop_frame)


def _to_local(location: str) -> str:
    return location if is_remote(location) else str(to_local_path(location))


def _event_to_row(event: _EdlEvent, is_name: Callable[[str], bool]) -> TableRow:
    """Convert an EDL event to a table row. `is_name` checks whether a file exists."""
    notes = event.notes
    cells = {"clip name": notes.get("clip name", ""), "start": str(event.start), "end": str(event.end)}
    file = notes.get("clip") or notes.get("file")
    if file and (not cells["clip name"] or is_name(_to_local(file))):
        cells["clip name"] = file
    cells |= {name: notes[name] for name in ("source file", "frame rate") if name in notes}
    # EDLs that this package exports have a FRAME RATE note. Their timecodes start at zero unless a note says otherwise.
    default_origin = "0:0:0:0" if "frame rate" in notes else ""
    origin = Timecode.parse(notes.get("start timecode", default_origin))
    return TableRow(
        f"line {event.line}", cells, is_event=True, origin=origin, derived_from=dict.fromkeys(cells, "its events")
    )
