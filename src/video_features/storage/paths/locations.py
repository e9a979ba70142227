"""Helpers for locations of videos and outputs, which are local paths or fsspec URLs."""

import errno
import os
import re
import stat
import time
import urllib.parse
from collections.abc import Iterable, Sequence
from pathlib import Path, PurePath, PurePosixPath

from ...errors import VERDICT_ERRNOS, describe_os_error, redact_location, remove_session

Location = Path | str  # a local path, or a remote URL
URL_PREFIX = re.compile(r"[A-Za-z][A-Za-z0-9+.-]+://|file:/")  # Spark writes `file:/a.mp4`
# HTTP URLs are special: they cannot be listed, and `?` starts a query. In other URLs, `?` is part of the name.
HTTP_SCHEMES = ("http:", "https:")
REDACTED_SUFFIX = "?…"  # marks a stored URL whose query, session or credentials were removed
# Cameras and broadcasts, which are endless and cannot be read twice.
LIVE_SCHEMES = ("mms", "rist", "rtmp", "rtmps", "rtp", "rtsp", "rtsps", "srt", "srtp", "tcp", "udp")
LIVE_PIPE_ADVICE = (
    "pipe the stdout of `ffmpeg -i URL -c copy -f nut -` into Python's extractor.iter_extract, or save a minute by "
    "replacing `-f nut -` with `-t 60 a.mkv`"
)
LIVE_STREAM_MESSAGE = f"a live stream, which has no end; {LIVE_PIPE_ADVICE}"
NOT_UTF8 = re.compile("[\udc80-\udcff]")  # surrogate escapes, which stand for undecodable bytes in file names
WRONG_ENCODING_MESSAGE = "the name is not UTF-8; if it comes from a list, save the list as UTF-8"
# Metadata that Windows, macOS and NAS devices create, in lowercase.
SYSTEM_FILES = (".ds_store", "desktop.ini", "ehthumbs.db", "thumbs.db")
SYSTEM_FOLDERS = (".appledouble", "@eadir", "__macosx")
EMPTY_PATH_MESSAGE = "an empty path; is a shell variable unset?"
# Reading a file of one of these types may block or never end.
SPECIAL_FILES = {
    stat.S_ISFIFO: "a named pipe",
    stat.S_ISSOCK: "a socket",
    stat.S_ISCHR: "a device",
    stat.S_ISBLK: "a device",
}


def is_http_url(location: str) -> bool:
    return location.lower().startswith(HTTP_SCHEMES)


def is_remote(location: str) -> bool:
    """Return whether a location is a URL other than `file://`."""
    return bool(URL_PREFIX.match(location)) and not location.lower().startswith("file:")


def is_absolute_anywhere(path: str) -> bool:
    """Return whether a path is absolute on Windows or POSIX, since tables and metadata may come from either."""
    return path.startswith(("/", "\\")) or path[1:3] in (":\\", ":/")


def is_live_stream(location: str) -> bool:
    return location.partition("://")[0].lower() in LIVE_SCHEMES


def to_stored_location(location: str) -> str:
    """Remove secrets from a location for storing in metadata, and append `?…` if the URL no longer works without them.

    Removing only a `#fragment` adds no `?…`, because fragments are never sent to the server.
    """
    redacted = redact_location(location)
    return redacted if redacted in (location, location.partition("#")[0]) else f"{redacted}{REDACTED_SUFFIX}"


def display_location(location: Location) -> str:
    """Format a location for messages and metadata, without a URL's secrets."""
    return redact_location(location) if isinstance(location, str) else str(location)


def is_redacted(location: str) -> bool:
    """Return whether `to_stored_location` removed this URL's query or credentials."""
    return location.endswith(REDACTED_SUFFIX)


def to_local_path(location: str) -> Path:
    """Convert a path string or `file://` URL to a Path.

    Daft puts `file://` before any path, even a relative one, and escapes nothing. That reading is the fallback.
    """
    if not URL_PREFIX.match(location):
        return Path(location)
    from urllib.request import url2pathname  # takes 20 ms to import

    literal = Path(re.sub(r"(?i)^file:(//)?(/(?=[a-z]:))?", "", location))  # also `file:///C:/a.mp4`
    try:
        parts = urllib.parse.urlsplit(location)
        host = "" if parts.netloc in ("", "localhost") else f"//{parts.netloc}"  # a Windows share
        path = Path(url2pathname(host + parts.path))
    except ValueError, OSError:  # the name is no valid host, as in `file://Talk [id].mp4`
        return literal
    if literal == path or os.path.isfile(path):  # noqa: PTH113  # `Path.is_file` may raise
        return path
    # `file:///videos/#1.mp4` would otherwise be the folder.
    is_literal = os.path.isfile(literal) or (os.path.isdir(literal) and not os.path.isdir(path))  # noqa: PTH112, PTH113
    return literal if is_literal else path


def parse_location(value: str | os.PathLike[str]) -> Location:
    """Return user input as a path with `~` expanded, or as a URL without a trailing slash."""
    text = os.fspath(value)
    return text.rstrip("/") if is_remote(text) else to_local_path(text).expanduser()


def join_location(folder: Location, name: str) -> Location:
    return folder / name if isinstance(folder, Path) else f"{folder}/{name}"


def absolute_path(path: str | os.PathLike[str]) -> Path:
    """Return the absolute path without resolving symlinks, because outputs are named after the link, not its target."""
    return Path(os.path.abspath(path))  # noqa: PTH100


def local_address(path: str | os.PathLike[str], folders: Iterable[Location] = ()) -> str:
    """Return the absolute path that metadata records for a local video. A symlink to a video keeps its own name.

    Symlinks among the parent folders are resolved, so that a video gets the same path however its folder was reached.
    If the video is inside one of the input `folders`, only that folder is resolved, and not the symlinks within it.
    """
    path = Path(path)
    if path.name in ("", ".."):
        return os.path.realpath(path)
    for folder in folders:
        absolute = absolute_path(path)
        if isinstance(folder, Path) and absolute != folder and absolute.is_relative_to(folder):
            address = Path(os.path.realpath(folder), absolute.relative_to(folder))
            # `absolute_path` collapses `link/..` without following the link, so check that it is still the same file.
            if ".." not in path.parts or os.path.realpath(address) == os.path.realpath(path):
                return str(address)
    return str(Path(os.path.realpath(path.parent), path.name))


class LocalAddresses:
    """A faster `local_address` for many files. It caches each folder's resolved path for up to one second."""

    def __init__(self, folders: Sequence[Location] = ()) -> None:
        self._folders = folders
        self._prefixes: dict[str, str] = {}  # {folder as given: its resolved path, ending in a separator}
        self._expires_at = 0.0

    def get(self, file: str) -> str:
        folder, name = os.path.split(file)
        if name in ("", ".", ".."):
            return local_address(file, self._folders)
        if time.monotonic() > self._expires_at:
            self._prefixes, self._expires_at = {}, time.monotonic() + 1
        prefix = self._prefixes.get(folder)
        if prefix is None:
            prefix = self._prefixes[folder] = local_address(file, self._folders).removesuffix(name)
        return prefix + name


def is_file(path: Path) -> bool:
    """Like `Path.is_file`, but raise OSError if the answer is unknown, such as after a permission or I/O error.

    Since Python 3.14, `Path.is_file` returns False for any error. Use this function where a missing file is not an
    error, and changes the result.
    """
    return stat.S_ISREG(_read_mode(path))


def is_folder(path: Path) -> bool:
    """Like `is_file`, for a folder."""
    return stat.S_ISDIR(_read_mode(path))


def _read_mode(path: Path) -> int:
    """Return `st_mode`, or 0 if the path is missing or invalid."""
    try:
        return path.stat().st_mode
    except ValueError:  # a NUL character, or a name that cannot be encoded
        return 0
    except OSError as error:
        if error.errno in (*VERDICT_ERRNOS, errno.ELOOP):
            return 0
        raise


def why_not_a_file(path: Path) -> str:
    """Explain why a path is not a regular file, or return "". Never opens it, because a named pipe would block."""
    try:
        mode = path.stat().st_mode
    except (OSError, ValueError) as error:
        return describe_stat_error(path, error)
    file_type = "a folder" if stat.S_ISDIR(mode) else describe_special_file(mode)
    return f"expected a file, found {file_type}" if file_type else ""


def describe_special_file(mode: int) -> str:
    """Return a description such as "a named pipe" if `st_mode` indicates a special file, or else ""."""
    return next((kind for is_kind, kind in SPECIAL_FILES.items() if is_kind(mode)), "")


def is_system_file(path: str | PurePath) -> bool:
    """Return True for OS metadata such as `._a.mp4`, `Thumbs.db` or `@eaDir/a.jpg`.

    `path` is relative to the input folder.
    """
    is_name = isinstance(path, str) and "/" not in path and os.sep not in path  # which needs no slow parsing
    *folders, name = [str(path)] if is_name else PurePath(path).parts
    in_system_folder = any(folder.lower() in SYSTEM_FOLDERS for folder in folders)
    return in_system_folder or name.startswith("._") or name.lower() in SYSTEM_FILES


def glob_user_files(folder: Path, pattern: str) -> list[Path]:
    """Return the sorted matches of a pattern, without OS metadata.

    On exFAT disks, network shares and in archives, macOS keeps the attributes of `NAME` in a file `._NAME`, which has
    the same suffix.
    """
    return sorted(path for path in folder.glob(pattern) if not is_system_file(path.name))


def describe_stat_error(path: Path, error: Exception, noun: str = "file") -> str:
    if isinstance(error, FileNotFoundError):
        if NOT_UTF8.search(str(path)):
            return f"no such {noun}: {WRONG_ENCODING_MESSAGE}"
        return "a broken symlink" if path.is_symlink() else f"no such {noun}"
    return describe_os_error(error)


def relative_parent(root: Location, location: str) -> str | None:
    """Return the parent folder of a path or URL relative to `root`: `a/b`, or `.` if the parent is `root` itself.

    Returns None if the location is outside `root`, or if the result would not be a safe local path.
    """
    if isinstance(root, Path):
        if is_remote(location):
            return None
        path = absolute_path(to_local_path(location))
        root = absolute_path(root)
        return path.relative_to(root).parent.as_posix() if path.is_relative_to(root) else None
    name = _without_query(location)
    prefix = f"{_without_query(root)}/"
    if not name.startswith(prefix):
        return None
    folder = PurePosixPath(*(part for part in name.removeprefix(prefix).split("/")[:-1] if part))
    is_unsafe = Path(folder).anchor or ".." in Path(folder).parts
    return None if is_unsafe else folder.as_posix()


def _without_query(url: str) -> str:
    """Drop the query and session of an HTTP URL and decode its `%` escapes. Other URLs are returned unchanged."""
    if not is_http_url(url):
        return url
    parts = urllib.parse.urlsplit(url)
    return f"{parts.scheme}://{parts.netloc}{urllib.parse.unquote(remove_session(parts.path))}"


def is_glob(location: str) -> bool:
    """Return whether a location is a URL pattern in storage that supports listing."""
    return is_remote(location) and "*" in location and not is_http_url(location)


def split_location(location: Location) -> tuple[Location, str]:
    if isinstance(location, Path):
        return location.parent, location.name
    parent, _, name = location.rpartition("/")
    return parent, name


def canonical_location(path: str) -> str:
    """Return a canonical form for comparisons: a path with all symlinks resolved, or a URL without a trailing `?…`."""
    return path.removesuffix(REDACTED_SUFFIX) if is_remote(path) else os.path.realpath(to_local_path(path))


def get_address(location: str) -> str:
    """Normalize an input location for comparison with stored metadata."""
    return canonical_location(location) if is_remote(location) else local_address(to_local_path(location))
