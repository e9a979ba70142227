"""Finds the outputs of other videos with the same file name, for a lookup that does not list the output folder.

    clip/ViT-B_32/a_clip.json         run1/a.mp4, which came first
    clip/ViT-B_32/run2/a_clip.json    run2/a.mp4, its namesake

The answer may be incomplete where a complete one would slow down every load.
"""

from __future__ import annotations

import logging
import os
from collections import Counter
from pathlib import Path, PureWindowsPath

from ..._utils.logs import log_and_ignore
from ...errors import OutputError
from ...storage.locations import Location
from ..formats import SIDECAR_SUFFIX
from .base import SavedOutput
from .discovery import list_outputs
from .sidecar_outputs import SidecarOutput, read_sidecar

log = logging.getLogger(__name__)

LEAF_FOLDER_LINKS = 2  # its name and `.`; file systems that do not count subfolders report 1
LARGE_FOLDER_FILES = 1000  # a folder with more is searched once per process
MAX_RELISTED_VIDEOS = 50

_large_folders: dict[Path, dict[str, str]] = {}
_key_counts: dict[Location, Counter[str]] = {}


def find_namesake(output: SavedOutput) -> SavedOutput | None:
    """Return an output with the same stem in a subfolder of an output's folder. Object storage is not searched."""
    if not isinstance(output, SidecarOutput) or output.folder.local_path is None:
        return None
    with log_and_ignore((OSError, OutputError), log, "Cannot look for other videos named %s", output.name):
        subfolder_name = _find_nested_sidecars(Path(output.folder.local_path)).get(output.sidecar_name)
        if subfolder_name is not None:
            subfolder = output.folder.get_subfolder(subfolder_name)
            entry = read_sidecar(subfolder, output.sidecar_name)
            return None if entry is None else SidecarOutput(entry, subfolder, output.format)
    return None


def _find_nested_sidecars(folder: Path) -> dict[str, str]:
    """Return, for the name of each sidecar file in the subfolders, one subfolder that has it."""
    if folder in _large_folders:
        return _large_folders[folder]
    if folder.stat().st_nlink == LEAF_FOLDER_LINKS:
        return {}
    subfolders: dict[str, str] = {}
    num_files = 0
    for parent, _, names in os.walk(folder):
        num_files += len(names)
        if parent != str(folder):
            subfolder = Path(parent).relative_to(folder).as_posix()
            subfolders.update({name: subfolder for name in names if name.endswith(SIDECAR_SUFFIX)})
    if num_files > LARGE_FOLDER_FILES:
        _large_folders[folder] = subfolders
    return subfolders


def has_shared_key(root: Location, path: str) -> bool:
    """Return whether a member's WebDataset key is also that of another video. A large folder is listed only once."""
    root = root.absolute() if isinstance(root, Path) else root
    counts = _key_counts.get(root)
    if counts is None:
        counts = Counter(map(_get_key, {output.entry.path for output in list_outputs(root)}))
        if counts.total() > MAX_RELISTED_VIDEOS:
            _key_counts[root] = counts
    return counts[_get_key(path)] > 1


def _get_key(path: str) -> str:
    return PureWindowsPath(path).name.partition(".")[0]  # with either separator
