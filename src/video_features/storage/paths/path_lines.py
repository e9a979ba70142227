"""Writes a path on one line, and reads it back, for the formats that have no quotes: EDL and plain lists."""

import re
from urllib.parse import quote

from .locations import URL_PREFIX, absolute_path, to_local_path

# Control characters, and the separators of lines and paragraphs. Together, they include every kind of line break.
CONTROL_CHARACTERS = re.compile(r"[\x00-\x1f\x7f-\x9f\u2028\u2029]")


def format_path_line(path: str) -> str:
    """Return the path unchanged or, if it has control characters, as a URL with % escapes."""
    if not CONTROL_CHARACTERS.search(path):
        return path
    if URL_PREFIX.match(path):
        return CONTROL_CHARACTERS.sub(lambda character: quote(character[0]), path)
    return absolute_path(path).as_uri()


def parse_path_line(text: str) -> str:
    """Return the local path that `format_path_line` has written as a URL. Any other text is returned unchanged."""
    if not text.startswith("file://"):
        return text
    try:
        path = str(to_local_path(text))
    except ValueError:  # an invalid URL, which fails when its row is opened
        return text
    return path if CONTROL_CHARACTERS.search(path) else text
