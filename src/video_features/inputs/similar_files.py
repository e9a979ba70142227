"""Suggests an existing file for a mistyped path."""

import difflib
import mimetypes
import os
import re
from itertools import islice
from pathlib import Path

from ..errors import escape_unprintable
from ..media.video_spec import TIME_RANGE_PATTERN
from ..messages import to_message
from ..storage.paths.locations import is_remote, is_system_file

MAX_LOOKUPS = 10  # per run; if more files are missing, typos are not the cause
MAX_ENTRIES = 5000  # the number of directory entries to read per folder
MIN_SIMILARITY = 0.8


class FileSuggester:
    """Adds "did you mean …?" to the first few messages about missing files.

    The suggestion is only displayed. It is not saved in the run log, where failures are grouped by their reason.
    """

    def __init__(self) -> None:
        self._num_lookups = 0

    def annotate(self, message: str, location: str) -> str:
        """Return `message`, with a suggestion if `location` is a missing local file and a similar file exists."""
        if self._num_lookups >= MAX_LOOKUPS or is_remote(location) or os.path.lexists(location):
            return message
        time_range = TIME_RANGE_PATTERN.fullmatch(location)
        path = location if time_range is None else time_range[1]
        if os.path.lexists(path):
            return message
        self._num_lookups += 1
        similar = _find_similar_file(Path(path))
        if similar is None:
            return message
        return to_message(message, hints=[f"did you mean {escape_unprintable(str(similar))}?"])


def _find_similar_file(path: Path) -> Path | None:
    """Return the most similarly named file in the same folder. Digits must match: `a2` is not a typo of `a1`."""
    try:
        with os.scandir(path.parent) as entries:
            names = [entry.name for entry in islice(entries, MAX_ENTRIES) if not is_system_file(entry.name)]
    except OSError, ValueError:
        return None
    digits = re.findall(r"\d+", path.stem)
    # Compare stems, because a shared extension would make all short names similar.
    by_stem: dict[str, list[str]] = {}
    for name in names:
        stem = Path(name).stem
        if re.findall(r"\d+", stem) == digits:
            by_stem.setdefault(stem.casefold(), []).append(name)
    for similar_stem in difflib.get_close_matches(path.stem.casefold(), by_stem, cutoff=MIN_SIMILARITY):
        matches = [name for name in by_stem[similar_stem] if _may_replace(Path(name).suffix, path.suffix)]
        if matches:
            # Prefer a file with the same extension, and then the first in alphabetical order.
            return path.with_name(min(matches, key=lambda name: (not name.endswith(path.suffix), name)))
    return None


def _may_replace(suffix: str, typed_suffix: str) -> bool:
    """Return whether to suggest a file with this suffix. It must be a media suffix, or the one the user typed."""
    media_type = mimetypes.guess_type(f"a{suffix}")[0] or ""
    return suffix.casefold() == typed_suffix.casefold() or media_type.startswith(("video/", "audio/"))
