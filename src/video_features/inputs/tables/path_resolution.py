"""Resolving a table row to a file: `video_root`, missing extensions and Unicode normalization."""

import logging
import os
import re
import string
import unicodedata
from collections.abc import Callable, Mapping, Sequence
from itertools import product
from pathlib import Path

from ...errors import SettingsError, escape_unprintable
from ...media.file_kinds import AUDIO_SUFFIXES, IMAGE_SUFFIXES, VIDEO_SUFFIXES
from ...messages import Hint, Message, to_message
from ...storage.paths.locations import URL_PREFIX, display_location, is_absolute_anywhere
from ...storage.paths.member_paths import split_member_path
from .cells import cell_text, has_media_suffix, path_exists
from .columns import PATH_ROLES, column_role, column_words
from .root_listing import RootListing

log = logging.getLogger(__name__)

# Tried when a table lists names without extensions.
IMPLIED_SUFFIXES = (".mp4", ".mkv", ".webm", ".avi", ".mov", ".MP4", ".AVI", ".MOV", ".wav", ".flac", ".mp3", ".m4a")
FRAME_GLOB = re.compile(r"(.+)/[^/]*\*[^/]*\.\w+")  # FOLDER/*.png


def match_spelling_on_disk(path: str) -> str:
    """Return a path as it is spelled on disk, or unchanged if it does not exist.

    `é` is one code point on Windows and Linux, but may be two on macOS.
    """
    if path.isascii() or URL_PREFIX.match(path) or path_exists(path):
        return path
    resolved = Path(path).anchor
    for part in Path(path).relative_to(resolved).parts:
        forms = part, unicodedata.normalize("NFC", part), unicodedata.normalize("NFD", part)
        candidates = [os.path.join(resolved, form) for form in forms]  # noqa: PTH118
        resolved = next(filter(path_exists, candidates), "")
        if not resolved:
            return path
    return resolved


class VideoRoot:
    """The `video_root` setting: a folder, a URL, or a pattern such as `videos/{youtube_id}_{time_start:06d}.mp4`.

    `fill` (for a pattern) and `join` (for a folder) return the path at which a row's video is expected. If there is no
    such file, the `find` methods search the folder.
    """

    def __init__(self, value: str) -> None:
        """Parse the `video_root` setting: a folder, or a pattern with column names, such as `videos/{id}.mp4`."""
        if not value.strip():
            raise SettingsError(Message("{video_root} is empty"), hints=["was a shell variable unset?"])
        self.text = os.path.expanduser(value)  # noqa: PTH111
        try:
            # Each part is (literal text, field, format spec, conversion). An existing path is never a pattern.
            self._parts = [] if path_exists(self.text) else list(string.Formatter().parse(self.text))
        except ValueError as error:
            raise SettingsError(
                Message("{video_root}: not a pattern ({})", error, video_root=value), hints=["write {{ for a brace"]
            ) from None
        self.fields = [field for _, field, _, _ in self._parts if field is not None]  # empty unless it is a pattern
        self._prefix = f"{self.text.rstrip('/')}/"
        if self.fields:
            self._prefix = re.sub(r"[^/\\]*$", "", self._parts[0][0])  # the folders before the first field
        self._listing = RootListing(self._prefix or ".")
        self._found: dict[str, str | None] = {}  # {expected path: actual path, or None if no single file fits}
        self._has_reported_tie = False

    @property
    def is_video(self) -> bool:
        """Whether the setting names the one video that a table describes."""
        return not self.fields and has_media_suffix(display_location(self.text)) and not Path(self.text).is_dir()

    def fill(self, get_cell: Callable[[str], str]) -> str:
        """Fill in the pattern, using `get_cell` to look up each field."""
        cells = {field: get_cell(field) for field in self.fields}
        if "" in cells.values():
            raise SettingsError(f"a column that {self.text} needs is empty")
        try:
            return "".join(
                text + _format_cell(cells.get(field or "", ""), spec or "") for text, field, spec, _ in self._parts
            )
        except ValueError as error:
            raise SettingsError(Message("{video_root}: a cell does not fit the pattern ({})", error)) from None

    def join(self, path: str) -> str:
        """Join a relative path to the video root, adding a missing extension if exactly one such file exists."""
        if URL_PREFIX.match(path) or is_absolute_anywhere(path):
            return path
        joined = f"{self.text.rstrip('/')}/{path}"
        if URL_PREFIX.match(joined) or has_media_suffix(path) or path_exists(joined):
            return joined
        candidates = (match_spelling_on_disk(joined + suffix) for suffix in IMPLIED_SUFFIXES)
        existing = [candidate for candidate in candidates if path_exists(candidate)]
        if not existing:
            return joined
        first, *others = existing
        # On a case-insensitive file system, `a.mp4` and `a.MP4` are the same file.
        if split_member_path(first) is None:  # not inside an archive
            others = [other for other in others if not Path(other).samefile(first)]
        if others:
            raise SettingsError(f"{path} may be {first} or {others[0]}; give a pattern, such as videos/{{id}}.mp4")
        return first

    def find(self, path: str) -> str:
        """If a path does not exist, search all subfolders of the root for its stem, with any video suffix.

        Returns the match if there is exactly one, and otherwise `path` itself.
        """
        if URL_PREFIX.match(path) or URL_PREFIX.match(self.text):  # remote folders are not searched
            return path
        if path not in self._found:
            if path_exists(match_spelling_on_disk(path)):
                self._found[path] = path
            else:
                name = self._get_name(path)  # relative to the root, or "" if it is outside
                self._found[path] = self._choose(name, self._listing.find(name)) if name else None
        return self._found[path] or path

    def find_clip(self, path: str, start: float | None, end: float | None) -> str | None:
        """Return a trimmed clip such as `ID_000117_000127.mp4` for a video that `find` could not locate, or None."""
        name = self._get_name(path) if self._is_missing(path) else ""
        return self._choose(name, self._listing.find_clips(name, start, end)) if name else None

    def may_have_moved(self, path: str) -> bool:
        return self._is_missing(path) and not self.fields and self._listing.has_namesake(path)

    def find_moved(self) -> dict[str, str]:
        """Return {missing path: file of the same name in another folder}.

        Call `find` for all rows first: a file that matches two different paths of the table is used for neither.
        """
        return self._listing.find_moved([found or path for path, found in self._found.items()])

    def _is_missing(self, path: str) -> bool:
        return path in self._found and self._found[path] is None

    def _get_name(self, path: str) -> str:
        """Return a path relative to the root folder, or "" if the path is outside that folder."""
        name = path.removeprefix(self._prefix)
        return "" if is_absolute_anywhere(name) else name

    def _choose(self, name: str, files: list[str]) -> str | None:
        if len(files) > 1 and not self._has_reported_tie:
            self._has_reported_tie = True
            cause = escape_unprintable(f"{name} may be {files[0]} or {files[1]}, so neither is used")
            log.warning(to_message(cause, hints=["list such videos with their folders and suffixes"]))
        return files[0] if len(files) == 1 else None


def may_be_video(path: str) -> bool:
    """Return False for a local path that is missing, or is a folder without images."""
    if not os.path.isdir(path) or not os.access(path, os.R_OK):  # noqa: PTH112  # never raises
        return bool(URL_PREFIX.match(path)) or path_exists(path)
    return any(file.suffix.lower() in IMAGE_SUFFIXES for file in Path(path).iterdir())


def suggest_pattern(cells: Mapping[str, object], root: VideoRoot | None) -> Hint:
    """Return a hint that shows the syntax of a `video_root` pattern with the columns of a table's row."""
    folder = "DIR" if root is None else display_location(root.text).rstrip("/")
    field_by_text = {cell_text(cell): f"{{{name}}}" for name, cell in cells.items()}
    for glob in filter(None, map(FRAME_GLOB.fullmatch, field_by_text)):
        parts = glob[1].split("/")
        while root is not None and len(parts) > 1 and not path_exists("/".join([root.text, *parts])):
            parts.pop()  # some tables list a subfolder that the download lacks
        if any(part in field_by_text for part in parts):
            pattern = "/".join([folder, *(field_by_text.get(part, part) for part in parts)])
            return Hint("give the folders of frames as a pattern, such as {video_root}", video_root=pattern)
    names = [name for name in cells if column_role(name) in PATH_ROLES or "id" in column_words(name)]
    names += [name for name in cells if name and name not in names and not column_role(name)]
    has_subfolders = bool(names) and path_exists(f"{folder}/{cell_text(cells[names[0]])}")
    stem = ("/" if has_subfolders else "_").join(f"{{{name}}}" for name in names[:2] or ["COLUMN"])
    return Hint("if columns make up the file names, adapt the pattern {video_root}", video_root=f"{folder}/{stem}.mp4")


def find_video_by_stem(stems: Sequence[str], folder: str) -> str | None:
    """Return the video in `folder` that has one of these stems, trying them in order, or None.

    An audio file is accepted if no video has the stem. Raises SettingsError if several files fit equally well.
    """
    try:
        files = sorted(Path(folder).iterdir())
    except OSError:
        return None
    for stem, suffixes in product(stems, (VIDEO_SUFFIXES, AUDIO_SUFFIXES)):
        matches = [path for path in files if stem in (path.stem, path.name) and path.suffix.lower() in suffixes]
        if len(matches) > 1:
            raise SettingsError(
                f"its video may be {matches[0]} or {matches[1]}", hints=[Hint("give one as {video_root}")]
            )
        if matches:
            return str(matches[0])
    return None


def _format_cell(text: str, spec: str) -> str:
    """Apply a format spec. {time_start:06d} converts to an integer, even from 30.000, while {id} keeps 007."""
    if spec.endswith("d"):
        return format(int(re.sub(r"\.0*$", "", text)), spec)
    return format(text, spec)
