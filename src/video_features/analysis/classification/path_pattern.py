"""`PathPattern`: reads columns, such as the label or the subject, from the end of a video's path.

    pattern   {subject}/v_*_g{recording}_c*.avi
    path      /data/anna/v_Diving_g08_c01.avi      →  {"subject": "anna", "recording": "08"}

The result is that of a regular expression with a greedy `*` and lazy names. Such an expression can backtrack for hours,
so the fixed-length pieces between the wildcards are searched for one by one, each at most twice.
"""

import fnmatch
import re

from ...errors import SettingsError
from ...messages import Message
from ...outputs.readers.videos.saved_videos import split_path

MAX_PATTERN_LENGTH = 1000  # bounds the time for parsing and for each search
TOKEN = re.compile(r"\[(?:!.|[^!])[^\]]*\]|\{[^{}/]+\}|.", re.DOTALL)  # [a-z], {name}, or any other character


class PathPattern:
    """A pattern as for `Path.match`, in which `{name}` matches at least one character, and as few as possible."""

    def __init__(self, text: str) -> None:
        if not isinstance(text, str) or not split_path(text) or len(text) > MAX_PATTERN_LENGTH:
            raise SettingsError(Message("{path_pattern} must be a text of 1 to {} characters", MAX_PATTERN_LENGTH))
        self._is_absolute = text.startswith("/")
        self._num_parts = len(split_path(text))
        self.wildcards: list[str] = []  # between each two pieces, a case-folded name, or "" for a `*`
        pieces = [""]
        for token in TOKEN.findall("/".join(split_path(text))):
            name = token[1:-1].casefold()
            if token in ("{", "}"):
                raise SettingsError(Message("{path_pattern} has a stray {}", token), hints=["write a column as {name}"])
            if token.startswith("{") and name in self.wildcards:
                raise SettingsError(Message("{path_pattern} has {} twice", token), hints=["replace one with *"])
            if token == "*" or token.startswith("{"):
                self.wildcards.append(name)
                pieces.append("")
            else:
                pieces[-1] += token
        # `translate` ends each expression with \Z, which only the last piece needs.
        expressions = [*(fnmatch.translate(piece)[:-2] for piece in pieces[:-1]), fnmatch.translate(pieces[-1])]
        self._head, *self._pieces = map(re.compile, expressions)
        self._rightmost = [re.compile(f"(?s:.*)({piece.pattern})") for piece in self._pieces]

    def match(self, path: str) -> dict[str, str] | None:
        """Return the text that each name matches, or None if the path does not match."""
        parts = split_path(path)
        # The text has no more slashes than the pattern spells out, so none is left for a wildcard to match.
        text = "/".join(parts[-self._num_parts :])
        head = self._head.match(text)
        if head is None or (self._is_absolute and len(parts) > self._num_parts):
            return None
        # From right to left, find the latest start of each piece that leaves room for the pieces after it.
        latest_starts: list[int] = []
        limit = len(text)
        for name, rightmost in zip(reversed(self.wildcards), reversed(self._rightmost), strict=True):
            found = rightmost.match(text, 0, limit)
            if found is None:
                return None
            latest_starts.append(found.start(1))
            limit = found.start(1) - 1 if name else found.start(1)  # a name needs a character
            if limit < head.end():
                return None
        # From left to right, a `*` extends to that latest start, and a name only to the next occurrence of the piece.
        cells = {}
        position = head.end()
        for name, piece, latest_start in zip(self.wildcards, self._pieces, reversed(latest_starts), strict=True):
            found = piece.search(text, position + 1 if name else latest_start)
            assert found is not None, "the piece occurs at its latest start"
            if name:
                cells[name] = text[position : found.start()]
            position = found.end()
        return cells


def has_name(pattern: PathPattern | None, column: str) -> bool:
    return pattern is not None and column.casefold() in pattern.wildcards
