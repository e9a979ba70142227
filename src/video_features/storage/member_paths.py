"""Paths that lead into an archive, such as `shard.tar/clips/a.mp4` or `https://host/shard.tar/a.mp4?signature`."""

from __future__ import annotations

import os
import re
from typing import NamedTuple
from urllib.parse import quote, unquote, urlsplit

from .locations import URL_PREFIX, is_http_url, is_remote, to_local_path

ARCHIVE_SUFFIX = re.compile(r"(?i)\.(tar(\.(gz|bz2|xz))?|tgz|tbz2?|txz|zip|parquet)(?=[/\\?#]|$)")


class MemberPath(NamedTuple):
    archive: str  # a local path, or a URL
    name: str  # with forward slashes; empty for the archive itself


def strip_archive_suffix(name: str) -> str:
    match = ARCHIVE_SUFFIX.search(name)
    return name[: match.start()] if match and match.end() == len(name) else name


def has_archive_suffix(path: str) -> bool:
    return any(match.end() == len(path) for match in ARCHIVE_SUFFIX.finditer(path))


def split_member_path(location: str) -> MemberPath | None:
    """Return the archive in a path, which need not exist. A path without an archive's suffix costs no system call."""
    if not ARCHIVE_SUFFIX.search(location):
        return None
    if is_remote(location):
        return _split_url(location)
    path = str(to_local_path(location)) if URL_PREFIX.match(location) else location
    for match in ARCHIVE_SUFFIX.finditer(path):
        archive, rest = path[: match.end()], path[match.end() :].replace(os.sep, "/")
        if rest[:1] in ("", "/") and not os.path.isdir(archive):  # noqa: PTH112  # a folder may be named `a.zip`
            return MemberPath(archive, normalize_member_name(rest))
    return None


def _split_url(url: str) -> MemberPath | None:
    path, query = _split_query(url)
    path_start = url.index("://") + len("://") + len(urlsplit(url).netloc)  # `.zip` is also a top-level domain
    match = ARCHIVE_SUFFIX.search(path, path_start)
    if match is None:
        return None
    name = path[match.end() :]
    return MemberPath(path[: match.end()] + query, normalize_member_name(unquote(name) if is_http_url(url) else name))


def _split_query(location: str) -> tuple[str, str]:
    path = re.split("[?#]", location, maxsplit=1)[0] if is_http_url(location) else location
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
    """Return the archive of a member, and any other path unchanged."""
    member = split_member_path(location)
    return location if member is None else member.archive
