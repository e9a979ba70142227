"""Lists the inputs in object storage. Files are classified by name, without a request per file."""

import glob
import re
from collections import defaultdict
from collections.abc import Iterator
from pathlib import PurePosixPath

from ...errors import SettingsError
from ...media.file_kinds import classify_file
from ...storage.filesystems import find_files, has_files_below
from ...storage.paths.locations import display_location, is_glob, is_http_url, is_remote, is_system_file
from .globbing import ANY_DEPTH, Glob
from .selection import BUCKET, PATTERN, Listing, SelectionRules, select_inputs
from .skip_rules import SkippedEntries


def is_remote_folder(location: str) -> bool:
    """Return whether a URL is a folder in object storage. Only a name such as `ucf101.v2` needs a request."""
    if not is_remote(location) or is_http_url(location) or is_glob(location):
        return False
    path = PurePosixPath(location)
    if location.endswith("/") or not path.suffix:
        return True
    return classify_file(path.name) == "other" and has_files_below(location)


def expand_remote_folder(url: str, pattern: str | None) -> list[str]:
    """Return the URLs of the inputs at any depth below a prefix. Raises SettingsError if no file matches."""
    folder = url.rstrip("/")
    files = "/".join(Glob(pattern or None, recursive=True).parts)
    readings = [(folder, Glob(pattern or None, recursive=True))]
    # No shell expands `day[12]/` in a URL.
    readings += [(root, Glob(f"{subfolders}/{files}")) for root, subfolders in _split_at_wildcards(folder)]
    for root, selector in readings:
        urls = _find_matches(root, selector)
        if urls:
            return _select(root, selector, urls, PATTERN if pattern else BUCKET)
    raise SettingsError(f"{display_location(folder)}/{files}: no file matches this pattern")


def expand_remote_glob(url_pattern: str) -> list[str]:
    """Return the inputs among the matching URLs. Raises SettingsError if no URL matches."""
    for root, pattern in dict.fromkeys(_iter_readings(url_pattern)):
        selector = Glob(pattern)
        urls = _find_matches(root, selector)
        if urls:
            return _select(root, selector, urls, PATTERN)
    raise SettingsError(f"{display_location(url_pattern)}: no file matches this pattern")


def _iter_readings(url_pattern: str) -> Iterator[tuple[str, str]]:
    """Yield the ways to split a URL into a folder and a pattern. A folder named `take[1]` comes before `take1`."""
    root = url_pattern.partition("*")[0].rpartition("/")[0]
    pattern = url_pattern[len(root) + 1 :]
    yield root, pattern
    for parent, subfolders in _split_at_wildcards(root):
        yield parent, f"{subfolders}/{pattern}"
    yield root, pattern.replace("[", "[[]")


def _split_at_wildcards(folder: str) -> Iterator[tuple[str, str]]:
    """Yield (parent, rest) for each name in a URL that may be a pattern, from the last to the first."""
    names = folder.split("/")
    for position in reversed(range(len(names))):
        if glob.has_magic(names[position]):
            yield "/".join(names[:position]), "/".join(names[position:])


def _find_matches(root: str, selector: Glob) -> dict[PurePosixPath, str]:
    """Return {path below `root`: URL}. Only the prefix and the depth that the pattern can reach are listed."""
    if selector.is_for_folders and selector.parts[-1] != ANY_DEPTH:
        return {}
    parts = selector.parts[len(selector.prefix) :]
    urls = find_files(
        "/".join([root, *selector.prefix]),
        error=SettingsError,
        max_depth=None if ANY_DEPTH in parts else len(parts),
        name_start=re.split(r"[*?\[]", parts[0])[0] if glob.has_magic(parts[0]) else "",
    )
    by_path = {PurePosixPath(*selector.prefix, name.lstrip("/")): url for name, url in urls.items()}
    return {path: url for path, url in by_path.items() if selector.matches(path) and not is_system_file(path)}


def _select(root: str, selector: Glob, urls: dict[PurePosixPath, str], rules: SelectionRules) -> list[str]:
    """Return the matches that are inputs, by the rules for a local folder."""
    skipped = SkippedEntries(selector.parts)
    urls_by_path = {}
    names_by_folder = defaultdict[PurePosixPath, list[str]](list)
    for path, url in urls.items():
        names_by_folder[path.parent].append(path.name)
        if not skipped.add_path_if_skipped(path):
            urls_by_path[path] = url
    for folder, names in names_by_folder.items():
        skipped.note_names(folder, names)  # detects unfinished downloads by the files beside them

    files = {path: classify_file(path.name) for path in urls_by_path}
    return [urls_by_path[path] for path in select_inputs(Listing(root, files, skipped), rules)]
