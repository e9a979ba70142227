"""Reading label files (SRT, WebVTT, Audacity), which list the segments of one video without naming it."""
# MERGED edl: Reading the events of an edit decision list (EDL, CMX 3600).
#
#     number, reel, track, cut    source in   source out  record in   record out
#     001  AX       V     C       10:00:01:00 10:00:04:00 00:00:00:00 00:00:03:00
#     * FROM CLIP NAME: a.mov
#
# If a.mov starts at 10:00:00:00, this is the segment from 1 s to 4 s.

from __future__ import annotations

import html
import logging
import re
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, field
from pathlib import PurePath

from ...errors import SettingsError, pluralize, short_repr
from ...media.timeline.timecodes import Timecode
from ...storage.locations import is_remote, to_local_path
from .cells import NumberedLines, TableRow, try_parse_time

log = logging.getLogger(__name__)

CUE = re.compile(r"(\d+:[\d:.,]+)\s*-->\s*(\d+:[\d:.,]+)(\s.*)?")
TIMING = re.compile(r"\s*-?\d+:[^>]*>\s*-?\d+:")  # also matches malformed cues, which must not pass as subtitle text
MARKUP = re.compile(r"</?\w[^<>]*>")  # <i>, <v Speaker> or <00:01.500>
AUDACITY = re.compile(r"(-?\d+[.,]\d+)\t(-?\d+[.,]\d+)(\t.*)?")
# PySceneDetect lists the cuts above the header; some versions omit the title.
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
EVENT = re.compile(rf"(\d+)\s+(\S+)\s+\S+\s+\S.*?\s({TIMECODE})\s+({TIMECODE})\s+{TIMECODE}\s+{TIMECODE}")
MODE = re.compile(r"FCM:\s*(NON[- ]?)?DROP[- ]?FRAME", re.IGNORECASE)
NOTE = re.compile(
    r"\*\s*(?:(FROM|TO) )?(CLIP NAME|CLIP|FILE|SOURCE FILE|FRAME RATE|START TIMECODE):\s*(.*)", re.IGNORECASE
)
GENERATED_REELS = ("BL", "BLK", "BLACK", "BARS")  # reels without a file


def read_label_rows(first: str, lines: NumberedLines) -> Iterable[TableRow] | None:
    """Return the rows of a label file, or None if the line `first`, which `lines` includes, is not from one."""
    if name := next((name for line, name in UNSUPPORTED_FORMATS.items() if re.fullmatch(line, first)), None):
        raise SettingsError(f"this is {name}, which is not supported; {CONVERT_HINT}")
    if re.match(r"WEBVTT(\s|$)", first) or CUE.fullmatch(first):
        return _parse_labels(CUE, "text", _iter_cues(lines))
    if AUDACITY.fullmatch(first):  # a line that begins with a backslash has the frequencies of the label above
        labels = ((number, line) for number, line in lines if line.strip()[:1] not in ("", "\\"))
        texts = ((number, line, "".join(line.strip().split("\t", 2)[2:])) for number, line in labels)
        return _parse_labels(AUDACITY, "label", texts)
    return None


def _iter_cues(lines: NumberedLines) -> Iterator[tuple[int, str, str]]:
    """Yield each subtitle's line number, timing line and text without markup."""
    cues, is_in_cue = list[tuple[int, str, list[str]]](), False
    for number, line in lines:
        if TIMING.match(line):
            cues.append((number, line, []))
            is_in_cue = True
        elif is_in_cue := is_in_cue and bool(line.strip()):
            cues[-1][2].append(line.strip())
    for number, timing, texts in cues:
        yield number, timing, html.unescape(MARKUP.sub("", " ".join(texts)))


def _parse_labels(pattern: re.Pattern[str], column: str, labels: Iterable[tuple[int, str, str]]) -> Iterator[TableRow]:
    points = 0
    for number, line, text in labels:
        if (match := pattern.fullmatch(line.strip())) is None:
            raise SettingsError(f"line {number}: expected a start and an end, found {short_repr(line.strip())}")
        start, end = match[1].replace(",", "."), match[2].replace(",", ".")
        if try_parse_time(start) is not None and try_parse_time(start) == try_parse_time(end):
            points += 1
        else:
            yield TableRow(f"line {number}", {"start_seconds": start, "end_seconds": end, column: text})
    if points:
        log.warning("skipped %s without a duration", pluralize(points, "label"))


def video_stems(file: str) -> list[str]:
    """Return the possible stems of a label file's video: `talk` for talk.srt, talk.en.vtt and talk-Scenes.csv."""
    stem = PurePath(file).stem
    return list(dict.fromkeys((stem, re.sub(r"(-Scenes|\.[a-z]{2,3}([-_][A-Za-z]+)?)$", "", stem) or stem)))


@dataclass
class _Event:
    line: int
    number: str
    reel: str
    start: Timecode
    end: Timecode
    notes: dict[str, str] = field(default_factory=dict)


def is_edl_line(line: str) -> bool:
    return bool(MODE.fullmatch(line) or EVENT.fullmatch(line))


def read_edl_rows(lines: NumberedLines, is_name: Callable[[str], bool]) -> list[TableRow]:
    """Return a row for each event that refers to a file. Raises SettingsError for a malformed event."""
    events, is_drop_frame = list[_Event](), False
    for number, line in lines:
        text = line.strip()
        if match := MODE.fullmatch(text):
            is_drop_frame = not match[1]
        elif match := EVENT.fullmatch(text):
            start, end = (_parse_timecode(match[k], is_drop_frame=is_drop_frame) for k in (3, 4))
            events.append(_Event(number, match[1], match[2], start, end))
        elif re.match(rf"\d{{3,}}\s|\d.*{TIMECODE}", text):
            raise SettingsError(f"line {number}: expected an EDL event with four timecodes, found {short_repr(text)}")
        elif events and (match := NOTE.fullmatch(text)):
            # A dissolve has two lines with one number: FROM describes the first, and TO the second.
            is_dissolve = len(events) > 1 and events[-2].number == events[-1].number
            is_first = is_dissolve and (match[1] or "").upper() == "FROM" and events[-2].reel not in GENERATED_REELS
            events[-2 if is_first else -1].notes[match[2].lower()] = match[3]
            if is_first:  # or two tracks of one clip
                events[-1].notes.setdefault(match[2].lower(), match[3])
    clips = (event for event in events if event.reel not in GENERATED_REELS and event.start != event.end)
    return [_to_row(event, is_name) for event in clips]


def _parse_timecode(text: str, *, is_drop_frame: bool) -> Timecode:
    timecode = Timecode.parse(text)
    assert timecode is not None
    return timecode._replace(is_drop_frame=is_drop_frame or timecode.is_drop_frame)


def _to_local(location: str) -> str:
    return location if is_remote(location) else str(to_local_path(location))


def _to_row(event: _Event, is_name: Callable[[str], bool]) -> TableRow:
    notes = event.notes
    cells = {"clip name": notes.get("clip name", ""), "start": str(event.start), "end": str(event.end)}
    if (file := notes.get("clip") or notes.get("file")) and (not cells["clip name"] or is_name(_to_local(file))):
        cells["clip name"] = file
    cells |= {name: notes[name] for name in ("source file", "frame rate") if name in notes}
    # The EDLs that we export have a FRAME RATE, and count from zero unless they declare a start.
    origin = Timecode.parse(notes.get("start timecode", "0:0:0:0" if "frame rate" in notes else ""))
    return TableRow(f"line {event.line}", cells, is_event=True, origin=origin)
