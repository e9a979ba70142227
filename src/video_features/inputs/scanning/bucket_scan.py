"""Lists the inputs in object storage. Files are classified by name, without a request per file."""

from __future__ import annotations

from collections import defaultdict
from pathlib import PurePosixPath

from ...errors import SettingsError
from ...media.file_kinds import classify_file
from ...storage.filesystems import glob_urls
from ...storage.paths.locations import is_glob, is_http_url, is_remote
from .selection import BUCKET, PATTERN, Listing, SelectionRules, select_inputs
from .skip_rules import SkippedEntries


def is_remote_folder(location: str) -> bool:
    """Return whether a URL in object storage looks like a folder: it ends in a slash, or has no suffix."""
    is_listable = is_remote(location) and not is_http_url(location) and not is_glob(location)
    return is_listable and (location.endswith("/") or not PurePosixPath(location).suffix)


def expand_remote_folder(url: str, pattern: str | None) -> list[str]:
    """Return the URLs of the inputs at any depth below a prefix."""
    prefix = url.rstrip("/")
    if pattern:
        return expand_remote_glob(f"{prefix}/**/{pattern}")
    return expand_remote_glob(f"{prefix}/**/*", BUCKET)


def expand_remote_glob(url_pattern: str, rules: SelectionRules = PATTERN) -> list[str]:
    """Return the inputs among the matching URLs. Raises SettingsError if no URL matches."""
    root = url_pattern.partition("*")[0].rpartition("/")[0]  # the folder before the first wildcard
    root_depth = len(PurePosixPath(root).parts)
    skipped = SkippedEntries(PurePosixPath(url_pattern).parts[root_depth:])
    urls_by_path = {}
    names_by_folder = defaultdict[PurePosixPath, list[str]](list)
    for url in glob_urls(url_pattern, error=SettingsError):
        path = PurePosixPath(*PurePosixPath(url).parts[root_depth:])
        names_by_folder[path.parent].append(path.name)
        if not skipped.add_path_if_skipped(path):
            urls_by_path[path] = url
    for folder, names in names_by_folder.items():
        skipped.note_names(folder, names)  # detects unfinished downloads by the files beside them

    files = {path: classify_file(path.name) for path in urls_by_path}
    return [urls_by_path[path] for path in select_inputs(Listing(root, files, skipped), rules)]
