"""Paths that lead into an archive, such as `shard.tar/clips/a.mp4` or `https://host/shard.tar/a.mp4?signature`.

A local archive that was split into numbered parts has the path of its first part: `videos.tar.gz.00/clips/a.mp4`.
"""

import os
import re
import stat
from collections.abc import Iterable, Sequence
from functools import lru_cache
from itertools import count, product, takewhile
from pathlib import Path
from string import ascii_lowercase
from typing import NamedTuple
from urllib.parse import quote, unquote, urlsplit

from ...errors import SESSION_PARAMETER, escape_unprintable
from ...messages import shell_quote
from .locations import URL_PREFIX, is_http_url, is_remote, to_local_path

TAR_EXTENSION = r"(?:tar(?:\.(?:gz|bz2|xz|zstd?))?|tgz|tbz2?|txz|tzst)"
ARCHIVE_EXTENSION = rf"(?i:{TAR_EXTENSION}|zip|parquet)(?=[/\\?#]|$)"
ARCHIVE_SUFFIX = re.compile(rf"\.{ARCHIVE_EXTENSION}")
TAR_MEMBER = re.compile(rf"(?i)\.{TAR_EXTENSION}[/\\]")
# The numbering that `split` and 7-Zip give to an archive's parts: `videos-00`, `videos.zip.001`, `videos_partaa`.
PART_NAME = re.compile(r"[._-](?:part)?(\d+|[a-z]{2,3})$")
FIRST_COUNTER = r"(?:part)?(?:0*[01]|aaa?)(?=[/\\]|$)"
# Matches the counter of an archive's first part, even without a separator, as in `videos00`. Parts without a separator
# cannot be read until the user joins them.
FIRST_PART_END = re.compile(r"(0*[01]|a?aa)$")
# Matches an archive's suffix or the number of its first part. The shared leading character class speeds up the search.
ARCHIVE_END = re.compile(rf"[._-](?:(?<=\.){ARCHIVE_EXTENSION}|{FIRST_COUNTER})")

HEADER_BYTES = 512
ZSTANDARD_SIGNATURE = rb"\x28\xb5\x2f\xfd|\x50\x2a\x4d\x18"  # pzstd starts with a skippable frame
# {signature at the start of the file: (format, command that unpacks it)}
ARCHIVE_SIGNATURES = {
    rb"PK(\x03\x04|\x05\x06|\x07\x08)": ("ZIP", "unzip"),
    # Pre-POSIX tar has no magic: match a member's name, then its mode, owner, group, size, time and checksum in octal.
    rb".{257}ustar[ \0]|[^\0].{99}([0-7 ]{6}[0-7 \0][ \0]){3}[0-7 \0]{32}": ("tar", "tar -xf"),
    rb"7z\xbc\xaf\x27\x1c": ("7z", "7z x"),
    rb"Rar!\x1a\x07": ("RAR", "unrar x"),
    rb"\x1f\x8b\x08": ("gzip", "tar -xf or gunzip"),
    rb"BZh[1-9]1AY&SY": ("bzip2", "tar -xf or bunzip2"),
    rb"\xfd7zXZ\0": ("xz", "tar -xf or unxz"),
    ZSTANDARD_SIGNATURE: ("Zstandard", "tar -xf or unzstd"),
}
UNSUPPORTED_FORMATS = ("7z", "RAR")
MAX_KEPT_PATHS = 4096


class MemberPath(NamedTuple):
    archive: str  # a local path, or a URL
    name: str  # with forward slashes; empty for the archive itself


def strip_archive_suffix(name: str) -> str:
    match = ARCHIVE_SUFFIX.search(name)
    return name[: match.start()] if match and match.end() == len(name) else name


def has_archive_suffix(path: str) -> bool:
    return any(match.end() == len(path) for match in ARCHIVE_SUFFIX.finditer(path))


def split_member_path(location: str) -> MemberPath | None:
    """Split a path into an archive and a member's name, or return None if it does not lead into an archive.

    The archive need not exist. The file system is only accessed if some part of the path looks like an archive's name.
    """
    if not ARCHIVE_END.search(location):
        return None
    if is_remote(location):
        return _split_url(location)
    path = str(to_local_path(location)) if URL_PREFIX.match(location) else location
    for match in ARCHIVE_END.finditer(path):
        archive, rest = path[: match.end()], path[match.end() :].replace(os.sep, "/")
        ends_path_component = rest[:1] in ("", "/")
        if ends_path_component and _may_be_archive(archive):
            return MemberPath(archive, normalize_member_name(rest))
    return None


def is_archive(location: str) -> bool:
    """Return whether a path names an archive that can be read without unpacking."""
    member = split_member_path(location)
    return member is not None and not member.name


def _split_url(url: str) -> MemberPath | None:
    path, query = _split_query(url)
    path_start = url.index("://") + len("://") + len(urlsplit(url).netloc)  # `.zip` is also a top-level domain
    match = ARCHIVE_SUFFIX.search(path, path_start)
    if match is None:
        return None
    name = path[match.end() :]
    return MemberPath(path[: match.end()] + query, normalize_member_name(unquote(name) if is_http_url(url) else name))


def _split_query(location: str) -> tuple[str, str]:
    """Split an HTTP URL before its query, or before a session at the end of its path, which belongs to the archive."""
    if not is_http_url(location):
        return location, ""
    path = re.split("[?#]", location, maxsplit=1)[0]
    path = re.sub(f"(?i)(?:{SESSION_PARAMETER.pattern})+$", "", path)
    return path, location.removeprefix(path)


def join_member_path(archive: str, name: str) -> str:
    if not name:
        return archive
    path, query = _split_query(archive)
    return f"{path}/{quote(name, errors='surrogateescape') if is_http_url(archive) else name}{query}"


def normalize_member_name(name: str) -> str:
    """Drop drives, leading slashes, `.` and `..`, so that a name stays below any folder that it is joined to."""
    parts = (re.sub(r"^([A-Za-z]:)+", "", part) for part in re.split(r"[/\\]", name.replace("\0", "")))
    return "/".join(part for part in parts if part.strip(". "))


def get_holding_file(location: str) -> str:
    """Return the archive that contains a path, such as `a.tar` for `a.tar/b.mp4`. Other paths are returned as is."""
    member = split_member_path(location)
    return location if member is None else member.archive


def list_unpacked_paths(path: str) -> list[str]:
    """Return `path`, followed by the paths that it might have after its archive is unpacked.

    For `data/train.zip/a.mp4`, these are `data/a.mp4` and `data/train/a.mp4`.
    """
    match = ARCHIVE_SUFFIX.search(path)
    if match is None or match.end() == len(path):
        return [path]
    folder, name = path[: match.start()], path[match.end() + 1 :]
    return [path, re.sub(r"[^/\\]*$", "", folder) + name, f"{folder}/{name}"]


def get_sample_path(path: str) -> str | None:
    """Return the WebDataset sample of a tar's member: `0.tar/clips/a` for `0.tar/clips/a.left.mp4`."""
    if not TAR_MEMBER.search(path):
        return None
    folder, _, name = path.replace("\\", "/").rpartition("/")
    return f"{folder}/{name.partition('.')[0]}"


def find_archive_format(head: bytes) -> tuple[str, str] | None:
    """Given a file's first bytes, return its archive format and the command that unpacks it, or None."""
    for signature, found in ARCHIVE_SIGNATURES.items():
        if re.match(signature, head, re.DOTALL):
            return found
    return None


def suggest_unpacking(path: str) -> str:
    name = os.path.basename(path).lower()  # noqa: PTH119  # the path may be a URL
    if FIRST_PART_END.search(name) and not name.endswith((".001", ".z01")):  # 7-Zip joins its own volumes
        prefix = escape_unprintable(shell_quote(FIRST_PART_END.sub("", path)))
        return f"join the parts with `cat {prefix}* > joined`, and unpack that"
    command = ["7z", "x"]
    if re.search(rf"\.{TAR_EXTENSION}", name):
        command = ["tar", "-xf"]
    elif name.endswith(".rar"):
        command = ["unrar", "x"]
    return f"unpack with `{escape_unprintable(shell_quote(*command, path))}`"


def _may_be_archive(path: str) -> bool:
    if has_archive_suffix(path):
        return not os.path.isdir(path)  # noqa: PTH112  # a folder may be named `a.zip`
    try:
        return _starts_archive(os.path.abspath(path))  # noqa: PTH100
    except OSError, ValueError:  # errors are not cached: the file may still arrive
        return False


@lru_cache(MAX_KEPT_PATHS)  # without the cache, each video in a folder such as `day_01` would cost another `stat`
def _starts_archive(path: str) -> bool:
    """Return whether a path that ends with a counter, such as `videos.00`, is the first part of a split archive."""
    if not stat.S_ISREG(os.stat(path).st_mode):  # noqa: PTH116
        return False
    # `videos.01` is not the first part if `videos.00` exists.
    if path.endswith("1") and Path(f"{path[:-1]}0").exists():
        return False
    with Path(path).open("rb", buffering=0) as file:
        found = find_archive_format(file.read(HEADER_BYTES))
    return found is not None and found[0] not in UNSUPPORTED_FORMATS


def list_parts(archive: str) -> list[str]:
    """Return the consecutive parts of a split archive (`a.00`, `a.01`, …), or `[archive]` if it is not split."""
    match = None if has_archive_suffix(archive) else PART_NAME.search(archive)
    if match is None:
        return [archive]
    first_counter = match[1]  # such as "00" or "aa"
    counters: Iterable[str]
    if first_counter.isdigit():
        counters = (str(number).zfill(len(first_counter)) for number in count(int(first_counter)))
    else:
        counters = map("".join, product(ascii_lowercase, repeat=len(first_counter)))
    paths = (archive.removesuffix(first_counter) + counter for counter in counters)
    return list(takewhile(os.path.lexists, paths)) or [archive]


def list_later_parts(path: str) -> list[str]:
    """If `path` is the first part of a split archive, return the remaining parts. Otherwise, return an empty list."""
    may_be_first = path.endswith(("0", "1", "aa")) and not is_remote(path)  # a cheap test before `is_archive`
    return list_parts(path)[1:] if may_be_first and is_archive(path) else []


def without_later_parts(files: Sequence[Path]) -> list[Path]:
    later = {part for file in files for part in list_later_parts(str(file))}
    return [file for file in files if str(file) not in later]


def stat_archive(archive: str) -> os.stat_result:
    """Return the status of a local archive or, if it is split, of the part that was modified last."""
    return max(map(os.stat, list_parts(archive)), key=lambda status: status.st_mtime_ns)
