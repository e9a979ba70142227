"""WebVTT subtitles, for the `<track>` element of browsers."""

import html
from collections.abc import Iterable
from typing import IO

from ._cues import to_cues
from ._row import Header, SegmentRow


def write(rows: Iterable[SegmentRow], header: Header, file: IO[bytes]) -> None:
    file.write(b"WEBVTT\n\n")
    for cue in to_cues(rows):
        file.write(f"{cue.format_times('.')}\n{html.escape(cue.text, quote=False)}\n\n".encode())
