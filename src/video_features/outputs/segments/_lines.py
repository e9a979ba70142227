"""Writes a path on one line, for the formats that have no quotes: EDL and plain lists."""

from __future__ import annotations

import re
from urllib.parse import quote

from ...storage.paths.locations import URL_PREFIX, absolute_path

# Control characters, and the separators of lines and paragraphs. Together, they include every kind of line break.
CONTROL_CHARACTERS = re.compile(r"[\x00-\x1f\x7f-\x9f\u2028\u2029]")


def format_path_line(path: str) -> str:
    """Return the path unchanged or, if it has control characters, as a URL with % escapes, which our readers accept."""
    if not CONTROL_CHARACTERS.search(path):
        return path
    if URL_PREFIX.match(path):
        return CONTROL_CHARACTERS.sub(lambda character: quote(character[0]), path)
    return absolute_path(path).as_uri()
