r"""SubRip subtitles in UTF-8.

The format has no escapes, yet players interpret `<i>`, `&lt;`, `\N` and `{\an8}`, and `-->` can start a cue. An
invisible word joiner is inserted into such sequences, so that they are displayed as text. Players hide text between
braces, so braces are replaced with their full-width forms.
"""

import re
from collections.abc import Iterable
from typing import IO

from ._cues import to_cues
from ._row import Header, SegmentRow

WORD_JOINER = "\u2060"
MARKUP_START = re.compile(r"[<\\]|&(?=#?\w+;)|--(?=>)")
FULL_WIDTH_BRACES = str.maketrans("{}", "\uff5b\uff5d")


def write(rows: Iterable[SegmentRow], header: Header, file: IO[bytes]) -> None:
    for number, cue in enumerate(to_cues(rows), 1):
        text = MARKUP_START.sub(rf"\g<0>{WORD_JOINER}", cue.text).translate(FULL_WIDTH_BRACES)
        file.write(f"{number}\n{cue.format_times(',')}\n{text}\n\n".encode())
