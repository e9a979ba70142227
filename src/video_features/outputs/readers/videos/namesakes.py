"""Finds the outputs of other videos with the same file name, for a lookup that does not list the output folder.

    clip/ViT-B_32/a_clip.json         run1/a.mp4, which came first
    clip/ViT-B_32/run2/a_clip.json    run2/a.mp4, its namesake

The search is not exhaustive, because that would slow down every call of `load_features`.
"""

import logging
import os
import posixpath
from collections import Counter
from pathlib import Path

from ...._utils.logs import log_and_ignore
from ....errors import OutputError
from ....storage.paths.locations import Location
from ....storage.paths.member_paths import split_member_path
from ...formats import SIDECAR_SUFFIX
from ..base import SavedOutput
from ..layouts.discovery import list_outputs
from ..layouts.sidecar_outputs import SidecarOutput, read_sidecar
from .video_names import is_sample_key

log = logging.getLogger(__name__)

# The hard link count (`st_nlink`) of a folder without subfolders. File systems that do not track it report 1.
LEAF_FOLDER_LINKS = 2
LARGE_FOLDER_FILES = 1000  # a folder with more files is searched once per process
MAX_RELISTED_VIDEOS = 50

_large_folders: dict[Path, dict[str, str]] = {}
_member_name_counts: dict[Path, Counter[str]] = {}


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
    """Return `{sidecar file name: a subfolder that contains such a file}` for all subfolders of `folder`."""
    if folder in _large_folders:
        return _large_folders[folder]
    if folder.stat().st_nlink == LEAF_FOLDER_LINKS:  # the link count shows that there are no subfolders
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


def fits_other_members(root: Location, name: str, path: str) -> bool:
    """Return whether `name`, which matches the archive member at `path`, also matches other extracted members.

    For example, `a` matches both `a.left.mp4` and `a.right.mp4` of a WebDataset sample, and `clips/a` may exist in two
    archives. Finding out requires listing the output folder, so the result is cached for large folders.
    """
    is_plain_name = "/" not in name and "." not in Path(path).stem
    # Such as `clips/a.left.mp4`, `clips/a.left` and `clips/a`. Empty if the file is not in an archive.
    names = _list_member_names(path)
    if not isinstance(root, Path) or is_plain_name or not names:
        return False
    if is_sample_key(name, path):  # with -r, the name may start with the archive's folders
        name = min(names, key=len)  # the shortest name is the sample key, such as `clips/a`
    if name not in names:
        return False
    counts = _member_name_counts.get(root.absolute())
    if counts is None:
        paths = {output.entry.path for output in list_outputs(root)}
        counts = Counter(name for path in paths for name in _list_member_names(path))
        if len(paths) > MAX_RELISTED_VIDEOS:
            _member_name_counts[root.absolute()] = counts
    return counts[name] > 1


def _list_member_names(path: str) -> set[str]:
    """Return the names by which an archive member can be requested, or an empty set for an ordinary file.

    For example: `clips/a.left.mp4`, `clips/a.left` and `clips/a`.
    """
    member = split_member_path(path)
    if member is None:
        return set()
    folder, file_name = posixpath.split(member.name)
    return {member.name, posixpath.splitext(member.name)[0], posixpath.join(folder, file_name.partition(".")[0])}
