"""Rewrites metadata for publishing, so that it does not name the folders above the videos and checkpoints.

    /home/me/data/day1/a.mp4       day1/a.mp4     below the sources' common folder
    /home/me/data/day2/a.mp4       day2/a.mp4
    /home/me/runs/7/best.pt        best.pt        any other file keeps only its name

The JSON is rewritten as it is, so that it keeps its format version and the keys that this module does not know.
"""

import os
import re
from collections import defaultdict
from collections.abc import Iterable, Sequence
from typing import Any

from ...media.sources.image_folders import is_series_path
from ...storage.atomic_write import short_hash
from ...storage.paths.locations import display_location, is_absolute_anywhere, is_remote
from ..file_names import get_common_folders
from ..provenance import IN_MEMORY_SOURCE
from ..readers.base import SavedOutput

Parts = tuple[str, ...]  # a path's folders and name. The first part is its drive, its URL's host, or "/".
HOME_FOLDERS = ("home", "Users")  # the next folder is named after a user
FOLDER_HASH_DIGITS = 8


class PublicPaths:
    """The path under which each source is published.

    Args:
        roots: The `roots` of the previous upload. Its sources keep their paths even if a new source widens the common
            folder, so that their files need not be uploaded again.

    Attributes:
        roots: The common folders, oldest first. A source is named below the first that contains it.
    """

    def __init__(self, outputs: Sequence[SavedOutput], roots: Iterable[Sequence[str]] = ()) -> None:
        by_path = {output.source: output for output in outputs if _is_full_path(output.source)}
        self.roots: list[Parts] = [tuple(root) for root in roots]
        self._add_roots(by_path)
        self._names: dict[str, str] = {}
        taken = set[str]()
        # The sources of older roots come first, so that they keep their names.
        for path in sorted(by_path, key=lambda path: (self._find_root(path), path)):
            name = self._get_name_below_root(path)
            if name in taken:
                name = f"{short_hash(path, FOLDER_HASH_DIGITS)}/{name}"
            taken.add(name)
            # For a folder of frames. Readers take a path that equals the output's name for an unknown path.
            self._names[path] = f"./{name}" if name == by_path[path].entry.stem else name
        for path, output in by_path.items():
            name = self._names[path]
            for former in output.entry.former_paths or ():
                if _split(former)[-len(_split(name)) :] == _split(name):  # the whole collection has moved
                    self._names.setdefault(former, name)

    def get(self, path: str) -> str:
        """Return a source's public path. The digest of an array, and a path that is already public, stay the same."""
        path = display_location(path)  # legacy metadata may contain credentials
        if not _is_full_path(path):
            return path
        return self._names.get(path) or self._get_name_below_root(path)

    def _add_roots(self, paths: Iterable[str]) -> None:
        """Add a common folder for the sources that are below no root yet."""
        folders = defaultdict[Parts, set[Parts]](set)
        incomplete = set[Parts]()
        for path in paths:
            folder = _split(path)[: -2 if is_series_path(path) else -1]  # a series is known by its folder's name
            place = _get_place(folder)
            folders[place].add(folder)
            if self._find_root(path) == len(self.roots):
                incomplete.add(place)
        for place in sorted(incomplete, key=lambda place: (-len(place), place)):  # `/` contains the other places
            self.roots.append(get_common_folders(folders[place]))

    def _find_root(self, path: str) -> int:
        """Return the position of the first root that contains a path, or else the number of roots."""
        folder = _split(path)[:-1]
        place = _get_place(folder)
        for position, root in enumerate(self.roots):
            if folder[: len(root)] == root and len(root) >= len(place):
                return position
        return len(self.roots)

    def _get_name_below_root(self, path: str) -> str:
        position = self._find_root(path)
        if position == len(self.roots):  # a former path
            return _get_file_name(path)
        return "/".join(_split(path)[len(self.roots[position]) :])


def _is_full_path(text: str) -> bool:
    return is_absolute_anywhere(text) or is_remote(text)


def _split(path: str) -> Parts:
    if is_remote(path):
        scheme, _, rest = path.partition("://")
        host, *names = rest.split("/")
        return f"{scheme}://{host}", *filter(None, names)
    if path.startswith("/"):
        return "/", *filter(None, path.split("/"))
    return tuple(part for part in re.split(r"[/\\]", path) if part not in ("", "."))


def _get_place(folder: Parts) -> Parts:
    """Return the server, the top-level folder or the home folder that a folder is in.

    Each place has its own common folder. That of `/home/me/a.mp4` and `/mnt/b.mp4` would be `/`, and hide nothing.
    """
    if not folder or is_remote(folder[0]):
        return folder[:1]
    is_in_home = len(folder) > 2 and folder[1] in HOME_FOLDERS
    return folder[: 3 if is_in_home else 2]


def _get_file_name(path: str) -> str:
    parts = _split(path)
    return parts[-1] if parts else path


def to_public_json(value: Any, paths: PublicPaths) -> Any:
    """Return a sidecar, a shard's index or any part of them with public paths."""
    if isinstance(value, list):
        return [to_public_json(item, paths) for item in value]
    if isinstance(value, str):
        return _get_file_name(value) if _is_local_path(value) else value
    if not isinstance(value, dict):
        return value
    if "path" in value and "size_bytes" in value:
        return _to_public_source(value, paths)
    if "sha256" in value and "file" in value:
        value = _to_public_weights(value)
    return {key: to_public_json(item, paths) for key, item in value.items()}


def _is_local_path(text: str) -> bool:
    """Return whether a setting's value is an absolute path, and not a prompt such as `/no_think Is it day/night?`."""
    if not is_absolute_anywhere(text) or len(_split(text)) < 3:
        return False
    top_folder = _split(text)[1]
    return not re.search(r"\s", top_folder) or os.path.lexists(text)


def _to_public_source(source: dict[str, Any], paths: PublicPaths) -> dict[str, Any]:
    path = paths.get(source["path"])
    former_paths = dict.fromkeys(map(paths.get, source.get("former_paths") or ()))
    former_paths.pop(path, None)
    public = {key: to_public_json(item, paths) for key, item in source.items() if key != "relative_path"}
    public |= {"path": path, "former_paths": list(former_paths)}
    if not former_paths:
        del public["former_paths"]
    if source.get("losses") and _is_full_path(source["path"]):  # a warning may name a file beside the source
        folder = source["path"].removesuffix(_get_file_name(source["path"]))
        if len(_split(folder)) > 1:
            public["losses"] = [text.replace(folder, "") for text in source["losses"]]
    return public


def _to_public_weights(weights: dict[str, Any]) -> dict[str, Any]:
    """Name a checkpoint by its file name. Its `source` is where it is published, or the path that the user gave."""
    source = weights.get("source", "")
    if is_remote(source):
        source = display_location(source)
    elif source != IN_MEMORY_SOURCE and not source.startswith("hf-hub:"):
        source = _get_file_name(source)
    return weights | {"source": source, "file": _get_file_name(weights["file"])}
