"""Reading label files (SRT, WebVTT, Audacity), which list the segments of one video without naming it."""

from __future__ import annotations

import html
import logging
import re
from collections.abc import Iterable, Iterator
from pathlib import PurePath

from ...errors import SettingsError, pluralize, short_repr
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
